//! Decides the response to a request, and the records that must be appended first. There is no I/O here.

mod delete;
mod read;
mod register;
mod settings;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use highwater_metadata::acl::Operation;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Changes;
use crate::error::{Code, Error, Result};
use crate::record::{Record, Setting};
use crate::rights::Rights;
use crate::state::{State, Version};

/// The size of the name of a new subject, in bytes.
const SUBJECT_BYTES_MAX: usize = 1_024;

/// A successful response.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) body: Vec<u8>,
    /// The body may be sent only once this is committed.
    pub(crate) change: Option<Change>,
    /// Whether it is about one id, so that it is true however old the state is.
    pub(crate) is_lasting: bool,
}

/// A change of the topic.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) records: Vec<Record>,
    /// By how many bytes the state may grow.
    pub(crate) added_len: usize,
    /// What the listener must allow.
    pub(crate) needs: Changes,
    /// For the audit log.
    pub(crate) action: &'static str,
    pub(crate) subject: Option<String>,
    pub(crate) details: String,
}

impl Reply {
    pub(crate) fn of(body: impl Serialize) -> Self {
        Self {
            body: serde_json::to_vec(&body).expect("its keys are strings"),
            change: None,
            is_lasting: false,
        }
    }

    fn after(mut self, change: Change) -> Self {
        self.change = Some(change);
        self
    }

    pub(crate) fn lasting(mut self) -> Self {
        self.is_lasting = true;
        self
    }
}

/// One request, with what it is decided from.
struct Call<'a> {
    state: &'a State,
    rights: &'a dyn Rights,
    query: BTreeMap<Cow<'a, str>, Cow<'a, str>>,
    body: &'a [u8],
}

/// Handles `method` on `target`, a path with a query string. A POST needs an indexed state.
pub(crate) fn handle(
    state: &State,
    rights: &dyn Rights,
    (method, target): (&str, &str),
    body: &[u8],
) -> Result<Reply> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let segments = segments.map(|segment| percent_decode_str(segment).decode_utf8());
    let segments = segments.collect::<std::result::Result<Vec<_>, _>>();
    let segments = segments.map_err(|_| Code::BadRequest.because("The path is not UTF-8."))?;
    // `:.:` is the prefix of the default context.
    let segments = Vec::from_iter(segments.iter().map(|segment| segment.trim_prefix(":.:")));
    if segments.iter().any(|segment| segment.starts_with(":.")) {
        return Err(Code::InvalidSubject
            .because("Contexts are not supported, so a subject cannot begin with \":.\"."));
    }
    let query = form_urlencoded::parse(query.as_bytes()).collect();
    let call = Call {
        state,
        rights,
        query,
        body,
    };
    call.route(if method == "HEAD" { "GET" } else { method }, &segments)
}

impl<'a> Call<'a> {
    fn route(&self, method: &str, path: &[&str]) -> Result<Reply> {
        match (method, path) {
            ("GET", []) => Ok(Reply::of(serde_json::json!({}))),
            ("GET", ["contexts"]) => Ok(Reply::of(["."])),
            ("GET", ["schemas"]) => self.list_schemas(),
            ("GET", ["schemas", "types"]) => Ok(Reply::of(["JSON", "PROTOBUF", "AVRO"])),
            ("GET", ["schemas", "ids", id, rest @ ..]) => self.get_by_id(id, rest),
            ("GET", ["subjects"]) => self.list_subjects(),
            ("GET", ["subjects", subject, "versions"]) => self.list_versions(subject),
            ("GET", ["subjects", subject, "versions", version, rest @ ..]) => {
                self.get_version(subject, version, rest)
            }
            ("POST", ["subjects", subject]) => self.look_up(subject),
            ("POST", ["subjects", subject, "versions"]) => self.register(subject),
            (
                "POST",
                [
                    "compatibility",
                    "subjects",
                    subject,
                    "versions",
                    version @ ..,
                ],
            ) if version.len() <= 1 => self.test(subject, version.first().copied()),
            ("DELETE", ["subjects", subject]) => self.delete_subject(subject),
            ("DELETE", ["subjects", subject, "versions", version]) => {
                self.delete_version(subject, version)
            }
            (_, ["config"]) => self.setting(method, Setting::Compatibility, None),
            (_, ["config", subject]) => self.setting(method, Setting::Compatibility, Some(subject)),
            (_, ["mode"]) => self.setting(method, Setting::Mode, None),
            (_, ["mode", subject]) => self.setting(method, Setting::Mode, Some(subject)),
            _ => Err(no_such_path()),
        }
    }

