//! One direction of a simulated TCP connection: in-flight segments, window, FIN and reset.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Lock, NetError, Reader, ReaderBackend, Writer, WriterBackend};

use crate::net::{Delivery, Fabric, Tap};

/// Bytes that may be in transit or unread before the writer waits.
const WINDOW_BYTES: usize = 64 * 1024;

/// The bytes that arrive at once on a link with a limited bandwidth.
const PACKET_BYTES: usize = 1_400;

/// One direction of a connection.
#[derive(Default)]
pub(crate) struct Pipe {
    /// The arrival time and bytes of each segment, in arrival order.
    segments: VecDeque<(Duration, Bytes)>,
    buffered: usize,
    /// The writer finished: no more bytes follow.
    fin: bool,
    /// The connection was reset.
    reset: bool,
    /// One end vanished without closing the connection: nothing is delivered any more.
    blackholed: bool,
    /// The remote end is reachable again but does not know this connection: the next segment causes
    /// a reset.
    half_open: bool,
    /// The reader has closed its end.
    reader_closed: bool,
    /// The link is down: in-flight segments are held.
    held: bool,
    /// The reverse link is down: the reader's ACKs do not reach the writer.
    acks_held: bool,
    /// Bytes that were read but whose ACK is held.
    unacked: usize,
    last_arrival: Duration,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()]
            .into_iter()
            .flatten()
        {
            waker.wake();
        }
    }

    /// Adds a segment that arrives at `at`, ahead of those that arrive later.
    fn push(&mut self, at: Duration, segment: Bytes) {
        self.buffered += segment.len();
        let place = self.segments.partition_point(|(other, _)| *other <= at);
        self.segments.insert(place, (at, segment));
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// A direction shared by its two ends.
#[derive(Clone, Default)]
pub(crate) struct SharedPipe(Arc<Lock<Pipe>>);

impl SharedPipe {
    fn lock(&self) -> MutexGuard<'_, Pipe> {
        self.0.lock()
    }

    /// Resets the connection.
    pub fn reset(&self) {
        let mut pipe = self.lock();
        pipe.reset = true;
        pipe.segments.clear();
        pipe.wake();
    }

    /// Whether bytes wait to be read.
    pub fn has_unread(&self) -> bool {
        !self.lock().segments.is_empty()
    }

    /// Closes the writing end: no more bytes follow.
    pub fn finish(&self) {
        let mut pipe = self.lock();
        pipe.fin = true;
        pipe.wake();
    }

    /// Closes the reading end: further writes fail.
    pub fn close_reader(&self) {
        let mut pipe = self.lock();
        pipe.reader_closed = true;
        pipe.wake();
    }

    /// Whether both ends are closed or the connection was reset.
    pub fn is_closed(&self) -> bool {
        let pipe = self.lock();
        pipe.reset
            || (pipe.fin && pipe.reader_closed)
            || (pipe.half_open && (pipe.fin || pipe.reader_closed))
    }

    /// Drops all further traffic: the remaining end sees silence rather than the end of the stream.
    pub fn blackhole(&self) {
        self.lock().blackholed = true;
    }

    /// Holds or releases the in-flight segments when the link goes down or up.
    pub fn hold(&self, held: bool) {
        let mut pipe = self.lock();
        pipe.held = held;
        pipe.wake();
    }

    /// Like [`SharedPipe::hold`], for the reverse link that carries the reader's ACKs.
    pub fn hold_acks(&self, held: bool) {
        let mut pipe = self.lock();
        pipe.acks_held = held;
        if !held {
            pipe.buffered -= std::mem::take(&mut pipe.unacked);
        }
        pipe.wake();
    }

    /// Whether the pipe is blackholed with unacknowledged bytes, which TCP keeps retransmitting.
    pub fn is_retransmitting(&self) -> bool {
        let pipe = self.lock();
        pipe.blackholed && pipe.buffered > 0
    }

    /// Makes a blackholed pipe half-open: the next send resets the connection.
    pub fn set_half_open(&self) {
        let mut pipe = self.lock();
        pipe.half_open = pipe.blackholed;
    }

    /// Resets a blackholed pipe, because the vanished end is reachable again.
    pub fn restore(&self) {
        if self.lock().blackholed {
            self.reset();
        }
    }
}

/// One endpoint of a connection. Dropped when both its reader and its writer are dropped.
pub(crate) struct End {
    pub fabric: Fabric,
    /// The machine that sends on `out`, and the machine that receives.
    pub direction: (u8, u8),
    pub out: SharedPipe,
    pub into: SharedPipe,
}

impl Drop for End {
    fn drop(&mut self) {
        let mut out = self.out.lock();
        if !out.blackholed || out.half_open {
            out.fin = true;
            out.wake();
        }
        drop(out);
        let mut into = self.into.lock();
        if !into.blackholed || into.half_open {
            into.reader_closed = true;
            into.wake();
        }
    }
}

/// Returns the two halves of `end`. `tap` splits the stream into messages, if per-message faults are
/// enabled.
pub(crate) fn split(end: Arc<End>, tap: Option<Box<Tap>>) -> (Reader, Writer) {
    let reader = SimReader {
        end: Arc::clone(&end),
        sleep: None,
    };
    let frames = VecDeque::new();
    (
        Reader::new(reader),
        Writer::new(SimWriter { end, tap, frames }),
    )
}

