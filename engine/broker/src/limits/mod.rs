//! Limits on what clients can consume: connections, memory and log events.

pub(crate) mod connections;
pub(crate) mod log_limiter;
pub(crate) mod request_memory;
pub(crate) mod response_memory;
