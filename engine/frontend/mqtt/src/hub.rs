//! The MQTT state of one core, shared by its listeners and connections.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use highwater_broker::access::{Receipt, Router};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings;
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Listener, Runtime};
use highwater_types::{Offset, SessionUser, TopicIdPartition};

use crate::authorization::AclCache;
use crate::browse::Mailbox;
use crate::catch_up::CatchUp;
use crate::memory::DeliveryMemory;
use crate::offsets::StartOffsets;
use crate::publisher::{Blocked, Publisher};
use crate::session::{ConnectionState, Session, Subscription};
use crate::store::SessionHandle;
use crate::sys::CoreCounters;
use crate::tailer::Tailer;
use crate::topics::{self, RETRY_BACKOFF};
use crate::trie::SubscriptionTrie;
use crate::{MESSAGES_TOPIC, MqttFrontend, connection, rules};

/// How often a hub with sessions looks for new partitions and at its memory.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Clients are disconnected once a write has kept a message set in memory for this many checks at
/// which memory is exhausted.
const BLOCKED_CHECKS_MAX: u32 = 8;

/// How many sessions may read the log, and how many may read retained messages, at once.
const CONCURRENT_READS_MAX: usize = 8;

/// How long a SUBSCRIBE waits for the partitions' leaders.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it waits for the leaders of topics that its filters cannot match.
const UNMATCHED_TIMEOUT: Duration = Duration::from_millis(250);

/// The MQTT state of one core. It must stay on the core that created it.
pub struct Hub {
    pub(crate) frontend: Arc<MqttFrontend>,
    pub(crate) router: Rc<Router>,
    pub(crate) trie: RefCell<SubscriptionTrie<Rc<Subscription>>>,
    pub(crate) acls: AclCache,
    pub(crate) tailer: Tailer,
    pub(crate) catch_up: CatchUp,
    pub(crate) memory: DeliveryMemory,
    pub(crate) counters: Arc<CoreCounters>,
    pub(crate) catch_up_reads: Semaphore,
    pub(crate) retained_reads: Semaphore,
    topic_creation: Semaphore,
    publisher: RefCell<Publisher>,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) sessions: RefCell<BTreeMap<u64, Rc<Session>>>,
    /// Each shared subscription on this core holds a clone, which counts them.
    pub(crate) memberships: Rc<()>,
    next_session_id: Cell<u64>,
    /// Whether the task of [`Hub::run_checks`] is running.
    is_checking: Cell<bool>,
}

impl Hub {
    /// Creates the hub of the calling core. The first hub of a broker also runs the front end's
    /// background tasks, so a broker needs one even if it has no MQTT listener.
    pub fn new(frontend: &Arc<MqttFrontend>) -> Rc<Self> {
        let router = Router::new(Arc::clone(&frontend.broker));
        frontend.start_background_tasks(&router);
        Rc::new(Self {
            frontend: Arc::clone(frontend),
            router,
            trie: RefCell::default(),
            acls: AclCache::default(),
            tailer: Tailer::default(),
            catch_up: CatchUp::default(),
            memory: DeliveryMemory::new(frontend.settings.queued_bytes_max),
            counters: frontend.sys.cores.add_core(),
            catch_up_reads: Semaphore::new(CONCURRENT_READS_MAX),
            retained_reads: Semaphore::new(CONCURRENT_READS_MAX),
            topic_creation: Semaphore::new(1),
            publisher: RefCell::default(),
            mailbox: frontend.mailboxes.add(),
            sessions: RefCell::default(),
            memberships: Rc::default(),
            next_session_id: Cell::new(0),
            is_checking: Cell::new(false),
        })
    }

    /// Serves the connections of `listener` until the broker stops.
    pub async fn serve(self: Rc<Self>, listener: (Arc<settings::Listener>, Listener)) {
        let (broker, runtime) = (Arc::clone(&self.frontend.broker), self.runtime().clone());
        self.frontend.add_listener(&listener.0);
        let serve = move |reader, writer, client| {
            let accepted_at = self.runtime().mono();
            connection::serve(Rc::clone(&self), reader, writer, (client, accepted_at))
        };
        broker.accept(runtime, listener, serve).await;
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.frontend.broker.runtime()
    }

