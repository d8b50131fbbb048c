//! The requests and responses of ConsumerGroupHeartbeat and ConsumerGroupDescribe.

use std::sync::Arc;

use highwater_types::{Principal, TopicId};

use super::{Assignment, Assignor, MetadataHandle};
use crate::groups::{GroupState, GroupType};

/// A ConsumerGroupHeartbeat request, as it was received: the coordinator validates it. An optional
/// field is `None` if it has not changed since the member's previous heartbeat.
#[derive(Clone, Debug)]
pub struct ConsumerHeartbeat {
    /// [`GroupType::Share`] for a ShareGroupHeartbeat, which has no instance id, rebalance timeout,
    /// regular expression, assignor or owned partitions. Otherwise [`GroupType::Consumer`].
    pub group_type: GroupType,
    /// The sender, to whom the member is charged.
    pub owner: Principal,
    /// The group id.
    pub group: Arc<str>,
    /// The member id.
    pub member_id: Arc<str>,
    /// Random bits for generating a member id, if the client may join without one (version 0).
    pub draw: Option<u128>,
    /// The member epoch, or [`Self::JOIN`], [`Self::LEAVE`] or [`Self::LEAVE_STATIC`].
    pub member_epoch: i32,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The host that the client connected from.
    pub client_host: Arc<str>,
    /// How long the member may take to revoke partitions; negative if unchanged.
    pub rebalance_timeout_ms: i32,
    /// The subscribed topics. The caller has checked that the client may DESCRIBE them.
    pub topics: Option<Vec<Arc<str>>>,
    /// The subscribed regular expression; empty to remove it.
    pub regex: Option<Arc<str>>,
    /// The name of the preferred assignor.
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member owns.
    pub owned: Option<Assignment>,
    /// The current metadata.
    pub metadata: MetadataHandle,
}

impl ConsumerHeartbeat {
    /// The member epoch with which a member joins or rejoins.
    pub const JOIN: i32 = 0;
    /// The member epoch with which a member leaves.
    pub const LEAVE: i32 = -1;
    /// The member epoch with which a static member leaves, keeping its partitions until its session
    /// expires.
    pub const LEAVE_STATIC: i32 = -2;
}

/// A successful ConsumerGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeatResponse {
    /// The member id.
    pub member_id: Arc<str>,
    /// The member epoch; the request's if the member has left.
    pub member_epoch: i32,
    /// The interval between heartbeats; 0 if the member has left.
    pub heartbeat_interval_ms: u32,
    /// The partitions that the member may own; `None` if the member already knows them.
    pub assignment: Option<Assignment>,
}

/// One group in a ConsumerGroupDescribe or ShareGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerDescription {
    /// Empty, Assigning, Reconciling or Stable.
    pub state: GroupState,
    /// Increases when the members, their subscriptions or the subscribed topics change.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The assignor that most members prefer, or else the default.
    pub assignor: Assignor,
    /// The members, ordered by id.
    pub members: Vec<DescribedConsumer>,
}

/// One member in a ConsumerGroupDescribe or ShareGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// The member id.
    pub id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// The member epoch; -2 for a static member that has left.
    pub epoch: i32,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The host that the client connected from.
    pub client_host: Arc<str>,
    /// The topics that the member subscribes to by name, sorted.
    pub topics: Vec<Arc<str>>,
    /// The subscribed regular expression.
    pub regex: Option<Arc<str>>,
    /// The assigned partitions, without those that the member is revoking.
    pub assignment: Assignment,
    /// The member's share of the target assignment.
    pub target: Assignment,
    /// The protocol that the member uses.
    pub protocol: GroupType,
}

/// Adds a partition to `assignment`.
pub(super) fn insert(assignment: &mut Assignment, topic: TopicId, partition: u32) {
    assignment.entry(topic).or_default().insert(partition);
}

/// Whether `assignment` contains a partition.
pub(super) fn contains(assignment: &Assignment, topic: TopicId, partition: u32) -> bool {
    assignment
        .get(&topic)
        .is_some_and(|partitions| partitions.contains(&partition))
}
