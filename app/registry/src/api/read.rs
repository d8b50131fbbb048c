//! The GET requests for subjects and schemas.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use highwater_schema::{Definition, Format};
use serde::Serialize;
use serde_json::json;

use super::{Call, Reply, no_such_path};
use crate::error::{Code, Result};

/// A version of a subject in a response.
#[derive(Serialize)]
pub(super) struct VersionView<'a> {
    subject: &'a str,
    version: i32,
    id: u32,
    #[serde(flatten)]
    definition: Cow<'a, Definition>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl<'a> Call<'a> {
    pub(super) fn list_subjects(&self) -> Result<Reply> {
        self.page(self.subjects().filter(|subject| {
            let is_deleted = self.versions(subject, false).is_empty();
            if self.flag("deletedOnly") {
                is_deleted
            } else {
                !is_deleted || self.flag("deleted")
            }
        }))
    }

    pub(super) fn list_schemas(&self) -> Result<Reply> {
        self.page(self.subjects().flat_map(|subject| {
            let versions = self.versions(subject, self.flag("deleted"));
            let skipped = if self.flag("latestOnly") {
                versions.len().saturating_sub(1)
            } else {
                0
            };
            versions
                .into_iter()
                .skip(skipped)
                .map(|(number, _)| self.view(subject, number))
        }))
    }

    /// The subjects with `subjectPrefix` that the user may read.
    fn subjects(&self) -> impl Iterator<Item = &'a str> {
        let prefix = self.query.get("subjectPrefix").map_or("", String::as_str);
        // The prefixes of all contexts and of the default context.
        let prefix = prefix.trim_start_matches(":*:").trim_start_matches(":.:");
        let all = self.state.subjects.keys().map(String::as_str);
        all.filter(move |subject| subject.starts_with(prefix) && self.rights.sees(subject))
    }

    pub(super) fn list_versions(&self, subject: &str) -> Result<Reply> {
        self.require_read(subject)?;
        let is_deleted_only = self.flag("deletedOnly");
        let versions = self
            .existing(subject, is_deleted_only || self.flag("deleted"))?
            .into_iter();
        self.page(
            versions
                .filter(|(_, version)| version.is_deleted || !is_deleted_only)
                .map(|(number, _)| number),
        )
    }

    pub(super) fn get_version(&self, subject: &str, version: &str, rest: &[&str]) -> Result<Reply> {
        self.require_read(subject)?;
        let (number, version) = self.version(subject, version, self.flag("deleted"))?;
        match rest {
            [] => Ok(Reply::of(self.view(subject, number))),
            ["schema"] => Ok(self.text(version.id)),
            ["referencedby"] => {
                let referrers = self
                    .referrers(subject, false)
                    .remove(&number)
                    .unwrap_or_default();
                let sees = |id: &u32| {
                    self.state.schemas[id]
                        .users
                        .iter()
                        .any(|(user, _)| self.rights.sees(user))
                };
                self.page(referrers.into_iter().filter(sees))
            }
            _ => Err(no_such_path()),
        }
    }

    /// The user needs one of the subjects that have the schema.
    pub(super) fn get_by_id(&self, id: &str, rest: &[&str]) -> Result<Reply> {
        let found = id
            .parse()
            .ok()
            .and_then(|id| self.state.schemas.get_key_value(&id));
        let (id, stored) =
            found.ok_or_else(|| Code::NoSuchSchema.because(format!("Schema {id} not found.")))?;
        let mut users = stored
            .users
            .iter()
            .filter(|(subject, _)| self.rights.sees(subject))
            .peekable();
        if users.peek().is_none() {
            let (subject, _) = stored.users.first().expect("a schema has a user");
            // The denial is logged with the subject, whose name the user must not learn.
            let denied = |_| {
                Code::Denied.because(format!(
                    "The ACLs allow this user no subject that has schema {id}."
                ))
            };
            self.require_read(subject).map_err(denied)?;
        }
        let users = users.filter(|(subject, number)| {
            self.flag("deleted") || !self.state.subjects[subject][number].is_deleted
        });
        let lasting = |reply| {
            Ok(Reply {
                is_lasting: true,
                ..reply
            })
        };
        match rest {
            [] => lasting(Reply::of(self.definition(*id))),
            ["schema"] => lasting(self.text(*id)),
            ["subjects"] => {
                self.page(BTreeSet::from_iter(users.map(|(subject, _)| subject)).into_iter())
            }
            ["versions"] => self.page(
                users.map(|(subject, version)| json!({"subject": subject, "version": version})),
            ),
            _ => Err(no_such_path()),
        }
    }

    /// For the versions of `subject`, the ids of the schemas that refer to them from other versions, and
    /// from the soft-deleted ones too if `has_deleted`.
    pub(super) fn referrers(
        &self,
        subject: &str,
        has_deleted: bool,
    ) -> BTreeMap<i32, BTreeSet<u32>> {
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        for (_, _, version) in self
            .state
            .versions()
            .filter(|(.., version)| has_deleted || !version.is_deleted)
        {
            let references = self.state.schemas[&version.id].definition.references.iter();
            for reference in references.filter(|reference| reference.subject == subject) {
                found
                    .entry(reference.version)
                    .or_default()
                    .insert(version.id);
            }
        }
        found
    }

    pub(super) fn view<'s>(&'s self, subject: &'s str, number: i32) -> VersionView<'s> {
        let version = &self.state.subjects[subject][&number];
        VersionView {
            subject,
            version: number,
            id: version.id,
            definition: self.definition(version.id),
            deleted: version.is_deleted,
        }
    }

    fn text(&self, id: u32) -> Reply {
        Reply {
            body: self.definition(id).text.clone().into_bytes(),
            ..Reply::of(())
        }
    }

    /// With `format=serialized`, a Protobuf schema is a descriptor in base64.
    fn definition(&self, id: u32) -> Cow<'a, Definition> {
        let mut definition = Cow::Borrowed(&*self.state.schemas[&id].definition);
        if definition.format == Format::Protobuf
            && self
                .query
                .get("format")
                .is_some_and(|format| format == "serialized")
            && let Some(text) = self
                .state
                .parse(&definition)
                .ok()
                .and_then(|schema| schema.serialized("default"))
        {
            definition.to_mut().text = text;
        }
        definition
    }
}
