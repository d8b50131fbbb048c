//! Planted bugs (mutants), which test the checkers: the simulator must detect each of them.
//!
//! Some emulate an engine bug by changing the disk's guarantees, a client's behaviour or a topic's
//! configuration. The others are sites in the engine that the runtime enables
//! (`Runtime::planted_bug`); the production runtime never does.
//!
//! `docs/planted-bugs.md` lists the known bugs of other brokers that they model.

use std::ops::Range;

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
    /// The planted bug with this name in the engine is enabled.
    Engine(&'static str),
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
    Mutant::NoDedup => "clients/five-in-flight-batches",
    Mutant::DedupByContent => "admin/changes-under-load",
    Mutant::Engine("bug.producers-expire-by-wall-clock") => "clocks/steps-expire-nothing",
    Mutant::Engine("bug.offsets-expire-by-wall-clock") => "clocks/steps-expire-nothing",
    Mutant::Engine("bug.transactional-ids-stay") => "clients/everything-expires",
    Mutant::Engine("bug.idle-log-never-rolls") => "clients/everything-expires",
    Mutant::CommitLost => "groups/isolated-coordinator",
    Mutant::OffsetOff => "replication/isolated-leader",
    Mutant::BitFlip => "power-loss/all-brokers",
    Mutant::SegmentGone => "power-loss/all-brokers",
    Mutant::Engine("bug.ack-before-replicas") => "replication/isolated-leader",
    Mutant::Engine("bug.metadata-change-missed") => "admin/topic-changes-across-controller-failovers",
    Mutant::Engine("bug.diverged-replica-counted") => "replication/deposed-leader-with-longer-log",
    Mutant::Engine("bug.divergence-ignored") => "elections/fast-double-failover",
    Mutant::Engine("bug.elects-outside-isr") => "elections/last-isr-member-fails",
    Mutant::Engine("bug.lease-ignores-snapshot") => "quorum/lease-after-snapshot",
    Mutant::Engine("bug.log-ends-not-compared") => "power-loss/all-brokers-with-bit-rot",
    Mutant::Engine("bug.epoch-not-recorded") => "replication/isolated-leader",
    Mutant::Engine("bug.follower-commits-all") => "replication/isolated-leader",
    Mutant::Engine("bug.isr-expands-too-early") => "replication/high-watermark-after-restart",
    Mutant::Engine("bug.leader-commits-alone") => "replication/isolated-leader",
    Mutant::Engine("bug.keeps-leadership-after-restart") => "elections/leader-restarts-within-session",
    Mutant::Engine("bug.lost-head-unreported") => "corruption/lost-log-head",
    Mutant::Engine("bug.clean-marker-kept") => "power-loss/after-clean-shutdown",
    Mutant::Engine("bug.crc-ignores-partition") => "corruption/misdirected-write-across-partitions",
    Mutant::Engine("bug.min-isr-ignored") => "elections/last-replica-standing",
    Mutant::Engine("bug.stale-copy-trusted") => "disk-faults/stale-disk-after-cold-start",
    Mutant::Engine("bug.stale-fetch-accepted") => "replication/stale-fetch-response",
    Mutant::Engine("bug.page-cache-trusted") => "disk-faults/fsync-error-on-only-replica",
    Mutant::Engine("bug.pending-isr-ignored") => "replication/alter-isr-response-lost",
    Mutant::Engine("bug.reads-uncommitted") => "replication/isolated-leader",
    Mutant::Engine("bug.recovery-unchecked") => "power-loss/torn-batches",
    Mutant::Engine("bug.restart-keeps-watermark") => "retention/follower-log-fully-expired",
    Mutant::Engine("bug.producers-not-copied") => "retention/retry-after-log-restart",
    Mutant::Engine("bug.session-forgets-epoch") => "admin/reassignment",
    Mutant::Engine("bug.timeout-means-rejected") => "replication/alter-isr-response-lost",
    Mutant::Engine("bug.incarnation-read-late") => "replication/alter-isr-with-stale-incarnation",
    Mutant::Engine("bug.deletes-on-leader-only") => "retention/delete-records-across-failovers",
    Mutant::Engine("bug.truncates-to-high-watermark") => "power-loss/all-brokers",
    Mutant::Engine("bug.uncommitted-expires") => "retention/uncommitted-records",
    Mutant::Engine("bug.unknown-epoch-passes") => "replication/short-lived-leader-epoch",
    Mutant::Engine("bug.unsynced-counted") => "power-loss/all-brokers",
    Mutant::Engine("bug.unsynced-reported-as-synced") => "power-loss/all-brokers",
    Mutant::Engine("bug.responds-before-durable") => "groups/coordinator-fails-during-reconciliation",
    Mutant::Engine("bug.puback-before-commit") => "mqtt/isolated-leader",
    Mutant::Engine("bug.retry-renumbered") => "mqtt/qos2-across-failovers",
    Mutant::Engine("bug.qos2-replay-stored") => "mqtt/qos2-across-failovers",
    Mutant::Engine("bug.catch-up-skips-record") => "mqtt/slow-subscribers",
    Mutant::Engine("bug.retained-read-early") => "mqtt/retained-across-failovers",
    Mutant::Engine("bug.retention-ignores-copy") => "mqtt/retention-waits-for-retained",
    Mutant::Engine("bug.takeover-local-only") => "mqtt/takeover-across-brokers",
    Mutant::Engine("bug.will-after-disconnect") => "mqtt/wills-across-failovers",
    Mutant::Engine("bug.user-properties-dropped") => "mqtt/kafka-and-mqtt-across-failovers",
    Mutant::Engine("bug.client-id-header-missing") => "mqtt/kafka-and-mqtt-across-failovers",
    Mutant::Engine("bug.takeover-before-save") => "mqtt/sessions-move-between-brokers",
    Mutant::Engine("bug.disconnect-expiry-ignored") => "mqtt/sessions-move-between-brokers",
    Mutant::Engine("bug.share-drops-unacknowledged") => "mqtt/sessions-move-between-brokers",
    Mutant::Engine("bug.share-returns-sent") => "mqtt/sessions-move-between-brokers",
    Mutant::Engine("bug.share-assigned-before-save") => "mqtt/shared-group-across-power-losses",
    Mutant::Engine("bug.resends-replaced-record") => "mqtt/resends-after-lost-records",
    Mutant::Engine("bug.awaits-lost-record") => "mqtt/lost-records-in-idle-partitions",
    Mutant::Engine("bug.will-not-idempotent") => "mqtt/shared-group-across-power-losses",
    Mutant::Engine("bug.indexed-read-skips-rest") => "mqtt/sessions-catch-up-through-index",
    Mutant::Engine("bug.qos2-unconfirmed-renumbered") => "mqtt/qos2-crash-at-every-step-on-single-node",
    Mutant::Engine("bug.expiry-by-wall-clock") => "mqtt/expiry-across-clock-steps",
    Mutant::Engine("bug.session-never-expires") => "mqtt/clients-vanish",
    Mutant::Engine("bug.expired-message-sent") => "mqtt/clients-vanish",
    Mutant::Engine("bug.keep-alive-early") => "mqtt/wills-across-failovers",
    Mutant::Engine("bug.ended-group-continues") => "mqtt/shared-group-expires",
    Mutant::Engine("bug.lost-broker-ignored") => "mqtt/session-coordinator-failover",
    Mutant::Engine("bug.late-marker-accepted") => "transactions/late-markers",
    Mutant::Engine("bug.marker-acked-early") => "transactions/unreplicated-marker",
    Mutant::Engine("bug.open-transaction-is-stable") => "transactions/leader-failover",
    Mutant::Engine("bug.aborts-not-listed") => "transactions/mqtt-subscribers",
    Mutant::Engine("bug.marker-not-retried") => "transactions/leader-failover",
    Mutant::Engine("bug.zombie-verified") => "transactions/late-requests",
    Mutant::Engine("bug.end-keeps-epoch") => "transactions/late-requests",
    Mutant::Engine("bug.offsets-outside-transaction") => "transactions/consume-transform-produce",
    Mutant::Engine("bug.unstable-offset-served") => "transactions/consume-transform-produce",
    Mutant::Engine("bug.aborted-supersedes") => "compaction/open-transactions",
    Mutant::Engine("bug.cleaner-forgets-producers") => "compaction/retry-of-compacted-batch",
    Mutant::Engine("bug.cleaner-keeps-aborted") => "compaction/open-transactions",
    Mutant::Engine("bug.cleans-past-last-stable") => "compaction/open-transactions",
    Mutant::Engine("bug.marker-removed-early") => "compaction/replica-misses-markers",
    Mutant::Engine("bug.purges-without-agreement") => "compaction/replica-misses-tombstones",
    Mutant::Engine("bug.swap-without-fsync") => "compaction/power-loss-on-only-replica",
    Mutant::Engine("bug.packs-without-fsync") => "packing/power-loss-on-only-replica",
    Mutant::Engine("bug.unlinks-before-rename") => "packing/crash-before-swap",
    Mutant::Engine("bug.packed-block-unchecked") => "packing/corrupt-blocks",
    Mutant::Engine("bug.forwarded-request-unchecked") => "security/revocation-across-failovers",
    Mutant::Engine("bug.fetch-session-unchecked") => "security/revocation-across-failovers",
    Mutant::Engine("bug.first-listener-advertised") => "security/revocation-across-failovers",
    Mutant::Engine("bug.revocation-acked-early") => "security/revocation-across-failovers",
    Mutant::Engine("bug.scram-nonce-repeats") => "security/single-node-restarts",
    Mutant::Engine("bug.initial-users-kept") => "security/single-node-restarts",
    Mutant::Engine("bug.login-never-expires") => "security/single-node-restarts",
    Mutant::Engine("bug.login-changes-user") => "security/single-node-restarts",
    Mutant::Engine("bug.snapshot-omits-acls") => "security/single-node-restarts",
    Mutant::Engine("bug.quota-per-connection") => "security/single-node-restarts",
    Mutant::Engine("bug.mqtt-delivery-unchecked") => "security/mqtt-tenants",
    Mutant::Engine("bug.mqtt-will-unchecked") => "security/mqtt-tenants",
    Mutant::Engine("bug.mqtt-session-owner-ignored") => "security/mqtt-tenants",
};

