//! One partition as clients see it: its log, its watermarks, the requests that wait, its syncs.
//!
//! Each kind of event has its own file: a change of leadership (`role`), an append (`append`), a
//! sync (`sync`), a read (`read`; `near` sends readers to a closer replica), replication (`supply`
//! at the leader, `replica` at a follower), the passing of time (`sweep`), a deletion by an
//! operator (`trim`), damage (`scrub`), records that the disk lost (`hole`).
//!
//! The partition's lock is held for steps on the page cache only, never across an await.

mod append;
mod append_sizes;
mod delayed_fetch;
mod delete_records;
mod error;
mod follower;
mod leader;
mod lost_range;
mod offsets;
mod partition;
mod read;
mod read_replica;
mod ready_set;
mod retention;
mod role;
mod scrub;
mod sync;
mod tail;
#[cfg(test)]
mod tests;

pub use append::{Ack, Acks, Appended};
pub use delayed_fetch::{Waiter, Woken};
pub use error::{AckError, OffsetError, ProduceError};
pub use follower::ReplicaNews;
pub use offsets::Offsets;
pub use partition::{Partition, PartitionConfig, Status};
pub use read::{EpochFence, Fetching, FoundTime, Isolation, Lookup, Parked, ReadBudget, Readable};
pub use ready_set::{Bell, PartitionKey, Rung};
pub use role::{InSyncWish, WishAnswer};
pub use scrub::Unrecorded;
pub use tail::{TailBatch, TailBudget};
