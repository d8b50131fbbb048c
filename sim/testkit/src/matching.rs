//! What an output record has in common with its input record.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::str::FromStr;

use highwater_protocol_kafka::batch::WireRecord;
use serde_json::Value;

use crate::traffic::Fingerprint;

/// The value of `--match`.
#[derive(Clone, Default, PartialEq)]
pub(crate) enum Matching {
    /// Nothing: only the totals are compared.
    #[default]
    Count,
    Key,
    /// The field of a JSON value at this JSON pointer (RFC 6901).
    Field(String),
}

impl Matching {
    pub fn fingerprint(&self, key: Option<&[u8]>, value: Option<&[u8]>) -> Fingerprint {
        Fingerprint {
            id: match self {
                Self::Count => 0,
                Self::Key => hash(key),
                Self::Field(pointer) => hash(value.and_then(|value| field(value, pointer))),
            },
            key: hash(key),
            content: hash((key, value)),
            headers: 0,
            timestamp: 0,
        }
    }

    pub fn fingerprint_of(&self, record: &WireRecord) -> Fingerprint {
        let headers = record.headers.iter();
        Fingerprint {
            headers: hash(Vec::from_iter(
                headers.map(|header| (&header.key, &header.value)),
            )),
            timestamp: record.timestamp,
            ..self.fingerprint(record.key.as_deref(), record.value.as_deref())
        }
    }
}

impl FromStr for Matching {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("field:")) {
            ("count", _) => Ok(Self::Count),
            ("key", _) => Ok(Self::Key),
            (_, Some(path)) if !path.is_empty() => {
                let path = path.replace('~', "~0").replace('/', "~1");
                Ok(Self::Field(format!("/{}", path.replace('.', "/"))))
            }
            _ => Err("expected count, key or field:NAME"),
        }
    }
}

/// The number 7 and the string "7" are the same id.
fn field(value: &[u8], pointer: &str) -> Option<String> {
    let mut json: Value = serde_json::from_slice(value).ok()?;
    Some(match json.pointer_mut(pointer)?.take() {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_match_if_their_json_field_is_equal() {
        let matching: Matching = "field:order.id".parse().unwrap();
        let id = |value: &str| matching.fingerprint(None, Some(value.as_bytes())).id;
        let input = id(r#"{"order": {"id": 7}}"#);
        assert_eq!(input, id(r#"{"total": 3, "order": {"id": "7"}}"#));
        assert_ne!(input, id(r#"{"order": {"id": 8}}"#));
        assert_ne!(input, id("7"));
    }
}
