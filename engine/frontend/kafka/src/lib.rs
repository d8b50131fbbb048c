//! The Kafka front end: connections, request handlers and the group coordinator.
//!
//! `connection` reads requests, `dispatch` decodes them and calls a handler in `handlers/`, and
//! `error_code` maps the errors of the core to Kafka's error codes.

mod buffers;
mod connection;
mod context;
mod dispatch;
mod error_code;
mod forward;
mod frontend;
mod groups;
mod handlers;
mod hints;
mod postponed;
mod scratch;
mod session;

pub use frontend::KafkaFrontend;
