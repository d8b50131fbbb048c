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
//! The broker closes a connection whose client sends a frame too slowly or does not read its
//! responses, or whose memory is reclaimed. That cancels the request that is being handled.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::{
    Accepted, ClientConnection, QuotaClient, ServeSwitched, StateQuota, Switched, Throttle,
};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Listener;
use highwater_protocol_admin::ADMIN_API_KEY;
use highwater_protocol_kafka::message::{ApiKey, Request, RequestHeader, decode_request};
use highwater_runtime::task::{Either, select_biased, timeout, yield_now};
use highwater_runtime::{Reader, Writer, interval};
use highwater_sasl::Mechanism;
use highwater_types::{Knob, plant};

use crate::KafkaFrontend;
use crate::client::{Caller, ClientSoftware, listed_client_id};
use crate::connection_memory::ConnectionMemory;
use crate::deadline::TIMEOUT_MAX;
use crate::dispatch::{Reply, dispatch};
use crate::input::{Closed, Input, next_frame};
use crate::large_requests;
use crate::metrics::{CoreCounters, api_key};
use crate::response_stream::{ResponseStream, write_parts, write_stream};
use crate::sasl::{Exchange, has_key};
use crate::throttles::{await_repayment, quota_wait_max};

/// Maximum number of pending Produce responses. At this limit the connection stops reading.
const PENDING_RESPONSES_MAX: Knob<usize> = Knob::new("kafka.pending.responses", 64);

/// The minimum idle time of a connection whose client waits for a response.
const WAITING_IDLE_MIN: Duration = Duration::from_secs(60);

/// How often a blocked write tells its memory pool that the client is still reading.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The connection yields to other tasks on the core after this many consecutive requests and
/// responses.
const STEPS_MAX: u32 = 16;
/// How long a connection that the broker closes may take to deliver its last response.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a request waits while its principal has too many unread responses. After that it is
/// handled, so that a few stalled clients do not block all others with the same login.
const RESPONSE_MEMORY_WAIT: Duration = Duration::from_secs(2);

/// The requests that never wait for that, because applications and group memberships depend on them.
const URGENT_APIS: [ApiKey; 10] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::Heartbeat,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::OffsetCommit,
    ApiKey::EndTxn,
    ApiKey::ApiVersions,
];

type Pending = Pin<Box<dyn Future<Output = Reply>>>;

enum QueuedResponse {
    Ready(Vec<Bytes>),
    Streamed(Box<dyn ResponseStream>),
    Waiting(Pending),
}

/// The API key of a request, when the connection began to handle it, and the bytes that are counted
/// for it while it is queued.
type Received = (i16, Duration, usize);

/// Serves one connection until either side closes it.
pub(crate) async fn serve(
    (frontend, counters, serve_mqtt): (Arc<KafkaFrontend>, Arc<CoreCounters>, ServeSwitched),
    reader: Reader,
    writer: Writer,
    accepted: Accepted,
    entry: Arc<ClientConnection>,
) {
    let Accepted {
        peer,
        listener,
        certificate_user,
        certificate,
    } = accepted;
    let identity = if listener.security.has_sasl() {
        // Replaced by the login, before which only ApiVersions is dispatched.
        Identity::new(Identity::ANONYMOUS, peer.ip())
    } else {
        let user = certificate_user.as_deref().unwrap_or(Identity::ANONYMOUS);
        frontend
            .security
            .log_in_without_sasl(listener.as_ref().into(), peer, user)
    };
    let caller = Caller {
        memory: ConnectionMemory::new(&frontend.broker, identity.owner(), Waker::noop()),
        allowed: Default::default(),
        peer,
        listener: Arc::clone(&listener.name),
        identity,
        login_end: None,
        software: ClientSoftware::default(),
        throttles: Rc::default(),
        share_sessions: Default::default(),
        counters,
    };
    let connection = Connection {
        frontend,
        reader,
        writer,
        listener,
        caller,
        entry,
        has_client_id: false,
        mechanism: None,
        input: Input::default(),
        responses: VecDeque::new(),
        is_switched: false,
    };
    if let Some(mut switched) = connection.run().await {
        switched.accepted.certificate = certificate;
        serve_mqtt(*switched).await;
    }
}

