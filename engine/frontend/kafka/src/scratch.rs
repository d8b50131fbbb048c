//! Reusable decompression contexts: making one costs more than unpacking a batch.

use std::sync::Mutex;

use highwater_protocol_kafka::batch::Scratch;

/// How many free contexts are kept. A new one is made when none is free.
const KEPT_MAX: usize = 8;

/// The contexts of a broker.
#[derive(Default)]
pub(crate) struct ScratchPool {
    free: Mutex<Vec<Scratch>>,
}

impl ScratchPool {
    /// A context, new or used.
    pub(crate) fn take(&self) -> Scratch {
        self.free
            .lock()
            .expect("no panic holds this lock")
            .pop()
            .unwrap_or_default()
    }

    /// Gives a context back.
    pub(crate) fn put(&self, scratch: Scratch) {
        let mut free = self.free.lock().expect("no panic holds this lock");
        if free.len() < KEPT_MAX {
            free.push(scratch);
        }
    }
}
