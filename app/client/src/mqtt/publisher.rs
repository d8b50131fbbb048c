//! Publishes messages to one topic, pipelined within the broker's receive maximum.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_protocol_mqtt::{Ack, Packet, Properties, Publish, QoS, ReasonCode};

use super::connection::VERSION;
use super::{Cause, Connection, MqttError};

/// The most messages in flight. Their acknowledgements fit in the socket buffer, so the broker is
/// never blocked on writing while this client is.
const IN_FLIGHT_MAX: u16 = 1024;

/// A connection that publishes to one topic.
///
/// Acknowledgements arrive in publish order (MQTT 5, 4.6), so three counters describe the progress:
///
/// ```text
/// 0 ... completed ............ acknowledged ....................... sent
///         waiting for PUBCOMP     waiting for PUBACK, PUBREC or, with QoS 0, PINGRESP
/// ```
pub struct Publisher<'a> {
    connection: Connection,
    /// Everything but the packet identifier and the payload.
    template: Publish<'a>,
    sent_count: u64,
    acknowledged_count: u64,
    completed_count: u64,
}

impl<'a> Publisher<'a> {
    /// Publishes with the topic, QoS, retain flag and properties of `template`.
    #[must_use]
    pub fn new(connection: Connection, template: Publish<'a>) -> Self {
        Self {
            connection,
            template,
            sent_count: 0,
            acknowledged_count: 0,
            completed_count: 0,
        }
    }

    /// How many messages the broker has accepted; they are the first ones that were published.
    #[must_use]
    pub fn acknowledged_count(&self) -> u64 {
        self.acknowledged_count
    }

    /// How many further messages were sent. After an error, their outcome is unknown.
    #[must_use]
    pub fn unacknowledged_count(&self) -> u64 {
        self.sent_count - self.acknowledged_count
    }

    /// Whether no message is in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.completed_count == self.sent_count
    }

    /// Queues one message. Blocks while too many are in flight.
    ///
    /// # Errors
    /// [`MqttError::TooLarge`] for this message, after all earlier ones are acknowledged; otherwise
    /// as [`Publisher::wait`].
    pub fn publish(&mut self, payload: &[u8]) -> Result<(), MqttError> {
        let packet_id = match self.template.qos {
            QoS::AtMostOnce => 0,
            _ => packet_id(self.sent_count),
        };
        let publish = Publish {
            packet_id,
            payload,
            ..self.template
        };
        let packet_len_max = self.connection.packet_len_max();
        if publish.packet_len(VERSION, Properties::EMPTY) > packet_len_max {
            self.wait_for_all()?;
            return Err(MqttError::TooLarge { packet_len_max });
        }
        let in_flight_max = self.connection.receive_max().min(IN_FLIGHT_MAX);
        while self.sent_count - self.completed_count >= in_flight_max.into() {
            self.wait()?;
        }
        self.sent_count += 1;
        self.connection.send(&Packet::Publish(publish))
    }

    /// Waits for one response to the messages in flight.
    ///
    /// # Errors
    /// [`MqttError`] if a message is rejected or the connection is lost. Stop publishing.
    pub fn wait(&mut self) -> Result<(), MqttError> {
        if self.template.qos == QoS::AtMostOnce {
            // The broker sends PINGRESP only after the earlier publishes are committed.
            self.connection.ping()?;
            (self.acknowledged_count, self.completed_count) = (self.sent_count, self.sent_count);
            return Ok(());
        }
        let mut buffer = BytesMut::new();
        let is_next =
            |ack: &Ack<'_>, index: u64, end: u64| index < end && ack.packet_id == packet_id(index);
        let (sent, acknowledged) = (self.sent_count, self.acknowledged_count);
        match (self.connection.response(&mut buffer)?, self.template.qos) {
            (Packet::PingResp, _) => {}
            (Packet::PubAck(ack), QoS::AtLeastOnce) if is_next(&ack, acknowledged, sent) => {
                self.acknowledge(&ack)?;
                self.completed_count += 1;
            }
            (Packet::PubRec(ack), QoS::ExactlyOnce) if is_next(&ack, acknowledged, sent) => {
                self.acknowledge(&ack)?;
                let release = Ack::new(ack.packet_id, ReasonCode::SUCCESS);
                self.connection.send(&Packet::PubRel(release))?;
            }
            (Packet::PubComp(ack), _) if is_next(&ack, self.completed_count, acknowledged) => {
                self.check_reason(&ack)?;
                self.completed_count += 1;
            }
            (other, _) => return Err(self.connection.unexpected(&other)),
        }
        Ok(())
    }

    fn acknowledge(&mut self, ack: &Ack<'_>) -> Result<(), MqttError> {
        let checked = self.check_reason(ack);
        match checked {
            Ok(()) => self.acknowledged_count += 1,
            // The outcome of a rejected message is known.
            Err(_) => self.sent_count -= 1,
        }
        checked
    }

    fn check_reason(&self, ack: &Ack<'_>) -> Result<(), MqttError> {
        if !ack.reason.is_error() {
            return Ok(());
        }
        let cause = Cause::new(ack.reason, ack.properties);
        Err(self
            .connection
            .rejected("publish", self.template.topic, cause))
    }

    /// Waits until no message is in flight.
    ///
    /// # Errors
    /// As [`Publisher::wait`].
    pub fn wait_for_all(&mut self) -> Result<(), MqttError> {
        while !self.is_idle() {
            self.wait()?;
        }
        Ok(())
    }

    /// How long an idle publisher may wait before it must publish or call [`Publisher::ping`].
    #[must_use]
    pub fn time_to_ping(&self) -> Duration {
        let due = self.connection.ping_due();
        due.map_or(Duration::MAX, |due| {
            due.saturating_duration_since(Instant::now())
        })
    }

    /// Keeps the connection of an idle publisher alive.
    ///
    /// # Errors
    /// [`MqttError`] if the connection is lost.
    pub fn ping(&mut self) -> Result<(), MqttError> {
        assert!(self.is_idle(), "messages are in flight");
        self.connection.ping()
    }

    /// Disconnects.
    pub fn close(self) {
        self.connection.close();
    }
}

/// A connection's message `number`, without the retain flag and without properties.
#[inline]
#[must_use]
pub fn publish_packet<'a>(topic: &'a str, qos: QoS, number: u64, payload: &'a [u8]) -> Publish<'a> {
    Publish {
        dup: false,
        qos,
        retain: false,
        topic,
        packet_id: match qos {
            QoS::AtMostOnce => 0,
            _ => packet_id(number),
        },
        properties: Properties::EMPTY,
        payload,
    }
}

/// The packet identifier of message number `index`; identifiers cycle through 1 to 65,535.
#[inline]
#[must_use]
pub fn packet_id(index: u64) -> u16 {
    (index % u64::from(u16::MAX)) as u16 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_identifiers_skip_zero_when_they_wrap() {
        assert_eq!([0, 65_534, 65_535].map(packet_id), [1, 65_535, 1]);
    }
}
