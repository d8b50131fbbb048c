//! The idempotent producer from one local to one remote partition: batches, sequence numbers and retries
//! (KIP-98).
//!
//! ```text
//!  queue --> batches: unsent --> in flight --> acknowledged, oldest first
//!                        ^           |
//!                        '- failed --'   once no other batch is in flight
//! ```
//! Only the outcome of the oldest batch counts, because a broker that has forgotten the producer
//! accepts a later one out of order.
//!
//! While an earlier attempt may have been appended, or may still arrive, a sequence number stays with
//! its record. The broker then appends each record once, even if its batch is split: it accepts either
//! the whole batch or its first part, and rejects the other one as out of order. To omit a record after
//! such an attempt, the partition continues with another producer id.
//!
//! Where that is not enough, [`super::arrival`] finds out which batches the broker has.
//!
//! Once batches are stored for the next leader, their producer gets no further batch here. So they stay
//! among the five that the broker remembers, and however old the stored progress is, its sequence
//! numbers never belong to other records.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use highwater_runtime::Backoff;
use highwater_types::{Offset, ProducerBatches, ProducerIdAndEpoch, plant};

use super::arrival::{Arrival, ArrivalCheck, Query};
use super::batch::{Batch, State, sequence_after, take_front};
use super::chunk::Chunk;
use super::outcome::{Cause, Failure, Outcome};
use super::source::Stop;

/// A broker detects the retries of a producer's last five batches.
pub(super) const IN_FLIGHT_MAX: usize = 5;
/// For how long after an acknowledgement the broker is assumed to know the producer.
const PIPELINING_TIME: Duration = Duration::from_secs(10);
/// How long a batch that may have been appended is resent to brokers that reject its sequence number.
/// A deposed leader does that until the metadata leads to its successor.
const SEQUENCE_ERROR_TIME: Duration = Duration::from_secs(15);
/// The retries of a rejected record take at most one part in this many of the connection's time.
const REJECTED_RETRY_FACTOR: u32 = 10;

/// A batch to be sent.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    /// Unique in the link.
    pub(super) id: u64,
    pub(super) producer: ProducerIdAndEpoch,
    pub(super) sequence: i32,
    pub(super) chunks: Vec<Chunk>,
    pub(super) is_minimized: bool,
}

/// What the sender must apply to its other state, in this order.
#[derive(Debug)]
pub(super) enum Effect {
    Acknowledged(Chunk),
    /// The chunk must be read again.
    Dropped(Chunk),
    /// The record was rejected. The stop's `remote_partition` is not set.
    Stopped(Stop),
    /// A batch of several records with this many bytes was too large.
    TooLarge(usize),
    /// The partition must never again start a sequence with this producer.
    Abandoned(ProducerIdAndEpoch),
    Failed,
    /// For the simulator's coverage.
    Mark(&'static str),
}

/// One remote partition, for the records of one local partition.
#[derive(Debug, Default)]
pub(super) struct Destination {
    queue: VecDeque<Chunk>,
    /// With consecutive sequence numbers. Those that are sent precede the others.
    batches: VecDeque<Batch>,
    pub(super) producer: Option<ProducerIdAndEpoch>,
    /// The sequence number of the oldest batch, or else of the next one.
    pub(super) sequence: i32,
    /// Whether `batches` may be in the metadata. All of them are then uncertain.
    pub(super) is_stored: bool,
    pub(super) arrival: ArrivalCheck,
    acknowledged_at: Option<Duration>,
    out_of_sequence_since: Option<Duration>,
    /// The last failure, until the broker accepts a batch or rejects its records.
    pub(super) failure: Option<Failure>,
    backoff: Option<Backoff>,
    pub(super) retry_at: Duration,
    /// Whether it takes no chunks, so that a failure holds little memory.
    pub(super) is_blocked: bool,
    /// Whether the local partition waits until it takes chunks.
    pub(super) is_awaited: bool,
    /// The broker in whose queue it is.
    pub(super) scheduled_for: Option<i32>,
}

impl Destination {
    /// Resends `batches`, which are the first ones of `stored`.
    pub(super) fn inherited(stored: &ProducerBatches, batches: VecDeque<Batch>) -> Self {
        Self {
            batches,
            producer: Some(stored.producer),
            sequence: stored.sequence & i32::MAX,
            is_stored: true,
            ..Self::default()
        }
    }

