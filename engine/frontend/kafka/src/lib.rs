//! The Kafka front end: connections, request handlers and the group and transaction coordinators.
//!
//! `connection` reads requests after a login in `sasl`, `dispatch` decodes them and applies their
//! definition in `api/`, which names a handler in `handlers/`, and
//! `error_code` maps the errors of the core to Kafka's error codes.

#![forbid(unsafe_code)]

mod admin;
mod api;
mod audit;
mod authorization;
mod client;
mod connection;
mod connection_memory;
mod context;
mod deadline;
mod dispatch;
mod error_code;
mod eviction;
mod fetch_session;
mod forward;
mod frontend;
mod groups;
mod handlers;
mod input;
mod large_requests;
mod leader_hints;
mod metrics;
pub mod peer;
mod producer_ids;
mod response_stream;
mod sasl;
mod scratch;
mod sequence_gaps;
mod share;
mod throttles;
mod transactions;
mod unsupported;

pub use admin::UserRequests;
pub use forward::SingleRecord;
pub use frontend::KafkaFrontend;
pub use large_requests::{RequestSpawner, RequestTask};
pub use metrics::{ApiTotals, KafkaCounters, RecordTotals, TransactionTotals};
pub use share::ShareTotals;
