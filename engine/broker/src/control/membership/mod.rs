//! This broker as a cluster member: bootstrap, quorum membership, registration and heartbeats.

pub(crate) mod bootstrap;
pub(crate) mod conflicts;
mod quorum_member;
pub(crate) mod registration;
