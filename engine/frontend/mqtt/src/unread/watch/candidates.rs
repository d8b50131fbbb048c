//! The messages that a set limit deletes next, and which of them a session has not read.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use highwater_runtime::task::yield_now;
use highwater_types::Offset;

use crate::delivery::trie::{Matches, SubscriptionTrie};

/// The approximate memory of a name, without its text and its messages.
const NAME_BYTES: usize = 160;
/// One page of sessions copies, and compares, this many candidates at most. Further filters use only
/// their newest ones, so their sessions are still reported, with a lower count.
const PAGE_CANDIDATES_MAX: usize = 1 << 20;
const NEWEST_COUNT: usize = 16;
/// The filters of a page are matched in parts of this size, which take a few megabytes each.
const TRIE_LEVELS_MAX: usize = 1 << 14;
/// Matching yields after this many trie nodes and filters.
const TURN_STEPS: usize = 8_192;

/// Messages of one partition by topic name. They outlive the deletion of their records.
#[derive(Default)]
pub(super) struct Candidates {
    by_name: BTreeMap<Box<str>, Vec<Candidate>>,
    /// The end offsets of the segments that hold the messages.
    pub(super) segment_ends: BTreeSet<Offset>,
    /// The approximate memory in bytes.
    pub(super) bytes: usize,
}

/// A message's offset, and the hash of its publisher's client id.
type Candidate = (Offset, u32);

/// A subscription with QoS 1 or 2, in one partition.
pub(super) struct Reader<'a> {
    pub(super) filter: &'a str,
    /// The first unread offset.
    pub(super) start: Offset,
    /// The session's client id if the subscription has No Local.
    pub(super) excluded: Option<&'a str>,
}

/// The unread messages of one session in one segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Unread {
    pub(super) count: u64,
    pub(super) last: Offset,
}

/// The candidates that each of some filters matches, in offset order.
pub(super) struct Matched<'a> {
    by_filter: BTreeMap<&'a str, Vec<Candidate>>,
    segment_ends: &'a BTreeSet<Offset>,
    compared_count: Cell<usize>,
}

impl Candidates {
    pub(super) fn add(&mut self, name: &str, offset: Offset, publisher: &[u8]) {
        let candidate = (offset, hash(publisher));
        self.bytes += size_of::<Candidate>();
        if let Some(known) = self.by_name.get_mut(name) {
            known.push(candidate);
        } else {
            self.bytes += NAME_BYTES + name.len();
            self.by_name.insert(name.into(), vec![candidate]);
        }
    }

    /// Looks up each name once, however many sessions share a filter.
    pub(super) async fn matching<'a>(
        &'a self,
        readers: impl Iterator<Item = Reader<'a>>,
    ) -> Matched<'a> {
        let end = self.segment_ends.last().copied().unwrap_or_default();
        let filters: BTreeSet<&str> = readers
            .filter(|it| it.start < end)
            .map(|it| it.filter)
            .collect();
        // A filter with more levels than any topic name matches nothing.
        let is_possible =
            |filter: &&str| filter.split('/').count() <= crate::mapping::LEVELS_MAX + 1;
        let mut filters = filters.into_iter().filter(is_possible).peekable();
        let mut by_filter = BTreeMap::<_, Vec<Candidate>>::new();
        let (mut room, mut steps) = (PAGE_CANDIDATES_MAX, 0);
        while filters.peek().is_some() {
            let mut trie = SubscriptionTrie::default();
            while let Some(filter) = filters.next_if(|_| trie.cost() < TRIE_LEVELS_MAX) {
                trie.insert(filter, 0, filter);
            }
            let mut matches = Matches::default();
            for (name, candidates) in &self.by_name {
                steps += trie.find(name, &mut matches) + matches.values.len();
                for (_, filter) in &matches.values {
                    let list = by_filter.entry(**filter).or_default();
                    let taken = newest(
                        candidates,
                        room.max(NEWEST_COUNT.saturating_sub(list.len())),
                    );
                    room = room.saturating_sub(taken.len());
                    list.extend(taken);
                }
                if steps >= TURN_STEPS {
                    steps = 0;
                    yield_now().await;
                }
            }
        }
        by_filter.values_mut().for_each(|it| it.sort_unstable());
        Matched {
            by_filter,
            segment_ends: &self.segment_ends,
            compared_count: Cell::new(0),
        }
    }
}

