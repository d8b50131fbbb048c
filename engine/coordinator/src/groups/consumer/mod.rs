//! Groups that use the consumer protocol (KIP-848), in which the coordinator assigns partitions.
//!
//! A heartbeat passes through four stages:
//!
//! ```text
//!  heartbeat: validate and admit the member
//!  target:    increase the group epoch if anything changed, and run the assignor
//!  reconcile: move this member one step towards its target assignment
//!  writer:    write the changed records as one batch, and respond once the member's is durable
//! ```
//! `classic` serves members that use JoinGroup and SyncGroup, and `convert` changes a group's
//! type. `share` has the differences of share groups. Source: KIP-848, KIP-1251. Decisions: ADR 27.

mod assignor;
mod classic;
mod convert;
mod group;
mod heartbeat;
mod member;
mod message;
mod metadata;
mod offsets;
mod reconcile;
mod record;
mod replay;
mod requests;
mod share;
mod target;
mod topics;
mod writer;

pub use assignor::{Assignment, Assignor, Subscriber};
pub(crate) use group::ConsumerGroup;
pub use message::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, DescribedConsumer,
};
pub use metadata::{GroupSettings, Metadata, MetadataHandle, ShareSettings};
pub(crate) use replay::ReplayedGroup;
pub(crate) use share::empty_share_record;
pub(crate) use writer::GroupWriter;
