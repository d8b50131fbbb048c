//! Delayed fetches (long polls). A Fetch request has one, registered with every partition that it
//! reads and woken when the high watermark advances. Kafka: the fetch purgatory. Only consumers wait
//! here; a follower's fetch waits on a [`ReadySet`](crate::ReadySet).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use highwater_runtime::Lock;
use highwater_types::Offset;

use crate::{Isolation, Partition};

/// Counts the bytes that become readable for a parked Fetch request. Wakes the request when there
/// are enough, or when another event requires a response. Kafka: `DelayedFetch`.
#[derive(Debug)]
pub struct DelayedFetch {
    bytes_needed: u64,
    bytes_gained: AtomicU64,
    woken: AtomicBool,
    waker: Lock<Option<Waker>>,
}

impl DelayedFetch {
    /// Creates a delayed fetch that wakes once `bytes_needed` more bytes are readable.
    #[must_use]
    pub fn new(bytes_needed: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes_needed,
            bytes_gained: AtomicU64::new(0),
            woken: AtomicBool::new(false),
            waker: Lock::new(None),
        })
    }

    /// Records that `bytes` more bytes are readable.
    pub fn add_bytes(&self, bytes: u64) {
        let before = self.bytes_gained.fetch_add(bytes, Ordering::AcqRel);
        if before.saturating_add(bytes) >= self.bytes_needed {
            self.wake();
        }
    }

    /// Wakes the request unconditionally, for example after an error, a leader change or a topic
    /// deletion.
    pub fn wake(&self) {
        self.woken.store(true, Ordering::Release);
        let waker = self.waker.lock().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns a future that completes once the request has been woken, and stays ready.
    #[must_use]
    pub fn woken(self: &Arc<Self>) -> Woken {
        Woken {
            waiter: Arc::clone(self),
        }
    }
}

/// The future returned by [`DelayedFetch::woken`].
#[derive(Debug)]
pub struct Woken {
    waiter: Arc<DelayedFetch>,
}

impl Future for Woken {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let waiter = &self.waiter;
        let mut slot = waiter.waker.lock();
        // Checked under the lock, so a concurrent wake either finds this waker or has already set
        // the flag.
        if waiter.woken.load(Ordering::Acquire) {
            return Poll::Ready(());
        }
        *slot = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Delayed fetches.
impl Partition {
    /// Parks `waiter` on this partition until more bytes are readable. Wakes it immediately if the
    /// partition was deleted, or if [`Isolation::limit`] is no longer `seen`, its value during the
    /// caller's last read. Dropping the returned guard unregisters it. Kafka:
    /// `tryCompleteElseWatch`.
    pub fn park(
        self: &Arc<Self>,
        waiter: &Arc<DelayedFetch>,
        isolation: Isolation,
        seen: Offset,
    ) -> Parked {
        let mut state = self.lock();
        // An offline partition keeps its delayed fetches parked and wakes them when it recovers.
        if state.lifecycle.is_deleted() || isolation.limit(&state.offsets) != seen {
            waiter.wake();
        }
        let id = state.delayed_fetches.park(waiter, isolation);
        Parked {
            partition: Arc::clone(self),
            id,
        }
    }
}

/// The registration of a delayed fetch with a partition. Unregisters on drop.
#[derive(Debug)]
pub struct Parked {
    partition: Arc<Partition>,
    id: u64,
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.partition.lock().delayed_fetches.remove(self.id);
    }
}

/// The delayed fetches parked on one partition, unordered.
#[derive(Debug, Default)]
pub(crate) struct DelayedFetches {
    next_id: u64,
    parked: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    id: u64,
    isolation: Isolation,
    fetch: Arc<DelayedFetch>,
}

impl DelayedFetches {
    pub(crate) fn park(&mut self, waiter: &Arc<DelayedFetch>, isolation: Isolation) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        let fetch = Arc::clone(waiter);
        self.parked.push(Entry {
            id,
            isolation,
            fetch,
        });
        id
    }

    pub(crate) fn remove(&mut self, id: u64) {
        if let Some(at) = self.parked.iter().position(|entry| entry.id == id) {
            self.parked.swap_remove(at);
        }
        if self.parked.is_empty() {
            self.parked = Vec::new();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.parked.len()
    }

    /// The delayed fetches that read at `isolation`.
    pub(crate) fn at(&self, isolation: Isolation) -> impl Iterator<Item = &DelayedFetch> {
        let parked = self
            .parked
            .iter()
            .filter(move |entry| entry.isolation == isolation);
        parked.map(|entry| &*entry.fetch)
    }

    pub(crate) fn wake(&self) {
        self.parked.iter().for_each(|entry| entry.fetch.wake());
    }
}
