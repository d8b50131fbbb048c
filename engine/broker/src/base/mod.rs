//! What all services share.

pub(crate) mod catalog;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod counters;
pub(crate) mod frontend;
pub(crate) mod known_readers;
pub(crate) mod limits;
pub(crate) mod peer;
pub(crate) mod peer_clocks;
pub(crate) mod read_cache;
pub(crate) mod record_cache;
pub(crate) mod usage;
