//! The leader's state for one partition: follower offsets, ISR changes and the high watermark.
//!
//! ```text
//!           fetch             propose
//!  follower -----> caught up --------> AlterIsr in flight --- metadata update ---> in the ISR
//!                                        |
//!                                        +--- rejected ---> ISR unchanged, retried later
//! ```
//! While a change is in flight, both the old and the new members count (the maximal ISR, KIP-497).
//! So whichever ISR the controller has committed, no record is committed without its members.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{BrokerId, IsrChange, Knob, Offset};

use crate::degraded_replicas::DegradedReplicas;

/// The backoff after an AlterIsr request was rejected or got no response.
const ALTER_ISR_BACKOFF: Knob<Duration> = Knob::new(
    "replication.alter.isr.backoff.ms",
    Duration::from_millis(200),
);

/// A follower that is about to join the ISR stops holding back the high watermark if it has not
/// fetched for this long.
const JOINING_SILENCE_MAX: Duration = Duration::from_millis(500);

/// A follower that is about to join the ISR holds back the high watermark only if it lags by at
/// most this much, because acknowledgements are delayed by its lag.
const JOINING_LAG_MAX: Duration = Duration::from_secs(1);

/// A partition's replicas, ISR and ELR as committed in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct IsrState {
    /// The partition epoch, which increases with each change.
    pub epoch: u32,
    /// All replicas, including the leader.
    pub replicas: Vec<BrokerId>,
    /// The number of replicas, excluding those being added by a reassignment. Caps
    /// `min.insync.replicas`.
    pub original_replica_count: usize,
    /// The ISR, including the leader.
    pub in_sync: Vec<BrokerId>,
    /// The eligible leader replicas (ELR, KIP-966): outside the ISR, but holding all committed
    /// records. The high watermark does not advance while there are any.
    pub eligible: Vec<BrokerId>,
}

/// When a replica's copy of a record counts towards the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CommitOn {
    /// Once it is in the page cache, as in Kafka (`durability=replicated`).
    Append,
    /// Once it is fsynced (`durability=fsync`, and transaction markers on every topic).
    Fsync,
}

/// The offsets of one replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReplicaOffsets {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// Records below this offset are fsynced.
    pub synced: Offset,
}

impl ReplicaOffsets {
    /// The offset that counts towards the high watermark.
    #[must_use]
    pub fn counted(self, commit_on: CommitOn) -> Offset {
        match commit_on {
            CommitOn::Append => self.end,
            CommitOn::Fsync => self.synced,
        }
    }
}

/// The leader's state for one follower. Kafka: `Replica`.
#[derive(Clone, Copy, Debug, Hash)]
struct Follower {
    /// The follower's incarnation at its last fetch: an id that changes with each restart, and
    /// serves as Kafka's broker epoch.
    incarnation: u64,
    offsets: ReplicaOffsets,
    /// The time of the last fetch.
    last_fetch_at: Duration,
    /// Kept until the follower reaches its offset. Kafka: `lastFetchLeaderLogEndOffset`.
    catch_up_target: LeaderLogEnd,
    /// The latest time at which the leader had only records that the follower now has. Kafka:
    /// `lastCaughtUpTimeMs`. Zero if it has never caught up.
    caught_up_at: Duration,
    /// Set while the follower has no connection: the time of its last fetch of any partition.
    silent_since: Option<Duration>,
    /// Set while outside the ISR: an upper bound on the high watermark when the follower first
    /// caught up to it. During a reassignment the follower joins only once it has fsynced up to
    /// this offset, because the replicas being removed may hold the only durable copies of older
    /// records.
    must_sync_to: Option<Offset>,
}

/// The leader's log end offset at an earlier time.
#[derive(Clone, Copy, Debug, Hash)]
struct LeaderLogEnd {
    offset: Offset,
    at: Duration,
}

impl Follower {
    /// Whether the follower was caught up within the last `lag_max`.
    fn is_caught_up(&self, lag_max: Duration, now: Duration) -> bool {
        self.caught_up_at > Duration::ZERO && now.saturating_sub(self.caught_up_at) <= lag_max
    }
}

