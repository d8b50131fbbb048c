//! The local replicas: their logs, jobs, indexes and replication.

pub(crate) mod jobs;
pub(crate) mod key_index;
pub(crate) mod leadership;
pub(crate) mod logs;
pub(crate) mod replication;