/// Awaits the `reply` to a ShareFetch request. Its first poll applies the acknowledgements. After
/// that a disconnect takes precedence, because an acquisition would count as a delivery.
async fn share_fetch_while_connected(
    reply: impl Future<Output = Reply>,
    input: &mut Input,
    reader: &mut Reader,
) -> Result<Reply, Closed> {
    let disconnected = async {
        yield_now().await;
        input.wait_for_disconnect(reader).await;
    };
    match select_biased(disconnected, reply).await {
        Either::First(()) => Err(Closed),
        Either::Second(reply) => Ok(reply),
    }
}

struct Connection {
    frontend: Arc<KafkaFrontend>,
    reader: Reader,
    writer: Writer,
    listener: Arc<Listener>,
    caller: Caller,
    /// The entry in the registry of connections.
    entry: Arc<ClientConnection>,
    has_client_id: bool,
    /// The mechanism of the SASL login; `None` on other listeners.
    mechanism: Option<Mechanism>,
    input: Input,
    responses: VecDeque<(QueuedResponse, Received)>,
    /// Whether the client was told that it can continue with MQTT.
    is_switched: bool,
}

impl Connection {
    async fn run(mut self) -> Option<Box<Switched>> {
        if !self.listener.security.has_sasl() || self.log_in(None).await.is_ok() {
            self.serve_requests().await;
        }
        if self.is_switched {
            return Some(Box::new(Switched {
                reader: self.reader,
                writer: self.writer,
                accepted: Accepted {
                    peer: self.caller.peer,
                    listener: self.listener,
                    certificate_user: None,
                    certificate: None,
                },
                entry: self.entry,
                identity: self.caller.identity,
                login_end: self.caller.login_end,
            }));
        }
        // Read as a length prefix, the start of TLS or MQTT is over 256 MiB, so it is never
        // consumed.
        if !self.input.bytes.has_had_frame() {
            self.frontend
                .log_other_protocol(self.caller.peer, &self.input.bytes);
        }
        // Batches may have been appended although their responses were not sent. The producer sees
        // the disconnect and retries.
        // The shutdown of a TLS connection can block, so the memory is freed first.
        drop((self.input, self.responses, self.caller));
        if self.entry.close_reason().is_none() {
            self.entry.set_cancellable(true);
            let _ = self.writer.shutdown().await;
        }
        None
    }

    /// Serves requests until the connection must be closed.
    async fn serve_requests(&mut self) {
        let frontend = Arc::clone(&self.frontend);
        let (broker, runtime) = (&frontend.broker, frontend.broker.runtime());
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        self.caller.memory = ConnectionMemory::new(broker, self.caller.identity.owner(), &waker);
        let holder = Arc::clone(&self.caller.memory.holder);
        let throttles = Rc::clone(&self.caller.throttles);
        let mut served = pin!(async {
            let mut steps = 0_u32;
            while self.step().await.is_ok() && !holder.is_reclaimed() {
                // Buffered requests never block, so yield explicitly: a client that pipelines many
                // requests must not monopolize the core.
                steps = steps.wrapping_add(1);
                if steps.is_multiple_of(STEPS_MAX) {
                    runtime.yield_to_io().await;
                }
            }
        });
        poll_fn(|context| {
            if holder.is_reclaimed() {
                return Poll::Ready(());
            }
            let polled = throttles
                .time
                .measure(runtime, || served.as_mut().poll(context));
            // Frees the memory before another connection of this core can allocate.
            if holder.is_reclaimed() {
                Poll::Ready(())
            } else {
                polled
            }
        })
        .await;
        throttles.time.record(&frontend);
    }

