//! The errors with which metadata commands are rejected. The broker maps them to wire error codes.

use highwater_types::{BrokerId, LimitExceeded};
use thiserror::Error;

use super::CapacityError;
use crate::settings::SettingError;

/// Why a topic name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NameError {
    /// The name is empty.
    #[error("the empty string is not allowed as a topic name")]
    Empty,
    /// The name is too long to be part of a directory name.
    #[error("a topic name of {len} characters is longer than {max}")]
    TooLong {
        /// Its length.
        len: usize,
        /// The largest length.
        max: usize,
    },
    /// `.` or `..`.
    #[error("{name:?} is not allowed as a topic name")]
    Dots {
        /// The name.
        name: String,
    },
    /// A character that is not allowed.
    #[error(
        "topic name {name:?} has characters other than ASCII letters and digits, '.', '_' and '-'"
    )]
    Characters {
        /// The name.
        name: String,
    },
}

/// Why a topic is not created.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CreateTopicError {
    /// The name is not allowed.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The name is taken.
    #[error("Topic '{name}' already exists.")]
    Exists {
        /// The name.
        name: String,
    },
    /// Another topic's name differs in `.` and `_` only.
    #[error("Topic '{name}' collides with existing topic: {existing}")]
    Collides {
        /// The name.
        name: String,
        /// The existing topic.
        existing: String,
    },
    /// The name is reserved by Kafka.
    #[error("Creation of internal topic {name} is prohibited.")]
    Reserved {
        /// The name.
        name: String,
    },
    /// Fewer than one partition.
    #[error("Number of partitions must be larger than 0, or -1 to use the default value.")]
    PartitionCount,
    /// More partitions than one topic may have.
    #[error("{count} partitions are more than the {max} that one topic may have")]
    TooManyPartitions {
        /// The requested count.
        count: u64,
        /// The limit.
        max: u64,
    },
    /// The cluster's partition limit would be exceeded.
    #[error("{count} more partitions would make {total}; the limit is {max}")]
    ClusterFull {
        /// The requested count.
        count: u64,
        /// The resulting total.
        total: u64,
        /// The limit.
        max: u64,
    },
    /// The partitions do not fit within the controller's resource limits.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
    /// Fewer than one replica.
    #[error("Replication factor must be larger than 0, or -1 to use the default value.")]
    NoReplication,
    /// More replicas than brokers.
    #[error("Unable to replicate the partition {asked} time(s): there are {brokers} broker(s)")]
    ReplicationFactor {
        /// The requested replication factor.
        asked: usize,
        /// How many brokers there are.
        brokers: usize,
    },
    /// Both a number of partitions or replicas and an assignment.
    #[error("A manual partition assignment was specified, but {field} was not set to -1.")]
    CountAndAssignment {
        /// The field that should be -1.
        field: &'static str,
    },
    /// An assignment that is not valid.
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] AlterConfigError),
}

/// Why an assignment of replicas is not valid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AssignmentError {
    /// The partition indexes have a gap or a duplicate.
    #[error("partitions should be a consecutive 0-based integer sequence")]
    NotConsecutive,
    /// A partition has an empty replica list.
    #[error("The manual partition assignment includes an empty replica list.")]
    NoReplica,
    /// A replica list contains a broker twice.
    #[error("The manual partition assignment includes the broker {broker} more than once.")]
    Twice {
        /// The broker.
        broker: i32,
    },
    /// A broker that does not exist.
    #[error(
        "The manual partition assignment includes broker {broker}, but no such broker is registered."
    )]
    UnknownBroker {
        /// The requested broker id.
        broker: i32,
    },
    /// Partitions with different numbers of replicas.
    #[error(
        "The manual partition assignment includes a partition with {found} replica(s), but this is not consistent with previous partitions, which have {expected} replica(s)."
    )]
    Uneven {
        /// This partition's replica count.
        found: usize,
        /// The replica count of the preceding partitions.
        expected: usize,
    },
    /// The number of assignments is not that of the new partitions.
    #[error(
        "Attempted to add {added} additional partition(s), but {assigned} assignment(s) were specified."
    )]
    Count {
        /// How many there are.
        assigned: usize,
        /// How many are needed.
        added: u32,
    },
}

/// The topic does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("This server does not host this topic.")]
pub struct UnknownTopic;

/// Why a topic is not deleted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DeleteTopicError {
    /// It does not exist.
    #[error(transparent)]
    Unknown(#[from] UnknownTopic),
    /// `delete.topic.enable` is false.
    #[error("Topic deletion is disabled.")]
    Disabled,
    /// The topic is internal.
    #[error("Topic {name} holds the broker's own records and cannot be deleted.")]
    Internal {
        /// The topic.
        name: String,
    },
    /// The topic is the schema registry's, and keeps its records for ever.
    #[error(
        "The topic _schemas is the schema registry. Without it, new schemas would get the ids that \
         existing records refer to. To delete it anyway, first set its cleanup.policy to delete."
    )]
    Schemas,
}

