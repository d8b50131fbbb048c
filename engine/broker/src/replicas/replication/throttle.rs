//! Replication throttles (KIP-73): they limit the bytes that replicas outside the ISR receive.
//!
//! The leader applies both throttles. It keeps the bucket for its own rate, and each follower fetch
//! carries the allowance of the follower's bucket. A partition without an allowance is left out of
//! the response, so it delays no other partition on the connection.
//!
//! Unlike in Kafka, the bytes of in-sync replicas do not count, so they cannot use up the rate.
//! The buckets count the bytes as they are sent, after compression.
//!
//! The throttle of a rebalance uses the same buckets for the replicas that it adds. It changes no
//! setting, so it ends with the rebalance.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_metadata::rebalance::Rebalance;
use highwater_partition::ReadySet;
use highwater_runtime::Lock;
use highwater_types::{BrokerId, TopicIdPartition};

use crate::base::catalog::Catalog;
use crate::base::context::BrokerContext;
use crate::clients::quotas::{Rate, TokenBucket};

/// For how long an unused rate accumulates.
const BURST: Duration = Duration::from_secs(1);

/// An allowance includes the bytes that the rate earns in this time, so that a throttled transfer
/// has no more than ten steps per second.
const CREDIT: Duration = Duration::from_millis(100);

/// One of a broker's two throttles.
#[derive(Debug, Default)]
pub(super) struct ReplicationThrottle {
    /// `None` while no rate is set.
    bucket: Lock<Option<TokenBucket>>,
}

/// What a throttle permits at one time.
///
/// Invariant: it permits bytes or names a delay, never both, and the delay is not zero. So a
/// throttled fetch never spins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Allowance {
    /// One batch may exceed it, unless it is 0.
    pub(super) bytes: usize,
    /// When to ask again: [`Duration::MAX`] unless `bytes` is 0.
    pub(super) retry_in: Duration,
}

impl Allowance {
    fn check(self) {
        assert!(!self.retry_in.is_zero(), "{self:?} has no delay");
        assert!(
            self.bytes == 0 || self.retry_in == Duration::MAX,
            "{self:?} has both bytes and a delay"
        );
    }
}

impl ReplicationThrottle {
    /// The allowance at `now`, if the throttle's setting is `rate` bytes per second.
    pub(super) fn allowance(&self, rate: Option<u64>, now: Duration) -> Allowance {
        let mut bucket = self.bucket.lock();
        *bucket = rate.map(|rate| {
            let rate = Rate::new(rate, BURST);
            let mut bucket = bucket.unwrap_or(TokenBucket::new(rate));
            bucket.set_rate(rate, now);
            bucket
        });
        let (bytes, retry_in) = match bucket.map(|bucket| (bucket, bucket.delay(now))) {
            None => (usize::MAX, Duration::MAX),
            Some((bucket, Duration::ZERO)) => (bucket.allowance(CREDIT, now), Duration::MAX),
            Some((_, delay)) => (0, delay),
        };
        let allowance = Allowance { bytes, retry_in };
        allowance.check();
        allowance
    }

    /// Records that `bytes` were transferred for a throttled replica.
    pub(super) fn record(&self, bytes: usize, now: Duration) {
        if let Some(bucket) = &mut *self.bucket.lock() {
            bucket.take(bytes as u64, now);
        }
    }
}

/// The throttles that apply to one partition in one follower's fetch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Throttled {
    pub(super) by_leader: bool,
    by_follower: bool,
}

impl Throttled {
    /// Returns `None` if neither applies: the replicas are not listed, or the high watermark waits
    /// for `follower`.
    pub(super) fn on_leader(
        catalog: &Catalog,
        rebalance: Option<&Rebalance>,
        key: TopicIdPartition,
        leader: BrokerId,
        follower: BrokerId,
    ) -> Option<Self> {
        let settings = &catalog.with_id(key.topic)?.settings;
        let is_moving = is_added_by(rebalance, key, follower);
        let by_leader = is_moving || settings.throttled_leaders.contains(key.partition, leader);
        let by_follower = is_moving
            || settings
                .throttled_followers
                .contains(key.partition, follower);
        let partition = catalog.with_key(key).filter(|_| by_leader || by_follower)?;
        let is_in_sync =
            partition.with_leader_state(|state| state.maximal_isr().any(|id| id == follower))?;
        (!is_in_sync).then_some(Self {
            by_leader,
            by_follower,
        })
    }
}

