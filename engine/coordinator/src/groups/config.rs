//! Group coordinator configuration.

use crate::groups::Assignor;

/// The limits and intervals of one coordinator. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// How long an empty group waits for more members (`group.initial.rebalance.delay.ms`).
    pub initial_rebalance_delay_ms: u64,
    /// The minimum session timeout that a member may request (`group.min.session.timeout.ms`).
    pub session_timeout_ms_min: u64,
    /// The maximum session timeout that a member may request (`group.max.session.timeout.ms`).
    pub session_timeout_ms_max: u64,
    /// The maximum number of members in a group (`group.max.size`).
    pub group_size_max: usize,
    /// The maximum number of protocols (assignors) per member. Bounds the cost of comparing the
    /// members' protocols with each other.
    pub protocols_max: usize,
    /// The maximum size in bytes of one member's metadata, summed over its protocols.
    pub member_bytes_max: usize,
    /// The maximum size in bytes of a group's record, including members and assignments. The record
    /// is replicated, together with others, in one message of at most 128 MiB.
    pub group_bytes_max: usize,
    /// The most memory that one request may add for the topics of a group, in bytes. It bounds the
    /// work on a regular expression before the result is admitted.
    pub subscribed_bytes_max: usize,
    /// How long an assignment may take to become durable before the members must rejoin.
    pub write_timeout_ms: u64,
    /// The maximum size in bytes of a committed offset's metadata (`offset.metadata.max.bytes`).
    pub metadata_bytes_max: usize,
    /// How long offsets are retained after their group was last used (`offsets.retention.minutes`).
    pub offsets_retention_ms: u64,
    /// The interval between checks for expired offsets (`offsets.retention.check.interval.ms`).
    pub retention_check_interval_ms: u64,
    /// How long a new member may wait in its first JoinGroup. It does not know its id yet, so it
    /// cannot send heartbeats, and a lost connection would go unnoticed.
    pub new_member_join_timeout_ms: u64,
    /// The settings of groups that use the consumer protocol.
    pub consumer: ConsumerConfig,
    /// The maximum number of members in a share group (`group.share.max.size`).
    pub share_group_size_max: usize,
}

/// The settings of groups that use the consumer protocol (KIP-848).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// The session timeout, unless the group has its own (`group.consumer.session.timeout.ms`).
    pub session_timeout_ms: u32,
    /// The heartbeat interval, unless the group has its own
    /// (`group.consumer.heartbeat.interval.ms`).
    pub heartbeat_interval_ms: u32,
    /// The maximum number of members in a group (`group.consumer.max.size`).
    pub group_size_max: usize,
    /// The assignors that members may select; the first is the default
    /// (`group.consumer.assignors`). Never empty.
    pub assignors: &'static [Assignor],
    /// Which conversions are allowed while a group has members (`group.consumer.migration.policy`).
    pub migration_policy: MigrationPolicy,
}

/// The allowed conversions of a group that has members. An empty group can always be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both upgrade and downgrade.
    Bidirectional,
    /// Only from a classic group to a consumer group.
    Upgrade,
    /// Only from a consumer group to a classic group.
    Downgrade,
    /// Neither.
    Disabled,
}

impl Default for ConsumerConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_timeout_ms: 45_000,
            heartbeat_interval_ms: 5_000,
            group_size_max: i32::MAX as usize,
            assignors: &Assignor::ALL,
            migration_policy: MigrationPolicy::Bidirectional,
        }
    }
}

impl Default for Config {
    /// Kafka's defaults, plus our own limits where Kafka has none.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            group_size_max: i32::MAX as usize,
            protocols_max: 100,
            member_bytes_max: 4 << 20,
            subscribed_bytes_max: 64 << 20,
            group_bytes_max: 48 << 20,
            write_timeout_ms: 5_000,
            metadata_bytes_max: 4_096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            retention_check_interval_ms: 600_000,
            new_member_join_timeout_ms: 300_000,
            consumer: ConsumerConfig::default(),
            share_group_size_max: 200,
        }
    }
}
