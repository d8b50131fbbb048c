//! The GET requests for subjects and schemas.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use highwater_schema::{Definition, Format};
use serde::Serialize;
use serde_json::json;

use super::{Call, Reply, no_such_path};
use crate::error::{Code, Result};
use crate::state::Version;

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
            let mut versions = self.versions(subject, self.flag("deleted"));
            if self.flag("latestOnly") {
                versions = Vec::from_iter(versions.pop());
            }
            let view = |version| self.view(subject, version);
            versions.into_iter().map(view)
        }))
    }

    /// The subjects with `subjectPrefix` that the user may read.
    fn subjects(&self) -> impl Iterator<Item = &'a str> {
        let prefix = self.parameter("subjectPrefix");
        // The prefixes of all contexts and of the default context.
        let prefix = prefix.trim_start_matches(":*:").trim_start_matches(":.:");
        let all = self.state.subjects.keys().map(String::as_str);
        all.filter(move |subject| subject.starts_with(prefix) && self.rights.sees(subject))
    }

    pub(super) fn list_versions(&self, subject: &str) -> Result<Reply> {
        self.require_read(subject)?;
        let is_deleted_only = self.flag("deletedOnly");
        let mut versions = self.existing(subject, is_deleted_only || self.flag("deleted"))?;
        versions.retain(|version| version.is_deleted || !is_deleted_only);
        self.page(versions.iter().map(|version| version.number))
    }

    pub(super) fn get_version(&self, subject: &str, version: &str, rest: &[&str]) -> Result<Reply> {
        self.require_read(subject)?;
        let version = self.version(subject, version, self.flag("deleted"))?;
        match rest {
            [] => Ok(Reply::of(self.view(subject, version))),
            ["schema"] => Ok(self.text(version.id)),
            ["referencedby"] => {
                let referrers = self.referrers(subject, false).remove(&version.number);
                let sees = |id: &u32| self.visible_users(*id).next().is_some();
                self.page(referrers.into_iter().flatten().filter(sees))
            }
            _ => Err(no_such_path()),
        }
    }

    /// The user needs one of the subjects that have the schema.
    pub(super) fn get_by_id(&self, id: &str, rest: &[&str]) -> Result<Reply> {
        let exists = |id: &u32| self.state.schemas.contains_key(id);
        let Some(id) = id.parse().ok().filter(exists) else {
            return Err(Code::NoSuchSchema.because(format!("Schema {id} not found.")));
        };
        if self.visible_users(id).next().is_none() {
            let users = &self.state.schemas[&id].users;
            let (subject, _) = users.first().expect("a schema has a user");
            // The denial is logged with the subject, whose name the user must not learn.
            let why = format!("The ACLs allow this user no subject that has schema {id}.");
            self.require_read(subject)
                .map_err(|_| Code::Denied.because(why))?;
        }
        let users = self.visible_users(id).filter(|(subject, number)| {
            self.flag("deleted") || !self.state.subjects[subject][number].is_deleted
        });
        match rest {
            [] => Ok(Reply::of(self.definition(id)).lasting()),
            ["schema"] => Ok(self.text(id).lasting()),
            ["subjects"] => {
                self.page(BTreeSet::from_iter(users.map(|(subject, _)| subject)).into_iter())
            }
            ["versions"] => self.page(
                users.map(|(subject, version)| json!({"subject": subject, "version": version})),
            ),
            _ => Err(no_such_path()),
        }
    }

    /// The subjects and versions that have the schema `id`, and that the user may read.
    fn visible_users(&self, id: u32) -> impl Iterator<Item = &(String, i32)> {
        let users = self.state.schemas[&id].users.iter();
        users.filter(|(subject, _)| self.rights.sees(subject))
    }

    /// For the versions of `subject`, the ids of the schemas that refer to them from other versions, and
    /// from the soft-deleted ones too if `has_deleted`.
    pub(super) fn referrers(
        &self,
        subject: &str,
        has_deleted: bool,
    ) -> BTreeMap<i32, BTreeSet<u32>> {
        let mut found = BTreeMap::<_, BTreeSet<_>>::new();
        let all = self.state.versions(None).map(|(_, version)| version);
        for version in all.filter(|version| has_deleted || !version.is_deleted) {
            let references = self.state.definition(version).references.iter();
            for reference in references.filter(|reference| reference.subject == subject) {
                let ids = found.entry(reference.version).or_default();
                ids.insert(version.id);
            }
        }
        found
    }

    pub(super) fn view<'s>(&'s self, subject: &'s str, version: &Version) -> VersionView<'s> {
        VersionView {
            subject,
            version: version.number,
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
            && self.parameter("format") == "serialized"
            && let Ok(schema) = self.state.parse(&definition)
            && let Some(text) = schema.serialized("default")
        {
            definition.to_mut().text = text;
        }
        definition
    }
}
