//! What idempotent producers wrote last: duplicates are recognised, gaps refused.
//!
//! Kafka rules 71-80; kafka items 2, 3, 16 and 18. The table is a cache of the log: snapshots hold
//! all five batches of each producer, replay of the log adds the rest. A producer is idle by the
//! broker's clock, not by its own timestamps: records stamped 1970 must not make the broker forget
//! who sent them.

mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use highwater_record::{BatchHead, Producer};
use highwater_types::{Offset, ProducerEpoch, ProducerId};

pub(crate) use snapshot::{Snapshot, decode, encode};

/// How many batches of a producer are remembered; clients keep no more in flight (kafka rule 73).
pub(crate) const WINDOW: usize = 5;
const NO_EPOCH: ProducerEpoch = ProducerEpoch(-1);
/// At most this many refused producers are remembered: a hostile client can invent ids.
const REFUSED_MAX: usize = 10_000;

/// One remembered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BatchEntry {
    /// Sequence number of its first record.
    pub first_sequence: i32,
    /// Sequence number of its last record.
    pub last_sequence: i32,
    /// The offset its first record got.
    pub base_offset: Offset,
    /// The offset its last record got.
    pub last_offset: Offset,
    /// Its largest timestamp.
    pub timestamp: i64,
}

/// One producer in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// Its newest epoch.
    pub epoch: ProducerEpoch,
    /// When it last wrote, by the broker's wall clock in ms.
    pub last_seen_ms: i64,
    batches: [BatchEntry; WINDOW],
    batch_count: u8,
}

impl ProducerEntry {
    fn new(epoch: ProducerEpoch, last_seen_ms: i64) -> Self {
        Self {
            epoch,
            last_seen_ms,
            batches: [BatchEntry::default(); WINDOW],
            batch_count: 0,
        }
    }

    /// The remembered batches of the current epoch, oldest first; at most five.
    #[must_use]
    pub fn batches(&self) -> &[BatchEntry] {
        &self.batches[..usize::from(self.batch_count)]
    }

    fn remember(&mut self, batch: BatchEntry) {
        if usize::from(self.batch_count) == WINDOW {
            self.batches.rotate_left(1);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
    }
}

/// A producer's batch does not fit what it wrote before; nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerRefusal {
    /// A gap, or a duplicate older than the window: the client must stop or reset.
    #[error("producer {} sent sequence {got}, expected {expected}", .producer.0)]
    OutOfOrder {
        /// The producer.
        producer: ProducerId,
        /// The sequence number that would fit.
        expected: i32,
        /// The batch's first sequence number.
        got: i32,
    },
    /// A newer epoch of the producer has written.
    #[error("producer {} sent epoch {}, current is {}", .producer.0, .got.0, .current.0)]
    OldEpoch {
        /// The producer.
        producer: ProducerId,
        /// The newest epoch.
        current: ProducerEpoch,
        /// The batch's epoch.
        got: ProducerEpoch,
    },
}

/// What a check says about a batch that may be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Append it.
    New,
    /// It was appended before, as this entry.
    Duplicate(BatchEntry),
}

/// A batch of a producer, as the table sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Incoming {
    pub(crate) id: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    /// -1 for markers: they carry no sequence.
    pub(crate) first_sequence: i32,
    pub(crate) last_sequence: i32,
}

/// For `forgotten`: no producer can be missing.
const NOBODY: ProducerId = ProducerId(-1);

/// For `forgotten`: any producer may be missing.
pub(crate) const ANYBODY: ProducerId = ProducerId(i64::MAX);

/// The producers of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Producers {
    entries: BTreeMap<ProducerId, ProducerEntry>,
    /// The largest id of a producer that may have written and not be in the table, because it
    /// expired or its records are gone. Ids rise and are never given out again, so a producer with
    /// a larger id that is not in the table never wrote.
    pub(crate) forgotten: ProducerId,
    /// For producers that are not in the table: the first batch that was refused. Batches that were
    /// in flight behind it must not overtake it. This is not stored: a restart ends what is in
    /// flight.
    refused: BTreeMap<ProducerId, Refused>,
}

/// A producer's first refused batch, which the producer has to send again. Batches that were in
/// flight behind it must not overtake it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused {
    epoch: ProducerEpoch,
    first: i32,
    /// How many later batches were refused because of it since it last arrived.
    behind: u8,
}

