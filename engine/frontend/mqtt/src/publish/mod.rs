//! Appends the messages that clients publish.

pub(crate) mod exactly_once;
mod fair_writer;
mod publisher;

pub(crate) use publisher::{Blocked, Publisher, RecordEncoder, Retaining, quota_len};
