//! The dead-letter topics through which a record has passed. It is written to none of them again,
//! so groups that consume each other's dead letters come to an end. Pure.

use std::collections::BTreeSet;

use highwater_record::Headers;

/// The name of the header with the record's topics before `__dlq.errors.topic`, after the prefix.
/// Kafka has no such header, so it is written only if there are any.
pub(super) const PREVIOUS_TOPICS: &str = "previous.topics";

/// The start of the name of each header of a dead letter.
pub(super) const HEADER_PREFIX: &[u8] = b"__dlq.errors.";

/// Returns the dead-letter topics that a record with `headers` was in before its current topic.
///
/// A producer can forge the headers. `is_dead_letter_topic` keeps it from passing other text on.
pub(super) fn previous_topics(
    headers: &[u8],
    is_dead_letter_topic: impl Fn(&str) -> bool,
) -> BTreeSet<&str> {
    let lists = Headers::new(headers).filter_map(|(name, value)| {
        let name = name.strip_prefix(HEADER_PREFIX)?;
        let is_path = name == b"topic" || name == PREVIOUS_TOPICS.as_bytes();
        str::from_utf8(value.filter(|_| is_path)?).ok()
    });
    let names = lists.flat_map(|list| list.split(','));
    names.filter(|name| is_dead_letter_topic(name)).collect()
}
