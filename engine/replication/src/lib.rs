//! Replication decisions as pure functions, without clock or I/O.
//!
//! [`Leadership`] is the leader's state: follower offsets, ISR changes and the high watermark.
//! [`cut_after`] computes where a follower truncates its log when it has diverged from the
//! leader's.

mod leader_state;
mod truncation;

pub use leader_state::{Leadership, Reached, Shape};
pub use truncation::{EpochEnd, cut_after};
