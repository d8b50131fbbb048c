//! Idempotent producer state (KIP-98): detects duplicate batches and rejects sequence gaps.
//!
//! Kafka: `ProducerStateManager` (KIP-98, KAFKA-15591, KIP-854). The state is derived from the log:
//! snapshots hold the last five batches of each producer, and replay adds the rest. Idle time is
//! summed from the monotonic clock, so that neither old record timestamps nor a step of the wall
//! clock expire a producer.

mod entry;
mod page;
mod rejection;
mod snapshot;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use highwater_record::{BatchFacts, BatchHead, BatchKind, Producer};
use highwater_types::{Offset, ProducerEpoch, ProducerId};

pub use entry::{BatchEntry, ProducerEntry};
pub use rejection::{ProducerRejection, RejectedBatch};
pub(crate) use snapshot::{Snapshot, check_version, decode, encode};
pub use transactions::AbortedTransaction;
pub(crate) use transactions::{AbortIndex, Transactions};

/// The number of batches retained per producer; clients keep no more in flight (KIP-98).
pub(crate) const WINDOW: usize = 5;
const NO_EPOCH: ProducerEpoch = ProducerEpoch(-1);
/// The maximum number of producers with a tracked rejection. A hostile client can invent ids.
const REJECTED_MAX: usize = 10_000;
/// A rejection is tracked at least this long, which is longer than any batch stays in flight.
const REJECTED_EXPIRY_MS_MIN: u64 = 3_600_000;

/// The result of validating an acceptable batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The batch is new and must be appended.
    New,
    /// The batch is a duplicate of this entry.
    Duplicate(BatchEntry),
}

/// The producer id, epoch and sequence range of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SequencedBatch {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    /// -1 for transaction markers, which have no sequence number.
    pub(crate) first_sequence: i32,
    pub(crate) last_sequence: i32,
}

/// Value of `forgotten` when no producer's state can be missing.
const NONE_FORGOTTEN: ProducerId = ProducerId(-1);

/// Value of `forgotten` when any producer's state may be missing.
pub(crate) const ALL_FORGOTTEN: ProducerId = ProducerId(i64::MAX);

/// The producer state of one partition.
///
/// Invariant: at most [`REJECTED_MAX`] rejections are tracked. The order of a producer's epochs and
/// sequence numbers is not asserted, because replay takes them from the disk and from the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    entries: BTreeMap<ProducerId, ProducerEntry>,
    /// The largest serial number of a producer that may have appended but has no entry, because it
    /// expired or its records are gone. Serial numbers increase and are never reused, so a producer
    /// with a larger one and no entry has never appended.
    pub(crate) forgotten: ProducerId,
    /// The state of the producers from this id on may be missing or stale although they have not
    /// expired. No snapshot is taken meanwhile, so that recovery finds the same after a crash.
    pub(crate) missing_from: Option<ProducerId>,
    /// The first rejected batch of each producer that has no entry. Later in-flight batches must
    /// not overtake it. Not persisted, because no batch stays in flight across a restart.
    rejected: BTreeMap<ProducerId, TrackedRejection>,
    pub(crate) transactions: Transactions,
    /// The offset of the last marker that was appended or replayed. Not persisted.
    pub(crate) newest_marker: Option<Offset>,
}

/// A rejected batch, and the time from which its expiry is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TrackedRejection {
    batch: RejectedBatch,
    /// The monotonic time of the first expiry check since the producer's last rejection.
    since_ms: Option<u64>,
}

impl Default for ProducerState {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            forgotten: NONE_FORGOTTEN,
            missing_from: None,
            rejected: BTreeMap::new(),
            transactions: Transactions::default(),
            newest_marker: None,
        }
    }
}

impl ProducerState {
    /// An empty state for a log to which any producer may have appended.
    pub(crate) fn unknown() -> Self {
        Self {
            forgotten: ALL_FORGOTTEN,
            missing_from: Some(ProducerId(0)),
            ..Self::default()
        }
    }

    /// Records that the batches in `[hidden, end)` could not be read.
    pub(crate) fn skip_unreadable(&mut self, hidden: Offset, end: Offset) {
        if hidden < end {
            self.missing_from = Some(ProducerId(0));
            self.transactions.skip_unreadable(hidden, end);
        }
    }

    /// Discards the state, because the batches that follow it were deleted.
    pub(crate) fn reset(&mut self) {
        let transactions = Transactions::starting_at(self.transactions.index.from);
        *self = Self {
            transactions,
            ..Self::unknown()
        };
    }

