//! The requests between the MQTT front ends of a cluster.

mod browse;
mod filtered;
mod queued;
mod shared_subscription;

use bytes::Bytes;
use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::{
    BrokerId, FenceEpoch, Offset, RoutingEpoch, SessionInfo, SessionKey, SessionRequest,
    SessionResponse, TopicId, TopicIdPartition,
};

pub use browse::{
    ConnectedClient, LastDisconnect, SessionPage, SessionQuery, TreeChild, TreeLevel, TreeQuery,
    TreeSubscriber,
};
pub use filtered::{FilteredRead, FilteredRecords};
pub use queued::{
    CopyProgress, CopyUnread, DeleteQueued, HasQueuedTopic, ListReaders, QueuedRecords, ReadQueued,
    SourceRange,
};
pub use shared_subscription::{
    Assignment, MemberHeartbeat, MemberReport, SharedSubscriptionAction, SharedSubscriptionMember,
    SharedSubscriptionRequest, SharedSubscriptionResponse, WatchMembers,
};

message! {
    /// Closes the receiver's older connections with these client ids. The response is sent when
    /// their publishes and wills are committed.
    key 200, version 1: Takeover(pub Vec<ClientIdClaim>) -> Vec<ClaimOutcome>;

    /// Asks the leader of `__mqtt_retained` for one page of the messages that a new subscription
    /// gets.
    key 201, version 1: RetainedQuery {
        /// The topic filter.
        pub filter: String,
        /// The page starts after this topic name; empty for the first page.
        pub after: String,
        /// The subscription's start offset in each partition, sorted. The response omits the messages
        /// from these offsets on.
        pub starts: Vec<(TopicIdPartition, Offset)>,
        /// The topics that the filter can match. The response reflects their records below `starts`.
        pub awaited: Vec<TopicId>,
    } -> RetainedPage;

    /// Asks the leader of `__mqtt_retained` how far it has copied the partitions of these topics.
    key 202, version 1: CopiedOffsets(pub Vec<TopicId>) -> Vec<(TopicIdPartition, Offset)>;

    /// Makes the leader of `__mqtt_retained` skip records that it fails to copy. The response is
    /// [`crate::Reply::Offsets`], with the first skipped offset if there is one. The response is
    /// the first skipped offset.
    key 203, version 1: SkipCopy {
        /// A partition of a mapped topic.
        pub partition: TopicIdPartition,
        /// The offset at which the copy continues.
        pub before: Offset,
    } -> Option<Offset>;

    /// A request to the coordinator of a session.
    key 204, version 1: SessionOperation {
        /// The client id and the user.
        pub key: SessionKey,
        /// The request.
        pub request: SessionRequest,
    } -> SessionResponse;

    /// Requests one page of the sessions in a partition of `__mqtt_sessions`, by key. The
    /// response is empty after the last page.
    key 205, version 1: ListStoredSessions {
        /// The partition.
        pub partition: u32,
        /// The page starts after this session key; empty for the first page.
        pub after: String,
    } -> Vec<SessionInfo>;

    /// Asks the leader of `__mqtt_retained` how much of `mqtt.max.retained.bytes` is free, once it
    /// has copied the records below these offsets.
    key 210, version 1: RetainedRoom(pub Vec<(TopicIdPartition, Offset)>) -> u64;

    /// Asks the leader of `__mqtt_retained` whether a retained message may be published, and
    /// reserves room for it.
    key 211, version 1: AdmitRetained {
        /// The publisher's user name.
        pub user: String,
        /// The topic name.
        pub name: String,
        /// What the message counts towards `mqtt.max.retained.bytes`.
        pub cost: u32,
    } -> bool;

    /// Asks a partition's leader for a committed offset above all records of earlier routing epochs.
    key 212, version 1: FencedEnd {
        /// A partition of a mapped topic.
        pub partition: TopicIdPartition,
        /// The routing epoch that the leader must know.
        pub epoch: RoutingEpoch,
    } -> Offset;

    /// Asks which session keys the receiver has granted without the sender, because that was fenced.
    /// The response has their CRC-32C, or is `None` if the receiver does not know all of them.
    key 220, version 1: ListMissedClaims {
        /// The claims during this fencing of the sender, and during earlier ones, do not count.
        pub admitted: FenceEpoch,
        /// The sender's last fencing, which has ended.
        pub fenced: FenceEpoch,
    } -> Option<Vec<u32>>;

    /// Reports that the sender has served its clients after `__mqtt_retained` had reached this offset.
    key 221, version 1: ReportServing(pub Offset) -> ();

    /// Asks whether the receiver's certificate files revoke the chain of a will's client.
    key 222, version 1: IsCertificateRevoked {
        /// The name of the listener that has verified the chain.
        pub listener: std::sync::Arc<str>,
        /// As in [`highwater_runtime::ChainIds`].
        pub trusted_by: Vec<[u8; 16]>,
        /// Likewise.
        pub revoked_by: Vec<[u8; 16]>,
    } -> bool;

    /// Closes the connection of a session that is about to be deleted, so that it learns the true reason.
    key 223, version 1: CloseConnection {
        /// The client id and the user.
        pub key: SessionKey,
        /// The MQTT reason code.
        pub reason: u8,
    } -> ();
}

encoded! {
    /// A connection's claim to a client id. The larger `(timestamp, node)` wins.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ClientIdClaim {
        /// The client id and the user.
        pub key: SessionKey,
        /// The node's hybrid logical clock when the client connected.
        pub timestamp: u64,
        /// The connection's node.
        pub node: BrokerId,
    }
}

/// The response to one [`ClientIdClaim`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// The receiver has no connection with this client id any more.
    Granted,
    /// The receiver has a connection that still waits for its CONNACK, with a later claim.
    Connecting,
    /// The receiver has an established connection, whose later claim has this timestamp.
    Connected(u64),
}

tagged!(ClaimOutcome {
    1 Granted,
    2 Connecting,
    3 Connected(timestamp),
});

encoded! {
    /// The response to [`RetainedQuery`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RetainedPage {
        /// The frames of the messages, ordered by topic name.
        pub frames: Bytes,
        /// The topic name after which the next page starts; `None` on the last page.
        pub next: Option<String>,
    }
}
