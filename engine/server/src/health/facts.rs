//! The inputs of the health rules, and how they are derived from the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_broker::{Broker, ForeignNodes};
use highwater_metadata::rebalance::Shortages;
use highwater_metadata::{MetadataState, PartitionState, Topic};
use highwater_types::{BrokerId, TopicIdPartition};

use super::remote::BackupFacts;
use super::slow_disks::SlowDisks;
use super::{Detail, ToleratedFailures};
use crate::peer::{BrokerHealth, TopicHealth};

/// The number of voters with which the quorum tolerates the loss of one.
pub(super) const VOTERS_MIN: usize = 3;

/// How many partitions, topics or settings one reason names.
pub(super) const DETAILS_MAX: usize = 5;

/// What this broker and each responding, unfenced broker know about themselves.
pub(super) type Brokers = BTreeMap<BrokerId, Arc<BrokerHealth>>;

/// What the [`Brokers`] know about topics.
pub(super) type TopicReports = BTreeMap<BrokerId, Arc<TopicHealth>>;

/// Everything that health depends on.
pub(super) struct Facts {
    /// The broker that collected the facts.
    pub id: BrokerId,
    /// That broker's membership.
    pub own: BrokerFacts,
    pub cluster: ClusterFacts,
    pub brokers: Brokers,
    pub topics: TopicReports,
}

/// The state of the cluster. The default has no problem. Lists are in ascending order.
#[derive(Default)]
pub(super) struct ClusterFacts {
    /// Whether no controller has been heard from recently. The other fields may then be stale.
    pub lacks_controller: bool,
    pub deletion: super::retention::DeletionFacts,
    /// The number of nodes: registered brokers and members of the quorum.
    pub node_count: usize,
    pub voter_count: usize,
    /// The nodes that are fenced or have not registered.
    pub fenced_brokers: Vec<BrokerId>,
    /// The unfenced brokers that are shutting down or whose disk hangs.
    pub leaving_brokers: Vec<BrokerId>,
    /// The other unfenced brokers that do not respond to polls.
    pub unreachable_brokers: Vec<BrokerId>,
    /// The live brokers, if all of them are drained.
    pub drained_brokers: Vec<BrokerId>,
    /// The ids in any broker's `cluster.nodes` that are neither nodes nor decommissioned.
    pub unknown_nodes: BTreeSet<BrokerId>,
    /// The brokers that have a replica.
    pub hosts: BTreeSet<BrokerId>,
    pub offline: Affected,
    /// The brokers for which the offline partitions wait.
    pub awaited_brokers: BTreeSet<BrokerId>,
    pub under_min_isr: Affected,
    pub under_replicated: Affected,
    /// The highest `default.replication.factor` of any broker, capped at `node_count`.
    pub default_replica_count: usize,
    /// The topics with a partition that has fewer replicas than that.
    pub low_replication: Affected,
    /// The partitions of a restore or an import that have yet to reach their replication factor.
    pub below_target: Affected,
    /// Those of them whose replication factor exceeds the number of undrained nodes.
    pub lacking_brokers: Affected,
    pub shortages: Shortages,
    /// Disregards full disks.
    pub tolerated_failures: ToleratedFailures,
    pub backups: BackupFacts,
    pub slow_disks: SlowDisks,
    pub losses: super::reader_losses::LossFacts,
    pub sites: super::sites::SiteFacts,
    /// The brokers on which push links lag.
    pub link_backlogs: Vec<(BrokerId, crate::peer::BacklogHealth)>,
}

/// The partitions, topics or settings that have one problem.
#[derive(Default)]
pub(super) struct Affected {
    pub count: u64,
    pub first: Vec<Detail>,
}

impl Affected {
    pub fn add(&mut self, topic: Option<&str>, text: impl FnOnce() -> String) {
        self.count += 1;
        if self.first.len() < DETAILS_MAX {
            let (topic, text) = (topic.map(str::to_owned), text());
            self.first.push(Detail { topic, text });
        }
    }
}