    /// Describes the batches for the next leader, if there are any. That leader may then send them.
    pub(super) fn store(&mut self, remote_cluster_id: &str) -> Option<ProducerBatches> {
        let producer = self.producer.filter(|_| !self.batches.is_empty())?;
        self.is_stored = true;
        for batch in &mut self.batches {
            batch.is_uncertain = true;
        }
        Some(ProducerBatches {
            remote_cluster_id: remote_cluster_id.to_owned(),
            producer,
            sequence: self.sequence,
            batches: self.batches.iter().map(Batch::digest).collect(),
        })
    }

    /// Queues `chunk`, or drops it while the partition is blocked.
    pub(super) fn push(&mut self, chunk: Chunk, effects: &mut Vec<Effect>) {
        self.queue.push_back(chunk);
        if self.is_blocked {
            self.drop_queue(effects);
        }
    }

    /// Whether [`Destination::next_attempt`] would send a batch, or unblock the partition.
    pub(super) fn has_work(&self, now: Duration) -> bool {
        let sent_count = self.sent().count();
        let is_known = self
            .acknowledged_at
            .is_some_and(|at| now < at + PIPELINING_TIME);
        let may_follow = |batch: &Batch| {
            is_known && matches!(batch.state, State::InFlight(_)) && !batch.is_suspect
        };
        let has_next = sent_count < self.batches.len()
            || !self.queue.is_empty() && !self.is_stored
            || self.is_blocked && sent_count == 0;
        has_next
            && now >= self.retry_at
            && !self.arrival.is_running()
            && sent_count < IN_FLIGHT_MAX
            && self.sent().all(may_follow)
    }

    /// Whether it has records in memory.
    pub(super) fn has_records(&self) -> bool {
        !self.batches.is_empty() || !self.queue.is_empty()
    }

    /// The ids of the attempts without an outcome.
    pub(super) fn in_flight(&self) -> impl Iterator<Item = u64> {
        self.batches.iter().filter_map(|batch| match batch.state {
            State::InFlight(id) => Some(id),
            _ => None,
        })
    }

    /// The bytes that it holds until its failure ends.
    pub(super) fn blocked_len(&self) -> usize {
        let blocked = self.batches.iter().filter(|_| self.is_blocked);
        blocked.map(Batch::len).sum()
    }

    /// Begins the lookup `id` in place of [`Destination::next_attempt`], if one is due.
    pub(super) fn begin_lookup(&mut self, id: u64, wall_ms: i64) -> Option<Query> {
        if !self.is_uncertain() || self.sent().next().is_some() {
            return None;
        }
        let chunks = self.batches.iter().flat_map(|batch| &batch.chunks);
        let timestamp = (chunks.flat_map(Chunk::records).map(|(_, it)| it.timestamp)).min()?;
        if !self.arrival.is_due(timestamp, wall_ms) {
            return None;
        }
        self.arrival.begin(id);
        let producer = self.producer.expect("a batch has a producer");
        Some(Query {
            id,
            producer,
            sequence: self.sequence,
            record_count: self.batches.iter().map(Batch::record_count).sum(),
            timestamp,
            from: self.arrival.from,
            reads_to_end: self.sequence > 0 && self.arrival.next != Some((producer, self.sequence)),
        })
    }

