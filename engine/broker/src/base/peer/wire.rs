//! The shared state of a peer connection: its send queue and its in-flight calls.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_peer::{
    EncodedFrame, Field, Frame, FrameTooLarge, Input, PEER_FRAME_BYTES_MAX, PeerRejection, Request,
    Response,
};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, Runtime};
use highwater_types::{BrokerId, Knob};

use super::keepalive::{Keepalive, TickOutcome};
use super::{CloseReason, PeerError};

/// Send queue limit in bytes for notices; a notice that would exceed it is dropped.
pub(super) const NOTICES_BYTES_MAX: usize = 16 << 20;

/// Send queue limit in bytes for calls; a call that would exceed it is rejected.
const CALLS_BYTES_MAX: usize = 2 * PEER_FRAME_BYTES_MAX;

/// The maximum number of in-flight calls; further ones are rejected. The peer has the same limit.
pub(super) const CALLS_MAX: usize = 4096;

/// Approximate bytes handed to the socket at once: many small frames, or one large one.
const WRITE_BYTES: Knob<usize> = Knob::new("peer.write.bytes", 256 << 10);

/// The body of a response or the rejection, unless the call has failed.
type CallResult = Result<Result<Bytes, PeerRejection>, PeerError>;

/// An encoded frame.
#[derive(Clone)]
pub(super) struct Message {
    /// The call's id, if the frame is a call.
    id: Option<u64>,
    parts: Vec<Bytes>,
    len: usize,
}

impl Message {
    /// A frame that is not a request.
    pub(super) fn new(frame: EncodedFrame) -> Result<Self, FrameTooLarge> {
        let parts = frame?;
        let (id, len) = (None, parts.iter().map(Bytes::len).sum());
        Ok(Self { id, parts, len })
    }

    pub(super) fn request<R: Request>(id: u64, request: &R) -> Result<Self, FrameTooLarge> {
        let message = Self::new(Frame::encode_request(id, request))?;
        Ok(Self {
            id: Some(id),
            ..message
        })
    }
}

/// The state of a connection, from before it is established until after it has closed. Shared
/// between its callers, on any core, and its task.
pub(super) struct Wire {
    address: String,
    /// Whether the connection closes after a minute of inactivity. The next caller opens a new one.
    closes_when_idle: bool,
    /// The node through which the connection passes, if any.
    pub(super) relay: OnceLock<BrokerId>,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Message>,
    queue_bytes: usize,
    open: BTreeMap<u64, oneshot::Sender<CallResult>>,
    keepalive: Keepalive,
    /// The number of socket reads so far.
    reads: u64,
    /// Why the connection closed. All in-flight and later calls fail with this error.
    ended: Option<PeerError>,
    /// The waker of the connection's task, while it is waiting.
    task: Option<Waker>,
    /// Woken when the connection closes.
    watchers: Vec<oneshot::Sender<()>>,
}

impl State {
    /// Whether `message` fits into the send queue. An empty queue accepts a message of any size.
    fn has_room(&self, message: &Message, bytes_max: usize) -> bool {
        self.queue.is_empty() || self.queue_bytes + message.len <= bytes_max
    }

    fn push(&mut self, message: Message) {
        self.queue_bytes += message.len;
        self.queue.push_back(message);
        self.wake();
    }

