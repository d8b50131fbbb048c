//! The metrics of a broker.

mod traffic;

pub use traffic::{ProtocolTraffic, Traffic};