/// Whether the records fetched for a partition count against this broker's follower rate.
pub(super) fn is_throttled_follower(
    ctx: &BrokerContext,
    catalog: &Catalog,
    rebalance: Option<&Rebalance>,
    key: TopicIdPartition,
) -> bool {
    let (me, topic) = (ctx.metadata.broker(), catalog.with_id(key.topic));
    topic.is_some_and(|topic| {
        topic
            .settings
            .throttled_followers
            .contains(key.partition, me)
            || is_added_by(rebalance, key, me)
    }) && (ctx.metadata.state().partition_by_id(key))
        .is_some_and(|partition| !partition.in_sync.contains(&me))
}

/// The lower of a `configured` rate and the throttle of the running rebalance.
pub(super) fn effective_rate(ctx: &BrokerContext, configured: Option<u64>) -> Option<u64> {
    let throttle = ctx
        .throttled_rebalance()
        .and_then(|rebalance| rebalance.goal.throttle);
    configured.into_iter().chain(throttle).min()
}

fn is_added_by(rebalance: Option<&Rebalance>, key: TopicIdPartition, broker: BrokerId) -> bool {
    let moving = rebalance.and_then(|rebalance| rebalance.moving.get(&key));
    moving.is_some_and(|reassignment| reassignment.added().any(|id| id == broker))
}

/// The bytes that throttled partitions may still add to one response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) leader: usize,
    pub(super) follower: usize,
}

impl Budget {
    /// The bytes that a partition may add; 0 if it must wait.
    pub(super) fn available(self, throttled: Throttled) -> usize {
        let limit = |applies, bytes| if applies { bytes } else { usize::MAX };
        limit(throttled.by_leader, self.leader).min(limit(throttled.by_follower, self.follower))
    }

    /// Subtracts the `bytes` that a partition has added.
    pub(super) fn spend(&mut self, throttled: Throttled, bytes: usize) {
        if throttled.by_leader {
            self.leader = self.leader.saturating_sub(bytes);
        }
        if throttled.by_follower {
            self.follower = self.follower.saturating_sub(bytes);
        }
    }
}

/// The partitions of one fetch session that wait for an allowance. They are kept out of the ready
/// set, so that they cost the fetches of other partitions nothing.
///
/// Invariant: a partition is added only to the set of a throttle that applies to it and is used up.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    for_leader: BTreeSet<TopicIdPartition>,
    for_follower: BTreeSet<TopicIdPartition>,
}

impl Deferred {
    /// Adds a partition for which `budget` has no bytes.
    pub(super) fn insert(&mut self, key: TopicIdPartition, throttled: Throttled, budget: Budget) {
        if throttled.by_leader && budget.leader == 0 {
            self.for_leader.insert(key);
        } else {
            assert!(
                throttled.by_follower,
                "{key:?} is deferred with {throttled:?} and {budget:?}"
            );
            assert_eq!(
                budget.follower, 0,
                "{key:?} is deferred within the follower's allowance"
            );
            self.for_follower.insert(key);
        }
    }

    /// Whether a partition waits for the follower's allowance.
    pub(super) fn awaits_follower(&self) -> bool {
        !self.for_follower.is_empty()
    }

    /// Moves the partitions for which `budget` may have bytes to `ready`.
    pub(super) fn release(&mut self, budget: Budget, ready: &ReadySet) {
        for (bytes, keys) in [
            (budget.leader, &mut self.for_leader),
            (budget.follower, &mut self.for_follower),
        ] {
            if bytes > 0 {
                let keys = std::mem::take(keys);
                keys.into_iter().for_each(|key| ready.notify(key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_blocks_until_it_is_repaid_or_the_rate_is_deleted() {
        let (throttle, now) = (ReplicationThrottle::default(), Duration::from_secs(9));
        assert_eq!(throttle.allowance(Some(1000), now).bytes, 1100);
        throttle.record(4000, now);
        let (bytes, retry_in) = (0, Duration::from_secs(3));
        let blocked = Allowance { bytes, retry_in };
        assert_eq!(throttle.allowance(Some(1000), now), blocked);
        assert_eq!(throttle.allowance(None, now).bytes, usize::MAX);
    }
}
