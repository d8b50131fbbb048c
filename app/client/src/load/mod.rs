//! Load generation, for `highwater bench` and for `highwater-load` in `benches`.
//!
//! Each program has its own I/O loop. `highwater bench` uses this crate's connections, which
//! negotiate versions and log in; `highwater-load` serves many connections from one thread.
//! This crate is optimised for size, so functions that run for each batch are `#[inline]`.

pub mod batch;
mod histogram;
mod phase;
mod schedule;

pub use histogram::Histogram;
pub use phase::{Counts, Phase};
pub use schedule::{DUE_BYTES, Schedule, read_due, write_due};
