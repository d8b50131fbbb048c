//! The metadata, the controller and this broker's membership.

pub(crate) mod controller;
pub(crate) mod controller_client;
pub(crate) mod membership;
pub(crate) mod publisher;
