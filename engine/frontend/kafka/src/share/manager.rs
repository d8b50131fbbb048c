//! The share sessions and share partitions of a broker. Kafka: `SharePartitionManager`.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use highwater_broker::Broker;
use highwater_metadata::settings::ShareGroupConfig;
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Lock, LogLimiter, Table};
use highwater_types::{LeaderEpoch, MemoryKind, Principal, TopicId, TopicIdPartition};

use super::cached_partition::CachedPartition;
use super::dead_letters::DeadLetterLimits;
use super::persister::Persister;
use super::sessions::{SessionId, ShareSessions};
use super::{
    AcknowledgeError, INITIAL_EPOCH, Member, SessionChange, SessionPartition, ShareSessionError,
    ShareTotals,
};
use crate::KafkaFrontend;
use crate::context::Context;

/// Limit on the calls to group coordinators. They share their connections with heartbeats and with
/// the calls for transactions.
const CALLS_MAX: usize = 512;

/// How many more partitions than the cluster a session may have. Each request visits all of them.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

/// Shared by all cores. None of its locks is held while that of a share partition is taken.
pub(crate) struct ShareManager {
    broker: Arc<Broker>,
    sessions: Lock<ShareSessions>,
    /// By group id. Each has a running [`Persister`], which removes it.
    partitions: Lock<BTreeMap<Arc<str>, BTreeMap<TopicIdPartition, Arc<CachedPartition>>>>,
    totals: Arc<Lock<ShareTotals>>,
    clock: AtomicU64,
    is_closed: AtomicBool,
    /// Of sessions and share partitions.
    pub(super) memory: Table,
    pub(super) calls: Semaphore,
    pub(super) dead_letters: DeadLetterLimits,
    pub(super) delivery_limit_log: LogLimiter,
    pub(super) failure_log: LogLimiter,
}

impl ShareManager {
    pub(crate) fn new(broker: &Arc<Broker>) -> Arc<Self> {
        let memory = Table::new(MemoryKind::ShareGroups, broker.limit_monitor());
        Arc::new(Self {
            broker: Arc::clone(broker),
            sessions: Lock::new(ShareSessions::new(memory.clone())),
            partitions: Lock::default(),
            totals: Arc::default(),
            clock: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            memory,
            calls: Semaphore::new(CALLS_MAX),
            dead_letters: DeadLetterLimits::new(broker.settings().memory.budget.limit / 64),
            delivery_limit_log: LogLimiter::default(),
            failure_log: LogLimiter::default(),
        })
    }

    /// The current settings of `group`.
    pub(crate) fn config(broker: &Broker, group: &str) -> ShareGroupConfig {
        let state = broker.metadata().state();
        broker
            .settings()
            .share_groups
            .of_group(state.group_configs(group))
    }

