//! Partition replication between brokers: the replica fetcher on followers, and follower fetch
//! handling and ISR changes (shrink and expand) on leaders.

pub(crate) mod alter_isr;
mod compression;
pub(crate) mod fetcher;
pub(crate) mod follower_fetch;
pub(crate) mod throttle;
