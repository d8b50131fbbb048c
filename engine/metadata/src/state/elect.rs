//! Decides who leads a partition and who is in sync, from what its brokers can do.
//!
//! One function, [`PartitionState::settled`], decides after every event: a broker is fenced, comes
//! back, leaves, restarts, or is removed from the replicas. Its decisions are safe in any order of
//! events, because it only chooses among replicas that hold everything committed:
//! - members of the in-sync set: the leader commits nothing without them;
//! - `eligible` ones: nothing was committed since they left. While there are any, a leader commits
//!   nothing, whatever `min.insync.replicas` it knows.
//!
//! If none of these is alive and the topic allows it (`unclean.leader.election.enable`), another
//! live replica leads, and committed records may be lost. Source: kafka rules 53 to 59, KIP-966.

use highwater_types::{BrokerId, TopicId};
use thiserror::Error;

use super::record::{MetadataRecord, PartitionState, Topic};
use super::{MetadataState, UnknownTopic};

/// What a broker can do for its partitions at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is alive and has caught up.
    Live,
    /// It is alive, but an operator wants others to lead. Its replicas stay in sync.
    Drained,
    /// It is about to stop, or its disk hangs: others should lead.
    Leaving,
    /// It is not fenced, but the controller has not heard from it yet, or not lately:
    /// it may be alive or not.
    Silent,
    /// It is fenced, or not part of the cluster.
    Gone,
}

impl Standing {
    /// Whether the broker is alive and not leaving: its replicas may be in sync.
    pub(super) fn stays(self) -> bool {
        matches!(self, Self::Live | Self::Drained)
    }
}

/// What elections depend on, beside the partition's state.
#[derive(Clone, Copy)]
pub struct ElectionContext<'a> {
    /// What each broker can do.
    pub standing: &'a dyn Fn(BrokerId) -> Standing,
    /// The topic's `min.insync.replicas`, and whether any live replica may lead when no complete
    /// one is alive (`unclean.leader.election.enable`).
    pub topic: &'a dyn Fn(&Topic) -> (usize, bool),
    /// Whether the topic's records are acknowledged from memory (`durability=replicated`).
    pub from_memory: &'a dyn Fn(&Topic) -> bool,
}

/// Which leader an operator wants. Source: KIP-460.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// The first replica.
    Preferred,
    /// Any live replica, if no complete one is alive.
    Unclean,
    /// This replica.
    To(BrokerId),
}

/// Why an election changes nothing (kafka rule 55).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ElectError {
    /// There is no such partition.
    #[error("there is no such topic or partition")]
    Unknown,
    /// The wanted replica leads already.
    #[error("the wanted replica leads already")]
    NotNeeded,
    /// The wanted replica is not alive, not in sync, or drained.
    #[error("the wanted replica is not there, not in sync, or on a drained broker")]
    PreferredNotAvailable,
    /// No live replica may lead.
    #[error("no replica is there that could lead")]
    NoneAvailable,
}

impl From<UnknownTopic> for ElectError {
    fn from(_: UnknownTopic) -> Self {
        Self::Unknown
    }
}

impl PartitionState {
    /// The partition's new state, given what its brokers can do now; `None` if nothing changes.
    /// `over` is a broker that restarted or resigned. Its leaderships end: after a restart it must
    /// never write in an epoch in which its earlier start wrote. It may lead again in a new epoch.
    #[must_use]
    pub fn settled(
        &self,
        standing: &dyn Fn(BrokerId) -> Standing,
        (min_in_sync, unclean): (usize, bool),
        over: Option<BrokerId>,
    ) -> Option<Self> {
        let mut next = self.clone();
        let is = |broker: BrokerId, wanted| standing(broker) == wanted;
        let min = min_in_sync.min(self.replica_count_before_move());
        if self.in_sync.iter().any(|broker| standing(*broker).stays()) {
            let keeps = |standing: Standing| standing.stays() || standing == Standing::Silent;
            next.in_sync.retain(|broker| keeps(standing(*broker)));
        } else if !self
            .in_sync
            .iter()
            .any(|broker| is(*broker, Standing::Silent))
        {
            // One that leaves still holds everything, so nothing may be lost because of it.
            let all_gone = !self
                .in_sync
                .iter()
                .any(|broker| is(*broker, Standing::Leaving));
            next.take_over(standing, unclean && all_gone);
        }
        if next.in_sync.len() < min {
            let left = self.in_sync.iter().chain(&self.eligible).copied();
            let left = left.filter(|broker| !next.in_sync.contains(broker));
            let mut left: Vec<BrokerId> = left.collect();
            left.sort_unstable();
            left.dedup();
            // After an unclean election no other replica counts as complete.
            let clean = next.in_sync.iter().all(|broker| self.is_complete(*broker));
            next.eligible = if clean { left } else { Vec::new() };
        } else if next
            .in_sync
            .iter()
            .any(|broker| !matches!(standing(*broker), Standing::Gone | Standing::Silent))
        {
            // Eligible replicas stay eligible until an in-sync broker is known to be alive. Without
            // a leader nothing is committed that they lack, and a silent leader may be gone.
            next.eligible.clear();
        }
        next.finish_move(standing, min_in_sync.min(self.replicas.len()));
        next.note_last_known(self);
        next.leader = next.choose(standing, self.leader.filter(|leader| Some(*leader) != over));
        let ended = self.leader != next.leader
            || (over.is_some() && self.leader == over)
            || self.replicas != next.replicas;
        if ended {
            next.leader_epoch.0 += 1;
        }
        if !next.in_sync.iter().any(|broker| self.is_complete(*broker)) {
            next.unclean = next.leader_epoch;
        }
        if *self == next {
            return None;
        }
        next.partition_epoch += 1;
        next.check();
        Some(next)
    }