    /// Advances and returns a logical time, which orders events on all cores and serves as an id.
    pub(super) fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::AcqRel)
    }

    pub(crate) fn totals(&self) -> ShareTotals {
        let mut totals = *self.totals.lock();
        totals.sessions = self.sessions.lock().count() as u64;
        totals.partitions = self
            .partitions
            .lock()
            .values()
            .map(|it| it.len() as u64)
            .sum();
        totals
    }

    pub(crate) fn blocked_dead_letters(&self) -> Vec<(String, String)> {
        let all = self.all().into_iter();
        let by_topic =
            BTreeMap::from_iter(all.filter_map(|it| it.dead_letter_problem.lock().clone()));
        by_topic.into_iter().collect()
    }

    /// Opens, continues or closes the session of a request.
    pub(crate) fn begin_request(
        self: &Arc<Self>,
        broker: &Broker,
        context: &Context<'_>,
        id: SessionId,
        change: &SessionChange<'_>,
    ) -> Result<Arc<Member>, ShareSessionError> {
        let now = self.tick();
        let partitions_max =
            broker.metadata().state().partition_count() as usize + UNKNOWN_PARTITIONS_MAX;
        let result = if change.epoch == INITIAL_EPOCH {
            if change.added.len() > partitions_max {
                return Err(ShareSessionError::TooManyPartitions);
            }
            let (_, connection) = context
                .share_sessions
                .0
                .get_or_init(|| (Arc::downgrade(self), now));
            let limit = broker.settings().share_groups.sessions_max as usize;
            let opened = self
                .sessions
                .lock()
                .open(id, *connection, change.added, limit, now);
            opened.map_err(ShareSessionError::Limited)
        } else {
            self.sessions
                .lock()
                .update(&id, change, partitions_max, now)
        };
        if let Err(ShareSessionError::Limited(exceeded)) = &result {
            broker.limit_monitor().report(exceeded);
        }
        result
    }

    /// The partitions in the session of `member`.
    pub(crate) fn session_partitions(
        &self,
        member: &Member,
    ) -> Vec<(TopicIdPartition, SessionPartition)> {
        let mut sessions = self.sessions.lock();
        let all = sessions.partitions(member).into_iter().flatten();
        all.map(|(key, it)| (*key, *it)).collect()
    }

    /// Sets [`SessionPartition::is_reported`].
    pub(crate) fn set_reported(&self, member: &Member, key: TopicIdPartition, is_reported: bool) {
        let mut sessions = self.sessions.lock();
        if let Some(it) = sessions
            .partitions(member)
            .and_then(|all| all.get_mut(&key))
        {
            it.is_reported = is_reported;
        }
    }

    /// Releases the records of `member`, also in partitions that have left its session.
    pub(crate) fn release_all(&self, member: &Member) {
        let partitions = self.partitions.lock().get(member.group()).cloned();
        let config = Self::config(&self.broker, member.group());
        for cached in partitions.unwrap_or_default().values() {
            cached.update(|it| {
                it.config = config;
                it.release_all(member.owner);
            });
        }
    }

    /// The share partition that was loaded, or is loading, in the leader epoch `epoch`.
    pub(crate) fn get(
        &self,
        group: &str,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> Option<Arc<CachedPartition>> {
        let partitions = self.partitions.lock();
        partitions
            .get(group)?
            .get(&key)
            .filter(|it| it.epoch == epoch)
            .cloned()
    }

    /// Like [`ShareManager::get`], but starts a load that is charged to `principal`. `None` at its
    /// memory limit, during a shutdown, and until the copy from another epoch is gone.
    pub(crate) fn get_or_load(
        &self,
        frontend: &Arc<KafkaFrontend>,
        principal: &Principal,
        (group, key): (&Arc<str>, TopicIdPartition),
        epoch: LeaderEpoch,
    ) -> Option<Arc<CachedPartition>> {
        let mut partitions = self.partitions.lock();
        if let Some(cached) = partitions.get(group).and_then(|it| it.get(&key)).cloned() {
            drop(partitions);
            if cached.epoch < epoch {
                cached.unload(AcknowledgeError::Fenced);
            }
            return (cached.epoch == epoch).then_some(cached);
        }
        if self.is_closed.load(Ordering::Acquire) {
            return None;
        }
        let cached = CachedPartition::new(Arc::clone(group), key, epoch, Arc::clone(&self.totals));
        let persister = Persister::new(frontend, &cached, principal)?;
        partitions
            .entry(Arc::clone(group))
            .or_default()
            .insert(key, Arc::clone(&cached));
        drop(partitions);
        frontend
            .broker
            .runtime()
            .spawn("share-partition", persister.run());
        Some(cached)
    }

    pub(super) fn remove(&self, cached: &CachedPartition) {
        let mut partitions = self.partitions.lock();
        let of_group = partitions
            .get_mut(&cached.group)
            .expect("it is removed once");
        of_group.remove(&cached.key);
        if of_group.is_empty() {
            partitions.remove(&cached.group);
        }
    }

    /// Unloads the share partitions whose leader epoch has ended.
    pub(crate) fn leadership_changed(&self, broker: &Broker) {
        let catalog = broker.catalog();
        self.unload_if(|cached| {
            let partition = catalog.with_key(cached.key);
            !partition.is_some_and(|it| it.is_leader() && it.epoch() == cached.epoch)
        });
    }

    pub(crate) fn topic_deleted(&self, topic: TopicId) {
        self.unload_if(|cached| cached.key.topic == topic);
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.unload_if(|_| true);
    }

    fn all(&self) -> Vec<Arc<CachedPartition>> {
        let partitions = self.partitions.lock();
        partitions
            .values()
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    fn unload_if(&self, matches: impl Fn(&CachedPartition) -> bool) {
        for cached in self.all().iter().filter(|it| matches(it)) {
            cached.unload(AcknowledgeError::Fenced);
        }
    }
}

/// Belongs to a connection. Dropping it closes the connection's sessions and releases their records.
#[derive(Debug, Default)]
pub(crate) struct ConnectionSessions(OnceCell<(Weak<ShareManager>, u64)>);

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        if let Some((manager, connection)) = self.0.get()
            && let Some(manager) = manager.upgrade()
        {
            let members = manager.sessions.lock().disconnect(*connection);
            members.iter().for_each(|it| manager.release_all(it));
        }
    }
}
