//! The production runtime: implements the engine's traits with tokio, files, memory maps and
//! RocksDB. RocksDB is the default feature `rocksdb`.

pub mod allocator;
pub mod blocking;
mod budget;
mod clock;
pub mod disk;
pub mod heap;
#[cfg(feature = "rocksdb")]
pub mod kv;
pub mod lookup;
pub mod net;
mod objects;
pub mod os;
mod poll;
pub mod resources;
pub mod runtime;
pub mod text;
pub mod time;
pub mod tls;

pub use disk::{OpenError, RealDisk, RealFile};
#[cfg(feature = "rocksdb")]
pub use kv::RealKv;
pub use net::{RealListener, RealNet, connect_external};
pub use poll::LongestPolls;
pub use runtime::RealRuntime;
