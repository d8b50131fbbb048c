//! The records of metadata. The state is the result of applying them in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_sasl::MockKey;
use highwater_types::{
    BackupState, BrokerClock, BrokerId, ClockStep, ClusterLevel, DeletionInputs, DiskProblem,
    Endpoint, LevelRange, Link, LinkId, Offset, Principal, Release, SealedSegment, StoreToken,
    StoredProgress, Tier, TopicId, TopicIdPartition, UptimePeriod,
};

use super::PartitionState;
use crate::acl::{Acl, Author};
use crate::mapping::Mapping;
use crate::quotas::{QuotaEntity, QuotaValues};
use crate::rebalance::{Rebalance, Shortages};
use crate::settings::{Configs, Durability, SettingValue};
use crate::{CredentialChange, GracePeriod};

/// One metadata change. The encoding is specified in `docs/format/metadata.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataRecord {
    /// The cluster was created; always the first record.
    Cluster {
        /// The cluster id, 22 characters.
        id: Arc<str>,
    },
    /// The cluster level was set. It never falls.
    LevelChanged {
        /// The new level.
        level: ClusterLevel,
    },
    /// The record that [`ClusterLevel::TESTING`] adds. Snapshots keep it; it has no other effect.
    TestingMarker,
    /// The quorum was rebuilt from the surviving nodes. Only snapshots contain this record.
    ClusterRecovered {
        /// The last recovery.
        id: super::RecoveryId,
    },
    /// The key for the mock credentials of unknown users was generated, with the cluster.
    MockKeyGenerated {
        /// The secret key.
        key: MockKey,
    },
    /// A topic was created.
    TopicCreated {
        /// The new topic, whole.
        topic: Arc<Topic>,
    },
    /// A topic was deleted. Its name may be reused, but never its id.
    TopicDeleted {
        /// The topic's id.
        id: TopicId,
    },
    /// Partitions were added to a topic.
    PartitionsAdded {
        /// The topic's id.
        id: TopicId,
        /// The number of the first new partition.
        first: u32,
        /// The new partitions.
        partitions: Vec<PartitionState>,
        /// The user who added them.
        creator: Principal,
    },
    /// A partition's leader, ISR or replicas changed.
    PartitionChanged {
        /// The topic's id.
        id: TopicId,
        /// The partition's number.
        partition: u32,
        /// Its new state; both epochs are at least the old ones, the partition epoch is larger.
        state: PartitionState,
    },
    /// A topic's setting overrides changed.
    TopicConfigured {
        /// The topic's id.
        id: TopicId,
        /// What changed.
        changes: Vec<ConfigChange>,
        /// [`Topic::default_durability`] from now on.
        default_durability: Durability,
    },
    /// Dynamic broker settings changed.
    BrokerConfigured {
        /// The broker; `None` for all of them.
        broker: Option<BrokerId>,
        /// What changed.
        changes: Vec<ConfigChange>,
    },
    /// A group's setting overrides changed. The group need not exist.
    GroupConfigured {
        /// The group id.
        group: Arc<str>,
        /// What changed.
        changes: Vec<ConfigChange>,
        /// The user to whom the overrides are charged, if the group had none.
        creator: Principal,
    },
    /// Follows the [`Self::GroupConfigured`] that set the group's dead-letter topic, or turned on
    /// the copying of records, in the same commit.
    DeadLetterAuthorChanged {
        /// The group id.
        group: Arc<str>,
        /// The user whose rights and quotas apply to the group's dead letters.
        author: Author,
    },
    /// The client quotas of an entity changed.
    QuotasChanged {
        /// The entity.
        entity: QuotaEntity,
        /// All of its quotas from now on; empty if it has none.
        values: QuotaValues,
    },
    /// A block of producer ids was allocated to a broker.
    ProducerIdsAllocated {
        /// The first id of the block.
        first: i64,
        /// The end of the block; the next block starts here.
        end: i64,
    },
    /// A broker started, and registered its addresses.
    BrokerRegistered {
        /// The broker, whole.
        broker: Arc<BrokerState>,
    },
    /// A broker that registered reported what its decisions to delete data would rest on.
    DeletionInputsReported {
        /// The broker.
        broker: BrokerId,
        /// Its report, which replaces any earlier one.
        inputs: Arc<DeletionInputs>,
    },
    /// The cluster has run during a period, which therefore counts for retention.
    ClusterRan {
        /// The period, by the controller's clock.
        period: UptimePeriod,
    },
    /// Known readers have lost messages, or an operator has acknowledged that.
    ReaderLossesChanged {
        /// The new state.
        losses: Arc<highwater_types::ReaderLosses>,
    },
    /// A broker's clock was set. The broker follows the step once it has applied this record.
    ClockStepped {
        /// The broker.
        broker: BrokerId,
        /// The step.
        step: ClockStep,
    },
    /// The history of a broker's clock. Only a snapshot has this record.
    ClockRestored {
        /// The broker.
        broker: BrokerId,
        /// Its history.
        clock: BrokerClock,
    },
    /// A broker was fenced or unfenced, or its `leaving` flag changed.
    BrokerChanged {
        /// The broker.
        broker: BrokerId,
        /// Whether it is fenced from now on.
        fenced: bool,
        /// Whether it is leaving from now on.
        leaving: bool,
    },
    /// A user was created under the name of a deleted one.
    UserRecreated {
        /// The user name.
        user: Arc<str>,
        /// The time, by the controller's clock, in ms since the Unix epoch.
        at_ms: i64,
    },
    /// A broker has a new fence epoch, because the preceding record has fenced it.
    FenceEpochChanged {
        /// The broker.
        broker: BrokerId,
        /// Above that of every broker so far.
        epoch: highwater_types::FenceEpoch,
    },
    /// A broker was unregistered. A new broker may reuse its id.
    BrokerRemoved {
        /// The broker.
        broker: BrokerId,
    },
    /// A rebalance started, advanced or ended.
    RebalanceChanged {
        /// Its whole state, which replaces that of any earlier rebalance.
        rebalance: Arc<Rebalance>,
    },
    /// The replication factors that a restore or an import has yet to reach changed.
    ReplicationTargetsChanged {
        /// The changed targets; 0 ends one. Unknown partitions are ignored.
        factors: BTreeMap<TopicIdPartition, u32>,
        /// All brokers that lack disk space for the targets from now on.
        shortages: Shortages,
    },
    /// A leader changed the tiered part of its partition.
    TierChanged {
        /// The partition.
        partition: TopicIdPartition,
        /// The whole tier.
        tier: Arc<Tier>,
    },
    /// A backup started or ended.
    BackupsChanged {
        /// The whole state.
        backups: Arc<BackupState>,
    },
    /// The newest backup was verified, or another one was found damaged.
    BackupVerified {
        /// Replaces the previous result.
        verification: Arc<highwater_types::Verification>,
    },
    /// The cluster has renewed its token in the object store, or is to take the store over.
    StoreTokenChanged {
        /// The token.
        token: StoreToken,
        /// Whether a recovery or an operator has requested a takeover that is not complete.
        is_taking_over: bool,
    },
    /// The objects of topics that do not exist may be deleted once no backup refers to them.
    TiersReleased {
        /// Oldest first.
        topics: Vec<TopicId>,
    },
    /// A broker was decommissioned, or a new broker has taken its id.
    DecommissionChanged {
        /// The broker.
        broker: BrokerId,
        /// Whether its registration is rejected from now on.
        is_decommissioned: bool,
    },
    /// A partition's leader sealed or deleted segments. Scrub and repair compare replicas against
    /// this record. Appends never wait for it.
    SegmentsSealed {
        /// The topic's id.
        id: TopicId,
        /// The partition's number.
        partition: u32,
        /// The log start offset. Segments that end at or before it are dropped.
        start: Offset,
        /// New segments, in order; they replace known ones that share offsets with them.
        segments: Vec<SealedSegment>,
    },
    /// The MQTT mapping rules changed, or got their start offset in more partitions.
    MappingChanged {
        /// The new mapping, whole.
        mapping: Arc<Mapping>,
    },
    /// An ACL was created or deleted.
    AclChanged {
        /// The ACL.
        acl: Arc<Acl>,
        /// Whether it exists from now on.
        is_present: bool,
    },
    /// A credential of a user was set or deleted.
    CredentialChanged {
        /// What changed.
        change: CredentialChange,
    },
    /// Follows the [`Self::CredentialChanged`] that deleted the last credential of a user.
    UserDeleted {
        /// The user name.
        user: Arc<str>,
        /// How often a user of this name has been deleted.
        count: u32,
    },
    /// A broker's disk has become slow or full, or has recovered. A restart does not reset this.
    DiskChanged {
        /// The broker.
        broker: BrokerId,
        /// `None` if the disk has recovered.
        problem: Option<DiskProblem>,
    },
    /// `sasl.initial.users` no longer applies. A snapshot needs it if all users were deleted.
    UsersInitialized,
    /// Follows the [`Self::CredentialChanged`] that replaced the credential, in the same commit.
    GracePeriodGranted {
        /// The credential, and the end of its connections.
        period: GracePeriod,
    },
    /// A link was added or replaced, or has reached the other cluster for the first time.
    LinkChanged {
        /// The link, whole.
        link: Arc<Link>,
    },
    /// A link was removed or promoted. Its mirrored topics are writable from now on.
    LinkRemoved {
        /// The link.
        id: LinkId,
    },
    /// A pull link fills a topic from now on.
    MirrorAdded {
        /// The link.
        link: LinkId,
        /// The local topic.
        topic: TopicId,
        /// See [`crate::links::Mirror::source_id`].
        source_id: TopicId,
    },
    /// A leader has stored the progress of a link in some of its partitions.
    LinkProgressed {
        /// The link.
        link: LinkId,
        /// Each replaces what was stored.
        partitions: Vec<(TopicIdPartition, StoredProgress)>,
    },
    /// A link was restored from a backup. It sends no request until its next [`Self::LinkChanged`].
    LinkPaused {
        /// The link.
        id: LinkId,
    },
    /// The other cluster of a push link needs no change for these limits of a local topic.
    LinkLimitsSent {
        /// The link.
        link: LinkId,
        /// The local topic.
        topic: TopicId,
        /// They replace the earlier ones.
        limits: crate::links::SentLimits,
    },
    /// Sites have reported, or were forgotten.
    SitesChanged {
        /// The sites.
        changes: crate::sites::SiteChanges,
    },
}