    /// Records the result of the lookup `id`. Returns how many records will be resent although they may
    /// have arrived.
    pub(super) fn complete_lookup(
        &mut self,
        id: u64,
        arrival: &Arrival,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> usize {
        if !self.arrival.end(id, arrival) {
            return 0;
        }
        match arrival {
            Arrival::Known(count) => {
                let mut left = *count;
                for batch in &mut self.batches {
                    let Some(rest) = left.checked_sub(batch.record_count()) else {
                        break;
                    };
                    effects.push(Effect::Mark("link.push-batch-found"));
                    (batch.state, left) = (State::Completed(Outcome::Acknowledged), rest);
                }
                self.settle(now, effects);
                // The broker need not know the producer.
                self.acknowledged_at = None;
                0
            }
            Arrival::Retry(failure) | Arrival::Lost(failure) if !self.arrival.is_checked() => {
                self.fail(failure.clone(), now, effects);
                0
            }
            _ => {
                let uncertain = self.batches.iter().filter(|batch| batch.is_uncertain);
                uncertain.map(Batch::record_count).sum()
            }
        }
    }

    /// Records that the attempt `id` is at the remote `offset`, before its outcome.
    pub(super) fn on_appended(&mut self, id: u64, offset: Offset) {
        if let Some(oldest) = self.batches.front()
            && oldest.state == State::InFlight(id)
        {
            let next = sequence_after(self.sequence, oldest);
            self.arrival.from = offset;
            self.arrival.next = self.producer.map(|producer| (producer, next));
        }
    }

    /// Returns the next batch, of about `len_max` bytes unless it is resent. Call it when
    /// [`Destination::has_work`], the leader is connected, and a partition with records has a producer.
    pub(super) fn next_attempt(
        &mut self,
        id: u64,
        len_max: usize,
        now: Duration,
    ) -> Option<Attempt> {
        if !self.has_records() {
            self.is_blocked = false;
            self.failure.take_if(|failure| failure.is_unreachable);
            return None;
        }
        let sent_count = self.sent().count();
        let sequence = self.sent().fold(self.sequence, sequence_after);
        if sent_count == self.batches.len() {
            let chunks = take_front(&mut self.queue, usize::MAX, len_max);
            self.batches.push_back(Batch::new(chunks));
        }
        let batch = &mut self.batches[sent_count];
        batch.state = State::InFlight(id);
        batch.sent_at = now;
        Some(Attempt {
            id,
            producer: self.producer.expect("the caller has set a producer"),
            sequence,
            chunks: batch.chunks.clone(),
            is_minimized: batch.is_minimized,
        })
    }

    /// Records the outcome of the attempt `id`, unless its batch is gone.
    pub(super) fn complete(
        &mut self,
        id: u64,
        outcome: Outcome,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let mut batches = self.batches.iter_mut();
        if let Some(batch) = batches.find(|batch| batch.state == State::InFlight(id)) {
            batch.state = State::Completed(outcome);
            self.settle(now, effects);
        }
    }

    /// Backs off after a failure. No batch may be in flight.
    pub(super) fn fail(&mut self, failure: Failure, now: Duration, effects: &mut Vec<Effect>) {
        assert_eq!(self.sent().count(), 0, "a batch is in flight");
        plant!("link-retry-new-producer" => self.unbatch(effects));
        if !self.is_uncertain() {
            self.unbatch(effects);
        }
        self.drop_queue(effects);
        let is_long = failure.problem.needs_operator || failure.is_unreachable;
        let backoff = self.backoff.get_or_insert(Backoff::PEER);
        if is_long && backoff.max() < Backoff::OUTAGE.max() {
            *backoff = Backoff::OUTAGE;
        }
        self.retry_at = now + backoff.next_delay();
        self.acknowledged_at = None;
        self.is_blocked = true;
        self.failure = Some(failure);
        effects.push(Effect::Failed);
    }

    /// Forgets the failure.
    pub(super) fn recover(&mut self) {
        self.failure = None;
        self.backoff = None;
        self.is_blocked = false;
        self.out_of_sequence_since = None;
    }

    /// Drops everything, because the local or the remote partition is gone.
    pub(super) fn clear(&mut self, effects: &mut Vec<Effect>) {
        self.abandon_producer(effects);
        self.unbatch(effects);
        self.drop_queue(effects);
        self.recover();
    }

    pub(super) fn check(&self) {
        let sent_count = self.sent().count();
        assert!(sent_count <= IN_FLIGHT_MAX, "{sent_count} batches are sent");
        let mut others = self.batches.iter().skip(sent_count);
        assert!(others.all(|batch| batch.state == State::Unsent));
        assert!(self.batches.is_empty() || self.producer.is_some());
        assert!(!self.arrival.is_running() || sent_count == 0);
        assert!(!self.is_stored || self.is_uncertain());
        assert!(self.sequence >= 0, "sequence {}", self.sequence);
        assert!(!self.is_blocked || self.failure.is_some());
    }

    fn sent(&self) -> impl Iterator<Item = &Batch> {
        let batches = self.batches.iter();
        batches.take_while(|batch| batch.state != State::Unsent)
    }

    fn is_uncertain(&self) -> bool {
        self.batches.iter().any(|batch| batch.is_uncertain)
    }

    /// Acts on the outcomes of the oldest batches.
    fn settle(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let is_acknowledged =
            |batch: &mut Batch| batch.state == State::Completed(Outcome::Acknowledged);
        while let Some(batch) = self.batches.pop_front_if(is_acknowledged) {
            self.sequence = sequence_after(self.sequence, &batch);
            self.acknowledged_at = Some(now);
            self.recover();
            effects.extend(batch.chunks.into_iter().map(Effect::Acknowledged));
        }
        if self.is_stored && self.batches.is_empty() {
            self.abandon_producer(effects);
        }
        if self.in_flight().next().is_some() {
            return;
        }
        let mut oldest = None;
        for batch in &mut self.batches {
            if let State::Completed(outcome) = std::mem::replace(&mut batch.state, State::Unsent) {
                if matches!(outcome, Outcome::Acknowledged | Outcome::Unknown(_)) {
                    batch.is_uncertain = true;
                    self.arrival.reset();
                }
                oldest.get_or_insert(outcome);
            }
        }
        let is_refused = matches!(
            oldest,
            Some(Outcome::Rejected { .. } | Outcome::OutOfSequence(_))
        );
        if is_refused && self.batches[0].is_uncertain && self.arrival.on_refused() {
            return;
        }
        match oldest {
            None | Some(Outcome::Acknowledged) => {}
            Some(Outcome::Rejected { reason, cause }) => self.narrow(reason, cause, now, effects),
            Some(Outcome::OutOfSequence(failure)) => {
                effects.push(Effect::Mark("link.push-out-of-sequence"));
                let since = *self.out_of_sequence_since.get_or_insert(now);
                if !self.is_uncertain() || now >= since + SEQUENCE_ERROR_TIME {
                    self.abandon_producer(effects);
                    self.unbatch(effects);
                }
                self.fail(failure, now, effects);
            }
            Some(Outcome::Misplaced(failure)) => {
                effects.push(Effect::Mark("link.push-misplaced"));
                self.unbatch(effects);
                self.fail(failure, now, effects);
            }
            Some(Outcome::NotAppended(failure) | Outcome::Unknown(failure)) => {
                self.fail(failure, now, effects);
            }
        }
    }

    /// Splits the rejected oldest batch, or stops the source of its only record.
    fn narrow(&mut self, reason: String, cause: Cause, now: Duration, effects: &mut Vec<Effect>) {
        self.recover();
        let oldest = &mut self.batches[0];
        // An earlier attempt may have fitted with another codec, and the broker would not recognize the
        // halves as repeats.
        oldest.is_minimized = cause == Cause::Size && oldest.is_uncertain && !oldest.is_minimized;
        if oldest.is_minimized {
            oldest.is_suspect = true;
            return effects.push(Effect::Mark("link.push-batch-minimized"));
        }
        let record_count = oldest.record_count();
        if record_count == 1 {
            let pause = now.saturating_sub(oldest.sent_at) * REJECTED_RETRY_FACTOR;
            let stop = Stop {
                offset: oldest.chunks[0].first,
                remote_partition: 0,
                reason,
                retry_at: now + pause.clamp(Backoff::OUTAGE.max(), Backoff::BACKGROUND.max()),
            };
            self.unbatch(effects);
            self.drop_queue(effects);
            return effects.push(Effect::Stopped(stop));
        }
        effects.push(Effect::Mark("link.push-batch-split"));
        if cause == Cause::Size {
            effects.push(Effect::TooLarge(oldest.len()));
        }
        let front_count = match cause {
            Cause::Record(Some(index)) if index < record_count => index.max(1),
            _ => record_count / 2,
        };
        let mut rest = VecDeque::from(std::mem::take(&mut oldest.chunks));
        let mut front = Batch::new(take_front(&mut rest, front_count, usize::MAX));
        oldest.chunks = rest.into();
        oldest.is_suspect = true;
        front.is_suspect = true;
        front.is_uncertain = oldest.is_uncertain;
        self.batches.push_front(front);
    }

    /// Returns the records of all batches to the queue, where they have no sequence numbers.
    fn unbatch(&mut self, effects: &mut Vec<Effect>) {
        if self.is_uncertain() {
            self.abandon_producer(effects);
        }
        let chunks = self.batches.drain(..).flat_map(|batch| batch.chunks);
        chunks.rev().for_each(|chunk| self.queue.push_front(chunk));
    }

    fn abandon_producer(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.producer.take().map(Effect::Abandoned));
        self.sequence = 0;
        self.is_stored = false;
        self.arrival.reset();
        self.acknowledged_at = None;
        self.out_of_sequence_since = None;
    }

    /// Drops the chunks that are in no batch yet.
    fn drop_queue(&mut self, effects: &mut Vec<Effect>) {
        effects.extend(self.queue.drain(..).map(Effect::Dropped));
    }
}