    /// How many replicas there are without those that a reassignment adds. `min.insync.replicas`
    /// asks for no more. Otherwise a partition with one replica could commit nothing until a second
    /// one has copied its whole log.
    #[must_use]
    pub fn replica_count_before_move(&self) -> usize {
        let is_old = |broker: &&BrokerId| !self.adding.contains(broker);
        self.replicas.iter().filter(is_old).count()
    }

    /// Notes which replica left the in-sync set last; `before` is the state that this one follows.
    pub(super) fn note_last_known(&mut self, before: &Self) {
        let is_out =
            |broker: &BrokerId| self.replicas.contains(broker) && !self.in_sync.contains(broker);
        let mut left = before.in_sync.iter().copied().filter(is_out);
        // If several leave at once, none of them has more than the leader.
        let leader = before.leader.filter(is_out);
        let last_known = leader.or_else(|| left.next()).or(self.last_known);
        self.last_known = last_known.filter(is_out);
    }

    /// The replicas that hold everything committed: those in sync, then the eligible ones.
    pub fn complete(&self) -> impl Iterator<Item = BrokerId> {
        self.in_sync.iter().chain(&self.eligible).copied()
    }

    /// Whether the replica certainly holds everything committed.
    #[must_use]
    pub fn is_complete(&self, broker: BrokerId) -> bool {
        self.complete().any(|one| one == broker)
    }

    /// Picks a leader when no in-sync replica is alive, or all are leaving: a live eligible one. If there is none and
    /// `unclean`, the one that was in sync last, or else any live one that no reassignment is
    /// adding. The others cut their logs down to the leader's, so an unclean leader must wait while
    /// an eligible replica may still be alive.
    fn take_over(&mut self, standing: &dyn Fn(BrokerId) -> Standing, unclean: bool) {
        let first = |may: &dyn Fn(&BrokerId) -> bool| {
            let mut wanted = [Standing::Live, Standing::Drained].into_iter();
            wanted.find_map(|wanted| {
                let is = |broker: &&BrokerId| standing(**broker) == wanted && may(broker);
                self.replicas.iter().find(is).copied()
            })
        };
        let heir = first(&|broker| self.eligible.contains(broker));
        let mut eligible = self.eligible.iter();
        let unclean = unclean && !eligible.any(|broker| standing(*broker) == Standing::Silent);
        let is_old = |broker: &BrokerId| !self.adding.contains(broker);
        let heir = heir.or_else(|| {
            let last_known = first(&|broker| self.last_known == Some(*broker));
            last_known.or_else(|| first(&is_old)).filter(|_| unclean)
        });
        if let Some(heir) = heir {
            self.in_sync = vec![heir];
        }
    }

    /// Chooses the leader among the in-sync replicas. The current leader stays while it is live or
    /// silent. Otherwise live replicas come first, then drained ones, then leaving ones.
    fn choose(
        &self,
        standing: &dyn Fn(BrokerId) -> Standing,
        leader: Option<BrokerId>,
    ) -> Option<BrokerId> {
        let in_sync = |wanted| {
            let mut there = self
                .replicas
                .iter()
                .copied()
                .filter(|broker| self.in_sync.contains(broker) && standing(*broker) == wanted);
            there.next()
        };
        let leader = leader.filter(|leader| self.in_sync.contains(leader));
        let current = |wanted| leader.filter(|leader| standing(*leader) == wanted);
        current(Standing::Live)
            .or_else(|| current(Standing::Silent))
            .or_else(|| in_sync(Standing::Live))
            .or_else(|| current(Standing::Drained))
            .or_else(|| in_sync(Standing::Drained))
            .or_else(|| current(Standing::Leaving))
            .or_else(|| in_sync(Standing::Leaving))
    }

