//! Replication decisions as pure functions, without clock or I/O.
//!
//! [`LeaderState`] is the leader's state: follower offsets, ISR changes and the high watermark.
//! [`truncation_offset`] computes where a follower truncates its log when it has diverged from the
//! leader's. [`state_for_fetch`] and [`state_after_repair`] keep compacted logs consistent.

#![forbid(unsafe_code)]

mod compaction;
mod degraded_replicas;
mod leader_state;
mod truncation;

pub use compaction::{state_after_repair, state_for_fetch};
pub use leader_state::{CommitOn, IsrState, LeaderState, ReplicaOffsets};
pub use truncation::truncation_offset;
