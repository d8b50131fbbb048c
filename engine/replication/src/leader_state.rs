//! The leader's view of a partition's replicas: how far each log reaches, which replicas are in
//! sync, and how far the high watermark may go.
//!
//! ```text
//!            told           wanted
//!  follower ------> known --------> asked (in flight) --- metadata ---> in sync
//!                                     |
//!                                     +--- refused ---> as before, asked again later
//! ```
//! While a change is in flight, the old and the new members both count (the maximal in-sync set,
//! KIP-497). Whichever of the two sets the controller has made valid by now, nothing is committed
//! without its members.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{BrokerId, Offset};

/// The pause after a refused change of the in-sync set.
const REFUSED_PAUSE: Duration = Duration::from_millis(200);

/// How long a replica that is about to join may stay silent before acknowledgements stop waiting
/// for it: it may be gone.
const AWAITED: Duration = Duration::from_millis(500);

/// How far behind a replica that is about to join may be for acknowledgements to wait for it: the
/// wait delays them by as much.
const LEVEL: Duration = Duration::from_secs(1);

/// What metadata says of the replicas; `epoch` rises with each change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The partition epoch.
    pub epoch: u32,
    /// Every replica, the leader among them.
    pub replicas: Vec<BrokerId>,
    /// How many of them were not added by a move under way: `min.insync.replicas` asks for no more.
    pub replica_count_before_move: usize,
    /// Those that hold everything committed, the leader among them.
    pub in_sync: Vec<BrokerId>,
    /// Others that hold everything committed, too, and may lead next. Nothing is committed while
    /// there are any.
    pub eligible: Vec<BrokerId>,
}

/// How far a replica's log reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// The log start, which deletions move.
    pub start: Offset,
    /// The log end.
    pub end: Offset,
    /// Everything below is on the platter.
    pub synced: Offset,
}

impl Reached {
    /// The end that counts towards an acknowledgement: of the synced part, or of the whole log.
    #[must_use]
    pub fn counted(self, by_sync: bool) -> Offset {
        if by_sync { self.synced } else { self.end }
    }
}

/// What a follower reported last, and what follows from it.
#[derive(Clone, Copy, Debug)]
struct Follower {
    /// The incarnation of the broker that reported it.
    incarnation: u64,
    reached: Reached,
    /// When it was reported.
    told_at: Duration,
    /// An earlier moment, and the leader's log end then. They stay until the follower has reached
    /// that end.
    milestone: (Duration, Offset),
    /// The newest moment for which this is known: the follower has everything that the leader had
    /// then.
    caught_up_at: Duration,
    /// Set while it is not in sync: an upper bound of what was committed when the follower first
    /// had all of that. During a move it joins only once everything below is on its platter: the
    /// replicas that the move removes may be the only ones with the old records.
    joins_at: Option<Offset>,
}

impl Follower {
    /// Whether the follower lacks only what came within the last `lag_max`.
    fn keeps_up(&self, lag_max: Duration, now: Duration) -> bool {
        self.caught_up_at > Duration::ZERO && now.saturating_sub(self.caught_up_at) <= lag_max
    }
}

/// One leadership of one partition.
#[derive(Clone, Debug)]
pub struct Leadership {
    me: BrokerId,
    incarnation: u64,
    shape: Shape,
    /// The log end when the leadership began.
    started_at: Offset,
    began: Duration,
    followers: BTreeMap<BrokerId, Follower>,
    /// Whether only synced records count. Then a replica whose disk hangs lags, whatever its page
    /// cache has.
    by_sync: bool,
    /// The in-sync set that the controller was asked for. A repeated request names the same
    /// incarnations: a member that restarted since has not caught up in its new one. Source:
    /// KIP-903.
    asked: Option<Vec<(BrokerId, u64)>>,
    /// When to ask the controller again, after a refusal or a missing answer.
    ask_again_at: Option<Duration>,
}

impl Leadership {
    /// Leads from `log_end` on. Members of the in-sync set have the lag limit as time for a first
    /// report.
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

    /// The log end when the leadership began.
    #[must_use]
    pub fn started_at(&self) -> Offset {
        self.started_at
    }

