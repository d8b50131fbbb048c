//! Tests of the simulated devices.

mod disk;
mod faults;
mod kv;
mod links;
mod names;
mod objects;
mod runtime;

use std::future::Future;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Returns the output of a future that is immediately ready.
fn now<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("a disk without latency waited"),
    }
}
