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
//! A client that publishes one message at a time finds its number saved already: see [`reservation`].
//!
//! Source: MQTT 5, 4.3.3; KIP-98.

mod reservation;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use highwater_codec::{BadReason, Field, Input, Output};
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_record::Producer;
use highwater_types::{
    ProducerEpoch, ProducerId, ProducerIdAndEpoch, RoutingEpoch, TopicIdPartition,
};

use self::reservation::Reservation;
use super::rejected::{Rejected, RejectedPublishes};
use crate::mapping::checksum;

/// A producer starts again at this sequence number, so that none wraps.
pub(crate) const SEQUENCE_MAX: i32 = 1 << 30;

/// A session restarts a producer only within one such range of epochs, and the next session that uses
/// the id gets the next range. So two never share an epoch, even if a session has lost its last save.
pub(crate) const EPOCH_RANGE: i16 = 128;

/// The states of a saved publish.
const TAG_STORED: u8 = 0;
const TAG_NUMBERED: u8 = 1;
const TAG_REJECTED: u8 = 2;
const TAG_RESERVED: u8 = 3;
const TAG_RESERVED_STORED: u8 = 4;

/// The unreleased packet ids of a session, and its producers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    unreleased: BTreeMap<u16, Entry>,
    producers: BTreeMap<TopicIdPartition, Sequence>,
    /// Saved together with the numbers of the publishes that follow them.
    pub(super) rejected: RejectedPublishes,
    reservation: Reservation,
    /// Whether this connection has had a publish that no earlier one knew.
    has_new_publish: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    /// Of the topic name and payload.
    checksum: u32,
    /// The checksum of the topic name, if an earlier connection has only reserved the number, and
    /// may never have received the publish.
    reserved_for: Option<u32>,
    state: State,
}

impl Entry {
    fn new(checksum: u32, state: State) -> Self {
        Self {
            checksum,
            reserved_for: None,
            state,
        }
    }

    fn reserved(name_checksum: u32, state: State) -> Self {
        Self {
            checksum: 0,
            reserved_for: Some(name_checksum),
            state,
        }
    }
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

    /// Like [`Ledger::unreleased_count`], without the publishes that may not exist.
    pub(crate) fn received_count(&self) -> usize {
        let entries = self.unreleased.values();
        entries
            .filter(|entry| entry.reserved_for.is_none() || entry.state == State::Stored)
            .count()
    }

    /// The state of `publish`, which has this `checksum`, if it is a repeat. A client that has lost
    /// its own state uses the packet id for another message.
    pub(crate) fn find(&self, publish: &Publish<'_>, checksum: u32) -> Option<State> {
        let entry = self.unreleased.get(&publish.packet_id)?;
        let is_repeat = match entry.reserved_for {
            None => entry.checksum == checksum,
            // Some clients omit the DUP flag, and others send new publishes before their repeats.
            Some(name) => {
                name == name_checksum(publish.topic) && (publish.dup || !self.has_new_publish)
            }
        };
        is_repeat.then_some(entry.state)
    }

    /// Adds a new publish.
    pub(crate) fn accept(&mut self, packet_id: u16, checksum: u32) {
        self.has_new_publish = true;
        let entry = Entry::new(checksum, State::Accepted);
        self.unreleased.insert(packet_id, entry);
    }

    /// Takes a repeat for which [`Ledger::find`] has returned a number.
    pub(crate) fn accept_again(&mut self, packet_id: u16, checksum: u32) {
        let entry = self.unreleased.get_mut(&packet_id).expect("it was found");
        entry.checksum = checksum;
        entry.reserved_for.take_if(|_| !self.has_new_publish);
    }

    /// Adds a publish whose record was imported.
    pub(crate) fn add_stored(&mut self, packet_id: u16, checksum: u32) {
        let entry = Entry::new(checksum, State::Stored);
        self.unreleased.insert(packet_id, entry);
    }

    /// Handles a PUBREL. Returns whether the packet id was in use.
    pub(crate) fn release(&mut self, packet_id: u16) -> bool {
        self.unreleased.remove(&packet_id).is_some()
    }

    /// Frees all packet ids, because the sender has lost its session.
    pub(crate) fn release_all(&mut self) {
        self.unreleased.clear();
        self.cancel_reservation();
    }

    pub(crate) fn is_stored(&self, packet_id: u16) -> bool {
        self.state(packet_id) == Some(State::Stored)
    }

    /// Where and in which epoch the publish `packet_id` was routed, if it is unconfirmed. A reserved
    /// number gives no route, so that its publish cannot overtake the new ones before it.
    pub(crate) fn route(&self, packet_id: u16) -> Option<(TopicIdPartition, RoutingEpoch)> {
        let entry = self.unreleased.get(&packet_id)?;
        let (State::Numbered(partition, _), None) = (entry.state, entry.reserved_for) else {
            return None;
        };
        Some((partition, self.producers.get(&partition)?.routing_epoch))
    }

    fn state(&self, packet_id: u16) -> Option<State> {
        Some(self.unreleased.get(&packet_id)?.state)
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
        for Entry { state, .. } in self.unreleased.values_mut() {
            if matches!(*state, State::Numbered(key, number) if key == partition && number < next) {
                *state = State::Stored;
            }
        }
        true
    }

    /// Starts a new sequence in `partition`, whose first batch fences delayed ones of the old
    /// sequence. The unconfirmed numbers count as not stored.
    pub(crate) fn restart(&mut self, partition: TopicIdPartition) {
        self.cancel_reservation();
        for Entry { state, .. } in self.unreleased.values_mut() {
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
        self.cancel_reservation();
        let sequence = self.producers.get_mut(&partition)?;
        sequence.routing_epoch = routing_epoch;
        for (id, number) in numbered() {
            let entry = self
                .unreleased
                .get_mut(id)
                .expect("the publish was accepted");
            *entry = Entry::new(entry.checksum, State::Numbered(partition, number));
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
            .filter(|(_, entry)| entry.state != State::Accepted);
        let saved = saved.map(|(packet_id, entry)| {
            let checksum = entry.reserved_for.unwrap_or(entry.checksum);
            (*packet_id, checksum, Ok(*entry))
        });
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
                match outcome.map(|entry| (entry.state, entry.reserved_for)) {
                    Ok((State::Numbered(partition, number), reserved_for)) => {
                        reserved_for.map_or(TAG_NUMBERED, |_| TAG_RESERVED).put(out);
                        partition.put(out);
                        number.put(out);
                    }
                    Ok((_, None)) => TAG_STORED.put(out),
                    Ok((_, Some(_))) => TAG_RESERVED_STORED.put(out),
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
            let entry = match input.u8()? {
                TAG_STORED => Entry::new(checksum, State::Stored),
                TAG_NUMBERED => Entry::new(checksum, take_number(input)?),
                TAG_RESERVED => Entry::reserved(checksum, take_number(input)?),
                TAG_RESERVED_STORED => Entry::reserved(checksum, State::Stored),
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
            ledger.unreleased.insert(packet_id, entry);
        }
        Ok(ledger)
    }
}

fn take_number(input: &mut Input) -> Result<State, BadReason> {
    Ok(State::Numbered(
        TopicIdPartition::take(input)?,
        input.i32()?,
    ))
}

fn name_checksum(topic: &str) -> u32 {
    checksum(topic, b"")
}
