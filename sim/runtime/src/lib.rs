//! An in-memory disk, index store, network and object store with fault injection.
//!
//! Everything is deterministic: there is no real clock, thread or file, and all randomness comes
//! from ChaCha8 streams seeded by the caller. [`SimDisk`] models a page cache over durable storage,
//! [`SimKv`] an ordered map that keeps a prefix of its unsynced writes in a crash, and [`SimNet`]
//! connections with a bounded window. The simulator drives them with virtual time. [`TestRuntime`]
//! is a minimal [`highwater_runtime::Runtime`] built on them, for the engine's unit tests.

#![forbid(unsafe_code)]

mod control;
mod direct;
mod disk;
mod executor;
mod faults;
mod inode;
mod kv;
mod namespace;
mod net;
mod objects;
mod pipe;
mod ranges;
mod rng;
mod state;
mod test_runtime;
#[cfg(test)]
mod tests;

pub use control::Image;
pub use disk::SimDisk;
pub use faults::{
    CrashPoint, DiskCounts, DiskEvent, DiskOp, DiskUsage, Faults, Latency, Observer,
    PendingFailures, Tear,
};
pub use kv::SimKv;
pub use net::{Delivery, Framing, InFlightMessage, Interceptor, NetFaults, SimNet, VirtualClock};
pub use objects::{ObjectCounts, ObjectFaults, SimObjects};
pub use rng::{SimRng, StreamSeeds, between, chance, reseed_streams, stream, with_stream_seeds};
pub use test_runtime::TestRuntime;
