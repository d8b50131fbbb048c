//! Leader election and ISR maintenance on the controller, based on each broker's status.
//!
//! One function, [`PartitionState::reconciled`], runs after every event: a broker is fenced,
//! returns, shuts down, restarts or is removed from the replicas. It is safe under any order of
//! events because it elects only replicas that have all committed records:
//! - ISR members: the leader commits nothing without them;
//! - ELR members: nothing was committed since they left the ISR. A leader commits nothing while the
//!   ELR is not empty, whatever `min.insync.replicas` it sees.
//!
//! A member that may have lost records in a crash counts as down until it is verified (see
//! `unverified`).
//!
//! If none of these is alive and `unclean.leader.election.enable` is set, another live replica is
//! elected and committed records may be lost. Source: KIP-966.

use std::borrow::Cow;

use highwater_types::{BrokerId, TopicId, plant};
use thiserror::Error;

use super::record::{MetadataRecord, PartitionState, Topic};
use super::{MetadataState, UnknownTopic};

/// The controller's view of a broker, for elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerStatus {
    /// Alive and caught up.
    Live,
    /// Alive, but its disk is slow or full. It leads only where no live broker can.
    Degraded,
    /// Alive, but drained by an operator so that other brokers lead. Its replicas stay in the ISR.
    Drained,
    /// In controlled shutdown, or its disk hangs. Other brokers should lead.
    Leaving,
    /// Not fenced, but without a recent heartbeat to this controller. It may or may not be alive.
    Silent,
    /// Fenced or not registered.
    Gone,
}

impl BrokerStatus {
    /// Whether the broker is alive and not shutting down, so that it may be in an ISR.
    pub(super) fn is_active(self) -> bool {
        matches!(self, Self::Live | Self::Degraded | Self::Drained)
    }
}

/// The inputs to an election, other than the partition's state.
#[derive(Clone, Copy)]
pub struct ElectionContext<'a> {
    /// Returns a broker's status.
    pub broker_status: &'a dyn Fn(BrokerId) -> BrokerStatus,
    /// Returns a topic's `min.insync.replicas` and `unclean.leader.election.enable`.
    pub topic: &'a dyn Fn(&Topic) -> (usize, bool),
    /// Returns whether a topic acknowledges records before they are fsynced
    /// (`durability=replicated`).
    pub acks_before_fsync: &'a dyn Fn(&Topic) -> bool,
}

/// The type of election that an operator requests. Source: KIP-460.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Election {
    /// Elect the preferred (first) replica.
    Preferred,
    /// Elect any live replica if no ISR or ELR member is alive.
    Unclean,
    /// Elect the given replica.
    To(BrokerId),
}

/// Why a requested election was not held (KIP-460).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ElectError {
    /// There is no such partition.
    #[error("there is no such topic or partition")]
    Unknown,
    /// The requested replica is already the leader.
    #[error("the requested replica is already the leader")]
    NotNeeded,
    /// The requested replica is down, not in the ISR, drained or degraded.
    #[error(
        "the requested replica is down, not in sync, on a slow or full disk, or on a drained broker"
    )]
    PreferredNotAvailable,
    /// No live replica may lead.
    #[error("no replica is available to become leader")]
    NoneAvailable,
}

impl From<UnknownTopic> for ElectError {
    fn from(_: UnknownTopic) -> Self {
        Self::Unknown
    }
}

impl PartitionState {
    /// Computes the leader, ISR and ELR from the brokers' current status; `None` if nothing
    /// changes.
    ///
    /// `over` is a broker that restarted or resigned. If it is the leader, the leader epoch is
    /// bumped, because a broker must never write in an epoch in which its previous incarnation
    /// wrote. It may be re-elected in the new epoch.
    #[must_use]
    pub fn reconciled(
        &self,
        status: &dyn Fn(BrokerId) -> BrokerStatus,
        (min_in_sync, unclean): (usize, bool),
        over: Option<BrokerId>,
    ) -> Option<Self> {
        let mut verified = Cow::Borrowed(self);
        let mut unclean = unclean;
        if !self.unverified.is_empty() {
            verified.to_mut().verify_members(min_in_sync);
            plant!("empty-directory-leads" => verified.to_mut().give_up_missing_directory(status));
            if unclean {
                verified.to_mut().give_up_missing_directory(status);
            }
            unclean = unclean && verified.to_mut().accept_longest_log(status);
        }
        let status = |broker| verified.candidate_status(status, broker);
        let mut next = verified.elected(&status, (min_in_sync, unclean), over);
        next.verify_members(min_in_sync);
        if *self == next {
            return None;
        }
        next.partition_epoch += 1;
        next.check();
        Some(next)
    }

