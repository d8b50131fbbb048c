//! The group members, and the standalone consumer.

pub(crate) mod consumer_group;
pub(crate) mod group_client;
pub(crate) mod stable_group;
pub(crate) mod standalone;
