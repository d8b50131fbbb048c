//! A first-in, first-out semaphore.

use std::collections::VecDeque;
use std::sync::Arc;

use super::oneshot;
use crate::Lock;

/// Limits how many tasks do something at once.
pub struct Semaphore(Arc<Lock<State>>);

struct State {
    available: usize,
    waiters: VecDeque<oneshot::Sender<Permit>>,
}

/// Passes to the next waiter when it is dropped.
pub struct Permit(Option<Arc<Lock<State>>>);

impl Semaphore {
    /// A semaphore with `available` permits.
    #[must_use]
    pub fn new(available: usize) -> Self {
        let waiters = VecDeque::new();
        Self(Arc::new(Lock::new(State { available, waiters })))
    }

    /// Waits for a permit. Cancel safe.
    pub async fn acquire(&self) -> Permit {
        let granted = {
            let mut state = self.0.lock();
            if state.available > 0 {
                state.available -= 1;
                return Permit(Some(Arc::clone(&self.0)));
            }
            // Bounds the queue when clients keep disconnecting while they wait.
            if state.waiters.len() == state.waiters.capacity() {
                state.waiters.retain(|waiter| !waiter.is_canceled());
            }
            let (sender, granted) = oneshot::channel();
            state.waiters.push_back(sender);
            granted
        };
        granted
            .await
            .expect("a waiter is removed only to get a permit")
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(shared) = self.0.take() else {
            return;
        };
        loop {
            let mut state = shared.lock();
            let Some(waiter) = state.waiters.pop_front() else {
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
