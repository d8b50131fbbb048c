//! The group coordinator: classic, consumer and share groups, and their positions.
//!
//! A [`Coordinator`] is a pure state machine for one partition of `__consumer_offsets`. Requests,
//! completed appends and time go in as [`Event`]s; responses and records come out as [`Effect`]s.
//! Recovery is a [`Replay`] of the partition's records.

mod admission;
mod config;
mod consumer;
mod coordinator;
mod copied_offsets;
mod delayed_join;
mod describe;
mod effect;
mod error;
mod event;
#[cfg(debug_assertions)]
pub mod fuzz;
mod group;
mod join;
mod member;
mod membership;
mod metrics;
mod offsets;
mod pending;
mod record;
mod replay;
mod share;
mod staged_offsets;
mod step;
mod subscription;
#[cfg(test)]
mod tests;
mod timers;
mod usage;

pub use config::{Config, ConsumerConfig, MigrationPolicy};
pub use consumer::{
    Assignment, Assignor, ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse,
    DescribedConsumer, GroupSettings, Metadata, MetadataHandle, ShareSettings, Subscriber,
};
pub use coordinator::Coordinator;
pub use copied_offsets::{CopyOffsets, OffsetOrigin, RemoveOffsets};
pub use describe::{DescribedMember, Description, Listed};
pub use effect::{Effect, JoinResponse, JoinedMember, Response, SyncResponse};
pub use error::GroupError;
pub use event::{
    Commit, CommitOffset, DeleteOffsets, Event, Heartbeat, Identity, Join, Leave, Protocol, Sync,
};
pub use group::{GroupState, GroupType};
pub use metrics::{GroupSample, RebalanceReason};
pub use record::{Committed, GroupValue, Key, MemberValue};
pub use replay::Replay;
pub use share::{
    AlterShareOffsets, SHARE_RANGES_MAX, SHARE_RANGES_RESERVED, ShareAccess, SharePartitionValue,
    ShareStart, imported_share_group,
};
pub use usage::Tables;

use crate::machine::{Append, AppendFailure, AppendId, Now, Record, RecordError, Signal, Token};
