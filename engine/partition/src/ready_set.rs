//! A readiness set that lets one task, such as a replica fetcher or a follower's connection, wait
//! for changes on many partitions.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use highwater_runtime::Lock;
use highwater_types::TopicIdPartition;

/// A set of partitions that have changed, with a waker for the task that consumes them.
#[derive(Debug, Default)]
pub struct ReadySet {
    inner: Lock<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    ready: BTreeSet<TopicIdPartition>,
    waker: Option<Waker>,
}

impl ReadySet {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Marks `partition` as ready and wakes the waiting task.
    pub fn notify(&self, partition: TopicIdPartition) {
        let mut inner = self.inner.lock();
        inner.ready.insert(partition);
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Removes and returns all ready partitions.
    #[must_use]
    pub fn take(&self) -> BTreeSet<TopicIdPartition> {
        std::mem::take(&mut self.inner.lock().ready)
    }

    /// Returns a future that completes when the set is not empty.
    #[must_use]
    pub fn notified(self: &Arc<Self>) -> Notified {
        Notified {
            ready_set: Arc::clone(self),
        }
    }
}

/// The future returned by [`ReadySet::notified`].
#[derive(Debug)]
pub struct Notified {
    ready_set: Arc<ReadySet>,
}

impl Future for Notified {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.ready_set.inner.lock();
        if !inner.ready.is_empty() {
            return Poll::Ready(());
        }
        inner.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// The ready sets subscribed to one partition. They are held weakly, so dropping one unsubscribes
/// it.
#[derive(Debug, Default)]
pub(crate) struct Subscribers(Vec<Weak<ReadySet>>);

impl Subscribers {
    pub(crate) fn subscribe(&mut self, ready_set: &Arc<ReadySet>) -> bool {
        let same = |known: &Weak<ReadySet>| std::ptr::eq(known.as_ptr(), Arc::as_ptr(ready_set));
        let is_new = !self.0.iter().any(same);
        if is_new {
            self.0.push(Arc::downgrade(ready_set));
        }
        is_new
    }

    pub(crate) fn notify(&mut self, partition: TopicIdPartition) {
        self.0.retain(|ready_set| match ready_set.upgrade() {
            Some(ready_set) => {
                ready_set.notify(partition);
                true
            }
            None => false,
        });
    }
}
