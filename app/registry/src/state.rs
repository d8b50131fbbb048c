//! What the records of the topic add up to.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::Arc;

use highwater_schema::{Definition, Fingerprint, LookupError, Reference, Schema};
use serde_json::{Map, Value};

use crate::record::{Key, Record, Setting, VersionValue};

/// What an entry of the state takes in memory besides its texts, in bytes.
pub(crate) const ENTRY_BYTES: usize = 512;

/// One version of a subject.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) number: i32,
    pub(crate) id: u32,
    pub(crate) is_deleted: bool,
    /// See [`VersionValue::others`].
    pub(crate) others: Map<String, Value>,
    len: usize,
}

/// The schema of an id.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) definition: Arc<Definition>,
    /// The subjects and versions that have it. There is at least one.
    pub(crate) users: BTreeSet<(String, i32)>,
    /// `None` until it is parsed, and if it is invalid.
    fingerprint: Option<Fingerprint>,
}

/// The subjects, schemas and settings.
///
/// Invariants: the versions and the users of `schemas` are the same, no id is above `highest_id`, and no
/// subject is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    pub(crate) schemas: BTreeMap<u32, Stored>,
    settings: BTreeMap<(Setting, Option<String>), String>,
    pub(crate) highest_id: u32,
    /// The other bytes with which other registries have written a key. Compaction keeps each of them.
    spellings: BTreeSet<(Key, Vec<u8>)>,
    ids: BTreeSet<(Fingerprint, u32)>,
    /// The ids that were not parsed yet. After compaction, a schema can precede its references.
    unindexed: BTreeSet<u32>,
    /// An estimate of its memory, in bytes.
    pub(crate) len: usize,
}

impl State {
    /// Applies the record at `offset`. One that is invalid, or of an unknown kind, changes nothing.
    pub(crate) fn apply(&mut self, offset: u64, key_bytes: &[u8], value: Option<&[u8]>) {
        let Some((key, expected)) = Key::parse(key_bytes) else {
            return;
        };
        if key.encode() != key_bytes {
            let (spelling, len) = ((key.clone(), key_bytes.to_vec()), 2 * key_bytes.len());
            match value {
                Some(_) => self.len += len * usize::from(self.spellings.insert(spelling)),
                None => self.len -= len * usize::from(self.spellings.remove(&spelling)),
            }
        }
        match value.filter(|value| !value.is_empty()) {
            Some(_) if expected.is_some_and(|expected| expected != offset) => {}
            Some(value) => drop(self.put(key, value)),
            None => match key {
                Key::Version(subject, version) => self.remove_version(&subject, version),
                Key::Setting(setting, subject) => self.set(setting, subject, None),
                Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId => {}
            },
        }
    }

    fn put(&mut self, key: Key, value: &[u8]) -> Option<()> {
        let json = || serde_json::from_slice::<Value>(value).ok();
        match key {
            Key::Version(subject, number) => {
                let parsed: VersionValue = serde_json::from_slice(value).ok()?;
                let others_len = Value::from(parsed.others.clone()).to_string().len();
                let version = Version {
                    number,
                    id: parsed.id,
                    is_deleted: parsed.deleted,
                    len: ENTRY_BYTES + 2 * subject.len() + 4 * others_len,
                    others: parsed.others,
                };
                self.remove_version(&subject, number);
                self.add_version(subject, version, parsed.definition);
            }
            Key::Setting(setting, subject) => {
                self.set(setting, subject, json()?[setting.field()].as_str());
            }
            Key::DeleteSubject(subject) => {
                let last = i32::try_from(json()?["version"].as_i64()?).ok()?;
                let versions = self.subjects.get_mut(&subject)?.range_mut(..=last);
                versions.for_each(|(_, version)| version.is_deleted = true);
            }
            Key::ClearSubject(only) => {
                let only = only.filter(|only| !only.is_empty());
                let deleted = self.versions(only.as_deref());
                let deleted = deleted.filter(|(_, version)| version.is_deleted);
                let keys = deleted.map(|(subject, version)| (subject.to_owned(), version.number));
                for (subject, number) in Vec::from_iter(keys) {
                    self.remove_version(&subject, number);
                }
            }
            Key::HighestId => {
                let id = u32::try_from(json()?["id"].as_u64()?).ok()?;
                self.highest_id = self.highest_id.max(id);
            }
        }
        Some(())
    }

    fn set(&mut self, setting: Setting, subject: Option<String>, value: Option<&str>) {
        let (subject_len, key) = (subject.as_ref().map_or(0, String::len), (setting, subject));
        let len = |value: &str| ENTRY_BYTES + subject_len + value.len();
        self.len += value.map_or(0, len);
        let old = match value {
            Some(value) => self.settings.insert(key, value.to_owned()),
            None => self.settings.remove(&key),
        };
        self.len -= old.as_deref().map_or(0, len);
    }