/// The leader's state for one partition in one leader epoch.
#[derive(Clone, Debug, Hash)]
pub struct LeaderState {
    me: BrokerId,
    incarnation: u64,
    isr_state: IsrState,
    /// The log end offset at the start of this leader epoch.
    epoch_start_offset: Offset,
    leader_since: Duration,
    followers: BTreeMap<BrokerId, Follower>,
    degraded: DegradedReplicas,
    /// The followers that must not succeed this leader: see [`LeaderState::exclude_incomplete`].
    incomplete: Vec<BrokerId>,
    /// The value last passed to [`Self::propose_isr`], which also decides whether a follower is
    /// caught up. With [`CommitOn::Fsync`], one with a hung disk lags whatever is in its page cache.
    commit_on: CommitOn,
    /// The ISR in the pending AlterIsr request. A retry carries the same incarnations, because a
    /// member that has restarted since has not caught up in its new one. Source: KIP-903.
    pending_isr: Option<Vec<(BrokerId, u64)>>,
    /// When to send the next AlterIsr request after a rejection or a missing response.
    retry_at: Option<Duration>,
}

impl LeaderState {
    /// Starts a leader epoch of broker `me` at `log_end`. ISR members have `replica.lag.time.max.ms`
    /// to send their first fetch.
    #[must_use]
    pub fn new(
        me: BrokerId,
        incarnation: u64,
        isr_state: IsrState,
        log_end: Offset,
        now: Duration,
    ) -> Self {
        let state = Self {
            me,
            incarnation,
            isr_state,
            epoch_start_offset: log_end,
            leader_since: now,
            followers: BTreeMap::new(),
            degraded: DegradedReplicas::default(),
            incomplete: Vec::new(),
            commit_on: CommitOn::Append,
            pending_isr: None,
            retry_at: None,
        };
        state.check();
        state
    }

    /// Whether the partition has no other replica.
    #[must_use]
    pub fn is_sole_replica(&self) -> bool {
        self.isr_state.replicas.len() == 1
    }

    /// The log end offset at the start of this leader epoch.
    #[must_use]
    pub fn epoch_start_offset(&self) -> Offset {
        self.epoch_start_offset
    }

    /// The latest ISR state from the metadata.
    #[must_use]
    pub fn isr_state(&self) -> &IsrState {
        &self.isr_state
    }

    /// Whether the ISR is smaller than `min_in_sync`, capped at the replication factor.
    ///
    /// Also true while the ELR is not empty. The controller may see a different
    /// `min.insync.replicas` than this broker, temporarily or permanently. While it relies on
    /// replicas outside the ISR, no record may be committed without them.
    #[must_use]
    pub fn is_under_min_isr(&self, min_in_sync: usize) -> bool {
        let IsrState {
            original_replica_count,
            in_sync,
            eligible,
            ..
        } = &self.isr_state;
        !eligible.is_empty() || in_sync.len() < min_in_sync.min(*original_replica_count)
    }

    /// Records the offsets from a follower's fetch and updates its caught-up time. `log_end` is the
    /// leader's current log end offset.
    ///
    /// Source: Kafka's `Replica.updateFetchState`.
    pub fn update_follower(
        &mut self,
        broker: BrokerId,
        incarnation: u64,
        reached: ReplicaOffsets,
        log_end: Offset,
        now: Duration,
    ) {
        if broker == self.me || !self.isr_state.replicas.contains(&broker) {
            return;
        }
        let before = self.followers.get(&broker).copied();
        let before = before.filter(|before| before.incarnation == incarnation);
        let counted = reached.counted(self.commit_on);
        let current_end = LeaderLogEnd {
            offset: log_end,
            at: now,
        };
        let (caught_up_at, catch_up_target) = match before {
            _ if counted >= log_end => (now, current_end),
            // The follower is keeping up, however much was appended meanwhile. The leader's log end
            // at the previous fetch would be a poor target, because a sync takes longer than the
            // interval between fetches.
            Some(before) if counted >= before.catch_up_target.offset => {
                let caught_up_at = before.catch_up_target.at.max(before.caught_up_at);
                (caught_up_at, current_end)
            }
            Some(before) => (before.caught_up_at, before.catch_up_target),
            None if self.isr_state.in_sync.contains(&broker) => (self.leader_since, current_end),
            None => (Duration::ZERO, current_end),
        };
        let follower = Follower {
            incarnation,
            offsets: reached,
            last_fetch_at: now,
            catch_up_target,
            caught_up_at,
            silent_since: None,
            must_sync_to: before.and_then(|before| before.must_sync_to),
        };
        self.followers.insert(broker, follower);
    }

