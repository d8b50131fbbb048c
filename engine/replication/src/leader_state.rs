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

use highwater_types::{BrokerId, Offset};

/// The backoff after an AlterIsr request was rejected or got no response.
const REFUSED_PAUSE: Duration = Duration::from_millis(200);

/// A follower that is about to join the ISR stops holding back the high watermark if it has not
/// fetched for this long.
const AWAITED: Duration = Duration::from_millis(500);

/// A follower that is about to join the ISR holds back the high watermark only if it lags by at
/// most this much, because acknowledgements are delayed by its lag.
const LEVEL: Duration = Duration::from_secs(1);

/// A partition's replicas, ISR and ELR as committed in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The partition epoch, which increases with each change.
    pub epoch: u32,
    /// All replicas, including the leader.
    pub replicas: Vec<BrokerId>,
    /// The number of replicas, excluding those being added by a reassignment. Caps
    /// `min.insync.replicas`.
    pub replica_count_before_move: usize,
    /// The ISR, including the leader.
    pub in_sync: Vec<BrokerId>,
    /// The eligible leader replicas (ELR, KIP-966): outside the ISR, but holding all committed
    /// records. The high watermark does not advance while there are any.
    pub eligible: Vec<BrokerId>,
}

/// The offsets of one replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// Records below this offset are fsynced.
    pub synced: Offset,
}

impl Reached {
    /// The offset that counts towards the high watermark: `synced` if `by_sync`, otherwise `end`.
    #[must_use]
    pub fn counted(self, by_sync: bool) -> Offset {
        if by_sync { self.synced } else { self.end }
    }
}

/// The leader's state for one follower. Kafka: `Replica`.
#[derive(Clone, Copy, Debug)]
struct Follower {
    /// The follower's incarnation at its last fetch.
    incarnation: u64,
    reached: Reached,
    /// The time of the last fetch.
    told_at: Duration,
    /// An earlier time and the leader's log end offset at that time. Kept until the follower
    /// reaches that offset.
    milestone: (Duration, Offset),
    /// The latest time at which the leader had only records that the follower now has. Kafka:
    /// `lastCaughtUpTimeMs`.
    caught_up_at: Duration,
    /// Set while outside the ISR: an upper bound on the high watermark when the follower first
    /// caught up to it. During a reassignment the follower joins only once it has fsynced up to
    /// this offset, because the replicas being removed may hold the only durable copies of older
    /// records.
    joins_at: Option<Offset>,
}

impl Follower {
    /// Whether the follower was caught up within the last `lag_max`.
    fn keeps_up(&self, lag_max: Duration, now: Duration) -> bool {
        self.caught_up_at > Duration::ZERO && now.saturating_sub(self.caught_up_at) <= lag_max
    }
}

/// The leader's state for one partition in one leader epoch.
#[derive(Clone, Debug)]
pub struct Leadership {
    me: BrokerId,
    incarnation: u64,
    shape: Shape,
    /// The log end offset at the start of this leader epoch.
    started_at: Offset,
    began: Duration,
    followers: BTreeMap<BrokerId, Follower>,
    /// Whether only fsynced records count. If so, a follower with a hung disk lags regardless of
    /// what is in its page cache.
    by_sync: bool,
    /// The ISR in the pending AlterIsr request. A retry carries the same incarnations, because a
    /// member that has restarted since has not caught up in its new one. Source: KIP-903.
    asked: Option<Vec<(BrokerId, u64)>>,
    /// When to send the next AlterIsr request after a rejection or a missing response.
    ask_again_at: Option<Duration>,
}

impl Leadership {
    /// Starts a leader epoch at `log_end`. ISR members have `replica.lag.time.max.ms` to send their
    /// first fetch.
    #[must_use]
    pub fn new(
        (me, incarnation): (BrokerId, u64),
        shape: Shape,
        log_end: Offset,
        now: Duration,
    ) -> Self {
        let leadership = Self {
            me,
            incarnation,
            shape,
            started_at: log_end,
            began: now,
            followers: BTreeMap::new(),
            by_sync: false,
            asked: None,
            ask_again_at: None,
        };
        leadership.check();
        leadership
    }

