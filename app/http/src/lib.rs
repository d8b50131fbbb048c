//! The HTTP listener of a broker: metrics, health checks, the console and its JSON API.
//!
//! ```text
//!  listener thread: connections -> origin checks -> probes, static files
//!                                                -> login, limits -> API thread: handlers, Engine
//!                                                                 -> scrape thread: /metrics
//! ```
//! This crate reaches the engine through [`Engine`] only. The paths are specified in
//! `docs/users/http.md`, and the design is in ADR 26.

#![forbid(unsafe_code)]

mod api;
mod blocking;
mod connections;
mod console;
mod dispatch;
mod engine;
mod error;
#[cfg(debug_assertions)]
pub mod fuzz;
mod headers;
mod lifecycle;
mod metrics;
mod mode;
mod router;
mod server;
mod user;

pub use engine::{Engine, EngineHandle, Engines};
pub use error::ApiError;
pub use lifecycle::{Lifecycle, Phase};
pub use metrics::generate;
pub(crate) use router::AppState;
pub use server::{Handshake, HttpConfig, HttpServer, Stream};
pub(crate) use user::User;