    fn add_version(&mut self, subject: String, version: Version, definition: Definition) {
        self.highest_id = self.highest_id.max(version.id);
        self.len += version.len;
        let stored = self.schemas.entry(version.id).or_insert_with(|| {
            self.len += len_of(&definition);
            self.unindexed.insert(version.id);
            Stored {
                definition: Arc::new(definition),
                users: BTreeSet::new(),
                fingerprint: None,
            }
        });
        stored.users.insert((subject.clone(), version.number));
        let versions = self.subjects.entry(subject).or_default();
        versions.insert(version.number, version);
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let versions = self.subjects.get_mut(subject);
        let Some(version) = versions.and_then(|versions| versions.remove(&number)) else {
            return;
        };
        if self.subjects[subject].is_empty() {
            self.subjects.remove(subject);
        }
        self.len -= version.len;
        let stored = self.schemas.get_mut(&version.id);
        let stored = stored.expect("each version has its schema");
        let was_user = stored.users.remove(&(subject.to_owned(), number));
        assert!(was_user, "{subject} {number} uses its schema");
        if stored.users.is_empty() {
            self.len -= len_of(&stored.definition);
            self.unindexed.remove(&version.id);
            if let Some(fingerprint) = stored.fingerprint {
                self.ids.remove(&(fingerprint, version.id));
            }
            self.schemas.remove(&version.id);
        }
    }

    /// The versions of the subject `only`, or else of all subjects, in order.
    pub(crate) fn versions(&self, only: Option<&str>) -> impl Iterator<Item = (&str, &Version)> {
        let subjects = self.subjects.iter();
        subjects
            .filter(move |(subject, _)| only.is_none_or(|only| only == *subject))
            .flat_map(|(subject, versions)| iter::repeat(&**subject).zip(versions.values()))
    }

    /// One version, which may be soft-deleted.
    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number)
    }

    /// The schema of `version`.
    pub(crate) fn definition(&self, version: &Version) -> &Arc<Definition> {
        &self.schemas[&version.id].definition
    }

    /// The own value of `subject`, or of the registry.
    pub(crate) fn setting(&self, setting: Setting, subject: Option<&str>) -> Option<&str> {
        let key = (setting, subject.map(str::to_owned));
        self.settings.get(&key).map(String::as_str)
    }

    /// The value that applies to `subject`, or to the registry.
    pub(crate) fn effective(&self, setting: Setting, subject: Option<&str>) -> &str {
        let own = self.setting(setting, subject);
        own.or(self.setting(setting, None))
            .unwrap_or(match setting {
                Setting::Compatibility => "BACKWARD",
                Setting::Mode => "READWRITE",
            })
    }

    /// The records after which compaction leaves nothing of `key`.
    pub(crate) fn tombstones(&self, key: &Key) -> impl Iterator<Item = Record> {
        let others = self.spellings.range((key.clone(), Vec::new())..);
        let others = others
            .take_while(move |(other, _)| other == key)
            .map(|(_, bytes)| bytes.clone());
        others
            .chain([key.encode()])
            .map(|key| Record { key, value: None })
    }

    /// Parses `definition`. Its references may be soft-deleted.
    pub(crate) fn parse(&self, definition: &Definition) -> Result<Schema, String> {
        let mut resolve = |reference: &Reference| {
            let (subject, number) = (&reference.subject, reference.version);
            let Some(version) = self.version(subject, number) else {
                let why =
                    format!("it refers to version {number} of {subject}, which does not exist");
                return Err(LookupError::Unusable(why));
            };
            Ok(Arc::clone(self.definition(version)))
        };
        Schema::parse(definition, &mut resolve).map_err(|error| error.to_string())
    }

    pub(crate) fn is_indexed(&self) -> bool {
        self.unindexed.is_empty()
    }

    /// Parses one schema for [`State::ids_of`].
    pub(crate) fn index_next(&mut self) {
        let Some(id) = self.unindexed.pop_first() else {
            return;
        };
        if let Ok(schema) = self.parse(&self.schemas[&id].definition) {
            self.ids.insert((schema.fingerprint(), id));
            self.schemas.get_mut(&id).expect("it was read").fingerprint =
                Some(schema.fingerprint());
        }
    }

    /// The ids of the schemas that equal `schema`. Another registry may have given it several.
    pub(crate) fn ids_of(&self, schema: &Schema) -> impl Iterator<Item = u32> {
        let count = self.unindexed.len();
        assert!(count == 0, "{count} schemas are not indexed");
        let equal = (schema.fingerprint(), 0)..=(schema.fingerprint(), u32::MAX);
        self.ids.range(equal).map(|(_, id)| *id)
    }
}

fn len_of(definition: &Definition) -> usize {
    let references = definition.references.iter();
    let references =
        references.map(|reference| 128 + reference.name.len() + reference.subject.len());
    ENTRY_BYTES + definition.text.len() + references.sum::<usize>()
}
