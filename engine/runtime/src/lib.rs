//! The engine's runtime abstraction: clocks, randomness, tasks, network, disk and index store.
//!
//! One trait, [`Runtime`], is passed as a type parameter through the whole engine. It has three
//! implementations: `real-runtime` (tokio, files, RocksDB), `sim` (madsim and modelled devices),
//! and a small one for unit tests in `sim/disk`. A contract suite in `tests/` checks the first and
//! the last; the last two share the modelled disk.
//!
//! Threading: a broker runs on several cores, each with its own single-threaded executor. Tasks are
//! not `Send` and stay on the core that spawned them; all state they share is `Send + Sync`.

mod bundle;
mod disk;
mod kv;
mod limits;
pub mod log;
pub mod metrics;
mod net;
pub mod task;

pub use bundle::{Pool, Runtime};
pub use disk::{DirEntry, Disk, DiskError, DiskErrorKind, File};
pub use kv::{Kv, KvError, KvOp};
pub use limits::{ProcessLimit, ResourceLimits};
pub use log::{LogEvent, LogLimiter};
pub use net::{Listener, Net, NetError, Reader, Writer};