    /// Discards the follower state of `broker`, which was fenced or has restarted.
    pub fn remove_follower(&mut self, broker: BrokerId) {
        self.followers.remove(&broker);
    }

    /// Records that the connection of `broker` has closed, and when it last fetched any partition. It
    /// stays in the ISR while it has all records. After the next append, its lag counts from that time,
    /// as in Kafka.
    pub fn on_follower_disconnected(&mut self, broker: BrokerId, last_fetch_at: Duration) {
        if let Some(follower) = self.followers.get_mut(&broker) {
            follower.silent_since = Some(last_fetch_at);
        }
    }

    /// The offsets of an ISR member, if it has fetched in this leader epoch.
    #[must_use]
    pub fn follower_offsets(&self, broker: BrokerId) -> Option<ReplicaOffsets> {
        let in_sync = self.isr_state.in_sync.contains(&broker);
        let follower = self.followers.get(&broker).filter(|_| in_sync)?;
        Some(follower.offsets)
    }

    /// Whether a replica that may be elected can still hold records of an earlier leader epoch that
    /// this leader lacks. Its election would commit them, even if this whole log is committed now.
    ///
    /// Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 5.4.2.
    #[must_use]
    pub fn may_have_diverged_successor(&self, high_watermark: Offset) -> bool {
        let mut successors = (self.maximal_isr()).chain(self.isr_state.eligible.iter().copied());
        high_watermark <= self.epoch_start_offset
            && successors.any(|broker| broker != self.me && !self.followers.contains_key(&broker))
    }

    /// Computes the high watermark. Returns `None` while under min ISR, or while a member of the
    /// maximal ISR has not fetched yet.
    ///
    /// The result is the smallest [`ReplicaOffsets::counted`] in the maximal ISR. `own` are the
    /// leader's offsets, and `lag_max` is `replica.lag.time.max.ms`. A caught-up follower that is about
    /// to join also counts; under load it would otherwise never reach the high watermark (KIP-966).
    /// The result may be below the current high watermark, which the caller then keeps.
    /// Kafka: `maybeIncrementLeaderHW`.
    #[must_use]
    pub fn compute_high_watermark(
        &self,
        own: ReplicaOffsets,
        commit_on: CommitOn,
        min_in_sync: usize,
        lag_max: Duration,
        now: Duration,
    ) -> Option<Offset> {
        if self.is_under_min_isr(min_in_sync) {
            return None;
        }
        let mut committed = own.counted(commit_on);
        if self.is_sole_replica() {
            return Some(committed);
        }
        for broker in self.maximal_isr().filter(|broker| *broker != self.me) {
            committed = committed.min(self.followers.get(&broker)?.offsets.counted(commit_on));
        }
        for (broker, follower) in &self.followers {
            let reached = follower.offsets.counted(commit_on);
            if reached < committed && self.is_joining(*broker, follower, lag_max, now) {
                committed = reached;
            }
        }
        Some(committed)
    }

    /// Whether the high watermark waits for a follower outside the ISR.
    fn is_joining(
        &self,
        broker: BrokerId,
        follower: &Follower,
        lag_max: Duration,
        now: Duration,
    ) -> bool {
        if self.degraded.is_needed(broker) {
            // One fsync may take longer than the limits below.
            return follower.is_caught_up(lag_max, now);
        }
        !self.degraded.is_excluded(broker)
            && follower.is_caught_up(lag_max.min(JOINING_LAG_MAX), now)
            && now.saturating_sub(follower.last_fetch_at) <= JOINING_SILENCE_MAX
    }

    /// Sets the replicas whose disk is slow or full. Call it before each [`Self::propose_isr`], which
    /// keeps them out of the ISR while two other members, and `min_in_sync`, remain.
    pub fn set_degraded(
        &mut self,
        brokers: Vec<BrokerId>,
        min_in_sync: usize,
        lag_max: Duration,
        now: Duration,
    ) {
        let mut degraded = std::mem::take(&mut self.degraded);
        let is_lagging = |broker| broker != self.me && self.should_shrink_isr(broker, lag_max, now);
        degraded.update(brokers, &self.isr_state, min_in_sync, is_lagging);
        self.degraded = degraded;
    }

