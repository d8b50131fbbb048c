//! The keyed workload: transactions, `read_committed` consumers and compacted topics.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;
pub(crate) mod scenario;
pub mod story;
