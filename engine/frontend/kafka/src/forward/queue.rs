//! Keeps forwarded Produce requests in their order while one of them lets other tasks run.
//!
//! A node's next call starts when the one before waits for the first time. Most requests are
//! appended by then and leave no trace here. One that is not takes a place, and later ones wait
//! behind it: otherwise a producer's next batch would overtake.

use std::sync::Mutex;

use highwater_runtime::task::oneshot;

/// The requests that are being appended. All tasks that use it run on one core.
#[derive(Default)]
pub(super) struct Queue {
    /// Ready when the last of them has given its place back.
    last: Mutex<Option<oneshot::Receiver<()>>>,
}

/// A place in the [`Queue`], given back when this is dropped.
pub(super) struct Place {
    _end: oneshot::Sender<()>,
}

impl Queue {
    /// Whether a request is still being appended.
    pub fn is_busy(&self) -> bool {
        let mut last = self.last.lock().expect("no panic holds this lock");
        let is_open = |last: &mut oneshot::Receiver<()>| matches!(last.try_recv(), Ok(None));
        last.as_mut().is_some_and(is_open)
    }

    /// Takes the last place. Await the receiver, if there is one, before anything is appended; that
    /// it reports a dropped sender means that the place in front was given back.
    pub fn join(&self) -> (Place, Option<oneshot::Receiver<()>>) {
        let (end, ended) = oneshot::channel();
        let mut last = self.last.lock().expect("no panic holds this lock");
        (Place { _end: end }, last.replace(ended))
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
