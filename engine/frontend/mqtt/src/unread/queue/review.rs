//! Decides which blocks are still needed.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{Offset, TopicIdPartition};

use super::format::Summary;
use super::readers::Readers;
use crate::filter::filter_hash;
use crate::unread::reader::ReaderKind;

/// What happens to a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Keep,
    Remove,
    /// It is read, and only the messages that still wait are kept.
    Rewrite,
}

/// When a block is rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effort {
    /// Once half of it is not needed, so that rewriting costs no more than writing did.
    Amortized,
    /// Once any of it is not needed, because a session would have to end otherwise.
    Full,
}

/// The positions of the readers in one partition.
pub(super) struct Positions<'a> {
    readers: &'a Readers,
    partition: TopicIdPartition,
    /// The lowest start offset of each filter, by its hash.
    by_filter: BTreeMap<u32, Offset>,
    /// The same among the bridges.
    of_bridges: BTreeMap<u32, Offset>,
}

impl<'a> Positions<'a> {
    pub(super) fn new(readers: &'a Readers, partition: TopicIdPartition) -> Self {
        let (mut by_filter, mut of_bridges) = (BTreeMap::new(), BTreeMap::new());
        for (filter, all) in readers.filters() {
            let hash = filter_hash(filter);
            for subscribed in all {
                let start = subscribed.starts.of(partition);
                let lower = |starts: &mut BTreeMap<u32, Offset>| {
                    let lowest = starts.entry(hash).or_insert(start);
                    *lowest = start.min(*lowest);
                };
                match readers.kind(subscribed.reader) {
                    ReaderKind::DroppingBridge => continue,
                    ReaderKind::Bridge => lower(&mut of_bridges),
                    ReaderKind::Session | ReaderKind::SharedSubscription(_) => {}
                }
                lower(&mut by_filter);
            }
        }
        Self {
            readers,
            partition,
            by_filter,
            of_bridges,
        }
    }

    /// Judges the block that ends with the offset `last`.
    pub(super) fn verdict(&self, last: Offset, summary: &Summary, effort: Effort) -> Verdict {
        let references = self
            .readers
            .references(self.partition, summary.first..last.plus(1));
        let referenced = BTreeSet::from_iter(references.map(|(offset, _)| offset));
        let (listed, awaited) = (
            listed_bytes(summary),
            awaited_bytes(&self.by_filter, last, summary),
        );
        let average = u64::from(summary.len / summary.message_count.max(1));
        let is_whole = awaited == listed && referenced.len() >= summary.referenced_count as usize;
        // A bridge may have another filter by now.
        let may_have_bridge = self.of_bridges.values().any(|start| *start <= last);
        if awaited == 0 && referenced.is_empty() && !may_have_bridge {
            Verdict::Remove
        } else if is_whole
            || effort == Effort::Amortized
                && 2 * (awaited + average * referenced.len() as u64) >= u64::from(summary.len)
        {
            Verdict::Keep
        } else {
            Verdict::Rewrite
        }
    }

    /// The bytes of that block that bridges wait for.
    pub(super) fn bridge_bytes(&self, last: Offset, summary: &Summary) -> u64 {
        if self.of_bridges.is_empty() {
            return 0;
        }
        awaited_bytes(&self.of_bridges, last, summary).min(summary.len.into())
    }
}

/// A message counts once for each of its filters.
fn listed_bytes(summary: &Summary) -> u64 {
    summary.filters.iter().map(|(_, len)| u64::from(*len)).sum()
}

/// Like [`listed_bytes`], for the filters whose `starts` have not passed the block.
fn awaited_bytes(starts: &BTreeMap<u32, Offset>, last: Offset, summary: &Summary) -> u64 {
    let is_awaited = |hash| starts.get(hash).is_some_and(|start| *start <= last);
    let awaited = summary.filters.iter().filter(|(hash, _)| is_awaited(hash));
    awaited.map(|(_, len)| u64::from(*len)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unread::queue::readers::tests::KEY;

    /// The offsets 10 to 19: 90 bytes for `camera`, and 10 for `lamp`.
    fn block() -> (Offset, Summary) {
        let summary = Summary {
            first: Offset(10),
            message_count: 10,
            len: 100,
            filters: vec![(filter_hash("camera"), 90), (filter_hash("lamp"), 10)],
            ..Summary::default()
        };
        (Offset(19), summary)
    }

    fn sessions(starts: &[(&str, u64)]) -> Readers {
        let add = |readers: Readers, (filter, start): &(&str, u64)| {
            readers.with(ReaderKind::Session, filter, *start)
        };
        starts.iter().fold(Readers::default(), add)
    }

    fn verdicts(readers: &Readers) -> [Verdict; 2] {
        let (last, summary) = block();
        [Effort::Amortized, Effort::Full]
            .map(|effort| Positions::new(readers, KEY).verdict(last, &summary, effort))
    }

    #[test]
    fn a_block_is_rewritten_when_its_readers_have_left_and_removed_after_the_last() {
        use Verdict::{Keep, Remove, Rewrite};
        assert_eq!(
            verdicts(&sessions(&[("camera", 0), ("lamp", 19)])),
            [Keep, Keep]
        );
        assert_eq!(
            verdicts(&sessions(&[("camera", 0), ("lamp", 20)])),
            [Keep, Rewrite]
        );
        assert_eq!(verdicts(&sessions(&[("lamp", 0)])), [Rewrite, Rewrite]);
        assert_eq!(
            verdicts(&sessions(&[("other", 0), ("lamp", 20)])),
            [Remove, Remove]
        );
    }

    #[test]
    fn a_block_is_read_before_its_removal_if_a_reference_or_a_bridge_may_need_it() {
        let referencing = sessions(&[("other", 20)]).with_reference(12);
        let edited = Readers::default().with(ReaderKind::Bridge, "#", 19);
        assert_eq!(
            [&referencing, &edited].map(verdicts),
            [[Verdict::Rewrite; 2]; 2]
        );
    }
}
