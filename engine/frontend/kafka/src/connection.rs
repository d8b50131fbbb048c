//! A client connection: reads request frames and writes responses in request order.
//!
//! ```text
//!  socket -> frame -> dispatch -> pending responses (in order) -> socket
//! ```
//! Only Produce requests are pipelined: the connection reads the next request before the response
//! is ready, so that its batches share an fsync. Any other request starts after all earlier
//! responses have been sent, and completes before the next request starts. So requests take effect
//! in order, a response never waits for a later request, and a connection holds at most one large
//! response.
//!
//! Memory grows with the bytes received, never with a frame's declared length; `arriving` bounds it
//! across all connections. The broker closes a connection whose client sends a frame too slowly or
//! does not read its responses.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Accepted, Broker, Next, PartialRequest, Throttle};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Listener;
use highwater_protocol_kafka::message::{ApiKey, FRAME_LEN_BYTES, frame_len};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{NetError, Reader, Writer};
use highwater_sasl::Mechanism;
use highwater_types::plant;

use crate::KafkaFrontend;
use crate::client::{Caller, ClientSoftware};
use crate::dispatch::{Reply, dispatch};
use crate::metrics::{CoreCounters, api_key};
use crate::response_stream::{ResponseStream, write_parts, write_stream};
use crate::sasl::{Exchange, has_key};
use crate::throttles::Throttles;

/// Maximum number of pending Produce responses. At this limit the connection stops reading.
const PENDING_RESPONSES_MAX: usize = 64;

/// Minimum buffer space for one read: enough for many small requests, or the start of a large one.
const READ_BYTES_MIN: usize = 16 << 10;

/// Maximum buffer space reserved before a frame's first byte arrives. Below this limit, the length
/// of the previous frame is reserved.
const READ_BYTES_MAX: usize = 1 << 20;

/// Timeout for sending a response while memory is scarce. Otherwise `connections.max.idle.ms`
/// applies: the link may be slow, and many consumers read nothing while they process records.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The connection yields to other tasks on the core after this many consecutive requests and
/// responses.
const STEPS_MAX: u32 = 16;

type Pending = Pin<Box<dyn Future<Output = Reply>>>;

enum QueuedResponse {
    Ready(Vec<Bytes>),
    Streamed(Box<dyn ResponseStream>),
    Waiting(Pending),
}

/// The API key of a request, and when the connection began to handle it.
type Received = (i16, Duration);

/// Serves one connection until either side closes it.
pub(crate) async fn serve(
    (frontend, counters): (Arc<KafkaFrontend>, Arc<CoreCounters>),
    reader: Reader,
    writer: Writer,
    accepted: Accepted,
) {
    let Accepted {
        peer,
        listener,
        certificate_user,
    } = accepted;
    let identity = if listener.security.has_sasl() {
        // Replaced by the login, before which only ApiVersions is dispatched.
        Identity::new(Identity::ANONYMOUS, peer.ip())
    } else {
        let user = certificate_user.as_deref().unwrap_or(Identity::ANONYMOUS);
        frontend
            .security
            .identity(user, peer.ip())
            .via(listener.as_ref().into())
    };
    let caller = Caller {
        allowed: Default::default(),
        peer,
        listener: Arc::clone(&listener.name),
        identity,
        login_end: None,
        software: ClientSoftware::default(),
        throttles: Throttles::default(),
        counters,
    };
    let connection = Connection {
        frontend,
        reader,
        writer,
        listener,
        caller,
        mechanism: None,
        input: Input::default(),
        responses: VecDeque::new(),
    };
    connection.run().await;
}

struct Connection {
    frontend: Arc<KafkaFrontend>,
    reader: Reader,
    writer: Writer,
    listener: Arc<Listener>,
    caller: Caller,
    /// The mechanism of the SASL login; `None` on other listeners.
    mechanism: Option<Mechanism>,
    input: Input,
    responses: VecDeque<(QueuedResponse, Received)>,
}

/// Received bytes that have not been consumed as a frame yet.
#[derive(Default)]
struct Input {
    bytes: BytesMut,
    /// The length of the last complete frame, including its length prefix. The next frame is likely
    /// the same size: a buffer of that size receives it in one read and holds nothing else, so
    /// large batches are not copied.
    last_frame_len: usize,
    /// Tracks a partially received frame, once the connection has had to wait for the rest of it.
    arrival: Option<PartialRequest>,
}

/// The connection must be closed, without an error response.
struct Closed;

impl Connection {
    async fn run(mut self) {
        let mut steps = 0_u32;
        let is_admitted = !self.listener.security.has_sasl() || self.log_in(None).await.is_ok();
        while is_admitted && self.step().await.is_ok() {
            // Buffered requests never block, so yield explicitly: a client that pipelines many
            // requests must not monopolize the core.
            steps = steps.wrapping_add(1);
            if steps.is_multiple_of(STEPS_MAX) {
                self.frontend.broker.runtime().yield_to_io().await;
            }
        }
        // Read as a length prefix, the start of TLS or MQTT is over 256 MiB, so it is never
        // consumed.
        if self.input.last_frame_len == 0 {
            self.frontend
                .log_other_protocol(self.caller.peer, &self.input.bytes);
        }
        // Batches may have been appended although their responses were not sent. The producer sees
        // the disconnect and retries.
        let _ = self.writer.shutdown().await;
    }

