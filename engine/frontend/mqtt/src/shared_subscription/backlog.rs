//! How far a shared subscription has read each partition, and the records that it has not assigned.
//!
//! ```text
//!  lagging: the group reads for itself --reaches the broker's reader--> at the tail
//!      ^------------------- a record matches while the backlog is full ------'
//! ```
//! At the tail, the group's position is that of the reader, so other records cost it nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use highwater_record::partition_for_key;
use highwater_types::{Knob, Offset, TopicIdPartition};

use crate::mapping::offsets::StartOffsets;

/// A backlog of this many records takes no further read.
const RECORDS_MAX: Knob<usize> = Knob::new("mqtt.shared.backlog.records", 1_024);
/// The same for the bytes of its topic names.
const NAME_BYTES_MAX: usize = 64 << 10;
/// A backlog may always take this much memory, or one record.
pub(super) const SMALL_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The next offset to read. At the tail, the reader's position applies if that is later.
    cursors: StartOffsets,
    at_tail: BTreeSet<TopicIdPartition>,
    /// For a lagging partition, whether the reader has had a match since the group's last read began.
    has_missed: BTreeMap<TopicIdPartition, bool>,
    /// None of these is empty.
    reads: VecDeque<(TopicIdPartition, MatchedRecords)>,
    record_count: usize,
    names_len: usize,
    memory_len: usize,
    /// Whether a partition has started to lag since this was last reset.
    pub(super) has_new_lag: bool,
}

/// The records of one read that match a group's filter.
#[derive(Debug, Default)]
pub(super) struct MatchedRecords {
    records: VecDeque<MatchedRecord>,
    names: String,
    /// Whether memory was short. The backlog takes no further read while it has this one.
    is_shortened: bool,
}

#[derive(Debug)]
pub(super) struct MatchedRecord {
    pub(super) offset: Offset,
    pub(super) qos: u8,
    pub(super) name_hash: u32,
    /// A range of [`MatchedRecords::names`].
    name: Range<u32>,
}

/// The hash of a topic name or a client id. It is part of the stored format.
pub(super) fn hash(text: &str) -> u32 {
    partition_for_key(text.as_bytes(), 1 << 31)
}

impl MatchedRecords {
    pub(super) fn memory_len(&self) -> usize {
        self.records.capacity() * size_of::<MatchedRecord>() + self.names.capacity()
    }

    /// Keeps only the first few records. Returns the offset of the first one that it drops.
    pub(super) fn shorten(&mut self) -> Option<Offset> {
        self.is_shortened = true;
        let fits = |(it, count): &(&MatchedRecord, usize)| {
            count * size_of::<MatchedRecord>() + it.name.end as usize <= SMALL_BYTES
        };
        let count = self.records.iter().zip(1..).take_while(fits).count().max(1);
        let dropped = self.records.drain(count.min(self.records.len())..).next()?;
        self.names.truncate(dropped.name.start as usize);
        self.names.shrink_to_fit();
        self.records.shrink_to_fit();
        Some(dropped.offset)
    }

    /// Adds a record. Only ACLs need its topic `name` to be kept.
    pub(super) fn push(&mut self, offset: Offset, qos: u8, name: &str, keeps_name: bool) {
        let start = self.names.len() as u32;
        self.names.extend(keeps_name.then_some(name));
        self.records.push_back(MatchedRecord {
            offset,
            qos,
            name_hash: hash(name),
            name: start..self.names.len() as u32,
        });
    }
}

