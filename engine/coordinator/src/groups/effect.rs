//! The coordinator's output: responses to send and records to append, in order.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{ShareStateResponse, TopicId};

use crate::groups::{AppendFailure, ConsumerDescription, ConsumerHeartbeatResponse, GroupError};

/// An action that the group coordinator asks the broker to perform.
pub type Effect = crate::machine::Effect<Response>;

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The response to [`crate::groups::Event::Join`].
    Join(JoinResponse),
    /// The response to [`crate::groups::Event::Sync`].
    Sync(Result<SyncResponse, GroupError>),
    /// The response to [`crate::groups::Event::Heartbeat`].
    Heartbeat(Result<(), GroupError>),
    /// The response to [`crate::groups::Event::Leave`]: one result per member, in order.
    Leave(Vec<Result<(), GroupError>>),
    /// The response to [`crate::groups::Event::ConsumerHeartbeat`].
    ConsumerHeartbeat(Result<ConsumerHeartbeatResponse, GroupError>),
    /// The response to [`crate::groups::Event::ConsumerDescribe`].
    ConsumerDescribe(Result<ConsumerDescription, GroupError>),
    /// The response to [`crate::groups::Event::ShareState`].
    ShareState(Result<ShareStateResponse, GroupError>),
    /// The response to [`crate::groups::Event::AlterShareOffsets`].
    AlterShareOffsets(Result<(), GroupError>),
    /// The response to [`crate::groups::Event::DeleteShareOffsets`]: the topics that had state.
    DeleteShareOffsets(Result<BTreeSet<TopicId>, GroupError>),
    /// The response to [`crate::groups::Event::Commit`]: one result per offset, in order.
    Commit(Vec<Result<(), GroupError>>),
    /// The response to [`crate::groups::Event::EndTransaction`].
    EndTransaction(Result<(), AppendFailure>),
    /// The response to [`crate::groups::Event::DeleteGroup`].
    DeleteGroup(Result<(), GroupError>),
    /// The response to [`crate::groups::Event::DeleteOffsets`]: one result per partition, in order.
    DeleteOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
}

/// A JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    /// The error, if the request was rejected.
    pub error: Option<GroupError>,
    /// The id that the member must use from now on; empty if it has none.
    pub member_id: Arc<str>,
    /// The generation; -1 on error.
    pub generation: i32,
    /// The protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol (assignor).
    pub protocol_name: Option<Arc<str>>,
    /// The member id of the group leader.
    pub leader: Arc<str>,
    /// Whether the leader must skip the assignment, because it is a restarted static member and
    /// nothing has changed (KIP-814).
    pub skip_assignment: bool,
    /// All members with their metadata; sent only to the leader.
    pub members: Vec<JoinedMember>,
}

impl JoinResponse {
    /// Creates an error response.
    #[must_use]
    pub fn rejected(error: GroupError, member_id: Arc<str>) -> Self {
        Self {
            error: Some(error),
            member_id,
            generation: -1,
            protocol_type: None,
            protocol_name: None,
            leader: Arc::from(""),
            skip_assignment: false,
            members: Vec::new(),
        }
    }
}

/// One member in the leader's JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member's id.
    pub member_id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// A successful SyncGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncResponse {
    /// The protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol (assignor).
    pub protocol_name: Option<Arc<str>>,
    /// The assignment that the leader computed for this member.
    pub assignment: Bytes,
}
