//! A raw, pipelined load generator for any Kafka-compatible or MQTT broker.
//!
//! The generator sends pre-encoded batches and parses as little of each response as possible, so
//! the broker is the bottleneck even on a small machine. It also reads the broker's CPU time from
//! `/proc`: on a shared machine, CPU seconds per GB are more meaningful than MB/s.

pub mod acls;
pub mod batch;
pub mod client;
pub mod cluster;
pub mod codec;
pub mod compaction;
pub mod e2e;
pub mod error;
pub mod fetch;
pub mod idempotence;
pub mod logs;
pub mod mqtt;
pub mod payload;
pub mod produce;
pub mod read_back;
pub mod report;
pub mod start;
pub mod tail;
pub mod throughput;
pub mod transport;
pub mod txn;
pub mod usage;
pub mod window;
pub mod wire;

pub use error::LoadError;
