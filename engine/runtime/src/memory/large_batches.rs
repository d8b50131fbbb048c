//! Admits the work that copies a large batch: whoever does that takes the memory from the account first.
//!
//! The other limits assume that one item is small beside `memory.limit`. A batch can be an eighth of it,
//! and Produce, Fetch, the packer and readers of packed segments each need one or more copies.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use highwater_types::{Knob, MemoryClass, MemoryKind, Principal};

use super::{Gauge, MemoryAccount};
use crate::task::Semaphore;
use crate::{Lock, Runtime};

/// A batch up to this size needs no permit. Kafka's producers send up to 1 MiB by default.
const SMALL_BYTES_MAX: Knob<usize> = Knob::new("memory.small.batch.bytes", 2 << 20);

/// How often the first waiter checks for room. Buffers are freed without a notification.
const POLL: Duration = Duration::from_millis(2);

/// How long the first waiter waits for buffers alone. Their clients may be slow, and have their own limits.
const BUFFERS_WAIT: Duration = Duration::from_secs(1);

/// Those who wait for a permit.
pub(super) struct Queue {
    /// Its holder is the first.
    turn: Semaphore,
    /// The length of the queue.
    len: AtomicUsize,
    /// Makes a check and its charge one step.
    admission: Lock<()>,
}

/// Memory for the copies of one batch, until this is dropped. The default is empty.
///
/// Its holder must wait neither for another permit nor for a client.
#[derive(Debug, Default)]
pub struct BatchPermit(Option<Gauge>);

/// A place in the queue.
struct Waiter<'a>(&'a AtomicUsize);

impl MemoryAccount {
    /// Whether a batch of `len` bytes needs a permit.
    #[inline]
    #[must_use]
    pub fn is_large_batch(len: usize) -> bool {
        len > SMALL_BYTES_MAX.get()
    }

    /// A permit for `copies` copies of a batch of `len` bytes, unless that needs [`Self::admit_batch`].
    #[inline]
    #[must_use]
    pub fn try_admit_batch(&self, len: usize, copies: usize) -> Option<BatchPermit> {
        if !Self::is_large_batch(len) {
            return Some(BatchPermit::default());
        }
        let is_first = self.0.large_batches.len.load(Relaxed) == 0;
        is_first.then(|| self.charge_batch(len * copies, false))?
    }

    /// Like [`Self::try_admit_batch`], for one copy of a large batch that was just loaded. It passes the
    /// queue, in which the next load would evict that batch.
    #[must_use]
    pub fn try_admit_loaded_batch(&self, len: usize) -> Option<BatchPermit> {
        self.charge_batch(len, false)
    }

    /// Waits for such a permit. Users take turns; `None` is the broker itself. Cancel safe.
    pub async fn admit_batch(
        &self,
        runtime: &Runtime,
        principal: Option<&Principal>,
        len: usize,
        copies: usize,
    ) -> BatchPermit {
        if let Some(permit) = self.try_admit_batch(len, copies) {
            return permit;
        }
        runtime.mark("memory.large-batch-waits");
        let queue = &self.0.large_batches;
        queue.len.fetch_add(1, Relaxed);
        let _waiter = Waiter(&queue.len);
        let _turn = match principal {
            Some(principal) => queue.turn.acquire_for(principal).await,
            None => queue.turn.acquire().await,
        };
        let overdue_at = runtime.mono() + BUFFERS_WAIT;
        loop {
            if let Some(permit) = self.charge_batch(len * copies, runtime.mono() >= overdue_at) {
                return permit;
            }
            runtime.sleep(POLL).await;
        }
    }

    #[cold]
    fn charge_batch(&self, bytes: usize, is_overdue: bool) -> Option<BatchPermit> {
        let _admission = self.0.large_batches.admission.lock();
        let (used, limit) = (self.memory_use(), self.budget().limit);
        let held = self.used(MemoryKind::LargeBatches);
        let all = used.state + used.buffers + held + self.class_used(MemoryClass::Caches);
        // Work of any size must be able to run, so it may run alone.
        let is_alone = held == 0 && (is_overdue || used.buffers <= limit / 16);
        (all + bytes <= limit - limit / 4 || is_alone).then(|| {
            let gauge = self.gauge(MemoryKind::LargeBatches);
            gauge.set(bytes);
            BatchPermit(Some(gauge))
        })
    }
}

impl BatchPermit {
    /// Whether it stands for no memory.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

impl Default for Queue {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            len: AtomicUsize::new(0),
            admission: Lock::default(),
        }
    }
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} waiters", self.len)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::MemoryBudget;

    use super::*;

    const MIB: usize = 1 << 20;

    fn account() -> MemoryAccount {
        MemoryAccount::new(MemoryBudget::new(128 * MIB))
    }

    #[test]
    fn large_batches_share_three_quarters_of_the_limit_and_small_ones_never_wait() {
        let account = account();
        let permits = Vec::from_iter(std::iter::from_fn(|| account.try_admit_batch(10 * MIB, 3)));
        assert_eq!(permits.len(), 3);
        assert!(account.try_admit_batch(SMALL_BYTES_MAX.get(), 3).is_some());
        drop(permits);
        assert_eq!(account.used(MemoryKind::LargeBatches), 0);
    }

    #[test]
    fn a_batch_that_never_fits_runs_alone() {
        let account = account();
        let permit = account.try_admit_batch(100 * MIB, 3);
        assert!(permit.is_some());
        assert!(account.charge_batch(3 * MIB, true).is_none());
    }

    #[test]
    fn unread_responses_delay_a_batch_only_until_it_is_overdue() {
        let account = account();
        let responses = account.gauge(MemoryKind::FetchResponses);
        responses.set(60 * MIB);
        assert!(account.try_admit_batch(20 * MIB, 3).is_none());
        assert!(account.charge_batch(60 * MIB, true).is_some());
    }

    #[test]
    fn a_permit_lowers_no_limit_at_which_connections_are_closed() {
        let account = account();
        let limit = account.buffer_limit(MemoryKind::FetchResponses);
        let _permit = account.try_admit_batch(20 * MIB, 3);
        assert_eq!(account.buffer_limit(MemoryKind::FetchResponses), limit);
    }
}
