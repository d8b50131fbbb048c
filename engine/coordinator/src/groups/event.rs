//! The coordinator's input: requests, completed writes and timer ticks.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{EndTransaction, Principal, ProducerIdAndEpoch, TopicId};

use crate::groups::{
    AlterShareOffsets, ConsumerHeartbeat, CopyOffsets, MetadataHandle, RemoveOffsets, ShareAccess,
    Signal, Token,
};

/// An input to the group coordinator.
#[derive(Clone, Debug)]
pub enum Event {
    /// JoinGroup: a member asks to be part of the group's next generation.
    Join(Token, Join),
    /// SyncGroup: a member of the new generation requests its assignment. The leader's request
    /// carries the assignments of all members.
    Sync(Token, Sync),
    /// Heartbeat: a member keeps its session alive.
    Heartbeat(Token, Heartbeat),
    /// LeaveGroup: members leave the group.
    Leave(Token, Leave),
    /// ConsumerGroupHeartbeat or ShareGroupHeartbeat: a member joins, leaves, or gets its assignment.
    ConsumerHeartbeat(Token, Box<ConsumerHeartbeat>),
    /// ConsumerGroupDescribe of one group. Responds once the described state is durable.
    ConsumerDescribe(Token, Arc<str>),
    /// ShareGroupDescribe of one group. Has the response of `ConsumerDescribe`.
    ShareDescribe(Token, Arc<str>),
    /// A partition's leader loads, writes or verifies the state of a share partition.
    ShareState(Token, ShareAccess),
    /// AlterShareGroupOffsets: sets start offsets of an empty share group, or of a new one.
    AlterShareOffsets(Token, AlterShareOffsets),
    /// DeleteShareGroupOffsets: deletes the state of an empty share group for these topics.
    DeleteShareOffsets(Token, Arc<str>, BTreeSet<TopicId>),
    /// OffsetCommit or TxnOffsetCommit: commits offsets.
    Commit(Token, Commit),
    /// A link copies offsets. The response is that of a commit of those that it changes.
    CopyOffsets(Token, CopyOffsets),
    /// No link copies the offsets of these groups in these topics, so their retention period begins.
    ReleaseOffsets(BTreeSet<(Arc<str>, TopicId)>),
    /// Deletes those of these offsets that a link has written.
    RemoveCopiedOffsets(Token, RemoveOffsets),
    /// Stores the start offsets that a link has read at its source. The response is that of
    /// [`Event::AlterShareOffsets`].
    CopyShareOffsets(Token, AlterShareOffsets),
    /// DeleteGroups: deletes one group and its offsets.
    DeleteGroup(Token, Arc<str>),
    /// OffsetDelete: deletes some of a group's offsets.
    DeleteOffsets(Token, DeleteOffsets),
    /// These topics were deleted, so their offsets must be deleted too.
    TopicsDeleted(Vec<TopicId>),
    /// WriteTxnMarkers: commits or aborts the offsets of a transaction.
    EndTransaction(Token, EndTransaction),
    /// An event that every coordinator receives. After [`Signal::Reachable`], every member's
    /// session restarts.
    Signal(Signal),
}

impl From<Signal> for Event {
    fn from(signal: Signal) -> Self {
        Self::Signal(signal)
    }
}

/// A JoinGroup request.
#[derive(Clone, Debug)]
pub struct Join {
    /// The sender, to whom the member is charged.
    pub owner: Principal,
    /// The group id.
    pub group: Arc<str>,
    /// The member id; empty in a first JoinGroup.
    pub member_id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The host that the client connected from.
    pub client_host: Arc<str>,
    /// How long the member may go without a heartbeat before it is removed.
    pub session_timeout_ms: i32,
    /// How long the member may take to rejoin; if negative (version 0), the session timeout
    /// applies.
    pub rebalance_timeout_ms: i32,
    /// The protocol type, such as `consumer`.
    pub protocol_type: Arc<str>,
    /// The supported protocols (assignors) with their metadata, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a first JoinGroup is rejected with MEMBER_ID_REQUIRED and a new id (from version 4).
    pub requires_member_id: bool,
    /// Whether the client supports `SkipAssignment` for a restarted static leader (from version 9).
    pub may_skip_assignment: bool,
    /// Random bits for generating a member id.
    pub draw: u128,
    /// The current metadata, in case the group is a consumer group.
    pub metadata: MetadataHandle,
}

