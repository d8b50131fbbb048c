//! Stores each QoS 2 publish of a stored session exactly once, across crashes of its broker.
//!
//! The session is an idempotent producer in each partition. A publish gets its sequence number, and
//! the session is saved, before the record is appended. Whichever broker resumes the session
//! appends a repeated PUBLISH with the same number, so the partition takes only one of the two.
//!
//! ```text
//!  PUBLISH --> Accepted --number, save--> Numbered --append--> Stored --PUBREL--> none
//!                 ^------- restart ----------'
//! ```
//! Source: MQTT 5, 4.3.3; KIP-98.

use std::collections::BTreeMap;

use highwater_codec::{BadReason, Field, Input, Output};
use highwater_protocol_mqtt::ReasonCode;
use highwater_record::Producer;
use highwater_types::{
    ProducerEpoch, ProducerId, ProducerIdAndEpoch, RoutingEpoch, TopicIdPartition,
};

use super::rejected::{Rejected, RejectedPublishes};

/// A producer starts again at this sequence number, so that none wraps.
pub(crate) const SEQUENCE_MAX: i32 = 1 << 30;

/// A session restarts a producer only within one such range of epochs, and the next session that uses
/// the id gets the next range. So two never share an epoch, even if a session has lost its last save.
pub(crate) const EPOCH_RANGE: i16 = 128;

/// The states of a saved publish.
const TAG_STORED: u8 = 0;
const TAG_NUMBERED: u8 = 1;
const TAG_REJECTED: u8 = 2;

/// The unreleased packet ids of a session, and its producers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    /// Each packet id with the checksum of its topic name and payload.
    unreleased: BTreeMap<u16, (u32, State)>,
    producers: BTreeMap<TopicIdPartition, Sequence>,
    /// Saved together with the numbers of the publishes that follow them.
    pub(super) rejected: RejectedPublishes,
}

/// How far a publish is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No broker can have appended it. It is not saved.
    Accepted,
    /// It may be in this partition, with this sequence number.
    Numbered(TopicIdPartition, i32),
    /// It is committed.
    Stored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sequence {
    producer: ProducerIdAndEpoch,
    /// The numbers from here up to `next` are unconfirmed.
    stored_below: i32,
    next: i32,
    /// The epoch in which the unconfirmed publishes were routed. All attempts carry it, so a leader
    /// that fences one fences all.
    routing_epoch: RoutingEpoch,
}

impl Ledger {
    pub(crate) fn unreleased_count(&self) -> usize {
        self.unreleased.len()
    }

    /// The state of the publish with `packet_id`, if it has this `checksum`. A client that has lost
    /// its own state uses the packet id for another message.
    pub(crate) fn find(&self, packet_id: u16, checksum: u32) -> Option<State> {
        let (known, state) = self.unreleased.get(&packet_id)?;
        (*known == checksum).then_some(*state)
    }

    /// Adds a new publish.
    pub(crate) fn accept(&mut self, packet_id: u16, checksum: u32) {
        self.unreleased
            .insert(packet_id, (checksum, State::Accepted));
    }

    /// Adds a publish whose record was imported.
    pub(crate) fn add_stored(&mut self, packet_id: u16, checksum: u32) {
        self.unreleased.insert(packet_id, (checksum, State::Stored));
    }

    /// Handles a PUBREL. Returns whether the packet id was in use.
    pub(crate) fn release(&mut self, packet_id: u16) -> bool {
        self.unreleased.remove(&packet_id).is_some()
    }

    /// Frees all packet ids, because the sender has lost its session.
    pub(crate) fn release_all(&mut self) {
        self.unreleased.clear();
    }

    pub(crate) fn is_stored(&self, packet_id: u16) -> bool {
        self.state(packet_id) == Some(State::Stored)
    }

    /// Where and in which epoch the publish `packet_id` was routed, if it is unconfirmed.
    pub(crate) fn route(&self, packet_id: u16) -> Option<(TopicIdPartition, RoutingEpoch)> {
        let State::Numbered(partition, _) = self.state(packet_id)? else {
            return None;
        };
        Some((partition, self.producers.get(&partition)?.routing_epoch))
    }

    fn state(&self, packet_id: u16) -> Option<State> {
        Some(self.unreleased.get(&packet_id)?.1)
    }

    /// The producer of `partition`, and whether some of its numbers are unconfirmed.
    pub(crate) fn producer(
        &self,
        partition: TopicIdPartition,
    ) -> Option<(ProducerIdAndEpoch, bool)> {
        let sequence = self.producers.get(&partition)?;
        Some((sequence.producer, sequence.stored_below < sequence.next))
    }

    /// Removes the producers that have no unconfirmed numbers, and returns them.
    pub(crate) fn take_idle_producers(&mut self) -> Vec<(TopicIdPartition, ProducerIdAndEpoch)> {
        let idle = self
            .producers
            .extract_if(.., |_, sequence| sequence.stored_below == sequence.next);
        idle.map(|(partition, sequence)| (partition, sequence.producer))
            .collect()
    }

