//! Partition replication between brokers: the replica fetchers on followers, and the handling of
//! their fetches on leaders.

pub(crate) mod compression;
mod copy_slots;
pub(crate) mod fetcher;
pub(crate) mod follower_fetch;
mod positions;
mod shared_blocks;
mod throttle;
