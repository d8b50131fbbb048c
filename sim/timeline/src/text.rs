//! Phrases that the timeline and the simulator's reports share.

use std::ops::Range;

use kafka_protocol::ResponseError;

/// The fields of a log line that repeat its message.
const LOG_FIELDS: [&str; 4] = ["topic=", "partition=", "epoch=", "broker="];

/// Kafka's name of the error `code`, such as `NOT_LEADER_OR_FOLLOWER`.
pub fn error_name(code: i16) -> String {
    let Some(error) = ResponseError::try_from_code(code) else {
        return "NONE".to_owned();
    };
    let mut name = String::new();
    for letter in format!("{error:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// Removes the trailing `key=value` fields of a broker's log line that repeat its message.
pub fn without_fields(mut line: &str) -> &str {
    while let Some((rest, last)) = line.rsplit_once(' ')
        && LOG_FIELDS.iter().any(|field| last.starts_with(field))
    {
        line = rest;
    }
    line
}

/// Joins `items` with commas. An empty list is `none`.
pub fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() {
        "none".to_owned()
    } else {
        items.join(", ")
    }
}

/// `offset 4` or `offsets 4 to 7`.
pub fn offsets(range: &Range<u64>) -> String {
    match (range.start, range.end.saturating_sub(1)) {
        (first, last) if first < last => format!("offsets {first} to {last}"),
        (first, _) => format!("offset {first}"),
    }
}
