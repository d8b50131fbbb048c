//! The request handlers, one file for each family of requests. Handlers answer requests; they do
//! not decide what a log or a group may do.

pub(crate) mod authorized;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod producers;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod replicas;
pub(crate) mod topics;
pub(crate) mod versions;
