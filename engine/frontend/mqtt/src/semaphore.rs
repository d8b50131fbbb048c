//! A first-in, first-out semaphore for the tasks of one core.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use highwater_runtime::task::oneshot;

/// Limits how many tasks of one core do something at once.
pub(crate) struct Semaphore(Rc<RefCell<State>>);

struct State {
    available: usize,
    waiters: VecDeque<oneshot::Sender<Permit>>,
}

/// Passes to the next waiter when it is dropped.
pub(crate) struct Permit(Option<Rc<RefCell<State>>>);

impl Semaphore {
    pub(crate) fn new(available: usize) -> Self {
        let waiters = VecDeque::new();
        Self(Rc::new(RefCell::new(State { available, waiters })))
    }

    /// Waits for a permit. Cancel safe.
    pub(crate) async fn acquire(&self) -> Permit {
        let granted = {
            let mut state = self.0.borrow_mut();
            if state.available > 0 {
                state.available -= 1;
                return Permit(Some(Rc::clone(&self.0)));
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
            let Some(waiter) = shared.borrow_mut().waiters.pop_front() else {
                shared.borrow_mut().available += 1;
                return;
            };
            match waiter.send(Self(Some(Rc::clone(&shared)))) {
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
        assert_eq!(semaphore.0.borrow().available, 1);
    }
}
