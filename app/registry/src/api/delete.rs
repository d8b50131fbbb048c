//! Deletes versions and subjects. A soft delete hides them, and keeps their ids readable; only what is
//! soft-deleted can be deleted permanently.

use highwater_metadata::acl::Operation;
use highwater_schema::Definition;

use super::{Call, Change, Reply};
use crate::Changes;
use crate::error::{Code, Result};
use crate::record::{Key, Record, Setting, VersionValue};
use crate::state::Version;

impl Call<'_> {
    pub(super) fn delete_subject(&self, subject: &str) -> Result<Reply> {
        self.rights.require(Operation::Delete, Some(subject))?;
        let (all, live) = (self.existing(subject, true)?, self.versions(subject, false));
        let deleted = match (self.flag("permanent"), live.is_empty()) {
            (true, true) => &all,
            (false, false) => &live,
            (true, false) => {
                let why = format!(
                    "Subject '{subject}' must be soft-deleted before it is deleted permanently."
                );
                return Err(Code::SubjectNotSoftDeleted.because(why));
            }
            (false, true) => {
                let why = format!(
                    "Subject '{subject}' is soft-deleted. Set permanent=true to delete it permanently."
                );
                return Err(Code::SubjectSoftDeleted.because(why));
            }
        };
        let (last, _) = all.last().expect("the subject exists");
        let change = self.deletion(subject, deleted, || Record::delete_subject(subject, *last))?;
        Ok(Reply::of(Vec::from_iter(deleted.iter().map(|(number, _)| number))).after(change))
    }

    pub(super) fn delete_version(&self, subject: &str, text: &str) -> Result<Reply> {
        self.rights.require(Operation::Delete, Some(subject))?;
        let is_permanent = self.flag("permanent");
        let has_deleted = is_permanent || super::parse_version(text)?.is_some();
        let (number, version) = self.version(subject, text, has_deleted)?;
        if is_permanent && !version.is_deleted {
            let why = format!(
                "Version {number} of subject '{subject}' must be soft-deleted before it is deleted permanently."
            );
            return Err(Code::VersionNotSoftDeleted.because(why));
        } else if !is_permanent && version.is_deleted {
            let why = format!(
                "Version {number} of subject '{subject}' is soft-deleted. Set permanent=true to delete it permanently."
            );
            return Err(Code::VersionSoftDeleted.because(why));
        }
        let soft = || {
            Record::version(&VersionValue {
                subject: subject.to_owned(),
                version: number,
                id: version.id,
                definition: Definition::clone(&self.state.schemas[&version.id].definition),
                deleted: true,
                others: version.others.clone(),
            })
        };
        Ok(Reply::of(number).after(self.deletion(subject, &[(number, version)], soft)?))
    }

    /// Deletes `versions`, which are ascending: permanently if the request says so, and else by `soft`.
    fn deletion(
        &self,
        subject: &str,
        versions: &[(i32, &Version)],
        soft: impl FnOnce() -> Record,
    ) -> Result<Change> {
        self.require_writable(Some(subject))?;
        let is_permanent = self.flag("permanent");
        self.check_unreferenced(subject, versions, is_permanent)?;
        let numbers = Vec::from_iter(versions.iter().map(|(number, _)| *number));
        // Compaction removes the versions, and with them any other trace of their ids.
        let mut records = vec![if is_permanent {
            Record::highest_id(self.state.highest_id)
        } else {
            soft()
        }];
        for number in numbers.iter().filter(|_| is_permanent) {
            records.extend(
                self.state
                    .tombstones(&Key::Version(subject.to_owned(), *number)),
            );
        }
        // The settings of a subject end with its last version.
        if !is_permanent && versions.len() == self.versions(subject, false).len() {
            for setting in [Setting::Compatibility, Setting::Mode] {
                if self.state.setting(setting, Some(subject)).is_some() {
                    records.extend(
                        self.state
                            .tombstones(&Key::Setting(setting, Some(subject.to_owned()))),
                    );
                }
            }
        }
        Ok(Change {
            records,
            added_len: 0,
            needs: Changes::All,
            action: "DeleteSchema",
            subject: Some(subject.to_owned()),
            details: format!("versions={numbers:?}, permanent={is_permanent}"),
        })
    }

    /// A soft-deleted schema still decodes records, so what it refers to must not go for good.
    fn check_unreferenced(
        &self,
        subject: &str,
        versions: &[(i32, &Version)],
        is_permanent: bool,
    ) -> Result<()> {
        let is_deleted = |number: &i32| {
            versions
                .binary_search_by_key(number, |(number, _)| *number)
                .is_ok()
        };
        let remains = |id: &u32| {
            let mut users = self.state.schemas[id].users.iter();
            users.any(|(user, number)| {
                (user != subject || !is_deleted(number))
                    && (is_permanent || !self.state.subjects[user][number].is_deleted)
            })
        };
        for (number, ids) in self.referrers(subject, is_permanent) {
            if let Some(id) = ids
                .into_iter()
                .find(remains)
                .filter(|_| is_deleted(&number))
            {
                let why = format!(
                    "Schema {id} refers to version {number} of subject '{subject}'. Delete that schema first, in the same way."
                );
                return Err(Code::StillReferenced.because(why));
            }
        }
        Ok(())
    }
}
