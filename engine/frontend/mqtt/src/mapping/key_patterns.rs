//! Translates topic filters into patterns on the record keys of one Kafka topic, for the key index.

use highwater_broker::{KeyFilter, KeyMatch};
use highwater_metadata::mapping::TopicHistory;
use highwater_protocol_mqtt::topic;

use crate::filter::{Candidate, next_candidate};

/// With filters of more bytes, the log is read without the index.
const FILTER_BYTES_MAX: usize = 256 << 10;

/// With more wildcard patterns, a scan returns every record, because the caller's trie is faster.
const SCANNED_WILDCARDS_MAX: usize = 16;

/// Topic filters that apply to record keys. A leading wildcard also matches keys that start with `$`,
/// because the key of an exposed record is not the start of its name.
pub(crate) struct KeyPatterns {
    /// Those without wildcards come first, sorted.
    pub(crate) patterns: Vec<String>,
    literal_count: usize,
}

impl KeyPatterns {
    pub(crate) fn new(mut patterns: Vec<String>) -> Self {
        let has_wildcard = |pattern: &String| pattern.contains(['+', '#']);
        patterns.sort_unstable();
        patterns.dedup();
        patterns.sort_by_cached_key(has_wildcard);
        Self {
            literal_count: patterns.partition_point(|it| !has_wildcard(it)),
            patterns,
        }
    }

    /// Patterns that match the key of every record whose name matches one of `filters`, under all
    /// rules of `history`. Returns `None` if every record must be read.
    pub(crate) fn of_filters(filters: &[&str], history: &TopicHistory) -> Option<Self> {
        if filters.contains(&"#")
            || filters.iter().map(|it| it.len()).sum::<usize>() > FILTER_BYTES_MAX
        {
            return None;
        }
        let mut patterns = if history.is_target() {
            filters.to_vec()
        } else {
            Vec::new()
        };
        for prefix in history.exposed_prefixes() {
            // The name of a record without a usable key is the prefix itself.
            if filters.iter().any(|it| topic::matches(it, prefix)) {
                return None;
            }
            patterns.extend(filters.iter().filter_map(|it| below(it, prefix)));
        }
        Some(Self::new(patterns.into_iter().map(str::to_owned).collect()))
    }
}

/// The levels of `filter` after those that match `prefix`.
fn below<'a>(filter: &'a str, prefix: &str) -> Option<&'a str> {
    prefix.split('/').try_fold(filter, |rest, level| {
        let (first, rest) = rest.split_once('/')?;
        (first == "+" || first == level).then_some(rest)
    })
}

fn matches(pattern: &str, key: &str) -> bool {
    if pattern.starts_with(['+', '#']) {
        topic::matches(pattern, key.trim_start_matches('$'))
    } else {
        topic::matches(pattern, key)
    }
}

impl KeyFilter for KeyPatterns {
    fn pattern_count(&self) -> usize {
        self.patterns.len()
    }

    fn text(&self, pattern: usize) -> &[u8] {
        self.patterns[pattern].as_bytes()
    }

    fn prefix(&self, pattern: usize) -> &[u8] {
        // `a/#` also matches `a`.
        let text = self.patterns[pattern].trim_end_matches("/#");
        &text.as_bytes()[..text.find(['+', '#']).unwrap_or(text.len())]
    }

    fn compare(&self, pattern: usize, key: &[u8]) -> KeyMatch {
        let text = &self.patterns[pattern];
        match str::from_utf8(key) {
            Ok(key) if matches(text, key) => KeyMatch::Match,
            _ if pattern < self.literal_count => KeyMatch::End,
            Ok(key) => match next_candidate(text, key) {
                Candidate::Next => KeyMatch::Skip,
                Candidate::From(later) => KeyMatch::SkipTo(later.into_bytes()),
                Candidate::None => KeyMatch::End,
            },
            Err(_) => KeyMatch::Skip,
        }
    }

    fn may_match(&self, key: &[u8]) -> bool {
        let (literals, wildcards) = self.patterns.split_at(self.literal_count);
        wildcards.len() > SCANNED_WILDCARDS_MAX
            || literals
                .binary_search_by_key(&key, |it| it.as_bytes())
                .is_ok()
            || !wildcards.is_empty()
                && str::from_utf8(key).is_ok_and(|key| wildcards.iter().any(|it| matches(it, key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All texts of one to three of these `levels`.
    fn paths(levels: &[&str]) -> Vec<String> {
        let mut all: Vec<String> = levels.iter().map(|it| (*it).to_owned()).collect();
        for at in 0..levels.len() * (levels.len() + 1) {
            for level in levels {
                all.push(format!("{}/{level}", all[at]));
            }
        }
        all.sort_unstable();
        all
    }

    #[test]
    fn a_skip_scan_finds_exactly_the_exposed_keys_whose_names_match() {
        let keys = paths(&["", "$a", "a", "a!", "a0", "b"]);
        for pattern in paths(&["", "a", "a!", "+", "#"])
            .iter()
            .filter(|it| !it.contains("#/"))
        {
            let filter = format!("out/+/{pattern}");
            assert_eq!(below(&filter, "in/x"), None);
            let patterns = KeyPatterns::new(
                below(&filter, "out/x")
                    .map(str::to_owned)
                    .into_iter()
                    .collect(),
            );
            let (mut found, mut from) = (Vec::new(), Vec::new());
            for key in keys
                .iter()
                .filter(|it| it.as_bytes().starts_with(patterns.prefix(0)))
            {
                match patterns.compare(0, key.as_bytes()) {
                    _ if key.as_bytes() < &from[..] => {}
                    KeyMatch::Match => found.push(key),
                    KeyMatch::Skip => {}
                    KeyMatch::SkipTo(later) => from = later,
                    KeyMatch::End => break,
                }
            }
            let expected = keys
                .iter()
                .filter(|it| topic::matches(&filter, &format!("out/x/{it}")));
            assert_eq!(found, Vec::from_iter(expected), "{filter}");
            assert!(
                keys.iter()
                    .filter(|it| patterns.may_match(it.as_bytes()))
                    .eq(found),
                "{filter}"
            );
        }
    }
}
