//! The records of the topic, which are those of other registries too: see `docs/format/schemas.md`.

use highwater_schema::Definition;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The subject in the key of the record that keeps the highest id. Other registries skip its type.
const HIGHEST_ID_SUBJECT: &str = "highwater.highest.id";

/// The two settings that the registry and each subject can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Compatibility,
    Mode,
}

impl Setting {
    /// Its field in a record and in the response to a GET.
    pub(crate) fn field(self) -> &'static str {
        match self {
            Self::Compatibility => "compatibilityLevel",
            Self::Mode => "mode",
        }
    }
}

/// What a record is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Version(String, i32),
    /// Of a subject, or of the registry.
    Setting(Setting, Option<String>),
    /// Soft-deletes the versions of a subject up to the one in the value.
    DeleteSubject(String),
    /// Removes the soft-deleted versions of a subject, or of all.
    ClearSubject(Option<String>),
    HighestId,
}

/// The fields of a key, in the order in which all registries write them. Compaction compares the bytes.
#[derive(Serialize, Deserialize)]
struct KeyFields {
    keytype: String,
    #[serde(default)]
    subject: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: u8,
    /// Redpanda's: the offset that the writer expected.
    #[serde(default, skip_serializing)]
    seq: Option<u64>,
}

impl Key {
    /// Returns the key and the offset at which alone its value counts; `None` for an unknown kind.
    pub(crate) fn parse(bytes: &[u8]) -> Option<(Self, Option<u64>)> {
        let fields: KeyFields = serde_json::from_slice(bytes).ok()?;
        let subject = fields.subject;
        let key = match &*fields.keytype {
            "SCHEMA" => Self::Version(subject?, fields.version?),
            "CONFIG" => Self::Setting(Setting::Compatibility, subject),
            "MODE" => Self::Setting(Setting::Mode, subject),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject?),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject),
            "NOOP" if subject? == HIGHEST_ID_SUBJECT => Self::HighestId,
            _ => return None,
        };
        Some((key, fields.seq))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let (keytype, subject, version) = match self {
            Self::Version(subject, version) => ("SCHEMA", Some(&**subject), Some(*version)),
            Self::Setting(Setting::Compatibility, subject) => ("CONFIG", subject.as_deref(), None),
            Self::Setting(Setting::Mode, subject) => ("MODE", subject.as_deref(), None),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(&**subject), None),
            Self::ClearSubject(subject) => ("CLEAR_SUBJECT", subject.as_deref(), None),
            Self::HighestId => ("NOOP", Some(HIGHEST_ID_SUBJECT), None),
        };
        let fields = KeyFields {
            keytype: keytype.to_owned(),
            subject: subject.map(str::to_owned),
            version,
            magic: version.is_some().into(),
            seq: None,
        };
        serde_json::to_vec(&fields).expect("it has only strings and numbers")
    }
}

/// The value for a [`Key::Version`].
#[derive(Serialize, Deserialize)]
pub(crate) struct VersionValue {
    pub(crate) subject: String,
    pub(crate) version: i32,
    pub(crate) id: u32,
    #[serde(flatten)]
    pub(crate) definition: Definition,
    #[serde(default)]
    pub(crate) deleted: bool,
    /// What another registry has added, such as a rule set. A soft delete writes it again.
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

/// A record to append. A value of `None` is a tombstone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
}

impl Record {
    fn new(key: &Key, value: &impl Serialize) -> Self {
        Self {
            key: key.encode(),
            value: Some(serde_json::to_vec(value).expect("its keys are strings")),
        }
    }

    pub(crate) fn version(value: &VersionValue) -> Self {
        Self::new(&Key::Version(value.subject.clone(), value.version), value)
    }

    pub(crate) fn setting(setting: Setting, subject: Option<&str>, value: &str) -> Self {
        let key = Key::Setting(setting, subject.map(str::to_owned));
        Self::new(&key, &json!({setting.field(): value}))
    }

    pub(crate) fn delete_subject(subject: &str, version: i32) -> Self {
        let key = Key::DeleteSubject(subject.to_owned());
        Self::new(&key, &json!({"subject": subject, "version": version}))
    }

    pub(crate) fn highest_id(id: u32) -> Self {
        Self::new(&Key::HighestId, &json!({"id": id}))
    }
}
