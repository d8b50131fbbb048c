//! The identity of a record, and its description in a failure.

use std::time::Duration;

use bytes::Bytes;
use highwater_timeline::text::joined;

use super::{EPOCH_MS, Header, Outcome, ReadRecord, SentRecord};

impl SentRecord {
    /// A record with only a value, which a producer without idempotence sends once, `at` that time
    /// and with acks=all.
    pub fn single(producer: u16, number: u64, value: Bytes, at: Duration) -> Self {
        Self {
            producer,
            idempotent: false,
            acks_all: true,
            number,
            key: None,
            value: Some(value),
            timestamp: EPOCH_MS + at.as_millis() as i64,
            headers: Vec::new(),
            outcome: Outcome::Unknown,
            offset: None,
            abandoned: false,
            possible_writes: 1,
        }
    }

    /// The record as a consumer would read it at offset 0.
    pub fn content(&self) -> ReadRecord {
        ReadRecord {
            offset: 0,
            key: self.key.clone(),
            value: self.value.clone(),
            timestamp: self.timestamp,
            headers: self.headers.clone(),
        }
    }

    /// The bytes that are unique to this record within the run: its value or, if that is null or
    /// empty, its key.
    pub fn id(&self) -> &[u8] {
        id(self.key.as_ref(), self.value.as_ref())
    }
}

impl ReadRecord {
    /// Equals the [`SentRecord::id`] of the produced record.
    pub fn id(&self) -> &[u8] {
        id(self.key.as_ref(), self.value.as_ref())
    }
}

fn id<'a>(key: Option<&'a Bytes>, value: Option<&'a Bytes>) -> &'a [u8] {
    let unique = value.filter(|value| !value.is_empty()).or(key);
    unique.map_or(&[], |bytes| bytes)
}

/// Shows the start of a key or value.
fn quoted(bytes: Option<&Bytes>) -> String {
    match bytes {
        None => "null".to_owned(),
        Some(bytes) if bytes.len() <= 24 => format!("\"{}\"", bytes.escape_ascii()),
        Some(bytes) => format!(
            "\"{}...\" ({} bytes)",
            bytes[..24].escape_ascii(),
            bytes.len()
        ),
    }
}

/// Lists `headers` as `name=value`.
pub(crate) fn list_headers(headers: &[Header]) -> String {
    joined(
        headers
            .iter()
            .map(|(name, value)| format!("{name}={}", quoted(value.as_ref()))),
    )
}

fn content([key, value]: [&Option<Bytes>; 2], timestamp: i64, headers: &[Header]) -> String {
    let (key, value) = (quoted(key.as_ref()), quoted(value.as_ref()));
    let text = format!("the value {value} with key {key} and timestamp {timestamp}");
    match headers {
        [] => text,
        _ => format!("{text} (headers {})", list_headers(headers)),
    }
}

impl std::fmt::Display for SentRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&content(
            [&self.key, &self.value],
            self.timestamp,
            &self.headers,
        ))
    }
}

impl std::fmt::Display for ReadRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let content = content([&self.key, &self.value], self.timestamp, &self.headers);
        write!(f, "{content} at offset {}", self.offset)
    }
}
