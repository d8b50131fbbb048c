//! A pool of decompression contexts. Creating one costs more than decompressing a batch.

use highwater_protocol_kafka::batch::Scratch;
use highwater_runtime::Lock;

/// Maximum number of free contexts in the pool. A new one is created when none is free.
const KEPT_MAX: usize = 8;

/// A broker's pool of decompression contexts.
#[derive(Default)]
pub(crate) struct ScratchPool {
    free: Lock<Vec<Scratch>>,
}

impl ScratchPool {
    /// Takes a context from the pool, or creates one.
    pub(crate) fn take(&self) -> Scratch {
        self.free.lock().pop().unwrap_or_default()
    }

    /// Returns a context to the pool.
    pub(crate) fn put(&self, mut scratch: Scratch) {
        scratch.shrink();
        let mut free = self.free.lock();
        if free.len() < KEPT_MAX {
            free.push(scratch);
        }
    }
}
