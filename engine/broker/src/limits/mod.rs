//! Limits on what clients can consume: connections, partitions, disk space, memory and log events.

mod capacity;
pub(crate) mod connections;
pub(crate) mod disk_space;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
