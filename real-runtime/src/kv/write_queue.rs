//! Applies the index store's writes on a thread of their own, in order.
//!
//! A write costs several microseconds per entry, may wait for a flush, and the first one creates the
//! store with nine fsyncs. None of this may hold up a core.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use highwater_runtime::{KvError, KvOp};

use super::Store;
use crate::blocking::Blocking;

/// Batches that arrive within this time share one write and one wake-up. Reads do not wait for it.
const LINGER: Duration = Duration::from_millis(20);

/// The queued writes of one store. Dropping the queue applies them.
pub(super) struct WriteQueue {
    shared: Arc<Shared>,
    thread: Blocking,
}

struct Shared {
    queued: Mutex<Vec<KvOp>>,
    /// Locked while operations are taken from `queued` and applied, which keeps them in order.
    /// `None` once the queue is dropped: a job that runs later must not keep the store open.
    store: Mutex<Option<Arc<Store>>>,
    /// The first error that has not been reported yet.
    error: Mutex<Option<KvError>>,
}

impl WriteQueue {
    pub(super) fn new(store: &Arc<Store>) -> Self {
        let shared = Shared {
            queued: Mutex::default(),
            store: Mutex::new(Some(Arc::clone(store))),
            error: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            thread: Blocking::named("kv", 1),
        }
    }

    /// Queues `batch`. It is applied atomically, possibly together with other batches.
    pub(super) fn push(&self, batch: &[KvOp]) {
        let mut queued = lock(&self.shared.queued);
        let has_job = !queued.is_empty();
        queued.extend_from_slice(batch);
        drop(queued);
        if !has_job {
            let shared = Arc::clone(&self.shared);
            drop(self.thread.run(move || {
                std::thread::sleep(LINGER);
                shared.apply();
            }));
        }
    }

    /// Returns once all earlier batches have been applied or have failed.
    pub(super) fn drain(&self) {
        self.shared.apply();
    }

    /// Returns the error of a batch that has failed since the previous call.
    pub(super) fn take_error(&self) -> Result<(), KvError> {
        lock(&self.shared.error).take().map_or(Ok(()), Err)
    }
}

impl Drop for WriteQueue {
    fn drop(&mut self) {
        self.drain();
        lock(&self.shared.store).take();
    }
}

impl Shared {
    fn apply(&self) {
        let store = lock(&self.store);
        let batch = std::mem::take(&mut *lock(&self.queued));
        if let Some(store) = store.as_ref().filter(|_| !batch.is_empty())
            && let Err(error) = store.write(&batch)
        {
            lock(&self.error).get_or_insert(error);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