    /// A parameter of the query string; empty if it is missing.
    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", |value| value)
    }

    /// Python's client writes `True`.
    fn flag(&self, name: &str) -> bool {
        self.parameter(name).eq_ignore_ascii_case("true")
    }

    /// The body. If it is invalid, the error has `code`.
    fn input<T: DeserializeOwned>(&self, code: Code) -> Result<T> {
        let invalid = |error| code.because(format!("The request body is invalid: {error}."));
        serde_json::from_slice(self.body).map_err(invalid)
    }

    /// Responds with the part of `items` that `offset` and `limit` select.
    fn page<T: Serialize>(&self, items: impl Iterator<Item = T>) -> Result<Reply> {
        let offset = self.parameter("offset").parse().unwrap_or(0);
        let limit = self.parameter("limit").parse().unwrap_or(usize::MAX);
        Ok(Reply::of(Vec::from_iter(items.skip(offset).take(limit))))
    }

    /// The versions of `subject` in ascending order, with the soft-deleted ones if `has_deleted`.
    fn versions(&self, subject: &str, has_deleted: bool) -> Vec<&'a Version> {
        let all = self.state.subjects.get(subject).into_iter();
        let all = all.flat_map(BTreeMap::values);
        Vec::from_iter(all.filter(|version| has_deleted || !version.is_deleted))
    }

    /// Like [`Call::versions`], for a subject that must have some.
    fn existing(&self, subject: &str, has_deleted: bool) -> Result<Vec<&'a Version>> {
        let versions = self.versions(subject, has_deleted);
        if versions.is_empty() {
            return Err(Code::NoSuchSubject.because(format!("Subject '{subject}' not found.")));
        }
        Ok(versions)
    }

    /// The version of `subject` that `text` names.
    fn version(&self, subject: &str, text: &str, has_deleted: bool) -> Result<&'a Version> {
        let wanted = parse_version(text)?;
        let mut versions = self.existing(subject, has_deleted)?.into_iter();
        let found = versions.rfind(|version| wanted.is_none_or(|number| number == version.number));
        found.ok_or_else(|| {
            Code::NoSuchVersion.because(format!("Version {text} of subject '{subject}' not found."))
        })
    }

    fn require_read(&self, subject: &str) -> Result<()> {
        self.rights.require(Operation::Read, Some(subject))
    }

    /// Rejects a change of a subject, or of the registry, that is read-only.
    fn require_writable(&self, subject: Option<&str>) -> Result<()> {
        let mode = self.state.effective(Setting::Mode, subject);
        if !mode.starts_with("READONLY") {
            return Ok(());
        }
        let what = subject.map_or("The registry".to_owned(), |subject| {
            format!("Subject '{subject}'")
        });
        Err(Code::NotPermitted.because(format!("{what} is in the mode READONLY.")))
    }
}

/// `None` is the latest version.
fn parse_version(text: &str) -> Result<Option<i32>> {
    match text.parse() {
        _ if text == "latest" || text == "-1" => Ok(None),
        Ok(number @ 1..) => Ok(Some(number)),
        _ => Err(Code::InvalidVersion.because(format!(
            "A version is \"latest\" or a number from 1 to {}.",
            i32::MAX
        ))),
    }
}

fn check_new_subject(subject: &str) -> Result<()> {
    if subject.is_empty() || subject.len() > SUBJECT_BYTES_MAX || subject.contains(char::is_control)
    {
        let why =
            format!("A subject has 1 to {SUBJECT_BYTES_MAX} bytes, and no control characters.");
        return Err(Code::InvalidSubject.because(why));
    }
    Ok(())
}

fn no_such_path() -> Error {
    Code::NoSuchPath.because(
        "The registry has no such path or method. It supports no contexts, exporters, rule sets, associations or GUIDs.",
    )
}