    /// Creates the log topics if they are missing. Returns whether they exist.
    pub(crate) async fn ensure_topics(&self) -> bool {
        topics::ensure(&self.frontend.broker, &self.topic_creation).await
    }

    /// See [`SessionHandle::new`]. One caller at a time creates the topic.
    pub(crate) async fn session_handle(
        &self,
        (client_id, user): (Arc<str>, SessionUser),
        expiry_s: u32,
    ) -> Option<SessionHandle> {
        let store = &self.frontend.store;
        let _permit = match store.coordinators.partition(&client_id) {
            Some(_) => None,
            None => Some(self.topic_creation.acquire().await),
        };
        SessionHandle::new(store, (client_id, user), expiry_s).await
    }

    /// See [`Publisher::publish`].
    pub(crate) fn publish(
        &self,
        client_id: &str,
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        let mut publisher = self.publisher.borrow_mut();
        publisher.publish((&self.frontend, &self.router), client_id, publish)
    }

    /// See [`Publisher::partition`].
    pub(crate) fn partition(&self, topic: &str) -> Result<TopicIdPartition, Blocked> {
        self.publisher.borrow_mut().partition(&self.frontend, topic)
    }

    /// See [`Publisher::is_exposed`].
    pub(crate) fn is_exposed(&self, topic: &str) -> bool {
        self.publisher
            .borrow_mut()
            .is_exposed(&self.frontend, topic)
    }

    /// Waits until publishing is worth another try. Returns `false` if it is not.
    pub(crate) async fn unblock(&self, blocked: Blocked) -> bool {
        match blocked {
            Blocked::Backpressure(oldest) => {
                self.runtime().mark("mqtt.backpressure");
                // The batch may belong to other clients, so its result does not matter here.
                let _ = oldest.await;
                true
            }
            Blocked::NoTopic(name) => {
                topics::ensure_target(&self.frontend.broker, &self.topic_creation, &name).await
            }
        }
    }

    /// Adds a session whose connection runs in the task of `waker`.
    pub(crate) fn add_session(
        self: &Rc<Self>,
        client: (Identity, Arc<str>),
        connection: ConnectionState,
        waker: Waker,
    ) -> Rc<Session> {
        let id = self.next_session_id.replace(self.next_session_id.get() + 1);
        let session = Session::new(id, client, connection, waker);
        self.sessions.borrow_mut().insert(id, Rc::clone(&session));
        self.frontend.sys.client_connected();
        if !self.is_checking.replace(true) {
            self.mailbox.open();
            self.runtime()
                .spawn("mqtt hub", Rc::clone(self).run_checks());
        }
        session
    }

    /// Stops the messages to `session` and drops those that are queued. The session keeps its
    /// subscriptions for its last snapshot. Idempotent.
    pub(crate) fn remove_session(&self, session: &Session) {
        if self.sessions.borrow_mut().remove(&session.id).is_none() {
            return;
        }
        self.frontend.sys.client_disconnected();
        for filter in session.subscriptions.borrow().keys() {
            self.trie.borrow_mut().remove(filter, session.id);
        }
        session.memberships.borrow().iter().for_each(|it| it.stop());
        session.queue.borrow_mut().release();
    }

    /// Updates this core's part of `$SYS/broker/subscriptions/count`.
    pub(crate) fn count_subscriptions(&self) {
        self.counters
            .subscriptions
            .set(self.trie.borrow().len() as u64);
    }

    /// Asks every connection that has a subscription to close.
    pub(crate) fn close_subscribers(&self, reason: ReasonCode) {
        let sessions = self.sessions.borrow();
        let subscribers = sessions
            .values()
            .filter(|it| !it.subscriptions.borrow().is_empty());
        subscribers.for_each(|session| session.close(reason));
    }

