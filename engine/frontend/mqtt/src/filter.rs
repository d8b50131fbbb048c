//! The parts and the cost of a topic filter, and how it skips through ordered topic names.

use highwater_metadata::mapping::PRESENCE_PREFIX;
use highwater_protocol_mqtt::topic;

/// Whether the first level of `filter` is `$replay`. The filter need not be valid.
pub(crate) fn is_replay(filter: &str) -> bool {
    filter == "$replay" || filter.starts_with("$replay/")
}

/// Whether the first level of `filter` is `$presence`.
pub(crate) fn is_presence(filter: &str) -> bool {
    filter.split('/').next() == Some(PRESENCE_PREFIX)
}

/// The part of `filter` that topic names are matched against: without `$share/GROUP/` or
/// `$replay/FROM/`.
pub(crate) fn topic_filter(filter: &str) -> &str {
    if topic::is_shared(filter) || is_replay(filter) {
        filter.splitn(3, '/').nth(2).unwrap_or_default()
    } else {
        filter
    }
}

/// The hash by which `__mqtt_queued` lists the [`topic_filter`] `filter`. It is part of the stored format.
pub(crate) fn filter_hash(filter: &str) -> u32 {
    highwater_record::crc::crc32c(filter.as_bytes())
}

/// The group of the valid shared `filter`.
pub(crate) fn group_name(filter: &str) -> &str {
    filter.split('/').nth(1).unwrap_or_default()
}

/// The memory that `filter` can take, in units of about 300 bytes: a node for each level, and the
/// text.
pub(crate) fn filter_cost(filter: &str) -> usize {
    filter.split('/').count() + filter.len() / 128
}

/// Where the next match can be, in the order of names.
pub(crate) enum Candidate {
    Next,
    From(String),
    None,
}

/// Skips the names after `name` that differ from `filter` in the same level as it does.
pub(crate) fn next_candidate(filter: &str, name: &str) -> Candidate {
    let mut at = 0;
    for (pattern, level) in filter.split('/').zip(name.split('/')) {
        if matches!(pattern, "+" | "#") || pattern == level {
            at += level.len() + 1;
            continue;
        }
        let (parent, rest) = name.split_at(at);
        let target = if rest < pattern {
            [parent, pattern, ""]
        } else if rest.strip_prefix(pattern).is_some_and(|end| end < "/") {
            [parent, pattern, "/"]
        } else if let Some(parent) = parent.strip_suffix('/') {
            // `0` follows `/`, so this is the first name after all that start with `parent`.
            [parent, "0", ""]
        } else {
            return Candidate::None;
        };
        return Candidate::From(target.concat());
    }
    // The other names below this one's ancestor have too many levels as well.
    if at <= name.len() && !filter.ends_with('#') {
        return Candidate::From([&name[..at - 1], "0"].concat());
    }
    Candidate::Next
}
