//! The subscribers of one core, and what they share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::Identity;
use highwater_metadata::mapping::{EndOffsets, TopicHistory};
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::{Permit, Semaphore};
use highwater_runtime::{Runtime, interval};
use highwater_types::{Offset, TopicIdPartition};

use super::catch_up::BlockCache;
use super::idle_positions::IdlePositions;
use super::mailbox::Mailbox;
use super::memory::DeliveryMemory;
use super::subscription_memory::{SubscriptionMemory, TURN_LEVELS};
use super::tailer::Tailer;
use super::{Subscriber, SubscriberTrie, presence, reclaim};
use crate::context::MqttContext;
use crate::context::authorization::AclCache;
use crate::context::counters::CoreCounters;
use crate::filter::{filter_cost, topic_filter};
use crate::mapping::offsets::StartOffsets;
use crate::mapping::rules;
use crate::mapping::topics::{self, MESSAGES_TOPIC};
use crate::session::{Session, Subscription};

/// How many sessions may read at once from each of the log, the object store and the retained messages.
const CONCURRENT_READS_MAX: usize = 8;

/// How long a SUBSCRIBE waits for the partitions' leaders.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long it waits for the leaders of topics that its filters cannot match.
const UNMATCHED_TIMEOUT: Duration = Duration::from_millis(250);
/// How long it waits for the partitions from which names have moved to reach their boundary. An open
/// transaction can prevent that for minutes, so the subscription then starts at the boundary.
const BOUNDARY_TIMEOUT: Duration = Duration::from_secs(2);

/// The subscribers of one core. It must stay on the core that created it.
pub(crate) struct DeliveryHub {
    pub(crate) ctx: Arc<MqttContext>,
    pub(crate) router: Rc<Router>,
    pub(crate) trie: RefCell<SubscriberTrie>,
    pub(crate) acls: AclCache,
    pub(crate) tailer: Tailer,
    pub(crate) blocks: BlockCache,
    pub(crate) memory: DeliveryMemory,
    pub(crate) counters: Arc<CoreCounters>,
    pub(crate) catch_up_reads: Semaphore,
    /// For the reads that wait for the object store, so that they delay no others.
    pub(crate) tiered_reads: Semaphore,
    pub(crate) retained_reads: Semaphore,
    /// Held by the few sessions that poll for memory, while the others wait.
    memory_polls: Semaphore,
    pub(crate) levels: SubscriptionMemory,
    pub(crate) topic_creation: Semaphore,
    mailbox: Arc<Mailbox>,
    pub(crate) subscribers: RefCell<BTreeMap<u64, Rc<Subscriber>>>,
    /// `mqtt.presence.enable`, as of the last [`presence::refresh`].
    pub(crate) has_presence: Cell<bool>,
    next_id: Cell<u64>,
    /// Whether the task of [`DeliveryHub::run_checks`] is running.
    is_checking: Cell<bool>,
}

impl DeliveryHub {
    /// Creates the hub of the calling core.
    pub(crate) fn new(
        ctx: &Arc<MqttContext>,
        router: Rc<Router>,
        mailbox: Arc<Mailbox>,
    ) -> Rc<Self> {
        let node_bytes = Rc::default();
        Rc::new(Self {
            ctx: Arc::clone(ctx),
            router,
            trie: RefCell::new(SubscriberTrie::counted_in(&node_bytes)),
            acls: AclCache::new(ctx),
            tailer: Tailer::default(),
            blocks: BlockCache::new(&ctx.broker),
            memory: DeliveryMemory::new(ctx),
            counters: ctx.sys.cores.add_core(),
            catch_up_reads: Semaphore::new(CONCURRENT_READS_MAX),
            tiered_reads: Semaphore::new(CONCURRENT_READS_MAX),
            retained_reads: Semaphore::new(CONCURRENT_READS_MAX),
            memory_polls: Semaphore::new(CONCURRENT_READS_MAX),
            levels: SubscriptionMemory::new(ctx, node_bytes),
            topic_creation: Semaphore::new(1),
            mailbox,
            subscribers: RefCell::default(),
            has_presence: Cell::new(false),
            next_id: Cell::new(0),
            is_checking: Cell::new(false),
        })
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.ctx.broker.runtime()
    }

