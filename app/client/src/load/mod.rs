//! Load generation, for `highwater bench` and for `highwater-load` in `benches`.
//!
//! Both programs run the loops of [`Producer`] and [`Consumer`], and differ in their connections.
//! `highwater bench` gives each a thread, and uses this crate's blocking connections, which
//! negotiate versions and log in. `highwater-load` serves many connections from one thread, so the
//! loops are `async`. This crate is optimised for size, so functions that run for each batch are
//! generic or `#[inline]`.

pub mod batch;
mod consumer;
mod histogram;
mod phase;
mod producer;
mod schedule;
mod tally;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

pub use consumer::{Consumer, Fetcher, Offsets, Records};
pub use histogram::Histogram;
pub use phase::{Counts, Phase};
pub use producer::{Producer, Sender};
pub use schedule::{DUE_BYTES, Schedule, read_due, write_due};
pub use tally::{Amount, Tally};

/// Runs a loop whose connection blocks the thread, and so needs no executor.
///
/// # Panics
/// If `future` yields.
pub fn run_blocking<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("a blocking connection does not yield"),
    }
}