    pub(crate) fn add_producer(&mut self, partition: TopicIdPartition, id: ProducerId) {
        let epoch = ProducerEpoch(0);
        self.set_producer(partition, ProducerIdAndEpoch { id, epoch });
    }

    /// Starts a sequence in `partition`. No batch of `producer` may have its epoch yet.
    pub(crate) fn set_producer(
        &mut self,
        partition: TopicIdPartition,
        producer: ProducerIdAndEpoch,
    ) {
        self.producers.insert(
            partition,
            Sequence {
                producer,
                stored_below: 0,
                next: 0,
                routing_epoch: RoutingEpoch::default(),
            },
        );
    }

    /// Forgets the producers of the partitions that are not `wanted`.
    pub(crate) fn retain_producers(&mut self, wanted: impl Fn(TopicIdPartition) -> bool) {
        self.producers.retain(|partition, _| wanted(*partition));
    }

    /// Records that the numbers below `next` are committed. Returns whether that is new.
    pub(crate) fn set_stored_below(&mut self, partition: TopicIdPartition, next: i32) -> bool {
        let sequence = self.producers.get_mut(&partition);
        // The leader is further only if the session has lost state. That proves nothing about the
        // publishes that now have those numbers.
        let Some(sequence) = sequence.filter(|it| it.stored_below < next && next <= it.next) else {
            return false;
        };
        sequence.stored_below = next;
        for (_, state) in self.unreleased.values_mut() {
            if matches!(*state, State::Numbered(key, number) if key == partition && number < next) {
                *state = State::Stored;
            }
        }
        true
    }

    /// Starts a new sequence in `partition`, whose first batch fences delayed ones of the old
    /// sequence. The unconfirmed numbers count as not stored.
    pub(crate) fn restart(&mut self, partition: TopicIdPartition) {
        for (_, state) in self.unreleased.values_mut() {
            if matches!(*state, State::Numbered(key, _) if key == partition) {
                *state = State::Accepted;
            }
        }
        let old = self.producers.remove(&partition).map(|it| it.producer);
        let bumped = old.and_then(|old| Some((old.id, ProducerEpoch(old.epoch.0.checked_add(1)?))));
        if let Some((id, epoch)) = bumped.filter(|(_, epoch)| epoch.0 % EPOCH_RANGE != 0) {
            self.set_producer(partition, ProducerIdAndEpoch { id, epoch });
        }
    }

    /// Numbers the unstored publishes `packet_ids` as one batch for `partition`, and returns its
    /// producer fields. Returns `None`, and changes nothing, unless the batch continues the stored
    /// records: the client has skipped or reordered publishes that are unconfirmed.
    pub(crate) fn number(
        &mut self,
        (partition, routing_epoch): (TopicIdPartition, RoutingEpoch),
        packet_ids: &[u16],
    ) -> Option<Producer> {
        let Sequence {
            producer,
            stored_below,
            next,
            ..
        } = *self.producers.get(&partition)?;
        let numbered = || packet_ids.iter().zip(stored_below..);
        let fits = |(id, number): (&u16, i32)| {
            if number < next {
                self.state(*id) == Some(State::Numbered(partition, number))
            } else {
                true
            }
        };
        if !numbered().all(fits) || stored_below >= SEQUENCE_MAX && stored_below == next {
            return None;
        }
        let sequence = self.producers.get_mut(&partition)?;
        sequence.routing_epoch = routing_epoch;
        for (id, number) in numbered() {
            let (_, state) = self
                .unreleased
                .get_mut(id)
                .expect("the publish was accepted");
            *state = State::Numbered(partition, number);
            sequence.next = sequence.next.max(number + 1);
        }
        Some(Producer {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: stored_below,
        })
    }

    pub(crate) fn encode(&self, out: &mut Output) {
        out.put_list(&self.producers, |(partition, sequence), out| {
            partition.put(out);
            sequence.producer.put(out);
            sequence.stored_below.put(out);
            sequence.next.put(out);
            sequence.routing_epoch.0.put(out);
        });
        let saved = self
            .unreleased
            .iter()
            .filter(|(_, (_, state))| *state != State::Accepted);
        let saved = saved.map(|(packet_id, (checksum, state))| (*packet_id, *checksum, Ok(*state)));
        let rejected = self.rejected.followed().map(|(rejected, followed_by)| {
            (
                rejected.packet_id,
                rejected.checksum,
                Err((rejected.reason, followed_by)),
            )
        });
        out.put_list(
            saved.chain(rejected),
            |(packet_id, checksum, outcome), out| {
                packet_id.put(out);
                checksum.put(out);
                match outcome {
                    Ok(State::Numbered(partition, number)) => {
                        TAG_NUMBERED.put(out);
                        partition.put(out);
                        number.put(out);
                    }
                    Ok(_) => TAG_STORED.put(out),
                    Err((reason, followed_by)) => {
                        TAG_REJECTED.put(out);
                        reason.0.put(out);
                        followed_by.put(out);
                    }
                }
            },
        );
    }

