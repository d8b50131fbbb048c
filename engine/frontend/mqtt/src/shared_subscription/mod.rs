//! Shared subscriptions, `$share/GROUP/FILTER`. Source: MQTT 5, 4.8.2.
//!
//! ```text
//!  log --> Readers --matching offsets--> Dispatcher --snapshots--> session coordinator
//!                                         |      '--notifications--> Watcher, for a core's members
//!                                         '--offsets, in response to polls--> Membership
//! ```
//! The dispatcher runs on the broker that coordinates the group's key, and stores the group as a
//! session with that key. So it is fenced, replicated and expires like a client's session. The
//! member's session reads the records that are assigned to it.

mod access;
mod backlog;
mod dispatcher;
mod dormant;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod group;
mod membership;
mod notifications;
mod readers;
mod watcher;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_partition::ReadySet;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::task::timeout;
use highwater_runtime::{Charge, Lock, Table};
use highwater_types::{LeaderEpoch, MemoryKind, Principal, SessionKey, TopicId, TopicIdPartition};

use crate::context::MqttContext;
use crate::filter::filter_cost;
use crate::peer::{SharedSubscriptionRequest, SharedSubscriptionResponse, WatchMembers};
use crate::store::SessionStore;
use dispatcher::Dispatcher;
use dormant::DormantGroups;
pub(crate) use group::{group_position, reset_member_epochs, truncate_group};
pub(crate) use membership::{JoinError, Membership};
use notifications::Notifications;
use readers::Readers;
pub(crate) use watcher::Watchers;

/// How often the members' timeouts are checked, and changes that can wait are saved.
const TICK: Duration = Duration::from_millis(500);

/// The stored cursors of each group are checked at one of this many ticks.
const CURSOR_CHECK_TICKS: u64 = 8;

/// The dispatcher of a group without connected members runs again after this long, in ms, to end
/// the group if their sessions have ended. Only so many start at each interval.
const DORMANT_MS: u64 = 300_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
const SWEEP_GROUPS_MAX: usize = 256;
/// The memory of a group with its task, and of each level of its filter.
const GROUP_BYTES: usize = 4 << 10;
const LEVEL_BYTES: usize = crate::delivery::trie::NODE_BYTES;

/// A partition of `__mqtt_sessions` in one leader epoch.
type Coordinator = (u32, LeaderEpoch);

/// The dispatchers that run on this broker.
pub(crate) struct SharedSubscriptionDispatchers {
    services: Arc<Services>,
    running: Lock<Running>,
    changed: Arc<ReadySet>,
}

/// What every dispatcher uses.
struct Services {
    ctx: Arc<MqttContext>,
    store: Arc<SessionStore>,
    notifications: Notifications,
    /// Both the running and the dormant groups.
    groups: Table,
    backlogs: Table,
    dormant: DormantGroups,
}

struct Running {
    by_filter: BTreeMap<String, Arc<Dispatcher>>,
    by_id: BTreeMap<u64, Arc<Dispatcher>>,
    last_id: u64,
    /// The dispatchers whose tasks the background core must start.
    starting: Vec<(Arc<Dispatcher>, Option<Charge>)>,
}

impl SharedSubscriptionDispatchers {
    pub(crate) fn new(ctx: &Arc<MqttContext>, store: &Arc<SessionStore>) -> Arc<Self> {
        let services = Arc::new(Services {
            ctx: Arc::clone(ctx),
            store: Arc::clone(store),
            notifications: Notifications::default(),
            backlogs: Table::new(MemoryKind::MqttSharedBacklog, ctx.broker.limit_monitor()),
            groups: Table::new(MemoryKind::MqttSharedGroups, ctx.broker.limit_monitor()),
            dormant: DormantGroups::default(),
        });
        Arc::new(Self {
            services,
            running: Lock::new(Running {
                by_filter: BTreeMap::new(),
                by_id: BTreeMap::new(),
                last_id: 0,
                starting: Vec::new(),
            }),
            changed: ReadySet::new(),
        })
    }

    /// Runs the dispatchers and their readers on the calling core, until the broker stops.
    pub(crate) async fn run(self: Arc<Self>, router: Rc<Router>) {
        let (broker, readers) = (&self.services.ctx.broker, Readers::new(&self, router));
        let runtime = broker.runtime();
        let mut sweep_at = runtime.mono() + SWEEP_INTERVAL;
        let (mut tick_at, mut tick_count) = (Duration::ZERO, 0);
        while !broker.is_stopping() {
            let now = runtime.mono();
            if now >= sweep_at {
                sweep_at = now + SWEEP_INTERVAL;
                self.start_dormant();
                self.services
                    .dormant
                    .expire(now, |it| self.services.is_current(it));
                self.services.notifications.expire();
            }
            if now >= tick_at {
                (tick_at, tick_count) = (now + TICK, tick_count + 1);
                self.tick(&readers, now, tick_count);
            }
            drop(self.changed.take());
            let starting = std::mem::take(&mut self.running.lock().starting);
            for (dispatcher, charge) in starting {
                let (this, readers) = (Arc::clone(&self), Rc::clone(&readers));
                runtime.spawn("mqtt share dispatcher", async move {
                    dispatcher.run(&readers).await;
                    let mut running = this.running.lock();
                    running.by_filter.remove(&dispatcher.filter);
                    running.by_id.remove(&dispatcher.id);
                    drop(charge);
                });
            }
            let wake_at = if self.running.lock().by_id.is_empty() {
                sweep_at
            } else {
                tick_at
            };
            timeout(runtime, wake_at - now, self.changed.notified()).await;
        }
        self.all().iter().for_each(|it| it.stop());
    }