impl Refused {
    /// The batch at `place` was refused.
    #[must_use]
    pub fn new(place: &Producer) -> Self {
        Self {
            epoch: place.epoch,
            first: place.base_sequence,
            behind: 0,
        }
    }

    /// Whether the batch of this epoch and sequence number would overtake it.
    fn holds(&self, epoch: ProducerEpoch, sequence: i32) -> bool {
        self.epoch == epoch && is_behind(sequence, self.first)
    }

    /// Whether the batch at `place` would overtake it.
    #[must_use]
    pub fn holds_up(&self, place: &Producer) -> bool {
        self.holds(place.epoch, place.base_sequence)
    }

    /// Whether the batch at `place` comes before it.
    #[must_use]
    pub fn comes_after(&self, place: &Producer) -> bool {
        self.epoch == place.epoch && is_behind(self.first, place.base_sequence)
    }

    /// Notes that the batch at `place` was refused, too. Answers false when the first refused batch
    /// is not expected any more: more batches arrived without it than a client has in flight
    /// (kafka rule 73), so it was written elsewhere or given up.
    #[must_use]
    pub fn stands(&mut self, place: &Producer) -> bool {
        if !self.holds_up(place) {
            *self = Self::new(place);
            return true;
        }
        self.behind += 1;
        usize::from(self.behind) < WINDOW
    }
}

impl Default for Producers {
    fn default() -> Self {
        Self {
            entries: BTreeMap::new(),
            forgotten: NOBODY,
            refused: BTreeMap::new(),
        }
    }
}

impl Producers {
    /// An empty table, for a log in which any producer may have written.
    pub(crate) fn unknown() -> Self {
        Self {
            forgotten: ANYBODY,
            ..Self::default()
        }
    }

    /// Any producer up to id `newest` may have written and be missing from the table.
    pub(crate) fn forget_up_to(&mut self, newest: ProducerId) {
        self.forgotten = self.forgotten.max(newest);
    }

