//! Group coordinator errors, and how clients should react to them.

/// The reason why a request was rejected. The broker maps each variant to a Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The group id is empty or missing. The client's configuration must be fixed.
    #[error("the group id is not valid")]
    InvalidGroupId,
    /// The session timeout is outside the allowed range. The client's configuration must be fixed.
    #[error("the session timeout is outside the allowed range")]
    InvalidSessionTimeout,
    /// No protocol is supported by every member. The client's configuration must be fixed.
    #[error("no protocol is supported by every member")]
    InconsistentProtocol,
    /// The member's metadata exceeds the size limit. The client's configuration must be fixed.
    #[error("the member's metadata is too long")]
    MemberTooLarge,
    /// The group has reached its member limit, or the user its share of the coordinator's memory.
    #[error(
        "the group is full, or the user has reached its share of the coordinator's memory; the \
         broker's log names the setting to raise"
    )]
    GroupFull,
    /// The offset is new, and the user has reached its share: delete unused groups.
    #[error("the user has reached its share of memory.limit")]
    OffsetsFull,
    /// The first JoinGroup had no member id: rejoin with the id in the response (KIP-394).
    #[error("join again with the given member id")]
    MemberIdRequired,
    /// The group has no such member: rejoin as a new member.
    #[error("the group has no such member")]
    UnknownMember,
    /// The member's generation is not the current one: rejoin.
    #[error("the generation is not the current one")]
    IllegalGeneration,
    /// The group is rebalancing: rejoin.
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    /// Another process has joined with this `group.instance.id`: the client must stop.
    #[error("another member has taken over the instance id")]
    FencedInstance,
    /// A heartbeat or a share partition's state is malformed. The sender must be fixed.
    #[error("{0}")]
    InvalidRequest(&'static str),
    /// The member epoch of a heartbeat is not the current one: give up all partitions and rejoin.
    #[error("the member epoch is not the current one; give up all partitions and rejoin")]
    FencedMemberEpoch,
    /// The member epoch of an offset request is not valid: retry after the next heartbeat.
    #[error("the member epoch is stale")]
    StaleMemberEpoch,
    /// The member that has this `group.instance.id` has not left: the client must stop.
    #[error("the instance id is in use by another member")]
    UnreleasedInstance,
    /// The assignor is unknown or disabled. The client's configuration must be fixed.
    #[error("the assignor is not one of group.consumer.assignors")]
    UnsupportedAssignor,
    /// The subscribed regular expression is malformed or too large. The client must be fixed.
    #[error("the regular expression is not valid, or is too complex; simplify it")]
    InvalidRegex,
    /// A member that uses the consumer protocol must use OffsetCommit version 9 or later.
    #[error("members that use the consumer protocol need OffsetCommit version 9 or later")]
    UnsupportedVersion,
    /// The group has another type, and the request needs a consumer group. Kafka:
    /// GROUP_ID_NOT_FOUND.
    #[error("the group is not a consumer group")]
    NotConsumerGroup,
    /// The group has another type, and the request needs a share group. Kafka: GROUP_ID_NOT_FOUND.
    #[error("the group is not a share group")]
    NotShareGroup,
    /// The classic group cannot be converted while it has its current members. Kafka:
    /// GROUP_ID_NOT_FOUND.
    #[error("cannot upgrade the classic group to a consumer group: {0}")]
    NotUpgradable(&'static str),
    /// The metadata stored with a committed offset is too long.
    #[error("the metadata of the offset is too long")]
    MetadataTooLarge,
    /// The request names too many partitions for the length of its group id: split it.
    #[error("the request has too many offsets")]
    TooManyOffsets,
    /// The group does not exist.
    #[error("there is no such group")]
    GroupNotFound,
    /// The group cannot be deleted because it has members.
    #[error("the group is not empty")]
    GroupNotEmpty,
    /// The offsets cannot be deleted because the group is subscribed to the topic.
    #[error("the group is subscribed to the topic")]
    SubscribedToTopic,
    /// A newer epoch of the transactional producer exists: the producer must abort or stop.
    #[error("the producer's epoch is not the current one")]
    ProducerFenced,
    /// The record for this change could not be written: retry.
    #[error("the change could not be written")]
    NotWritten,
    /// This broker is no longer the group's coordinator: rediscover it with FindCoordinator.
    #[error("this broker is not the group's coordinator")]
    NotCoordinator,
}
