//! Saves the number of a publish before it arrives, so that its append need not wait for a snapshot.
//!
//! A PUBREL needs a snapshot anyway. That one also numbers the publish that most clients send next:
//! the following packet id, with the same topic name. If that publish comes alone, it is appended at
//! once. Any other one cancels the reservation, and is saved first.

use highwater_types::{RoutingEpoch, TopicIdPartition, plant};

use super::{Entry, Ledger, SEQUENCE_MAX, Sequence, State, name_checksum};

/// How much of the next publish is predicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reservation {
    #[default]
    None,
    /// The last publish went there, and is committed.
    Expected(Target),
    /// Each snapshot gives this packet id the next number of the partition.
    Made(Target, u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    partition: TopicIdPartition,
    name_checksum: u32,
}

impl Ledger {
    /// Allows a reservation for the topic name of a publish that is committed in `partition`.
    pub(crate) fn expect_another(&mut self, partition: TopicIdPartition, topic: &str) {
        self.reservation = Reservation::Expected(Target {
            partition,
            name_checksum: name_checksum(topic),
        });
    }

    /// Reserves a number for the packet id after `released`. The caller requires a snapshot.
    pub(crate) fn reserve_after(&mut self, released: u16) {
        // Not for the id 1, with which a client starts again after it has lost its state.
        if let Reservation::Expected(target) = self.reservation
            && let Some(packet_id) = released.checked_add(1)
            && !self.unreleased.contains_key(&packet_id)
            && self.rejected.len() == 0
        {
            self.reservation = Reservation::Made(target, packet_id);
        }
    }

    /// Call it for a publish that is not stored, because later ones must be saved together with that.
    pub(crate) fn cancel_reservation(&mut self) {
        self.reservation = Reservation::None;
    }

    /// Whether the required snapshots have the number that this publish gets next.
    pub(crate) fn is_reserved(
        &self,
        (partition, routing_epoch): (TopicIdPartition, RoutingEpoch),
        packet_id: u16,
        topic: &str,
    ) -> bool {
        let target = Target {
            partition,
            name_checksum: name_checksum(topic),
        };
        self.reservation == Reservation::Made(target, packet_id)
            && (self.idle_sequence(partition))
                .is_some_and(|idle| idle.routing_epoch == routing_epoch)
    }

    /// The ledger as the next connection must find it: a reserved number may have been used.
    pub(crate) fn snapshot(&self) -> Self {
        let mut saved = self.clone();
        saved.has_new_publish = false;
        plant!("qos2-reservation-not-saved" => saved.cancel_reservation());
        if let Reservation::Made(target, packet_id) = std::mem::take(&mut saved.reservation)
            && let Some(mut sequence) = self.idle_sequence(target.partition)
        {
            let state = State::Numbered(target.partition, sequence.next);
            let entry = Entry::reserved(target.name_checksum, state);
            saved.unreleased.insert(packet_id, entry);
            sequence.next += 1;
            saved.producers.insert(target.partition, sequence);
        }
        saved
    }

    /// The sequence of `partition`, if all its numbers are confirmed and it needs no restart.
    fn idle_sequence(&self, partition: TopicIdPartition) -> Option<Sequence> {
        let sequence = *self.producers.get(&partition)?;
        (sequence.stored_below == sequence.next && sequence.next < SEQUENCE_MAX).then_some(sequence)
    }
}
