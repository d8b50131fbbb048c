//! The inputs of the health rules, and how a broker collects them.

use std::collections::BTreeSet;

use highwater_broker::{Broker, HostedPartition};
use highwater_metadata::state::LeaderlessPartitions;
use highwater_metadata::{MetadataState, PartitionState, Topic};
use highwater_partition::Status;
use highwater_types::{BrokerId, plant};

/// Everything that health depends on. The default of each field is its healthy value.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The cluster, according to the metadata.
    pub cluster: ClusterFacts,
    /// This broker's membership.
    pub broker: BrokerFacts,
    /// This broker's disk and replicas.
    pub storage: StorageFacts,
}

/// The state of the cluster. Without a controller the other fields may be stale.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    /// Whether no controller has been heard from recently.
    pub lacks_controller: bool,
    /// The number of nodes: registered brokers and members of the quorum.
    pub node_count: usize,
    /// The number of nodes that vote in the quorum.
    pub voter_count: usize,
    /// The nodes that are fenced or have not registered, in ascending order.
    pub fenced_brokers: Vec<BrokerId>,
    /// The unfenced brokers that are shutting down or whose disk hangs, in ascending order.
    pub leaving_brokers: Vec<BrokerId>,
    /// The number of partitions that are [`PartitionFacts::is_offline`].
    pub offline_partitions: usize,
    /// The brokers for which those partitions wait.
    pub leaderless: LeaderlessPartitions,
    /// The number of partitions that are [`PartitionFacts::is_under_min_isr`].
    pub under_min_isr_partitions: usize,
    /// The number of partitions that are [`PartitionFacts::is_under_replicated`].
    pub under_replicated_partitions: usize,
}

/// What decides whether a broker serves clients.
#[derive(Clone, Copy, Debug, Default)]
pub struct BrokerFacts {
    /// Whether the broker is fenced or not registered.
    pub is_fenced: bool,
    /// Whether its leadership lease has expired.
    pub is_lease_expired: bool,
    /// Whether it is shutting down.
    pub is_stopping: bool,
}

/// The problems of a broker's data directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct StorageFacts {
    /// Whether appends are rejected for lack of space.
    pub is_disk_full: bool,
    /// The number of replicas that could not be opened, or whose last write failed.
    pub offline_replicas: usize,
    /// The number of replicas with a corrupt segment that has not been repaired.
    pub corrupt_replicas: usize,
    /// The number of stored MQTT sessions with unread messages that the retention budget deletes
    /// next. [`Facts::of`] leaves it 0.
    pub sessions_at_risk: usize,
}

/// The replication state of one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionFacts {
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

impl Facts {
    /// What `broker` knows now.
    pub fn of(broker: &Broker) -> Self {
        let (metadata, catalog) = (broker.metadata(), broker.catalog());
        let members = metadata.quorum().status().members;
        let members: Vec<_> = members.iter().map(|it| (it.id, it.is_voter)).collect();
        let min_isr = |topic: &Topic| match catalog.with_id(topic.id) {
            Some(entry) => entry.settings.min_insync_replicas,
            None => metadata.topic_settings(topic).min_insync_replicas,
        };
        let mut cluster = ClusterFacts::of(&metadata.state(), &members, &min_isr);
        cluster.lacks_controller = broker.live_controller().is_none();
        let own = BrokerFacts::of(broker);
        plant!(HealthIgnoresIsolation => cluster.lacks_controller = false);
        plant!(HealthIgnoresIsolation => let own = BrokerFacts {
            is_lease_expired: false,
            ..own
        });
        plant!(HealthIgnoresOtherBrokers => cluster = ClusterFacts::default());
        plant!(HealthExpectsReplicasEverywhere => {
            let state = metadata.state();
            let partitions = state.topics().flat_map(|topic| topic.partitions.iter());
            let short = partitions.filter(|it| it.in_sync.len() < cluster.node_count);
            cluster.under_replicated_partitions = short.count();
        });
        let replicas = catalog.topics().flat_map(|topic| &topic.partitions);
        let offline = replicas.filter(|replica| match replica {
            HostedPartition::Online(partition) => matches!(partition.status(), Status::Offline(_)),
            other => other.is_offline(),
        });
        Self {
            cluster,
            broker: own,
            storage: StorageFacts {
                is_disk_full: broker.disk_is_full(),
                offline_replicas: offline.count(),
                corrupt_replicas: broker.corrupt_replica_count(),
                sessions_at_risk: 0,
            },
        }
    }
}

impl BrokerFacts {
    pub(super) fn of(broker: &Broker) -> Self {
        let metadata = broker.metadata();
        let state = metadata.state();
        Self {
            is_fenced: state.broker(metadata.broker()).is_none_or(|me| me.fenced),
            is_lease_expired: broker.lease_expired(),
            is_stopping: broker.is_stopping(),
        }
    }
}

impl ClusterFacts {
    /// `members` are the nodes of the quorum, each with whether it votes.
    fn of(
        state: &MetadataState,
        members: &[(BrokerId, bool)],
        min_isr: &dyn Fn(&Topic) -> u32,
    ) -> Self {
        let mut nodes: BTreeSet<BrokerId> = state.brokers().map(|it| it.id).collect();
        nodes.extend(members.iter().map(|(id, _)| *id));
        let mut facts = Self {
            node_count: nodes.len(),
            voter_count: members.iter().filter(|(_, is_voter)| *is_voter).count(),
            leaderless: LeaderlessPartitions::of(state),
            ..Self::default()
        };
        for id in nodes {
            match state.broker(id).filter(|broker| !broker.fenced) {
                None => facts.fenced_brokers.push(id),
                Some(broker) if broker.leaving => facts.leaving_brokers.push(id),
                Some(_) => {}
            }
        }
        for topic in state.topics() {
            let min_isr = min_isr(topic) as usize;
            for partition in topic.partitions.iter() {
                let partition = PartitionFacts::of(partition, min_isr);
                facts.offline_partitions += usize::from(partition.is_offline());
                facts.under_min_isr_partitions += usize::from(partition.is_under_min_isr());
                facts.under_replicated_partitions += usize::from(partition.is_under_replicated());
            }
        }
        facts
    }
}