impl MetadataRecord {
    /// Whether the record may affect a broker's partitions, settings or groups.
    #[must_use]
    pub fn needs_publishing(&self) -> bool {
        match self {
            Self::TopicCreated { .. }
            | Self::TopicDeleted { .. }
            | Self::PartitionsAdded { .. }
            | Self::PartitionChanged { .. }
            | Self::TopicConfigured { .. }
            | Self::GroupConfigured { .. }
            | Self::QuotasChanged { .. }
            | Self::BrokerConfigured { .. }
            | Self::LinkChanged { .. }
            | Self::LinkRemoved { .. }
            | Self::MirrorAdded { .. }
            | Self::MappingChanged { .. } => true,
            Self::AclChanged { .. } | Self::CredentialChanged { .. } => true,
            Self::BrokerRegistered { .. }
            | Self::DeletionInputsReported { .. }
            | Self::BrokerChanged { .. }
            | Self::LevelChanged { .. }
            | Self::RebalanceChanged { .. }
            | Self::DecommissionChanged { .. }
            | Self::BrokerRemoved { .. } => true,
            Self::Cluster { .. }
            | Self::ClusterRecovered { .. }
            | Self::MockKeyGenerated { .. }
            | Self::UsersInitialized
            | Self::UserDeleted { .. }
            | Self::UserRecreated { .. }
            | Self::DiskChanged { .. }
            | Self::ClockStepped { .. }
            | Self::ClockRestored { .. }
            | Self::ClusterRan { .. }
            | Self::FenceEpochChanged { .. }
            | Self::ReaderLossesChanged { .. }
            | Self::LinkPaused { .. }
            | Self::SitesChanged { .. }
            | Self::LinkLimitsSent { .. }
            | Self::DeadLetterAuthorChanged { .. }
            | Self::TestingMarker
            | Self::GracePeriodGranted { .. }
            | Self::ProducerIdsAllocated { .. }
            | Self::ReplicationTargetsChanged { .. }
            | Self::TierChanged { .. }
            | Self::BackupsChanged { .. }
            | Self::BackupVerified { .. }
            | Self::StoreTokenChanged { .. }
            | Self::TiersReleased { .. }
            | Self::LinkProgressed { .. }
            | Self::SegmentsSealed { .. } => false,
        }
    }
}

