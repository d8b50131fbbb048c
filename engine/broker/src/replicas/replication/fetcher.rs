//! The replica fetcher: one task for each leader that this broker follows. Kafka:
//! ReplicaFetcherThread.
//!
//! ```text
//!  changed positions --Fetch--> leader --response--> partitions append --> positions change
//!                     Progress (offsets fsynced while a Fetch is in flight)
//! ```
//! A *position* is one partition's entry in a fetch request: its fetch offset, last fetched epoch and
//! fsynced offset.
//!
//! Unlike in Kafka, the next fetch cannot serve as the only acknowledgement: it is sent before the
//! fsync ends, and may then wait at the leader. So a `Progress` notice, which has no response,
//! reports the fsync.
//!
//! After a change of leader, the metadata publisher calls [`ReplicaFetchers::add_partitions`]. The fetcher of
//! the old leader forgets the partition, and that of the new leader reports its position. If the
//! logs have diverged, the response makes the partition truncate its log (KIP-101).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Partition, ReadySet};
use highwater_protocol_peer::{Notice, PartitionFetchResponse, ReplicaFetch};
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{Lock, interval};
use highwater_types::{BrokerId, FetchResult, Knob, ReplicaPosition, TopicIdPartition};

use super::compression::decompress;
use super::throttle::{effective_rate, is_throttled_follower};
use crate::base::context::BrokerContext;
use crate::base::peer::Link;
use crate::replicas::replication::throttle::ReplicationThrottle;

/// The maximum record bytes per fetch, and the lower bound to which that shrinks on a slow link.
const FETCH_BYTES: u32 = 4 << 20;
const FETCH_BYTES_MIN: u32 = 64 << 10;

/// How long the leader may delay a fetch while it has nothing to return.
const FETCH_WAIT: Knob<Duration> =
    Knob::new("replication.fetch.wait.ms", Duration::from_millis(500));

/// How much longer than [`FETCH_WAIT`] a response may take.
const FETCH_GRACE: Duration = Duration::from_secs(5);

/// Timeout for a response whose bytes keep arriving: a batch can be 120 MiB, and links may be slow.
const FETCH_MAX: Duration = Duration::from_secs(100);

/// Timeout for connecting to a leader.
const DIAL_LIMIT: Knob<Duration> = Knob::new("replication.dial.ms", Duration::from_secs(1));

/// The replica fetchers of one broker.
///
/// Invariant: each entry of `leaders` has exactly one task, and only that task removes the entry.
pub(crate) struct ReplicaFetchers {
    ctx: Arc<BrokerContext>,
    /// The leaders that this broker fetches from, each with the ready set that wakes its fetcher.
    leaders: Lock<BTreeMap<BrokerId, Arc<ReadySet>>>,
    /// Enforces `follower.replication.throttled.rate`.
    throttle: ReplicationThrottle,
}

/// The follower's side of the incremental fetch session on one connection (as in KIP-227).
#[derive(Default)]
struct FetchSession {
    /// The partitions that follow this session's leader.
    followed: BTreeSet<TopicIdPartition>,
    /// The partitions that no longer do. The next fetch removes them from the leader's session.
    forgotten: Vec<TopicIdPartition>,
    /// The partitions whose positions were sent as notices while a fetch was in flight. Notices may
    /// be lost, and the leader sends nothing for a position that it does not know, so the next
    /// fetch repeats them.
    unconfirmed: BTreeSet<TopicIdPartition>,
}

/// The changes of a [`FetchSession`] that the leader does not know yet.
///
/// Invariant: a forgotten partition is no longer followed, so it has no position here.
#[derive(Default)]
struct SessionChanges {
    positions: Vec<ReplicaPosition>,
    /// The partitions that no longer follow the leader.
    forgotten: Vec<TopicIdPartition>,
}

impl SessionChanges {
    fn check(&self, session: &FetchSession) {
        for key in &self.forgotten {
            assert!(
                !session.followed.contains(key),
                "{key:?} is both forgotten and followed"
            );
        }
    }
}

/// The `bytes_max` of a fetcher's next fetch, which adapts to the speed of the link.
///
/// Invariant: it is between [`FETCH_BYTES_MIN`] and [`FETCH_BYTES`].
#[derive(Clone, Copy)]
struct FetchSize {
    bytes: u32,
}

impl FetchSize {
    /// Called after a failed fetch: the link may be too slow for responses of this size.
    fn shrink(&mut self) {
        self.bytes = (self.bytes / 4).max(FETCH_BYTES_MIN);
        self.check();
    }

