//! Drives a peer connection: both directions in one task, until either fails.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use highwater_protocol_peer::Frame;
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{NetError, Runtime, Writer};
use highwater_types::Knob;

use super::CloseReason;
use super::input::Input;
use super::keepalive::TICK;
use super::wire::Wire;

/// Bytes per write. A peer that reads less than this in 6 to 8 s (about 40 KB/s) times out.
const STEP_BYTES: Knob<usize> = Knob::new("peer.write.step.bytes", 256 << 10);

/// Sends the queued messages of `wire` and passes each received frame, with its length, to `take`
/// until the connection closes. `wire` is closed on return.
pub(super) async fn run(
    wire: &Wire,
    input: &mut Input,
    output: &mut Writer,
    take: impl FnMut(Frame, usize) -> Result<(), CloseReason>,
) {
    let gone = poll_fn(|cx| wire.poll_closed(cx));
    let work = either(read(wire, input, take), write(wire, output));
    if let Either::Second(reason) = select_biased(gone, work).await {
        wire.end(wire.broken(reason));
    }
}

/// Runs the keepalive check of `wire` every [`TICK`] until it closes. This is a separate task,
/// because the connection's task wakes often and would reset the timer each time.
pub(super) fn spawn_keepalive(runtime: &Runtime, wire: Arc<Wire>) {
    let clock = runtime.clone();
    runtime.spawn("peer pulse", async move {
        loop {
            clock.sleep(TICK).await;
            if !wire.tick() {
                return;
            }
        }
    });
}

async fn read(
    wire: &Wire,
    input: &mut Input,
    mut take: impl FnMut(Frame, usize) -> Result<(), CloseReason>,
) -> CloseReason {
    loop {
        let frame = match input.frame(|| wire.record_read()).await {
            Ok(frame) => frame,
            Err(ended) => return ended,
        };
        let len = frame.len();
        let taken = match Frame::decode(frame) {
            Ok(Frame::Ping) => Ok(()),
            Ok(frame) => take(frame, len),
            Err(bad) => Err(CloseReason::Malformed(bad)),
        };
        if let Err(ended) = taken {
            return ended;
        }
    }
}

async fn write(wire: &Wire, output: &mut Writer) -> CloseReason {
    loop {
        let parts = wire.next().await;
        if write_steps(wire, output, parts).await.is_err() {
            return CloseReason::Closed;
        }
    }
}

/// Writes `parts` in steps, to distinguish a slow reader from one that has stopped reading.
async fn write_steps(wire: &Wire, output: &mut Writer, parts: Vec<Bytes>) -> Result<(), NetError> {
    let (mut step, mut room) = (Vec::with_capacity(parts.len()), STEP_BYTES.get());
    for mut part in parts {
        while part.len() >= room {
            step.push(part.split_to(room));
            output.write_all(&mut step).await?;
            wire.record_write();
            room = STEP_BYTES.get();
        }
        if !part.is_empty() {
            room -= part.len();
            step.push(part);
        }
    }
    if step.is_empty() {
        return Ok(());
    }
    output.write_all(&mut step).await?;
    wire.record_write();
    Ok(())
}

/// Waits for the first of two futures, alternating which is polled first. An executor with a
/// per-poll I/O budget would otherwise starve the second one.
pub(super) async fn either<T>(a: impl Future<Output = T>, b: impl Future<Output = T>) -> T {
    let (mut a, mut b) = (pin!(a), pin!(b));
    let mut a_first = false;
    poll_fn(move |cx| {
        a_first = !a_first;
        if a_first && let Poll::Ready(value) = a.as_mut().poll(cx) {
            return Poll::Ready(value);
        }
        if let Poll::Ready(value) = b.as_mut().poll(cx) {
            return Poll::Ready(value);
        }
        if a_first {
            return Poll::Pending;
        }
        a.as_mut().poll(cx)
    })
    .await
}
