//! The responses that a connection owes its client, in the order of the requests.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{Ack, Packet, ReasonCode, Version};
use highwater_types::Knob;

/// At this many entries the connection stops reading. It is above the receive maximum, so that it
/// delays no client that observes that.
const ENTRIES_MAX: Knob<usize> = Knob::new("mqtt.queued.responses", 2_048);

/// A packet that responds to one from the client.
#[derive(Debug)]
pub(super) enum Response {
    PubAck(u16, ReasonCode),
    PubRec(u16, ReasonCode),
    PubRel(u16, ReasonCode),
    PubComp(u16, ReasonCode),
    PingReq,
    PingResp,
    /// A CONNACK, SUBACK or UNSUBACK.
    Encoded(Box<Bytes>),
}

/// A queue of responses. Each is sent once its own publish and all earlier ones are committed.
#[derive(Debug, Default)]
pub(super) struct Responses {
    /// Each with the value of `started` when it was queued.
    entries: VecDeque<(u64, Response)>,
    /// Count the appends, which complete in order.
    started: u64,
    committed: u64,
    /// The size of the encoded responses.
    encoded_len: usize,
    /// The queue is also full at this many bytes, while memory is short.
    pub(super) bytes_max: Option<u32>,
}

impl Responses {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX.get()
            || self.started - self.committed >= ENTRIES_MAX.get() as u64
            || self.encoded_len >= 64 << 10
            || self
                .bytes_max
                .is_some_and(|max| self.len_bytes() >= max as usize)
    }

    #[inline]
    fn len_bytes(&self) -> usize {
        self.entries.len() * size_of::<(u64, Response)>() + self.encoded_len
    }

    /// The allocated bytes.
    #[inline]
    pub(super) fn memory_len(&self) -> usize {
        self.entries.capacity() * size_of::<(u64, Response)>() + self.encoded_len
    }

    /// Queues `response`, to be sent after the appends so far.
    #[inline]
    pub(super) fn push(&mut self, response: Response) {
        if let Response::Encoded(bytes) = &response {
            self.encoded_len += bytes.len();
        }
        self.entries.push_back((self.started, response));
    }

    /// Counts an append if `is_new`, and returns the number of the last one.
    #[inline]
    pub(super) fn start_append(&mut self, is_new: bool) -> u64 {
        self.started += u64::from(is_new);
        self.started
    }

    pub(super) fn committed(&mut self) {
        self.committed += 1;
    }

    pub(super) fn is_committed(&self, append: u64) -> bool {
        append <= self.committed
    }

    pub(super) fn is_all_committed(&self) -> bool {
        self.is_committed(self.started)
    }

    pub(super) fn clear(&mut self) {
        (self.entries, self.encoded_len) = (VecDeque::new(), 0);
    }

    #[inline]
    pub(super) fn check(&self) {
        let Self {
            started, committed, ..
        } = *self;
        assert!(
            committed <= started,
            "{committed} of {started} appends are committed"
        );
    }

    /// Encodes the responses that are due into `out`.
    pub(super) fn encode_ready(&mut self, version: Version, out: &mut BytesMut) {
        while let Some((_, response)) = self.entries.pop_front_if(|it| it.0 <= self.committed) {
            let packet = match response {
                Response::PingReq => Packet::PingReq,
                Response::PubAck(id, reason) => Packet::PubAck(Ack::new(id, reason)),
                Response::PubRec(id, reason) => Packet::PubRec(Ack::new(id, reason)),
                Response::PubRel(id, reason) => Packet::PubRel(Ack::new(id, reason)),
                Response::PubComp(id, reason) => Packet::PubComp(Ack::new(id, reason)),
                Response::PingResp => Packet::PingResp,
                Response::Encoded(bytes) => {
                    self.encoded_len -= bytes.len();
                    out.extend_from_slice(&bytes);
                    continue;
                }
            };
            packet.encode(version, out);
        }
        // An idle connection keeps no buffer.
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
    }
}
