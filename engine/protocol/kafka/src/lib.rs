//! The Kafka wire protocol, and the inter-broker protocol (`peer`).
//!
//! This crate never blocks or awaits. Memory use stays within a small multiple of the input size
//! or, for compressed batches, of `inflated.batch.bytes.max`.

pub mod message;
#[cfg(test)]
#[path = "../../testing.rs"]
mod testing;

pub use highwater_batch as batch;
