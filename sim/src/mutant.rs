//! Planted bugs (mutants), which test the checkers: the simulator must detect each of them.
//!
//! Some emulate an engine bug by changing the disk's guarantees, a client's behaviour or a topic's
//! configuration. The others are `plant!` statements in the engine.
//!
//! `docs/contributors/planted-bugs.md` lists the known bugs of other brokers that they model.

use std::ops::Range;

use highwater_types::Bug;

use crate::plan::CLUSTER_SEEDS;

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// File fsyncs do nothing, as if the engine never called them.
    NoFsync,
    /// Directory fsyncs do nothing.
    NoDirSync,
    /// A failed fsync reports success, as if the engine ignored the error.
    IgnoreSyncError,
    /// Topics with `durability=fsync` acknowledge before the fsync.
    AckBeforeSync,
    /// Sequence numbers of idempotent producers are ignored, so retries are stored as duplicates.
    NoDedup,
    /// A batch with the same records as its producer's previous one is taken for a retry.
    DedupByContent,
    /// Some offset commits are acknowledged and never stored.
    CommitLost,
    /// Some acknowledgements report an offset that is too high by one.
    OffsetOff,
    /// A bit of a stored record flips.
    BitFlip,
    /// The last segment of a partition is missing after a restart.
    SegmentGone,
    /// A bug in the engine.
    Engine(Bug),
}

/// A scenario file, embedded at compile time.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioFile {
    /// The file name without its extension.
    pub name: &'static str,
    /// The file's content.
    pub text: &'static str,
}

/// The runs that must detect a planted bug.
#[derive(Clone, Debug)]
pub enum Detector {
    /// A scenario, under at least one of its schedules.
    Scenario(ScenarioFile),
    /// The swarm, under at least one of these seeds.
    Swarm(Range<u64>),
}

macro_rules! planted {
    ($($mutant:expr => $name:literal,)*) => {
        &[$(($mutant, ScenarioFile {
            name: $name,
            text: include_str!(concat!("../../scenarios/", $name, ".toml")),
        })),*]
    };
}

