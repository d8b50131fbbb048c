//! Replication decisions as pure functions, without clock or I/O.
//!
//! [`LeaderState`] is the leader's state: follower offsets, ISR changes and the high watermark.
//! [`truncation_offset`] computes where a follower truncates its log when it has diverged from the
//! leader's.

mod leader_state;
mod truncation;

pub use leader_state::{IsrState, LeaderState, ReplicaOffsets};
pub use truncation::truncation_offset;
