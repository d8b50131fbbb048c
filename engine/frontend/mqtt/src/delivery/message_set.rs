//! The messages of one read from the log, copied once and shared by all subscribers on a core.

use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{Properties, Publish, QoS};
use highwater_types::Offset;

use super::memory::{DeliveryMemory, Reservation};
use crate::mapping::{self, Message};

/// Messages in the order of their offsets. The set refers to no segment file, so it may wait for a
/// slow subscriber while retention deletes the records.
#[derive(Debug)]
pub(crate) struct MessageSet {
    topics: String,
    /// The encoded properties and the payloads.
    bytes: Bytes,
    entries: Vec<Entry>,
    _reservation: Reservation,
    /// An id among the sets of its core, and the bytes that are counted for the set.
    pub(crate) counted: (u32, u32),
}

/// One message of a [`MessageSet`].
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) offset: Offset,
    pub(crate) timestamp: i64,
    pub(crate) expiry_ms: Option<i64>,
    pub(crate) is_from_kafka: bool,
    /// Computed for the first delivery that needs it.
    checksum: OnceCell<u32>,
    topic: Range<usize>,
    properties: Range<usize>,
    payload: Range<usize>,
}

impl Entry {
    #[inline]
    pub(crate) fn properties_len(&self) -> usize {
        self.properties.len()
    }
}

impl MessageSet {
    pub(crate) fn entry(&self, index: u32) -> &Entry {
        &self.entries[index as usize]
    }

    /// The PUBLISH of `entry`, without the parts that depend on the subscriber.
    #[inline]
    pub(crate) fn publish(&self, entry: &Entry) -> Publish<'_> {
        Publish {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic: &self.topics[entry.topic.clone()],
            packet_id: 0,
            properties: Properties::from_encoded(&self.bytes[entry.properties.clone()]),
            payload: &self.bytes[entry.payload.clone()],
        }
    }

    /// The [`mapping::checksum`] of `entry`.
    #[inline]
    pub(crate) fn checksum(&self, entry: &Entry) -> u32 {
        *entry.checksum.get_or_init(|| {
            let publish = self.publish(entry);
            mapping::checksum(publish.topic, publish.payload)
        })
    }

    /// The payload of `entry`, without a copy. It keeps the bytes of the whole set in memory.
    pub(crate) fn share_payload(&self, entry: &Entry) -> Bytes {
        self.bytes.slice(entry.payload.clone())
    }

    /// The mean size of the messages in bytes, which is a little more than that of their packets.
    pub(crate) fn mean_len(&self) -> usize {
        self.memory_len() / self.entries.len()
    }

    /// The size of the set in memory, in bytes.
    pub(crate) fn memory_len(&self) -> usize {
        self.topics.len() + self.bytes.len() + size_of_val(&self.entries[..])
    }
}

/// Collects the messages of a [`MessageSet`].
#[derive(Debug, Default)]
pub(crate) struct MessageSetBuilder {
    topics: String,
    bytes: BytesMut,
    entries: Vec<Entry>,
    /// The number of headers that could not become user properties.
    pub(crate) dropped_headers: u64,
}

impl MessageSetBuilder {
    /// The index that the next message gets.
    pub(crate) fn next_index(&self) -> u32 {
        self.entries.len() as u32
    }

    pub(crate) fn push(&mut self, offset: Offset, message: &Message<'_>) {
        let (topic_at, properties_at) = (self.topics.len(), self.bytes.len());
        self.topics.push_str(message.topic);
        self.dropped_headers += message.put_properties(&mut self.bytes);
        let payload_at = self.bytes.len();
        self.bytes.extend_from_slice(message.payload);
        self.entries.push(Entry {
            offset,
            timestamp: message.timestamp,
            expiry_ms: message.fields.expiry_ms,
            is_from_kafka: message.is_from_kafka,
            checksum: OnceCell::new(),
            topic: topic_at..self.topics.len(),
            properties: properties_at..payload_at,
            payload: payload_at..self.bytes.len(),
        });
    }

    pub(crate) fn finish(self, memory: &DeliveryMemory) -> Rc<MessageSet> {
        let rest_len = self.topics.capacity() + self.entries.capacity() * size_of::<Entry>();
        Rc::new(MessageSet {
            _reservation: memory.reserve(rest_len),
            counted: (
                memory.next_set_id(),
                (rest_len + self.bytes.capacity()) as u32,
            ),
            topics: self.topics,
            bytes: memory.freeze(self.bytes),
            entries: self.entries,
        })
    }
}
