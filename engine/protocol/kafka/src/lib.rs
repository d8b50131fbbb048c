//! Kafka's wire protocol, and the one between nodes (`peer`).
//!
//! Nothing here waits. Memory stays within a small multiple of what was sent or, for compressed
//! batches, of `inflated.batch.bytes.max`.

pub mod batch;
pub mod message;
#[cfg(test)]
#[path = "../../testing.rs"]
mod testing;