    /// Called after a successful fetch.
    fn grow(&mut self) {
        self.bytes = self.bytes.saturating_mul(2).min(FETCH_BYTES);
        self.check();
    }

    fn check(self) {
        let bounds = FETCH_BYTES_MIN..=FETCH_BYTES;
        assert!(
            bounds.contains(&self.bytes),
            "fetch size {} is outside {bounds:?}",
            self.bytes
        );
    }
}

impl ReplicaFetchers {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            leaders: Lock::default(),
            throttle: ReplicationThrottle::default(),
        })
    }

    /// Starts a fetcher for each leader that has none yet, and subscribes the fetcher's
    /// [`ReadySet`] to the partitions that follow that leader. Call it after every change of roles.
    /// Kafka: `addFetcherForPartitions`.
    pub(crate) fn add_partitions(self: &Arc<Self>) {
        if self.ctx.is_single_node() {
            return;
        }
        let mut leaders = self.leaders.lock();
        for partition in self.ctx.catalog().partitions() {
            let Some(leader) = partition.membership().followed_leader else {
                continue;
            };
            let ready_set = leaders.entry(leader).or_insert_with(|| {
                let ready_set = ReadySet::new();
                let fetcher = Arc::clone(self).run_fetcher(leader, Arc::clone(&ready_set));
                self.ctx.runtime.spawn("replica-fetcher", fetcher);
                ready_set
            });
            if partition.subscribe(ready_set) {
                ready_set.notify(partition.key());
            }
        }
    }

    /// Fetches from `leader` until no local partition follows it.
    async fn run_fetcher(self: Arc<Self>, leader: BrokerId, ready_set: Arc<ReadySet>) {
        let ctx = &self.ctx;
        let peers = ctx.peers.clone().expect("a cluster has peers");
        let mut size = FetchSize { bytes: FETCH_BYTES };
        while !ctx.is_stopping() {
            if self.remove_if_idle(leader, &ready_set) {
                return;
            }
            match peers.dial(leader, DIAL_LIMIT.get()).await {
                Ok(link) => {
                    self.fetch_on_connection(leader, &link, &ready_set, &mut size)
                        .await
                }
                // If the leader is down, the metadata soon names a new one.
                Err(_) => ctx.runtime.sleep(interval::RETRY).await,
            }
        }
    }

    /// Unregisters the fetcher of `leader` and returns true if no partition follows that leader.
    fn remove_if_idle(&self, leader: BrokerId, ready_set: &Arc<ReadySet>) -> bool {
        // The check and the removal share one lock: a partition that starts to follow `leader`
        // later either finds this task or starts a new one.
        let mut leaders = self.leaders.lock();
        let catalog = self.ctx.catalog();
        if catalog
            .partitions()
            .any(|partition| follows(partition, leader))
        {
            return false;
        }
        let removed = leaders.remove(&leader);
        assert!(
            removed.is_some_and(|removed| Arc::ptr_eq(&removed, ready_set)),
            "the fetcher for leader {leader} was not the registered one"
        );
        true
    }

    /// Fetches over one connection until it fails or no partition is left to fetch.
    async fn fetch_on_connection(
        &self,
        leader: BrokerId,
        link: &Link,
        ready_set: &Arc<ReadySet>,
        size: &mut FetchSize,
    ) {
        let ctx = &self.ctx;
        let mut session = FetchSession::default();
        // The leader has no positions for this connection yet, so all of them are reported.
        for partition in ctx.catalog().partitions() {
            ready_set.notify(partition.key());
        }
        while !ctx.is_stopping() {
            for key in std::mem::take(&mut session.unconfirmed) {
                ready_set.notify(key);
            }
            let mut changes = self.changed_positions(ready_set, leader, &mut session);
            changes.forgotten.append(&mut session.forgotten);
            if session.followed.is_empty() && changes.positions.is_empty() {
                return;
            }
            let fetch = ReplicaFetch {
                positions: changes.positions,
                forgotten: changes.forgotten,
                ..self.empty_fetch(*size)
            };
            let pending = link.call_bulk(fetch, FETCH_WAIT.get() + FETCH_GRACE, FETCH_MAX);
            let mut pending = pin!(pending);
            let responses = loop {
                match select_biased(pending.as_mut(), ready_set.notified()).await {
                    Either::First(Ok(Ok(responses))) => break responses,
                    Either::First(_) => {
                        size.shrink();
                        return ctx.runtime.sleep(interval::RETRY).await;
                    }
                    Either::Second(()) => {
                        let SessionChanges {
                            positions,
                            forgotten,
                        } = self.changed_positions(ready_set, leader, &mut session);
                        session.forgotten.extend(forgotten);
                        let keys: Vec<_> = positions.iter().map(key_of).collect();
                        session.unconfirmed.extend(&keys);
                        if !keys.is_empty() && !link.notify(Notice::Progress(positions)) {
                            // The send queue is full: report these positions again.
                            ctx.runtime.sleep(interval::RETRY).await;
                            keys.into_iter().for_each(|key| ready_set.notify(key));
                        }
                    }
                }
            };
            size.grow();
            self.record_throttled(&responses);
            self.apply_fetch_response(decompress(&ctx.runtime, responses).await);
        }
    }

    /// A fetch without partitions. It returns by the time that throttled replicas may fetch again.
    fn empty_fetch(&self, size: FetchSize) -> ReplicaFetch {
        let rate = effective_rate(&self.ctx, self.ctx.settings().quotas.follower_rate);
        let now = self.ctx.runtime.mono();
        let allowance = self.throttle.allowance(rate, now);
        let wait = FETCH_WAIT.get().min(allowance.retry_in);
        // Rare case: one batch per response.
        let is_single_batch = self.ctx.runtime.buggify("fetcher.single-batch");
        ReplicaFetch {
            bytes_max: if is_single_batch { 1 } else { size.bytes },
            throttled_bytes_max: u32::try_from(allowance.bytes).unwrap_or(u32::MAX),
            wait_ms: u32::try_from(wait.as_nanos().div_ceil(1_000_000)).expect("it is short"),
            ..ReplicaFetch::default()
        }
    }

    /// Takes the partitions out of `ready_set`, and adds them to `session` or removes them from it.
    fn changed_positions(
        &self,
        ready_set: &ReadySet,
        leader: BrokerId,
        session: &mut FetchSession,
    ) -> SessionChanges {
        let catalog = self.ctx.catalog();
        let mut changes = SessionChanges::default();
        for key in ready_set.take() {
            let partition = catalog.with_key(key);
            let Some(partition) = partition.filter(|partition| follows(partition, leader)) else {
                if session.followed.remove(&key) {
                    changes.forgotten.push(key);
                }
                continue;
            };
            session.followed.insert(key);
            if partition.awaits_packer() {
                // The packer notifies the ready set earlier if it finishes a segment.
                partition.refetch_after(interval::POLL);
                continue;
            }
            let is_in_budget = || {
                catalog
                    .with_id(key.topic)
                    .is_some_and(|topic| topic.settings.is_in_budget)
            };
            // An ISR member keeps fetching without space: the leader keeps it in the ISR only if no
            // other replica can replace it.
            if self.ctx.budget.exceeds_volume()
                && is_in_budget()
                && !partition.membership().is_in_sync
            {
                partition.refetch_after(interval::BLOCKED_RETRY);
                continue;
            }
            // A partition has no position while it recovers from a disk error or fsyncs a truncation or
            // the leader's producer state. It notifies the ready set afterwards.
            changes.positions.extend(partition.position());
        }
        changes.check(session);
        changes
    }

    /// Counts the records of throttled replicas, as they were received, against the follower rate.
    fn record_throttled(&self, responses: &[PartitionFetchResponse]) {
        let rebalance = self.ctx.throttled_rebalance();
        let catalog = self.ctx.catalog();
        for response in responses {
            let key = TopicIdPartition::new(response.topic, response.partition);
            if let FetchResult::Records { bytes, .. } = &response.result
                && is_throttled_follower(&self.ctx, &catalog, rebalance.as_deref(), key)
            {
                self.throttle.record(bytes.len(), self.ctx.runtime.mono());
            }
        }
    }

    /// Passes each partition its result: records to append, or an offset to truncate to.
    fn apply_fetch_response(&self, responses: Vec<PartitionFetchResponse>) {
        let catalog = self.ctx.catalog();
        for response in responses {
            let key = TopicIdPartition::new(response.topic, response.partition);
            let Some(partition) = catalog.with_key(key) else {
                continue;
            };
            if response.result == FetchResult::Unavailable {
                partition.refetch_after(interval::DISK_RETRY);
                continue;
            }
            if let FetchResult::Records { bytes, .. } = &response.result {
                self.ctx.disk_space.record_append(bytes.len());
            }
            partition.apply_fetch_result(response.leader_epoch, response.result);
        }
    }
}

fn follows(partition: &Partition, leader: BrokerId) -> bool {
    partition.membership().followed_leader == Some(leader)
}

fn key_of(position: &ReplicaPosition) -> TopicIdPartition {
    TopicIdPartition::new(position.topic, position.partition)
}
