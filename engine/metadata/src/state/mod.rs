//! The metadata as a pure state machine: commands return records, which are applied in order.

mod alter_isr;
mod apply;
mod brokers;
mod budget;
mod capacity;
mod configs;
mod create;
mod deletion_inputs;
mod elect;
mod elect_leaders;
mod election_context;
mod error;
mod fence_epochs;
mod group_configs;
mod invariants;
mod leaderless;
mod level;
mod links;
mod memory;
mod missing_directory;
mod names;
mod partition_counts;
mod partition_state;
mod partition_usage;
mod partitions;
mod placement;
mod reassign;
mod record;
mod recovery;
mod remote;
mod sealed;
#[cfg(test)]
mod tests;
mod unverified;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_sasl::MockKey;
use highwater_types::{
    BrokerId, ClusterLevel, DiskProblem, ProducerId, TopicId, TopicIdPartition, TopicPartition,
};

use crate::Users;
use crate::acl::Acls;
use crate::grace_periods::GracePeriods;
use crate::links::Links;
use crate::mapping::Mapping;
use crate::quotas::Quotas;
use crate::rebalance::{Rebalance, ReplicationTargets};
use crate::settings::{BrokerConfigs, Layers, StaticSettings};
use partition_counts::PartitionCounts;
use sealed::Sealed;

pub use alter_isr::AlterIsrError;
pub use apply::Inconsistent;
pub(crate) use apply::configure;
pub use brokers::{BrokerFlags, Loss, Registration, ResponsiveBrokers};
pub(crate) use brokers::{NO_INCARNATION, lacks_incarnation};
pub use budget::{BudgetAccess, BudgetDenied};
pub use capacity::CapacityError;
pub(crate) use capacity::{Capacity, HostLimits};
pub use configs::{ConfigOp, ConfigOpKind};
pub use create::{
    AUDIT_TOPIC, Assignment, Limits, NewTopic, OFFSETS_TOPIC, PRESENCE_TOPIC, PlacementRules,
    QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC,
};
pub use elect_leaders::{ElectError, Election, ElectionRequest};
pub use election_context::{BrokerStatus, ElectionConfig, ElectionContext, StatusOf};
pub use error::{
    AlterConfigError, AssignmentError, CreatePartitionsError, CreateTopicError, DeleteTopicError,
    NameError, UnknownTopic,
};
pub use group_configs::CopiedGroupConfigs;
pub use leaderless::LeaderlessPartitions;
pub use level::FinalizeError;
pub(crate) use memory::MetadataGrowth;
pub use names::{TOPIC_NAME_BYTES_MAX, check_topic_name};
pub use partition_state::PartitionState;
pub use reassign::{ReassignError, Reassignment};
pub use record::{BrokerState, ConfigChange, MetadataRecord, Topic};
pub use recovery::{RecoveryId, SKIPPED_EPOCHS};
pub use remote::StoreOwner;
pub use unverified::Unverified;

/// How many producer ids a broker gets at once; ids that it does not use are lost.
pub const PRODUCER_ID_BLOCK: i64 = 1_000;

/// The replicated cluster metadata. Cheap to clone, and cheap to update one topic in.
///
/// # Invariants
/// - `names`, `folded`, `partition_count` and `partition_counts` are indexes that follow from `topics`.
/// - Every partition satisfies the invariants of [`PartitionState`].
/// - A commit that fences a broker also takes away its partition leaderships.
///
/// [`MetadataState::apply`] maintains the first, and accepts records that violate the others, since
/// it also reads corrupt or forged input. The controller maintains those. `invariants.rs` has the
/// assertions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataState {
    cluster_id: Option<Arc<str>>,
    level: ClusterLevel,
    has_testing_marker: bool,
    deletion_reports: deletion_inputs::DeletionReports,
    /// It outlives a broker's removal and a recovery, as the broker's timestamps do.
    clock_history: Arc<highwater_types::ClockHistory>,
    uptime: Arc<highwater_types::Uptime>,
    reader_losses: Arc<highwater_types::ReaderLosses>,
    mock_key: Option<MockKey>,
    recovery_id: RecoveryId,
    topics: BTreeMap<Arc<str>, Arc<Topic>>,
    names: BTreeMap<TopicId, Arc<str>>,
    /// Names with `.` or `_`, by their form with `_` for each `.`: names with equal forms collide.
    folded: BTreeMap<String, Vec<Arc<str>>>,
    partition_count: u64,
    partition_counts: PartitionCounts,
    cluster_configs: BrokerConfigs,
    broker_configs: BTreeMap<BrokerId, BrokerConfigs>,
    group_configs: Arc<group_configs::GroupConfigs>,
    quotas: Arc<Quotas>,
    next_producer_id: i64,
    brokers: BTreeMap<BrokerId, Arc<BrokerState>>,
    fence_epochs: fence_epochs::FenceEpochs,
    disk_problems: BTreeMap<BrokerId, DiskProblem>,
    /// Stored separately from the partitions, which are copied on every change to their topic.
    sealed: Sealed,
    remote: remote::RemoteState,
    links: Links,
    sites: crate::sites::Sites,
    pub(crate) rebalance: Option<Arc<Rebalance>>,
    pub(crate) replication_targets: Arc<ReplicationTargets>,
    pub(crate) decommissioned: BTreeSet<BrokerId>,
    mapping: Arc<Mapping>,
    acls: Arc<Acls>,
    users: Option<Arc<Users>>,
    pub(crate) grace_periods: Arc<GracePeriods>,
}