    /// Completes a reassignment once every added replica is in sync, a staying one is alive, and
    /// enough staying ones are in sync: as many as `min_in_sync` asks and as are in sync in total
    /// now, or all that stay. Otherwise the last good copy of a record could leave.
    fn finish_move(&mut self, standing: &dyn Fn(BrokerId) -> Standing, min_in_sync: usize) {
        if self.adding.is_empty() && self.removing.is_empty() {
            return;
        }
        let stays = |broker: &BrokerId| !self.removing.contains(broker);
        let arrived = self
            .adding
            .iter()
            .all(|broker| self.in_sync.contains(broker));
        let led = self
            .in_sync
            .iter()
            .any(|broker| stays(broker) && standing(*broker).stays());
        let staying = self.replicas.iter().filter(|broker| stays(broker)).count();
        let complete = self.in_sync.iter().filter(|broker| stays(broker)).count();
        let needed = min_in_sync.max(self.in_sync.len()).min(staying);
        if !arrived || !led || complete < needed {
            return;
        }
        let removing = std::mem::take(&mut self.removing);
        for brokers in [&mut self.replicas, &mut self.in_sync, &mut self.eligible] {
            brokers.retain(|broker| !removing.contains(broker));
        }
        self.adding.clear();
    }

    /// Asserted after each decision.
    #[track_caller]
    pub(super) fn check(&self) {
        let Self {
            replicas,
            in_sync,
            leader,
            ..
        } = self;
        assert!(!in_sync.is_empty(), "nobody is in sync: {self:?}");
        for broker in in_sync.iter().chain(&self.eligible) {
            assert!(
                replicas.contains(broker),
                "{broker} is no replica: {self:?}"
            );
        }
        if let Some(leader) = leader {
            assert!(
                in_sync.contains(leader),
                "the leader is not in sync: {self:?}"
            );
        }
    }
}

impl MetadataState {
    /// The records that adapt every partition to what its brokers can do now; `over` as in
    /// [`PartitionState::settled`].
    #[must_use]
    pub fn settle(
        &self,
        rulers: &ElectionContext<'_>,
        over: Option<BrokerId>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics() {
            let mut rules = None;
            for (state, partition) in topic.partitions.iter().zip(0..) {
                let rules = *rules.get_or_insert_with(|| (rulers.topic)(topic));
                let settled = state.settled(rulers.standing, rules, over);
                records.extend(settled.map(|state| MetadataRecord::PartitionChanged {
                    id: topic.id,
                    partition,
                    state,
                }));
            }
        }
        records
    }

    /// The record that moves a leadership as an operator asks.
    ///
    /// # Errors
    /// [`ElectError`]; nothing changes.
    pub fn elect(
        &self,
        id: TopicId,
        partition: u32,
        election: Election,
        rulers: &ElectionContext<'_>,
    ) -> Result<MetadataRecord, ElectError> {
        let topic = self.topic_by_id(id).ok_or(UnknownTopic)?;
        let state = topic
            .partitions
            .get(partition as usize)
            .ok_or(UnknownTopic)?;
        let changed = |state| MetadataRecord::PartitionChanged {
            id,
            partition,
            state,
        };
        let wanted = match election {
            Election::Preferred => state.replicas[0],
            Election::To(broker) => broker,
            Election::Unclean => {
                if state.leader.is_some() {
                    return Err(ElectError::NotNeeded);
                }
                let (min, _) = (rulers.topic)(topic);
                let mut leaderless = state.clone();
                let settled = |state: &PartitionState| {
                    let settled = state.settled(rulers.standing, (min, true), None);
                    settled.filter(|state| state.leader.is_some())
                };
                let led = settled(&leaderless).or_else(|| {
                    // Only replicas that a reassignment adds are alive, and the
                    // operator accepts any replica.
                    leaderless.adding.clear();
                    settled(&leaderless)
                });
                return led.map(changed).ok_or(ElectError::NoneAvailable);
            }
        };
        if state.leader == Some(wanted) {
            return Err(ElectError::NotNeeded);
        }
        let can = state.in_sync.contains(&wanted) && (rulers.standing)(wanted) == Standing::Live;
        if !can {
            return Err(ElectError::PreferredNotAvailable);
        }
        let mut next = state.clone();
        next.leader = Some(wanted);
        next.leader_epoch.0 += 1;
        next.partition_epoch += 1;
        next.check();
        Ok(changed(next))
    }
}

#[cfg(test)]
mod tests;