    /// No producer id from `next` on has written yet.
    pub(crate) fn know_below(&mut self, next: ProducerId) {
        self.forgotten = self.forgotten.min(ProducerId(next.0 - 1));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether it is certain that no producer has written.
    pub(crate) fn never_wrote(&self) -> bool {
        self.is_empty() && self.forgotten == NOBODY
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn newest(&self, end: ProducerId) -> Option<ProducerId> {
        let newest = self.entries.range(..end).next_back();
        newest.map(|(id, _)| *id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerEntry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// Whether `batch` may be appended.
    pub(crate) fn check(&self, batch: &Incoming) -> Result<Verdict, ProducerRefusal> {
        let refuse = |expected| {
            let (producer, got) = (batch.id, batch.first_sequence);
            Err(ProducerRefusal::OutOfOrder {
                producer,
                expected,
                got,
            })
        };
        let entry = match self.entries.get(&batch.id) {
            Some(entry) => entry,
            // A producer that never wrote must start at 0: its first batch may have been refused,
            // and those in flight behind it must not overtake it.
            None if batch.id > self.forgotten && batch.first_sequence > 0 => return refuse(0),
            // Kafka rule 77: a producer without state may continue with any sequence number, but
            // must not overtake its refused batch.
            None => {
                let refused = self.refused.get(&batch.id);
                return match refused {
                    Some(refused) if refused.holds(batch.epoch, batch.first_sequence) => {
                        refuse(refused.first)
                    }
                    _ => Ok(Verdict::New),
                };
            }
        };
        if batch.epoch < entry.epoch {
            let (producer, current, got) = (batch.id, entry.epoch, batch.epoch);
            return Err(ProducerRefusal::OldEpoch {
                producer,
                current,
                got,
            });
        }
        if batch.first_sequence < 0 {
            return Ok(Verdict::New);
        }
        if batch.epoch > entry.epoch {
            let fits = batch.first_sequence == 0 || entry.epoch == NO_EPOCH;
            return if fits { Ok(Verdict::New) } else { refuse(0) };
        }
        let same = |old: &&BatchEntry| {
            (old.first_sequence, old.last_sequence) == (batch.first_sequence, batch.last_sequence)
        };
        if let Some(old) = entry.batches().iter().find(same) {
            return Ok(Verdict::Duplicate(*old));
        }
        let expected = entry
            .batches()
            .last()
            .map_or(0, |last| next(last.last_sequence));
        if batch.first_sequence == expected || entry.epoch == NO_EPOCH {
            Ok(Verdict::New)
        } else {
            refuse(expected)
        }
    }

    /// Says that the batch at `place` was refused, and that its producer will send it again.
    pub(crate) fn refuse(&mut self, place: &Producer) {
        if self.entries.contains_key(&place.id) || place.base_sequence < 0 {
            return;
        }
        let new = Refused::new(place);
        if !self.refused.entry(place.id).or_insert(new).stands(place) {
            self.refused.remove(&place.id);
        }
        if self.refused.len() > REFUSED_MAX {
            self.refused.pop_first();
        }
    }

    /// Takes over from `before`, the table of the same log before it was reopened by this process:
    /// batches that were in flight still are.
    pub(crate) fn replaces(&mut self, before: &Self) {
        self.refused.clone_from(&before.refused);
        self.forget_up_to(before.forgotten);
    }

    /// Notes that the batch `head` is in the log, after an append or in a replay.
    pub(crate) fn appended(&mut self, head: &BatchHead, now_ms: i64) {
        let Some(batch) = incoming(&head.facts) else {
            return;
        };
        self.refused.remove(&batch.id);
        let entry = self
            .entries
            .entry(batch.id)
            .or_insert_with(|| ProducerEntry::new(batch.epoch, now_ms));
        entry.last_seen_ms = entry.last_seen_ms.max(now_ms);
        if entry.epoch != batch.epoch {
            *entry = ProducerEntry::new(batch.epoch, entry.last_seen_ms);
        }
        if batch.first_sequence >= 0 {
            entry.remember(BatchEntry {
                first_sequence: batch.first_sequence,
                last_sequence: batch.last_sequence,
                base_offset: head.base_offset(),
                last_offset: head.last_offset(),
                timestamp: head.facts.max_timestamp,
            });
        }
    }

    /// Takes over from `before` what this table, rebuilt from a log that ends at `end`, lacks:
    /// batches whose records are not in the log any more.
    pub(crate) fn recall(&mut self, before: Self, end: Offset) {
        self.forget_up_to(before.forgotten);
        self.refused = before.refused;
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
                    .or_insert(ProducerEntry::new(old.epoch, old.last_seen_ms)),
            };
            let first = entry
                .batches()
                .first()
                .map_or(end, |batch| batch.base_offset);
            kept.retain(|batch| batch.base_offset < first);
            kept.extend(entry.batches());
            entry.batch_count = 0;
            for batch in kept {
                entry.remember(batch);
            }
        }
    }

    /// Forgets producers that were idle for longer than `expiry_ms` (kafka rule 78); answers how
    /// many.
    pub(crate) fn expire(&mut self, now_ms: i64, expiry_ms: u64) -> usize {
        let before = self.entries.len();
        let forgotten = &mut self.forgotten;
        self.entries.retain(|id, entry| {
            let is_idle = is_idle(entry, now_ms, expiry_ms);
            if is_idle {
                *forgotten = (*forgotten).max(*id);
            }
            !is_idle
        });
        before - self.entries.len()
    }
}

/// The producer side of a batch's facts; `None` for batches without a producer.
pub(crate) fn incoming(facts: &highwater_record::BatchFacts) -> Option<Incoming> {
    let producer = facts.producer?;
    Some(Incoming {
        id: producer.id,
        epoch: producer.epoch,
        first_sequence: producer.base_sequence,
        last_sequence: facts
            .last_sequence()
            .expect("a batch with a producer has a sequence"),
    })
}

/// The sequence number after `last`, wrapping as Kafka does (kafka rule 75).
fn next(last: i32) -> i32 {
    last.checked_add(1).unwrap_or(0)
}

/// Whether the batch at `sequence` comes after the one at `first`, in a ring of 2^31 numbers.
fn is_behind(sequence: i32, first: i32) -> bool {
    let distance = sequence.wrapping_sub(first) & i32::MAX;
    sequence >= 0 && distance > 0 && distance < 1 << 30
}

fn is_idle(entry: &ProducerEntry, now_ms: i64, expiry_ms: u64) -> bool {
    let idle_ms = now_ms.saturating_sub(entry.last_seen_ms);
    u64::try_from(idle_ms).is_ok_and(|idle_ms| idle_ms > expiry_ms)
}