impl MetadataState {
    /// The cluster id.
    ///
    /// # Panics
    /// Before the first record, which [`crate::Metadata::open`] writes before it returns.
    #[must_use]
    pub fn cluster_id(&self) -> &Arc<str> {
        self.cluster_id
            .as_ref()
            .expect("opening writes the cluster id first")
    }

    /// Whether the first record, with the cluster id, was applied.
    #[must_use]
    pub fn has_cluster_id(&self) -> bool {
        self.cluster_id.is_some()
    }

    /// Every topic, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.values()
    }

    /// How many topics there are.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// How many partitions all topics have together.
    #[must_use]
    pub fn partition_count(&self) -> u64 {
        self.partition_count
    }

    /// The topic of that name.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name)
    }

    /// The topic of that id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(self.names.get(&id)?)
    }

    /// A partition of the topic of that name.
    #[must_use]
    pub fn partition(&self, of: &TopicPartition) -> Option<&PartitionState> {
        self.topics
            .get(&of.topic)?
            .partitions
            .get(of.partition as usize)
    }

    /// A partition of the topic of that id.
    #[must_use]
    pub fn partition_by_id(&self, key: TopicIdPartition) -> Option<&PartitionState> {
        self.topic_by_id(key.topic)?
            .partitions
            .get(key.partition as usize)
    }

    fn topic_and_partition(&self, key: TopicIdPartition) -> Option<(&Topic, &PartitionState)> {
        let topic = self.topic_by_id(key.topic)?;
        Some((topic, topic.partitions.get(key.partition as usize)?))
    }

    /// Every partition, sorted by topic name and index.
    pub fn all_partitions(&self) -> impl Iterator<Item = (TopicIdPartition, &PartitionState)> {
        self.topics().flat_map(|topic| {
            (0..)
                .map(|index| TopicIdPartition::new(topic.id, index))
                .zip(&topic.partitions)
        })
    }

    /// Whether the broker is registered and not fenced.
    #[must_use]
    pub fn is_unfenced(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// The broker with that id, if it is registered.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerState>> {
        self.brokers.get(&id)
    }

    /// Every registered broker, sorted by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerState>> {
        self.brokers.values()
    }

    /// The mapping between MQTT topic names and topics.
    #[must_use]
    pub fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }

    /// The ACLs. Every change replaces the `Arc` if someone holds a clone of it.
    #[must_use]
    pub fn acls(&self) -> &Arc<Acls> {
        &self.acls
    }

    /// The users; `None` until the first change, while those of `sasl.initial.users` apply.
    #[must_use]
    pub fn users(&self) -> Option<&Arc<Users>> {
        self.users.as_ref()
    }

    /// The key for the mock credentials of unknown users. It is committed with the cluster id, so a
    /// broker has it before it serves clients.
    #[must_use]
    pub fn mock_key(&self) -> MockKey {
        self.mock_key.unwrap_or_default()
    }

    /// The cluster-wide dynamic broker settings.
    #[must_use]
    pub fn cluster_configs(&self) -> &BrokerConfigs {
        &self.cluster_configs
    }

    /// The dynamic settings of one broker.
    #[must_use]
    pub fn broker_configs(&self, broker: BrokerId) -> &BrokerConfigs {
        static NONE: BrokerConfigs = BrokerConfigs::new();
        self.broker_configs.get(&broker).unwrap_or(&NONE)
    }

    /// The client quotas.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// All dynamic settings, each with the name of its owner.
    pub(crate) fn all_broker_configs(&self) -> impl Iterator<Item = (String, &BrokerConfigs)> {
        let all = std::iter::once(("the cluster".to_owned(), &self.cluster_configs));
        all.chain(
            self.broker_configs
                .iter()
                .map(|(broker, own)| (format!("broker {broker}"), own)),
        )
    }

    /// The settings layers of `broker`, whose static settings are `statics`.
    #[must_use]
    pub fn layers<'a>(&'a self, broker: BrokerId, statics: &'a StaticSettings) -> Layers<'a> {
        Layers {
            statics,
            majority: self.majority_defaults(),
            cluster: &self.cluster_configs,
            broker: self.broker_configs(broker),
        }
    }

    /// Returns the record that allocates the next block of producer ids (KIP-730).
    ///
    /// # Panics
    /// When 2^63 ids are used up: at a million a second that takes 290,000 years.
    #[must_use]
    pub fn allocate_producer_ids(&self) -> MetadataRecord {
        let first = self.next_producer_id;
        let end = first
            .checked_add(PRODUCER_ID_BLOCK)
            .expect("producer ids never run out");
        MetadataRecord::ProducerIdsAllocated { first, end }
    }

    /// The first producer id that has not been allocated.
    #[must_use]
    pub fn next_producer_id(&self) -> ProducerId {
        ProducerId(self.next_producer_id)
    }
}
