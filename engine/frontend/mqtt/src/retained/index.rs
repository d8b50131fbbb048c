//! The ordered index of retained topic names. It is the result of replaying `__mqtt_retained`, and
//! holds no payloads.

use std::collections::BTreeMap;
use std::ops::Bound;

use highwater_protocol_mqtt::topic;
use highwater_types::{Offset, TopicIdPartition};

use super::expiry::Expiry;
use super::format::{RetainedRecord, Source};
use super::recent_clears::RecentClears;
use super::usage::{Holding, RetainedUsage};
use crate::filter::{Candidate, next_candidate};
use crate::peer::RetainedQuery;

/// One lookup visits at most this many names, because it runs under a lock.
const VISITED_MAX: usize = 4_096;

/// One lookup returns at most this many names.
const FOUND_MAX: usize = 512;

/// The retained messages by topic name.
#[derive(Debug, Default)]
pub(crate) struct RetainedIndex {
    messages: BTreeMap<Box<str>, Entry>,
    checkpoints: BTreeMap<TopicIdPartition, Offset>,
    /// See [`RetainedRecord::GapFilled`].
    filled_gaps: BTreeMap<TopicIdPartition, Offset>,
    /// The names of the messages that expire, by [`Expiry::due_ms`] and offset.
    expiring: BTreeMap<(u64, Offset), Box<str>>,
    pub(super) usage: RetainedUsage,
    recent_clears: RecentClears,
}

/// One retained message.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The message's offset in `__mqtt_retained`.
    pub(crate) offset: Offset,
    pub(crate) source: Source,
    /// When the message expires, in ms since the Unix epoch; `i64::MAX` for never.
    pub(crate) expiry_ms: i64,
    due_ms: u64,
    /// The timestamp of the source record if that is in a mirrored topic, and else `i64::MIN`.
    mirrored_ms: i64,
    held: Option<Holding>,
}

/// The result of [`RetainedIndex::find`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Found {
    /// The offsets of the messages in `__mqtt_retained`, ordered by topic name.
    pub(super) offsets: Vec<Offset>,
    /// The name after which the lookup continues; `None` if it is complete.
    pub(super) next: Option<String>,
}

impl RetainedIndex {
    /// Applies the record at `offset` of `__mqtt_retained`.
    pub(super) fn apply(
        &mut self,
        offset: Offset,
        record: RetainedRecord<'_>,
        expiry: Option<Expiry>,
        holding: Option<Holding>,
    ) {
        match record {
            RetainedRecord::Set(name, source) => {
                let (expiry_ms, due_ms) =
                    expiry.map_or((i64::MAX, u64::MAX), |it| (it.wall_ms, it.due_ms));
                let mut current = self.messages.get_mut(name);
                let mut held = current.as_mut().and_then(|it| it.held.take());
                self.usage.replace(name, &mut held, holding);
                let new = Entry {
                    offset,
                    source,
                    expiry_ms,
                    due_ms,
                    mirrored_ms: i64::MIN,
                    held,
                };
                let old = match current {
                    Some(entry) => Some(std::mem::replace(entry, new)),
                    None => self.messages.insert(name.into(), new),
                };
                let owned = self.unschedule(old);
                if expiry.is_some() {
                    self.expiring
                        .insert((due_ms, offset), owned.unwrap_or_else(|| name.into()));
                }
            }
            RetainedRecord::Cleared(name) => {
                let mut old = self.messages.remove(name);
                if let Some(old) = &mut old {
                    self.usage.replace(name, &mut old.held, None);
                }
                self.unschedule(old);
            }
            RetainedRecord::Checkpoint(copied) => {
                self.checkpoints.insert(copied.partition, copied.offset);
            }
            RetainedRecord::GapFilled(end) => {
                self.filled_gaps.insert(end.partition, end.offset);
            }
            RetainedRecord::Truncated(end) => {
                self.checkpoints.insert(end.partition, end.offset);
                // No subscription will get these messages as live ones.
                let sources = self.messages.values_mut().map(|it| &mut it.source);
                let lost =
                    sources.filter(|it| it.partition == end.partition && it.offset >= end.offset);
                lost.for_each(|source| {
                    source.partition.topic = highwater_types::TopicId([0xff; 16])
                });
            }
        }
    }

    /// Records that the last applied record of `name` is from `source`, in a mirrored topic, and has
    /// `timestamp`.
    pub(super) fn set_mirrored(&mut self, name: &str, source: TopicIdPartition, timestamp: i64) {
        match self.messages.get_mut(name) {
            Some(entry) => entry.mirrored_ms = timestamp,
            None => self.recent_clears.insert(name, source, timestamp),
        }
    }

    /// Whether another mirrored partition than `source` has set or cleared `name` after `timestamp`.
    ///
    /// Names move between partitions at the source too, but its routing epochs are not mirrored, and each
    /// partition is copied at its own pace. So only the timestamps tell which record is the last.
    pub(super) fn has_newer(&self, name: &str, source: TopicIdPartition, timestamp: i64) -> bool {
        let set = self
            .messages
            .get(name)
            .map(|entry| (entry.source.partition, entry.mirrored_ms));
        let last = set.or_else(|| self.recent_clears.get(name));
        last.is_some_and(|(partition, last_ms)| partition != source && last_ms > timestamp)
    }

