//! Records as JSON Lines. `produce -i jsonl` reads the output of `consume -o jsonl` back without
//! loss.
//!
//! ```text
//! {"topic":"t","partition":0,"offset":7,"timestamp":1796069847123,
//!  "key":"k","value":null,"headers":[{"key":"h","value_base64":"/w=="}]}
//! ```
//! Valid UTF-8 is stored as a string under `key` and `value`; other bytes as base64 under
//! `key_base64` and `value_base64`. `null` and a missing field both mean null.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use highwater_metadata::settings::nearest;
use highwater_protocol_kafka::batch::{WireHeader, WireRecord};
use serde_json::{Map, Value, json};

/// An example line, appended to the error for an invalid one.
pub const EXAMPLE_LINE: &str = r#"Example line: {"key":"k","value":"v","headers":[{"key":"h","value":"x"}],"timestamp":1796069847123}."#;

/// The fields of a record. `topic` and `offset` describe where the record was read, and are ignored
/// on input.
const FIELDS: &[&str] = &[
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    "key_base64",
    "value",
    "value_base64",
    "headers",
];
const KEY: [&str; 2] = ["key", "key_base64"];
const VALUE: [&str; 2] = ["value", "value_base64"];
const HEADER_FIELDS: &[&str] = &["key", "key_base64", "value", "value_base64"];

/// The fields of `record` of `topic`.
#[must_use]
pub fn write(topic: &str, partition: i32, record: &WireRecord) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert("topic".to_owned(), json!(topic));
    fields.insert("partition".to_owned(), json!(partition));
    fields.insert("offset".to_owned(), json!(record.offset));
    fields.insert("timestamp".to_owned(), json!(record.timestamp));
    put(&mut fields, "key", record.key.as_deref());
    put(&mut fields, "value", record.value.as_deref());
    let header = |header: &WireHeader| {
        let mut fields = Map::new();
        put(&mut fields, "key", Some(&header.key));
        put(&mut fields, "value", header.value.as_deref());
        Value::Object(fields)
    };
    fields.insert(
        "headers".to_owned(),
        record.headers.iter().map(header).collect(),
    );
    fields
}

/// Parses one line into a record and, if the line has one, a partition. A record without a
/// timestamp gets `now_ms`.
///
/// # Errors
/// A message that describes why the line is invalid.
pub fn read(line: &[u8], now_ms: i64) -> Result<(WireRecord, Option<i32>), String> {
    let value: Value = serde_json::from_slice(line).map_err(|error| not_json(line, &error))?;
    let Value::Object(mut fields) = value else {
        return Err("expected a JSON object".to_owned());
    };
    reject_unknown_fields(FIELDS, &fields, "")?;
    let timestamp = match fields.get("timestamp") {
        None | Some(Value::Null) => now_ms,
        Some(value) => value.as_i64().ok_or("timestamp is not an integer")?,
    };
    let partition = match fields.get("partition") {
        None | Some(Value::Null) => None,
        Some(value) => {
            let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
            Some(number.ok_or("partition is not a valid partition number")?)
        }
    };
    let mut record = WireRecord::new(
        timestamp,
        take(&mut fields, KEY)?,
        take(&mut fields, VALUE)?,
    );
    match fields.get_mut("headers") {
        None | Some(Value::Null) => {}
        Some(Value::Array(headers)) => {
            for header in headers {
                let header = header
                    .as_object_mut()
                    .ok_or("a header is not a JSON object")?;
                reject_unknown_fields(HEADER_FIELDS, header, " of a header")?;
                let key = take(header, KEY)?.ok_or("a header has no key")?;
                record.headers.push(WireHeader {
                    key,
                    value: take(header, VALUE)?,
                });
            }
        }
        Some(_) => return Err("headers is not an array".to_owned()),
    }
    Ok((record, partition))
}

/// The parser's error message without its line number, which is always 1.
fn not_json(line: &[u8], error: &serde_json::Error) -> String {
    if highwater_text::decode(line, &[]).is_err() {
        return "it is not UTF-8 text".to_owned();
    }
    let text = error.to_string();
    let what = text.split(" at line ").next().unwrap_or(&text);
    format!("invalid JSON at column {}: {what}", error.column())
}

