//! The calls with which a broker browses the records and MQTT state of the whole cluster.

use std::net::IpAddr;

use bytes::Bytes;
use highwater_types::{Offset, SessionInfo, TopicId};

/// Asks a leader where reads of its partitions start and end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeekQuery {
    /// The topic.
    pub topic: TopicId,
    /// The partitions, each with the position to resolve.
    pub partitions: Vec<(u32, SeekTarget)>,
    /// Whether the caller reads the newest records first.
    pub is_backward: bool,
    /// How long the leader may wait until a partition has a record at its position, in ms.
    pub wait_ms: u32,
}

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTarget {
    /// This offset. Below the log it stands for the log start offset, and above it for the end.
    Offset(Offset),
    /// The last stable offset.
    End,
    /// The first record with at least this timestamp, in ms; the end if there is none.
    Time(i64),
}

/// A resolved [`SeekTarget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeekResult {
    /// The position.
    pub offset: Offset,
    /// The last stable offset. It may be below `offset`.
    pub end: Offset,
    /// The first timestamp of the batch at `offset`, or with [`SeekQuery::is_backward`] the largest
    /// of the batch before `end`. `None` if there is no such batch, or reading it takes too long.
    pub timestamp: Option<i64>,
}

/// Requests one page of a broker's MQTT connections, and of the sessions that it coordinates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionQuery {
    /// The page starts after this client id; empty for the first page.
    pub after: String,
    /// Only client ids that contain this text.
    pub filter: String,
    /// Only the client id that equals `filter`.
    pub is_exact: bool,
    /// The maximum number of sessions from each core and each partition.
    pub limit: u32,
    /// The partitions of `__mqtt_sessions` to list.
    pub partitions: Vec<u32>,
}

/// The response to a [`SessionQuery`]. Its lists are not sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionPage {
    /// The open connections.
    pub connected: Vec<ConnectedClient>,
    /// The sessions that are stored or have a will.
    pub coordinated: Vec<SessionInfo>,
    /// The page lacks sessions after this client id; `None` on the last page.
    pub last: Option<String>,
    /// Whether a core or a partition was unavailable.
    pub is_partial: bool,
}

/// An open MQTT connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectedClient {
    /// The client id.
    pub client_id: String,
    /// The user, without `User:`.
    pub user: String,
    /// The client's address and port.
    pub address: (IpAddr, u16),
    /// The protocol level: 3, 4 or 5.
    pub level: u8,
    /// The messages to the client that are not acknowledged.
    pub in_flight_count: u32,
    /// The messages that are queued for the client.
    pub queued_count: u64,
    /// Whether more messages wait in the log.
    pub is_lagging: bool,
    /// The topic filters with their granted QoS.
    pub subscriptions: Vec<(String, u8)>,
}

/// Requests a broker's part of one level of the tree of MQTT topic names and filters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeQuery {
    /// The parent of the level; `None` for the first level. It may be empty.
    pub path: Option<String>,
    /// Only children after this one.
    pub after: Option<String>,
    /// The maximum number of children.
    pub limit: u32,
    /// The user whose ACLs apply to retained messages.
    pub user: String,
    /// The user's address.
    pub host: IpAddr,
    /// Whether the sender applies no ACLs to this user. The receiver may still apply them.
    pub is_exempt: bool,
    /// Whether to include the retained messages. The receiver must lead `__mqtt_retained`.
    pub has_retained: bool,
    /// If present, includes the subscriptions of the receiver's connections, and those of the
    /// disconnected sessions in these partitions of `__mqtt_sessions`.
    pub partitions: Option<Vec<u32>>,
}

/// The response to a [`TreeQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreeLevel {
    /// The frame in `__mqtt_retained` of the message whose topic name is the path.
    pub message: Option<Bytes>,
    /// The subscriptions whose filter is the path.
    pub subscribers: Vec<TreeSubscriber>,
    /// The children by level, sorted.
    pub children: Vec<(String, TreeChild)>,
    /// Whether something was unavailable, or a limit on the work was reached.
    pub is_partial: bool,
}

/// One subscription in a [`TreeLevel`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TreeSubscriber {
    /// The client id.
    pub client_id: String,
    /// The granted QoS.
    pub qos: u8,
    /// The group of a shared subscription.
    pub share: Option<String>,
}

/// One child in a [`TreeLevel`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreeChild {
    /// The retained messages at and below the child.
    pub retained_count: u64,
    /// The subscriptions at and below the child.
    pub subscription_count: u64,
    /// Whether one of them is below the child.
    pub has_children: bool,
    /// The length and the first bytes of the payload of the child's own retained message.
    pub preview: Option<(u32, Bytes)>,
}
