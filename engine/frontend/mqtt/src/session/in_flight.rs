//! The outbound QoS 1 and 2 messages that a client has not acknowledged. Source: MQTT 5, 4.3, 4.4
//! and 4.9.
//!
//! ```text
//!  QoS 1: PUBLISH --> awaits PUBACK --> free
//!  QoS 2: PUBLISH --> awaits PUBREC --> awaits PUBCOMP --> free
//! ```
//! A message is sent again only after a reconnect, and is read from the log then.

use std::collections::VecDeque;

use highwater_protocol_mqtt::{PacketType, QoS, ReasonCode};

use super::options::DEFAULT_WINDOW;
use super::{Reference, Ticket};

/// The packet ids in use.
#[derive(Debug)]
pub(crate) struct InFlight {
    /// In the order of sending, which is also the order of a client's acknowledgements.
    entries: VecDeque<Entry>,
    /// The send quota.
    pub(crate) limit: u16,
    /// The part of it for which there is memory.
    granted: u16,
    pub(crate) last_id: u16,
    /// Whether an entry may owe a PUBREL that no PUBREC has prompted.
    owes_releases: bool,
    /// Whether the id after `last_id` may be in use by any entry, and not only by the oldest.
    is_wrapped: bool,
}

#[derive(Debug)]
struct Entry {
    message: Reference,
    /// The packet that the client sends next.
    next: PacketType,
    /// Whether the PUBLISH or PUBREL was sent on this connection.
    is_sent: bool,
}

/// The effects of an acknowledgement.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Acknowledged {
    /// The reason code of the PUBREL to send.
    pub(super) release: Option<ReasonCode>,
    /// Whether a QoS 2 message has had its first PUBREC.
    pub(super) is_received: bool,
    /// The assignment that is complete.
    pub(super) ticket: Option<Ticket>,
}

/// The client acknowledged a message with the packet of another QoS or step.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WrongAcknowledgement;

impl InFlight {
    pub(super) fn new(limit: u16) -> Self {
        Self {
            entries: VecDeque::new(),
            limit,
            granted: limit.min(DEFAULT_WINDOW),
            last_id: 0,
            owes_releases: false,
            is_wrapped: false,
        }
    }

    pub(super) fn set_limit(&mut self, limit: u16) {
        (self.limit, self.granted) = (limit, limit.min(DEFAULT_WINDOW));
    }

    /// The window that should have memory now, if that differs from the granted one: twice as much
    /// when that is used up, and the default when all is acknowledged.
    #[inline]
    pub(crate) fn wanted_window(&self) -> Option<u16> {
        let wanted = match self.entries.len() {
            0 => DEFAULT_WINDOW,
            len if len < self.granted.into() => return None,
            len => u16::try_from(2 * len).unwrap_or(u16::MAX),
        };
        Some(wanted.min(self.limit)).filter(|wanted| *wanted != self.granted)
    }

    /// The memory of a `window` beyond the default, in bytes.
    pub(crate) fn window_bytes(window: u16) -> usize {
        usize::from(window.saturating_sub(DEFAULT_WINDOW)) * size_of::<Entry>()
    }

    /// Records that there is memory for `window`, which [`Self::wanted_window`] has returned.
    pub(crate) fn grant(&mut self, window: u16) {
        self.granted = window;
    }

    /// The number of messages.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Adds a message of an earlier connection, which has had its PUBREC if `is_received`.
    pub(super) fn restore(&mut self, message: Reference, is_received: bool) {
        let next = if is_received {
            PacketType::PubComp
        } else {
            first_response(message.qos)
        };
        self.entries.push_back(Entry {
            message,
            next,
            is_sent: false,
        });
        self.owes_releases |= is_received;
        self.is_wrapped = true;
    }

    /// The messages, each with whether it has had its PUBREC.
    pub(crate) fn messages(&self) -> impl Iterator<Item = (Reference, bool)> {
        self.entries
            .iter()
            .map(|it| (it.message, it.next == PacketType::PubComp))
    }

    /// Whether the send quota allows another message.
    pub(crate) fn has_room(&self) -> bool {
        self.entries.len() < self.granted.into()
    }

    /// Whether the send quota, which may be lower than that of the earlier connection, allows
    /// another resend.
    pub(super) fn has_room_to_resend(&self) -> bool {
        let limit = usize::from(self.limit);
        self.entries.len() <= limit || self.entries.iter().filter(|it| it.is_sent).count() < limit
    }

