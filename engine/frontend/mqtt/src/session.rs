//! A client's subscriptions, and the messages that wait for its connection.
//!
//! In each partition a session is in one of two states:
//!
//! ```text
//!  at the tail ---- its queue is full, or is released ----> lagging, with a cursor
//!              <--- its cursor has reached the tailer -----
//! ```
//! The tailer fills the queue of a session at the tail. A lagging session reads the log itself, as
//! fast as its client reads. So a slow client costs an offset, and loses no message.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::{QoS, ReasonCode, SubscriptionOptions, Version};

use crate::catch_up::ReadMode;
use crate::connection::InFlight;
use crate::offsets::StartOffsets;
use crate::queue::DeliveryQueue;
use crate::shared_subscription::Membership;

/// The state of one client on its core, for one connection.
pub(crate) struct Session {
    /// Unique on this core.
    pub(crate) id: u64,
    pub(crate) client_id: Arc<str>,
    pub(crate) identity: Identity,
    pub(crate) connection: ConnectionState,
    pub(crate) has_logged_denial: Cell<bool>,
    pub(crate) subscriptions: RefCell<BTreeMap<Box<str>, Rc<Subscription>>>,
    /// The shared subscriptions.
    pub(crate) memberships: RefCell<Vec<Rc<Membership>>>,
    /// Set when the ACLs no longer allow one of them.
    pub(crate) has_revoked_member: Cell<bool>,
    pub(crate) queue: RefCell<DeliveryQueue>,
    pub(crate) read_mode: Cell<ReadMode>,
    /// How many offsets were deleted before the session read them.
    pub(crate) deleted_offsets: Cell<u64>,
    /// Set when the hub wants the connection closed.
    pub(crate) close_reason: Cell<Option<ReasonCode>>,
    /// While a write keeps a message set in memory: how often the hub has found memory exhausted.
    pub(crate) blocked_checks: Cell<Option<u32>>,
    waker: Waker,
}

/// What a listing of the sessions shows of a connection.
pub(crate) struct ConnectionState {
    /// The client's port.
    pub(crate) port: u16,
    pub(crate) version: Version,
    pub(crate) in_flight: Rc<RefCell<InFlight>>,
}

/// One topic filter of a session.
pub(crate) struct Subscription {
    /// The hub breaks this cycle when it removes the session.
    pub(crate) session: Rc<Session>,
    pub(crate) options: SubscriptionOptions,
    /// The subscription identifier (MQTT 5, 3.8.2.1.2).
    pub(crate) id: Option<u32>,
    /// The offsets from which it gets records.
    pub(crate) starts: Rc<StartOffsets>,
    /// The same for QoS 0. They are later in a resumed session, which skips such messages from the
    /// time that it was offline.
    pub(crate) qos0_starts: Rc<StartOffsets>,
}

impl Session {
    /// Creates a session whose connection runs in the task of `waker`.
    pub(crate) fn new(
        id: u64,
        (identity, client_id): (Identity, Arc<str>),
        connection: ConnectionState,
        waker: Waker,
    ) -> Rc<Self> {
        Rc::new(Self {
            id,
            client_id,
            identity,
            connection,
            has_logged_denial: Cell::new(false),
            subscriptions: RefCell::default(),
            memberships: RefCell::default(),
            has_revoked_member: Cell::new(false),
            queue: RefCell::default(),
            read_mode: Cell::default(),
            deleted_offsets: Cell::new(0),
            close_reason: Cell::new(None),
            blocked_checks: Cell::new(None),
            waker,
        })
    }

    /// The client as ACLs see it: its identity and its client id.
    pub(crate) fn client(&self) -> (&Identity, &str) {
        (&self.identity, &self.client_id)
    }

    /// The shared subscription with the member id `member`.
    pub(crate) fn membership(&self, member: u64) -> Option<Rc<Membership>> {
        self.memberships
            .borrow()
            .iter()
            .find(|it| it.id == member)
            .cloned()
    }

    /// Passes each topic filter, shared or not, to `visit` with its granted QoS.
    pub(crate) fn for_each_filter(&self, visit: &mut dyn FnMut(&str, QoS)) {
        for (filter, subscription) in &*self.subscriptions.borrow() {
            visit(filter, subscription.options.qos);
        }
        for membership in &*self.memberships.borrow() {
            visit(&membership.filter, membership.options.get().0.qos);
        }
    }

    /// Wakes the connection's task.
    pub(crate) fn wake(&self) {
        self.waker.wake_by_ref();
    }

    /// Asks the connection to close.
    pub(crate) fn close(&self, reason: ReasonCode) {
        self.close_reason.set(Some(reason));
        self.wake();
    }
}
