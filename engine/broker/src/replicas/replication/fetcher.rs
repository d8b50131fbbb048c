//! The replica fetcher: one task for each leader that this broker follows. Kafka:
//! ReplicaFetcherThread.
//!
//! ```text
//!  changed positions --Fetch--> leader --response--> partitions append --> positions change
//!                     Progress (offsets fsynced while a Fetch is in flight)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{PACKER_POLL_INTERVAL, ReadySet};
use highwater_protocol_peer::{Notice, PartitionFetchResponse, ReplicaFetch};
use highwater_runtime::Lock;
use highwater_runtime::task::{Either, select_biased};
use highwater_types::{BrokerId, FetchResult, Knob, ReplicaPosition, TopicIdPartition};

use super::compression::decompress;
use super::throttle::{effective_rate, is_throttled_follower};
use crate::base::context::BrokerContext;
use crate::base::peer::Link;
use crate::replicas::replication::throttle::ReplicationThrottle;

/// How often a replica for which the volume has no room checks that again.
const ROOM_POLL_INTERVAL: Duration = Duration::from_secs(1);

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

/// Backoff after a failure. A partition that the leader could not read backs off four times as
/// long.
const BACKOFF: Duration = Duration::from_millis(50);

/// The replica fetchers of one broker.
pub(crate) struct ReplicaFetchers {
    ctx: Arc<BrokerContext>,
    /// The leaders that this broker fetches from, each with the ready set that wakes its fetcher.
    leaders: Lock<BTreeMap<BrokerId, Arc<ReadySet>>>,
    /// Enforces `follower.replication.throttled.rate`.
    throttle: ReplicationThrottle,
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
    /// [`ReadySet`] to the partitions that follow that leader.
    pub(crate) fn start(self: &Arc<Self>) {
        if self.ctx.is_single_node() {
            return;
        }
        let mut leaders = self.leaders.lock();
        for partition in self.ctx.catalog().partitions() {
            let Some((leader, _)) = partition.followed_leader() else {
                continue;
            };
            let ready_set = leaders.entry(leader).or_insert_with(|| {
                let ready_set = ReadySet::new();
                let fetcher = Arc::clone(self).run_fetcher(leader, Arc::clone(&ready_set));
                self.ctx.runtime.spawn("copy", fetcher);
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
        let mut bytes_max = FETCH_BYTES;
        while !ctx.is_stopping() {
            {
                // The check and the removal share one lock: a partition that starts to follow
                // `leader` later either finds this task or starts a new one.
                let mut leaders = self.leaders.lock();
                let catalog = ctx.catalog();
                let mut partitions = catalog.partitions();
                let follows = |(found, _)| found == leader;
                if !partitions.any(|partition| partition.followed_leader().is_some_and(follows)) {
                    leaders.remove(&leader);
                    return;
                }
            }
            match peers.dial(leader, DIAL_LIMIT.get()).await {
                Ok(link) => {
                    self.fetch_over(leader, &link, &ready_set, &mut bytes_max)
                        .await
                }
                // If the leader is down, the metadata soon names a new one.
                Err(_) => ctx.runtime.sleep(BACKOFF).await,
            }
        }
    }

    /// Fetches over one connection until it fails or no partition is left to fetch.
    async fn fetch_over(
        &self,
        leader: BrokerId,
        link: &Link,
        ready_set: &Arc<ReadySet>,
        bytes_max: &mut u32,
    ) {
        let ctx = &self.ctx;
        let mut followed: BTreeSet<TopicIdPartition> = BTreeSet::new();
        // The leader has no positions for this connection yet, so all of them are reported.
        for partition in ctx.catalog().partitions() {
            ready_set.notify(partition.key());
        }
        // Positions sent as notices while a fetch is in flight. Notices may be lost, and the leader
        // sends nothing for a position that it does not know, so the next fetch repeats them.
        let mut noticed: BTreeSet<TopicIdPartition> = BTreeSet::new();
        let mut left: Vec<TopicIdPartition> = Vec::new();
        while !ctx.is_stopping() {
            std::mem::take(&mut noticed)
                .into_iter()
                .for_each(|key| ready_set.notify(key));
            let (positions, mut forgotten) =
                self.changed_positions(ready_set, leader, &mut followed);
            forgotten.append(&mut left);
            if followed.is_empty() && positions.is_empty() {
                return;
            }
            let fetch = ReplicaFetch {
                positions,
                forgotten,
                ..self.fetch_limits(*bytes_max)
            };
            let response = link.call_bulk(fetch, FETCH_WAIT.get() + FETCH_GRACE, FETCH_MAX);
            let mut response = pin!(response);
            let update = loop {
                match select_biased(response.as_mut(), ready_set.notified()).await {
                    Either::First(Ok(Ok(update))) => break update,
                    Either::First(_) => {
                        // The link may be too slow for responses of this size.
                        *bytes_max = (*bytes_max / 4).max(FETCH_BYTES_MIN);
                        return ctx.runtime.sleep(BACKOFF).await;
                    }
                    Either::Second(()) => {
                        let (positions, forgotten) =
                            self.changed_positions(ready_set, leader, &mut followed);
                        left.extend(forgotten);
                        let keys: Vec<_> = positions.iter().map(key_of).collect();
                        noticed.extend(&keys);
                        if !keys.is_empty() && !link.notify(Notice::Progress(positions)) {
                            // The send queue is full: report these positions again.
                            ctx.runtime.sleep(BACKOFF).await;
                            keys.into_iter().for_each(|key| ready_set.notify(key));
                        }
                    }
                }
            };
            *bytes_max = bytes_max.saturating_mul(2).min(FETCH_BYTES);
            self.record_throttled(&update);
            self.apply_fetch_response(decompress(&ctx.runtime, update).await);
        }
    }

    /// A fetch without partitions. It returns by the time that throttled replicas may fetch again.
    fn fetch_limits(&self, bytes_max: u32) -> ReplicaFetch {
        let (rate, now) = (
            effective_rate(&self.ctx, self.ctx.settings().quotas.follower_rate),
            self.ctx.runtime.mono(),
        );
        let allowance = self.throttle.allowance(rate, now);
        let wait = FETCH_WAIT.get().min(allowance.retry_in);
        // Rare case: one batch per response.
        let is_little = self.ctx.runtime.buggify("fetcher.single-batch");
        ReplicaFetch {
            bytes_max: if is_little { 1 } else { bytes_max },
            throttled_bytes_max: u32::try_from(allowance.bytes).unwrap_or(u32::MAX),
            wait_ms: u32::try_from(wait.as_nanos().div_ceil(1_000_000)).expect("it is short"),
            ..ReplicaFetch::default()
        }
    }

    /// The positions that have changed since the last call, and the partitions that no longer
    /// follow `leader`.
    fn changed_positions(
        &self,
        ready_set: &Arc<ReadySet>,
        leader: BrokerId,
        followed: &mut BTreeSet<TopicIdPartition>,
    ) -> (Vec<ReplicaPosition>, Vec<TopicIdPartition>) {
        let catalog = self.ctx.catalog();
        let (mut positions, mut forgotten) = (Vec::new(), Vec::new());
        for key in ready_set.take() {
            let partition = catalog.with_key(key);
            let follows = partition.is_some_and(|partition| {
                partition
                    .followed_leader()
                    .is_some_and(|(it, _)| it == leader)
            });
            if !follows {
                if followed.remove(&key) {
                    forgotten.push(key);
                }
                continue;
            }
            followed.insert(key);
            if let Some(partition) = partition.filter(|it| it.awaits_packer()) {
                partition.refetch_after(PACKER_POLL_INTERVAL);
                continue;
            }
            let is_in_budget = || {
                catalog
                    .with_id(key.topic)
                    .is_some_and(|it| it.settings.is_in_budget)
            };
            // In the ISR it must go on: the leader keeps it there only if no other replica can replace it.
            if self.ctx.budget.exceeds_volume()
                && let Some(partition) = partition.filter(|it| is_in_budget() && !it.is_in_sync())
            {
                partition.refetch_after(ROOM_POLL_INTERVAL);
                continue;
            }
            // A partition has no position while it recovers from a disk error or fsyncs a truncation or
            // the leader's producer state. It notifies the ready set afterwards.
            positions.extend(partition.and_then(|partition| partition.position()));
        }
        (positions, forgotten)
    }

    /// Counts the records of throttled replicas, as they were received, against the follower rate.
    fn record_throttled(&self, update: &[PartitionFetchResponse]) {
        let rebalance = self.ctx.throttled_rebalance();
        let catalog = self.ctx.catalog();
        for one in update {
            let key = TopicIdPartition::new(one.topic, one.partition);
            if let FetchResult::Records { bytes, .. } = &one.result
                && is_throttled_follower(&self.ctx, &catalog, rebalance.as_deref(), key)
            {
                self.throttle.record(bytes.len(), self.ctx.runtime.mono());
            }
        }
    }

    fn apply_fetch_response(&self, update: Vec<PartitionFetchResponse>) {
        let catalog = self.ctx.catalog();
        for one in update {
            let key = TopicIdPartition::new(one.topic, one.partition);
            let Some(partition) = catalog.with_key(key) else {
                continue;
            };
            if one.result == FetchResult::Unavailable {
                partition.refetch_after(4 * BACKOFF);
                continue;
            }
            if let FetchResult::Records { bytes, .. } = &one.result {
                self.ctx.disk_space.record_append(bytes.len());
            }
            partition.apply_fetch_result(one.leader_epoch, one.result);
        }
    }
}

fn key_of(position: &ReplicaPosition) -> TopicIdPartition {
    TopicIdPartition::new(position.topic, position.partition)
}
