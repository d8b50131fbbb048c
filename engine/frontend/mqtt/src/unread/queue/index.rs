//! Where `__mqtt_queued` has the copies from each partition.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_types::{Offset, TopicIdPartition, strict_checks};

use super::format::{QueuedRecord, Summary};

/// The memory of an entry in its map, without its filters.
const ENTRY_BYTES: usize = 2 * size_of::<(Offset, Entry)>();
/// One lookup passes over at most this many blocks.
const LOOKUP_BLOCKS_MAX: usize = 4_096;

/// The result of replaying the log.
#[derive(Debug, Default)]
pub(super) struct QueueIndex {
    partitions: BTreeMap<TopicIdPartition, Copies>,
    /// The size of all frames.
    bytes: u64,
    memory_len: usize,
}

/// The copies from one partition.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Every unread message among these offsets was copied.
    pub(super) copied: Range<Offset>,
    /// The copies below this offset are void.
    pub(super) deleted_below: Offset,
    /// By the offset of their last message.
    pub(super) blocks: BTreeMap<Offset, Entry>,
}

#[derive(Debug)]
pub(super) struct Entry {
    /// The block's offset in `__mqtt_queued`.
    pub(super) location: Offset,
    pub(super) summary: Summary,
}

/// The next step of a reader.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lookup {
    /// The location of the block that has all its copies among `offsets`.
    pub(super) location: Option<Offset>,
    /// The reader continues at the end of these.
    pub(super) offsets: Range<Offset>,
    /// The offsets among which no unread message is missing.
    pub(super) complete: Range<Offset>,
}

impl QueueIndex {
    /// Applies the record at `location`.
    pub(super) fn apply(&mut self, location: Offset, record: QueuedRecord) {
        let (QueuedRecord::Copied(partition, _)
        | QueuedRecord::Deleted(partition, _)
        | QueuedRecord::Block(partition, ..)) = record;
        let copies = self.partitions.entry(partition).or_default();
        match record {
            QueuedRecord::Copied(_, offsets) => copies.copied = offsets.unwrap_or_default(),
            QueuedRecord::Deleted(_, end) => copies.deleted_below = end.unwrap_or_default(),
            QueuedRecord::Block(_, last, block) => {
                if let Some(old) = copies.blocks.remove(&last) {
                    self.bytes -= u64::from(old.summary.len);
                    self.memory_len -= old.memory_len();
                }
                if let Some(summary) = block.map(|block| block.summary) {
                    let entry = Entry { location, summary };
                    self.bytes += u64::from(entry.summary.len);
                    self.memory_len += entry.memory_len();
                    copies.blocks.insert(last, entry);
                }
            }
        }
        if copies.blocks.is_empty() && copies.copied.end.max(copies.deleted_below) == Offset::ZERO {
            self.partitions.remove(&partition);
        }
        self.check();
    }

    pub(super) fn get(&self, partition: TopicIdPartition) -> Option<&Copies> {
        self.partitions.get(&partition)
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &Copies)> {
        self.partitions.iter().map(|(key, copies)| (*key, copies))
    }

    /// The size of all copies.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn memory_len(&self) -> usize {
        self.memory_len
    }

    /// Finds the first block among `offsets` with copies for the filters with these `hashes`, or for any.
    pub(super) fn find(
        &self,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
        hashes: Option<&[u32]>,
    ) -> Lookup {
        let none = Copies::default();
        let copies = self.get(partition).unwrap_or(&none);
        let mut lookup = Lookup {
            location: None,
            offsets: offsets.start.max(copies.deleted_below)..offsets.end,
            complete: copies.copied.start.max(copies.deleted_below)..copies.copied.end,
        };
        let blocks = copies.blocks.range(lookup.offsets.start..);
        let blocks = blocks.take_while(|(_, entry)| entry.summary.first < offsets.end);
        for (count, (last, entry)) in (1..).zip(blocks) {
            let summary = &entry.summary;
            // A session that returns to an earlier snapshot finds a referenced message by its filter.
            let is_wanted = summary.referenced_count > 0
                || hashes.is_none_or(|hashes| hashes.iter().any(|hash| summary.has_filter(*hash)));
            if is_wanted || count * hashes.map_or(1, <[u32]>::len) >= LOOKUP_BLOCKS_MAX {
                lookup.location = is_wanted.then_some(entry.location);
                lookup.offsets.end = offsets.end.min(last.plus(1));
                break;
            }
        }
        lookup
    }

    /// The totals are those of the entries.
    #[track_caller]
    fn check(&self) {
        if strict_checks::are_enabled() {
            let entries = || {
                self.partitions
                    .values()
                    .flat_map(|copies| copies.blocks.values())
            };
            let bytes: u64 = entries().map(|entry| u64::from(entry.summary.len)).sum();
            assert_eq!(self.bytes, bytes);
            assert_eq!(
                self.memory_len,
                entries().map(Entry::memory_len).sum::<usize>()
            );
        }
    }
}

impl Entry {
    fn memory_len(&self) -> usize {
        ENTRY_BYTES + size_of_val(&self.summary.filters[..])
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;
    use crate::unread::queue::format::Block;

    const KEY: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);

    /// Blocks for the filters 1, 2 and 1, with the offsets 10 to 19, 30 to 39 and 50 to 59.
    fn index() -> QueueIndex {
        let mut index = QueueIndex::default();
        for (location, (first, hash)) in (0..).zip([(10, 1), (30, 2), (50, 1)]) {
            let summary = Summary {
                first: Offset(first),
                len: 100,
                filters: vec![(hash, 100)],
                ..Summary::default()
            };
            let block = Block {
                summary,
                frames: [].as_slice().into(),
            };
            index.apply(
                Offset(location),
                QueuedRecord::Block(KEY, Offset(first + 9), Some(block)),
            );
        }
        index
    }

    fn find(index: &QueueIndex, from: u64, hashes: Option<&[u32]>) -> (Option<u64>, u64) {
        let lookup = index.find(KEY, Offset(from)..Offset(55), hashes);
        (
            lookup.location.map(|location| location.0),
            lookup.offsets.end.0,
        )
    }

    #[test]
    fn a_reader_passes_over_the_blocks_of_other_filters() {
        let index = index();
        assert_eq!(find(&index, 0, Some(&[1])), (Some(0), 20));
        assert_eq!(find(&index, 20, Some(&[1])), (Some(2), 55));
        assert_eq!(find(&index, 20, None), (Some(1), 40));
        assert_eq!(find(&index, 0, Some(&[3])), (None, 55));
    }

    #[test]
    fn deleted_and_removed_blocks_are_not_found() {
        let mut index = index();
        index.apply(Offset(3), QueuedRecord::Deleted(KEY, Some(Offset(20))));
        index.apply(Offset(4), QueuedRecord::Block(KEY, Offset(39), None));
        assert_eq!((find(&index, 0, None), index.bytes()), ((Some(2), 55), 200));
    }
}