    /// The part of [`PartitionState::reconciled`] that follows the verification of logs.
    fn elected(
        &self,
        status: &dyn Fn(BrokerId) -> BrokerStatus,
        (min_in_sync, unclean): (usize, bool),
        over: Option<BrokerId>,
    ) -> Self {
        let mut next = self.clone();
        let is = |broker: BrokerId, wanted| status(broker) == wanted;
        let min = min_in_sync.min(self.original_replica_count());
        if self
            .in_sync
            .iter()
            .any(|broker| status(*broker).is_active())
        {
            let keeps = |status: BrokerStatus| status.is_active() || status == BrokerStatus::Silent;
            next.in_sync.retain(|broker| keeps(status(*broker)));
        } else if !self
            .in_sync
            .iter()
            .any(|broker| is(*broker, BrokerStatus::Silent))
        {
            // A broker that is shutting down still has all records, so it rules out an unclean
            // election.
            let all_gone = !self
                .in_sync
                .iter()
                .any(|broker| is(*broker, BrokerStatus::Leaving));
            next.elect_outside_isr(status, unclean && all_gone);
        }
        if next.in_sync.len() < min {
            let left = self.in_sync.iter().chain(&self.eligible).copied();
            let left = left.filter(|broker| !next.in_sync.contains(broker));
            let mut left: Vec<BrokerId> = left.collect();
            left.sort_unstable();
            left.dedup();
            // An unclean election clears the ELR.
            let clean = next
                .in_sync
                .iter()
                .all(|broker| self.is_in_isr_or_elr(*broker));
            next.eligible = if clean { left } else { Vec::new() };
        } else if next
            .in_sync
            .iter()
            .any(|broker| !matches!(status(*broker), BrokerStatus::Gone | BrokerStatus::Silent))
        {
            // Keep the ELR until an ISR member is known to be alive. Without a leader nothing is
            // committed that the ELR lacks, and a silent leader may be down.
            next.eligible.clear();
        }
        next.maybe_complete_reassignment(status, min_in_sync.min(self.replicas.len()));
        next.update_last_known(self);
        next.leader =
            next.choose_leader(status, self.leader.filter(|leader| Some(*leader) != over));
        let ended = self.leader != next.leader
            || (over.is_some() && self.leader == over)
            || self.replicas != next.replicas;
        if ended {
            next.leader_epoch = next.leader_epoch.next();
        }
        if !next
            .in_sync
            .iter()
            .any(|broker| self.is_in_isr_or_elr(*broker))
        {
            next.unclean = next.leader_epoch;
        }
        next
    }

    /// The number of replicas, excluding those being added by a reassignment. This caps
    /// `min.insync.replicas`; otherwise a single-replica partition could commit nothing until a
    /// second replica had fetched its whole log.
    #[must_use]
    pub fn original_replica_count(&self) -> usize {
        let is_old = |broker: &&BrokerId| !self.adding.contains(broker);
        self.replicas.iter().filter(is_old).count()
    }

    /// Updates `last_known` to the replica that left the ISR last. `before` is the previous state.
    pub(super) fn update_last_known(&mut self, before: &Self) {
        let is_out =
            |broker: &BrokerId| self.replicas.contains(broker) && !self.in_sync.contains(broker);
        let mut left = before.in_sync.iter().copied().filter(is_out);
        // If several leave at once, none of them has more than the leader.
        let leader = before.leader.filter(is_out);
        let last_known = leader.or_else(|| left.next()).or(self.last_known);
        self.last_known = last_known.filter(is_out);
    }

    /// The replicas that have all committed records: the ISR, then the ELR.
    pub fn isr_and_elr(&self) -> impl Iterator<Item = BrokerId> {
        self.in_sync.iter().chain(&self.eligible).copied()
    }

    /// Whether `broker` is in the ISR or ELR, and so has all committed records.
    #[must_use]
    pub fn is_in_isr_or_elr(&self, broker: BrokerId) -> bool {
        self.isr_and_elr().any(|one| one == broker)
    }

