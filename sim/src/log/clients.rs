//! The producers, consumers and admin clients of the log workload.

pub(crate) mod acks_zero;
pub(crate) mod admin;
pub(crate) mod consumer;
pub(crate) mod delete_records;
pub(crate) mod fence;
pub(crate) mod latency;
pub(crate) mod lookup;
pub(crate) mod min_bytes;
pub(crate) mod operator;
pub(crate) mod probe;
pub(crate) mod producer;
pub(crate) mod reassignment;
pub(crate) mod recreate;
pub(crate) mod repeater;
pub(crate) mod rules;
pub(crate) mod session;
