//! Reads and writes the data directories of Apache Kafka.
//!
//! ```text
//! DataDir::open -> PartitionDir::open -> Partition::read -> Reader::next_batch -> Batch::records
//!                                                           Reader::finish     -> Summary
//! ```
//!
//! Reading never modifies a file. Invalid content is a [`Fault`] with a position, after which
//! reading continues; a [`ReadError`] is a problem of the environment. Memory does not depend on
//! the size of a log: a reader holds one batch, and every list has a limit.

#![forbid(unsafe_code)]

mod batch;
mod checkpoint;
mod continuity;
pub mod convert;
mod data_dir;
mod decoder;
mod error;
mod fault;
mod fields;
mod file_name;
mod index;
mod index_check;
pub mod json;
mod legacy;
mod lookup;
pub mod metadata;
pub mod offsets;
mod partition;
pub mod prepared;
mod reader;
mod record;
mod segment_reader;
pub mod share_state;
mod summary;
mod window;
pub mod write;

pub use batch::{Batch, Marker, TimestampType};
pub use continuity::Compaction;
pub use data_dir::{DataDir, PartitionDir};
pub use decoder::UNVERIFIED_BYTES_MAX;
pub use error::ReadError;
pub use fault::{Fault, FaultClass, FaultKind, Faults};
pub use fields::Malformed;
pub use file_name::topic_partition;
pub use partition::{LogEnd, Partition, Segment};
pub use reader::{Reader, Start};
pub use record::{Header, Headers, Record, Records};
pub use summary::{AbortedTransaction, EpochStart, OpenTransaction, Summary, SummaryBuilder};
