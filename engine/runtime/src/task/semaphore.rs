//! A semaphore that serves principals in turn, and the tasks of each in order of arrival.

use highwater_types::Principal;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::oneshot;
use crate::Lock;

/// Limits how many tasks do something at once.
pub struct Semaphore(Arc<Lock<State>>);

#[derive(Default)]
struct State {
    available: usize,
    /// The waiters of each principal; `None` is the broker itself. No queue is empty.
    queues: BTreeMap<Option<Principal>, VecDeque<oneshot::Sender<Permit>>>,
    /// The keys of `queues`, in the order in which they are served.
    turns: VecDeque<Option<Principal>>,
    /// How many more waiters are queued before the cancelled ones are removed.
    until_sweep: usize,
}

/// Passes to the next waiter when it is dropped.
pub struct Permit(Option<Arc<Lock<State>>>);

impl Semaphore {
    /// A semaphore with `available` permits.
    #[must_use]
    pub fn new(available: usize) -> Self {
        Self(Arc::new(Lock::new(State {
            available,
            ..State::default()
        })))
    }

    /// Waits for a permit for the broker's own work. Cancel safe.
    pub fn acquire(&self) -> impl Future<Output = Permit> {
        self.wait(None)
    }

    /// Waits for a permit for a request of `principal`. Cancel safe. The holder must not wait for
    /// its client, because one principal can hold all permits.
    pub fn acquire_for(&self, principal: &Principal) -> impl Future<Output = Permit> {
        self.wait(Some(principal))
    }

    async fn wait(&self, principal: Option<&Principal>) -> Permit {
        let granted = {
            let mut state = self.0.lock();
            if state.available > 0 {
                state.available -= 1;
                return Permit(Some(Arc::clone(&self.0)));
            }
            let (sender, granted) = oneshot::channel();
            state.push(principal.cloned(), sender);
            granted
        };
        granted
            .await
            .expect("a waiter is removed only to get a permit")
    }
}

impl State {
    fn push(&mut self, principal: Option<Principal>, waiter: oneshot::Sender<Permit>) {
        // Bounds the queues when clients keep disconnecting while they wait.
        if self.until_sweep == 0 {
            self.queues.retain(|_, queue| {
                queue.retain(|waiter| !waiter.is_canceled());
                !queue.is_empty()
            });
            self.turns.retain(|it| self.queues.contains_key(it));
            self.until_sweep = 16 + self.queues.values().map(VecDeque::len).sum::<usize>();
        }
        self.until_sweep -= 1;
        let queue = self.queues.entry(principal.clone()).or_default();
        if queue.is_empty() {
            self.turns.push_back(principal);
        }
        queue.push_back(waiter);
    }

    fn pop(&mut self) -> Option<oneshot::Sender<Permit>> {
        let principal = self.turns.pop_front()?;
        let queue = self.queues.get_mut(&principal).expect("a turn has a queue");
        let waiter = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&principal);
        } else {
            self.turns.push_back(principal);
        }
        waiter
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(shared) = self.0.take() else {
            return;
        };
        loop {
            let mut state = shared.lock();
            let Some(waiter) = state.pop() else {
                state.available += 1;
                return;
            };
            drop(state);
            match waiter.send(Self(Some(Arc::clone(&shared)))) {
                Ok(()) => return,
                Err(mut unwanted) => unwanted.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_principal_waits_for_only_one_queued_task_of_another() {
        let (semaphore, mut context) = (Semaphore::new(1), Context::from_waker(Waker::noop()));
        let users = ["a", "a", "a", "a", "b"].map(Principal::user);
        let mut tasks = users
            .each_ref()
            .map(|it| Box::pin(semaphore.acquire_for(it)));
        drop(tasks.each_mut().map(|it| it.as_mut().poll(&mut context)));
        for next in [1, 4, 2, 3] {
            assert!(tasks[next].as_mut().poll(&mut context).is_ready(), "{next}");
        }
    }

    #[test]
    fn a_permit_skips_cancelled_waiters_and_is_never_lost() {
        let (semaphore, mut context) = (Semaphore::new(1), Context::from_waker(Waker::noop()));
        let mut tasks = [(); 4].map(|()| Box::pin(semaphore.acquire()));
        let polled = tasks.each_mut().map(|it| it.as_mut().poll(&mut context));
        assert_eq!(
            polled.each_ref().map(Poll::is_ready),
            [true, false, false, false]
        );
        let [_, cancelled_before, cancelled_after, mut last] = tasks;
        drop(cancelled_before);
        drop(polled);
        assert!(last.as_mut().poll(&mut context).is_pending());
        drop(cancelled_after);
        assert!(last.as_mut().poll(&mut context).is_ready());
        assert_eq!(semaphore.0.lock().available, 1);
    }
}