    pub(crate) fn decode(input: &mut Input) -> Result<Self, BadReason> {
        let mut ledger = Self::default();
        for _ in 0..input.u32()? {
            let (partition, id) = (TopicIdPartition::take(input)?, ProducerId(input.i64()?));
            let producer = ProducerIdAndEpoch {
                id,
                epoch: ProducerEpoch(input.i16()?),
            };
            let (stored_below, next) = (input.i32()?, input.i32()?);
            ledger.producers.insert(
                partition,
                Sequence {
                    producer,
                    stored_below,
                    next,
                    routing_epoch: RoutingEpoch(input.u32()?),
                },
            );
        }
        for _ in 0..input.u32()? {
            let (packet_id, checksum) = (input.u16()?, input.u32()?);
            let state = match input.u8()? {
                TAG_STORED => State::Stored,
                TAG_NUMBERED => State::Numbered(TopicIdPartition::take(input)?, input.i32()?),
                TAG_REJECTED => {
                    ledger.rejected.push(Rejected {
                        packet_id,
                        checksum,
                        reason: ReasonCode(input.u8()?),
                        followed_by: Some(input.u16()?),
                    });
                    continue;
                }
                tag => return Err(BadReason::Tag(tag)),
            };
            ledger.unreleased.insert(packet_id, (checksum, state));
        }
        Ok(ledger)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
    const ROUTE: (TopicIdPartition, RoutingEpoch) = (PARTITION, RoutingEpoch(2));

    /// The ledger that another broker loads after the packet ids 1 to 3 were numbered, and 4 was
    /// only accepted.
    fn resumed() -> Ledger {
        let (mut ledger, mut out) = (Ledger::default(), Output::new());
        ledger.add_producer(PARTITION, ProducerId(9));
        (1..=4).for_each(|id| ledger.accept(id, 7));
        ledger.number(ROUTE, &[1, 2, 3]);
        ledger.encode(&mut out);
        Ledger::decode(&mut Input::new(out.into_bytes())).expect("it was encoded")
    }

    fn place(producer: Option<Producer>) -> Option<(i16, i32)> {
        producer.map(|it| (it.epoch.0, it.base_sequence))
    }

    #[test]
    fn repeated_publishes_keep_their_numbers_and_stored_ones_are_not_appended_again() {
        let mut ledger = resumed();
        assert_eq!((ledger.find(4, 7), ledger.find(3, 8)), (None, None));
        assert!(ledger.set_stored_below(PARTITION, 1));
        assert!(ledger.is_stored(1) && !ledger.is_stored(2));
        assert_eq!(place(ledger.number(ROUTE, &[2])), Some((0, 1)));
        ledger.accept(4, 7);
        assert_eq!(place(ledger.number(ROUTE, &[2, 3, 4])), Some((0, 1)));
        assert_eq!(ledger.find(4, 7), Some(State::Numbered(PARTITION, 3)));
    }

    #[test]
    fn a_publish_never_takes_or_passes_a_number_that_is_unconfirmed() {
        for packet_ids in [&[4][..], &[2], &[1, 4], &[1, 3, 2]] {
            let mut ledger = resumed();
            ledger.accept(4, 7);
            assert_eq!(ledger.number(ROUTE, packet_ids), None, "{packet_ids:?}");
            ledger.restart(PARTITION);
            assert_eq!(place(ledger.number(ROUTE, packet_ids)), Some((1, 0)));
        }
    }

    #[test]
    fn a_leader_that_is_ahead_of_the_session_confirms_nothing() {
        let mut ledger = resumed();
        assert!(!ledger.set_stored_below(PARTITION, 4));
        assert!(!ledger.is_stored(1));
    }

    #[test]
    fn a_rejected_publish_has_its_golden_bytes() {
        let (mut ledger, mut out) = (Ledger::default(), Output::new());
        ledger.rejected.push(Rejected {
            packet_id: 1,
            checksum: 7,
            reason: ReasonCode::QUOTA_EXCEEDED,
            followed_by: Some(2),
        });
        ledger.encode(&mut out);
        let bytes = out.into_bytes();
        highwater_golden::check("mqtt-rejected-publish", |_| {
            vec![highwater_golden::line("ledger", &bytes)]
        });
        let decode = |len| Ledger::decode(&mut Input::new(bytes.slice(..len)));
        assert_eq!(decode(bytes.len()), Ok(ledger));
        assert!((0..bytes.len()).all(|len| decode(len).is_err()));
    }
}
