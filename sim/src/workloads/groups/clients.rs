//! The group members, and the clients that commit offsets.

pub(crate) mod commits;
pub(crate) mod consumer_group;
pub(crate) mod group;
pub(crate) mod idle_member;
pub(crate) mod static_members;
