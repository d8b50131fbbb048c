//! Reads request frames from a socket. Memory grows with the bytes received, never with a frame's
//! declared length, and `RequestMemory` bounds it across all connections.

use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use highwater_broker::{Broker, Next, PartialRequest};
use highwater_metadata::settings::Protocol;
use highwater_protocol_kafka::message::{FRAME_LEN_BYTES, frame_len};
use highwater_runtime::task::{Either, LocalBoxFuture, select_biased};
use highwater_runtime::{NetError, ReadAhead, ReadBuffer, Reader, Runtime};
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

/// Received bytes that have not been consumed as a frame yet.
#[derive(Default)]
pub(crate) struct Input {
    pub(crate) bytes: ReadBuffer,
    /// Whether earlier requests wait, each of which may pin a buffer.
    pub(crate) is_pipelining: bool,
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
                if input.bytes.has_had_frame() {
                    memory.report(broker, SIZE, len, settings.request_bytes_max as usize);
                }
                return Err(Closed);
            }
            needed = FRAME_LEN_BYTES + len;
            if input.bytes.len() >= needed {
                let uncounted = broker.limit_monitor().memory().uncounted_bytes();
                let pinned_max = if input.is_pipelining { 0 } else { uncounted };
                memory.set_input(input.bytes.memory_with_frame(needed));
                input.arrival = None;
                let mut frame = input.bytes.take_frame(needed, pinned_max);
                frame.advance(FRAME_LEN_BYTES);
                let max = elements_max(broker);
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
            match arrival.next(all, &memory.holder, now, &input.bytes, needed) {
                Next::Read(limit) => limit,
                Next::Pause(pause) => {
                    broker.runtime().sleep(pause).await;
                    continue;
                }
                Next::Close => return Err(Closed),
            }
        };
        let Input { bytes, timer, .. } = input;
        let read = pin!(async {
            reader.readable().await?;
            let ahead = all.read_ahead(Protocol::Kafka);
            reader.read(bytes.room(needed, ahead)).await
        });
        match select_biased(read, timer.sleep(broker.runtime(), limit)).await {
            Either::First(Ok(1..)) => {}
            Either::Second(()) if arrived > 0 => {}
            Either::First(_) | Either::Second(()) => return Err(Closed),
        }
    }
}

impl Input {
    /// Completes when the client closes the connection. Buffers any bytes that arrive meanwhile;
    /// after [`ReadBuffer::READ_BYTES_MIN`] bytes it stops reading and never completes.
    pub(crate) async fn wait_for_disconnect(&mut self, reader: &mut Reader) {
        while self.bytes.len() < ReadBuffer::READ_BYTES_MIN {
            if !matches!(self.read_ahead(reader).await, Ok(count) if count > 0) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads once, into a small buffer.
    pub(crate) async fn read_ahead(&mut self, reader: &mut Reader) -> Result<usize, NetError> {
        reader.readable().await?;
        reader.read(self.bytes.room(0, ReadAhead::Minimal)).await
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
