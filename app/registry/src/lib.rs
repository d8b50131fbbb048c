//! The schema registry: Confluent's REST API over the compacted topic `_schemas` (ADR 58).
//!
//! ```text
//!  HTTP listener ---+                    +-- api: decides from the state; no I/O
//!                   +--> Registry ---> service
//!  Kafka listener --+     (a queue)      +-- topic: reads into the state, and appends at the offset read
//! ```
//! Every broker reads the topic up to its end before it responds. A change is appended only if the
//! log still ends there, so the topic never has a record that lost a race.

#![forbid(unsafe_code)]

mod api;
mod error;
mod mirrors;
mod record;
mod registry;
mod rights;
mod service;
mod state;
mod topic;

pub use error::error_body;
pub use registry::{Changes, Registry, Request, Response, Snapshot};
