//! The engine's runtime abstraction: clocks, randomness, tasks, network, disk and index store.
//!
//! The engine holds handles ([`Runtime`], [`Disk`], [`File`], [`Net`], [`Kv`]) to object-safe traits,
//! so it is compiled once for all their implementations: `real-runtime` (tokio, files, RocksDB),
//! `sim` (madsim and modelled devices), and a small one for unit tests. A contract suite in `tests/`
//! checks the first and the last; the last two share the modelled devices.
//!
//! Threading: a broker runs on several cores, each with its own single-threaded executor. Tasks are
//! not `Send` and stay on the core that spawned them; all state they share is `Send + Sync`.

#![forbid(unsafe_code)]

mod address_cache;
mod backoff;
mod disk;
mod handle;
pub mod interval;
mod kv;
mod limit_monitor;
mod limits;
mod lock;
pub mod log;
mod lru_cache;
mod memory;
pub mod metrics;
mod net;
mod objects;
mod observation;
mod once_signal;
mod peer_certificate;
mod read_buffer;
mod runtime;
mod socket;
pub mod task;
mod volume;

pub use address_cache::{AddressCache, LookupPlan, Resolved};
pub use backoff::Backoff;
pub use disk::{
    BLOCK_BYTES, DirEntry, DirectFile, DirectFileBackend, Disk, DiskBackend, DiskError,
    DiskErrorKind, DiskFuture, File, FileBackend, block_buffer,
};
pub use kv::{Kv, KvBackend, KvError, KvOp};
pub use limit_monitor::LimitMonitor;
pub use limits::{ProcessLimit, ResourceLimits};
pub use lock::Lock;
pub use log::{LogEvent, LogLimiter};
pub use lru_cache::LruCache;
pub use memory::{BatchPermit, Buffer, BufferPool, Charge, Gauge, MemoryAccount, Table};
pub use net::{Listener, ListenerBackend, Net, NetBackend, NetError, NetFuture};
pub use objects::{
    ObjectError, ObjectErrorKind, ObjectFuture, Objects, ObjectsBackend, ObjectsConfig,
};
pub use observation::{AlterIsrStep, DispatcherMember, DispatcherState, MqttStep, Observation};
pub use once_signal::OnceSignal;
pub use peer_certificate::{CertificateId, ChainIds, PeerCertificate};
pub use read_buffer::{ReadAhead, ReadBuffer};
pub use runtime::{Pool, Runtime, RuntimeBackend};
pub use socket::{Reader, ReaderBackend, Received, Writer, WriterBackend};
pub use volume::{Volume, WriteClass};