    /// Creates the log topics if they are missing. Returns whether they exist.
    pub(crate) async fn ensure_topics(&self) -> bool {
        topics::ensure(&self.ctx.broker, &self.topic_creation).await
    }

    /// Adds a subscriber whose connection runs in the task of `waker`.
    pub(crate) fn add(
        self: &Rc<Self>,
        client: (Identity, Arc<str>, u16),
        state: Session,
        waker: Waker,
    ) -> Rc<Subscriber> {
        presence::refresh(self);
        let id = self.next_id.replace(self.next_id.get() + 1);
        let subscriber = Subscriber::new(id, client, state, waker);
        self.subscribers
            .borrow_mut()
            .insert(id, Rc::clone(&subscriber));
        self.ctx.sys.client_connected();
        if !self.is_checking.replace(true) {
            self.mailbox.open();
            self.runtime()
                .spawn("mqtt hub", Rc::clone(self).run_checks());
        }
        subscriber
    }

    /// Adds the filters of a resumed session to the trie.
    pub(crate) async fn restore_filters(&self, subscriber: &Rc<Subscriber>) {
        let positions = subscriber.positions(&self.tailer);
        self.visit_filters(subscriber, |trie, filter, it| {
            subscriber.add_to(trie, filter, it)
        })
        .await;
        // The tailer may have matched records against only some of the filters.
        subscriber.queue.borrow_mut().release();
        if subscriber.subscriptions().reads_log() {
            subscriber.read_from(&positions, &self.tailer);
        }
    }

    /// Calls `visit` for each subscription that is not shared, and yields after every [`TURN_LEVELS`].
    pub(crate) async fn visit_filters(
        &self,
        subscriber: &Subscriber,
        visit: impl Fn(&mut SubscriberTrie, &str, &Rc<Subscription>),
    ) {
        let turn = |first: &str| {
            let all = subscriber.subscriptions();
            let mut levels = 0;
            for (filter, it) in all.starting_at(first).filter(|it| it.1.member.is_none()) {
                if levels >= TURN_LEVELS {
                    return Some(filter.to_owned());
                }
                levels += filter_cost(filter);
                visit(&mut self.trie.borrow_mut(), filter, it);
            }
            None
        };
        let mut next = turn("");
        while let Some(first) = next {
            self.runtime().yield_to_io().await;
            next = turn(&first);
        }
    }

    /// Stops the messages to `subscriber` and drops those that are queued. The session keeps its
    /// subscriptions for its last snapshot. Idempotent.
    pub(crate) fn remove(&self, subscriber: &Subscriber) {
        if self
            .subscribers
            .borrow_mut()
            .remove(&subscriber.id)
            .is_none()
        {
            return;
        }
        self.ctx.sys.client_disconnected();
        for (filter, subscription) in subscriber.subscriptions().of_log() {
            subscriber.remove_from(&mut self.trie.borrow_mut(), filter, subscription);
        }
        subscriber.queue.borrow_mut().release();
    }

    /// Waits for one of `reads`, and for memory. A session without memory holds no permit.
    pub(crate) async fn read_permit(&self, reads: &Semaphore, subscriber: &Subscriber) -> Permit {
        let principal = subscriber.identity.owner();
        loop {
            let permit = reads.acquire_for(principal).await;
            if self.memory.may_read(subscriber) {
                return permit;
            }
            drop(permit);
            let _turn = self.memory_polls.acquire_for(principal).await;
            if !self.memory.may_read(subscriber) {
                self.runtime().sleep(interval::RETRY).await;
            }
        }
    }

    /// Updates this core's part of `$SYS/broker/subscriptions/count`.
    pub(crate) fn count_subscriptions(&self) {
        self.counters
            .subscriptions
            .set(self.trie.borrow().len() as u64);
    }

    /// Asks every connection that has a subscription to close.
    pub(crate) fn close_subscribers(&self, reason: ReasonCode) {
        let subscribers = self.subscribers.borrow();
        let subscribers = subscribers
            .values()
            .filter(|it| it.subscriptions().reads_log());
        subscribers.for_each(|subscriber| subscriber.close(reason));
    }

