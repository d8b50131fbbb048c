//! Startup and shutdown of a broker.

pub(crate) mod start;
mod stop;
