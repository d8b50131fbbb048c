//! The state of one group member.

use std::sync::Arc;

use bytes::Bytes;
use highwater_types::Principal;

use crate::groups::usage::member_bytes;
use crate::groups::{Join, MemberValue, Protocol, Token};

/// A member of a group. Kafka: ClassicGroupMember.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    pub(crate) owner: Principal,
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) session_timeout_ms: u32,
    pub(crate) rebalance_timeout_ms: u32,
    pub(crate) protocols: Vec<Protocol>,
    /// The member's assignment, from this or an earlier generation.
    pub(crate) assignment: Bytes,
    /// The member's JoinGroup request that is waiting for the join phase to complete.
    pub(crate) awaiting_join: Option<Token>,
    /// The member's SyncGroup request that is waiting for the leader's assignment.
    pub(crate) awaiting_sync: Option<Token>,
    /// Whether the member does not know its id yet, and so cannot send heartbeats.
    pub(crate) is_new: bool,
    /// Whether the member has yet to send a SyncGroup in the current generation.
    pub(crate) is_pending_sync: bool,
    /// When the session expires unless it is renewed, in monotonic milliseconds.
    pub(crate) deadline_ms: u64,
    /// When the member's session timer fires; its timers for any other time are stale.
    pub(crate) timer_ms: Option<u64>,
}

impl Member {
    /// Creates the member `id` from a JoinGroup request.
    pub(crate) fn joining(id: Arc<str>, join: &Join) -> Self {
        let mut member = Self {
            id,
            owner: join.owner.clone(),
            instance_id: join.instance_id.clone(),
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            session_timeout_ms: 0,
            rebalance_timeout_ms: 0,
            protocols: Vec::new(),
            assignment: Bytes::new(),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            is_pending_sync: false,
            deadline_ms: 0,
            timer_ms: None,
        };
        member.update(join);
        member
    }

    /// Restores a member from its log record.
    pub(crate) fn recovered(value: MemberValue, now_ms: u64) -> Self {
        Self {
            id: value.id,
            owner: value.owner,
            instance_id: value.instance_id,
            client_id: value.client_id,
            client_host: value.client_host,
            session_timeout_ms: value.session_timeout_ms,
            rebalance_timeout_ms: value.rebalance_timeout_ms,
            protocols: value.protocols,
            assignment: value.assignment,
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            is_pending_sync: false,
            deadline_ms: now_ms + u64::from(value.session_timeout_ms),
            timer_ms: None,
        }
    }

    /// Updates the member from a later JoinGroup request.
    pub(crate) fn update(&mut self, join: &Join) {
        // The session timeout has been validated; the rebalance timeout can have any value.
        self.session_timeout_ms = u32::try_from(join.session_timeout_ms).unwrap_or(0);
        self.rebalance_timeout_ms =
            u32::try_from(join.rebalance_timeout_ms).unwrap_or(self.session_timeout_ms);
        self.protocols.clone_from(&join.protocols);
        self.owner = join.owner.clone();
        self.client_id = Arc::clone(&join.client_id);
        self.client_host = Arc::clone(&join.client_host);
    }

    /// Returns the member's metadata for `protocol`; empty if the protocol is not supported.
    pub(crate) fn metadata_for(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|own| &*own.name == protocol);
        found.map(|own| own.metadata.clone()).unwrap_or_default()
    }

    /// The memory that is charged for the member, without its assignment.
    pub(crate) fn bytes(&self) -> usize {
        member_bytes(
            [&self.id, &self.client_id],
            self.instance_id.as_deref(),
            &self.protocols,
        )
    }

    /// Whether the member supports `protocol`.
    pub(crate) fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|own| &*own.name == protocol)
    }

    /// Restarts the member's session timeout.
    pub(crate) fn renew_session(&mut self, now_ms: u64) {
        self.deadline_ms = now_ms + u64::from(self.session_timeout_ms);
    }

    /// Whether the session must not expire, because the member is waiting for a response from the
    /// coordinator.
    pub(crate) fn is_exempt_from_expiry(&self) -> bool {
        self.awaiting_sync.is_some() || (self.awaiting_join.is_some() && !self.is_new)
    }

    /// Returns the member's state for the group's log record.
    pub(crate) fn value(&self, assignment: Bytes) -> MemberValue {
        MemberValue {
            id: Arc::clone(&self.id),
            owner: self.owner.clone(),
            instance_id: self.instance_id.clone(),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocols: self.protocols.clone(),
            assignment,
        }
    }
}
