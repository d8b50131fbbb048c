//! The metrics of a broker: their catalog, and how a scrape reads the engine.
//!
//! Counters are kept where their events happen ([`highwater_runtime::metrics`]). Gauges are computed
//! by the scrape. A value that describes the cluster comes from one broker only (the leader, the
//! coordinator or the controller), so sums over brokers are correct.

mod catalog;
mod clients;
mod cluster;
mod collector;
mod coordinators;
mod links;
mod memory;
mod scrape;
mod topics;
mod traffic;

use std::pin::Pin;

pub use catalog::{FAMILIES, Family, Kind, Metric};
pub use highwater_runtime::metrics::{BUCKET_BOUNDS_US, Distribution};
pub(crate) use memory::memory_report;
pub use scrape::{Scrape, Series, Value};
pub(crate) use topics::TopicAppends;
pub use traffic::{ProtocolTraffic, Traffic};

/// The source of a broker's metrics.
pub trait Metrics {
    /// The current values. Only group lag needs other brokers, and takes at most a second if one of
    /// them does not respond.
    fn scrape(&self) -> Pin<Box<dyn Future<Output = Scrape> + '_>>;
}
