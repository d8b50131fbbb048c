//! Startup and shutdown of a broker.

pub(crate) mod start;
pub(crate) mod start_error;
mod stop;
