//! The bounds on open connections and on their unsent responses, and their timeouts.
//!
//! At a bound, the connection that has been waiting for its client the longest is closed. Rejecting
//! the new connection or response would let slow clients lock out the others.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a new connection may take for its TLS handshake and the headers of its first request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request may take, and then how long the client may take to read the response and to
/// send the headers of its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of all response bodies that are not completely sent. One body may be larger.
const UNSENT_BYTES_MAX: usize = 64 << 20;

/// The open connections of all HTTP listeners of a broker.
pub(crate) struct Connections {
    open: RefCell<Vec<Weak<Connection>>>,
    max: usize,
}

/// One connection. It counts as open until it is dropped or displaced.
pub(crate) struct Connection {
    last_active: Cell<Instant>,
    /// Never moves backwards.
    deadline: Cell<Instant>,
    is_busy: Cell<bool>,
    /// The size of the response bodies that hyper still holds.
    unsent_bytes: Arc<AtomicUsize>,
    displaced: Notify,
}

impl Connections {
    pub(crate) fn new(max: usize) -> Self {
        let open = RefCell::default();
        Self { open, max }
    }

    /// Registers a new connection. Returns `None` if the bound is reached and all are busy.
    pub(crate) fn admit(&self) -> Option<Rc<Connection>> {
        let mut open = self.open.borrow_mut();
        open.retain(|connection| connection.strong_count() > 0);
        if open.len() >= self.max {
            displace_oldest(&mut open, &|connection| !connection.is_busy.get())?;
        }
        let now = Instant::now();
        let connection = Rc::new(Connection {
            last_active: Cell::new(now),
            deadline: Cell::new(now + HEADER_TIMEOUT),
            is_busy: Cell::new(false),
            unsent_bytes: Arc::default(),
            displaced: Notify::new(),
        });
        open.push(Rc::downgrade(&connection));
        Some(connection)
    }

    /// Counts `body` as an unsent response of `connection` until the result is dropped, and closes
    /// other connections to make room for it.
    pub(crate) fn track_unsent(&self, connection: &Connection, body: Bytes) -> Bytes {
        let count = Arc::clone(&connection.unsent_bytes);
        count.fetch_add(body.len(), Ordering::Relaxed);
        let mut open = self.open.borrow_mut();
        let all = open.iter().filter_map(Weak::upgrade);
        let mut total: usize = all.map(|it| it.unsent_bytes()).sum();
        let has_unsent = |it: &Connection| it.unsent_bytes() > 0 && !std::ptr::eq(it, connection);
        while total > UNSENT_BYTES_MAX
            && let Some(closed) = displace_oldest(&mut open, &has_unsent)
        {
            total -= closed.unsent_bytes();
        }
        Bytes::from_owner(UnsentBody { body, count })
    }
}

/// Closes the least recently active connection that `is_candidate`, and removes it from `open`.
fn displace_oldest(
    open: &mut Vec<Weak<Connection>>,
    is_candidate: &dyn Fn(&Connection) -> bool,
) -> Option<Rc<Connection>> {
    let all = open.iter().enumerate();
    let all = all.filter_map(|(index, it)| Some((index, it.upgrade()?)));
    let candidates = all.filter(|(_, it)| is_candidate(it));
    let (index, oldest) = candidates.min_by_key(|(_, it)| it.last_active.get())?;
    oldest.displaced.notify_one();
    open.remove(index);
    Some(oldest)
}

struct UnsentBody {
    body: Bytes,
    count: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for UnsentBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for UnsentBody {
    fn drop(&mut self) {
        self.count.fetch_sub(self.body.len(), Ordering::Relaxed);
    }
}

impl Connection {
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
        }
    }
}