    /// Records that any producer with an id up to `newest` may have appended without having an
    /// entry, for example to a deleted topic of the same name. Such a producer may continue at any
    /// sequence number, as any unknown producer may in Kafka (KAFKA-15591).
    pub fn allow_unknown_up_to(&mut self, newest: ProducerId) {
        self.forgotten = self.forgotten.max(newest);
    }

    /// Records that no producer with an id of `next` or higher has appended yet. Such producers must
    /// begin at sequence 0, even if the log has lost producer state. Call it after opening the log.
    pub fn set_next_producer_id(&mut self, next: ProducerId) {
        self.forgotten = self.forgotten.min(ProducerId(next.0 - 1));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.transactions.used_from.is_none()
    }

    /// The state of the producer `id`, if it has appended and has not expired.
    #[must_use]
    pub fn get(&self, id: ProducerId) -> Option<&ProducerEntry> {
        self.entries.get(&id)
    }

    /// Whether it is certain that no producer has appended.
    pub(crate) fn never_wrote(&self) -> bool {
        self.is_empty() && self.forgotten == NONE_FORGOTTEN && self.missing_from.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The largest [`ProducerId::serial`] below `end` that has an entry.
    #[must_use]
    pub fn newest(&self, end: ProducerId) -> Option<ProducerId> {
        let serials = self.entries.keys().map(|id| id.serial());
        serials.filter(|serial| *serial < end).max()
    }

    /// The state of each idempotent producer, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// The producers that take memory: those with state, and those with a tracked rejection.
    pub fn ids(&self) -> impl Iterator<Item = ProducerId> {
        self.entries.keys().chain(self.rejected.keys()).copied()
    }

    /// The first producer id whose state may be missing; `None` if the state is complete.
    #[must_use]
    pub fn missing_from(&self) -> Option<ProducerId> {
        self.missing_from
    }

    /// The first offset of the open transaction of the producer `id`.
    #[must_use]
    pub fn open_transaction(&self, id: ProducerId) -> Option<Offset> {
        self.transactions.first_offset(id)
    }

    /// The first offset of the oldest transaction that is open or whose marker is not below
    /// `high_watermark`. It bounds the last stable offset (KIP-98).
    pub fn first_unstable(&mut self, high_watermark: Offset) -> Option<Offset> {
        self.transactions.first_unstable(high_watermark)
    }

    /// A snapshot at `offset` that detects the retries of the `count_max` most recent producers,
    /// and has no transactions. Unlike [`crate::Log::read_producers`], it reads nothing from disk.
    #[must_use]
    pub fn snapshot_of_recent(&self, offset: Offset, count_max: usize) -> bytes::Bytes {
        encode(&self.retriable_before(offset, count_max), offset, 0)
    }

    /// Whether the batch with `facts` is one of the last batches of its producer.
    #[must_use]
    pub fn is_duplicate(&self, facts: &BatchFacts) -> bool {
        let verdict = incoming(facts).map(|batch| self.validate_sequence(&batch));
        matches!(verdict, Some(Ok(Verdict::Duplicate(_))))
    }

    /// Validates the epoch and sequence of `batch`, and detects duplicates.
    pub(crate) fn validate_sequence(
        &self,
        batch: &SequencedBatch,
    ) -> Result<Verdict, ProducerRejection> {
        let out_of_order = |expected| {
            let (producer, got) = (batch.id, batch.first_sequence);
            Err(ProducerRejection::OutOfOrder {
                producer,
                expected,
                got,
            })
        };
        let entry = match self.entries.get(&batch.id) {
            Some(entry) => entry,
            // A new producer must start at sequence 0. Its first batch may have been rejected, and
            // later in-flight batches must not overtake it.
            None if batch.id.serial() > self.forgotten && batch.first_sequence > 0 => {
                return out_of_order(0);
            }
            // As in Kafka, a producer without state may continue at any sequence number
            // (KAFKA-15591), but it must not overtake its rejected batch.
            None => {
                let rejected = self.rejected.get(&batch.id).map(|tracked| &tracked.batch);
                return match rejected {
                    Some(rejected)
                        if rejected.blocks_sequence(batch.epoch, batch.first_sequence) =>
                    {
                        out_of_order(rejected.first_sequence)
                    }
                    _ => Ok(Verdict::New),
                };
            }
        };
        if batch.epoch < entry.epoch {
            let (producer, current, got) = (batch.id, entry.epoch, batch.epoch);
            return Err(ProducerRejection::OldEpoch {
                producer,
                current,
                got,
            });
        }
        if batch.first_sequence < 0 {
            return Ok(Verdict::New);
        }
        if batch.epoch > entry.epoch {
            let is_expected = batch.first_sequence == 0 || entry.epoch == NO_EPOCH;
            return if is_expected {
                Ok(Verdict::New)
            } else {
                out_of_order(0)
            };
        }
        let is_same_batch = |old: &&BatchEntry| {
            (old.first_sequence, old.last_sequence) == (batch.first_sequence, batch.last_sequence)
        };
        if let Some(old) = entry.batches().iter().find(is_same_batch) {
            return Ok(Verdict::Duplicate(*old));
        }
        let expected = entry
            .batches()
            .last()
            .map_or(0, |last| next_sequence(last.last_sequence));
        if batch.first_sequence == expected || entry.epoch == NO_EPOCH {
            Ok(Verdict::New)
        } else {
            out_of_order(expected)
        }
    }

    /// Validates a batch that passed [`ProducerState::validate_sequence`] against its producer's transaction
    /// (KIP-98).
    pub(crate) fn validate_transaction(&self, facts: &BatchFacts) -> Result<(), ProducerRejection> {
        let Some(Producer { id, .. }) = facts.producer else {
            return Ok(());
        };
        if let Some(marker) = facts.marker {
            let current = self.get(id).map_or(-1, |entry| entry.coordinator_epoch);
            let got = marker.coordinator_epoch;
            if got < current {
                return Err(ProducerRejection::OldCoordinator { current, got });
            }
        } else if facts.kind == BatchKind::Records
            && facts.transactional_producer().is_none()
            && self.transactions.first_offset(id).is_some()
        {
            return Err(ProducerRejection::OutsideTransaction(id));
        }
        Ok(())
    }

    /// Records that the given batch was rejected, and that its producer will retry it, so that its
    /// later batches are not appended first. Clients treat the acknowledgement of a later batch as
    /// acknowledging the earlier ones too.
    pub fn record_rejection(&mut self, producer: &Producer) {
        if self.entries.contains_key(&producer.id) || producer.base_sequence < 0 {
            return;
        }
        let tracked = self
            .rejected
            .entry(producer.id)
            .or_insert(TrackedRejection {
                batch: RejectedBatch::new(producer),
                since_ms: None,
            });
        tracked.since_ms = None;
        if !tracked.batch.record_rejection(producer) {
            self.rejected.remove(&producer.id);
        }
        if self.rejected.len() > REJECTED_MAX {
            self.rejected.pop_first();
        }
        self.check();
    }

    /// Carries over rejections and `forgotten` from `before`, the state before this process
    /// reopened the log. In-flight batches can still arrive.
    pub(crate) fn inherit_from(&mut self, before: &Self) {
        self.rejected.clone_from(&before.rejected);
        self.allow_unknown_up_to(before.forgotten);
        self.check();
    }

    /// Updates the state with the batch `head`, after an append or during a replay.
    pub(crate) fn appended(&mut self, head: &BatchHead) {
        let Some(batch) = incoming(&head.facts) else {
            return;
        };
        self.rejected.remove(&batch.id);
        self.transactions.appended(head);
        let entry = self
            .entries
            .entry(batch.id)
            .or_insert_with(|| ProducerEntry::new(batch.epoch, 0));
        (entry.idle_ms, entry.counted_at_ms) = (0, None);
        entry.last_timestamp = head.facts.max_timestamp;
        if entry.epoch != batch.epoch {
            (entry.epoch, entry.batch_count) = (batch.epoch, 0);
            entry.batches = [BatchEntry::default(); WINDOW];
        }
        if let Some(marker) = head.facts.marker {
            entry.coordinator_epoch = marker.coordinator_epoch;
            self.newest_marker = Some(head.base_offset());
        }
        if batch.first_sequence >= 0 {
            entry.push_batch(BatchEntry {
                first_sequence: batch.first_sequence,
                last_sequence: batch.last_sequence,
                base_offset: head.base_offset(),
                last_offset: head.last_offset(),
                timestamp: head.facts.max_timestamp,
            });
        }
    }

    /// Merges from `before` the batches that this state, rebuilt from a log that ends at `end`,
    /// lacks because their records were deleted.
    pub(crate) fn merge_previous(&mut self, before: Self, end: Offset) {
        self.allow_unknown_up_to(before.forgotten);
        self.rejected = before.rejected;
        self.check();
        for (id, old) in before.entries {
            let mut kept: Vec<BatchEntry> = old.batches().to_vec();
            kept.retain(|batch| batch.last_offset < end);
            let entry = match self.entries.get_mut(&id) {
                Some(entry) if entry.epoch == old.epoch => entry,
                Some(_) => continue,
                None if kept.is_empty() => continue,
                None => self
                    .entries
                    .entry(id)
                    .or_insert(ProducerEntry::new(old.epoch, old.idle_ms)),
            };
            let first = entry
                .batches()
                .first()
                .map_or(end, |batch| batch.base_offset);
            kept.retain(|batch| batch.base_offset < first);
            kept.extend(entry.batches());
            entry.batch_count = 0;
            for batch in kept {
                entry.push_batch(batch);
            }
        }
    }

    /// Counts the idle times up to the monotonic time `mono_ms`.
    pub fn age(&mut self, mono_ms: u64) {
        for entry in self.entries.values_mut() {
            let since_ms = entry.counted_at_ms.replace(mono_ms).unwrap_or(mono_ms);
            entry.idle_ms = entry
                .idle_ms
                .saturating_add(mono_ms.saturating_sub(since_ms));
        }
    }

    /// The producers that were idle for at least `idle_ms_min`, with their idle times. Omits those
    /// with an open transaction, and the broker's own, on which MQTT's QoS 2 depends.
    pub fn evictable(&self, idle_ms_min: u64) -> impl Iterator<Item = (ProducerId, u64)> {
        self.evictable_among(.., idle_ms_min)
    }

    fn evictable_among(
        &self,
        ids: impl RangeBounds<ProducerId>,
        idle_ms_min: u64,
    ) -> impl Iterator<Item = (ProducerId, u64)> {
        let all = self
            .entries
            .range(ids)
            .map(|(id, entry)| (*id, entry.idle_ms));
        all.filter(move |(id, idle_ms)| {
            *idle_ms >= idle_ms_min
                && !id.is_reserved()
                && self.transactions.first_offset(*id).is_none()
        })
    }

    /// Expires `id` if it is still [evictable](Self::evictable), and returns whether it was.
    pub fn evict(&mut self, id: ProducerId, idle_ms_min: u64) -> bool {
        let is_evictable = self.evictable_among(id..=id, idle_ms_min).next().is_some();
        if is_evictable {
            self.entries.remove(&id);
            self.allow_unknown_up_to(id.serial());
        }
        is_evictable
    }

    /// Removes producers that were idle for longer than `expiry_ms` at the monotonic time `mono_ms`
    /// (KIP-854). Returns their number.
    pub(crate) fn expire(&mut self, mono_ms: u64, expiry_ms: u64) -> usize {
        self.age(mono_ms);
        self.rejected.retain(|_, tracked| {
            mono_ms.saturating_sub(*tracked.since_ms.get_or_insert(mono_ms))
                <= expiry_ms.max(REJECTED_EXPIRY_MS_MIN)
        });
        self.remove_idle(|entry| entry.idle_ms > expiry_ms)
    }

    /// Expires the producers that have no batch at or above `offset`, and no open transaction.
    pub fn expire_before(&mut self, offset: Offset) {
        self.remove_idle(|entry| {
            entry
                .batches()
                .iter()
                .all(|batch| batch.last_offset < offset)
        });
    }

    /// Removes the producers that match `is_idle` and have no open transaction. Returns their number.
    pub(crate) fn remove_idle(&mut self, is_idle: impl Fn(&ProducerEntry) -> bool) -> usize {
        let before = self.entries.len();
        let (forgotten, transactions) = (&mut self.forgotten, &self.transactions);
        self.entries.retain(|id, entry| {
            let is_idle = is_idle(entry) && transactions.first_offset(*id).is_none();
            if is_idle {
                *forgotten = (*forgotten).max(id.serial());
            }
            !is_idle
        });
        before - self.entries.len()
    }

    #[track_caller]
    fn check(&self) {
        let count = self.rejected.len();
        assert!(
            count <= REJECTED_MAX,
            "{count} rejections exceed {REJECTED_MAX}"
        );
    }
}

/// Extracts the producer fields of a batch header; `None` for a batch without a producer id.
pub(crate) fn incoming(facts: &BatchFacts) -> Option<SequencedBatch> {
    let producer = facts.producer?;
    Some(SequencedBatch {
        id: producer.id,
        epoch: producer.epoch,
        first_sequence: producer.base_sequence,
        last_sequence: facts
            .last_sequence()
            .expect("a batch with a producer has a sequence"),
    })
}

/// The sequence number after `last`, wrapping as Kafka does (KIP-98).
fn next_sequence(last: i32) -> i32 {
    last.checked_add(1).unwrap_or(0)
}