    /// Whether the message of `name` from `source`, in a mirrored topic, is already here or was replaced.
    pub(super) fn has_passed(&self, name: &str, source: Source, timestamp: i64) -> bool {
        let is_later = match self.messages.get(name) {
            Some(entry) => {
                entry.source.partition == source.partition && entry.source.offset >= source.offset
            }
            None => (self.recent_clears.get(name)).is_some_and(|(_, at_ms)| at_ms > timestamp),
        };
        is_later || self.has_newer(name, source.partition, timestamp)
    }

    /// Whether the retained messages of the mirrored `partition` below `end` are complete.
    pub(super) fn is_filled(&self, partition: TopicIdPartition, end: Offset) -> bool {
        (self.filled_gaps.get(&partition)).is_some_and(|filled| *filled >= end)
    }

    fn unschedule(&mut self, old: Option<Entry>) -> Option<Box<str>> {
        old.and_then(|it| self.expiring.remove(&(it.due_ms, it.offset)))
    }

    /// Whether [`RetainedIndex::expired`] has work at the monotonic time `mono_ms`.
    pub(super) fn has_due(&self, mono_ms: u64) -> bool {
        self.expiring
            .keys()
            .next()
            .is_some_and(|(due_ms, _)| *due_ms <= mono_ms)
    }

    /// Returns some of the messages that have expired by both clocks. Postpones those that have
    /// expired by the monotonic clock only.
    pub(super) fn expired(&mut self, mono_ms: u64, wall_ms: i64) -> Vec<(Box<str>, Source)> {
        let due = self
            .expiring
            .range(..=(mono_ms, Offset::MAX))
            .take(VISITED_MAX);
        let mut expired = Vec::new();
        for name in due.map(|(_, name)| name.clone()).collect::<Vec<_>>() {
            let entry = self.messages.get_mut(&name).expect("it is scheduled");
            if entry.expiry_ms <= wall_ms {
                expired.push((name, entry.source));
            } else {
                self.expiring.remove(&(entry.due_ms, entry.offset));
                entry.due_ms = Expiry::postponed(entry.expiry_ms, mono_ms, wall_ms);
                self.expiring.insert((entry.due_ms, entry.offset), name);
            }
        }
        expired
    }

    /// What the message of `name` counts towards the limit; 0 if there is none.
    pub(super) fn cost_of(&self, name: &str) -> usize {
        let held = self.messages.get(name).and_then(|it| it.held.as_ref());
        held.map_or(0, |it| it.cost)
    }