/// One setting that was set or, when `value` is `None`, deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The key's canonical name.
    pub key: String,
    /// The new value.
    pub value: Option<SettingValue>,
}

impl ConfigChange {
    /// Sets `key` to `value`, or deletes it.
    #[must_use]
    pub fn new(key: &str, value: Option<String>) -> Self {
        Self {
            key: key.to_owned(),
            value: value.map(|text| SettingValue::of(key, text)),
        }
    }
}

/// A topic's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The name, unique in the cluster at one time.
    pub name: Arc<str>,
    /// The id, unique for ever.
    pub id: TopicId,
    /// Whether the topic is internal. Clients cannot write to internal topics.
    pub internal: bool,
    /// The topic's setting overrides.
    pub configs: Configs,
    /// Applies while `configs` set no durability. It is the controller's default from when the topic
    /// was created or its override was removed, so all brokers agree whatever their own defaults.
    pub default_durability: Durability,
    /// The partitions, by number from 0.
    pub partitions: Vec<PartitionState>,
    /// Who created the partitions from each number on. The broker or an import created those before
    /// the first entry.
    pub creators: BTreeMap<u32, Principal>,
}

impl Topic {
    /// A topic that has only `configs`, to evaluate settings before any topic has them.
    #[must_use]
    pub fn with_configs(configs: Configs) -> Self {
        Self {
            name: Arc::default(),
            id: TopicId::NONE,
            internal: false,
            configs,
            default_durability: Durability::Fsync,
            partitions: Vec::new(),
            creators: BTreeMap::new(),
        }
    }

