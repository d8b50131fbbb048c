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
        let all = self.existing(subject, true)?;
        let live = self.versions(subject, false);
        let what = format!("Subject '{subject}'");
        let deleted = match (self.flag("permanent"), live.is_empty()) {
            (true, true) => &all,
            (false, false) => &live,
            (true, false) => {
                return Err(Code::SubjectNotSoftDeleted.because(not_soft_deleted(&what)));
            }
            (false, true) => return Err(Code::SubjectSoftDeleted.because(soft_deleted(&what))),
        };
        let last = all.last().expect("the subject exists").number;
        let change = self.deletion(subject, deleted, Record::delete_subject(subject, last))?;
        Ok(Reply::of(numbers_of(deleted)).after(change))
    }

    pub(super) fn delete_version(&self, subject: &str, text: &str) -> Result<Reply> {
        self.rights.require(Operation::Delete, Some(subject))?;
        let is_permanent = self.flag("permanent");
        let has_deleted = is_permanent || super::parse_version(text)?.is_some();
        let version = self.version(subject, text, has_deleted)?;
        let what = format!("Version {} of subject '{subject}'", version.number);
        match (is_permanent, version.is_deleted) {
            (true, false) => {
                return Err(Code::VersionNotSoftDeleted.because(not_soft_deleted(&what)));
            }
            (false, true) => return Err(Code::VersionSoftDeleted.because(soft_deleted(&what))),
            _ => {}
        }
        let soft = Record::version(&VersionValue {
            subject: subject.to_owned(),
            version: version.number,
            id: version.id,
            definition: Definition::clone(self.state.definition(version)),
            deleted: true,
            others: version.others.clone(),
        });
        Ok(Reply::of(version.number).after(self.deletion(subject, &[version], soft)?))
    }

    /// Deletes `versions`, which are ascending: permanently if the request says so, and else by `soft`.
    fn deletion(&self, subject: &str, versions: &[&Version], soft: Record) -> Result<Change> {
        self.require_writable(Some(subject))?;
        let is_permanent = self.flag("permanent");
        let numbers = numbers_of(versions);
        self.check_unreferenced(subject, &numbers, is_permanent)?;
        let mut records = Vec::new();
        if is_permanent {
            // Compaction removes the versions, and with them any other trace of their ids.
            records.push(Record::highest_id(self.state.highest_id));
            for number in &numbers {
                let key = Key::Version(subject.to_owned(), *number);
                records.extend(self.state.tombstones(&key));
            }
        } else {
            records.push(soft);
            // The settings of a subject end with its last version.
            let is_last = versions.len() == self.versions(subject, false).len();
            for setting in [Setting::Compatibility, Setting::Mode] {
                if is_last && self.state.setting(setting, Some(subject)).is_some() {
                    let key = Key::Setting(setting, Some(subject.to_owned()));
                    records.extend(self.state.tombstones(&key));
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
    fn check_unreferenced(&self, subject: &str, numbers: &[i32], is_permanent: bool) -> Result<()> {
        let is_deleted = |number: &i32| numbers.binary_search(number).is_ok();
        let remains = |id: &u32| {
            let mut users = self.state.schemas[id].users.iter();
            users.any(|(user, number)| {
                (user != subject || !is_deleted(number))
                    && (is_permanent || !self.state.subjects[user][number].is_deleted)
            })
        };
        for (number, ids) in self.referrers(subject, is_permanent) {
            if is_deleted(&number)
                && let Some(id) = ids.into_iter().find(remains)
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

fn numbers_of(versions: &[&Version]) -> Vec<i32> {
    versions.iter().map(|version| version.number).collect()
}

fn not_soft_deleted(what: &str) -> String {
    format!("{what} must be soft-deleted before it is deleted permanently.")
}

fn soft_deleted(what: &str) -> String {
    format!("{what} is soft-deleted. Set permanent=true to delete it permanently.")
}
