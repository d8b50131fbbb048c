//! Counts of the resources that a broker holds for clients and other brokers. They grow with the
//! number of those, never with time.

/// Counts of the resources held for clients and other brokers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Connected clients.
    pub connections: usize,
    /// Delayed fetches and delayed produces, over all partitions.
    pub requests: usize,
    /// Tasks that wait for a metadata change, or for the outcome of one.
    pub metadata_waiters: usize,
}
