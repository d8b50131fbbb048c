//! Decides which readers end if the blocks take too much space.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{Offset, TopicIdPartition};

use super::format::Summary;
use super::readers::{ReaderId, Readers};
use crate::filter::filter_hash;
use crate::unread::reader::ReaderKind;

/// How many bytes of some blocks each reader waits for.
pub(super) struct Holdings<'a> {
    readers: &'a Readers,
    totals: Vec<u64>,
    /// The part of `totals` for each filter, by its hash. The rest is for references.
    by_filter: BTreeMap<(ReaderId, u32), u64>,
}

impl<'a> Holdings<'a> {
    pub(super) fn new(readers: &'a Readers) -> Self {
        Self {
            readers,
            totals: vec![0; readers.all.len()],
            by_filter: BTreeMap::new(),
        }
    }

    /// Adds `blocks` of `partition`, each with the offset of its last message, in order.
    pub(super) fn add<'b>(
        &mut self,
        partition: TopicIdPartition,
        blocks: impl DoubleEndedIterator<Item = (Offset, &'b Summary)>,
    ) {
        // For each filter and block, from the newest: its last offset, and the bytes from it on.
        let mut sums = BTreeMap::<u32, Vec<(Offset, u64)>>::new();
        for (last, summary) in blocks.rev() {
            for (hash, len) in &summary.filters {
                let own = sums.entry(*hash).or_default();
                own.push((
                    last,
                    own.last().map_or(0, |(_, sum)| *sum) + u64::from(*len),
                ));
            }
            for (_, reader) in self
                .readers
                .references(partition, summary.first..last.plus(1))
            {
                self.totals[reader] += u64::from(summary.len / summary.message_count.max(1));
            }
        }
        for (filter, all) in self.readers.filters() {
            let hash = filter_hash(filter);
            let own = sums.get(&hash).map_or(&[][..], Vec::as_slice);
            for subscribed in all {
                let start = subscribed.starts.of(partition);
                let unread = &own[..own.partition_point(|(last, _)| *last >= start)];
                if let Some((_, bytes)) = unread.last() {
                    self.totals[subscribed.reader] += bytes;
                    *self.by_filter.entry((subscribed.reader, hash)).or_default() += bytes;
                }
            }
        }
    }

    /// The readers that wait for anything.
    pub(super) fn holders(&self) -> impl Iterator<Item = ReaderId> {
        (0..self.totals.len()).filter(|reader| self.totals[*reader] > 0)
    }

    /// The sessions and shared subscriptions among them.
    pub(super) fn candidates(&self) -> impl Iterator<Item = ReaderId> {
        self.holders().filter(|reader| {
            let kind = self.readers.kind(*reader);
            matches!(
                kind,
                ReaderKind::Session | ReaderKind::SharedSubscription(_)
            )
        })
    }

    /// The first candidates whose end frees `excess` bytes, from the largest on. Their size includes what
    /// they wait for `in_log`, or a reader whose copies have only begun would outlive smaller ones.
    pub(super) fn largest(&self, excess: u64, in_log: &Self) -> Vec<ReaderId> {
        let filters_of = |reader| self.by_filter.range((reader, 0)..=(reader, u32::MAX));
        let mut candidates = Vec::from_iter(self.candidates());
        // Equal readers of one filter are adjacent, because only the end of the last frees anything.
        candidates.sort_by_cached_key(|reader| {
            let first_filter = filters_of(*reader).next().map(|((_, hash), _)| *hash);
            (
                Reverse(self.totals[*reader] + in_log.totals[*reader]),
                first_filter,
            )
        });
        let keeping = (self.by_filter.iter())
            .filter(|((reader, _), _)| *self.readers.kind(*reader) != ReaderKind::DroppingBridge);
        let mut left =
            BTreeSet::from_iter(keeping.map(|((reader, hash), bytes)| (*hash, *bytes, *reader)));
        let (mut largest, mut freed) = (Vec::new(), 0);
        for reader in candidates {
            if freed >= excess {
                break;
            }
            largest.push(reader);
            freed += self.totals[reader];
            for (&(_, hash), &bytes) in filters_of(reader) {
                left.remove(&(hash, bytes, reader));
                let others = left.range((hash, 0, 0)..=(hash, u64::MAX, ReaderId::MAX));
                freed -= others.max().map_or(0, |(_, kept, _)| bytes.min(*kept));
            }
        }
        largest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unread::queue::readers::tests::KEY;

    /// One block that ends with the offset 19, and has these bytes for each filter.
    fn holdings<'a>(readers: &'a Readers, bytes: &[(&str, u32)]) -> Holdings<'a> {
        let summary = Summary {
            filters: bytes
                .iter()
                .map(|(filter, len)| (filter_hash(filter), *len))
                .collect(),
            ..Summary::default()
        };
        let mut holdings = Holdings::new(readers);
        holdings.add(KEY, [(Offset(19), &summary)].into_iter());
        holdings
    }

    fn sessions(starts: &[(&str, u64)]) -> Readers {
        let add = |readers: Readers, (filter, start): &(&str, u64)| {
            readers.with(ReaderKind::Session, filter, *start)
        };
        starts.iter().fold(Readers::default(), add)
    }

    #[test]
    fn sessions_that_share_their_messages_end_together_and_a_bridge_never_does() {
        let readers = sessions(&[("lamp", 0), ("camera", 0), ("camera", 15), ("camera", 20)]);
        let readers = readers.with(ReaderKind::Bridge, "door", 0);
        let copied = holdings(&readers, &[("camera", 90), ("lamp", 10), ("door", 500)]);
        let largest = |excess| copied.largest(excess, &Holdings::new(&readers));
        assert_eq!(
            [largest(1), largest(90), largest(91)],
            [&[1, 2][..], &[1, 2], &[1, 2, 0]]
        );
    }

    #[test]
    fn of_equal_sessions_with_their_own_messages_only_enough_end() {
        let readers = sessions(&[("a", 0), ("b", 0), ("c", 0)]);
        let copied = holdings(&readers, &[("a", 10), ("b", 10), ("c", 10)]);
        let counts =
            [1, 10, 11].map(|excess| copied.largest(excess, &Holdings::new(&readers)).len());
        assert_eq!(counts, [1, 1, 2]);
    }

    #[test]
    fn the_size_of_a_session_includes_the_log_if_it_has_any_copies() {
        let readers = sessions(&[("firmware", 0), ("#", 0), ("new", 0)]);
        let copied = holdings(&readers, &[("firmware", 40), ("#", 20)]);
        let in_log = holdings(&readers, &[("#", 100), ("new", 900)]);
        assert_eq!(copied.largest(5, &in_log), [1]);
    }
}