    /// Whether the partition has no other replica.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.shape.replicas.len() == 1
    }

    /// The log end offset at the start of this leader epoch.
    #[must_use]
    pub fn started_at(&self) -> Offset {
        self.started_at
    }

    /// The latest ISR state from the metadata.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Whether the ISR is smaller than `min_in_sync`, capped at the replication factor (kafka rule
    /// 10).
    ///
    /// Also true while the ELR is not empty. The controller may see a different
    /// `min.insync.replicas` than this broker, temporarily or permanently. While it relies on
    /// replicas outside the ISR, no record may be committed without them.
    #[must_use]
    pub fn is_short(&self, min_in_sync: usize) -> bool {
        let Shape {
            replica_count_before_move,
            in_sync,
            eligible,
            ..
        } = &self.shape;
        !eligible.is_empty() || in_sync.len() < min_in_sync.min(*replica_count_before_move)
    }

    /// Records the offsets from a follower's fetch and updates its caught-up time. `log_end` is the
    /// leader's current log end offset.
    ///
    /// Source: Kafka's `Replica.updateFetchState`; kafka rule 41.
    pub fn told(
        &mut self,
        broker: BrokerId,
        incarnation: u64,
        reached: Reached,
        log_end: Offset,
        now: Duration,
    ) {
        if broker == self.me || !self.shape.replicas.contains(&broker) {
            return;
        }
        let before = self.followers.get(&broker).copied();
        let before = before.filter(|before| before.incarnation == incarnation);
        let has = reached.counted(self.by_sync);
        let (caught_up_at, milestone) = match before {
            _ if has >= log_end => (now, (now, log_end)),
            // The follower is keeping up, however much was appended meanwhile. The leader's log end
            // at the previous fetch would be a poor milestone, because a sync takes longer than the
            // interval between fetches.
            Some(before) if has >= before.milestone.1 => {
                let caught_up_at = before.milestone.0.max(before.caught_up_at);
                (caught_up_at, (now, log_end))
            }
            Some(before) => (before.caught_up_at, before.milestone),
            None if self.shape.in_sync.contains(&broker) => (self.began, (now, log_end)),
            None => (Duration::ZERO, (now, log_end)),
        };
        let follower = Follower {
            incarnation,
            reached,
            told_at: now,
            milestone,
            caught_up_at,
            joins_at: before.and_then(|before| before.joins_at),
        };
        self.followers.insert(broker, follower);
    }

    /// Discards the follower state of `broker`, which was fenced or has restarted.
    pub fn forget(&mut self, broker: BrokerId) {
        self.followers.remove(&broker);
    }

    /// The offsets of an ISR member, if it has fetched in this leader epoch.
    #[must_use]
    pub fn reached(&self, broker: BrokerId) -> Option<Reached> {
        let in_sync = self.shape.in_sync.contains(&broker);
        let follower = self.followers.get(&broker).filter(|_| in_sync)?;
        Some(follower.reached)
    }

    /// Computes the high watermark. Returns `None` while under min ISR, or while a member of the
    /// maximal ISR has not fetched yet.
    ///
    /// The result is the smallest end offset in the maximal ISR. A caught-up follower that is about
    /// to join also counts; under load it would otherwise never reach the high watermark (kafka
    /// rule 9).
    #[must_use]
    pub fn committed(
        &self,
        own: Reached,
        by_sync: bool,
        min_in_sync: usize,
        (lag_max, now): (Duration, Duration),
    ) -> Option<Offset> {
        if self.is_short(min_in_sync) {
            return None;
        }
        let mut committed = own.counted(by_sync);
        if self.is_alone() {
            return Some(committed);
        }
        for broker in self.maximal().filter(|broker| *broker != self.me) {
            committed = committed.min(self.followers.get(&broker)?.reached.counted(by_sync));
        }
        let keeps_up = |follower: &&Follower| {
            follower.keeps_up(lag_max.min(LEVEL), now)
                && now.saturating_sub(follower.told_at) <= AWAITED
        };
        for follower in self.followers.values().filter(keeps_up) {
            committed = committed.min(follower.reached.counted(by_sync));
        }
        Some(committed)
    }

    /// Returns the ISR to propose to the controller, each member with the incarnation in which it
    /// caught up. Returns `None` if no change is needed or a request is in flight. A request that
    /// got no response is retried unchanged.
    ///
    /// A member is removed when it has not been caught up for longer than `lag_max`. A follower is
    /// added when all of these hold (kafka rules 42 and 43):
    /// - it would not be removed again immediately;
    /// - it has reached the high watermark and the start offset of this leader epoch;
    /// - its log start offset is at least the leader's;
    /// - during a reassignment, it has fsynced everything that was committed when it first caught
    ///   up;
    /// - `may_join` does not report it as shutting down. The controller would reject it, but if the
    ///   controller fails before responding, the follower stays in the maximal ISR until a new
    ///   controller is elected (KIP-841).
    pub fn wanted(
        &mut self,
        own: Reached,
        high_watermark: Offset,
        by_sync: bool,
        (lag_max, now): (Duration, Duration),
        may_join: impl Fn(BrokerId) -> bool,
    ) -> Option<Vec<(BrokerId, u64)>> {
        if self.is_alone() {
            return None;
        }
        self.by_sync = by_sync;
        for (broker, follower) in &mut self.followers {
            let reached = follower.reached.counted(by_sync);
            // On an idle partition a follower sends no fetch positions, but is still caught up.
            if reached >= own.end {
                (follower.caught_up_at, follower.milestone) = (now, (now, own.end));
            }
            let is_complete = reached >= high_watermark && reached >= self.started_at;
            // A new leader's high watermark may still be too low.
            let old = high_watermark.max(self.started_at);
            let joins_at = follower.joins_at.or(is_complete.then_some(old));
            follower.joins_at = joins_at.filter(|_| !self.shape.in_sync.contains(broker));
        }
        if self.asked.is_some() {
            if self.ask_again_at.is_none_or(|at| now < at) {
                return None;
            }
            self.ask_again_at = None;
            return self.asked.clone();
        }
        if self.ask_again_at.is_some_and(|at| now < at) {
            return None;
        }
        let stays = |broker: BrokerId| {
            let in_sync = self.shape.in_sync.contains(&broker);
            if broker == self.me {
                return true;
            }
            match self.followers.get(&broker) {
                // `Leadership::told` and the loop above ensure that a follower at the log end is
                // caught up.
                Some(follower) if !follower.keeps_up(lag_max, now) => false,
                Some(_) if in_sync => true,
                Some(follower) => {
                    let reached = follower.reached.counted(by_sync);
                    let has_deleted = follower.reached.start >= own.start;
                    let is_complete = reached >= high_watermark && reached >= self.started_at;
                    let is_moving =
                        self.shape.replicas.len() > self.shape.replica_count_before_move;
                    let is_durable = |at| follower.reached.synced >= at;
                    let is_safe = !is_moving || follower.joins_at.is_some_and(is_durable);
                    has_deleted && is_complete && is_safe && may_join(broker)
                }
                None => in_sync && now.saturating_sub(self.began) <= lag_max,
            }
        };
        let replicas = self.shape.replicas.iter().copied();
        let wanted: Vec<BrokerId> = replicas.filter(|broker| stays(*broker)).collect();
        let same = wanted.len() == self.shape.in_sync.len()
            && wanted
                .iter()
                .all(|broker| self.shape.in_sync.contains(broker));
        if same {
            return None;
        }
        self.ask_again_at = None;
        self.asked = Some(self.with_incarnations(&wanted));
        self.check();
        self.asked.clone()
    }

    /// Handles a rejected AlterIsr request: reverts to the committed ISR, and decides again after a
    /// backoff (kafka rule 46).
    pub fn refused(&mut self, now: Duration) {
        self.asked = None;
        self.ask_again_at = Some(now + REFUSED_PAUSE);
    }

    /// Handles an AlterIsr request that got no response. The change may have been committed, so the
    /// maximal ISR stays in effect and the request is retried.
    pub fn unanswered(&mut self, now: Duration) {
        if self.asked.is_some() {
            self.ask_again_at = Some(now + REFUSED_PAUSE);
        }
    }

    /// Applies an ISR state from the metadata, unless its partition epoch is not newer.
    pub fn reshaped(&mut self, shape: Shape) {
        if shape.epoch <= self.shape.epoch {
            return;
        }
        self.shape = shape;
        self.asked = None;
        self.ask_again_at = None;
        let replicas = &self.shape.replicas;
        self.followers.retain(|broker, _| replicas.contains(broker));
        self.check();
    }

    /// The maximal ISR: the committed ISR plus the members of a pending change (KIP-497).
    pub fn maximal(&self) -> impl Iterator<Item = BrokerId> {
        let asked = self.asked.iter().flatten().map(|(broker, _)| broker);
        let added = asked.filter(|broker| !self.shape.in_sync.contains(broker));
        self.shape.in_sync.iter().chain(added).copied()
    }

    fn with_incarnations(&self, brokers: &[BrokerId]) -> Vec<(BrokerId, u64)> {
        let incarnation = |broker: &BrokerId| match self.followers.get(broker) {
            _ if *broker == self.me => self.incarnation,
            Some(follower) => follower.incarnation,
            // An ISR member that has not fetched in this epoch: 0 means the incarnation that the
            // controller has registered.
            None => 0,
        };
        brokers
            .iter()
            .map(|broker| (*broker, incarnation(broker)))
            .collect()
    }

    #[track_caller]
    fn check(&self) {
        let Shape {
            replicas, in_sync, ..
        } = &self.shape;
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