    /// The number of retained messages.
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    /// The messages whose names are in `range`, in order.
    pub(crate) fn range(
        &self,
        range: (Bound<&str>, Bound<&str>),
    ) -> impl Iterator<Item = (&str, &Entry)> + use<'_> {
        let messages = self.messages.range::<str, _>(range);
        messages.map(|(name, entry)| (&**name, entry))
    }

    /// The offset at which the copy of `partition` resumes.
    pub(super) fn checkpoint(&self, partition: TopicIdPartition) -> Offset {
        self.checkpoints
            .get(&partition)
            .copied()
            .unwrap_or(Offset::ZERO)
    }

    /// Finds the next messages that match `query`, except those that the subscription gets as live
    /// messages.
    pub(super) fn find(&self, query: &RetainedQuery) -> Found {
        let filter = query.filter.as_str();
        // `a/#` also matches `a`, so the prefix ends before the separator.
        let wildcard = filter.find(['+', '#']);
        let prefix = &filter[..wildcard.map_or(filter.len(), |at| at.saturating_sub(1))];
        let from = match query.after.as_str() {
            "" => Bound::Included(prefix),
            after => Bound::Excluded(after),
        };
        let is_live = |source: &Source| {
            // A partition that was added to one of the topics is read from its start.
            let starts = &query.starts;
            let at = starts.partition_point(|(key, _)| *key <= source.partition);
            starts[..at].last().is_some_and(|(key, start)| {
                if *key == source.partition {
                    source.offset >= *start
                } else {
                    key.topic == source.partition.topic
                }
            })
        };
        let (mut candidates, mut found) = (self.range((from, Bound::Unbounded)), Found::default());
        for visited in 1.. {
            let Some((name, entry)) = candidates
                .next()
                .filter(|(name, _)| name.starts_with(prefix))
            else {
                break;
            };
            if topic::matches(filter, name) {
                found
                    .offsets
                    .extend((!is_live(&entry.source)).then_some(entry.offset));
            } else {
                match next_candidate(filter, name) {
                    Candidate::Next => {}
                    Candidate::From(next) => {
                        candidates = self.range((Bound::Included(&next), Bound::Unbounded))
                    }
                    Candidate::None => break,
                }
            }
            if visited == VISITED_MAX || found.offsets.len() == FOUND_MAX {
                found.next = Some(name.to_string());
                break;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const TOPIC: TopicId = TopicId([1; 16]);

    fn source(offset: u64) -> Source {
        Source {
            partition: TopicIdPartition::new(TOPIC, 0),
            offset: Offset(offset),
        }
    }

    /// An index in which each name has its position as both offsets.
    fn index_of(names: &[impl AsRef<str>]) -> RetainedIndex {
        let mut index = RetainedIndex::default();
        for (name, at) in names.iter().zip(0..) {
            index.apply(
                Offset(at),
                RetainedRecord::Set(name.as_ref(), source(at)),
                None,
                None,
            );
        }
        index
    }

    /// The offsets of all pages.
    fn find(index: &RetainedIndex, filter: &str, start: u64) -> Vec<u64> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let (filter, starts) = (
                filter.to_owned(),
                vec![(TopicIdPartition::new(TOPIC, 0), Offset(start))],
            );
            let found = index.find(&RetainedQuery {
                filter,
                after,
                awaited: vec![TOPIC],
                starts,
            });
            all.extend(found.offsets.iter().map(|offset| offset.0));
            next = found.next;
        }
        all
    }

    #[test]
    fn a_filter_finds_exactly_its_names() {
        let index = index_of(&["$a", "/", "a", "a!", "a/", "a/b", "a/b/c", "ab", "b/b"]);
        for (filter, expected) in [
            ("a", &[2][..]),
            ("a/#", &[2, 4, 5, 6]),
            ("+/b", &[5, 8]),
            ("/+", &[1]),
            ("#", &[1, 2, 3, 4, 5, 6, 7, 8]),
            ("$a/#", &[0]),
        ] {
            assert_eq!(find(&index, filter, 99), expected, "{filter}");
        }
    }

    #[test]
    fn a_skip_scan_finds_the_same_names_as_a_full_scan() {
        let paths = |levels: [&str; 5]| {
            let mut all = Vec::from(levels.map(str::to_owned));
            for at in 0..30 {
                all.extend(levels.map(|level| format!("{}/{level}", all[at])));
            }
            all.retain(|it| !it.is_empty());
            all.sort();
            all
        };
        let names = paths(["", "a", "a!", "a0", "$b"]);
        let index = index_of(&names);
        for filter in paths(["", "a", "a!", "+", "#"])
            .iter()
            .filter(|it| topic::is_valid_filter(it))
        {
            let matching = (0..)
                .zip(&names)
                .filter(|(_, name)| topic::matches(filter, name));
            assert_eq!(
                find(&index, filter, 999),
                Vec::from_iter(matching.map(|it| it.0)),
                "{filter}"
            );
        }
    }

    #[test]
    fn a_selective_filter_needs_one_page_among_many_names() {
        let names = (0..20_000).map(|at| format!("site/{}/dev{}/state", at % 10, at / 10));
        let index = index_of(&Vec::from_iter(names));
        for (filter, count) in [("site/+/dev7/#", 10), ("site/+", 0)] {
            let found = index.find(&RetainedQuery {
                filter: filter.to_owned(),
                after: String::new(),
                awaited: Vec::new(),
                starts: Vec::new(),
            });
            assert_eq!((found.offsets.len(), found.next), (count, None), "{filter}");
        }
    }

    #[test]
    fn a_message_expires_by_both_clocks_unless_it_is_replaced() {
        let (mut index, expiry) = (
            RetainedIndex::default(),
            Some(Expiry::new((5_000, 6_000), 0, 5_000)),
        );
        for (at, (name, expiry)) in (0..).zip([("a", expiry), ("b", expiry), ("b", None)]) {
            index.apply(
                Offset(at),
                RetainedRecord::Set(name, source(at)),
                expiry,
                None,
            );
        }
        assert_eq!(index.expired(999, i64::MAX), []);
        assert_eq!(index.expired(1_000, 5_500), []);
        assert_eq!(index.expired(1_500, 6_000), [("a".into(), source(0))]);
        index.apply(Offset(3), RetainedRecord::Cleared("a"), None, None);
        assert!(!index.has_due(u64::MAX));
    }

    #[test]
    fn pages_cover_every_match_once() {
        let names: Vec<String> = (0..10_000)
            .map(|at| format!("{at:05}/{}", at % 5_000))
            .collect();
        let index = index_of(&names);
        assert!(find(&index, "#", 10_000).into_iter().eq(0..10_000));
        assert_eq!(find(&index, "+/4999", 10_000), [4_999, 9_999]);
    }

    #[test]
    fn messages_from_the_start_offset_on_are_omitted_unless_their_source_was_truncated() {
        let mut index = index_of(&["a", "b", "c"]);
        assert_eq!(find(&index, "#", 1), [0]);
        index.apply(Offset(3), RetainedRecord::Truncated(source(2)), None, None);
        index.apply(Offset(4), RetainedRecord::Cleared("a"), None, None);
        assert_eq!(find(&index, "#", 1), [2]);
    }
}
