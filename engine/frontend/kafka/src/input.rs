//! Reads request frames from a socket. Memory grows with the bytes received, never with a frame's
//! declared length, and `RequestMemory` bounds it across all connections.

use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Broker, Next, PartialRequest};
use highwater_metadata::settings::Protocol;
use highwater_protocol_kafka::message::{FRAME_LEN_BYTES, frame_len};
use highwater_runtime::task::{Either, LocalBoxFuture, select_biased};
use highwater_runtime::{NetError, Reader, Runtime};
use highwater_types::Resource;

use crate::connection_memory::{ConnectionMemory, element_count};

const SIZE: Resource = Resource {
    name: "request_size",
    limit: "socket.request.max.bytes",
};
const ELEMENTS: Resource = Resource {
    name: "request_elements",
    limit: "memory.limit",
};

/// Minimum buffer space for one read: enough for many small requests, or the start of a large one.
const READ_BYTES_MIN: usize = 16 << 10;

/// Maximum buffer space reserved before a frame's first byte arrives. Below this limit, the length
/// of the previous frame is reserved.
const READ_BYTES_MAX: usize = 1 << 20;

/// Received bytes that have not been consumed as a frame yet.
#[derive(Default)]
pub(crate) struct Input {
    pub(crate) bytes: BytesMut,
    /// The length of the last complete frame, including its length prefix. The next frame is likely
    /// the same size: a buffer of that size receives it in one read and holds nothing else, so
    /// large batches are not copied.
    pub(crate) last_frame_len: usize,
    /// Whether earlier requests wait, each of which may pin a buffer.
    pub(crate) is_pipelining: bool,
    /// The size of the allocation that `bytes` is a part of.
    buffer_len: usize,
    /// Tracks a partially received frame, once the connection has had to wait for the rest of it.
    arrival: Option<PartialRequest>,
    timer: Timer,
}