    /// Returns the packet id for a message with QoS 1 or 2. The caller has checked the quota.
    #[inline]
    pub(super) fn start(&mut self, message: Reference) -> u16 {
        assert!(self.has_room(), "the send quota is used up");
        let message = Reference {
            packet_id: self.next_id(),
            ..message
        };
        self.entries.push_back(Entry {
            message,
            next: first_response(message.qos),
            is_sent: true,
        });
        self.last_id
    }

    /// A packet id that is not in use.
    #[inline]
    pub(super) fn next_id(&mut self) -> u16 {
        // The ids in use lie between the oldest and the last one, so the next id is free unless it
        // is the oldest. After that they are out of order until all are acknowledged.
        let oldest = self.entries.front().map(|it| it.message.packet_id);
        self.is_wrapped &= oldest.is_some();
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        self.is_wrapped |= oldest == Some(self.last_id);
        if self.is_wrapped && self.position(self.last_id).is_some() {
            self.skip_used_ids();
        }
        self.last_id
    }

    #[cold]
    fn skip_used_ids(&mut self) {
        let mut is_used = vec![false; 1 << 16];
        for entry in &self.entries {
            is_used[usize::from(entry.message.packet_id)] = true;
        }
        let mut ids = (self.last_id..=u16::MAX).chain(1..self.last_id);
        let free = ids.find(|id| !is_used[usize::from(*id)]);
        self.last_id = free.expect("the send quota leaves an id");
    }

    /// Records that the PUBLISH `id` is sent again. Returns `false` if the client has acknowledged
    /// it meanwhile.
    pub(super) fn resend(&mut self, id: u16) -> bool {
        self.unsent(id)
            .map(|at| self.entries[at].is_sent = true)
            .is_some()
    }

    /// The message with the packet id `id`.
    pub(super) fn find(&self, id: u16) -> Option<Reference> {
        self.position(id).map(|at| self.entries[at].message)
    }

    /// Lets the PUBLISH `id` be sent again on this connection. Returns `false` if it is acknowledged.
    pub(super) fn unsend(&mut self, id: u16) -> bool {
        let entry = self.position(id).map(|at| &mut self.entries[at]);
        let entry = entry.filter(|entry| entry.next != PacketType::PubComp);
        entry.map(|entry| entry.is_sent = false).is_some()
    }

    /// Gives up the PUBLISH `id`, which cannot be sent again, and returns its assignment. The client
    /// may hold the id of a QoS 2 message, so that one is released.
    pub(super) fn abandon(&mut self, id: u16) -> Option<Ticket> {
        let at = self.unsent(id)?;
        let entry = &mut self.entries[at];
        let ticket = entry.message.ticket.take();
        match entry.next {
            PacketType::PubRec => (entry.next, self.owes_releases) = (PacketType::PubComp, true),
            _ => drop(self.entries.remove(at)),
        }
        ticket
    }

    /// Passes the packet id of each PUBREL that must be sent without a PUBREC to `send`.
    #[inline]
    pub(super) fn take_releases(&mut self, mut send: impl FnMut(u16)) {
        if std::mem::take(&mut self.owes_releases) {
            for entry in self
                .entries
                .iter_mut()
                .filter(|it| it.next == PacketType::PubComp && !it.is_sent)
            {
                entry.is_sent = true;
                send(entry.message.packet_id);
            }
        }
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP. An unknown packet id does not raise the quota.
    pub(super) fn acknowledge(
        &mut self,
        packet: PacketType,
        id: u16,
        reason: ReasonCode,
    ) -> Result<Acknowledged, WrongAcknowledgement> {
        let needs_release = packet == PacketType::PubRec && !reason.is_error();
        let Some(at) = self.position(id) else {
            let release = needs_release.then_some(ReasonCode::PACKET_IDENTIFIER_NOT_FOUND);
            return Ok(Acknowledged {
                release,
                ..Acknowledged::default()
            });
        };
        let entry = &mut self.entries[at];
        match entry.next {
            // A repeated PUBREC gets the PUBREL again.
            PacketType::PubRec | PacketType::PubComp if needs_release => {
                let is_received = entry.next == PacketType::PubRec;
                (entry.next, entry.is_sent) = (PacketType::PubComp, true);
                Ok(Acknowledged {
                    release: Some(ReasonCode::SUCCESS),
                    is_received,
                    ticket: entry.message.ticket.take(),
                })
            }
            expected if expected == packet => {
                let ticket = self.entries.remove(at).and_then(|it| it.message.ticket);
                if self.entries.is_empty() {
                    // An idle connection keeps no large buffer.
                    self.entries.shrink_to(1);
                }
                Ok(Acknowledged {
                    ticket,
                    ..Acknowledged::default()
                })
            }
            _ => Err(WrongAcknowledgement),
        }
    }

    #[inline]
    fn position(&self, id: u16) -> Option<usize> {
        self.entries
            .iter()
            .position(|it| it.message.packet_id == id)
    }

    fn unsent(&self, id: u16) -> Option<usize> {
        self.position(id).filter(|at| {
            !self.entries[*at].is_sent && self.entries[*at].next != PacketType::PubComp
        })
    }
}

fn first_response(qos: QoS) -> PacketType {
    match qos {
        QoS::ExactlyOnce => PacketType::PubRec,
        QoS::AtLeastOnce | QoS::AtMostOnce => PacketType::PubAck,
    }
}

#[cfg(test)]
mod tests {
    use PacketType::{PubAck, PubComp, PubRec};
    use highwater_types::TopicIdPartition;
    use highwater_types::{Offset, TopicId};

