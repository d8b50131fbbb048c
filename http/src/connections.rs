//! The bound on open connections, and their timeouts.
//!
//! At the bound, a new connection displaces the one that has been waiting for its client the
//! longest. Rejecting the new one would let slow clients lock out the probes.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a new connection may take for its TLS handshake and the headers of its first request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request may take, and then how long the client may take to read the response and to
/// send the headers of its next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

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
            let all = open.iter().filter_map(Weak::upgrade).enumerate();
            let idle = all.filter(|(_, connection)| !connection.is_busy.get());
            let (index, oldest) = idle.min_by_key(|(_, it)| it.last_active.get())?;
            oldest.displaced.notify_one();
            open.remove(index);
        }
        let now = Instant::now();
        let connection = Rc::new(Connection {
            last_active: Cell::new(now),
            deadline: Cell::new(now + HEADER_TIMEOUT),
            is_busy: Cell::new(false),
            displaced: Notify::new(),
        });
        open.push(Rc::downgrade(&connection));
        Some(connection)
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
