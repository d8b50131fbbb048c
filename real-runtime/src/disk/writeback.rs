//! Writes appended data to the device early and evenly, so that an fsync finds little to write.
//!
//! The device queue is kept short. To allocate blocks, ext4 may read a block bitmap while it holds a
//! lock that appends to the same file need. Behind 32 MiB of queued writes, that read stalls a core
//! for 20 ms.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::descriptor::Descriptor;
use crate::blocking::Blocking;

/// Writeback starts for each completed range of this size. A multiple of the largest page cache
/// folio: an append never touches a page under writeback, which could block.
const RANGE_BYTES: u64 = 4 * 1024 * 1024;

/// One range is in flight, and one more for this many that wait. A device that needs a deeper queue
/// to keep up thus gets it.
const WAITING_PER_SLOT: usize = 4;

/// A range of a file. A file that nothing else uses any more needs no writeback.
type Write = (Weak<Descriptor>, Range<u64>);

/// The writeback thread of one data directory. It makes nothing durable.
pub(super) struct Writeback {
    thread: Blocking,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The number of ranges that have not been submitted.
    waiting: AtomicUsize,
    /// The submitted ranges that are not known to be written, oldest first. Only the thread uses it.
    in_flight: Mutex<VecDeque<Write>>,
}

impl Writeback {
    /// Creates the queue. No thread is spawned yet.
    pub(super) fn new() -> Self {
        Self {
            thread: Blocking::named("wb", 1),
            shared: Arc::default(),
        }
    }

    /// Queues the ranges of `file` that the append of `appended` has completed.
    pub(super) fn on_append(&self, file: &Arc<Descriptor>, appended: Range<u64>) {
        let [start, end] = [appended.start, appended.end].map(|at| at - at % RANGE_BYTES);
        if start < end {
            let (shared, write) = (Arc::clone(&self.shared), (Arc::downgrade(file), start..end));
            shared.waiting.fetch_add(1, Ordering::Relaxed);
            drop(self.thread.run(move || shared.submit(write)));
        }
    }
}

impl Shared {
    fn submit(&self, write: Write) {
        let mut in_flight = (self.in_flight.lock()).unwrap_or_else(PoisonError::into_inner);
        while in_flight.len() > self.waiting.load(Ordering::Relaxed) / WAITING_PER_SLOT
            && let Some((file, range)) = in_flight.pop_front()
        {
            if let Some(file) = file.upgrade() {
                file.await_writeback(range);
            }
        }
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        if let Some(file) = write.0.upgrade() {
            file.start_writeback(write.1.clone());
            in_flight.push_back(write);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::descriptor::DescriptorCache;
    use super::*;

    #[test]
    fn the_ranges_in_flight_grow_only_with_the_backlog() {
        let file = (tempfile::tempfile().expect("a file"), (0, 0));
        let file = Descriptor::new(&DescriptorCache::new(1), file, PathBuf::new(), None);
        let shared = Shared::default();
        let in_flight_after = |waiting| {
            shared.waiting.store(waiting, Ordering::Relaxed);
            shared.submit((Arc::downgrade(&file), 0..RANGE_BYTES));
            shared.in_flight.lock().expect("no panic").len()
        };
        let counts = [1, 3, 3, 12, 12, 12, 12, 4, 1].map(in_flight_after);
        assert_eq!(counts, [1, 1, 1, 2, 3, 4, 4, 2, 1]);
    }
}
