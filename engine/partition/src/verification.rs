//! Tracks which producers the transaction coordinator has allowed to write to a partition.
//!
//! A transactional batch that the coordinator does not know about would never get a marker, and
//! would hold back the last stable offset forever. So before the first batch of a transaction, the
//! leader asks the coordinator (KIP-890). Kafka: `VerificationGuard`.
//!
//! ```text
//!          begin              complete                 marker
//!  (none) -------> pending ------------> verified ---------------> (none)
//! ```
//! The state is in memory and is cleared when the leader changes.

use std::collections::BTreeMap;

use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, TransactionSequence};

/// The verifications of one partition.
#[derive(Debug, Default)]
pub(crate) struct Verifications {
    next_ticket: u64,
    /// The requests in flight, each with the latest transaction that a marker has ended since.
    pending: BTreeMap<(ProducerId, u64), Option<TransactionSequence>>,
    /// The coordinator has the partition in these transactions, so each will get a marker.
    verified: BTreeMap<ProducerId, Verified>,
}

#[derive(Debug)]
struct Verified {
    epoch: ProducerEpoch,
    sequence: TransactionSequence,
}

impl Verifications {
    /// Records that the coordinator is being asked about `producer`, and returns a ticket.
    pub(crate) fn begin(&mut self, producer: ProducerId) -> u64 {
        self.next_ticket += 1;
        self.pending.insert((producer, self.next_ticket), None);
        self.next_ticket
    }

    pub(crate) fn cancel(&mut self, producer: ProducerId, ticket: u64) {
        self.pending.remove(&(producer, ticket));
    }

    /// Records that the partition was in the transaction `sequence` when the coordinator responded.
    /// Returns false if that transaction has ended since, or the leader has changed.
    pub(crate) fn complete(
        &mut self,
        producer: ProducerIdAndEpoch,
        ticket: u64,
        sequence: TransactionSequence,
    ) -> bool {
        let ended = self.pending.remove(&(producer.id, ticket));
        let is_current = ended.is_some_and(|ended| ended < Some(sequence))
            && !self.is_superseded(producer.id, sequence);
        if is_current {
            let epoch = producer.epoch;
            self.verified
                .insert(producer.id, Verified { epoch, sequence });
        }
        is_current
    }

    pub(crate) fn is_verified(&self, producer: ProducerIdAndEpoch) -> bool {
        let verified = self.verified.get(&producer.id);
        verified.is_some_and(|verified| verified.epoch == producer.epoch)
    }

    /// Whether a later transaction of `producer` than `sequence` has been verified.
    pub(crate) fn is_superseded(
        &self,
        producer: ProducerId,
        sequence: TransactionSequence,
    ) -> bool {
        let verified = self.verified.get(&producer);
        verified.is_some_and(|verified| sequence < verified.sequence)
    }

    /// Records that a marker has ended the transaction `sequence` of `producer`.
    pub(crate) fn ended(&mut self, producer: ProducerId, sequence: TransactionSequence) {
        self.verified.remove(&producer);
        for (_, ended) in self.pending.range_mut((producer, 0)..=(producer, u64::MAX)) {
            *ended = (*ended).max(Some(sequence));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.pending.clear();
        self.verified.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch {
        id: ProducerId(7),
        epoch: ProducerEpoch(0),
    };

    fn sequence(number: u64) -> TransactionSequence {
        TransactionSequence {
            coordinator_epoch: 3,
            number,
        }
    }

    #[test]
    fn a_marker_invalidates_the_verification_of_its_own_transaction_only() {
        for (number, is_valid) in [(1, false), (2, true)] {
            let mut verifications = Verifications::default();
            let ticket = verifications.begin(PRODUCER.id);
            verifications.ended(PRODUCER.id, sequence(1));
            verifications.complete(PRODUCER, ticket, sequence(number));
            assert_eq!(verifications.is_verified(PRODUCER), is_valid, "{number}");
        }
    }

    #[test]
    fn a_verification_does_not_survive_a_leader_change() {
        let mut verifications = Verifications::default();
        let ticket = verifications.begin(PRODUCER.id);
        verifications.clear();
        assert!(!verifications.complete(PRODUCER, ticket, sequence(1)));
    }

    #[test]
    fn the_marker_of_an_earlier_transaction_is_superseded() {
        let mut verifications = Verifications::default();
        let ticket = verifications.begin(PRODUCER.id);
        assert!(verifications.complete(PRODUCER, ticket, sequence(2)));
        assert!(verifications.is_superseded(PRODUCER.id, sequence(1)));
        assert!(!verifications.is_superseded(PRODUCER.id, sequence(2)));
    }
}
