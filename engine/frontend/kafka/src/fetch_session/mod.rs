//! Incremental fetch sessions (KIP-227), which cache a consumer's partitions between fetches.
//!
//! Pure: no clock, no lock. `cache` holds all of a broker's sessions; `state` is a single session.

mod cache;
mod state;

pub(crate) use cache::{FetchContext, SessionCache, SessionError};
pub(crate) use state::{FetchParams, Key, SentOffsets};