    fn wake(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

impl Wire {
    pub(super) fn new(address: String, ends_unused: bool) -> Self {
        Self {
            address,
            closes_when_idle: ends_unused,
            relay: OnceLock::new(),
            state: Lock::default(),
        }
    }

    /// The error that callers get when the connection closes for `reason`.
    pub(super) fn broken(&self, reason: CloseReason) -> PeerError {
        let address = self.address.clone();
        PeerError::Broken { address, reason }
    }

    /// Queues a call.
    ///
    /// # Errors
    /// [`PeerError::Busy`], or the error that closed the connection. Nothing was sent.
    pub(super) fn send_call(self: &Arc<Self>, message: Message) -> Result<PendingCall, PeerError> {
        let id = message.id.expect("a call has an id");
        let mut state = self.state.lock();
        if let Some(ended) = &state.ended {
            return Err(ended.clone());
        }
        if state.open.len() >= CALLS_MAX || !state.has_room(&message, CALLS_BYTES_MAX) {
            let address = self.address.clone();
            return Err(PeerError::Busy { address });
        }
        let (sender, answer) = oneshot::channel();
        state.open.insert(id, sender);
        state.keepalive.used = true;
        state.push(message);
        let wire = Arc::clone(self);
        Ok(PendingCall {
            wire,
            id,
            response: answer,
        })
    }

    /// Queues a message that expects no response. Returns false if the connection has closed or the
    /// queue would exceed `bytes_max`.
    pub(super) fn send(&self, message: Message, bytes_max: usize) -> bool {
        let mut state = self.state.lock();
        let takes = state.ended.is_none() && state.has_room(&message, bytes_max);
        if takes {
            state.keepalive.used = true;
            state.push(message);
        }
        takes
    }

    /// Delivers a reply to its caller, which may have timed out.
    pub(super) fn complete_call(&self, id: u64, reply: Result<Bytes, PeerRejection>) {
        let sender = self.state.lock().open.remove(&id);
        if let Some(sender) = sender {
            let _ = sender.send(Ok(reply));
        }
    }

    /// Cancels a call. Returns false if it had not been sent yet, and so never will be.
    fn cancel_call(&self, id: u64) -> bool {
        let mut state = self.state.lock();
        if state.open.remove(&id).is_none() {
            return true;
        }
        let Some(index) = state.queue.iter().position(|queued| queued.id == Some(id)) else {
            return true;
        };
        let message = state.queue.remove(index).expect("it was just found");
        state.queue_bytes -= message.len;
        false
    }

    /// Closes the connection: all in-flight and later calls fail with `error`. Later closes have no
    /// effect.
    pub(super) fn end(&self, error: PeerError) {
        Self::end_locked(self.state.lock(), error);
    }

    fn end_locked(mut state: MutexGuard<'_, State>, error: PeerError) {
        if state.ended.is_some() {
            return;
        }
        state.ended = Some(error.clone());
        state.wake();
        let open = std::mem::take(&mut state.open);
        let watchers = std::mem::take(&mut state.watchers);
        let queue = std::mem::take(&mut state.queue);
        state.queue_bytes = 0;
        drop(state);
        drop(queue);
        for sender in open.into_values() {
            let _ = sender.send(Err(error.clone()));
        }
        for watcher in watchers {
            let _ = watcher.send(());
        }
    }

    /// The error that closed the connection, if any.
    pub(super) fn ended(&self) -> Option<PeerError> {
        self.state.lock().ended.clone()
    }

    /// Resolves once the connection has closed.
    pub(super) async fn closed(&self) {
        let (sender, receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            if state.ended.is_some() {
                return;
            }
            state.watchers.retain(|watcher| !watcher.is_canceled());
            state.watchers.push(sender);
        }
        let _ = receiver.await;
    }

    /// Like [`Wire::closed`], for the connection's task.
    pub(super) fn poll_closed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.ended.is_some() {
            return Poll::Ready(());
        }
        state.task = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Waits for the next bytes to send, in order; for the connection's task.
    pub(super) async fn next(&self) -> Vec<Bytes> {
        poll_fn(|cx| {
            let mut state = self.state.lock();
            state.keepalive.is_writing = !state.queue.is_empty();
            if state.queue.is_empty() {
                state.task = Some(cx.waker().clone());
                return Poll::Pending;
            }
            let (mut parts, mut len) = (Vec::new(), 0);
            while len < WRITE_BYTES.get()
                && let Some(message) = state.queue.pop_front()
            {
                len += message.len;
                parts.extend(message.parts);
            }
            state.queue_bytes -= len;
            Poll::Ready(parts)
        })
        .await
    }

    /// Records that bytes were received.
    pub(super) fn record_read(&self) {
        let mut state = self.state.lock();
        state.keepalive.received = true;
        state.reads += 1;
    }

    /// Records that bytes were sent.
    pub(super) fn record_write(&self) {
        self.state.lock().keepalive.wrote = true;
    }

    /// Runs the keepalive check: sends a ping if nothing else was sent, and closes a dead
    /// connection. Returns false if the connection has closed.
    pub(super) fn tick(&self) -> bool {
        let mut state = self.state.lock();
        if state.ended.is_some() {
            return false;
        }
        state.keepalive.used |= !state.open.is_empty();
        let reason = match state.keepalive.tick() {
            TickOutcome::Idle if self.closes_when_idle => CloseReason::Idle,
            TickOutcome::ReadTimeout => CloseReason::ReadTimeout,
            TickOutcome::WriteTimeout => CloseReason::WriteTimeout,
            TickOutcome::Ping | TickOutcome::Idle => {
                state.push(Message::new(Ok(Frame::encode_ping())).expect("a ping is small"));
                return true;
            }
            TickOutcome::Healthy => return true,
        };
        Self::end_locked(state, self.broken(reason));
        false
    }
}

/// An in-flight call. Dropping it cancels the call.
pub(super) struct PendingCall {
    wire: Arc<Wire>,
    id: u64,
    response: oneshot::Receiver<CallResult>,
}

/// Pings arrive while a caller waits. More reads than this within one timeout mean that a response
/// is arriving.
const PINGS_MAX: u64 = 5;

impl PendingCall {
    /// Waits at most `limit` for the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(super) async fn response<R: Request>(
        mut self,
        runtime: &Runtime,
        limit: Duration,
    ) -> Result<Response<R>, PeerError> {
        let response = self.wait(runtime, limit).await?;
        self.decode::<R>(response)
    }

    async fn wait(&mut self, runtime: &Runtime, limit: Duration) -> CallResult {
        match timeout(runtime, limit, &mut self.response).await {
            Some(response) => response.expect("a call completes or fails with its connection"),
            None => Err(PeerError::TimedOut {
                address: self.wire.address.clone(),
                limit,
                sent: self.wire.cancel_call(self.id),
            }),
        }
    }

    /// Closes the connection if the body is malformed.
    fn decode<R: Request>(
        &self,
        response: Result<Bytes, PeerRejection>,
    ) -> Result<Response<R>, PeerError> {
        let body = match response {
            Ok(body) => Input::decode(body, Field::take),
            Err(rejection) => return Ok(Err(rejection)),
        };
        body.map(Ok).map_err(|malformed| {
            let error = self.wire.broken(CloseReason::Malformed(malformed));
            self.wire.end(error.clone());
            error
        })
    }

    /// Like [`PendingCall::response`], but waits up to `limit_max` while a large response is
    /// arriving over a slow link.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(super) async fn bulk_response<R: Request>(
        mut self,
        runtime: &Runtime,
        limit: Duration,
        limit_max: Duration,
    ) -> Result<Response<R>, PeerError> {
        let until = runtime.mono() + limit_max.saturating_sub(limit);
        loop {
            let reads = self.wire.state.lock().reads;
            if let Some(response) = timeout(runtime, limit, &mut self.response).await {
                let response = response.expect("a call completes or fails with its connection");
                return self.decode::<R>(response?);
            }
            let comes = self.wire.state.lock().reads > reads + PINGS_MAX;
            if !comes || runtime.mono() > until {
                return self.response::<R>(runtime, Duration::ZERO).await;
            }
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.wire.cancel_call(self.id);
    }
}
