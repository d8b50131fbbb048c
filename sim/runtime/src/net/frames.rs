//! Per-message fault injection: splits a stream into frames and lets a callback decide how each is
//! delivered.
//!
//! TCP delivers in order or resets, so a lost or duplicated message models a fault in the sender or
//! receiver. Only connections to a registered port are split.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

/// The size of a frame's length prefix, which does not count itself.
const LEN_BYTES: usize = 4;

/// A first byte from this value on starts no frame: the connection has switched to MQTT.
const OTHER_PROTOCOL_MIN: u8 = 0x10;

/// A message in flight.
#[derive(Clone, Copy, Debug)]
pub struct InFlightMessage<'a> {
    /// The sending machine.
    pub from: u8,
    /// The receiving machine.
    pub to: u8,
    /// The client's port, which identifies the connection.
    pub connection: u16,
    /// The message without its length prefix.
    pub message: &'a [u8],
}

/// How a message is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The message is delivered normally.
    Normal,
    /// The message is dropped.
    Lost,
    /// The message is delivered twice.
    Duplicated,
    /// The connection is reset instead.
    Reset,
    /// The message is delayed by this much, and later messages wait for it.
    Delayed(Duration),
    /// The message is delayed by this much, and later messages overtake it.
    Reordered(Duration),
}

/// A callback that decides how each message is delivered.
pub type Interceptor = Arc<dyn Fn(&InFlightMessage<'_>) -> Delivery + Send + Sync>;

/// The framing of intercepted streams: a fixed-length handshake, then `len u32 | message` frames.
#[derive(Clone)]
pub struct Framing {
    /// The port whose connections are intercepted.
    pub port: u16,
    /// Bytes that the caller sends before its first frame.
    pub caller_greeting: usize,
    /// Bytes that the listener sends before its first frame.
    pub listener_greeting: usize,
    /// Decides how each message is delivered.
    pub interceptor: Interceptor,
}

impl super::SimNet {
    /// Intercepts the messages of all future connections to the port of `framing`.
    pub fn intercept(&self, framing: Framing) {
        let port = framing.port;
        self.fabric.lock().framings.insert(port, framing);
    }
}

/// Splits one direction of a connection into frames.
pub(crate) struct Tap {
    interceptor: Interceptor,
    connection: u16,
    greeting: usize,
    pending: BytesMut,
}

impl Tap {
    pub(super) fn new(framing: &Framing, connection: u16, is_caller: bool) -> Self {
        Self {
            connection,
            interceptor: Arc::clone(&framing.interceptor),
            greeting: if is_caller {
                framing.caller_greeting
            } else {
                framing.listener_greeting
            },
            pending: BytesMut::new(),
        }
    }

    /// Consumes stream bytes; returns the complete frames, each with its delivery outcome.
    pub fn take(&mut self, (from, to): (u8, u8), parts: &mut Vec<Bytes>) -> Vec<(Bytes, Delivery)> {
        for part in parts.drain(..) {
            self.pending.extend_from_slice(&part);
        }
        let mut whole = Vec::new();
        if self.greeting > 0 && !self.pending.is_empty() {
            let len = self.greeting.min(self.pending.len());
            self.greeting -= len;
            whole.push((self.pending.split_to(len).freeze(), Delivery::Normal));
        }
        while let Some(len) = self.pending.first_chunk::<LEN_BYTES>() {
            if len[0] >= OTHER_PROTOCOL_MIN {
                self.greeting = usize::MAX;
                whole.push((self.pending.split().freeze(), Delivery::Normal));
                break;
            }
            let len = LEN_BYTES + u32::from_be_bytes(*len) as usize;
            if self.pending.len() < len {
                break;
            }
            let frame = self.pending.split_to(len).freeze();
            let message = &frame[LEN_BYTES..];
            let delivery = (self.interceptor)(&InFlightMessage {
                from,
                to,
                connection: self.connection,
                message,
            });
            whole.push((frame, delivery));
        }
        whole
    }
}