    /// What an acknowledgement guarantees on this topic.
    #[must_use]
    pub fn durability(&self) -> Durability {
        Durability::of_overrides(&self.configs).unwrap_or(self.default_durability)
    }
}

/// A broker's registration. Kafka: `BrokerRegistration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerState {
    /// The broker id.
    pub id: BrokerId,
    /// The current incarnation, which differs from every earlier one.
    pub incarnation: u64,
    /// The advertised address of each Kafka listener.
    pub endpoints: Vec<Endpoint>,
    /// The peer listener, as `host:port`; empty if there is none.
    pub address: String,
    /// The broker's rack, if configured.
    pub rack: Option<String>,
    /// The release of this incarnation.
    pub release: Release,
    /// Whether the broker's session expired or it has not caught up yet. A fenced broker leads no
    /// partition.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown or its disk hangs. It then leads only
    /// partitions that no other broker can lead.
    pub leaving: bool,
}

impl BrokerState {
    /// A fenced broker without addresses or a rack.
    #[must_use]
    pub fn started(id: BrokerId, incarnation: u64) -> Self {
        Self {
            id,
            incarnation,
            endpoints: Vec::new(),
            address: String::new(),
            rack: None,
            release: Release::current(LevelRange::RELEASED),
            fenced: true,
            leaving: false,
        }
    }
}