/// Planted bugs with the scenario that must detect each under at least one schedule. A fixed seed
/// would be too fragile: any change to the random draws could make it miss the bug.
const PLANTED: &[(Mutant, ScenarioFile)] = planted! {
    Mutant::NoFsync => "power-loss/all-brokers",
    Mutant::NoDirSync => "power-loss/all-brokers",
    Mutant::IgnoreSyncError => "disk-faults/fsync-errors-on-all-brokers",
    Mutant::AckBeforeSync => "power-loss/all-brokers",
    Mutant::Engine(Bug::HealthKeepsFirstReport) => "disk-faults/low-space-on-follower",
    Mutant::NoDedup => "clients/five-in-flight-batches",
    Mutant::DedupByContent => "admin/changes-under-load",
    Mutant::Engine(Bug::ProducersExpireByWallClock) => "clocks/steps-expire-nothing",
    Mutant::Engine(Bug::OffsetsExpireByWallClock) => "clocks/steps-expire-nothing",
    Mutant::Engine(Bug::TransactionalIdsStay) => "clients/everything-expires",
    Mutant::Engine(Bug::IdleLogNeverRolls) => "clients/everything-expires",
    Mutant::Engine(Bug::RecoverAcceptsOldVoters) => "quorum/recover-from-one-disk",
    Mutant::Engine(Bug::RecoverElectsAnyReplica) => "quorum/recover-from-two-of-five",
    Mutant::Engine(Bug::RecoverIgnoresCommits) => "transactions/cluster-recovery",
    Mutant::Engine(Bug::RecoverReusesEpochs) => "quorum/recover-from-stale-survivor",
    Mutant::CommitLost => "groups/isolated-coordinator",
    Mutant::OffsetOff => "replication/isolated-leader",
    Mutant::BitFlip => "power-loss/all-brokers",
    Mutant::SegmentGone => "power-loss/all-brokers",
    Mutant::Engine(Bug::AckBeforeReplicas) => "replication/isolated-leader",
    Mutant::Engine(Bug::MetadataChangeMissed) => "admin/topic-changes-across-controller-failovers",
    Mutant::Engine(Bug::DivergenceIgnored) => "elections/fast-double-failover",
    Mutant::Engine(Bug::ElectsOutsideIsr) => "elections/last-isr-member-fails",
    Mutant::Engine(Bug::LeaseIgnoresSnapshot) => "quorum/lease-after-snapshot",
    Mutant::Engine(Bug::DecommissionDropsReplicas) => "admin/decommission",
    Mutant::Engine(Bug::DecommissionKeepsVoter) => "admin/decommission",
    Mutant::Engine(Bug::RebalanceOnlyEvacuates) => "admin/decommission",
    Mutant::Engine(Bug::LogEndsNotCompared) => "power-loss/all-brokers-with-bit-rot",
    Mutant::Engine(Bug::EpochNotRecorded) => "replication/isolated-leader",
    Mutant::Engine(Bug::IsrExpandsTooEarly) => "replication/high-watermark-after-restart",
    Mutant::Engine(Bug::LeaderCommitsAlone) => "replication/isolated-leader",
    Mutant::Engine(Bug::LostHeadUnreported) => "corruption/lost-log-head",
    Mutant::Engine(Bug::CleanMarkerKept) => "power-loss/after-clean-shutdown",
    Mutant::Engine(Bug::CrcIgnoresPartition) => "corruption/misdirected-write-across-partitions",
    Mutant::Engine(Bug::MinIsrIgnored) => "elections/last-replica-standing",
    Mutant::Engine(Bug::StaleFetchAccepted) => "replication/stale-fetch-response",
    Mutant::Engine(Bug::PageCacheTrusted) => "disk-faults/fsync-error-on-only-replica",
    Mutant::Engine(Bug::PendingIsrIgnored) => "replication/alter-isr-response-lost",
    Mutant::Engine(Bug::ReadsUncommitted) => "replication/isolated-leader",
    Mutant::Engine(Bug::RecoveryUnchecked) => "power-loss/torn-batches",
    Mutant::Engine(Bug::JournalReclaimsBeforeFsync) => "journal/segment-fsync-fails",
    Mutant::Engine(Bug::JournalDropsFailedRun) => "journal/segment-fsync-fails",
    Mutant::Engine(Bug::SealedSegmentNotReleased) => "journal/replay-after-packing",
    Mutant::Engine(Bug::RecycledCommitAccepted) => "journal/power-losses-while-it-wraps",
    Mutant::Engine(Bug::RestartKeepsWatermark) => "retention/follower-log-fully-expired",
    Mutant::Engine(Bug::ProducersNotCopied) => "retention/retry-after-log-restart",
    Mutant::Engine(Bug::SessionForgetsEpoch) => "admin/reassignment",
    Mutant::Engine(Bug::IncarnationReadLate) => "replication/alter-isr-with-stale-incarnation",
    Mutant::Engine(Bug::DeletesOnLeaderOnly) => "retention/delete-records-across-failovers",
    Mutant::Engine(Bug::TruncatesToHighWatermark) => "power-loss/all-brokers",
    Mutant::Engine(Bug::UncommittedExpires) => "retention/uncommitted-records",
    Mutant::Engine(Bug::UnknownEpochPasses) => "replication/short-lived-leader-epoch",
    Mutant::Engine(Bug::UnsyncedReportedAsSynced) => "power-loss/all-brokers",
    Mutant::Engine(Bug::RespondsBeforeDurable) => "groups/coordinator-fails-during-reconciliation",
    Mutant::Engine(Bug::PubackBeforeCommit) => "mqtt/isolated-leader",
    Mutant::Engine(Bug::RetryRenumbered) => "mqtt/qos2-across-failovers",
    Mutant::Engine(Bug::Qos2ReplayStored) => "mqtt/qos2-across-failovers",
    Mutant::Engine(Bug::CatchUpSkipsRecord) => "mqtt/slow-subscribers",
    Mutant::Engine(Bug::ExcludedOwnerSkipsRecords) => "mqtt/subscribers-excluded-from-matching",
    Mutant::Engine(Bug::RetainedUsageNotLoaded) => "security/retained-limit-across-restarts",
    Mutant::Engine(Bug::KeyIndexErrorIgnored) => "mqtt/corrupt-key-index",
    Mutant::Engine(Bug::KeyIndexMergeDropsFile) => "mqtt/sessions-catch-up-through-index",
    Mutant::Engine(Bug::BoundaryIgnoredByCatchUp) => "mqtt/routing-changes",
    Mutant::Engine(Bug::BoundaryIgnoredByCopier) => "mqtt/routing-changes-ahead-of-retained",
    Mutant::Engine(Bug::FencedBatchRepeated) => "mqtt/routing-changes-across-failovers",
    Mutant::Engine(Bug::RetainedExpiresEarly) => "mqtt/retained-across-failovers",
    Mutant::Engine(Bug::RetainedReadEarly) => "mqtt/retained-across-failovers",
    Mutant::Engine(Bug::BudgetDeletesAll) => "mqtt/retention-budget-on-small-disks",
    Mutant::Engine(Bug::BudgetKeepsFiles) => "mqtt/retention-budget-on-small-disks",
    Mutant::Engine(Bug::TakeoverLocalOnly) => "mqtt/takeover-across-brokers",
    Mutant::Engine(Bug::ReplayRewindsOthers) => "mqtt/replay-across-failovers",
    Mutant::Engine(Bug::ReplayPositionNotSaved) => "mqtt/replay-across-failovers",
    Mutant::Engine(Bug::BridgeLoops) => "mqtt/bridge-across-failovers",
    Mutant::Engine(Bug::BridgeDropsBacklog) => "mqtt/bridge-across-failovers",
    Mutant::Engine(Bug::BridgeAcksBeforeCommit) => "mqtt/bridge-across-failovers",
    Mutant::Engine(Bug::WillAfterDisconnect) => "mqtt/wills-across-failovers",
    Mutant::Engine(Bug::UserPropertiesDropped) => "mqtt/kafka-and-mqtt-across-failovers",
    Mutant::Engine(Bug::ClientIdHeaderMissing) => "mqtt/kafka-and-mqtt-across-failovers",
    Mutant::Engine(Bug::DisconnectExpiryIgnored) => "mqtt/sessions-move-between-brokers",
    Mutant::Engine(Bug::ShareDropsUnacknowledged) => "mqtt/sessions-move-between-brokers",
    Mutant::Engine(Bug::ShareReturnsSent) => "mqtt/sessions-move-between-brokers",
    Mutant::Engine(Bug::ReadCacheSkipsGap) => "mqtt/brokers-without-a-replica",
    Mutant::Engine(Bug::ShareIgnoresRouting) => "mqtt/shared-group-by-name-across-routing-changes",
    Mutant::Engine(Bug::ShareNameMovesEarly) => "mqtt/shared-group-by-name",
    Mutant::Engine(Bug::ShareNameReordered) => "mqtt/shared-group-by-name",
    Mutant::Engine(Bug::ShareRepeatsQos0) => "mqtt/shared-group-across-power-losses",
    Mutant::Engine(Bug::ShareReusesSerials) => "mqtt/shared-dispatcher-moves",
    Mutant::Engine(Bug::ShareAssignedBeforeSave) => "mqtt/shared-group-across-power-losses",
    Mutant::Engine(Bug::AwaitsLostRecord) => "mqtt/lost-records-in-idle-partitions",
    Mutant::Engine(Bug::ExpiryByWallClock) => "mqtt/expiry-across-clock-steps",
    Mutant::Engine(Bug::SessionNeverExpires) => "mqtt/clients-vanish",
    Mutant::Engine(Bug::ExpiredMessageSent) => "mqtt/clients-vanish",
    Mutant::Engine(Bug::KeepAliveEarly) => "mqtt/wills-across-failovers",
    Mutant::Engine(Bug::EndedGroupContinues) => "mqtt/shared-group-expires",
    Mutant::Engine(Bug::PresenceAddressNotLoaded) => "mqtt/presence-across-failovers",
    Mutant::Engine(Bug::PresenceQueueNotLoaded) => "mqtt/presence-across-failovers",
    Mutant::Engine(Bug::DrainAcceptsClients) => "mqtt/drains",
    Mutant::Engine(Bug::DrainPublishesWills) => "mqtt/drains",
    Mutant::Engine(Bug::WillsNotAwaited) => "mqtt/wills-after-restart",
    Mutant::Engine(Bug::WillSupersededByOwnMessage) => "mqtt/wills-not-superseded",
    Mutant::Engine(Bug::LostBrokerIgnored) => "mqtt/session-coordinator-failover",
    Mutant::Engine(Bug::LateMarkerAccepted) => "transactions/late-markers",
    Mutant::Engine(Bug::OpenTransactionIsStable) => "transactions/leader-failover",
    Mutant::Engine(Bug::AbortsNotListed) => "transactions/mqtt-subscribers",
    Mutant::Engine(Bug::ZombieVerified) => "transactions/late-requests",
    Mutant::Engine(Bug::EndKeepsEpoch) => "transactions/late-requests",
    Mutant::Engine(Bug::UnstableOffsetServed) => "transactions/consume-transform-produce",
    Mutant::Engine(Bug::AbortedSupersedes) => "compaction/open-transactions",
    Mutant::Engine(Bug::CleanerForgetsProducers) => "compaction/retry-of-compacted-batch",
    Mutant::Engine(Bug::PurgesWithoutAgreement) => "compaction/replica-misses-tombstones",
    Mutant::Engine(Bug::SwapWithoutFsync) => "compaction/power-loss-on-only-replica",
    Mutant::Engine(Bug::UnlinksBeforeRename) => "packing/crash-before-swap",
    Mutant::Engine(Bug::PackedBlockUnchecked) => "packing/corrupt-blocks",
    Mutant::Engine(Bug::AuditSkipsForwarded) => "security/revocation-across-failovers",
    Mutant::Engine(Bug::ForwardedRequestUnchecked) => "security/revocation-across-failovers",
    Mutant::Engine(Bug::ForeignProducerIdAccepted) => "security/single-node-restarts",
    Mutant::Engine(Bug::FirstListenerAdvertised) => "security/revocation-across-failovers",
    Mutant::Engine(Bug::HeadroomMissing) => "security/greedy-sessions",
    Mutant::Engine(Bug::ScramNonceRepeats) => "security/single-node-restarts",
    Mutant::Engine(Bug::PasswordCacheStale) => "security/single-node-restarts",
    Mutant::Engine(Bug::PublisherHeaderUnchecked) => "security/single-node-restarts",
    Mutant::Engine(Bug::InitialUsersKept) => "security/single-node-restarts",
    Mutant::Engine(Bug::LoginNeverExpires) => "security/single-node-restarts",
    Mutant::Engine(Bug::RevokedLoginKept) => "security/mqtt-tenants",
    Mutant::Engine(Bug::LoginChangesUser) => "security/single-node-restarts",
    Mutant::Engine(Bug::SnapshotOmitsAcls) => "security/single-node-restarts",
    Mutant::Engine(Bug::QuotaPerConnection) => "security/single-node-restarts",
    Mutant::Engine(Bug::MqttClientIdUnchecked) => "security/mqtt-tenants",
    Mutant::Engine(Bug::MqttDeliveryUnchecked) => "security/mqtt-tenants",
    Mutant::Engine(Bug::MqttSessionOwnerIgnored) => "security/mqtt-tenants",
    Mutant::Engine(Bug::ObjectKeyReused) => "remote/backup-during-compaction",
    Mutant::Engine(Bug::TierDeletesBeforeCommit) => "remote/retention-across-failovers",
    Mutant::Engine(Bug::TierBytesCountedTwice) => "remote/retention-across-failovers",
    Mutant::Engine(Bug::TierStartsConfused) => "remote/transactions-across-failovers",
    Mutant::Engine(Bug::TierAbortsFromLocalLog) => "remote/transactions-across-failovers",
    Mutant::Engine(Bug::BackupCutsDataFirst) => "remote/backup-of-sessions",
    Mutant::Engine(Bug::RestoreKeepsProducerIds) => "remote/backup-of-sessions",
    Mutant::Engine(Bug::BackupIgnoresCleaner) => "remote/backup-during-compaction",
    Mutant::Engine(Bug::FinalizeIgnoresFenced) => "upgrade/fenced-broker-blocks",
    Mutant::Engine(Bug::RegistrationKeepsLevels) => "upgrade/rollback-blocks",
    Mutant::Engine(Bug::SnapshotAtBinaryLevel) => "upgrade/rollback-blocks",
    Mutant::Engine(Bug::SettingNotGated) => "upgrade/rollback-blocks",
    Mutant::Engine(Bug::SnapshotOmitsLevel) => "upgrade/single-node",
    Mutant::Engine(Bug::DirectoryLevelIgnored) => "upgrade/single-node",
    Mutant::Engine(Bug::ShareGroupAcksBeforeWrite) => "share-groups/power-losses",
    Mutant::Engine(Bug::ShareGroupSkipsGaps) => "share-groups/power-losses",
    Mutant::Engine(Bug::ShareGroupWriteNotFenced) => "share-groups/late-write",
    Mutant::Engine(Bug::ShareGroupStartUnwritten) => "share-groups/latest-across-restart",
    Mutant::Engine(Bug::ShareGroupKeepsStaleCopy) => "share-groups/resets",
    Mutant::Engine(Bug::ShareGroupDeliversAborted) => "share-groups/transactions",
    Mutant::Engine(Bug::ShareGroupLateLockTimeout) => "share-groups/lock-timeouts",
};

