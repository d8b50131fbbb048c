//! A readiness set that lets one task, such as a replica fetcher or a follower's connection, wait
//! for changes on many partitions.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use highwater_types::TopicId;

/// A topic id and partition index.
pub type PartitionKey = (TopicId, u32);

/// A set of partitions that have changed, with a waker for the task that consumes them.
#[derive(Debug, Default)]
pub struct Bell {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    rung: BTreeSet<PartitionKey>,
    waker: Option<Waker>,
}

impl Bell {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Marks `partition` as ready and wakes the waiting task.
    pub fn ring(&self, partition: PartitionKey) {
        let mut inner = self.inner.lock().expect("no panic holds this lock");
        inner.rung.insert(partition);
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Removes and returns all ready partitions.
    #[must_use]
    pub fn take(&self) -> BTreeSet<PartitionKey> {
        std::mem::take(&mut self.inner.lock().expect("no panic holds this lock").rung)
    }

    /// Returns a future that completes when the set is not empty.
    #[must_use]
    pub fn rung(self: &Arc<Self>) -> Rung {
        Rung {
            bell: Arc::clone(self),
        }
    }
}

/// The future returned by [`Bell::rung`].
#[derive(Debug)]
pub struct Rung {
    bell: Arc<Bell>,
}

impl Future for Rung {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.bell.inner.lock().expect("no panic holds this lock");
        if !inner.rung.is_empty() {
            return Poll::Ready(());
        }
        inner.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// The ready sets subscribed to one partition. They are held weakly, so dropping one unsubscribes
/// it.
#[derive(Debug, Default)]
pub(crate) struct Bells(Vec<Weak<Bell>>);

impl Bells {
    pub(crate) fn subscribe(&mut self, bell: &Arc<Bell>) -> bool {
        let same = |hung: &Weak<Bell>| std::ptr::eq(hung.as_ptr(), Arc::as_ptr(bell));
        let is_new = !self.0.iter().any(same);
        if is_new {
            self.0.push(Arc::downgrade(bell));
        }
        is_new
    }

    pub(crate) fn ring(&mut self, partition: PartitionKey) {
        self.0.retain(|bell| match bell.upgrade() {
            Some(bell) => {
                bell.ring(partition);
                true
            }
            None => false,
        });
    }
}
