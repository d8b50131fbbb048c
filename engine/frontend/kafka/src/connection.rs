//! One connection: frames in, answers out, in the order of the requests.
//!
//! ```text
//!  socket -> frame -> dispatch -> waiting answers (in order) -> socket
//! ```
//! Only a Produce lets the connection read the next request before its answer is ready: batches of
//! one connection then share a sync. Any other request starts after all earlier answers were sent,
//! and ends before the next request starts. So a client sees its requests take effect in their
//! order, an answer never waits for a later request, and one connection holds one large answer at
//! most. Memory grows with the bytes that arrived, never with a claimed length; `arriving` bounds it
//! for all connections together. The broker closes a connection whose client is too slow with a
//! frame, or does not read its answers.

use std::collections::VecDeque;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Arrival, Broker, Next};
use highwater_protocol_kafka::message::{FRAME_LEN_BYTES, frame_len};
use highwater_runtime::task::{Either, first, let_others_run, within};
use highwater_runtime::{NetError, Reader, Runtime, Writer};

use crate::KafkaFrontend;
use crate::dispatch::{Reply, dispatch};

/// How many Produce answers may wait before the connection reads no further frame.
const WAITING_MAX: usize = 64;

/// The smallest room for one read: many small requests, or the start of a large one.
const READ_BYTES_MIN: usize = 16 << 10;

/// The largest room that is reserved before a frame's first byte arrives. It follows the length of
/// the last frame.
const READ_BYTES_MAX: usize = 1 << 20;

/// How long an answer may take to be sent.
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);

/// After so many requests and answers in a row the other tasks of the core have their turn.
const STEPS_MAX: u32 = 16;

/// The first bytes of a Produce: API key 0.
const PRODUCE: [u8; 2] = [0, 0];

/// The first bytes of a Fetch: API key 1.
const FETCH: [u8; 2] = [0, 1];

type Pending = Pin<Box<dyn Future<Output = Reply>>>;

enum Answer {
    Ready(Vec<Bytes>),
    Waiting(Pending),
}

/// Serves one connection until either side closes it.
pub(crate) async fn serve<R: Runtime, I: Reader, O: Writer>(
    frontend: Arc<KafkaFrontend<R>>,
    reader: I,
    writer: O,
    peer: SocketAddr,
) {
    let connection = Connection {
        frontend,
        reader,
        writer,
        peer,
        input: Input::default(),
        answers: VecDeque::new(),
    };
    connection.run().await;
}

struct Connection<R: Runtime, I: Reader, O: Writer> {
    frontend: Arc<KafkaFrontend<R>>,
    reader: I,
    writer: O,
    peer: SocketAddr,
    input: Input,
    answers: VecDeque<Answer>,
}

/// Bytes that have arrived and are not yet taken as a frame.
#[derive(Default)]
struct Input {
    bytes: BytesMut,
    /// The length of the last whole frame, with its length prefix. The next frame is likely to be
    /// as long: a buffer of that size receives it in one read and holds nothing else, so that large
    /// batches are not copied.
    last_frame_len: usize,
    /// The frame that has begun to arrive, once the connection has waited for the rest of it.
    arrival: Option<Arrival>,
}

/// The connection must be closed. The client is not told why.
struct Closed;

impl<R: Runtime, I: Reader, O: Writer> Connection<R, I, O> {
    async fn run(mut self) {
        let mut steps = 0_u32;
        while self.step().await.is_ok() {
            // Requests that have arrived already wait for nothing. A client that sends many at once
            // must not keep the core for itself.
            steps = steps.wrapping_add(1);
            if steps.is_multiple_of(STEPS_MAX) {
                let_others_run().await;
            }
        }
        // Batches may be in the log though their answers were not sent: the producer sees a broken
        // connection and retries.
        let _ = self.writer.shutdown().await;
    }

    /// Sends the answers that are ready, then waits for the next answer or the next frame.
    async fn step(&mut self) -> Result<(), Closed> {
        self.send_ready().await?;
        let room = self.answers.len() < WAITING_MAX;
        let waiting = match self.answers.front_mut() {
            Some(Answer::Waiting(pending)) => Some(pending),
            Some(Answer::Ready(_)) => unreachable!("ready answers at the front were sent"),
            None => None,
        };
        let idle = Duration::from_millis(self.frontend.broker.settings().connections_max_idle_ms);
        let Some(pending) = waiting else {
            let frame = next_frame(
                &self.frontend.broker,
                &mut self.reader,
                &mut self.input,
                idle,
            )
            .await?;
            return self.take(frame).await;
        };
        if !room {
            let reply = pending.await;
            return self.settle(reply);
        }
        // The client waits, too: it does not count as idle.
        let idle = idle.max(PROGRESS_LIMIT);
        let frame = next_frame(
            &self.frontend.broker,
            &mut self.reader,
            &mut self.input,
            idle,
        );
        match first(pending, frame).await {
            Either::First(reply) => self.settle(reply),
            Either::Second(frame) => {
                let frame = frame?;
                if !frame.starts_with(&PRODUCE) {
                    self.send_all().await?;
                }
                self.take(frame).await
            }
        }
    }

    /// Waits for every outstanding answer and sends it.
    async fn send_all(&mut self) -> Result<(), Closed> {
        while let Some(front) = self.answers.front_mut() {
            if let Answer::Waiting(pending) = front {
                let reply = pending.await;
                self.settle(reply)?;
            }
            self.send_ready().await?;
        }
        Ok(())
    }

