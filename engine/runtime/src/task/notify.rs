//! Wakes the tasks that wait for a change of shared state, on any core.

use event_listener::{Event, EventListener};

/// The future of [`Notify::notified`].
pub type Notified = EventListener;

/// Call [`Notify::notify_all`] after each change that may end a wait. A notification is not stored:
/// it wakes only those that wait already.
#[derive(Debug, Default)]
pub struct Notify(Event);

impl Notify {
    /// Wakes all waiting tasks, in the order in which they began to wait.
    pub fn notify_all(&self) {
        self.0.notify(usize::MAX);
    }

    /// Completes at the first notification after this call, even if it is polled only later. It may
    /// also complete without one. Call it before checking the condition, so that no change is missed.
    pub fn notified(&self) -> Notified {
        self.0.listen()
    }

    /// Waits until `condition` holds. It is checked at once, and after each notification.
    pub async fn wait_until(&self, mut condition: impl FnMut() -> bool) {
        while !condition() {
            let notified = self.notified();
            // Another core may have made the change since the first check.
            if condition() {
                return;
            }
            notified.await;
        }
    }

    /// The number of waits that have neither completed nor been dropped.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.0.total_listeners()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_notification_before_the_first_poll_is_not_lost() {
        let notify = Notify::default();
        let notified = pin!(notify.notified());
        notify.notify_all();
        assert!(
            notified
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        );
    }

    #[test]
    fn a_wait_ends_at_the_first_notification_after_which_its_condition_holds() {
        let (notify, value) = (Notify::default(), Cell::new(0));
        let mut wait = pin!(notify.wait_until(|| value.get() == 2));
        let has_ended = [0, 1, 2].map(|next| {
            value.set(next);
            notify.notify_all();
            wait.as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_ready()
        });
        assert_eq!(has_ended, [false, false, true]);
    }

    #[test]
    fn a_cancelled_wait_leaves_nothing_behind() {
        let notify = Notify::default();
        let _waiting = notify.notified();
        (0..1_000).for_each(|_| drop(notify.notified()));
        assert_eq!(notify.waiter_count(), 1);
    }
}