/// Rejects unknown fields, so that the content of a mistyped field is not silently dropped.
fn reject_unknown_fields(
    known: &'static [&'static str],
    fields: &Map<String, Value>,
    of: &str,
) -> Result<(), String> {
    let unknown = fields.keys().find(|name| !known.contains(&name.as_str()));
    let Some(name) = unknown else {
        return Ok(());
    };
    let hint = nearest(name, known.iter().copied())
        .map_or(String::new(), |near| format!("; did you mean {near:?}?"));
    Err(format!("unknown field {name:?}{of}{hint}"))
}

/// Inserts `bytes` under `name` if they are valid UTF-8, otherwise under `{name}_base64`.
pub fn put(fields: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| bytes)) {
        None => fields.insert(name.to_owned(), Value::Null),
        Some(Ok(text)) => fields.insert(name.to_owned(), json!(text)),
        Some(Err(bytes)) => fields.insert(
            format!("{name}_base64"),
            json!(BASE64_STANDARD.encode(bytes)),
        ),
    };
}

/// Takes the bytes from the field `name`, or from its base64 form `encoded`.
fn take(
    fields: &mut Map<String, Value>,
    [name, encoded]: [&str; 2],
) -> Result<Option<Bytes>, String> {
    let mut take = |name| fields.get_mut(name).map(Value::take);
    match (take(name), take(encoded)) {
        (None | Some(Value::Null), None | Some(Value::Null)) => Ok(None),
        (Some(Value::String(text)), None) => Ok(Some(Bytes::from(text))),
        (None, Some(Value::String(text))) => {
            let bytes = BASE64_STANDARD
                .decode(text)
                .map_err(|_| format!("{encoded} is not valid base64"))?;
            Ok(Some(Bytes::from(bytes)))
        }
        (Some(_), Some(_)) => Err(format!("both {name} and {encoded} are set")),
        _ => Err(format!("{name} is not a string")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        let bytes = |bytes: &'static [u8]| Some(Bytes::from_static(bytes));
        let mut record = WireRecord::new(-1, bytes(b"\xff\x00k"), bytes(b""));
        record.headers.push(WireHeader {
            key: Bytes::from_static(b"h"),
            value: None,
        });
        record.headers.push(WireHeader {
            key: Bytes::from_static(b"h"),
            value: bytes(b"\xfe"),
        });
        record.headers.push(WireHeader {
            key: Bytes::from_static(b"\xc3"),
            value: bytes(b"\"\n"),
        });
        let line = Value::Object(write("t", 3, &record)).to_string();
        assert_eq!(read(line.as_bytes(), 99), Ok((record, Some(3))));
        let empty = WireRecord::new(99, None, None);
        assert_eq!(read(b"{}", 99), Ok((empty, None)));
    }

    #[test]
    fn an_invalid_line_gets_a_specific_error() {
        for (line, why) in [
            ("[]", "expected a JSON object"),
            ("{\0}\0", "it is not UTF-8 text"),
            (r#"{"key":1}"#, "key is not a string"),
            (
                r#"{"key":"a","key_base64":"YQ=="}"#,
                "both key and key_base64 are set",
            ),
            (r#"{"headers":[{}]}"#, "a header has no key"),
            (
                r#"{"valeu":"v"}"#,
                r#"unknown field "valeu"; did you mean "value"?"#,
            ),
            (r#"{"xxxxxxxx":1}"#, r#"unknown field "xxxxxxxx""#),
            (
                r#"{"headers":[{"key":"h","vlue":"x"}]}"#,
                r#"unknown field "vlue" of a header; did you mean "value"?"#,
            ),
            (r#"{"key" "a"}"#, "invalid JSON at column 8: expected `:`"),
        ] {
            assert_eq!(read(line.as_bytes(), 0), Err(why.to_owned()), "{line}");
        }
    }
}