/// What decides whether a broker serves clients.
#[derive(Clone, Debug, Default)]
pub(super) struct BrokerFacts {
    /// Whether the broker is fenced or not registered.
    pub is_fenced: bool,
    /// Whether its leadership lease has expired.
    pub is_lease_expired: bool,
    /// Whether it is shutting down.
    pub is_stopping: bool,
    /// Whether it was removed from the cluster.
    pub is_decommissioned: bool,
    pub foreign: ForeignNodes,
}

impl BrokerFacts {
    pub(super) fn of(broker: &Broker) -> Self {
        let metadata = broker.metadata();
        let state = metadata.state();
        Self {
            is_fenced: state.broker(metadata.broker()).is_none_or(|me| me.fenced),
            is_lease_expired: broker.lease_expired(),
            is_stopping: broker.is_stopping(),
            is_decommissioned: state.is_decommissioned(metadata.broker()),
            foreign: broker
                .peers()
                .and_then(|it| it.foreign_nodes())
                .unwrap_or_default(),
        }
    }
}

/// The replication state of one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionFacts {
    /// Whether the partition has a leader.
    pub has_leader: bool,
    /// The size of the ISR.
    pub isr_count: usize,
    /// The number of replicas, without those that a reassignment is adding. Source: KIP-352.
    pub replica_count: usize,

    /// `min.insync.replicas`.
    pub min_isr: usize,
}

impl PartitionFacts {
    /// The facts of `partition`, whose topic has `min.insync.replicas` = `min_isr`.
    #[must_use]
    pub fn of(partition: &PartitionState, min_isr: usize) -> Self {
        Self {
            has_leader: partition.leader.is_some(),
            isr_count: partition.in_sync.len(),
            replica_count: partition.replicas.len() - partition.adding.len(),

            min_isr,
        }
    }

    /// Whether the partition can be neither read nor written.
    #[must_use]
    pub fn is_offline(self) -> bool {
        !self.has_leader
    }

    /// Whether `acks=all` writes are rejected. The minimum is capped at the number of replicas.
    #[must_use]
    pub fn is_under_min_isr(self) -> bool {
        self.isr_count < self.min_isr.min(self.replica_count)
    }

    /// Whether the ISR is smaller than the replication factor.
    #[must_use]
    pub fn is_under_replicated(self) -> bool {
        self.isr_count < self.replica_count
    }
}

impl ClusterFacts {
    /// `members` are the nodes of the quorum, each with whether it votes.
    pub fn of(
        state: &MetadataState,
        members: &[(BrokerId, bool)],
        brokers: &Brokers,
        min_isr: &dyn Fn(&Topic) -> u32,
    ) -> Self {
        let mut nodes: BTreeSet<BrokerId> = state.brokers().map(|it| it.id).collect();
        nodes.extend(members.iter().map(|(id, _)| *id));
        let voters = || members.iter().filter(|(_, is_voter)| *is_voter);
        let listed = brokers.values().flat_map(|it| &it.listed_nodes);
        let listed = listed.filter(|id| !state.is_drained(**id));
        let factors = brokers.values().map(|it| it.default_replication_factor);
        let mut facts = Self {
            node_count: nodes.len(),
            voter_count: voters().count(),
            unknown_nodes: listed.filter(|id| !nodes.contains(id)).copied().collect(),
            default_replica_count: nodes.len().min(factors.max().unwrap_or(1) as usize),
            slow_disks: SlowDisks::of(state),
            ..Self::default()
        };
        // A node that is meant to run alone, as in a drill, waits for nothing.
        if nodes.len() > 1 || !facts.unknown_nodes.is_empty() {
            facts.add_targets(
                state,
                nodes.iter().filter(|id| !state.is_drained(**id)).count(),
            );
        }
        let mut live = Vec::new();
        for id in nodes {
            match state.broker(id).filter(|broker| !broker.fenced) {
                None => facts.fenced_brokers.push(id),
                Some(broker) if broker.leaving => facts.leaving_brokers.push(id),
                Some(_) if !brokers.contains_key(&id) => facts.unreachable_brokers.push(id),
                Some(_) => live.push(id),
            }
        }
        if live.iter().all(|id| state.is_drained(*id)) {
            facts.drained_brokers.clone_from(&live);
        }
        let live_voters = voters().filter(|(id, _)| live.contains(id)).count();
        let quorum = live_voters.saturating_sub(facts.voter_count / 2 + 1) as u32;
        facts.tolerated_failures = ToleratedFailures {
            quorum,
            writes: quorum,
        };
        // Internal topics come last, so that the details name the users' topics.
        let topics = |internal| state.topics().filter(move |it| it.internal == internal);
        for topic in topics(false).chain(topics(true)) {
            facts.add_topic(topic, min_isr(topic) as usize, &live, state);
        }
        facts
    }

