//! The calls between the MQTT front ends of a cluster.

use highwater_types::TopicIdPartition;
use highwater_types::{BrokerId, Offset, SessionRequest, SessionUser, TopicId};

use crate::SharedSubscriptionCall;

/// A request that the receiver's MQTT front end handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MqttCall {
    /// A request that the receiver's Kafka listener got from the command line.
    Admin(crate::AdminCall),
    /// Closes the receiver's older connections with these client ids. The response is sent when
    /// their publishes and wills are committed.
    Takeover(Vec<ClientIdClaim>),
    /// Asks whether the receiver has a connection of another user with this client id. Changes
    /// nothing. The response is [`crate::Reply::Claimed`], with one outcome.
    CheckUser {
        /// The client id.
        client_id: String,
        /// The user who wants it.
        user: SessionUser,
    },
    /// Requests one page of retained messages from the leader of `__mqtt_retained`.
    Retained(RetainedQuery),
    /// Asks the leader of `__mqtt_retained` how far it has copied the partitions of these topics.
    CopiedOffsets(Vec<TopicId>),
    /// Makes the leader of `__mqtt_retained` skip records that it fails to copy. The response is
    /// [`crate::Reply::Offsets`], with the first skipped offset if there is one.
    SkipRetained {
        /// A partition of a mapped topic.
        partition: TopicIdPartition,
        /// The offset at which the copy continues.
        before: Offset,
    },
    /// A request to the coordinator of a session.
    Session {
        /// The client id.
        client_id: String,
        /// The request.
        request: Box<SessionRequest>,
    },
    /// Requests one page of the sessions in a partition of `__mqtt_sessions`, by client id.
    ListSessions {
        /// The partition.
        partition: u32,
        /// The page starts after this client id; empty for the first page.
        after: String,
    },
    /// A request from a member of a shared subscription to its dispatcher.
    SharedSubscription(Box<SharedSubscriptionCall>),
    /// Requests one page of the receiver's connections and sessions.
    Sessions(Box<crate::SessionQuery>),
    /// Requests the receiver's part of one level of the topic tree.
    Tree(Box<crate::TreeQuery>),
}

/// A connection's claim to a client id. The larger `(timestamp, node)` wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdClaim {
    /// The client id.
    pub client_id: String,
    /// The node's hybrid logical clock when the client connected.
    pub timestamp: u64,
    /// The connection's node.
    pub node: BrokerId,
    /// The connection's user.
    pub user: SessionUser,
}

/// The response to one [`ClientIdClaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// The receiver has no connection with this client id any more.
    Granted,
    /// The receiver has a connection that still waits for its CONNACK, with a later claim or of
    /// another user.
    Connecting,
    /// The receiver has an established connection, whose later claim has this timestamp.
    Connected(u64),
    /// The receiver has an established connection of another user, which stays open.
    OtherUser,
}

/// A request for the retained messages that a new subscription gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedQuery {
    /// The topic filter.
    pub filter: String,
    /// The page starts after this topic name; empty for the first page.
    pub after: String,
    /// The subscription's start offset in each partition, sorted. The response omits the messages
    /// from these offsets on.
    pub starts: Vec<(TopicIdPartition, Offset)>,
    /// The topics that the filter can match. The response reflects their records below `starts`.
    pub awaited: Vec<TopicId>,
}
