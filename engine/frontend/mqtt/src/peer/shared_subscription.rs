//! The requests of the members of a shared subscription to its dispatcher.

use std::net::IpAddr;

use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::{Offset, TopicIdPartition};

message! {
    /// A member's request. Every request may be repeated or arrive late.
    key 206, version 1: SharedSubscriptionRequest {
        /// The whole filter, `$share/GROUP/FILTER`, which identifies the group.
        pub filter: String,
        /// The member's user name. The request that starts a dispatcher is charged for it.
        pub user: String,
        /// The member's progress.
        pub report: MemberReport,
        /// What the member asks for.
        pub action: SharedSubscriptionAction,
    } -> SharedSubscriptionResponse;

    /// Waits until some of the members on one core must poll, and returns their ids.
    key 213, version 1: WatchMembers {
        /// The id that these members pass to [`SharedSubscriptionAction::Poll`].
        pub watcher: u64,
        /// Every few seconds, and after a failed request, one for each member. Otherwise empty.
        pub heartbeats: Vec<MemberHeartbeat>,
        /// How long the receiver may wait, in ms.
        pub wait_ms: u32,
    } -> Vec<u64>;
}

encoded! {
    /// Shows that a member is alive.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct MemberHeartbeat {
        /// The id of the dispatcher that responded to the member's last poll.
        pub dispatcher: u64,
        /// See [`MemberReport::member`].
        pub member: u64,
        /// See [`MemberReport::epoch`].
        pub epoch: u32,
        /// See [`MemberReport::received_below`].
        pub received_below: u64,
    }
}

encoded! {
    /// What a member has done with its assignments, which are numbered by serials.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MemberReport {
        /// The member id, drawn at SUBSCRIBE.
        pub member: u64,
        /// The epoch of the member's session, which increases with each connection.
        pub epoch: u32,
        /// The member has received every assignment below this serial.
        pub received_below: u64,
        /// The member has sent every assignment below this serial to its client, or has dropped it.
        pub sent_below: u64,
        /// The serials that were sent and are not acknowledged, in ascending order.
        pub unacknowledged: Vec<u64>,
        /// The serials of the records that the ACLs deny to the member, which go to other members. If
        /// one is not below `sent_below`, the member has dropped all its assignments from there on.
        pub denied: Vec<u64>,
    }
}

/// The kind of a [`SharedSubscriptionRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedSubscriptionAction {
    /// Adds or updates the member. The response is sent when that is durable.
    Join {
        /// The member's properties.
        member: SharedSubscriptionMember,
        /// The current end offset of each partition. A new group starts there.
        starts: Vec<(TopicIdPartition, Offset)>,
    },
    /// Asks for the assignments that the member has not received, without waiting. The
    /// [`WatchMembers`] request of this watcher announces the next ones.
    Poll(u64),
    /// The member's connection has ended, and its stored session expires in this many seconds.
    Disconnect(u32),
    /// The member's subscription or session has ended.
    Leave,
    /// Only reports. The response is sent when the return of the denied records is durable.
    Return,
}

impl SharedSubscriptionAction {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Join { .. } => "Join",
            Self::Poll(_) => "Poll",
            Self::Disconnect(_) => "Disconnect",
            Self::Leave => "Leave",
            Self::Return => "Return",
        }
    }
}

tagged!(SharedSubscriptionAction {
    1 Join { member, starts },
    2 Poll(watcher),
    3 Disconnect(expiry_s),
    4 Leave,
    5 Return,
});

encoded! {
    /// The properties of a member.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SharedSubscriptionMember {
        /// The client id.
        pub client_id: String,
        /// The user name, as in ACLs.
        pub user: String,
        /// The client's address.
        pub host: IpAddr,
        /// The granted QoS: 0, 1 or 2.
        pub qos: u8,
        /// How many unacknowledged assignments the member takes.
        pub window: u16,
        /// The session expiry in seconds; `None` if the session is not stored.
        pub expiry_s: Option<u32>,
    }
}

/// The response to a [`SharedSubscriptionRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedSubscriptionResponse {
    /// Success.
    Assigned {
        /// The id of the dispatcher on its broker.
        dispatcher: u64,
        /// Only a poll returns assignments, in the order of their serials.
        assignments: Vec<Assignment>,
    },
    /// The member's session has a later connection, or the dispatcher has removed the member and may
    /// have ended the group. Close the connection.
    Fenced,
    /// The group has too many members, or the broker too many groups.
    QuotaExceeded,
}

tagged!(SharedSubscriptionResponse {
    1 Assigned { dispatcher, assignments },
    2 Fenced,
    3 QuotaExceeded,
});

encoded! {
    /// A record that one member must deliver. The member reads it from the log.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Assignment {
        /// Increases with each assignment to the member.
        pub serial: u64,
        /// The record's topic and partition.
        pub partition: TopicIdPartition,
        /// The record's offset.
        pub offset: Offset,
        /// The QoS with which it is delivered.
        pub qos: u8,
    }
}