/// One timer for all reads, with the time at which it fires. Most reads end long before their
/// deadline, so it is set again only if it has fired or is too late.
#[derive(Default)]
struct Timer(Option<(Duration, LocalBoxFuture<'static, ()>)>);

impl Timer {
    async fn sleep(&mut self, runtime: &Runtime, duration: Duration) {
        let mut now = runtime.mono();
        let deadline = now + duration;
        self.0.take_if(|(at, _)| *at > deadline);
        while now < deadline {
            let (_, fired) = self
                .0
                .get_or_insert_with(|| (deadline, runtime.sleep(deadline - now)));
            fired.await;
            (self.0, now) = (None, runtime.mono());
        }
    }
}

/// The connection must be closed, without an error response.
pub(crate) struct Closed;

/// Reads until `input` starts with a complete frame, then removes and returns that frame. Cancel
/// safe: received bytes stay in `input`.
pub(crate) async fn next_frame(
    broker: &Broker,
    memory: &ConnectionMemory,
    reader: &mut Reader,
    input: &mut Input,
    idle: Duration,
) -> Result<Bytes, Closed> {
    let (all, mut needed) = (broker.request_memory(), FRAME_LEN_BYTES);
    loop {
        if let Some(prefix) = input.bytes.first_chunk::<FRAME_LEN_BYTES>() {
            let len = frame_len(*prefix, usize::MAX).map_err(|_| Closed)?;
            let settings = broker.settings();
            if len as u64 > settings.request_bytes_max {
                // The first bytes of a connection may be those of another protocol.
                if input.last_frame_len > 0 {
                    memory.report(broker, SIZE, len, settings.request_bytes_max as usize);
                }
                return Err(Closed);
            }
            needed = FRAME_LEN_BYTES + len;
            if input.bytes.len() >= needed {
                let uncounted = broker.limit_monitor().memory().uncounted_bytes();
                let may_pin = !input.is_pipelining && input.buffer_len <= uncounted;
                memory.set_input(input.memory_len(needed));
                let (frame, max) = (input.take_frame(needed, may_pin), elements_max(broker));
                // An element has at least one byte.
                if len > max
                    && let count = element_count(&frame)
                    && count > max
                {
                    memory.report(broker, ELEMENTS, count, max);
                    return Err(Closed);
                }
                return Ok(frame);
            }
        }
        let arrived = input.bytes.len();
        let limit = if arrived == 0 {
            idle
        } else {
            // From here on the bytes count as a partial request.
            memory.set_input(0);
            let now = broker.runtime().mono();
            let arrival = input
                .arrival
                .get_or_insert_with(|| PartialRequest::begin(Protocol::Kafka, now));
            arrival.buffer_len = input.buffer_len;
            match arrival.next(all, &memory.holder, now, arrived, needed) {
                Next::Read(limit) => limit,
                Next::Pause(pause) => {
                    broker.runtime().sleep(pause).await;
                    continue;
                }
                Next::Close => return Err(Closed),
            }
        };
        let Input {
            bytes,
            last_frame_len,
            buffer_len,
            timer,
            ..
        } = input;
        let read = pin!(async {
            reader.readable().await?;
            reserve(
                bytes,
                buffer_len,
                needed,
                if all.is_full() { 0 } else { *last_frame_len },
            );
            reader.read(bytes).await
        });
        match select_biased(read, timer.sleep(broker.runtime(), limit)).await {
            Either::First(Ok(1..)) => {}
            Either::Second(()) if arrived > 0 => {}
            Either::First(_) | Either::Second(()) => return Err(Closed),
        }
    }
}

impl Input {
    /// The memory that the buffer takes once its first `frame_len` bytes are taken as a frame. The
    /// end of a large buffer is not counted, because its pages are unused.
    fn memory_len(&self, frame_len: usize) -> usize {
        let len = self.bytes.len();
        if self.is_small(frame_len) && self.is_small(len - frame_len) {
            len
        } else {
            len.max(self.buffer_len.min(4 * READ_BYTES_MIN))
        }
    }

    /// Whether a part of `len` bytes is copied, so that it does not pin the buffer.
    fn is_small(&self, len: usize) -> bool {
        self.buffer_len > 4 * len
    }

    /// Removes the first `len` bytes and returns them without the frame's length prefix. With
    /// `may_pin`, a small frame keeps the whole buffer, which saves a copy.
    fn take_frame(&mut self, len: usize, may_pin: bool) -> Bytes {
        self.last_frame_len = len;
        self.arrival = None;
        let mut frame = self.bytes.split_to(len).freeze();
        if self.is_small(len) && !may_pin {
            frame = Bytes::copy_from_slice(&frame);
        }
        if self.bytes.is_empty() {
            // An idle connection keeps no buffer.
            self.bytes = BytesMut::new();
        } else if self.is_small(self.bytes.len()) {
            self.bytes = BytesMut::from(&self.bytes[..]);
            self.buffer_len = self.bytes.len();
        }
        frame.split_off(FRAME_LEN_BYTES)
    }

    /// Completes when the client closes the connection. Buffers any bytes that arrive meanwhile;
    /// after [`READ_BYTES_MIN`] bytes it stops reading and never completes.
    pub(crate) async fn wait_for_disconnect(&mut self, reader: &mut Reader) {
        while self.bytes.len() < READ_BYTES_MIN {
            if !matches!(self.read_ahead(reader).await, Ok(count) if count > 0) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads once, into a small buffer.
    pub(crate) async fn read_ahead(&mut self, reader: &mut Reader) -> Result<usize, NetError> {
        reader.readable().await?;
        reserve(&mut self.bytes, &mut self.buffer_len, 0, 0);
        reader.read(&mut self.bytes).await
    }
}

/// Reserves space for the missing bytes, but never more than the bytes received so far or `hint`,
/// so that a declared length alone allocates nothing.
fn reserve(bytes: &mut BytesMut, buffer_len: &mut usize, needed: usize, hint: usize) {
    let missing = needed.saturating_sub(bytes.len());
    let room = missing
        .min(bytes.len())
        .max(hint.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
    if bytes.capacity() - bytes.len() < room.min(missing.max(1)) {
        bytes.reserve(room);
        *buffer_len = bytes.capacity();
    }
}

/// The most partitions, topics and other array elements that a request may have now.
#[inline]
fn elements_max(broker: &Broker) -> usize {
    let memory = broker.limit_monitor().memory();
    let bytes = memory.working_room().min(memory.budget().limit / 10 * 3);
    // Each is decoded, and has an entry in the response.
    (bytes / (2 * crate::connection_memory::ELEMENT_BYTES)).min(500_000)
}
