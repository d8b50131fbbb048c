//! Handles large requests away from the cores that serve connections.
//!
//! A handler's work grows with the elements of its request, up to a second, and it does not yield.
//! So one thread runs all large requests, and principals take turns. The APIs that carry records
//! stay with their connection.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use highwater_broker::QuotaClient;
use highwater_protocol_kafka::message::{ApiKey, RequestHeader};
use highwater_runtime::task::{Either, LocalBoxFuture, Permit, Semaphore, oneshot, select_biased};
use highwater_runtime::{Gauge, MemoryAccount};
use highwater_types::{Knob, MemoryKind};

use crate::KafkaFrontend;
use crate::client::Caller;
use crate::connection_memory::{ConnectionMemory, ELEMENT_BYTES, element_count};
use crate::dispatch::{Reply, dispatch};
use crate::sasl::has_key;

/// A request of this size can take many milliseconds.
const BYTES_MIN: Knob<usize> = Knob::new("kafka.large.request.bytes", 16 << 10);

/// These use the sessions and byte quotas of their connection.
const CONNECTION_APIS: [ApiKey; 4] = [
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
];

/// Creates the task for one request, on the thread that will run it.
pub type RequestTask = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Passes a task to the thread for large requests. If it drops the task, the connection is closed.
pub type RequestSpawner = Box<dyn Fn(RequestTask) + Send + Sync>;

/// The queue of a broker's large requests.
pub(crate) struct LargeRequests {
    turn: Semaphore,
    /// An estimate of what the running request allocates.
    work: Gauge,
    /// Without it, as in a simulation, the task runs on the connection's core.
    pub(crate) spawner: OnceLock<RequestSpawner>,
}

impl LargeRequests {
    pub(crate) fn new(memory: &MemoryAccount) -> Self {
        Self {
            work: memory.gauge(MemoryKind::LargeRequest),
            turn: Semaphore::new(1),
            spawner: OnceLock::new(),
        }
    }
}

/// Whether the request `frame` is one for [`handle`].
#[inline]
pub(crate) fn is_large(frame: &[u8]) -> bool {
    frame.len() >= BYTES_MIN.get() && !CONNECTION_APIS.iter().any(|it| has_key(frame, *it))
}

/// Like [`dispatch`]. Dropping the future cancels the request.
pub(crate) async fn handle(
    frontend: &Arc<KafkaFrontend>,
    caller: &mut Caller,
    frame: Bytes,
) -> Reply {
    let (queue, runtime) = (&frontend.large_requests, frontend.broker.runtime());
    let turn = queue.turn.acquire_for(caller.identity.owner()).await;
    let (mut sender, response) = oneshot::channel();
    let (own, copy) = (Arc::clone(frontend), copy_of(caller));
    let task: RequestTask = Box::new(move || {
        Box::pin(async move {
            let handled = run(&own, copy(&own), frame, turn);
            if let Either::Second(Some(reply)) = select_biased(sender.cancellation(), handled).await
            {
                // The connection may have been closed since.
                let _ = sender.send(reply);
            }
        })
    });
    match queue.spawner.get() {
        Some(spawn) => spawn(task),
        None => runtime.spawn("large request", task()),
    }
    response
        .await
        .map_or(Reply::Close, |(parts, error)| Reply::Now(parts, error))
}

/// Returns a function that recreates `caller` on another thread.
fn copy_of(caller: &Caller) -> impl FnOnce(&KafkaFrontend) -> Caller + Send + use<> {
    let (peer, login_end) = (caller.peer, caller.login_end);
    let (identity, software) = (caller.identity.clone(), caller.software.clone());
    let (listener, holder) = (
        Arc::clone(&caller.listener),
        Arc::clone(&caller.memory.holder),
    );
    let is_over_state_quota = caller.throttles.is_over_state_quota.get();
    move |frontend| {
        let copy = Caller {
            peer,
            listener,
            identity,
            allowed: Default::default(),
            login_end,
            software,
            throttles: Rc::default(),
            memory: ConnectionMemory::of(&frontend.broker, holder),
            share_sessions: Default::default(),
            counters: Arc::clone(&frontend.counters().forwarded),
        };
        copy.throttles.is_over_state_quota.set(is_over_state_quota);
        copy
    }
}

/// Returns the content of [`Reply::Now`], or `None` to close the connection. The time counts towards
/// the client's `request_percentage`.
async fn run(
    frontend: &Arc<KafkaFrontend>,
    mut caller: Caller,
    frame: Bytes,
    turn: Permit,
) -> Option<(Vec<Bytes>, i16)> {
    let throttles = Rc::clone(&caller.throttles);
    let id = RequestHeader::peek_client_id(&frame);
    let client = QuotaClient {
        user: caller.identity.user(),
        client_id: id.as_deref().unwrap_or_default(),
    };
    throttles.time.bind(frontend, client);
    // A response can repeat the request, and is built and then encoded.
    let work_len = 3 * frame.len() + 2 * ELEMENT_BYTES * element_count(&frame);
    let work = &frontend.large_requests.work;
    let mut handled = pin!(dispatch(frontend, &mut caller, frame));
    let mut turn = Some(turn);
    let mut reply = poll_fn(|context| {
        // A request that waits, such as JoinGroup, holds up no other.
        let turn = turn.take();
        if turn.is_some() {
            work.set(work_len);
            frontend.broker.shrink_buffers();
        }
        let runtime = frontend.broker.runtime();
        let polled = throttles
            .time
            .measure(runtime, || handled.as_mut().poll(context));
        if turn.is_some() {
            work.set(0);
        }
        polled
    })
    .await;
    throttles.time.record(frontend);
    loop {
        match reply {
            Reply::Now(parts, error) => return Some((parts, error)),
            Reply::Later(pending) => reply = pending.await,
            Reply::Close => return None,
            Reply::Streamed(..) | Reply::NoResponse => unreachable!("it is no Fetch or Produce"),
        }
    }
}
