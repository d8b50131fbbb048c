//! Finds the records of a compacted partition that a complete compaction would keep.
//!
//! A replay of all records rebuilds each state that the partition has had since its last compaction.
//! Each was within `memory.limit`, but the largest states of many partitions together are not. So a
//! replay first scans the keys, and then applies only the live records.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_partition::Partition;
use highwater_record::{BatchKind, CrcSeed, StoredBatch, TransactionOutcome};
use highwater_runtime::task::{Semaphore, yield_now};
use highwater_types::{Knob, Offset, Position, ProducerId};
use siphasher::sip128::SipHasher13;

use super::read_uncommitted;
use crate::Broker;

const READ_BYTES: Knob<u32> = Knob::new("replay.scan.bytes", 1 << 20);

/// The result of a scan. The default has scanned nothing, so it keeps every record.
#[derive(Debug, Default)]
pub struct LiveOffsets {
    /// The last record with a value of each key, and the records of open transactions. Sorted.
    offsets: Vec<Offset>,
    scanned_end: Offset,
}

/// A scan in progress. It holds a keyed hash in place of each key, as the log cleaner does.
struct Scan {
    hasher: SipHasher13,
    latest: BTreeMap<KeyHash, Offset>,
    /// The records of each open transaction, which replace others only when it commits.
    open: BTreeMap<ProducerId, BTreeMap<KeyHash, Offset>>,
}

type KeyHash = (u64, u64);

impl LiveOffsets {
    /// Scans `leader` up to its high watermark. A failed read ends the scan early, and the replay
    /// meets the same error. The caller has paused the log cleaner.
    ///
    /// A broker scans one partition of a topic at a time, because each scan needs about 40 bytes for
    /// each key of the partition's largest state. Different topics are scanned concurrently, so that
    /// a large `__consumer_offsets` does not delay MQTT clients. A scan never waits for another broker.
    pub async fn scan(broker: &Broker, leader: &Arc<Partition>) -> Self {
        let turns = (broker.ctx.key_scans.lock())
            .entry(leader.key().topic)
            .or_insert_with(|| Arc::new(Semaphore::new(1)))
            .clone();
        let _turn = turns.acquire().await;
        let (runtime, offsets) = (broker.runtime(), leader.offsets());
        let mut scan = Scan::new((runtime.draw("replay.hash"), runtime.draw("replay.hash")));
        let seed = CrcSeed::new(leader.key().topic, leader.key().partition);
        let mut from = offsets.start;
        while from < offsets.high_watermark
            && let Ok(records) = read_uncommitted(broker, leader, from, READ_BYTES.get()).await
            && records.end() > from
        {
            scan.add_batches(records.batches(), seed);
            from = records.end();
            drop(records);
            yield_now().await;
        }
        scan.finish(from)
    }

    /// Whether a replay needs the record with a value at `offset`. It applies every tombstone.
    #[must_use]
    pub fn contains(&self, offset: Offset) -> bool {
        offset >= self.scanned_end || self.offsets.binary_search(&offset).is_ok()
    }
}

impl Scan {
    fn new(secret: (u64, u64)) -> Self {
        Self {
            hasher: SipHasher13::new_with_keys(secret.0, secret.1),
            latest: BTreeMap::new(),
            open: BTreeMap::new(),
        }
    }

    fn add_batches(&mut self, mut verified: &[u8], seed: CrcSeed) {
        while let Some(batch) =
            StoredBatch::parse(verified, Position(0), seed).expect("the batches are verified")
        {
            verified = &verified[batch.bytes.len()..];
            let facts = &batch.head.facts;
            if let Some((marker, producer)) = facts.marker.zip(facts.producer) {
                self.end_transaction(producer.id, marker.outcome);
            }
            if facts.kind != BatchKind::Records {
                continue;
            }
            let transaction = facts.transactional_producer().map(|producer| producer.id);
            for frame in batch.verified_frames() {
                let frame = frame.expect("the batches are verified");
                let key = frame.key.unwrap_or_default();
                match frame.value {
                    Some(_) => self.set(key, frame.offset, transaction),
                    None if transaction.is_none() => self.delete(key),
                    None => {}
                }
            }
        }
    }

    fn set(&mut self, key: &[u8], offset: Offset, transaction: Option<ProducerId>) {
        let hash = self.hasher.hash(key).as_u64();
        match transaction {
            Some(producer) => drop(self.open.entry(producer).or_default().insert(hash, offset)),
            None => drop(self.latest.insert(hash, offset)),
        }
    }

    fn delete(&mut self, key: &[u8]) {
        self.latest.remove(&self.hasher.hash(key).as_u64());
    }

    fn end_transaction(&mut self, producer: ProducerId, outcome: TransactionOutcome) {
        let records = self.open.remove(&producer).unwrap_or_default();
        if outcome == TransactionOutcome::Commit {
            for (hash, offset) in records {
                let latest = self.latest.entry(hash).or_insert(offset);
                *latest = offset.max(*latest);
            }
        }
    }

    fn finish(self, scanned_end: Offset) -> LiveOffsets {
        let open = self.open.into_values().flat_map(BTreeMap::into_values);
        let mut offsets = Vec::from_iter(self.latest.into_values().chain(open));
        offsets.sort_unstable();
        let last = offsets.last();
        assert!(last < Some(&scanned_end), "{last:?} is past {scanned_end}");
        LiveOffsets {
            offsets,
            scanned_end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: ProducerId = ProducerId(7);

    fn kept(scan: Scan, scanned_end: u64) -> Vec<u64> {
        let live = scan.finish(Offset(scanned_end));
        Vec::from_iter((0..=scanned_end).filter(|offset| live.contains(Offset(*offset))))
    }

    #[test]
    fn replaced_and_deleted_records_are_skipped_and_unscanned_ones_are_not() {
        let mut scan = Scan::new((1, 2));
        for (offset, key) in ["a", "b", "a", "c"].into_iter().enumerate() {
            scan.set(key.as_bytes(), Offset(offset as u64), None);
        }
        scan.delete(b"b");
        assert_eq!(kept(scan, 5), [2, 3, 5]);
    }

    #[test]
    fn a_transaction_replaces_only_older_records_and_only_when_it_commits() {
        let outcomes = [
            (None, vec![0, 1, 2, 3, 5]),
            (Some(TransactionOutcome::Abort), vec![0, 3, 5]),
            (Some(TransactionOutcome::Commit), vec![1, 3, 5]),
        ];
        for (outcome, expected) in outcomes {
            let mut scan = Scan::new((1, 2));
            scan.set(b"a", Offset(0), None);
            scan.set(b"a", Offset(1), Some(PRODUCER));
            scan.set(b"b", Offset(2), Some(PRODUCER));
            scan.set(b"b", Offset(3), None);
            if let Some(outcome) = outcome {
                scan.end_transaction(PRODUCER, outcome);
            }
            assert_eq!(kept(scan, 5), expected, "{outcome:?}");
        }
    }
}