    /// Returns the ISR to propose to the controller, each member with the incarnation in which it
    /// caught up. Returns `None` if no change is needed or a request is in flight. A request that
    /// got no response is retried unchanged. Kafka: `maybeShrinkIsr` and `maybeExpandIsr`.
    ///
    /// A member is removed when it has not been caught up for longer than `lag_max`. A follower is
    /// added when all of these hold (KIP-903):
    /// - it would not be removed again immediately;
    /// - it has reached the high watermark and the start offset of this leader epoch;
    /// - its log start offset is at least the leader's;
    /// - during a reassignment, it has fsynced everything that was committed when it first caught
    ///   up;
    /// - `may_join` does not report it as shutting down. The controller would reject it, but if the
    ///   controller fails before responding, the follower stays in the maximal ISR until a new
    ///   controller is elected (KIP-841).
    pub fn propose_isr(
        &mut self,
        own: ReplicaOffsets,
        high_watermark: Offset,
        commit_on: CommitOn,
        lag_max: Duration,
        now: Duration,
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<Vec<(BrokerId, u64)>> {
        if self.is_sole_replica() {
            return None;
        }
        self.commit_on = commit_on;
        for (broker, follower) in &mut self.followers {
            let reached = follower.offsets.counted(commit_on);
            // On an idle partition a follower sends no fetch positions, but is still caught up.
            if reached >= own.end {
                follower.caught_up_at = now;
                follower.catch_up_target = LeaderLogEnd {
                    offset: own.end,
                    at: now,
                };
            } else if let Some(since) = follower.silent_since {
                follower.caught_up_at = follower.caught_up_at.min(since);
            }
            let has_committed = reached >= high_watermark && reached >= self.epoch_start_offset;
            // A new leader's high watermark may still be too low.
            let committed_bound = high_watermark.max(self.epoch_start_offset);
            let must_sync_to = follower
                .must_sync_to
                .or(has_committed.then_some(committed_bound));
            follower.must_sync_to =
                must_sync_to.filter(|_| !self.isr_state.in_sync.contains(broker));
        }
        if self.pending_isr.is_some() {
            if self.retry_at.is_none_or(|at| now < at) {
                return None;
            }
            self.retry_at = None;
            return self.pending_isr.clone();
        }
        if self.retry_at.is_some_and(|at| now < at) {
            return None;
        }
        let belongs_in_isr = |broker: BrokerId| {
            if broker == self.me {
                return true;
            }
            if self.degraded.is_excluded(broker) || self.incomplete.contains(&broker) {
                return false;
            }
            let is_lagging = self.should_shrink_isr(broker, lag_max, now);
            let can_join =
                || self.should_expand_isr(broker, own, high_watermark) && may_join(broker);
            !is_lagging && (self.isr_state.in_sync.contains(&broker) || can_join())
        };
        let replicas = self.isr_state.replicas.iter().copied();
        let new_isr: Vec<BrokerId> = replicas.filter(|broker| belongs_in_isr(*broker)).collect();
        let is_unchanged = new_isr.len() == self.isr_state.in_sync.len()
            && new_isr
                .iter()
                .all(|broker| self.isr_state.in_sync.contains(broker));
        if is_unchanged {
            return None;
        }
        self.retry_at = None;
        self.pending_isr = Some(self.with_incarnations(&new_isr));
        self.check();
        self.pending_isr.clone()
    }

    /// ISR shrink: whether `broker` has not been caught up for `lag_max`
    /// (`replica.lag.time.max.ms`). A follower that has not fetched from this leader yet gets
    /// `lag_max` from the start of the leadership.
    fn should_shrink_isr(&self, broker: BrokerId, lag_max: Duration, now: Duration) -> bool {
        let lag_max = self.degraded.lag_max(broker, lag_max);
        match self.followers.get(&broker) {
            Some(follower) => !follower.is_caught_up(lag_max, now),
            None => now.saturating_sub(self.leader_since) > lag_max,
        }
    }

    /// Keeps the followers out of the ISR that have fewer of the records below `end` than another member,
    /// so that the most complete one succeeds this leader. Returns whether they have left it.
    pub fn exclude_incomplete(&mut self, end: Offset) -> bool {
        let reached = |broker: &BrokerId| Some(self.followers.get(broker)?.offsets.end.min(end));
        let best = self.isr_state.in_sync.iter().map(reached).max().flatten();
        let replicas = self.isr_state.replicas.iter().copied();
        let behind = replicas.filter(|broker| *broker != self.me && reached(broker) < best);
        self.incomplete = behind.collect();
        (self.maximal_isr()).all(|broker| !self.incomplete.contains(&broker))
    }

    /// Whether `broker`, which need not be in the ISR yet, has appended all records below `end`.
    #[must_use]
    pub fn has_appended(&self, broker: BrokerId, end: Offset) -> bool {
        broker == self.me
            || self
                .followers
                .get(&broker)
                .is_some_and(|follower| follower.offsets.end >= end)
    }

    /// Whether `broker` is due to leave the ISR, but a pending change that keeps it must complete first.
    #[must_use]
    pub fn is_shrink_blocked(&self, broker: BrokerId, lag_max: Duration, now: Duration) -> bool {
        let mut pending = self.pending_isr.iter().flatten();
        pending.any(|(id, _)| *id == broker) && self.should_shrink_isr(broker, lag_max, now)
    }

    /// ISR expand: whether the log of `broker` qualifies it, as [`Self::propose_isr`] lists.
    fn should_expand_isr(
        &self,
        broker: BrokerId,
        own: ReplicaOffsets,
        high_watermark: Offset,
    ) -> bool {
        let Some(follower) = self.followers.get(&broker) else {
            return false;
        };
        let reached = follower.offsets.counted(self.commit_on);
        let has_log_start = follower.offsets.start >= own.start;
        let has_committed = reached >= high_watermark && reached >= self.epoch_start_offset;
        let is_reassigning = self.isr_state.replicas.len() > self.isr_state.original_replica_count;
        let is_durable = |offset| follower.offsets.synced >= offset;
        has_log_start
            && has_committed
            && (!is_reassigning || follower.must_sync_to.is_some_and(is_durable))
    }

    /// Handles a rejected AlterIsr request: reverts to the committed ISR, and decides again after a
    /// backoff (KIP-841).
    pub fn on_rejected(&mut self, now: Duration) {
        self.pending_isr = None;
        self.retry_at = Some(now + ALTER_ISR_BACKOFF.get());
    }

    /// Handles an AlterIsr request that got no response. The change may have been committed, so the
    /// maximal ISR stays in effect and the request is retried.
    pub fn on_no_response(&mut self, now: Duration) {
        if self.pending_isr.is_some() {
            self.retry_at = Some(now + ALTER_ISR_BACKOFF.get());
        }
    }

    /// Applies an ISR state from the metadata, unless its partition epoch is not newer.
    pub fn update_isr_state(&mut self, isr_state: IsrState) {
        if isr_state.epoch <= self.isr_state.epoch {
            return;
        }
        self.isr_state = isr_state;
        self.pending_isr = None;
        self.retry_at = None;
        let replicas = &self.isr_state.replicas;
        self.followers.retain(|broker, _| replicas.contains(broker));
        self.check();
    }

    /// The maximal ISR: the committed ISR plus the members of a pending change (KIP-497).
    pub fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        let requested = self.pending_isr.iter().flatten().map(|(broker, _)| broker);
        let added = requested.filter(|broker| !self.isr_state.in_sync.contains(broker));
        self.isr_state.in_sync.iter().chain(added).copied()
    }

    fn with_incarnations(&self, brokers: &[BrokerId]) -> Vec<(BrokerId, u64)> {
        let incarnation = |broker: &BrokerId| match self.followers.get(broker) {
            _ if *broker == self.me => self.incarnation,
            Some(follower) => follower.incarnation,
            // Only an ISR member is proposed without having fetched in this epoch.
            None => IsrChange::ALREADY_IN_ISR,
        };
        brokers
            .iter()
            .map(|broker| (*broker, incarnation(broker)))
            .collect()
    }

    #[track_caller]
    fn check(&self) {
        let IsrState {
            replicas, in_sync, ..
        } = &self.isr_state;
        assert!(
            in_sync.contains(&self.me),
            "leader {} is not in the ISR {in_sync:?}",
            self.me
        );
        assert!(
            in_sync.iter().all(|broker| replicas.contains(broker)),
            "ISR {in_sync:?} is not a subset of the replicas {replicas:?}"
        );
    }
}

#[cfg(test)]
mod tests;