/// Why partitions cannot be added to a topic.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CreatePartitionsError {
    /// The sender may not add partitions to the retention budget.
    #[error(transparent)]
    Budget(#[from] super::BudgetDenied),
    /// It does not exist.
    #[error(transparent)]
    Unknown(#[from] UnknownTopic),
    /// The topic is internal, and the placement of its records depends on the partition count.
    #[error("Topic {name} holds the broker's own records; its number of partitions is fixed.")]
    Internal {
        /// The topic.
        name: String,
    },
    /// A pull link mirrors the topic.
    #[error(
        "The link {link} mirrors this topic, and its partitions follow the source. Add the partitions \
         there, or make the topic writable with `highwater link promote {link}`."
    )]
    Mirrored {
        /// The name of the link.
        link: String,
    },
    /// The topic already has the requested count.
    #[error("Topic already has {count} partition(s).")]
    Same {
        /// How many it has.
        count: u32,
    },
    /// The partition count cannot be reduced.
    #[error(
        "The topic {name} currently has {count} partition(s); {asked} would not be an increase."
    )]
    Fewer {
        /// The topic.
        name: String,
        /// How many it has.
        count: u32,
        /// The requested count.
        asked: i32,
    },
    /// More partitions than one topic may have.
    #[error("{count} partitions are more than the {max} that one topic may have")]
    TooManyPartitions {
        /// The requested count.
        count: u64,
        /// The limit.
        max: u64,
    },
    /// The cluster's partition limit would be exceeded.
    #[error("{count} more partitions would make {total}; the limit is {max}")]
    ClusterFull {
        /// The number of partitions to add.
        count: u64,
        /// The resulting total.
        total: u64,
        /// The limit.
        max: u64,
    },
    /// The partitions do not fit within the controller's resource limits.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
    /// The replication factor exceeds the number of brokers.
    #[error("Unable to replicate the partition {asked} time(s): there are {brokers} broker(s)")]
    ReplicationFactor {
        /// The topic's replication factor.
        asked: usize,
        /// How many brokers there are.
        brokers: usize,
    },
    /// An assignment that is not valid.
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
}

/// Why settings are not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AlterConfigError {
    /// The request names or would delete a privileged setting, and its sender lacks the right.
    #[error(
        "Setting or deleting {key} requires ALTER on the cluster, because the broker uses it with \
         its own rights. Ask an administrator. AlterConfigs deletes the settings that it omits; \
         IncrementalAlterConfigs keeps them."
    )]
    Privileged {
        /// The setting.
        key: &'static str,
    },
    /// The setting does not have the value that the sender has read.
    #[error("Another change of the setting came first. Read it again.")]
    Changed,
    /// The sender may not add partitions to the retention budget.
    #[error(transparent)]
    Budget(#[from] super::BudgetDenied),
    /// The topic does not exist.
    #[error(transparent)]
    UnknownTopic(#[from] UnknownTopic),
    /// No such broker.
    #[error("Unexpected broker id {broker}: there is no such broker")]
    UnknownBroker {
        /// The requested broker id.
        broker: BrokerId,
    },
    /// The group id is empty or too long.
    #[error("The id of a group with settings must have 1 to {max} bytes")]
    GroupId {
        /// The maximum length.
        max: usize,
    },
    /// Too many groups have settings.
    #[error("{0}. Delete the settings of unused groups")]
    TooManyGroups(LimitExceeded),
    /// The key or the value is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// The settings of tiered storage conflict with others.
    #[error("Invalid settings for tiered storage (remote.storage.enable): {why}")]
    Tiering {
        /// The conflict, and what to do.
        why: &'static str,
    },
    /// No client may change the settings of the audit log.
    #[error(
        "The settings of __audit_log are static: see audit.topic.retention.ms and audit.topic.retention.bytes."
    )]
    AuditTopic,
    /// A pull link copies the setting from its source.
    #[error(
        "The link {link} mirrors this topic, and copies {key} from the source. Change it there, repeat \
         `highwater link add` with --replace and --keep-settings, or end the link with \
         `highwater link promote {link}`. AlterConfigs also deletes the settings that it omits."
    )]
    Mirrored {
        /// The setting.
        key: &'static str,
        /// The name of the link.
        link: String,
    },
    /// A value that internal topics must not have.
    #[error("Invalid value {value:?} for setting {key}: nothing in an internal topic may expire")]
    Internal {
        /// The key.
        key: &'static str,
        /// The value as given.
        value: String,
    },
    /// No value where one is needed.
    #[error("Null value not supported for : {key}")]
    NullValue {
        /// The key.
        key: String,
    },
    /// One key twice in a request.
    #[error("Error due to duplicate config keys: {key}")]
    Twice {
        /// The key.
        key: String,
    },
    /// APPEND or SUBTRACT on a setting that is not a list.
    #[error("Can't {op} to key {key} because its type is not LIST.")]
    NotList {
        /// The requested operation.
        op: &'static str,
        /// The key.
        key: &'static str,
    },
    /// The setting is static and requires a restart.
    #[error(
        "Cannot update these configs dynamically: {key}; set it in the file or with -c and restart"
    )]
    AtStart {
        /// The key.
        key: &'static str,
    },
}
