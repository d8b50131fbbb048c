//! How far the replicas of a partition reach, and what follows: pure decisions, no clock or files.
//!
//! [`Leadership`] is the leader's view: how far each log reaches, which replicas are in sync, how
//! far the high watermark may go. [`cut_after`] is the follower's one decision: where its log ends
//! when the leader says that the two differ.

mod leader_state;
mod truncation;

pub use leader_state::{Leadership, Reached, Shape};
pub use truncation::{EpochEnd, cut_after};
