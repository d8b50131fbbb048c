//! The replicated state of one partition, and its invariants.

use std::collections::BTreeMap;

use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition, strict_checks};

use super::{MetadataRecord, Unverified};

/// A partition's replicas, leader, ISR and ELR. Kafka: `PartitionRegistration`.
///
/// # Invariants
/// The controller asserts these before it proposes a state. Decoding does not check them.
/// - The ISR is never empty. Unlike in KIP-966, its last members stay in it while they are down.
/// - The ISR, the ELR, `adding` and `removing` are subsets of `replicas`.
/// - The leader is a verified member of the ISR.
/// - No broker is listed twice in `replicas`, or in the ISR and ELR together (a strict check).
/// - No replica is both added and removed (a strict check).
/// - Every change bumps the partition epoch, and a change of the leader also the leader epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PartitionState {
    /// The leader; `None` while no replica may lead.
    pub leader: Option<BrokerId>,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, incremented on every change to this state (KIP-497).
    pub partition_epoch: u32,
    /// The brokers that hold the partition; the first one is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The ISR: replicas that have all committed records and are required for each commit.
    pub in_sync: Vec<BrokerId>,
    /// The eligible leader replicas (ELR): replicas that left the ISR while it was below min ISR.
    /// They still have all committed records and may be elected. Source: KIP-966.
    pub eligible: Vec<BrokerId>,
    /// The ISR and ELR members that may not lead until their logs are known to be complete (ADR 17).
    pub unverified: BTreeMap<BrokerId, Unverified>,
    /// The replica that left the ISR last. It may lack committed records, but fewer than any other
    /// replica outside the ISR and ELR. Source: KIP-966 (last known leader).
    pub last_known: Option<BrokerId>,
    /// Replicas that a reassignment adds; they are among `replicas`.
    pub adding: Vec<BrokerId>,
    /// Replicas that a reassignment removes once all added ones are in sync; they are among
    /// `replicas`.
    pub removing: Vec<BrokerId>,
    /// The leader epoch of the latest unclean election; 0 if there was none. Records committed in
    /// older epochs may be lost from that leader's log end offset on (KIP-704). The loss of
    /// records by the only ISR or ELR member counts as an unclean election, too.
    pub unclean_epoch: LeaderEpoch,
}

impl PartitionState {
    /// A new partition on `replicas`, led by the first live one. If none is alive, all are in sync:
    /// an empty log lacks nothing.
    ///
    /// # Panics
    /// When `replicas` is empty: placement never returns that.
    #[must_use]
    pub fn new(replicas: Vec<BrokerId>, live: &[BrokerId]) -> Self {
        assert!(!replicas.is_empty(), "a partition has a replica");
        let live_replicas = replicas.iter().copied().filter(|id| live.contains(id));
        let live_replicas: Vec<BrokerId> = live_replicas.collect();
        Self {
            leader: live_replicas.first().copied(),
            in_sync: if live_replicas.is_empty() {
                replicas.clone()
            } else {
                live_replicas
            },
            replicas,
            ..Self::default()
        }
    }

    /// Puts the other replicas of a new partition in the ELR if its ISR is below `min_in_sync`.
    /// Nothing is committed until the ISR grows, so they can take over if a disk in the ISR fails.
    pub(crate) fn initialize_elr(&mut self, min_in_sync: usize) {
        if self.in_sync.len() < min_in_sync {
            let others = self.replicas.iter().filter(|id| !self.in_sync.contains(id));
            self.eligible = others.copied().collect();
            self.eligible.sort_unstable();
        }
    }

    /// The replicas that have all committed records: the ISR, then the ELR.
    pub fn isr_and_elr(&self) -> impl Iterator<Item = BrokerId> {
        self.in_sync.iter().chain(&self.eligible).copied()
    }

    /// Whether `broker` is in the ISR or ELR, and so has all committed records.
    #[must_use]
    pub fn is_in_isr_or_elr(&self, broker: BrokerId) -> bool {
        self.isr_and_elr().any(|member| member == broker)
    }

    /// The number of replicas, excluding those being added by a reassignment.
    #[must_use]
    pub fn original_replica_count(&self) -> usize {
        let is_original = |replica: &&BrokerId| !self.adding.contains(replica);
        self.replicas.iter().filter(is_original).count()
    }

    /// `min_isr`, capped at the number of original replicas. Otherwise a single-replica partition
    /// could commit nothing until a second replica had fetched its whole log.
    pub(super) fn effective_min_isr(&self, min_isr: usize) -> usize {
        min_isr.min(self.original_replica_count())
    }

    /// Returns the record that changes the partition `key` from this state to `next`, in the next
    /// partition epoch.
    #[track_caller]
    pub(super) fn change_to(&self, mut next: Self, key: TopicIdPartition) -> MetadataRecord {
        next.partition_epoch = self.partition_epoch + 1;
        next.check();
        // Not `>`, because the leader epoch saturates.
        assert!(
            next.leader == self.leader || next.leader_epoch >= self.leader_epoch.next(),
            "the leader changes without a new leader epoch: from {self:?} to {next:?}"
        );
        MetadataRecord::PartitionChanged {
            id: key.topic,
            partition: key.partition,
            state: next,
        }
    }

    /// Asserts the invariants that concern a single state.
    #[track_caller]
    pub(super) fn check(&self) {
        assert!(!self.in_sync.is_empty(), "the ISR is empty: {self:?}");
        let reassigned = self.adding.iter().chain(&self.removing).copied();
        for broker in self.isr_and_elr().chain(reassigned) {
            assert!(
                self.replicas.contains(&broker),
                "{broker} is not a replica: {self:?}"
            );
        }
        if let Some(leader) = self.leader {
            assert!(
                self.in_sync.contains(&leader),
                "the leader is not in the ISR: {self:?}"
            );
            assert!(
                self.is_verified(leader),
                "the leader is unverified: {self:?}"
            );
        }
        if strict_checks::are_enabled() {
            self.check_no_duplicates();
        }
    }

    #[track_caller]
    fn check_no_duplicates(&self) {
        for replica in &self.replicas {
            let count = |list: &[BrokerId]| list.iter().filter(|id| *id == replica).count();
            assert!(
                count(&self.replicas) == 1,
                "{replica} has two replicas: {self:?}"
            );
            assert!(
                count(&self.in_sync) + count(&self.eligible) <= 1,
                "{replica} is twice in the ISR and ELR: {self:?}"
            );
            assert!(
                count(&self.adding) + count(&self.removing) <= 1,
                "{replica} is reassigned twice: {self:?}"
            );
        }
    }
}
