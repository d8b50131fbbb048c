//! The requests with which a broker browses the sessions and the topic tree of the whole cluster.

use std::net::IpAddr;

use bytes::Bytes;
use highwater_protocol_admin::Disconnect;
use highwater_protocol_peer::{encoded, message};
use highwater_types::{SessionInfo, SessionKey};

message! {
    /// Requests one page of a broker's MQTT connections, and of the sessions that it coordinates.
    key 207, version 1: SessionQuery {
        /// The page starts after this session key; empty for the first page.
        pub after: String,
        /// Only client ids that contain this text.
        pub filter: String,
        /// Only the client id that equals `filter`.
        pub is_exact: bool,
        /// Only this session.
        pub key: Option<SessionKey>,
        /// The maximum number of sessions from each core and each partition.
        pub limit: u32,
        /// The partitions of `__mqtt_sessions` to list.
        pub partitions: Vec<u32>,
    } -> SessionPage;

    /// Requests the last disconnect of a client id from the receiver.
    key 214, version 1: LastDisconnect {
        /// The client id.
        pub client_id: String,
        /// The user; any user if `None`.
        pub user: Option<String>,
    } -> Option<Disconnect>;

    /// Requests a broker's part of one level of the tree of MQTT topic names and filters.
    key 208, version 1: TreeQuery {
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
    } -> TreeLevel;
}

encoded! {
    /// The response to a [`SessionQuery`]. Its lists are not sorted.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct SessionPage {
        /// The open connections.
        pub connected: Vec<ConnectedClient>,
        /// The sessions that are stored or have a will.
        pub coordinated: Vec<SessionInfo>,
        /// The page lacks sessions after this session key; `None` on the last page.
        pub last: Option<String>,
        /// Whether a core or a partition was unavailable.
        pub is_partial: bool,
    }
}

encoded! {
    /// An open MQTT connection.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ConnectedClient {
        /// The key of its session.
        pub key: SessionKey,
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
}

encoded! {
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
}

encoded! {
    /// One subscription in a [`TreeLevel`].
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct TreeSubscriber {
        /// The client id.
        pub client_id: String,
        /// The user, without `User:`.
        pub user: String,
        /// The granted QoS.
        pub qos: u8,
        /// The group of a shared subscription.
        pub share: Option<String>,
    }
}

encoded! {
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
}
