//! Forwarding of Kafka requests to other brokers.
//!
//! `controller` forwards the requests that only the controller can handle. `produce` forwards
//! Produce requests to partition leaders when `forward_writes` is enabled; `order` and `queue` keep
//! their batches in order on the sending and the receiving broker. `single` produces the records of
//! the console, and `http` handles its administrative requests.

mod controller;
pub(crate) mod http;
mod order;
mod produce;
mod queue;
mod single;

use std::sync::Arc;

use highwater_runtime::task::Notify;
use highwater_runtime::{LimitMonitor, Lock, Table};
use highwater_types::MemoryKind;

use order::ForwardOrder;
use queue::Queue;
pub use single::SingleRecord;

/// The state of forwarded Produce requests, in both directions.
pub(crate) struct Forwarding {
    /// Bytes of in-flight forwarded Produce requests.
    forwarded: Table,
    /// Notified when such a request has released its bytes.
    released: Arc<Notify>,
    /// Keeps forwarded batches in order.
    lines: Arc<Lock<ForwardOrder>>,
    /// Produce requests forwarded by other nodes that are being appended here.
    queue: Queue,
}

impl Forwarding {
    pub(crate) fn new(monitor: &LimitMonitor) -> Self {
        Self {
            forwarded: Table::new(MemoryKind::Forwarded, monitor),
            released: Arc::default(),
            lines: Arc::default(),
            queue: Queue::default(),
        }
    }
}