    /// Runs a SASL exchange: see [`Exchange::run`].
    async fn log_in(&mut self, renewal: Option<(Mechanism, Bytes)>) -> Result<(), Closed> {
        assert!(self.responses.is_empty(), "earlier responses were sent");
        let exchange = Exchange {
            frontend: &self.frontend,
            listener: &self.listener,
            caller: &mut self.caller,
            reader: &mut self.reader,
            writer: &mut self.writer,
            input: &mut self.input.bytes,
        };
        self.mechanism = Some(Box::pin(exchange.run(renewal)).await.ok_or(Closed)?);
        if self.input.bytes.is_empty() {
            // The buffer held a password.
            self.input.bytes = BytesMut::new();
        }
        Ok(())
    }

    /// Sends the responses that are ready, then waits for the next response or request frame.
    async fn step(&mut self) -> Result<(), Closed> {
        self.send_ready().await?;
        if !self.mute_time().is_zero() {
            Box::pin(self.stay_muted()).await?;
        }
        let room = self.responses.len() < PENDING_RESPONSES_MAX;
        let waiting = match self.responses.front_mut() {
            Some((QueuedResponse::Waiting(pending), _)) => Some(pending),
            Some(_) => {
                unreachable!("ready responses at the front were sent")
            }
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
            return self.handle_frame(frame).await;
        };
        if !room {
            let reply = pending.await;
            return self.complete_front(reply);
        }
        // The client is waiting for a response, so the connection does not count as idle.
        let idle = idle.max(SEND_TIMEOUT);
        let frame = next_frame(
            &self.frontend.broker,
            &mut self.reader,
            &mut self.input,
            idle,
        );
        match select_biased(pending, frame).await {
            Either::First(reply) => self.complete_front(reply),
            Either::Second(frame) => {
                let frame = frame?;
                if !has_key(&frame, ApiKey::Produce) {
                    self.send_all().await?;
                }
                self.handle_frame(frame).await
            }
        }
    }

    fn mute_time(&self) -> Duration {
        self.caller.throttles.mute_time(&self.frontend.quotas)
    }

    /// Sends responses but handles no request until the throttle time has passed. That time counts
    /// as idle.
    async fn stay_muted(&mut self) -> Result<(), Closed> {
        let broker = Arc::clone(&self.frontend.broker);
        let (runtime, idle_ms) = (broker.runtime(), broker.settings().connections_max_idle_ms);
        let deadline = runtime.mono() + Duration::from_millis(idle_ms);
        while runtime.mono() < deadline {
            let pause = self.mute_time().min(Throttle::RECHECK_INTERVAL);
            if pause.is_zero() {
                return Ok(());
            }
            if let Some((QueuedResponse::Waiting(pending), _)) = self.responses.front_mut() {
                if let Some(reply) = timeout(runtime, pause, pending).await {
                    self.complete_front(reply)?;
                    self.send_ready().await?;
                }
            } else if self.input.bytes.is_empty() {
                // Only to notice a disconnect. Requests that precede one are still handled: with
                // acks=0 the producer takes them as delivered.
                let read = self.input.read(&mut self.reader, 1);
                if let Some(Ok(0) | Err(_)) = timeout(runtime, pause, read).await {
                    return Err(Closed);
                }
            } else {
                runtime.sleep(pause).await;
            }
        }
        Err(Closed)
    }

    /// Waits for every outstanding response and sends it.
    async fn send_all(&mut self) -> Result<(), Closed> {
        while let Some((front, _)) = self.responses.front_mut() {
            if let QueuedResponse::Waiting(pending) = front {
                let reply = pending.await;
                self.complete_front(reply)?;
            }
            self.send_ready().await?;
        }
        Ok(())
    }

    /// Dispatches a request frame and queues its response.
    async fn handle_frame(&mut self, frame: Bytes) -> Result<(), Closed> {
        if let Some((mechanism, end)) = self.mechanism.zip(self.caller.login_end) {
            if has_key(&frame, ApiKey::SaslHandshake) {
                return self.log_in(Some((mechanism, frame))).await;
            }
            plant!(LoginNeverExpires => let end = std::time::Duration::MAX);
            if self.frontend.broker.runtime().mono() >= end {
                let why = format_args!("its session expired before it logged in again (KIP-368)");
                self.frontend.security.log_failure(
                    self.listener.as_ref().into(),
                    self.caller.peer,
                    why,
                );
                // Earlier requests were accepted, and their batches are appended.
                return self.send_all().await.and(Err(Closed));
            }
        }
        self.caller.counters.count_request(&frame);
        let received = (api_key(&frame), self.frontend.broker.runtime().mono());
        let is_fetch = has_key(&frame, ApiKey::Fetch);
        let reply = dispatch(&self.frontend, &mut self.caller, frame);
        let reply = if is_fetch {
            // A fetch may wait for the client's full `max_wait_ms`. Cancel it if the client
            // disconnects.
            match select_biased(reply, self.input.wait_for_disconnect(&mut self.reader)).await {
                Either::First(reply) => reply,
                Either::Second(()) => return Err(Closed),
            }
        } else {
            reply.await
        };
        if let Some(response) = self.to_queued(reply, received)? {
            self.responses.push_back((response, received));
        }
        Ok(())
    }