    /// Replaces the ISR with a live ELR member when all ISR members are down or shutting down. If
    /// there is none and `unclean` is set, uses `last_known`, or else any live replica that is not
    /// being added by a reassignment. Followers truncate to the new leader's log, so an unclean
    /// election waits while an ELR member may still be alive.
    fn elect_outside_isr(&mut self, status: &dyn Fn(BrokerId) -> BrokerStatus, unclean: bool) {
        let first = |may: &dyn Fn(&BrokerId) -> bool| {
            let mut wanted = [
                BrokerStatus::Live,
                BrokerStatus::Degraded,
                BrokerStatus::Drained,
            ]
            .into_iter();
            wanted.find_map(|wanted| {
                let is = |broker: &&BrokerId| status(**broker) == wanted && may(broker);
                self.replicas.iter().find(is).copied()
            })
        };
        let successor = first(&|broker| self.eligible.contains(broker));
        let mut eligible = self.eligible.iter();
        let unclean = unclean && !eligible.any(|broker| status(*broker) == BrokerStatus::Silent);
        let is_old = |broker: &BrokerId| !self.adding.contains(broker);
        let successor = successor.or_else(|| {
            let last_known = first(&|broker| self.last_known == Some(*broker));
            last_known.or_else(|| first(&is_old)).filter(|_| unclean)
        });
        if let Some(successor) = successor {
            self.in_sync = vec![successor];
        }
    }

    /// Chooses the leader from the ISR. The current leader stays while it is live or silent.
    /// Otherwise the order of preference is live, degraded, drained, leaving.
    fn choose_leader(
        &self,
        status: &dyn Fn(BrokerId) -> BrokerStatus,
        leader: Option<BrokerId>,
    ) -> Option<BrokerId> {
        let in_sync = |wanted| {
            let mut there = self
                .replicas
                .iter()
                .copied()
                .filter(|broker| self.in_sync.contains(broker) && status(*broker) == wanted);
            there.next()
        };
        let leader = leader.filter(|leader| self.in_sync.contains(leader));
        let current = |wanted| leader.filter(|leader| status(*leader) == wanted);
        current(BrokerStatus::Live)
            .or_else(|| current(BrokerStatus::Silent))
            .or_else(|| in_sync(BrokerStatus::Live))
            .or_else(|| current(BrokerStatus::Degraded))
            .or_else(|| in_sync(BrokerStatus::Degraded))
            .or_else(|| current(BrokerStatus::Drained))
            .or_else(|| in_sync(BrokerStatus::Drained))
            .or_else(|| current(BrokerStatus::Leaving))
            .or_else(|| in_sync(BrokerStatus::Leaving))
    }

    /// Completes a reassignment once every added replica is in the ISR, a target replica is alive,
    /// and enough target replicas are in the ISR: at least `min_in_sync` and the current ISR size,
    /// or all of them. Otherwise the last good copy of a record could be removed.
    fn maybe_complete_reassignment(
        &mut self,
        status: &dyn Fn(BrokerId) -> BrokerStatus,
        min_in_sync: usize,
    ) {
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
            .any(|broker| stays(broker) && status(*broker).is_active());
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
        assert!(!in_sync.is_empty(), "the ISR is empty: {self:?}");
        for broker in in_sync.iter().chain(&self.eligible) {
            assert!(
                replicas.contains(broker),
                "{broker} is not a replica: {self:?}"
            );
        }
        if let Some(leader) = leader {
            assert!(
                in_sync.contains(leader),
                "the leader is not in the ISR: {self:?}"
            );
            assert!(
                self.is_verified(*leader),
                "the leader is unverified: {self:?}"
            );
        }
    }
}

impl MetadataState {
    /// Returns the records that apply [`PartitionState::reconciled`] to every partition.
    #[must_use]
    pub fn reconcile(
        &self,
        rulers: &ElectionContext<'_>,
        over: Option<BrokerId>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics() {
            let mut rules = None;
            for (state, partition) in topic.partitions.iter().zip(0..) {
                let rules = *rules.get_or_insert_with(|| (rulers.topic)(topic));
                let settled = state.reconciled(rulers.broker_status, rules, over);
                records.extend(settled.map(|state| MetadataRecord::PartitionChanged {
                    id: topic.id,
                    partition,
                    state,
                }));
            }
        }
        records
    }

    /// Returns the record for a leader election requested by an operator.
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
                    let settled = state.reconciled(rulers.broker_status, (min, true), None);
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
        let can = state.in_sync.contains(&wanted)
            && state.candidate_status(rulers.broker_status, wanted) == BrokerStatus::Live;
        if !can {
            return Err(ElectError::PreferredNotAvailable);
        }
        let mut next = state.clone();
        next.leader = Some(wanted);
        next.leader_epoch = next.leader_epoch.next();
        next.partition_epoch += 1;
        next.check();
        Ok(changed(next))
    }
}

#[cfg(test)]
mod tests;
