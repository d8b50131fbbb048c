//! The fetch result of one partition, without transaction markers and aborted records.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::attribute::{CONTROL, TRANSACTIONAL};
use super::{BatchHeader, WireBatch, WireRecord};

/// An entry of a Fetch response's `aborted_transactions`.
#[derive(Clone, Copy, Debug)]
pub struct Aborted {
    /// The producer of the transaction.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
}

/// Selects the batches of one fetch result that a `read_committed` consumer passes on. An aborted
/// transaction extends from its first offset to its producer's next marker.
///
/// Source: KIP-98.
#[derive(Debug)]
pub(super) struct CommittedFilter {
    /// The aborted transactions that have not begun, the earliest last.
    later: Vec<Aborted>,
    /// The producers whose current transaction is aborted.
    aborting: BTreeSet<i64>,
}

impl CommittedFilter {
    pub(super) fn new(mut aborted: Vec<Aborted>) -> Self {
        aborted.sort_by_key(|one| Reverse(one.first_offset));
        Self {
            later: aborted,
            aborting: BTreeSet::new(),
        }
    }

    /// Whether the next batch is neither a marker nor aborted. A batch may be passed repeatedly.
    pub(super) fn keeps(&mut self, header: &BatchHeader) -> bool {
        let last = header
            .base_offset
            .saturating_add(header.last_offset_delta.into());
        while let Some(started) = self.later.pop_if(|one| one.first_offset <= last) {
            self.aborting.insert(started.producer_id);
        }
        if header.attributes & CONTROL != 0 {
            self.aborting.remove(&header.producer_id);
            return false;
        }
        header.attributes & TRANSACTIONAL == 0 || !self.aborting.contains(&header.producer_id)
    }
}

/// The fetch result for one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The partition.
    pub partition: i32,
    /// Kafka's error code.
    pub error: i16,
    /// The application records at or after the fetch offset. Their offsets may have gaps.
    pub records: Vec<WireRecord>,
    /// The next fetch offset. It also advances past markers, aborted records and batches that
    /// compaction has emptied.
    pub next_offset: i64,
}

impl Fetched {
    /// Creates a result without records for a fetch at `offset`.
    pub fn new(partition: i32, error: i16, offset: i64) -> Self {
        Self {
            partition,
            error,
            records: Vec::new(),
            next_offset: offset,
        }
    }

    /// Adds the records of `batches`, except markers and those of the `aborted` transactions.
    pub fn with_batches(mut self, batches: Vec<WireBatch>, aborted: Vec<Aborted>) -> Self {
        let mut filter = CommittedFilter::new(aborted);
        for batch in batches {
            let end = batch.end_offset();
            if filter.keeps(&batch.header) {
                let from = self.next_offset;
                let records = batch.records.into_iter();
                self.records
                    .extend(records.filter(|record| record.offset >= from));
            }
            self.next_offset = self.next_offset.max(end);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    const CONTROL: u16 = TRANSACTIONAL | super::CONTROL;

    /// A batch of `producer` that spans `range` and has records at `offsets`.
    fn batch(producer: i64, bits: u16, range: RangeInclusive<i64>, offsets: &[i64]) -> WireBatch {
        let mut batch = WireBatch::of(Vec::new()).with_producer(producer, 0, 0);
        batch.header.attributes = bits;
        batch.header.base_offset = *range.start();
        batch.header.last_offset_delta = (range.end() - range.start()) as i32;
        let record = |offset: &i64| WireRecord {
            offset: *offset,
            ..WireRecord::new(0, None, None)
        };
        batch.records = offsets.iter().map(record).collect();
        batch
    }

    fn read(offset: i64, batches: Vec<WireBatch>, aborted: &[(i64, i64)]) -> (Vec<i64>, i64) {
        let aborted = aborted.iter().map(|&(producer_id, first_offset)| Aborted {
            producer_id,
            first_offset,
        });
        let found = Fetched::new(0, 0, offset).with_batches(batches, aborted.collect());
        let offsets = found.records.iter().map(|record| record.offset);
        (offsets.collect(), found.next_offset)
    }

    #[test]
    fn only_the_aborted_transactions_of_a_producer_are_skipped() {
        let data = |producer, at| batch(producer, TRANSACTIONAL, at..=at, &[at]);
        let marker = |producer, at| batch(producer, CONTROL, at..=at, &[at]);
        let batches = vec![
            data(7, 10),
            data(8, 11),
            marker(7, 12),
            data(7, 13),
            marker(7, 14),
            data(7, 15),
            marker(8, 16),
            data(7, 17),
            marker(7, 18),
        ];
        // The list is unordered, and one transaction started before the fetch offset.
        assert_eq!(read(10, batches, &[(7, 15), (7, 3)]), (vec![11, 13], 19));
    }

    #[test]
    fn the_next_offset_passes_gaps_and_empty_batches() {
        let batches = vec![
            batch(-1, 0, 0..=9, &[1, 4, 6]),
            batch(-1, 0, 20..=29, &[]),
            batch(7, CONTROL, 30..=30, &[]),
        ];
        assert_eq!(read(3, batches, &[]), (vec![4, 6], 31));
        assert_eq!(read(3, Vec::new(), &[]), (vec![], 3));
    }
}