    /// Counts the error of `reply`, and returns what to queue for it.
    fn to_queued(
        &self,
        reply: Reply,
        (key, _): Received,
    ) -> Result<Option<QueuedResponse>, Closed> {
        match reply {
            Reply::Now(parts, error) => {
                self.caller.counters.count_error(key, error);
                Ok(Some(QueuedResponse::Ready(parts)))
            }
            Reply::Streamed(stream, error) => {
                self.caller.counters.count_error(key, error);
                Ok(Some(QueuedResponse::Streamed(stream)))
            }
            Reply::Later(pending) => Ok(Some(QueuedResponse::Waiting(pending))),
            Reply::NoResponse => Ok(None),
            Reply::Close => Err(Closed),
        }
    }

    /// Replaces the pending response at the front of the queue with `reply`.
    fn complete_front(&mut self, reply: Reply) -> Result<(), Closed> {
        let (_, received) = self.responses.front().expect("a response is pending");
        match self.to_queued(reply, *received)? {
            Some(response) => self.responses[0].0 = response,
            None => drop(self.responses.pop_front()),
        }
        Ok(())
    }

    /// Sends all ready responses at the front of the queue, small ones in one write.
    async fn send_ready(&mut self) -> Result<(), Closed> {
        let (broker, counters) = (&self.frontend.broker, &*self.caller.counters);
        let runtime = broker.runtime();
        let (mut parts, mut stream, mut now) = (Vec::new(), None, None);
        let is_ready = |(it, _): &mut (_, _)| !matches!(it, QueuedResponse::Waiting(_));
        while let Some((response, (key, began))) = self.responses.pop_front_if(is_ready) {
            let now = now.get_or_insert_with(|| runtime.mono());
            counters.observe_latency(key, now.saturating_sub(began));
            assert!(stream.is_none(), "a Fetch request is not pipelined");
            match response {
                QueuedResponse::Ready(ready) => parts.extend(ready),
                QueuedResponse::Streamed(streamed) => stream = Some(streamed),
                QueuedResponse::Waiting(_) => unreachable!("the front was just checked"),
            }
        }
        let streamed_len = stream.as_ref().map_or(0, |stream| stream.frame_len());
        let len = parts.iter().map(Bytes::len).sum::<usize>() + streamed_len;
        if len == 0 {
            return Ok(());
        }
        let _held = broker.response_memory().hold(len);
        let writer = &mut self.writer;
        let sent = async move {
            if !parts.is_empty() {
                write_parts(runtime, writer, parts).await?;
            }
            match stream {
                Some(stream) => Box::pin(write_stream(runtime, writer, stream, counters)).await,
                None => Ok(()),
            }
        };
        let expired = async {
            let began = runtime.mono();
            loop {
                runtime.sleep(SEND_TIMEOUT).await;
                let idle = Duration::from_millis(broker.settings().connections_max_idle_ms);
                if runtime.mono() - began >= idle || broker.response_memory().is_scarce() {
                    break;
                }
            }
        };
        match select_biased(sent, expired).await {
            Either::First(Ok(())) => Ok(()),
            Either::First(Err(_)) | Either::Second(()) => Err(Closed),
        }
    }
}

/// Reads until `input` starts with a complete frame, then removes and returns that frame. Cancel
/// safe: received bytes stay in `input`.
async fn next_frame(
    broker: &Broker,
    reader: &mut Reader,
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
            let arrival = input
                .arrival
                .get_or_insert_with(|| PartialRequest::begin(now));
            match arrival.next(broker.request_memory(), now, arrived, needed) {
                Next::Read(limit) => limit,
                Next::Pause(pause) => {
                    broker.runtime().sleep(pause).await;
                    continue;
                }
                Next::Close => return Err(Closed),
            }
        };
        match timeout(broker.runtime(), limit, input.read(reader, needed)).await {
            Some(Ok(count)) if count > 0 => {}
            None if arrived > 0 => {}
            Some(_) | None => return Err(Closed),
        }
    }
}

impl Input {
    /// Removes the first `len` bytes and returns them without the frame's length prefix.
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

    /// Completes when the client closes the connection. Buffers any bytes that arrive meanwhile;
    /// after [`READ_BYTES_MIN`] bytes it stops reading and never completes.
    async fn wait_for_disconnect(&mut self, reader: &mut Reader) {
        while self.bytes.len() < READ_BYTES_MIN {
            let more = self.bytes.len() + 1;
            if !matches!(self.read(reader, more).await, Ok(count) if count > 0) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Reads once. Reserves space for the missing bytes, but never more than the bytes received so
    /// far or the size of the last frame, so that a declared length alone allocates nothing.
    async fn read(&mut self, reader: &mut Reader, needed: usize) -> Result<usize, NetError> {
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