    fn add_targets(&mut self, state: &MetadataState, undrained_count: usize) {
        let targets = state.replication_targets();
        for (key, factor) in &targets.factors {
            let topic = state.topic_by_id(key.topic).map(|it| &*it.name);
            let name = || state.partition_name(*key);
            self.below_target.add(topic, name);
            if *factor as usize > undrained_count {
                self.lacking_brokers.add(topic, name);
            }
        }
        self.shortages.clone_from(&targets.shortages);
    }

    fn add_topic(
        &mut self,
        topic: &Topic,
        min_isr: usize,
        live: &[BrokerId],
        metadata: &MetadataState,
    ) {
        let is_recovered = metadata.recovery_id().count > 0;
        let targets = &metadata.replication_targets().factors;
        let (name, mut has_few_replicas) = (&*topic.name, false);
        for (index, state) in topic.partitions.iter().enumerate() {
            let partition = PartitionFacts::of(state, min_isr);
            let target_count = state.target_replicas().count();
            // A recovery turns lost replicas into added ones, so writes get fewer copies until they return.
            let lacks_copies = is_recovered && partition.isr_count < min_isr.min(target_count);
            for (is_affected, affected) in [
                (partition.is_offline(), &mut self.offline),
                (partition.is_under_min_isr(), &mut self.under_min_isr),
                (
                    partition.is_under_replicated() || lacks_copies,
                    &mut self.under_replicated,
                ),
            ] {
                if is_affected {
                    affected.add(Some(name), || format!("{name}-{index}"));
                }
            }
            self.awaited_brokers.extend(state.awaited_brokers());
            self.hosts.extend(&state.replicas);
            has_few_replicas |= target_count < self.default_replica_count
                && !targets.contains_key(&TopicIdPartition::new(topic.id, index as u32));
            let live_isr = state.in_sync.iter().filter(|id| live.contains(id)).count();
            let spare = live_isr.saturating_sub(min_isr.min(partition.replica_count));
            let writes = &mut self.tolerated_failures.writes;
            *writes = if partition.is_offline() {
                0
            } else {
                (*writes).min(spare as u32)
            };
        }
        if has_few_replicas {
            self.low_replication.add(Some(name), || name.to_owned());
        }
    }

    /// Whether the cluster is new, possibly with restored or imported topics. Later,
    /// `cluster.nodes` may include nodes that were removed.
    pub fn is_forming(&self) -> bool {
        self.hosts.is_empty()
            || (self.hosts.len() == 1 && self.node_count < VOTERS_MIN)
            || self.lacking_brokers.count > 0
    }
}

/// `2, 3`.
pub(super) fn id_list<'a>(ids: impl IntoIterator<Item = &'a BrokerId>) -> String {
    Vec::from_iter(ids.into_iter().map(BrokerId::to_string)).join(", ")
}
