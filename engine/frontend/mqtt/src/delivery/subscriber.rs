//! A session on its core, with the messages that wait for its connection.
//!
//! In each partition a session is in one of two states:
//!
//! ```text
//!  at the tail ---- its queue is full, or is released ----> lagging, with a cursor
//!              <--- its cursor has reached the tailer -----
//! ```
//! The tailer fills the queue of a session at the tail. A lagging session reads the log itself, as
//! fast as its client reads. So a slow client costs an offset, and loses no message.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::{QoS, ReasonCode};
use highwater_runtime::Charge;
use highwater_types::{Offset, SessionKey, SiteKey, TopicId, TopicIdPartition, plant};

use super::memory::PinnedWrite;
use super::queue::DeliveryQueue;
use super::queued::Copies;
use super::tailer::Tailer;
use super::trie::{Owner, Scope, SubscriptionTrie};
use crate::context::MqttContext;
use crate::context::authorization::AclCache;
use crate::context::authorization::session_key;
use crate::context::bridges::{BRIDGE_ID_PREFIX, bridge_of};
use crate::filter::topic_filter;
use crate::mapping::Message;
use crate::mapping::offsets::StartOffsets;
use crate::session::{Session, Subscription, Subscriptions};

/// The subscriptions of several subscribers. Those of one subscriber have adjacent ids.
pub(crate) type SubscriberTrie = SubscriptionTrie<(Rc<Subscriber>, Rc<Subscription>)>;

/// What a connection shares with the other tasks of its core.
pub(crate) struct Subscriber {
    /// Unique on this core.
    pub(crate) id: u64,
    pub(crate) client_id: Arc<str>,
    /// Whether it takes the commands for a site, each exactly once whatever its QoS.
    pub(crate) is_site: bool,
    pub(crate) identity: Identity,
    /// The client's port.
    pub(crate) port: u16,
    pub(crate) session: RefCell<Session>,
    /// Whether a delivery to this connection was denied.
    pub(super) has_logged_denial: Cell<bool>,
    /// Set when the ACLs no longer allow one of the shared subscriptions.
    pub(crate) has_revoked_member: Cell<bool>,
    /// Whether its last read found a message for which there was no memory.
    pub(super) awaits_large_message: Cell<bool>,
    pub(crate) queue: RefCell<DeliveryQueue>,
    /// How many offsets were deleted before the session read them.
    pub(crate) deleted_offsets: Cell<u64>,
    /// Set when the hub wants the connection closed.
    pub(crate) close_reason: Cell<Option<ReasonCode>>,
    pub(crate) pinned_write: Cell<Option<PinnedWrite>>,
    /// Its part of the hub's [`super::subscription_memory::SubscriptionMemory`].
    pub(crate) charge: RefCell<Option<Box<Charge>>>,
    pub(super) owner: Owner,
    waker: Waker,
}

impl Subscriber {
    pub(super) fn new(
        id: u64,
        (identity, client_id, port): (Identity, Arc<str>, u16),
        session: Session,
        waker: Waker,
    ) -> Rc<Self> {
        Rc::new(Self {
            id,
            owner: Owner::of(identity.owner()),
            is_site: SiteKey::is_client_id(&client_id),
            client_id,
            identity,
            port,
            session: RefCell::new(session),
            has_logged_denial: Cell::new(false),
            has_revoked_member: Cell::new(false),
            awaits_large_message: Cell::new(false),
            queue: RefCell::default(),
            deleted_offsets: Cell::new(0),
            close_reason: Cell::new(None),
            pinned_write: Cell::new(None),
            charge: RefCell::default(),
            waker,
        })
    }

    /// The client as ACLs see it: its identity and its client id.
    pub(crate) fn client(&self) -> (&Identity, &str) {
        (&self.identity, &self.client_id)
    }

    pub(crate) fn session_key(&self) -> SessionKey {
        session_key(Arc::clone(&self.client_id), self.identity.user())
    }

    /// See [`AclCache::may_receive`].
    #[inline]
    pub(crate) fn may_receive(&self, acls: &AclCache, name: &str, source: TopicId) -> bool {
        acls.may_receive((self.client(), &self.has_logged_denial), name, source)
    }

