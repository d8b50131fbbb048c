//! Limits on what clients can consume: disk space and memory.

pub(crate) mod disk_space;
pub(crate) mod evictor;
pub(crate) mod group_writes;
pub(crate) mod link_backlog;
pub(crate) mod memory_pool;
pub(crate) mod ownerless_retained;
pub(crate) mod pending_deletions;
pub(crate) mod producer_usage;
pub(crate) mod rejected_topics;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
pub(crate) mod retention_budget;
