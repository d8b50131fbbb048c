//! The outbound QoS 1 and 2 messages that a client has not acknowledged. Source: MQTT 5, 4.3 and
//! 4.9.
//!
//! ```text
//!  QoS 1: PUBLISH --> awaits PUBACK --> free
//!  QoS 2: PUBLISH --> awaits PUBREC --> awaits PUBCOMP --> free
//! ```
//! A message is never resent within a connection, so only its packet id is kept.

use highwater_protocol_mqtt::{PacketType, QoS, ReasonCode};

/// The broker's own limit on unacknowledged messages per client.
const IN_FLIGHT_MAX: u16 = 128;

/// The packet ids in use, each with the packet that the client sends next.
#[derive(Debug)]
pub(super) struct InFlight {
    /// In the order of sending, which is also the order of a client's acknowledgements.
    entries: std::collections::VecDeque<(u16, PacketType)>,
    limit: u16,
    last_id: u16,
}

/// The client acknowledged a message with the packet of another QoS or step.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WrongAcknowledgement;

impl InFlight {
    pub(super) fn new(receive_maximum: u16) -> Self {
        Self {
            entries: Default::default(),
            limit: receive_maximum.min(IN_FLIGHT_MAX),
            last_id: 0,
        }
    }

    /// Whether the send quota allows another message.
    pub(super) fn has_room(&self) -> bool {
        self.entries.len() < self.limit.into()
    }

    /// Returns the packet id for a message with QoS 1 or 2. The caller has checked the quota.
    pub(super) fn start(&mut self, qos: QoS) -> u16 {
        assert!(self.has_room(), "the send quota is used up");
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if self.entries.iter().all(|(id, _)| *id != self.last_id) {
                break;
            }
        }
        let next = match qos {
            QoS::ExactlyOnce => PacketType::PubRec,
            QoS::AtLeastOnce | QoS::AtMostOnce => PacketType::PubAck,
        };
        self.entries.push_back((self.last_id, next));
        self.last_id
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP. Returns the reason code of the PUBREL to send, if any.
    /// An unknown packet id does not raise the quota.
    pub(super) fn acknowledge(
        &mut self,
        packet: PacketType,
        id: u16,
        reason: ReasonCode,
    ) -> Result<Option<ReasonCode>, WrongAcknowledgement> {
        let needs_release = packet == PacketType::PubRec && !reason.is_error();
        let Some(at) = self.entries.iter().position(|(used, _)| *used == id) else {
            return Ok(needs_release.then_some(ReasonCode::PACKET_IDENTIFIER_NOT_FOUND));
        };
        let next = &mut self.entries[at].1;
        match *next {
            // A repeated PUBREC gets the PUBREL again.
            PacketType::PubRec | PacketType::PubComp if needs_release => {
                *next = PacketType::PubComp;
                Ok(Some(ReasonCode::SUCCESS))
            }
            expected if expected == packet => {
                self.entries.remove(at);
                Ok(None)
            }
            _ => Err(WrongAcknowledgement),
        }
    }
}

#[cfg(test)]
mod tests {
    use PacketType::{PubAck, PubComp, PubRec};

    use super::*;

    const OK: ReasonCode = ReasonCode::SUCCESS;

    #[test]
    fn only_the_last_acknowledgement_of_a_known_id_raises_the_quota() {
        let mut in_flight = InFlight::new(1);
        let id = in_flight.start(QoS::ExactlyOnce);
        assert_eq!(in_flight.acknowledge(PubComp, id + 1, OK), Ok(None));
        assert_eq!(
            in_flight.acknowledge(PubAck, id, OK),
            Err(WrongAcknowledgement)
        );
        assert_eq!(
            in_flight.acknowledge(PubComp, id, OK),
            Err(WrongAcknowledgement)
        );
        assert_eq!(in_flight.acknowledge(PubRec, id, OK), Ok(Some(OK)));
        assert!(!in_flight.has_room());
        assert_eq!(in_flight.acknowledge(PubComp, id, OK), Ok(None));
        let id = in_flight.start(QoS::ExactlyOnce);
        assert_eq!(
            in_flight.acknowledge(PubRec, id, ReasonCode::QUOTA_EXCEEDED),
            Ok(None)
        );
        assert!(in_flight.has_room());
    }

    #[test]
    fn packet_ids_wrap_around_zero_and_ids_in_use() {
        let mut in_flight = InFlight::new(2);
        let held = in_flight.start(QoS::AtLeastOnce);
        for _ in 0..70_000 {
            let id = in_flight.start(QoS::AtLeastOnce);
            assert!(id != 0 && id != held);
            assert_eq!(in_flight.acknowledge(PubAck, id, OK), Ok(None));
        }
    }
}