struct SimReader {
    end: Arc<End>,
    /// The arrival time of the next segment and its timer, while a read waits for it.
    sleep: Option<(Duration, LocalBoxFuture<'static, ()>)>,
}

struct SimWriter {
    end: Arc<End>,
    tap: Option<Box<Tap>>,
    /// Messages from `tap` that wait for room in the window.
    frames: VecDeque<(Bytes, Delivery)>,
}

impl SimReader {
    /// Waits for data, the end of the stream or a reset.
    fn poll_arrival(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let Self { end, sleep } = self;
        loop {
            let mut pipe = end.into.lock();
            if pipe.reset {
                return Poll::Ready(Err(NetError::Closed));
            }
            let now = end.fabric.now();
            let next = pipe
                .segments
                .front()
                .map(|(at, _)| *at)
                .filter(|_| !pipe.blackholed && !pipe.held);
            match next {
                Some(at) if at <= now => return Poll::Ready(Ok(())),
                None if pipe.fin && !pipe.blackholed && !pipe.held => {
                    return Poll::Ready(Ok(()));
                }
                _ => match &mut pipe.reader {
                    Some(reader) => reader.clone_from(cx.waker()),
                    none => *none = Some(cx.waker().clone()),
                },
            }
            drop(pipe);
            let Some(at) = next else { return Poll::Pending };
            if sleep.as_ref().is_none_or(|(until, _)| *until != at) {
                *sleep = Some((at, end.fabric.sleep(at - now)));
            }
            let (_, sleeping) = sleep.as_mut().expect("just created");
            match sleeping.as_mut().poll(cx) {
                Poll::Ready(()) => *sleep = None,
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

impl ReaderBackend for SimReader {
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let arrived = ready!(self.poll_arrival(cx));
        self.cancel();
        Poll::Ready(arrived)
    }

    fn cancel(&mut self) {
        self.sleep = None;
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        let spare = into.capacity() - into.len();
        assert!(spare > 0, "the read buffer has no spare capacity");
        ready!(self.poll_readable(cx))?;
        let limit = spare.min(self.end.fabric.chunk());
        let now = self.end.fabric.now();
        let mut pipe = self.end.into.lock();
        let mut taken = 0;
        while taken < limit {
            let Some((at, segment)) = pipe.segments.front_mut() else {
                break;
            };
            if *at > now {
                break;
            }
            let len = segment.len().min(limit - taken);
            into.put_slice(&segment.split_to(len));
            taken += len;
            if segment.is_empty() {
                pipe.segments.pop_front();
            }
        }
        if pipe.acks_held {
            pipe.unacked += taken;
            return Poll::Ready(Ok(taken));
        }
        pipe.buffered -= taken;
        if let Some(writer) = pipe.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(taken))
    }
}

impl SimWriter {
    /// Waits for room in the window; returns how many bytes fit.
    fn poll_room(&self, cx: &mut Context<'_>) -> Poll<Result<usize, NetError>> {
        let mut pipe = self.end.out.lock();
        // A send on a half-open connection must cause the reset, or reads would never fail.
        let is_unread = pipe.reader_closed && !pipe.acks_held && !pipe.half_open;
        if pipe.reset || pipe.fin || is_unread {
            return Poll::Ready(Err(NetError::Closed));
        }
        if pipe.buffered < WINDOW_BYTES {
            return Poll::Ready(Ok(WINDOW_BYTES - pipe.buffered));
        }
        pipe.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Sends `segment` with the given delivery outcome.
    fn send(&self, segment: Bytes, delivery: Delivery) {
        let (from, to) = self.end.direction;
        if delivery == Delivery::Reset || self.end.out.lock().half_open {
            self.end.out.reset();
            self.end.into.reset();
            return;
        }
        let arrival = self.end.fabric.now() + self.end.fabric.delay(from, to);
        let mut segment = self.end.fabric.garble(from, to, segment);
        let bytes_per_s = self.end.fabric.bytes_per_s(from, to);
        let mut pipe = self.end.out.lock();
        let at = match delivery {
            Delivery::Normal if bytes_per_s > 0 => {
                while !segment.is_empty() {
                    let packet = segment.split_to(segment.len().min(PACKET_BYTES));
                    let time = Duration::from_micros(1_000_000 * packet.len() as u64 / bytes_per_s);
                    let at = pipe.last_arrival.max(arrival) + time;
                    pipe.last_arrival = at;
                    pipe.push(at, packet);
                }
                return;
            }
            Delivery::Lost | Delivery::Reset => return,
            Delivery::Normal | Delivery::Duplicated => pipe.last_arrival.max(arrival),
            // The delays of consecutive late segments overlap rather than add up.
            Delivery::Delayed(by) => pipe.last_arrival.max(arrival + by),
            Delivery::Reordered(by) => return pipe.push(arrival + by, segment),
        };
        pipe.last_arrival = at;
        if delivery == Delivery::Duplicated {
            pipe.push(at, segment.clone());
        }
        pipe.push(at, segment);
    }
}

impl WriterBackend for SimWriter {
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        parts: &mut Vec<Bytes>,
    ) -> Poll<Result<(), NetError>> {
        if let Some(tap) = &mut self.tap {
            self.frames.extend(tap.take(self.end.direction, parts));
        }
        while !self.frames.is_empty() {
            ready!(self.poll_room(cx))?;
            let (frame, delivery) = self.frames.pop_front().expect("it is not empty");
            self.send(frame, delivery);
        }
        for part in &mut *parts {
            while !part.is_empty() {
                let room = ready!(self.poll_room(cx))?;
                self.send(part.split_to(part.len().min(room)), Delivery::Normal);
            }
        }
        parts.clear();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(&mut self, _: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let mut pipe = self.end.out.lock();
        if pipe.reset {
            return Poll::Ready(Err(NetError::Closed));
        }
        pipe.fin = true;
        pipe.wake();
        Poll::Ready(Ok(()))
    }
}
