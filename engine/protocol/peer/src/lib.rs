//! The peer protocol: Highwater's own versioned protocol between the nodes of a cluster, with
//! frames of bounded size.

mod admin;
mod browse;
mod codec;
mod fields;
mod frame;
mod hello;
mod message;
mod mqtt;
mod shared_subscription;
#[cfg(test)]
#[path = "../../testing.rs"]
mod testing;
#[cfg(test)]
mod tests;
mod transaction;
pub mod view;

pub use admin::{ADMIN_API_KEY, AccessQuery, AdminCall, MappingStatus, SessionDescription};
pub use browse::{
    ConnectedClient, SeekQuery, SeekResult, SeekTarget, SessionPage, SessionQuery, TreeChild,
    TreeLevel, TreeQuery, TreeSubscriber,
};
pub use frame::{
    BadFrame, BadReason, Frame, FrameTooLarge, PEER_FRAME_BYTES_MAX, PEER_LEN_BYTES, peer_frame_len,
};
pub use hello::{HELLO_BYTES, Hello, PEER_VERSION, PEER_VERSION_OLDEST};
pub use message::{
    AlterIsrErrorCode, Call, Heartbeat, NewTopic, Notice, PartitionFetchResponse, PeerRejection,
    Registration, ReplicaFetch, ReplicaPosition, Reply, SealedSegment, SegmentBoundary,
    SegmentFetch,
};
pub use mqtt::{ClaimOutcome, ClientIdClaim, MqttCall, RetainedQuery};
pub use shared_subscription::{
    Assignment, MemberReport, SharedSubscriptionAction, SharedSubscriptionCall,
    SharedSubscriptionMember, SharedSubscriptionReply,
};
pub use transaction::{TransactionCall, Verdict};