impl Backlog {
    /// An empty backlog that lags in every partition.
    pub(super) fn new(cursors: StartOffsets) -> Self {
        Self {
            cursors,
            has_new_lag: true,
            ..Self::default()
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.record_count < RECORDS_MAX.get()
            && self.names_len < NAME_BYTES_MAX
            && !self.reads.back().is_some_and(|(_, it)| it.is_shortened)
    }

    pub(super) fn memory_len(&self) -> usize {
        self.memory_len
    }

    pub(super) fn is_at_tail(&self, partition: TopicIdPartition) -> bool {
        self.at_tail.contains(&partition)
    }

    /// The next offset to read in `partition`, given the positions of the broker's readers.
    pub(super) fn cursor(&self, partition: TopicIdPartition, tails: &StartOffsets) -> Offset {
        let cursor = self.cursors.of(partition);
        if self.is_at_tail(partition) {
            cursor.max(tails.of(partition))
        } else {
            cursor
        }
    }

    /// The offsets at which the next dispatcher continues.
    pub(super) fn first_unassigned(&self, tails: &StartOffsets) -> StartOffsets {
        let mut offsets = self.cursors.clone();
        offsets.raise(tails.iter().filter(|(it, _)| self.is_at_tail(*it)));
        for (partition, read) in self.reads.iter().rev() {
            offsets.set(*partition, read.records[0].offset);
        }
        offsets
    }

    /// Takes records from the broker's reader. Starts to lag instead if there is no room, or if one
    /// is not below `limit`.
    pub(super) fn push_from_tail(
        &mut self,
        partition: TopicIdPartition,
        mut read: MatchedRecords,
        limit: Offset,
    ) {
        let cursor = self.cursors.of(partition);
        read.records.retain(|it| it.offset >= cursor);
        if read.records.is_empty() {
            return;
        }
        let end = read.records[read.records.len() - 1].offset.plus(1);
        if self.is_at_tail(partition) && self.has_room() && end <= limit {
            self.push(partition, read, end);
        } else {
            self.leave_tail(partition, read.records[0].offset);
            self.has_missed.insert(partition, true);
        }
    }

    /// Takes the records of `read` below `end`: all that match from the cursor on.
    pub(super) fn push(
        &mut self,
        partition: TopicIdPartition,
        mut read: MatchedRecords,
        end: Offset,
    ) {
        self.cursors.set(partition, end);
        read.records.retain(|it| it.offset < end);
        if !read.records.is_empty() {
            self.record_count += read.records.len();
            self.names_len += read.names.len();
            self.memory_len += read.memory_len();
            self.reads.push_back((partition, read));
        }
    }

    /// Begins a read up to the reader's position. Returns whether the reader has had a match since the
    /// previous one began.
    pub(super) fn begin_read(&mut self, partition: TopicIdPartition) -> bool {
        self.has_missed.insert(partition, false) == Some(true)
    }

    /// After that read has reached its end, continues at the reader's new position `tail`, unless a
    /// record in between matches. Otherwise the group would never reach a busy reader.
    pub(super) fn skip_unmatched(&mut self, partition: TopicIdPartition, tail: Offset) {
        if self.has_missed.get(&partition) == Some(&false) {
            self.cursors.raise([(partition, tail)]);
        }
    }

    /// Records that the cursor is not behind the reader of `partition`.
    pub(super) fn reach_tail(&mut self, partition: TopicIdPartition) {
        self.at_tail.insert(partition);
    }

    /// Stops following the reader of `partition`, which has passed on all records below `offset`.
    pub(super) fn leave_tail(&mut self, partition: TopicIdPartition, offset: Offset) {
        self.has_missed.remove(&partition);
        if self.at_tail.remove(&partition) {
            self.cursors.raise([(partition, offset)]);
            self.has_new_lag = true;
        }
    }

    /// Forgets the records from `end` on, which `partition` has lost.
    pub(super) fn truncate_to(&mut self, partition: TopicIdPartition, end: Offset) {
        self.cursors
            .set(partition, self.cursors.of(partition).min(end));
        self.has_missed.remove(&partition);
        self.reads.retain_mut(|(source, read)| {
            read.records
                .retain(|it| *source != partition || it.offset < end);
            !read.records.is_empty()
        });
        self.record_count = self.reads.iter().map(|(_, it)| it.records.len()).sum();
        self.names_len = self.reads.iter().map(|(_, it)| it.names.len()).sum();
        self.memory_len = self.reads.iter().map(|(_, it)| it.memory_len()).sum();
    }

    /// The oldest record, with its topic name if that was kept.
    pub(super) fn front(&self) -> Option<(TopicIdPartition, &MatchedRecord, &str)> {
        let (partition, read) = self.reads.front()?;
        let record = &read.records[0];
        Some((
            *partition,
            record,
            &read.names[record.name.start as usize..record.name.end as usize],
        ))
    }

    /// Removes the result of [`Backlog::front`].
    pub(super) fn pop_front(&mut self) {
        self.reads[0].1.records.pop_front();
        let done = self.reads.pop_front_if(|(_, read)| read.records.is_empty());
        if let Some((_, read)) = done {
            self.names_len -= read.names.len();
            self.memory_len -= read.memory_len();
        }
        self.record_count -= 1;
        if self.reads.is_empty() {
            self.reads.shrink_to(4);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);

    /// The stored offset and the cursor of a backlog that starts at offset 5 and gets `reads` from a
    /// reader that ends at offset 9,000.
    fn after(reads: &[(u64, u64)], limit: u64) -> (u64, u64) {
        let at = |offset| StartOffsets::from_iter([(PARTITION, Offset(offset))]);
        let mut backlog = Backlog::new(at(5));
        backlog.reach_tail(PARTITION);
        for (first, end) in reads {
            let mut read = MatchedRecords::default();
            (*first..*end).for_each(|it| read.push(Offset(it), 1, "a", false));
            backlog.push_from_tail(PARTITION, read, Offset(limit));
        }
        (
            backlog.first_unassigned(&at(9_000)).of(PARTITION).0,
            backlog.cursor(PARTITION, &at(9_000)).0,
        )
    }

    #[test]
    fn the_stored_offset_follows_the_reader_until_a_record_waits() {
        assert_eq!(after(&[(0, 5)], 9_000), (9_000, 9_000));
        assert_eq!(after(&[(7, 9), (20, 21)], 9_000), (7, 9_000));
    }

    #[test]
    fn a_read_skips_to_the_reader_only_if_nothing_has_matched_meanwhile() {
        let cursors = [None, Some(Offset(12))].map(|matched| {
            let (mut backlog, mut read) = (Backlog::default(), MatchedRecords::default());
            backlog.begin_read(PARTITION);
            matched
                .into_iter()
                .for_each(|it| read.push(it, 1, "a", false));
            backlog.push_from_tail(PARTITION, read, Offset::MAX);
            backlog.push(PARTITION, MatchedRecords::default(), Offset(10));
            backlog.skip_unmatched(PARTITION, Offset(20));
            backlog.cursors.of(PARTITION).0
        });
        assert_eq!(cursors, [20, 10]);
    }

    #[test]
    fn a_shortened_read_is_small_and_blocks_further_reads_until_it_is_assigned() {
        let (mut backlog, mut read) = (Backlog::default(), MatchedRecords::default());
        (0..100).for_each(|it| read.push(Offset(it), 1, &"n".repeat(900), true));
        assert_eq!(read.shorten(), Some(Offset(2)));
        backlog.push(PARTITION, read, Offset(2));
        for _ in 0..2 {
            assert!(backlog.memory_len() <= SMALL_BYTES && !backlog.has_room());
            backlog.pop_front();
        }
        assert_eq!((backlog.memory_len(), backlog.has_room()), (0, true));
    }

    #[test]
    fn a_backlog_lags_from_the_first_read_that_it_cannot_take() {
        assert_eq!(
            after(&[(0, 2_000), (3_000, 3_001), (4_000, 4_001)], 9_000),
            (5, 3_000)
        );
        assert_eq!(after(&[(7, 9), (10, 13)], 12), (7, 10));
    }
}
