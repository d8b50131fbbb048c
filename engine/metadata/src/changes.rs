//! The queue of committed records that this broker must apply to its partitions, settings and
//! groups.
//!
//! Callers waiting for their commits may wake in any order, but records must be applied in commit
//! order. So one caller at a time holds the [`Changes`] guard and drains the queue while the others
//! wait.

use std::collections::VecDeque;

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;

use crate::metadata::Applied;

/// A commit that may affect this broker's partitions, settings or groups.
#[derive(Clone, Debug)]
pub struct Commit {
    /// The commit's index in the Raft log.
    pub index: u64,
    /// The committed records.
    pub records: Applied,
    /// Whether the state was replaced by a snapshot, so that anything may have changed.
    pub is_snapshot: bool,
}

/// The commits not yet applied, with an async lock for the caller that applies them.
#[derive(Default)]
pub(crate) struct ChangeQueue {
    inner: Lock<Inner>,
}

#[derive(Default)]
struct Inner {
    commits: VecDeque<Commit>,
    is_locked: bool,
    waiters: VecDeque<oneshot::Sender<()>>,
}

impl ChangeQueue {
    pub(crate) fn push(&self, commit: Commit) {
        self.inner.lock().commits.push_back(commit);
    }

    /// Whether a commit waits to be applied.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.inner.lock().commits.is_empty()
    }

    /// Whether all commits are applied: the queue is empty and the lock is free.
    pub(crate) fn is_done(&self) -> bool {
        let inner = self.inner.lock();
        inner.commits.is_empty() && !inner.is_locked
    }

    /// Acquires the lock.
    pub(crate) async fn acquire(&self) -> Changes<'_> {
        while let Some(unlocked) = self.try_lock() {
            // A dropped sender also wakes this task; the loop tries the lock again.
            let _ = unlocked.await;
        }
        Changes { queue: self }
    }

    /// Takes the lock, or returns a receiver that completes when the lock may be free.
    fn try_lock(&self) -> Option<oneshot::Receiver<()>> {
        let mut inner = self.inner.lock();
        if !inner.is_locked {
            inner.is_locked = true;
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        inner.waiters.push_back(sender);
        Some(receiver)
    }
}

/// The exclusive right to apply committed changes. Dropping the guard wakes the next waiter.
pub struct Changes<'a> {
    queue: &'a ChangeQueue,
}

impl Changes<'_> {
    /// The next commit that is not applied yet.
    #[must_use]
    pub fn next_commit(&mut self) -> Option<Commit> {
        self.queue.inner.lock().commits.pop_front()
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        let mut inner = self.queue.inner.lock();
        inner.is_locked = false;
        // Skip waiters that were cancelled.
        while let Some(waiter) = inner.waiters.pop_front() {
            if waiter.send(()).is_ok() {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::sync::Arc;

    use highwater_sim_runtime::TestRuntime;

    use super::*;

    #[test]
    fn the_next_holder_sees_the_commits_that_the_previous_one_left() {
        let world = TestRuntime::new(1);
        let queue: Rc<ChangeQueue> = Rc::default();
        let seen: Rc<RefCell<Vec<&str>>> = Rc::default();
        world.block_on(async {
            let first = queue.acquire().await;
            for name in ["second", "third"] {
                let (queue, seen) = (queue.clone(), seen.clone());
                world.spawn("waiter", async move {
                    let mut guard = queue.acquire().await;
                    if guard.next_commit().is_some() {
                        seen.borrow_mut().push(name);
                    }
                });
            }
            queue.push(Commit {
                index: 1,
                records: Arc::from([]),
                is_snapshot: false,
            });
            world.sleep(std::time::Duration::from_millis(1)).await;
            assert!(seen.borrow().is_empty(), "the lock is held");
            drop(first);
            world.sleep(std::time::Duration::from_millis(1)).await;
        });
        assert_eq!(*seen.borrow(), ["second"]);
    }
}