/// The single-node seeds that `.ci/run` runs.
const SINGLE_NODE: Range<u64> = 1..1_001;

/// The cluster seeds that `.ci/run` runs.
const CLUSTER: Range<u64> = CLUSTER_SEEDS..CLUSTER_SEEDS + 300;

/// Bugs in the engine that have no scenario: they test the random plans as well as the checkers.
/// Each should fail at least 2 % of its seeds, so that a change to the draws does not hide it.
const FOR_THE_SWARM: &[(Bug, Range<u64>)] = &[
    // Time, retention and outages.
    (Bug::AckWaitsForPeriodicFlush, SINGLE_NODE),
    (Bug::CommitWakesNoFetch, SINGLE_NODE),
    (Bug::LagTimeInSeconds, CLUSTER),
    (Bug::RetentionBytesOffByOne, SINGLE_NODE),
    (Bug::RetentionMsOffByOne, SINGLE_NODE),
    (Bug::LossyReplicaStaysInIsr, CLUSTER),
    (Bug::OutageLossNotRecorded, CLUSTER),
    (Bug::CommittedNeverTruncated, CLUSTER),
    // The metadata quorum, leases and topic changes.
    (Bug::VoteNotPersisted, CLUSTER),
    (Bug::TermForgotten, CLUSTER),
    (Bug::AppendAckedBeforeFsync, CLUSTER),
    (Bug::LeaseNeverExpires, CLUSTER),
    (Bug::CoordinatorIgnoresLease, CLUSTER),
    (Bug::RecreatedTopicKeepsLog, CLUSTER),
    (Bug::ControllerTrustsLease, CLUSTER),
    // Health checks.
    (Bug::HealthIgnoresIsolation, CLUSTER),
    (Bug::HealthIgnoresOtherBrokers, CLUSTER),
    (Bug::HealthExpectsReplicasEverywhere, CLUSTER),
    // Client behaviour.
    (Bug::ProducerEpochIgnored, SINGLE_NODE),
    (Bug::StaticRejoinUnwritten, SINGLE_NODE),
    (Bug::HeartbeatKeepsDeadline, SINGLE_NODE),
    (Bug::AcksZeroErrorIgnored, SINGLE_NODE),
    (Bug::MinBytesIgnored, SINGLE_NODE),
    (Bug::WaitsAtSegmentEnd, SINGLE_NODE),
    (Bug::EmptyValueAsNull, SINGLE_NODE),
    (Bug::SessionForgetsByName, SINGLE_NODE),
    (Bug::DivergesAtEpochEnd, SINGLE_NODE),
    (Bug::ValidateOnlyIgnored, SINGLE_NODE),
    // The consumer protocol.
    (Bug::AssignsBeforeRevoked, SINGLE_NODE),
    (Bug::StaleEpochCommits, SINGLE_NODE),
    // Stored MQTT sessions.
    (Bug::Qos2SentBeforeSave, SINGLE_NODE),
    (Bug::ResendOutOfOrder, SINGLE_NODE),
    (Bug::WillDelayIgnored, SINGLE_NODE),
    (Bug::Qos2Overtaken, SINGLE_NODE),
    (Bug::PubrelNotResent, SINGLE_NODE),
    (Bug::ResendsIgnoreQuota, SINGLE_NODE),
    (Bug::ResendWithoutDup, SINGLE_NODE),
    (Bug::LastSnapshotSkipped, SINGLE_NODE),
    (Bug::OfflineQos0Delivered, SINGLE_NODE),
];

