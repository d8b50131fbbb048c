//! This broker as a cluster member: bootstrap, registration, heartbeats and the leadership lease.

pub(crate) mod bootstrap;
pub(crate) mod lease;
pub(crate) mod registration;
