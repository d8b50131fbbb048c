//! A message that a session knows by the offset of its record.

use highwater_protocol_mqtt::QoS;
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::{Message, checksum};

/// A record, and how it is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// The packet id with which it was sent; 0 if it was not.
    pub(crate) packet_id: u16,
    pub(crate) qos: QoS,
    /// The RETAIN flag with which it was sent.
    pub(crate) retain: bool,
    pub(crate) partition: TopicIdPartition,
    pub(crate) offset: Offset,
    /// The checksum of the message that was sent; 0 if it was not. If the partition loses committed
    /// records, the offset can come to hold another message.
    pub(crate) checksum: u32,
    /// Set for a message of a shared subscription.
    pub(crate) ticket: Option<Ticket>,
}

/// Identifies an assignment of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticket {
    pub(crate) member: u64,
    pub(crate) serial: u64,
}

impl Reference {
    pub(crate) fn is_resend(&self) -> bool {
        self.packet_id != 0
    }

    /// Whether it was imported from another broker's queue, and was never sent.
    pub(crate) fn is_imported(&self) -> bool {
        !self.is_resend() && self.ticket.is_none()
    }

    /// Whether `message`, which is now at the offset, is not the one that was sent.
    pub(crate) fn is_replaced_by(&self, message: &Message<'_>) -> bool {
        self.is_resend() && self.checksum != checksum(message.topic, message.payload)
    }
}
