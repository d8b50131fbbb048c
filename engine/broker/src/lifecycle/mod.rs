//! Startup and shutdown of a broker, and the opening of its logs.

pub(crate) mod log_dirs;
pub(crate) mod open_logs;
pub(crate) mod retry_offline;
pub(crate) mod start;
pub(crate) mod stop;
