//! The bounds on open connections and on their unsent responses, and their timeouts.
//!
//! At a bound, the principal that holds the most loses the connection that has been waiting for its
//! client the longest. Rejecting the new connection or response would let slow clients lock out the
//! others.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::Gauge;
use highwater_types::{FairUsage, MemoryKind, Principal, Resource};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::EngineHandle;

const CONNECTIONS: Resource = Resource {
    name: "http_connections",
    limit: "http.max.connections, or the file descriptor limit",
};

/// How long a new connection may take for its TLS handshake and the headers of its first request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request may take, and then how long the client may take to read the response and to
/// send the headers of its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The open connections of all HTTP listeners of a broker.
pub(crate) struct Connections {
    open: RefCell<Vec<Weak<Connection>>>,
    max: usize,
    /// The response bodies that are not completely sent. Before the broker has started, all are small.
    unsent: std::cell::OnceCell<Gauge>,
    engine: EngineHandle,
}

/// One connection. It counts as open until it is dropped or displaced.
pub(crate) struct Connection {
    /// The user of the last authenticated request, or else the address.
    owner: RefCell<Principal>,
    last_active: Cell<Instant>,
    /// Never moves backwards.
    deadline: Cell<Instant>,
    is_busy: Cell<bool>,
    /// The size of the response bodies that hyper still holds.
    unsent_bytes: Arc<AtomicUsize>,
    displaced: Notify,
    /// Whether its response has made progress since the deadline was set.
    has_progressed: Arc<AtomicBool>,
}

/// Lets a long request keep its connection open, and learn that it was closed.
#[derive(Clone)]
pub(crate) struct Activity(std::sync::Weak<AtomicBool>);

impl Activity {
    /// Postpones the timeout. Returns false if the connection is closed.
    pub(crate) fn mark(&self) -> bool {
        let has_progressed = self.0.upgrade();
        has_progressed
            .inspect(|flag| flag.store(true, Ordering::Relaxed))
            .is_some()
    }
}

impl Connections {
    pub(crate) fn new(max: usize, engine: EngineHandle) -> Self {
        let open = RefCell::default();
        Self {
            open,
            max,
            unsent: Default::default(),
            engine,
        }
    }

    /// Registers a new connection. Returns `None` if the bound is reached and all are busy.
    pub(crate) fn admit(&self, owner: Principal) -> Option<Rc<Connection>> {
        let mut open = self.open.borrow_mut();
        open.retain(|connection| connection.strong_count() > 0);
        if open.len() >= self.max {
            self.displace(&mut open, (CONNECTIONS, self.max), |_| 1, &|it| {
                !it.is_busy.get()
            })?;
        }
        let now = Instant::now();
        let connection = Rc::new(Connection {
            owner: RefCell::new(owner),
            last_active: Cell::new(now),
            deadline: Cell::new(now + HEADER_TIMEOUT),
            is_busy: Cell::new(false),
            unsent_bytes: Arc::default(),
            displaced: Notify::new(),
            has_progressed: Arc::default(),
        });
        open.push(Rc::downgrade(&connection));
        Some(connection)
    }

    /// Counts `body` as an unsent response of `connection` until the result is dropped, and closes
    /// connections until the total is within the limit.
    pub(crate) fn track_unsent(&self, connection: &Connection, body: Bytes) -> Bytes {
        if let Some(memory) = self.engine.memory() {
            self.unsent
                .get_or_init(|| memory.gauge(MemoryKind::HttpResponses));
        }
        let Some(gauge) = self.unsent.get().cloned() else {
            return body;
        };
        // One body may be larger.
        let bytes_max = 2 * gauge.account().buffer_limit(MemoryKind::HttpResponses);
        gauge.add(body.len());
        let count = Arc::clone(&connection.unsent_bytes);
        count.fetch_add(body.len(), Ordering::Relaxed);
        let mut open = self.open.borrow_mut();
        let all = open.iter().filter_map(Weak::upgrade);
        let mut total: usize = all.map(|it| it.unsent_bytes()).sum();
        let has_unsent = |it: &Connection| it.unsent_bytes() > 0;
        // The new response is not spared, because its principal could then displace all others.
        let pool = (MemoryKind::HttpResponses.resource(), bytes_max);
        while total > bytes_max
            && total > connection.unsent_bytes()
            && let Some(closed) =
                self.displace(&mut open, pool, Connection::unsent_bytes, &has_unsent)
        {
            total -= closed.unsent_bytes();
        }
        Bytes::from_owner(UnsentBody { body, count, gauge })
    }