impl Join {
    /// Returns the size in bytes of the member's metadata, summed over its protocols.
    pub(crate) fn bytes(&self) -> usize {
        self.protocols.iter().map(Protocol::bytes).sum()
    }
}

/// A protocol (assignor) name and a member's metadata for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The protocol name.
    pub name: Arc<str>,
    /// The metadata that is forwarded to the group leader.
    pub metadata: Bytes,
}

impl Protocol {
    pub(crate) fn bytes(&self) -> usize {
        self.name.len() + self.metadata.len()
    }
}

/// The ids with which a request identifies a member.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The member's id.
    pub member_id: Arc<str>,
    /// The `group.instance.id`, if the request has one.
    pub instance_id: Option<Arc<str>>,
}

/// A SyncGroup request.
#[derive(Clone, Debug)]
pub struct Sync {
    /// The user of the connection.
    pub sender: Principal,
    /// The group id.
    pub group: Arc<str>,
    /// The requesting member.
    pub member: Identity,
    /// The generation that the member joined.
    pub generation: i32,
    /// The protocol type, if the request has one.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol (assignor), if the request has one.
    pub protocol_name: Option<Arc<str>>,
    /// The assignment of each member; sent only by the leader.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// A Heartbeat request.
#[derive(Clone, Debug)]
pub struct Heartbeat {
    /// The group id.
    pub group: Arc<str>,
    /// The sending member.
    pub member: Identity,
    /// The member's generation.
    pub generation: i32,
    /// The current metadata, in case the group is a consumer group.
    pub metadata: MetadataHandle,
}

/// A LeaveGroup request.
#[derive(Clone, Debug)]
pub struct Leave {
    /// The group id.
    pub group: Arc<str>,
    /// The leaving members; a static member may be identified by its instance id alone.
    pub members: Vec<Identity>,
}

/// An OffsetCommit request, with nonexistent partitions filtered out.
#[derive(Clone, Debug)]
pub struct Commit {
    /// The sender, to whom the offsets are charged.
    pub owner: Principal,
    /// The group id.
    pub group: Arc<str>,
    /// The committing member; its id is empty if the client does not use group management.
    pub member: Identity,
    /// The generation or member epoch; negative if the client does not use group management.
    pub generation: i32,
    /// Whether the request can carry a member epoch: OffsetCommit from version 9, and every
    /// TxnOffsetCommit.
    pub supports_member_epoch: bool,
    /// The retention time that the client requested for these offsets, if any (versions 2 to 4).
    pub retention_ms: Option<u64>,
    /// For TxnOffsetCommit, the producer whose transaction decides whether the offsets take effect.
    pub transaction: Option<ProducerIdAndEpoch>,
    /// The offsets.
    pub offsets: Vec<CommitOffset>,
}

impl Commit {
    /// Whether the request names no member.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.generation < 0 && self.member.member_id.is_empty() && self.member.instance_id.is_none()
    }
}

/// One offset to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitOffset {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The topic id, which keeps a recreated topic of the same name from inheriting the offset.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: u32,
    /// The next offset to be consumed.
    pub offset: i64,
    /// The leader epoch of the last consumed record; -1 when unknown.
    pub leader_epoch: i32,
    /// Arbitrary metadata that the consumer stores with the offset.
    pub metadata: Arc<str>,
}

/// An OffsetDelete request, with nonexistent partitions filtered out.
#[derive(Clone, Debug)]
pub struct DeleteOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// Topics and partitions.
    pub partitions: Vec<(Arc<str>, u32)>,
}