impl Matched<'_> {
    /// What the `readers` of one session have not read, by the end offset of the segment. A message
    /// that several of them match counts once.
    pub(super) fn unread<'r>(
        &self,
        readers: impl Iterator<Item = Reader<'r>>,
    ) -> BTreeMap<Offset, Unread> {
        let lists = readers.filter_map(|reader| {
            let all = self.by_filter.get(reader.filter)?;
            let unread = &all[all.partition_point(|it| it.0 < reader.start)..];
            Some((unread, reader.excluded.map(|id| hash(id.as_bytes()))))
        });
        let mut lists: Vec<_> = lists.collect();
        // The longest list, typically of a filter that the whole fleet has, is never walked.
        lists.sort_by_key(|(list, excluded)| (excluded.is_none(), list.len()));
        let longest = lists.pop_if(|it| it.1.is_none()).map_or(&[][..], |it| it.0);
        let mut others = Vec::new();
        for (list, excluded) in lists {
            let room = PAGE_CANDIDATES_MAX.saturating_sub(self.compared_count.get());
            let list = newest(list, room.max(NEWEST_COUNT));
            self.compared_count.update(|it| it + list.len());
            others.extend(
                list.iter()
                    .copied()
                    .filter(|it| Some(it.1) != excluded && longest.binary_search(it).is_err()),
            );
        }
        others.sort_unstable();
        others.dedup();
        let mut by_segment = BTreeMap::<Offset, Unread>::new();
        for mut rest in [longest, &others] {
            while let Some(first) = rest.first()
                && let Some(end) = self.segment_ends.range(first.0.plus(1)..).next()
            {
                let count = rest.partition_point(|it| it.0 < *end);
                by_segment.entry(*end).or_default().add(Unread {
                    count: count as u64,
                    last: rest[count - 1].0,
                });
                rest = &rest[count..];
            }
        }
        by_segment
    }
}

impl Unread {
    pub(super) fn add(&mut self, other: Self) {
        self.count += other.count;
        self.last = self.last.max(other.last);
    }
}

fn newest(list: &[Candidate], count: usize) -> &[Candidate] {
    &list[list.len().saturating_sub(count)..]
}

/// 31 bits suffice: a collision only lowers the count of a subscription with No Local.
fn hash(client_id: &[u8]) -> u32 {
    highwater_record::partition_for_key(client_id, i32::MAX as usize)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// The end of each segment, with the number of unread messages and the last one's offset.
    fn unread(readers: &[(&str, u64, Option<&str>)]) -> Vec<[u64; 3]> {
        let mut candidates = Candidates::default();
        for (offset, name) in (0..).zip(["a/1", "b", "a/2", "a/1", "b", "a/1"]) {
            candidates.add(name, Offset(offset), name.as_bytes());
        }
        candidates.segment_ends.extend([Offset(3), Offset(9)]);
        let readers = || {
            readers.iter().map(|&(filter, start, excluded)| Reader {
                filter,
                start: Offset(start),
                excluded,
            })
        };
        let polled =
            pin!(candidates.matching(readers())).poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(matched) = polled else {
            panic!("it yielded")
        };
        matched
            .unread(readers())
            .iter()
            .map(|(end, it)| [end.0, it.count, it.last.0])
            .collect()
    }

    #[test]
    fn only_matching_messages_from_the_position_on_are_unread() {
        assert!(unread(&[("c/#", 0, None), ("b", 5, None)]).is_empty());
        assert_eq!(unread(&[("a/+", 2, None)]), [[3, 1, 2], [9, 2, 5]]);
    }

    #[test]
    fn overlapping_filters_count_a_message_once_and_no_local_omits_own_messages() {
        assert_eq!(
            unread(&[("a/#", 0, None), ("#", 3, None), ("b", 4, None)]),
            [[3, 2, 2], [9, 3, 5]]
        );
        assert_eq!(unread(&[("#", 0, Some("a/1"))]), [[3, 2, 2], [9, 1, 4]]);
    }
}