    /// Asks the leaders where subscriptions to `filters` start. Returns `None` if one does not
    /// respond whose topic they can match.
    ///
    /// The other topics hold no message for them, so these may be read from their start. Their
    /// offsets only save that reading after a change of the rules.
    pub(crate) async fn fetch_start_offsets(&self, filters: &[&str]) -> Option<StartOffsets> {
        let (broker, runtime) = (&self.ctx.broker, self.runtime());
        let began = runtime.mono();
        while runtime.mono() < began + SUBSCRIBE_TIMEOUT && self.ensure_topics().await {
            let epoch = broker.metadata().state().routing().epoch();
            let (mut needed, mut others, mut has_catch_all) = (Vec::new(), Vec::new(), false);
            for (partition, history) in topics::mapped_partitions(broker) {
                has_catch_all |= history.name() == MESSAGES_TOPIC;
                if topics::may_match(&history, filters) {
                    needed.push(partition)
                } else {
                    others.push(partition)
                }
            }
            let mut ends = rules::fetch_end_offsets(&self.router, &needed, SUBSCRIBE_TIMEOUT).await;
            if has_catch_all && ends.len() == needed.len() {
                let more = rules::fetch_end_offsets(&self.router, &others, UNMATCHED_TIMEOUT).await;
                // Otherwise a subscription could get an older message of a name that has moved, but not
                // the newer one.
                let state = broker.metadata().state();
                let is_lowered = lower_to_limits(&state, &mut ends);
                if state.routing().epoch() == epoch
                    && (!is_lowered || runtime.mono() >= began + BOUNDARY_TIMEOUT)
                {
                    return Some(ends.into_iter().chain(more).collect());
                }
            }
            runtime.sleep(interval::RETRY).await;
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
        for (partition, history) in topics::mapped_partitions(&self.ctx.broker) {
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
        let mut idle_positions = IdlePositions::default();
        loop {
            self.mailbox.serve_for(&self, interval::TICK).await;
            idle_positions.advance(&self);
            presence::refresh(&self);
            let partitions = if self.trie.borrow().is_empty() {
                Vec::new()
            } else {
                topics::mapped_partitions(&self.ctx.broker)
            };
            self.tailer.retain(&partitions);
            for (partition, history) in partitions {
                self.follow_if_needed(partition, history);
            }
            self.memory.update();
            reclaim::check(&self);
            self.levels.release_nodes();
            self.count_subscriptions();
            self.acls.release();
            let has_no_caches = self.blocks.release_idle();
            if has_no_caches && self.subscribers.borrow().is_empty() {
                self.mailbox.close();
                return self.is_checking.set(false);
            }
        }
    }

    /// Follows a new partition, or a deferred one that a subscription can match by now.
    fn follow_if_needed(self: &Rc<Self>, partition: TopicIdPartition, history: Arc<TopicHistory>) {
        let may_match = |it: &Rc<Subscriber>| {
            it.subscriptions()
                .of_log()
                .any(|(filter, _)| history.may_match(topic_filter(filter)))
        };
        let stays_deferred = self.tailer.is_deferred(partition, &history)
            || self.tailer.was_deferred(partition)
                && !self.subscribers.borrow().values().any(may_match);
        if stays_deferred {
            self.tailer.defer(partition, history)
        } else {
            self.tailer.follow(self, partition, Offset::ZERO)
        }
    }
}

/// Lowers `ends` until each respects its [`MetadataState::delivery_limit`]. Returns whether one did
/// not.
fn lower_to_limits(state: &MetadataState, ends: &mut EndOffsets) -> bool {
    let mut is_lowered = false;
    while let Some((partition, limit)) = ends.iter().find_map(|(partition, end)| {
        let limit = state.delivery_limit(*partition, |other| ends.get(&other).copied());
        (limit < *end).then_some((*partition, limit))
    }) {
        ends.insert(partition, limit);
        is_lowered = true;
    }
    is_lowered
}