    /// Whether `message` waits for the session whatever its QoS: a bridge must not lose a change of
    /// the retained state, and a site no command.
    #[inline]
    pub(super) fn must_keep(&self, message: &Message<'_>) -> bool {
        self.is_site || message.fields.retain && self.client_id.starts_with(BRIDGE_ID_PREFIX)
    }

    /// Which copies of deleted messages the session reads, if it has these topic `filters`.
    pub(super) fn copies<'a>(&self, ctx: &MqttContext, filters: &'a [&'a str]) -> Copies<'a> {
        match bridge_of(&ctx.broker.settings().mqtt_bridges, &self.client_id) {
            // An edited filter inherits the backlog of the previous one.
            Some(bridge) if bridge.keeps_backlog() => Copies::All,
            None if self.session.borrow().stored.is_some() => Copies::Matching(filters),
            Some(_) | None => Copies::None,
        }
    }

    /// The QoS of `message` before a subscription limits it.
    #[inline]
    pub(crate) fn qos_of(&self, message: &Message<'_>) -> QoS {
        match message.qos() {
            _ if self.is_site => {
                plant!("site-commands-keep-qos" => return message.qos());
                QoS::ExactlyOnce
            }
            QoS::AtMostOnce if self.must_keep(message) => QoS::AtLeastOnce,
            qos => qos,
        }
    }

    pub(crate) fn subscriptions(&self) -> Ref<'_, Subscriptions> {
        Ref::map(self.session.borrow(), Session::subscriptions)
    }

    /// Passes each topic filter, shared or not, to `visit` with its granted QoS.
    pub(crate) fn for_each_filter(&self, visit: &mut dyn FnMut(&str, QoS)) {
        for (filter, subscription) in self.subscriptions().iter() {
            visit(filter, subscription.options.qos);
        }
    }

    pub(crate) fn add_to(
        self: &Rc<Self>,
        trie: &mut SubscriberTrie,
        filter: &str,
        subscription: &Rc<Subscription>,
    ) {
        trie.insert_for(
            topic_filter(filter),
            (self.owner, self.trie_id(subscription.slot)),
            (Rc::clone(self), Rc::clone(subscription)),
        );
    }

    pub(crate) fn remove_from(
        &self,
        trie: &mut SubscriberTrie,
        filter: &str,
        subscription: &Subscription,
    ) {
        trie.remove(
            topic_filter(filter),
            (self.owner, self.trie_id(subscription.slot)),
        );
    }

    /// Its subscriptions in the hub's trie.
    pub(crate) fn scope(&self) -> Scope {
        Scope::Only(self.owner, self.trie_id(0), self.trie_id(u8::MAX))
    }

    fn trie_id(&self, slot: u8) -> u64 {
        self.id << u8::BITS | u64::from(slot)
    }

    /// The offsets of the first records that were not sent, while the subscriber is in its hub.
    pub(crate) fn positions(&self, tailer: &Tailer) -> StartOffsets {
        let (queue, tails) = (self.queue.borrow(), tailer.positions().into_iter());
        tails
            .map(|(partition, tail)| (partition, queue.first_unsent(partition).unwrap_or(tail)))
            .collect()
    }

    /// Makes the subscriber read for itself where `starts` are below the tailer. No messages are queued.
    pub(crate) fn read_from(&self, starts: &StartOffsets, tailer: &Tailer) {
        let cursors = &mut self.queue.borrow_mut().cursors;
        for (partition, tail) in tailer.positions() {
            let start = starts.of(partition);
            if start < tail {
                let cursor = cursors.entry(partition).or_insert(start);
                *cursor = start.min(*cursor);
            }
        }
    }

    /// Makes the subscriber read `partition` for itself from `offset` on, unless it lags there already.
    pub(super) fn lag_from(&self, partition: TopicIdPartition, offset: Offset) {
        let cursors = &mut self.queue.borrow_mut().cursors;
        cursors.entry(partition).or_insert_with(|| {
            self.wake();
            offset
        });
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