    /// Closes a connection that `is_candidate`, and removes it from `open`: the least recently active
    /// one of the principal whose connections hold the largest `amount`.
    fn displace(
        &self,
        open: &mut Vec<Weak<Connection>>,
        (resource, limit): (Resource, usize),
        amount: fn(&Connection) -> usize,
        is_candidate: &dyn Fn(&Connection) -> bool,
    ) -> Option<Rc<Connection>> {
        let all = open.iter().enumerate();
        let all = all.filter_map(|(index, it)| Some((index, it.upgrade()?)));
        let mut usage = FairUsage::new(resource);
        for (_, it) in all.clone() {
            usage.add(&it.owner(), amount(&it));
        }
        let candidates = all.filter(|(_, it)| is_candidate(it));
        let (index, closed) = candidates
            .min_by_key(|(_, it)| (Reverse(usage.held(&it.owner())), it.last_active.get()))?;
        closed.displaced.notify_one();
        open.remove(index);
        self.engine.report(&usage.exceeded(&closed.owner(), limit));
        Some(closed)
    }
}

struct UnsentBody {
    body: Bytes,
    count: Arc<AtomicUsize>,
    gauge: Gauge,
}

impl AsRef<[u8]> for UnsentBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for UnsentBody {
    fn drop(&mut self) {
        self.gauge.sub(self.body.len());
        self.count.fetch_sub(self.body.len(), Ordering::Relaxed);
    }
}

impl Connection {
    /// The principal to which the connection and its responses are charged.
    pub(crate) fn owner(&self) -> Principal {
        self.owner.borrow().clone()
    }

    /// Records that a request was authenticated as `owner`.
    pub(crate) fn set_owner(&self, owner: &Principal) {
        self.owner.replace(owner.clone());
    }

    /// Records that a request has arrived or that its response is ready.
    pub(crate) fn touch(&self) {
        let now = Instant::now();
        self.last_active.set(now);
        self.deadline.set(now + IDLE_TIMEOUT);
        self.is_busy.set(false);
    }

    /// Protects the connection from displacement until the next [`Connection::touch`]. Only a
    /// request that holds a permit may do so, and there are fewer permits than connections.
    pub(crate) fn set_busy(&self) {
        self.is_busy.set(true);
    }

    pub(crate) fn activity(&self) -> Activity {
        Activity(Arc::downgrade(&self.has_progressed))
    }

    fn unsent_bytes(&self) -> usize {
        self.unsent_bytes.load(Ordering::Relaxed)
    }

    /// Completes when the connection must be closed: it was displaced, or has timed out.
    pub(crate) async fn expired(&self) {
        while Instant::now() < self.deadline.get() {
            let displaced = self.displaced.notified();
            let waited = tokio::time::timeout_at(self.deadline.get(), displaced);
            if waited.await.is_ok() {
                return;
            }
            if self.has_progressed.swap(false, Ordering::Relaxed) {
                self.deadline.set(Instant::now() + IDLE_TIMEOUT);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_open(connections: &Connections, connection: &Rc<Connection>) -> bool {
        let open = connections.open.borrow();
        open.iter().any(|it| it.as_ptr() == Rc::as_ptr(connection))
    }

    #[test]
    fn the_principal_with_the_most_connections_loses_its_oldest() {
        let connections = Connections::new(3, EngineHandle::default());
        let all =
            ["ann", "eve", "eve", "eve"].map(|it| connections.admit(Principal::user(it)).unwrap());
        assert_eq!(
            all.each_ref().map(|it| is_open(&connections, it)),
            [true, false, true, true]
        );
    }

    #[test]
    fn the_principal_with_the_most_unsent_bytes_loses_its_responses() {
        let connections = Connections::new(16, EngineHandle::default());
        let memory =
            highwater_runtime::MemoryAccount::new(highwater_types::MemoryBudget::new(128 << 20));
        connections
            .unsent
            .get_or_init(|| memory.gauge(MemoryKind::HttpResponses));
        let all = [("ann", 1), ("eve", 40), ("eve", 64)].map(|(user, mib)| {
            let connection = connections.admit(Principal::user(user)).unwrap();
            let body = connections.track_unsent(&connection, vec![0; mib << 20].into());
            (connection, body)
        });
        assert_eq!(
            all.each_ref().map(|it| is_open(&connections, &it.0)),
            [true, false, false]
        );
    }
}
