//! Transactions in a partition: verification, markers and the last stable offset (KIP-98, KIP-890).

use std::sync::Arc;

use bytes::Bytes;
use highwater_log::AppendError;
use highwater_record::{BatchFacts, StagedBatch, TransactionMarker, TransactionOutcome};
use highwater_runtime::Observation;
use highwater_types::{EndTransaction, ProducerIdAndEpoch, TransactionSequence, plant};

use crate::replica_state::ReplicaState;
use crate::{Ack, Acks, EpochFence, Partition, ProduceError};

/// A request to the transaction coordinator that is in flight. Dropping it abandons the request.
#[derive(Debug)]
pub struct Verification {
    partition: Arc<Partition>,
    producer: ProducerIdAndEpoch,
    ticket: u64,
}

impl Verification {
    /// Lets the producer append, because the coordinator has this partition in its transaction
    /// `sequence`. Has no effect if that transaction has ended, or the leader or the coordinator
    /// has changed meanwhile.
    pub fn complete(self, sequence: TransactionSequence) {
        let mut state = self.partition.lock();
        // A deposed coordinator does not know that its successor has ended the transaction.
        let entry = state.log.producers().get(self.producer.id);
        let is_deposed =
            entry.is_some_and(|entry| entry.coordinator_epoch > sequence.coordinator_epoch);
        if is_deposed
            || !state
                .verifications
                .complete(self.producer, self.ticket, sequence)
        {
            self.partition.runtime.mark("txn.verification-outdated");
        }
    }
}

impl Drop for Verification {
    fn drop(&mut self) {
        let verifications = &mut self.partition.lock().verifications;
        verifications.cancel(self.producer.id, self.ticket);
    }
}

/// Builds the control batch for `end`. `now_ms` is its timestamp.
#[must_use]
pub fn marker_batch(end: &EndTransaction, now_ms: i64) -> StagedBatch {
    let marker = TransactionMarker {
        outcome: if end.commit {
            TransactionOutcome::Commit
        } else {
            TransactionOutcome::Abort
        },
        coordinator_epoch: end.sequence.coordinator_epoch,
    };
    StagedBatch::transaction_marker(end.producer.id, end.producer.epoch, marker, now_ms)
}

/// Transactions.
impl Partition {
    /// Call before appending a transactional batch of `producer`. If the result is `Some`, ask the
    /// transaction coordinator and complete it first. `None` means that the coordinator need not be
    /// asked: the transaction is known, or the append fails for another reason.
    pub fn begin_verification(
        self: &Arc<Self>,
        producer: ProducerIdAndEpoch,
    ) -> Option<Verification> {
        let mut state = self.lock();
        if !state.role.is_leader() || !state.needs_verification(producer) {
            return None;
        }
        Some(Verification {
            ticket: state.verifications.begin(producer.id),
            partition: Arc::clone(self),
            producer,
        })
    }

    /// Appends the marker for `end`, if this broker is the leader in the epoch `fence`. `original`
    /// is [`marker_batch`] of `end` and `now_ms` as a v2 batch, for the tail cache.
    ///
    /// The acknowledgement waits until the ISR has fsynced the marker, also with
    /// `durability=replicated`: the coordinator never sends it again, and without it the
    /// transaction would stay open forever.
    ///
    /// # Errors
    /// [`ProduceError`]; nothing was appended.
    pub fn append_marker(
        &self,
        end: &EndTransaction,
        fence: EpochFence,
        original: Option<Bytes>,
        now_ms: i64,
    ) -> Result<Ack, ProduceError> {
        let mut batch = marker_batch(end, now_ms);
        let mut state = self.lock();
        // Only the leader that verified a later transaction can recognise a late marker.
        if fence.is_some_and(|epoch| epoch != state.epoch) {
            return Err(ProduceError::NotLeader);
        }
        state.check_leader(Acks::All)?;
        // The transaction's batches were rejected, and a marker would take an offset of the source.
        if state.is_mirrored
            && state
                .log
                .producers()
                .open_transaction(end.producer.id)
                .is_none()
        {
            state.verifications.ended(end.producer.id, end.sequence);
            return Ok(Ack::Done);
        }
        self.runtime
            .observe(|| Observation::Marker(self.key(), end));
        let (producer, sequence) = (end.producer.id, end.sequence);
        let is_from_coordinator = sequence.number != u64::MAX;
        let is_late = is_from_coordinator && state.verifications.is_superseded(producer, sequence);
        plant!("late-marker-accepted" => let is_late = false);
        if is_late {
            self.runtime.mark("txn.late-marker");
            return Err(ProduceError::LateMarker);
        }
        let appended = state.append_to_log(&mut batch, original, now_ms);
        // The coordinator does not repeat a marker that is rejected as fenced.
        let is_fenced = matches!(appended, Err(ProduceError::Log(AppendError::Producer(_))));
        if appended.is_ok() || (is_fenced && is_from_coordinator) {
            state.verifications.ended(producer, sequence);
        }
        let appended = appended?;

        state.start_sync();
        let markers = &mut state.delayed_produces.markers;
        Ok(Ack::Wait(markers.wait_for(appended.end)))
    }
}

impl ReplicaState {
    /// Checks that a transactional batch belongs to a transaction that its coordinator knows.
    pub(crate) fn check_verified(&self, facts: &BatchFacts) -> Result<(), ProduceError> {
        let Some(producer) = facts.transactional_producer() else {
            return Ok(());
        };
        let (id, epoch) = (producer.id, producer.epoch);
        if self.needs_verification(ProducerIdAndEpoch { id, epoch }) {
            Err(ProduceError::Unverified)
        } else {
            Ok(())
        }
    }

    fn needs_verification(&self, producer: ProducerIdAndEpoch) -> bool {
        let current = self
            .log
            .producers()
            .get(producer.id)
            .map(|entry| entry.epoch);
        let is_open = current == Some(producer.epoch)
            && self.log.producers().open_transaction(producer.id).is_some();
        // The log rejects the batches of a fenced producer.
        let is_fenced = current > Some(producer.epoch);
        !is_open && !is_fenced && !self.verifications.is_verified(producer)
    }
}