    /// The newest state from metadata.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Whether fewer replicas are in sync than the topic's `min_in_sync`. A topic with fewer
    /// replicas than that needs all of them. Source: kafka rule 10.
    ///
    /// Also true while there are eligible replicas. The controller may know another `min_in_sync`
    /// than this broker, for a while or for good. While it counts on replicas outside the in-sync
    /// set, nothing may be committed without them.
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

    /// Takes a follower's report of how far it reaches; `log_end` is the leader's end at this
    /// moment.
    ///
    /// Source: kafka rule 41.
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
            // The follower keeps up, however much comes meanwhile. The leader's end at the previous
            // report would be no good milestone: a sync takes longer than the time between reports.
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

    /// A broker was fenced or restarted: what it reported no longer counts.
    pub fn forget(&mut self, broker: BrokerId) {
        self.followers.remove(&broker);
    }

    /// How far an in-sync replica reaches, if it has reported since the leadership began.
    #[must_use]
    pub fn reached(&self, broker: BrokerId) -> Option<Reached> {
        let in_sync = self.shape.in_sync.contains(&broker);
        let follower = self.followers.get(&broker).filter(|_| in_sync)?;
        Some(follower.reached)
    }

    /// Up to where everything is committed. `None` while too few replicas are in sync, or while one
    /// that counts has not reported.
    ///
    /// This is the smallest end among the members of the maximal in-sync set. A replica that keeps
    /// up and is about to join counts, too: under load it would otherwise never reach the high
    /// watermark. Source: kafka rule 9.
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

    /// The in-sync set to ask the controller for now, each member with the incarnation in which it
    /// caught up. `None` when nothing is to change or a request is under way. An unanswered request
    /// is repeated unchanged.
    ///
    /// A member leaves when it has lacked something for longer than `lag_max`. A replica joins when
    /// (kafka rules 42 and 43):
    /// - it would not leave at once;
    /// - it has everything committed, and its log reaches into this leadership;
    /// - it has deleted what the leader has deleted;
    /// - during a move: what was committed when it first had everything is on its platter;
    /// - `may_join` does not know it to be leaving. The controller would refuse it then. But if the
    ///   controller fails before it answers, the replica counts until there is another controller
    ///   (KIP-841).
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
            // While no records come a follower has nothing to report, and keeps up all the same.
            if reached >= own.end {
                (follower.caught_up_at, follower.milestone) = (now, (now, own.end));
            }
            let is_complete = reached >= high_watermark && reached >= self.started_at;
            // A new leader may not know yet how much was committed.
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
                // `told` and the loop above make sure that a follower with everything keeps up.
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

    /// The controller refused the change: only the old members count again. After a pause the
    /// leader decides anew what to ask for. Source: kafka rule 46.
    pub fn refused(&mut self, now: Duration) {
        self.asked = None;
        self.ask_again_at = Some(now + REFUSED_PAUSE);
    }

    /// The controller may have made the change or not: both sets count, and the request is
    /// repeated.
    pub fn unanswered(&mut self, now: Duration) {
        if self.asked.is_some() {
            self.ask_again_at = Some(now + REFUSED_PAUSE);
        }
    }

    /// Takes a newer state from metadata; an older one changes nothing.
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

    /// The members of the in-sync set and of the one that was asked for.
    pub fn maximal(&self) -> impl Iterator<Item = BrokerId> {
        let asked = self.asked.iter().flatten().map(|(broker, _)| broker);
        let added = asked.filter(|broker| !self.shape.in_sync.contains(broker));
        self.shape.in_sync.iter().chain(added).copied()
    }

    fn with_incarnations(&self, brokers: &[BrokerId]) -> Vec<(BrokerId, u64)> {
        let incarnation = |broker: &BrokerId| match self.followers.get(broker) {
            _ if *broker == self.me => self.incarnation,
            Some(follower) => follower.incarnation,
            // In sync, but silent since the leadership began: 0 stands for the incarnation that the
            // controller knows.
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
            "leader {} is not in sync: {in_sync:?}",
            self.me
        );
        assert!(
            in_sync.iter().all(|broker| replicas.contains(broker)),
            "in sync {in_sync:?} are no replicas: {replicas:?}"
        );
    }
}

#[cfg(test)]
mod tests;
