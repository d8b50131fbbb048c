//! Charges the subscriptions of connected sessions to the memory account.
//!
//! A session is charged for its own entries. The nodes of the trie are shared, so each is charged to
//! the user who has created it, for as long as it exists.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_runtime::task::{Permit, Semaphore, yield_now};
use highwater_runtime::{Charge, Table};
use highwater_types::{Growth, Principal};

use super::Subscriber;
use super::trie::{NODE_BYTES, NodeBytes, Owner};
use crate::context::MqttContext;

/// A subscription in its session and in the trie, without its filter.
const SUBSCRIPTION_BYTES: usize = 256;
/// The task and the state of a member of a shared subscription.
const MEMBERSHIP_BYTES: usize = 4 << 10;
/// The text that one level of [`crate::filter::filter_cost`] can stand for.
const LEVEL_BYTES: usize = 128;
/// Up to this size, the subscriptions of a session are admitted like its connection.
const DEVICE_BYTES_MAX: usize = 16 << 10;
/// Requests that work on more levels take turns.
const LARGE_REQUEST_LEVELS: usize = 1_024;
/// A task yields after it has added or removed this many levels.
pub(crate) const TURN_LEVELS: usize = 1 << 15;

/// What a session holds. Levels are sums of [`crate::filter::filter_cost`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) count: usize,
    /// The bytes of its filters and of the names of its topic aliases.
    pub(crate) text_len: usize,
    /// Those of filters that are not in the trie yet, each of which may need a node.
    pub(crate) new_levels: usize,
    /// Those of the pending scans for retained messages.
    pub(crate) scan_levels: usize,
    pub(crate) member_count: usize,
}

/// One core's handle to the table of the broker.
pub(crate) struct SubscriptionMemory {
    table: Table,
    /// What the core's trie has counted, and the charges for it.
    node_bytes: Rc<NodeBytes>,
    nodes: RefCell<BTreeMap<Owner, Charge>>,
    large_requests: Semaphore,
}

impl Usage {
    fn of(subscriber: &Subscriber) -> Self {
        let session = subscriber.session.borrow();
        let subscriptions = session.subscriptions();
        Self {
            count: subscriptions.len(),
            text_len: subscriptions.text_len() + session.aliases.text_len(),
            new_levels: 0,
            scan_levels: subscriber.queue.borrow().scan_cost(),
            member_count: subscriptions.member_count(),
        }
    }

    fn bytes(self) -> usize {
        self.count * SUBSCRIPTION_BYTES
            + self.text_len
            + self.new_levels * NODE_BYTES
            + self.scan_levels * LEVEL_BYTES
            + self.member_count * MEMBERSHIP_BYTES
    }
}

impl SubscriptionMemory {
    pub(super) fn new(ctx: &MqttContext, node_bytes: Rc<NodeBytes>) -> Self {
        Self {
            table: ctx.subscriptions.clone(),
            node_bytes,
            nodes: RefCell::default(),
            large_requests: Semaphore::new(1),
        }
    }

    /// Whether `principal` may resume a session with this `usage`.
    pub(crate) fn admits(&self, principal: &Principal, usage: Usage) -> bool {
        let mut charge = self.table.charge(principal, 0);
        charge.try_resize(usage.bytes(), Growth::Existing).is_ok()
    }

    /// Charges the usage of `subscriber` after `grow`, if that fits. Call [`Self::update`] when the
    /// change is made or abandoned.
    pub(crate) fn try_grow(&self, subscriber: &Subscriber, grow: impl FnOnce(&mut Usage)) -> bool {
        let mut wanted = Usage::of(subscriber);
        let scan_levels = wanted.scan_levels;
        grow(&mut wanted);
        // An ordinary device subscribes whenever it connects, and any client may repeat a filter.
        let growth = if wanted.bytes() > DEVICE_BYTES_MAX && wanted.scan_levels == scan_levels {
            Growth::New
        } else {
            Growth::Existing
        };
        self.with_charge(subscriber, |charge| {
            charge.try_resize(wanted.bytes(), growth).is_ok()
        })
    }

    /// Charges what `subscriber` holds now, and the nodes of its user.
    pub(crate) fn update(&self, subscriber: &Subscriber) {
        let bytes = Usage::of(subscriber).bytes();
        if bytes
            == subscriber
                .charge
                .borrow()
                .as_deref()
                .map_or(0, Charge::amount)
        {
            return;
        }
        self.with_charge(subscriber, |charge| charge.resize(bytes));
        self.update_nodes_of(subscriber);
    }

    /// Charges the nodes that the user of `subscriber` has created.
    pub(crate) fn update_nodes_of(&self, subscriber: &Subscriber) {
        let principal = subscriber.identity.owner();
        let (owner, nodes) = (Owner::of(principal), &mut *self.nodes.borrow_mut());
        if let bytes @ 1.. = self.node_bytes.of(owner) {
            let empty = || self.table.charge(principal, 0);
            nodes.entry(owner).or_insert_with(empty).resize(bytes);
        }
    }

    /// Releases the charges for the nodes that were removed since the last call.
    pub(super) fn release_nodes(&self) {
        let nodes = &mut *self.nodes.borrow_mut();
        for owner in self.node_bytes.take_reduced() {
            match (self.node_bytes.of(owner), nodes.get_mut(&owner)) {
                (bytes @ 1.., Some(charge)) => charge.resize(bytes),
                _ => drop(nodes.remove(&owner)),
            }
        }
    }

    fn with_charge<T>(&self, subscriber: &Subscriber, change: impl FnOnce(&mut Charge) -> T) -> T {
        let empty = || Box::new(self.table.charge(subscriber.identity.owner(), 0));
        change(subscriber.charge.borrow_mut().get_or_insert_with(empty))
    }

    /// Waits before a request works on this many `levels` without yielding, so that the other tasks of
    /// the core run between any two large requests.
    pub(crate) async fn turn(&self, principal: &Principal, levels: usize) -> Option<Permit> {
        if levels <= LARGE_REQUEST_LEVELS {
            return None;
        }
        let permit = self.large_requests.acquire_for(principal).await;
        yield_now().await;
        Some(permit)
    }
}