    /// Asks the leaders where subscriptions to `filters` start. Returns `None` if one does not
    /// respond whose topic they can match.
    ///
    /// The other topics hold no message for them, so these may be read from their start. Their
    /// offsets only save that reading after a change of the rules.
    pub(crate) async fn fetch_start_offsets(&self, filters: &[&str]) -> Option<StartOffsets> {
        let (broker, runtime) = (&self.frontend.broker, self.runtime());
        let deadline = runtime.mono() + SUBSCRIBE_TIMEOUT;
        while runtime.mono() < deadline && self.ensure_topics().await {
            let (mut needed, mut others, mut has_catch_all) = (Vec::new(), Vec::new(), false);
            for (partition, history) in topics::mapped_partitions(broker) {
                has_catch_all |= history.name() == MESSAGES_TOPIC;
                if topics::may_match(&history, filters) {
                    needed.push(partition)
                } else {
                    others.push(partition)
                }
            }
            let ends = rules::fetch_end_offsets(&self.router, &needed, SUBSCRIBE_TIMEOUT).await;
            if has_catch_all && ends.len() == needed.len() {
                let more = rules::fetch_end_offsets(&self.router, &others, UNMATCHED_TIMEOUT).await;
                return Some(ends.into_iter().chain(more).collect());
            }
            runtime.sleep(RETRY_BACKOFF).await;
        }
        None
    }

    /// Makes the tailer deliver every record from the returned offsets on. The caller adds its
    /// subscriptions before it awaits anything.
    ///
    /// The tailer may have passed `starts` while the leaders responded. The subscription then
    /// starts at the tailer's position, which is committed too, and the SUBACK has not been sent
    /// yet.
    pub(crate) fn start_tailing(
        self: &Rc<Self>,
        mut starts: StartOffsets,
        filters: &[&str],
    ) -> Rc<StartOffsets> {
        let is_first = self.trie.borrow().is_empty();
        if is_first {
            self.tailer.retain(&[]);
        }
        for (partition, history) in topics::mapped_partitions(&self.frontend.broker) {
            let is_unread = is_first || self.tailer.is_deferred(partition, &history);
            match starts.get(partition) {
                Some(start) if is_unread => self.tailer.follow(self, partition, start),
                None if is_unread && !topics::may_match(&history, filters) => {
                    self.tailer.defer(partition, history);
                }
                // A partition that is new to a subscription is read from its start.
                _ => self.tailer.follow(self, partition, Offset::ZERO),
            }
        }
        starts.raise(self.tailer.positions());
        Rc::new(starts)
    }

    /// Runs the periodic checks for as long as there are sessions or cached records.
    async fn run_checks(self: Rc<Self>) {
        loop {
            self.serve_queries_for(CHECK_INTERVAL).await;
            let partitions = if self.trie.borrow().is_empty() {
                Vec::new()
            } else {
                topics::mapped_partitions(&self.frontend.broker)
            };
            self.tailer.retain(&partitions);
            for (partition, history) in partitions {
                if !self.tailer.is_deferred(partition, &history) {
                    self.tailer.follow(&self, partition, Offset::ZERO);
                }
            }
            if self.memory.is_exhausted() || self.runtime().buggify("mqtt.release-queues") {
                self.release_memory();
            }
            self.count_subscriptions();
            self.acls.release();
            let has_no_caches = self.catch_up.release_idle(self.runtime().mono());
            if has_no_caches && self.sessions.borrow().is_empty() {
                self.mailbox.close();
                return self.is_checking.set(false);
            }
        }
    }

    /// Drops all queued messages, so that the sessions take turns in reading them again. A
    /// half-written packet cannot be dropped, so clients that are slow to read theirs are closed.
    fn release_memory(&self) {
        let sessions = self.sessions.borrow();
        for session in sessions.values() {
            if session.queue.borrow_mut().release() {
                self.runtime().mark("mqtt.queue-released");
                session.wake();
            }
        }
        if !self.memory.is_exhausted() {
            return;
        }
        let (mut slow, mut is_due) = (Vec::new(), false);
        for session in sessions.values() {
            if let Some(checks) = session.blocked_checks.get() {
                session.blocked_checks.set(Some(checks + 1));
                slow.extend((checks >= BLOCKED_CHECKS_MAX / 2).then_some(session));
                is_due |= checks >= BLOCKED_CHECKS_MAX;
            }
        }
        if is_due {
            // If all were closed, they would reconnect together and none would get its message.
            let (older, newer) = slow.split_at(slow.len() / 2);
            older.iter().for_each(|it| it.blocked_checks.set(Some(0)));
            newer
                .iter()
                .for_each(|it| it.close(ReasonCode::QUOTA_EXCEEDED));
        }
    }
}
