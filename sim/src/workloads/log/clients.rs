//! The producers, consumers and admin clients of the log workload.

pub(crate) mod acks_zero;
pub(crate) mod admin;
pub(crate) mod consumer;
pub(crate) mod delete_records;
pub(crate) mod fence;
pub(crate) mod latency;
pub(crate) mod lookup;
pub(crate) mod min_bytes;
pub(crate) mod producer;
pub(crate) mod recreate;
