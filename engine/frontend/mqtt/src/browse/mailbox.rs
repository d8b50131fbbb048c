//! Carries queries from any core to a hub, whose sessions only its own core may read.

use std::future::poll_fn;
use std::ops::Bound;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_runtime::task::{Either, oneshot, select_biased, yield_now};

use super::sessions::ClientPage;
use super::{LevelBuilder, Part, Query, TURN_ENTRIES};
use crate::Hub;
use crate::session::Session;

/// A query, the monotonic time until which the hub may work on it, and the way back.
type Job = (Query, Duration, oneshot::Sender<Part>);

/// The queries for one hub. It is open while the hub has sessions.
#[derive(Default)]
pub(crate) struct Mailbox(Lock<Option<Open>>);

#[derive(Default)]
struct Open {
    jobs: Vec<Job>,
    waker: Option<Waker>,
}

/// The mailboxes of all hubs of a broker.
#[derive(Default)]
pub(crate) struct Mailboxes(Lock<Vec<Arc<Mailbox>>>);

impl Mailbox {
    pub(crate) fn open(&self) {
        *self.0.lock() = Some(Open::default());
    }

    /// Cancels the waiting queries.
    pub(crate) fn close(&self) {
        *self.0.lock() = None;
    }

    async fn next_job(&self) -> Job {
        poll_fn(|context| {
            let mut open = self.0.lock();
            let open = open.as_mut().expect("the hub has opened its mailbox");
            open.waker = Some(context.waker().clone());
            open.jobs.pop().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Mailboxes {
    pub(crate) fn add(&self) -> Arc<Mailbox> {
        let mailbox = Arc::default();
        self.0.lock().push(Arc::clone(&mailbox));
        mailbox
    }

    /// Sends `query` to each hub that has sessions. A receiver is cancelled if its hub has no
    /// sessions any more.
    pub(super) fn send(&self, query: &Query, deadline: Duration) -> Vec<oneshot::Receiver<Part>> {
        let send = |mailbox: &Arc<Mailbox>| {
            let mut open = mailbox.0.lock();
            let (open, (sender, receiver)) = (open.as_mut()?, oneshot::channel());
            open.jobs.retain(|(.., sender)| !sender.is_canceled());
            open.jobs.push((query.clone(), deadline, sender));
            open.waker.take().into_iter().for_each(Waker::wake);
            Some(receiver)
        };
        self.0.lock().iter().filter_map(send).collect()
    }
}

impl Hub {
    /// Sleeps for `pause`, and meanwhile starts a task for each query. The mailbox must be open.
    pub(crate) async fn serve_queries_for(self: &Rc<Self>, pause: Duration) {
        let mut sleep = pin!(self.runtime().sleep(pause));
        while let Either::Second(job) = select_biased(&mut sleep, self.mailbox.next_job()).await {
            let task = Rc::clone(self).respond(job);
            self.runtime().spawn("mqtt browse", task);
        }
    }

    async fn respond(self: Rc<Self>, (query, deadline, sender): Job) {
        let reply = match query {
            Query::Sessions(query) => {
                let mut page = ClientPage::new(&query);
                let is_whole = self.scan(deadline, &mut |it| page.add(it)).await;
                Part::Sessions(page.finish(!is_whole))
            }
            Query::Tree(query) => {
                let mut level = LevelBuilder::new(&query);
                let is_whole = self.scan(deadline, &mut |it| level.add_session(it)).await;
                level.is_partial |= !is_whole;
                Part::Tree(level.finish())
            }
        };
        // The caller may have given up.
        let _ = sender.send(reply);
    }

    /// Passes each session to `visit`, which returns how many entries it has read. Returns `false`
    /// if `deadline` passed first.
    async fn scan(&self, deadline: Duration, visit: &mut dyn FnMut(&Rc<Session>) -> usize) -> bool {
        let mut from = Bound::Unbounded;
        while self.runtime().mono() < deadline {
            let mut entries = 0;
            for (id, session) in self.sessions.borrow().range((from, Bound::Unbounded)) {
                (from, entries) = (Bound::Excluded(*id), entries + visit(session));
                if entries >= TURN_ENTRIES {
                    break;
                }
            }
            if entries < TURN_ENTRIES {
                return true;
            }
            yield_now().await;
        }
        false
    }
}
