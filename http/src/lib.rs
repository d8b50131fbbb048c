//! The HTTP listener of a broker: metrics, health checks, the console and its JSON API.
//!
//! This crate reaches the engine through trait objects only ([`Engine`]), so the generic engine is
//! not compiled again here. The paths are specified in `docs/http.md`.

mod engine;
mod error;

pub use engine::{Engine, EngineHandle};
pub use error::ApiError;