/// The single-node seeds that `.ci/run` runs.
const SINGLE_NODE: Range<u64> = 1..1_001;

/// The cluster seeds that `.ci/run` runs.
const CLUSTER: Range<u64> = CLUSTER_SEEDS..CLUSTER_SEEDS + 300;

/// Bugs in the engine that have no scenario: they test the random plans as well as the checkers.
/// Each should fail at least 2 % of its seeds, so that a change to the draws does not hide it.
const FOR_THE_SWARM: &[(&str, Range<u64>)] = &[
    // Time, retention and outages.
    ("bug.ack-waits-for-periodic-flush", SINGLE_NODE),
    ("bug.commit-wakes-no-fetch", SINGLE_NODE),
    ("bug.synced-offset-reported-late", CLUSTER),
    ("bug.lag-time-in-seconds", CLUSTER),
    ("bug.retention-bytes-off-by-one", SINGLE_NODE),
    ("bug.retention-ms-off-by-one", SINGLE_NODE),
    ("bug.lossy-replica-stays-in-isr", CLUSTER),
    ("bug.outage-loss-not-recorded", CLUSTER),
    ("bug.committed-never-truncated", CLUSTER),
    // The metadata quorum, leases and topic changes.
    ("bug.vote-not-persisted", CLUSTER),
    ("bug.vote-before-fsync", CLUSTER),
    ("bug.term-forgotten", CLUSTER),
    ("bug.append-acked-before-fsync", CLUSTER),
    ("bug.lease-never-expires", CLUSTER),
    ("bug.coordinator-ignores-lease", CLUSTER),
    ("bug.recreated-topic-keeps-log", CLUSTER),
    ("bug.controller-trusts-lease", CLUSTER),
    // Health checks.
    ("bug.health-ignores-isolation", CLUSTER),
    ("bug.health-ignores-other-brokers", CLUSTER),
    ("bug.health-expects-replicas-everywhere", CLUSTER),
    // Client behaviour.
    ("bug.producer-epoch-ignored", SINGLE_NODE),
    ("bug.static-rejoin-unwritten", SINGLE_NODE),
    ("bug.heartbeat-keeps-deadline", SINGLE_NODE),
    ("bug.acks-zero-error-ignored", SINGLE_NODE),
    ("bug.min-bytes-ignored", SINGLE_NODE),
    ("bug.waits-at-segment-end", SINGLE_NODE),
    ("bug.empty-value-as-null", SINGLE_NODE),
    ("bug.session-forgets-by-name", SINGLE_NODE),
    ("bug.diverges-at-epoch-end", SINGLE_NODE),
    ("bug.validate-only-ignored", SINGLE_NODE),
    // The consumer protocol.
    ("bug.assigns-before-revoked", SINGLE_NODE),
    ("bug.stale-epoch-commits", SINGLE_NODE),
    // Stored MQTT sessions.
    ("bug.suback-before-save", SINGLE_NODE),
    ("bug.position-skips-queued", SINGLE_NODE),
    ("bug.qos2-append-before-save", SINGLE_NODE),
    ("bug.qos2-sent-before-save", SINGLE_NODE),
    ("bug.pubrel-before-save", SINGLE_NODE),
    ("bug.resend-out-of-order", SINGLE_NODE),
    ("bug.will-delay-ignored", SINGLE_NODE),
    ("bug.qos2-overtaken", SINGLE_NODE),
    ("bug.pubrel-not-resent", SINGLE_NODE),
    ("bug.resends-ignore-quota", SINGLE_NODE),
    ("bug.resend-without-dup", SINGLE_NODE),
    ("bug.last-snapshot-skipped", SINGLE_NODE),
    ("bug.unreleased-ids-forgotten", SINGLE_NODE),
    ("bug.offline-qos0-delivered", SINGLE_NODE),
];

impl Mutant {
    /// All planted bugs.
    pub fn all() -> impl Iterator<Item = Self> {
        let for_swarm = FOR_THE_SWARM.iter().map(|(site, _)| Self::Engine(site));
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
            Self::Engine(site) => site.strip_prefix("bug.").unwrap_or(site),
        }
    }

    /// The name of the bug's site in the engine, if it has one.
    pub fn site(self) -> Option<&'static str> {
        match self {
            Self::Engine(site) => Some(site),
            _ => None,
        }
    }

    /// The runs that must detect this bug.
    pub fn detector(self) -> Detector {
        let scenario = PLANTED.iter().find(|(mutant, _)| *mutant == self);
        let scenario = scenario.map(|(_, file)| Detector::Scenario(*file));
        let swarm = (FOR_THE_SWARM.iter()).find(|(site, _)| self.site() == Some(site));
        let swarm = swarm.map(|(_, seeds)| Detector::Swarm(seeds.clone()));
        scenario.or(swarm).expect("every mutant is listed")
    }

    /// Looks up a mutant by its command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|mutant| mutant.name() == name)
    }
}
