//! Links to other Kafka clusters (ADR 57). `docs/users/links.md` is the guide.
//!
//! ```text
//!  push   each leader:     log --> idempotent producer --> the other cluster
//!  pull   each leader:     log <-- fetch, read_committed <-- the other cluster
//!         the controller:  topics, settings, group offsets, promotion (`mirror`)
//! ```
//! The metadata stores the definitions and the progress. [`Links`] starts the tasks of each link on
//! this broker, and they share a `LinkContext`.

#![forbid(unsafe_code)]

mod change_log;
mod context;
mod down;
mod lag;
mod links;
mod mirror;
pub mod peer;
mod pull;
mod push;
mod remote;
mod requests;
mod sites;
mod status;
mod uncopied;

pub use highwater_kafka_client::{Dialer, TokenError};
pub use links::Links;
pub use sites::Sites;
pub use uncopied::{Uncopied, missed_offsets};
