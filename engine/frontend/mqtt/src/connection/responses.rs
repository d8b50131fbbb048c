//! The responses that a connection owes its client, in the order of the requests.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use highwater_broker::access::{DeliveryFailed, Receipt};
use highwater_protocol_mqtt::{Ack, Packet, ReasonCode, Version};

/// At this many entries the connection stops reading. It is above the receive maximum, so that an
/// MQTT 5 client that exceeds that is noticed.
const ENTRIES_MAX: usize = 2_048;

/// A packet that responds to one from the client.
#[derive(Debug)]
pub(super) enum Response {
    /// For a publish with QoS 0: later responses only wait for it.
    None,
    PubAck(u16, ReasonCode),
    PubRec(u16, ReasonCode),
    PubRel(u16, ReasonCode),
    PubComp(u16, ReasonCode),
    PingResp,
    /// A CONNACK, SUBACK or UNSUBACK.
    Encoded(Box<Bytes>),
}

/// A queue of responses. Each is sent once its own publish and all earlier ones are committed.
#[derive(Debug, Default)]
pub(super) struct Responses {
    entries: VecDeque<(Option<Receipt>, Response)>,
    puback_count: usize,
    /// The size of the encoded responses.
    encoded_len: usize,
}

impl Responses {
    pub(super) fn starting_with(connack: Bytes) -> Self {
        let mut responses = Self::default();
        responses.push(None, Response::Encoded(Box::new(connack)));
        responses
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX || self.encoded_len >= 64 << 10
    }

    /// The number of publishes with QoS 1 that are not acknowledged yet.
    pub(super) fn puback_count(&self) -> usize {
        self.puback_count
    }

    /// Queues `response`, to be sent after the batch of `receipt`, if there is one.
    #[inline]
    pub(super) fn push(&mut self, receipt: Option<Receipt>, response: Response) {
        match (&response, &receipt, self.entries.back()) {
            (Response::None, Some(receipt), Some((Some(last), _)))
                if last.is_same_batch(receipt) =>
            {
                return;
            }
            (Response::PubAck(..), ..) => self.puback_count += 1,
            (Response::Encoded(bytes), ..) => self.encoded_len += bytes.len(),
            _ => {}
        }
        self.entries.push_back((receipt, response));
    }

    /// Whether a publish of this connection has failed.
    pub(super) fn has_failure(&self) -> bool {
        self.receipts()
            .any(|it| it.result() == Some(Err(DeliveryFailed)))
    }

    /// Completes when every publish so far is committed or has failed.
    pub(super) fn all_published(&self) -> impl Future<Output = ()> + use<> {
        let mut receipts: Vec<Receipt> = self
            .receipts()
            .filter(|it| it.result().is_none())
            .cloned()
            .collect();
        receipts.dedup_by(|a, b| a.is_same_batch(b));
        async move {
            for receipt in receipts {
                // `has_failure` reports the result.
                let _ = receipt.await;
            }
        }
    }

    /// The receipt of the last publish that is neither committed nor failed.
    pub(super) fn uncommitted(&self) -> Option<Receipt> {
        self.receipts().rfind(|it| it.result().is_none()).cloned()
    }

    fn receipts(&self) -> impl DoubleEndedIterator<Item = &Receipt> {
        self.entries
            .iter()
            .filter_map(|(receipt, _)| receipt.as_ref())
    }

    /// Encodes the responses that are due into `out`, and arranges a wake-up for the next one.
    ///
    /// # Errors
    /// [`DeliveryFailed`] if the next response belongs to a failed publish. It stays in the queue.
    pub(super) fn encode_ready(
        &mut self,
        context: &mut Context<'_>,
        version: Version,
        out: &mut BytesMut,
    ) -> Result<(), DeliveryFailed> {
        while let Some((receipt, _)) = self.entries.front_mut() {
            match receipt.as_mut().map(|it| Pin::new(it).poll(context)) {
                Some(Poll::Pending) => return Ok(()),
                Some(Poll::Ready(result)) => result?,
                None => {}
            }
            let (_, response) = self.entries.pop_front().expect("there is a first entry");
            let packet = match response {
                Response::None => continue,
                Response::PubAck(id, reason) => {
                    self.puback_count -= 1;
                    Packet::PubAck(Ack::new(id, reason))
                }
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
        self.entries = VecDeque::new();
        Ok(())
    }
}