impl Mutant {
    /// All planted bugs.
    pub fn all() -> impl Iterator<Item = Self> {
        let for_swarm = FOR_THE_SWARM.iter().map(|(site, _)| Self::Engine(*site));
        PLANTED.iter().map(|(mutant, _)| *mutant).chain(for_swarm)
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoFsync => "no-fsync",
            Self::NoDirSync => "no-dir-sync",
            Self::IgnoreSyncError => "ignore-sync-error",
            Self::AckBeforeSync => "ack-before-sync",
            Self::NoDedup => "no-dedup",
            Self::DedupByContent => "dedup-by-content",
            Self::CommitLost => "commit-lost",
            Self::OffsetOff => "offset-off",
            Self::BitFlip => "bit-flip",
            Self::SegmentGone => "segment-gone",
            Self::Engine(bug) => bug.name(),
        }
    }

    /// The bug in the engine, if this is one.
    pub fn site(self) -> Option<Bug> {
        match self {
            Self::Engine(site) => Some(site),
            _ => None,
        }
    }

    /// The runs that must detect this bug.
    pub fn detector(self) -> Detector {
        let scenario = PLANTED.iter().find(|(mutant, _)| *mutant == self);
        let scenario = scenario.map(|(_, file)| Detector::Scenario(*file));
        let swarm = (FOR_THE_SWARM.iter()).find(|(site, _)| self.site() == Some(*site));
        let swarm = swarm.map(|(_, seeds)| Detector::Swarm(seeds.clone()));
        scenario.or(swarm).expect("every mutant is listed")
    }

    /// Looks up a mutant by its command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|mutant| mutant.name() == name)
    }
}