    fn tick(&self, readers: &Rc<Readers>, now: Duration, tick_count: u64) {
        readers.update_partitions();
        let mut is_current = BTreeMap::new();
        for dispatcher in self.all() {
            if !*is_current
                .entry(dispatcher.coordinator)
                .or_insert_with_key(|it| self.services.is_current(*it))
            {
                dispatcher.stop();
                continue;
            }
            if (dispatcher.id + tick_count).is_multiple_of(CURSOR_CHECK_TICKS) {
                dispatcher.check_cursors(readers, now);
            }
            dispatcher.tick(&readers.router, now);
        }
    }

    fn all(&self) -> Vec<Arc<Dispatcher>> {
        self.running.lock().by_id.values().cloned().collect()
    }

    fn start_dormant(&self) {
        let mono_ms = self.services.ctx.broker.runtime().mono().as_millis() as u64;
        for shard in self
            .services
            .store
            .coordinators
            .shards()
            .unwrap_or_default()
        {
            let dormant = shard.read(|it| {
                let filters = it
                    .idle_internal_keys(mono_ms, DORMANT_MS)
                    .take(SWEEP_GROUPS_MAX);
                filters.map(str::to_owned).collect::<Vec<_>>()
            });
            for filter in dormant.unwrap_or_default() {
                self.get_or_start(
                    &filter,
                    None,
                    (shard.partition().key().partition, shard.epoch()),
                );
            }
        }
    }

    /// Ends [`SharedSubscriptionDispatchers::run`], because the broker is stopping.
    pub(crate) fn close(&self) {
        self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
    }

    /// Handles a member's request.
    pub(crate) async fn handle(
        &self,
        call: &SharedSubscriptionRequest,
    ) -> Response<SharedSubscriptionRequest> {
        let coordinator = match self
            .services
            .store
            .coordinators
            .shard(SessionKey::internal(&call.filter).client_id())
        {
            Ok(Some(shard)) => (shard.partition().key().partition, shard.epoch()),
            _ => {
                let why = "this broker does not coordinate the shared subscription";
                return Err(PeerRejection::unavailable(why));
            }
        };
        let Some(dispatcher) = self.get_or_start(&call.filter, Some(&call.user), coordinator)
        else {
            return Ok(SharedSubscriptionResponse::QuotaExceeded);
        };
        // The member's retry starts a dispatcher that is charged to its user.
        if dispatcher.coordinator != coordinator || dispatcher.owner.is_none() {
            dispatcher.stop();
        }
        let reply = dispatcher.handle(call).await;
        reply.ok_or_else(|| PeerRejection::unavailable("the dispatcher has stopped or cannot save"))
    }

    /// Handles [`WatchMembers`].
    pub(crate) async fn handle_watch(&self, call: WatchMembers) -> Vec<u64> {
        let (runtime, notifications) = (
            self.services.ctx.broker.runtime(),
            &self.services.notifications,
        );
        let now = runtime.mono();
        let must_poll = call.heartbeats.into_iter().filter(|heartbeat| {
            let dispatcher = self
                .running
                .lock()
                .by_id
                .get(&heartbeat.dispatcher)
                .cloned();
            !dispatcher.is_some_and(|it| it.heartbeat(now, heartbeat))
        });
        notifications.add(must_poll.map(|it| (call.watcher, it.member)));
        notifications
            .take(
                runtime,
                call.watcher,
                Duration::from_millis(call.wait_ms.into()),
            )
            .await
    }

    /// Returns `None` if `user` has its share of the groups. The sweep has no user.
    fn get_or_start(
        &self,
        filter: &str,
        user: Option<&str>,
        coordinator: Coordinator,
    ) -> Option<Arc<Dispatcher>> {
        let running = &mut *self.running.lock();
        if !running.by_filter.contains_key(filter) {
            let Services {
                groups, dormant, ..
            } = &*self.services;
            let owner = user.map(Principal::user);
            let creator = owner.as_ref().filter(|_| !dormant.resume(filter));
            let charge = creator.map(|it| groups.try_charge(it, weight(filter)));
            let charge = charge.transpose().ok()?;
            running.last_id += 1;
            let dispatcher = Dispatcher::new(
                running.last_id,
                (filter, owner),
                coordinator,
                &self.services,
            );
            running
                .by_filter
                .insert(filter.to_owned(), Arc::clone(&dispatcher));
            running.by_id.insert(dispatcher.id, Arc::clone(&dispatcher));
            running.starting.push((dispatcher, charge));
            self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
        }
        running.by_filter.get(filter).cloned()
    }
}

impl Services {
    /// Whether this broker still leads the partition in that epoch.
    fn is_current(&self, (partition, epoch): Coordinator) -> bool {
        self.store
            .coordinators
            .shard_at(partition)
            .is_ok_and(|it| it.epoch() == epoch)
    }
}

fn weight(filter: &str) -> usize {
    GROUP_BYTES + filter_cost(filter) * LEVEL_BYTES
}