    use super::*;

    const OK: ReasonCode = ReasonCode::SUCCESS;

    fn message(packet_id: u16, qos: QoS) -> Reference {
        Reference {
            packet_id,
            qos,
            retain: false,
            partition: TopicIdPartition::new(TopicId::NONE, 0),
            offset: Offset::ZERO,
            checksum: 0,
            ticket: None,
        }
    }

    /// The reason code of the PUBREL that an acknowledgement gets.
    fn release(
        in_flight: &mut InFlight,
        packet: PacketType,
        id: u16,
        reason: ReasonCode,
    ) -> Result<Option<ReasonCode>, WrongAcknowledgement> {
        in_flight
            .acknowledge(packet, id, reason)
            .map(|it| it.release)
    }

    #[test]
    fn only_the_last_acknowledgement_of_a_known_id_raises_the_quota() {
        let in_flight = &mut InFlight::new(1);
        let id = in_flight.start(message(0, QoS::ExactlyOnce));
        assert_eq!(release(in_flight, PubComp, id + 1, OK), Ok(None));
        assert_eq!(
            release(in_flight, PubAck, id, OK),
            Err(WrongAcknowledgement)
        );
        assert_eq!(
            release(in_flight, PubComp, id, OK),
            Err(WrongAcknowledgement)
        );
        assert_eq!(release(in_flight, PubRec, id, OK), Ok(Some(OK)));
        assert!(!in_flight.has_room());
        assert_eq!(release(in_flight, PubComp, id, OK), Ok(None));
        let id = in_flight.start(message(0, QoS::ExactlyOnce));
        assert_eq!(
            release(in_flight, PubRec, id, ReasonCode::QUOTA_EXCEEDED),
            Ok(None)
        );
        assert!(in_flight.has_room());
    }

    #[test]
    fn packet_ids_wrap_around_zero_and_ids_in_use() {
        let in_flight = &mut InFlight::new(2);
        let held = in_flight.start(message(0, QoS::AtLeastOnce));
        for _ in 0..70_000 {
            let id = in_flight.start(message(0, QoS::AtLeastOnce));
            assert!(id != 0 && id != held);
            assert_eq!(release(in_flight, PubAck, id, OK), Ok(None));
        }
    }

    #[test]
    fn a_resumed_session_resends_within_its_new_quota_and_releases_what_it_cannot_resend() {
        let (in_flight, mut released) = (&mut InFlight::new(3), Vec::new());
        for id in 1..=5 {
            in_flight.restore(message(id, QoS::ExactlyOnce), id == 1);
        }
        in_flight.abandon(2);
        in_flight.take_releases(|id| released.push(id));
        assert_eq!(released, [1, 2]);
        assert!(
            in_flight.has_room_to_resend()
                && in_flight.resend(3)
                && !in_flight.has_room_to_resend()
        );
        assert_eq!(release(in_flight, PubRec, 4, OK), Ok(Some(OK)));
        assert!(!in_flight.resend(4) && !in_flight.has_room());
    }
}