    /// Hands a frame to its handler.
    async fn take(&mut self, frame: Bytes) -> Result<(), Closed> {
        let is_fetch = frame.starts_with(&FETCH);
        let reply = dispatch(&self.frontend, self.peer, frame);
        let reply = if is_fetch {
            // A fetch may wait as long as the client asked for. If the client disconnects, the wait
            // ends.
            match first(reply, self.input.gone(&mut self.reader)).await {
                Either::First(reply) => reply,
                Either::Second(()) => return Err(Closed),
            }
        } else {
            reply.await
        };
        match reply {
            Reply::Now(parts) => self.answers.push_back(Answer::Ready(parts)),
            Reply::Later(pending) => self.answers.push_back(Answer::Waiting(pending)),
            Reply::Silent => {}
            Reply::Close => return Err(Closed),
        }
        Ok(())
    }

    /// Puts `reply` in the place of the waiting answer at the front.
    fn settle(&mut self, reply: Reply) -> Result<(), Closed> {
        let front = self.answers.front_mut().expect("an answer was waited for");
        match reply {
            Reply::Now(parts) => *front = Answer::Ready(parts),
            Reply::Later(pending) => *front = Answer::Waiting(pending),
            Reply::Silent => {
                self.answers.pop_front();
            }
            Reply::Close => return Err(Closed),
        }
        Ok(())
    }

    /// Sends every ready answer at the front in one write.
    async fn send_ready(&mut self) -> Result<(), Closed> {
        let mut parts = Vec::new();
        while let Some(Answer::Ready(_)) = self.answers.front() {
            let Some(Answer::Ready(ready)) = self.answers.pop_front() else {
                unreachable!("the front was just seen")
            };
            parts.extend(ready);
        }
        if parts.is_empty() {
            return Ok(());
        }
        let _held = self
            .frontend
            .broker
            .response_memory()
            .hold(parts.iter().map(Bytes::len).sum());
        let runtime = self.frontend.broker.runtime();
        match within(runtime, PROGRESS_LIMIT, self.writer.write_all(&mut parts)).await {
            Some(Ok(())) => Ok(()),
            Some(Err(_)) | None => Err(Closed),
        }
    }
}

/// Reads until `input` starts with a whole frame and takes it off. Dropping the future loses
/// nothing: what arrived stays in `input`.
async fn next_frame<R: Runtime>(
    broker: &Broker<R>,
    reader: &mut impl Reader,
    input: &mut Input,
    idle: Duration,
) -> Result<Bytes, Closed> {
    let mut needed = FRAME_LEN_BYTES;
    loop {
        if let Some(prefix) = input.bytes.first_chunk::<FRAME_LEN_BYTES>() {
            let max = usize::try_from(broker.settings().request_bytes_max).unwrap_or(usize::MAX);
            let len = frame_len(*prefix, max).map_err(|_| Closed)?;
            needed = FRAME_LEN_BYTES + len;
            if input.bytes.len() >= needed {
                return Ok(input.take_frame(needed));
            }
        }
        let arrived = input.bytes.len();
        let limit = if arrived == 0 {
            idle
        } else {
            let now = broker.runtime().mono();
            let arrival = input.arrival.get_or_insert_with(|| Arrival::begin(now));
            match arrival.next(broker.request_memory(), now, arrived, needed) {
                Next::Read(limit) => limit,
                Next::Pause(pause) => {
                    broker.runtime().sleep(pause).await;
                    continue;
                }
                Next::Close => return Err(Closed),
            }
        };
        match within(broker.runtime(), limit, input.read(reader, needed)).await {
            Some(Ok(count)) if count > 0 => {}
            None if arrived > 0 => {}
            Some(_) | None => return Err(Closed),
        }
    }
}

impl Input {
    /// Takes the first `len` bytes off, without the length in front of the frame.
    fn take_frame(&mut self, len: usize) -> Bytes {
        self.last_frame_len = len;
        self.arrival = None;
        let mut frame = self.bytes.split_to(len).freeze();
        if self.bytes.is_empty() {
            // An idle connection keeps no buffer.
            self.bytes = BytesMut::new();
        }
        frame.split_off(FRAME_LEN_BYTES)
    }

    /// Ends when the client has closed the connection. Keeps what arrives meanwhile; after
    /// [`READ_BYTES_MIN`] bytes it reads no further and never ends.
    async fn gone(&mut self, reader: &mut impl Reader) {
        while self.bytes.len() < READ_BYTES_MIN {
            let more = self.bytes.len() + 1;
            if !matches!(self.read(reader, more).await, Ok(count) if count > 0) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads once. Makes room for the missing bytes, but never for more than have arrived so far or
    /// came in the last frame: a claimed length alone takes no memory.
    async fn read(&mut self, reader: &mut impl Reader, needed: usize) -> Result<usize, NetError> {
        reader.readable().await?;
        let missing = needed.saturating_sub(self.bytes.len());
        let hint = self.last_frame_len.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
        let room = missing.min(self.bytes.len()).max(hint);
        if self.bytes.capacity() - self.bytes.len() < room.min(missing.max(1)) {
            self.bytes.reserve(room);
        }
        reader.read(&mut self.bytes).await
    }
}
