//! The production runtime: implements the engine's traits with tokio, files, memory maps and
//! RocksDB.
//!
//! [`process`] runs brokers on them: listeners, threads, signals and the startup banner.

pub mod blocking;
mod budget;
pub mod bulk_load;
mod clock;
pub mod disk;
pub mod kv;
pub mod log;
mod lookup;
pub mod net;
mod poll;
pub mod process;
mod rlimit;
pub mod runtime;
pub mod subscriber;
pub mod text;
pub mod time;
pub mod tls;

pub use disk::{OpenError, RealDisk, RealFile};
pub use kv::RealKv;
pub use net::{RealListener, RealNet};
pub use runtime::RealRuntime;