    /// Runs a SASL exchange: see [`Exchange::run`].
    async fn log_in(&mut self, renewal: Option<(Mechanism, Bytes)>) -> Result<(), Closed> {
        assert!(self.responses.is_empty(), "earlier responses were sent");
        let exchange = Exchange {
            frontend: &self.frontend,
            listener: &self.listener,
            entry: &self.entry,
            caller: &mut self.caller,
            reader: &mut self.reader,
            writer: &mut self.writer,
            input: &mut self.input.bytes,
        };
        self.mechanism = Some(Box::pin(exchange.run(renewal)).await.ok_or(Closed)?);
        // The buffer held a password.
        self.input.bytes.shrink();
        Ok(())
    }

    /// Sends the responses that are ready, then waits for the next response or request frame.
    async fn step(&mut self) -> Result<(), Closed> {
        poll_fn(|context| Poll::Ready(self.complete_following(context))).await?;
        self.send_ready().await?;
        if !self.mute_time().is_zero() {
            Box::pin(self.stay_muted()).await?;
        }
        let room = self.responses.len() < PENDING_RESPONSES_MAX.get();
        let waiting = match self.responses.front_mut() {
            Some((QueuedResponse::Waiting(pending), _)) => Some(pending),
            Some(_) => {
                unreachable!("ready responses at the front were sent")
            }
            None => None,
        };
        let idle = Duration::from_millis(self.frontend.broker.settings().connections_max_idle_ms);
        self.input.is_pipelining = waiting.is_some();
        let Some(pending) = waiting else {
            let frame = next_frame(
                &self.frontend.broker,
                &self.caller.memory,
                &mut self.reader,
                &mut self.input,
                idle,
            )
            .await?;
            return self.handle_frame(frame).await;
        };
        if !(room && self.caller.memory.may_pipeline()) {
            let reply = pending.await;
            return self.complete_front(reply);
        }
        // The client is waiting for a response, so the connection does not count as idle.
        let idle = idle.max(WAITING_IDLE_MIN);
        let frame = next_frame(
            &self.frontend.broker,
            &self.caller.memory,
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
                let read = self.input.read_ahead(&mut self.reader);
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
        if self.entry.close_reason().is_some() {
            return Err(Closed);
        }
        if !std::mem::replace(&mut self.has_client_id, true) {
            self.entry.set_client_id(listed_client_id(&frame));
        }
        if let Some((mechanism, end)) = self.mechanism.zip(self.caller.login_end) {
            if has_key(&frame, ApiKey::SaslHandshake) {
                return self.log_in(Some((mechanism, frame))).await;
            }
            plant!("login-never-expires" => let end = std::time::Duration::MAX);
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
        if let Some(parts) = crate::admin::accept_switch(&self.frontend, &frame) {
            let received = (api_key(&frame), self.frontend.broker.runtime().mono(), 0);
            self.responses
                .push_back((QueuedResponse::Ready(parts), received));
            self.send_all().await?;
            self.is_switched = self.input.bytes.is_empty();
            return Err(Closed);
        }
        self.caller.counters.count_request(&frame);
        let (key, began) = (api_key(&frame), self.frontend.broker.runtime().mono());
        if !self.frontend.quotas.is_empty() {
            Box::pin(self.await_quotas(&frame)).await?;
        }
        if !URGENT_APIS.iter().any(|it| *it as i16 == key) {
            self.await_response_memory(began + RESPONSE_MEMORY_WAIT)
                .await;
        }
        let queued = self.caller.memory.queued();
        // These can close their own connection, and the client must still get the response.
        let may_close =
            has_key(&frame, ApiKey::AlterUserScramCredentials) || frame.starts_with(&ADMIN_API_KEY);
        self.entry.set_cancellable(!may_close);
        let (frontend, caller) = (&self.frontend, &mut self.caller);
        let reply = if key == ApiKey::Fetch as i16 {
            // A fetch may wait for the client's full `max_wait_ms`. Cancel it if the client
            // disconnects.
            let reply = pin!(dispatch(frontend, caller, frame));
            match select_biased(reply, self.input.wait_for_disconnect(&mut self.reader)).await {
                Either::First(reply) => reply,
                Either::Second(()) => return Err(Closed),
            }
        } else if key == ApiKey::ShareFetch as i16 {
            let reply = Box::pin(dispatch(frontend, caller, frame));
            share_fetch_while_connected(reply, &mut self.input, &mut self.reader).await?
        } else if large_requests::is_large(&frame) {
            Box::pin(large_requests::handle(frontend, caller, frame)).await
        } else {
            dispatch(frontend, caller, frame).await
        };
        self.caller.throttles.time.record(&self.frontend);
        let bytes = match &reply {
            Reply::Later(_) => self.caller.memory.queued() - queued,
            Reply::Now(parts, _) if !self.responses.is_empty() => {
                parts.iter().map(Bytes::len).sum()
            }
            _ => 0,
        };
        self.caller
            .memory
            .set(self.input.bytes.len(), queued + bytes);
        let received = (key, began, bytes);
        if let Some(response) = self.to_queued(reply, received)? {
            self.responses.push_back((response, received));
        }
        if self.entry.close_reason().is_some() {
            Box::pin(self.send_last_responses()).await;
            return Err(Closed);
        }
        self.entry.set_cancellable(true);
        Ok(())
    }

    /// Responds to a request during which the broker has closed the connection.
    async fn send_last_responses(&mut self) {
        let runtime = self.frontend.broker.runtime().clone();
        timeout(&runtime, CLOSE_TIMEOUT, async {
            if self.send_all().await.is_ok() {
                // kafka-python discards a response that arrives with the end of the stream.
                self.input.wait_for_disconnect(&mut self.reader).await;
            }
        })
        .await;
    }

    /// Selects the quotas for `frame`, and waits while its sender is too far ahead of them.
    async fn await_quotas(&mut self, frame: &Bytes) -> Result<(), Closed> {
        let (frontend, throttles) = (
            Arc::clone(&self.frontend),
            Rc::clone(&self.caller.throttles),
        );
        let (runtime, is_produce) = (frontend.broker.runtime(), has_key(frame, ApiKey::Produce));
        let id = RequestHeader::peek_client_id(frame);
        let client = QuotaClient {
            user: self.caller.identity.user(),
            client_id: id.as_deref().unwrap_or_default(),
        };
        throttles.time.bind(&frontend, client);
        let quota = StateQuota::new(&frontend.quotas, client);
        throttles
            .await_state_quota(quota, api_key(frame), !self.input.bytes.is_empty())
            .await;
        if is_produce {
            throttles.bind_produce(&frontend.quotas, client);
        }
        let excess = || {
            let bytes = is_produce.then(|| throttles.produce_excess(&frontend.quotas, 0));
            throttles
                .time
                .excess(&frontend.quotas)
                .max(bytes.unwrap_or_default())
        };
        if excess().is_zero() {
            return Ok(());
        }
        self.send_all().await?;
        // A request that its client has given up must not take effect much later.
        let limit = match is_produce.then(|| decode_request(frame)) {
            Some(Ok((_, Request::Produce(request)))) => quota_wait_max(&frontend.broker, &request),
            _ => TIMEOUT_MAX,
        };
        await_repayment(runtime, runtime.mono() + limit, excess)
            .await
            .then_some(())
            .ok_or(Closed)
    }

    async fn await_response_memory(&self, deadline: Duration) {
        let (broker, principal) = (&self.frontend.broker, self.caller.identity.owner());
        while !broker.response_memory().other.admit(principal) && broker.runtime().mono() < deadline
        {
            broker.runtime().sleep(interval::RETRY).await;
        }
    }

    /// Counts the error of `reply`, and returns what to queue for it.
    fn to_queued(
        &self,
        reply: Reply,
        (key, ..): Received,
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
            None => {
                self.caller.memory.sub(received.2);
                self.responses.pop_front();
            }
        }
        Ok(())
    }

    /// Completes the responses that are ready behind a ready one. Requests that shared a commit then
    /// share a write.
    fn complete_following(&mut self, context: &mut Context<'_>) -> Result<(), Closed> {
        for at in 0..self.responses.len() {
            let (QueuedResponse::Waiting(pending), received) = &mut self.responses[at] else {
                continue;
            };
            let received = *received;
            match (at > 0).then(|| pending.as_mut().poll(context)) {
                Some(Poll::Ready(reply @ Reply::Now(..))) => {
                    self.responses[at].0 =
                        self.to_queued(reply, received)?.expect("it has a response");
                }
                Some(Poll::Ready(reply)) => {
                    // It takes effect after the earlier responses are sent.
                    *pending = Box::pin(std::future::ready(reply));
                    break;
                }
                Some(Poll::Pending) | None => break,
            }
        }
        Ok(())
    }

    /// Sends all ready responses at the front of the queue, small ones in one write.
    async fn send_ready(&mut self) -> Result<(), Closed> {
        let (broker, counters) = (&self.frontend.broker, &*self.caller.counters);
        let runtime = broker.runtime();
        let (mut parts, mut stream, mut now) = (Vec::new(), None, None);
        let is_ready = |(it, _): &mut (_, _)| !matches!(it, QueuedResponse::Waiting(_));
        let (memory, mut pool) = (&self.caller.memory, &broker.response_memory().other);
        while let Some((response, (key, began, bytes))) = self.responses.pop_front_if(is_ready) {
            memory.sub(bytes);
            if key == ApiKey::Fetch as i16 || key == ApiKey::ShareFetch as i16 {
                pool = &broker.response_memory().fetch;
            }
            let now = now.get_or_insert_with(|| runtime.mono());
            counters.observe_latency(key, now.saturating_sub(began));
            assert!(stream.is_none(), "a Fetch request is not pipelined");
            match response {
                QueuedResponse::Ready(ready) => parts.extend(ready),
                QueuedResponse::Streamed(streamed) => stream = Some(streamed),
                QueuedResponse::Waiting(_) => unreachable!("the front was just checked"),
            }
        }
        let streamed_len = stream.as_ref().map_or(0, |stream| stream.memory_len());
        let len = parts.iter().map(Bytes::len).sum::<usize>() + streamed_len;
        if len == 0 {
            return Ok(());
        }

        let (writer, has_progressed) = (&mut self.writer, &Cell::new(false));
        let sent = async move {
            if !parts.is_empty() {
                write_parts(runtime, writer, parts, has_progressed).await?;
            }
            match stream {
                Some(stream) => {
                    Box::pin(write_stream(
                        runtime,
                        writer,
                        stream,
                        counters,
                        has_progressed,
                    ))
                    .await
                }
                None => Ok(()),
            }
        };
        let expired = async {
            // This runs only if the write blocks, so other responses do not take the lock of the pool.
            let held = pool.reserve(&memory.holder, len);
            let idle = Duration::from_millis(broker.settings().connections_max_idle_ms);
            let mut since = runtime.mono();
            while runtime.mono() - since < idle.max(WAITING_IDLE_MIN) {
                runtime.sleep(PROGRESS_INTERVAL).await;
                if has_progressed.take() {
                    held.mark_progress();
                    since = runtime.mono();
                }
            }
        };
        match select_biased(pin!(sent), pin!(expired)).await {
            Either::First(Ok(())) => Ok(()),
            Either::First(Err(_)) | Either::Second(()) => Err(Closed),
        }
    }
}
