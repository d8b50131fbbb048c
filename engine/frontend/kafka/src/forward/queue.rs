//! Keeps forwarded Produce requests in order while one of them yields to other tasks.
//!
//! A peer's next call starts when the previous one first awaits. Most requests are appended by then
//! and never enter the queue. One that is not takes a ticket, and later requests wait for it;
//! otherwise a producer's next batch would overtake it.

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;

/// FIFO queue of the requests that are being appended. All tasks that use it run on one core.
#[derive(Default)]
pub(super) struct Queue {
    /// Resolves when the last request in the queue releases its ticket.
    last: Lock<Option<oneshot::Receiver<()>>>,
}

/// A position in the [`Queue`], released on drop.
pub(super) struct Ticket {
    _end: oneshot::Sender<()>,
}

impl Queue {
    /// Whether a request is still being appended.
    pub fn is_busy(&self) -> bool {
        let mut last = self.last.lock();
        let is_open = |last: &mut oneshot::Receiver<()>| matches!(last.try_recv(), Ok(None));
        last.as_mut().is_some_and(is_open)
    }

    /// Joins the end of the queue. Await the returned receiver, if any, before appending: it
    /// resolves with `Canceled` when the preceding ticket is released.
    pub fn join(&self) -> (Ticket, Option<oneshot::Receiver<()>>) {
        let (end, ended) = oneshot::channel();
        let mut last = self.last.lock();
        (Ticket { _end: end }, last.replace(ended))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_waits_for_the_one_in_front() {
        let queue = Queue::default();
        assert!(!queue.is_busy());
        let (first, none) = queue.join();
        assert!(none.is_none() && queue.is_busy());
        let (second, ahead) = queue.join();
        let mut ahead = ahead.expect("one is in front");
        assert_eq!(ahead.try_recv(), Ok(None));
        drop(first);
        assert_eq!(ahead.try_recv(), Err(oneshot::Canceled));
        assert!(queue.is_busy());
        drop(second);
        assert!(!queue.is_busy());
    }
}
