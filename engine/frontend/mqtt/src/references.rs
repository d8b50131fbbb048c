//! Messages that a session knows only by their offsets: those that it must send again after a
//! reconnect, and those that a shared subscription has assigned to it.

use std::collections::VecDeque;

use highwater_protocol_mqtt::QoS;
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::{Message, checksum};
use crate::queue::QueuedSet;

/// At most this many messages are read at once.
const LOAD_MAX: usize = 256;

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

    /// Whether `message`, which is now at the offset, is not the one that was sent.
    pub(crate) fn is_replaced_by(&self, message: &Message<'_>) -> bool {
        self.is_resend() && self.checksum != checksum(message.topic, message.payload)
    }
}

/// A session's references in the order of sending. Resends come first.
#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) pending: VecDeque<Reference>,
    /// The messages of the first of `pending`, one delivery for each.
    pub(crate) loaded: Option<QueuedSet>,
}

impl References {
    /// The references to read next; none if messages are loaded.
    pub(crate) fn to_load(&self) -> Vec<Reference> {
        let count = if self.loaded.is_none() { LOAD_MAX } else { 0 };
        self.pending.iter().take(count).copied().collect()
    }

    /// Whether no message was sent or removed since `references` were taken for reading.
    pub(crate) fn starts_with(&self, references: &[Reference]) -> bool {
        self.loaded.is_none() && self.pending.iter().take(references.len()).eq(references)
    }

    /// Removes the assignments of `member` that were never sent.
    pub(crate) fn remove_member(&mut self, member: u64) {
        self.loaded = None;
        self.pending
            .retain(|it| it.is_resend() || it.ticket.is_none_or(|it| it.member != member));
    }
}
