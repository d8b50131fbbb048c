//! Keeps forwarded Produce requests in order while one of them yields to other tasks.
//!
//! A peer's next call starts when the previous one first awaits. Most requests are appended by then
//! and never enter the queue. One that is not takes a ticket, and later requests wait for it;
//! otherwise a producer's next batch would overtake it.

use std::collections::BTreeMap;

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_types::Principal;

/// A FIFO queue for each principal, of the requests that are being appended. All tasks that use it
/// run on one core.
#[derive(Default)]
pub(super) struct Queue {
    /// Resolves when the last request in the queue releases its ticket.
    last: Lock<BTreeMap<Principal, oneshot::Receiver<()>>>,
}

/// A position in the [`Queue`], released on drop.
pub(super) struct Ticket {
    _end: oneshot::Sender<()>,
}

impl Queue {
    /// Whether a request of `principal` is still being appended.
    pub fn is_busy(&self, principal: &Principal) -> bool {
        let mut last = self.last.lock();
        last.retain(|_, it| matches!(it.try_recv(), Ok(None)));
        last.contains_key(principal)
    }

    /// Joins the end of the queue. Await the returned receiver, if any, before appending: it
    /// resolves with `Canceled` when the preceding ticket is released.
    pub fn join(&self, principal: &Principal) -> (Ticket, Option<oneshot::Receiver<()>>) {
        let (end, ended) = oneshot::channel();
        let mut last = self.last.lock();
        (Ticket { _end: end }, last.insert(principal.clone(), ended))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_waits_for_the_one_in_front() {
        let (queue, ann) = (Queue::default(), Principal::user("ann"));
        assert!(!queue.is_busy(&ann));
        let (first, none) = queue.join(&ann);
        assert!(none.is_none() && queue.is_busy(&ann));
        let (second, ahead) = queue.join(&ann);
        let mut ahead = ahead.expect("one is in front");
        assert_eq!(ahead.try_recv(), Ok(None));
        assert!(!queue.is_busy(&Principal::user("bob")));
        drop(first);
        assert_eq!(ahead.try_recv(), Err(oneshot::Canceled));
        assert!(queue.is_busy(&ann));
        drop(second);
        assert!(!queue.is_busy(&ann));
    }
}
