//! Kafka error codes for metadata errors.

use highwater_metadata::CommitError;
use highwater_metadata::quotas::QuotaError;
use highwater_metadata::state::{
    AlterConfigError, AssignmentError, CreatePartitionsError, CreateTopicError, DeleteTopicError,
    ElectError, NameError, ReassignError, UnknownTopic,
};

use super::{ResponseError, WireCode};

impl<E: WireCode> WireCode for CommitError<E> {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Rejected(error) => error.wire(),
            Self::NotController(_) => ResponseError::NotController,
            Self::NoMemory(_) => ResponseError::PolicyViolation,
            Self::Undecided | Self::FollowersBehind => ResponseError::RequestTimedOut,
            Self::Full(_) | Self::Offline(_) => ResponseError::KafkaStorageError,
        }
    }
}

impl WireCode for highwater_metadata::UserChangeError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::StaleLogin | Self::LastSuperUser => ResponseError::PolicyViolation,
            Self::Changed => ResponseError::InvalidUpdateVersion,
        }
    }
}

impl WireCode for std::convert::Infallible {
    fn wire(&self) -> ResponseError {
        match *self {}
    }
}

impl WireCode for NameError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Empty | Self::TooLong { .. } | Self::Dots { .. } | Self::Characters { .. } => {
                ResponseError::InvalidTopicException
            }
        }
    }
}

impl WireCode for CreateTopicError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Name(error) => error.wire(),
            Self::Exists { .. } => ResponseError::TopicAlreadyExists,
            Self::Collides { .. } => ResponseError::InvalidTopicException,
            Self::PartitionCount | Self::TooManyPartitions { .. } => {
                ResponseError::InvalidPartitions
            }
            Self::ClusterFull { .. } | Self::Capacity(_) => ResponseError::PolicyViolation,
            Self::NoReplication | Self::ReplicationFactor { .. } => {
                ResponseError::InvalidReplicationFactor
            }
            Self::CountAndAssignment { .. } | Self::Reserved { .. } => {
                ResponseError::InvalidRequest
            }
            Self::Assignment(error) => error.wire(),
            // On topic creation, Kafka returns INVALID_CONFIG for every rejected setting, even one
            // without a value.
            Self::Config(_) => ResponseError::InvalidConfig,
        }
    }
}

impl WireCode for AssignmentError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NotConsecutive
            | Self::NoReplica
            | Self::Twice { .. }
            | Self::UnknownBroker { .. }
            | Self::Uneven { .. }
            | Self::Count { .. } => ResponseError::InvalidReplicaAssignment,
        }
    }
}

impl WireCode for UnknownTopic {
    fn wire(&self) -> ResponseError {
        ResponseError::UnknownTopicOrPartition
    }
}

impl WireCode for DeleteTopicError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Unknown(error) => error.wire(),
            Self::Disabled => ResponseError::TopicDeletionDisabled,
            Self::Schemas => ResponseError::PolicyViolation,
            Self::Internal { .. } => ResponseError::InvalidRequest,
        }
    }
}

impl WireCode for CreatePartitionsError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Unknown(error) => error.wire(),
            Self::Budget(_) => ResponseError::ClusterAuthorizationFailed,
            Self::Same { .. } | Self::Fewer { .. } | Self::TooManyPartitions { .. } => {
                ResponseError::InvalidPartitions
            }
            Self::ClusterFull { .. } | Self::Capacity(_) | Self::Mirrored { .. } => {
                ResponseError::PolicyViolation
            }
            Self::Internal { .. } => ResponseError::InvalidRequest,
            Self::ReplicationFactor { .. } => ResponseError::InvalidReplicationFactor,
            Self::Assignment(error) => error.wire(),
        }
    }
}

impl WireCode for ElectError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Unknown => ResponseError::UnknownTopicOrPartition,
            Self::NotNeeded => ResponseError::ElectionNotNeeded,
            Self::PreferredNotAvailable => ResponseError::PreferredLeaderNotAvailable,
            Self::NoneAvailable => ResponseError::EligibleLeadersNotAvailable,
        }
    }
}

impl WireCode for ReassignError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Unknown => ResponseError::UnknownTopicOrPartition,
            Self::Assignment(error) => error.wire(),
            Self::NothingToCancel => ResponseError::NoReassignmentInProgress,
            Self::EpochsExhausted | Self::Decommissioning(_) => {
                ResponseError::InvalidReplicaAssignment
            }
        }
    }
}

impl WireCode for QuotaError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::EmptyEntity
            | Self::UnknownEntityType(_)
            | Self::DuplicateEntityType(_)
            | Self::IpWithOtherType
            | Self::NameLength(_)
            | Self::PaddedName
            | Self::InvalidIp(_)
            | Self::UnknownKey(_)
            | Self::DuplicateKey(_)
            | Self::KeyOfOtherEntity(_)
            | Self::NotPositive(_)
            | Self::NotWhole { .. } => ResponseError::InvalidRequest,
            Self::Changed => ResponseError::InvalidUpdateVersion,
            Self::TooManyEntities => ResponseError::PolicyViolation,
        }
    }
}

/// Returns the error code for a rejected filter of DescribeClientQuotas (KIP-546).
pub(crate) fn quota_filter(error: &QuotaError) -> ResponseError {
    match error {
        QuotaError::UnknownEntityType(_) => ResponseError::UnsupportedVersion,
        other => other.wire(),
    }
}

/// Returns the error code for a rejected topic or group setting.
pub(crate) fn topic_config(error: &AlterConfigError) -> ResponseError {
    match error {
        AlterConfigError::UnknownTopic(error) => error.wire(),
        AlterConfigError::Budget(_) | AlterConfigError::Privileged { .. } => {
            ResponseError::ClusterAuthorizationFailed
        }
        AlterConfigError::Setting(_)
        | AlterConfigError::Internal { .. }
        | AlterConfigError::Tiering { .. }
        | AlterConfigError::NotList { .. } => ResponseError::InvalidConfig,
        AlterConfigError::TooManyGroups(_)
        | AlterConfigError::AuditTopic
        | AlterConfigError::Mirrored { .. } => ResponseError::PolicyViolation,
        AlterConfigError::Changed => ResponseError::InvalidUpdateVersion,
        AlterConfigError::UnknownBroker { .. }
        | AlterConfigError::GroupId { .. }
        | AlterConfigError::NullValue { .. }
        | AlterConfigError::Twice { .. }
        | AlterConfigError::AtStart { .. } => ResponseError::InvalidRequest,
    }
}

/// Returns the error code for a rejected broker setting. Kafka returns INVALID_REQUEST where a
/// topic setting gets INVALID_CONFIG.
pub(crate) fn broker_config(error: &AlterConfigError) -> ResponseError {
    match error {
        AlterConfigError::Setting(_)
        | AlterConfigError::Internal { .. }
        | AlterConfigError::NotList { .. } => ResponseError::InvalidRequest,
        other => topic_config(other),
    }
}
