//! A partition replica: its log, watermarks, delayed requests and syncs. Kafka: `Partition`.
//!
//! [`Partition`] lists its methods by task. To follow a record, read these modules in order:
//!
//! 1. `append` writes a batch to the log and adds a delayed produce (`delayed_produce`).
//! 2. `sync` and `group_commit` make it durable.
//! 3. `leader` sends it to the followers, and `follower` appends it there.
//! 4. `high_watermark` commits it, and completes the delayed produces and fetches.
//! 5. `reader` serves it to consumers.
//!
//! To follow a leader change, read `role`, then `truncation`, then `isr`.
//!
//! All mutable state is in `ReplicaState`, behind one lock. The lock is held only for operations on
//! the page cache, never across an await.

#![forbid(unsafe_code)]

/// Logs at `$level` with the topic, partition and leader epoch of a `ReplicaState` as fields.
macro_rules! log_replica {
    ($level:ident, $state:expr, $($message:tt)+) => {
        highwater_runtime::$level!(
            $state.runtime,
            topic = %$state.name().topic,
            partition = $state.name().partition,
            epoch = $state.epoch.0,
            $($message)+
        )
    };
}

mod append;
mod append_sizes;
mod bounded_read;
mod cleaner;
mod cleaning_job;
mod compaction;
mod data_loss;
mod delayed_fetch;
mod delayed_produce;
mod delete_records;
mod disk_failure;
mod durability;
mod error;
mod follower;
mod followers;
mod group_commit;
mod high_watermark;
mod isr;
mod leader;
mod leader_transfer;
mod lifecycle;
mod lost_ranges;
mod metrics;
mod mirror;
mod offsets;
mod packing;
mod packing_pressure;
mod partition;
mod producer_transfer;
mod read;
mod read_replica;
mod reader;
mod ready_set;
mod replica_state;
mod restart;
mod retention;
mod role;
mod scrub;
mod segment_handle;
mod suspect_segments;
mod sync;
mod sync_state;
mod tail;
#[cfg(test)]
mod tests;
mod tier;
mod timestamps;
mod transactions;
mod truncation;
mod verification;
mod write_buffers;

pub use append::{Ack, Acks, Appended, AppendedBatches};
pub use cleaner::{CleaningHold, PassReport, SegmentTotals};
pub use compaction::CleaningPause;
pub use data_loss::DataLoss;
pub use delayed_fetch::{DelayedFetch, Parked, Woken};
pub use error::{AckError, OffsetError, ProduceError};
pub use group_commit::GroupCommit;
pub use isr::AlterIsrOutcome;
pub use lifecycle::Status;
pub use metrics::{
    AppendCounts, FollowerLag, LeaderSample, PartitionCounters, RecordCounts, ReplicaSample,
};
pub use offsets::Offsets;
pub use packing::{PackedSizes, batch_codec, batch_codec_of, segment_compression};
pub use packing_pressure::{PackerSignal, Pressure};
pub use partition::{Partition, PartitionConfig};
pub use read::{
    EncodedOptions, EpochFence, Isolation, Lookup, PageCacheLoad, ReadBudget, Readable,
};
pub use reader::{Reader, Watermarks};
pub use ready_set::{Notified, ReadySet};
pub use role::Membership;
pub use scrub::UnreportedSegments;
pub use segment_handle::SegmentHandle;
pub use tail::TailMemory;
pub use timestamps::FoundTime;
pub use transactions::{Verification, marker_batch};
