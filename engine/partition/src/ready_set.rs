//! Lets one task wait for news of many partitions: a replica's connection, a follower's fetcher.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

use highwater_types::TopicId;

/// A topic's id and the number of one of its partitions.
pub type PartitionKey = (TopicId, u32);

/// Collects the partitions that have news, each once, and wakes the task that waits for them.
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
    /// A bell that nobody has rung.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Says that `partition` has news.
    pub fn ring(&self, partition: PartitionKey) {
        let mut inner = self.inner.lock().expect("no panic holds this lock");
        inner.rung.insert(partition);
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Takes every partition that has news, in order.
    #[must_use]
    pub fn take(&self) -> BTreeSet<PartitionKey> {
        std::mem::take(&mut self.inner.lock().expect("no panic holds this lock").rung)
    }

    /// Ready once a partition has news that was not taken yet.
    #[must_use]
    pub fn rung(self: &Arc<Self>) -> Rung {
        Rung {
            bell: Arc::clone(self),
        }
    }
}

/// The future of [`Bell::rung`].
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

/// The bells that one partition rings. A bell that nobody holds any more is dropped.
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
