//! Carries queries from any core to a hub, whose subscribers only its own core may read.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_runtime::task::{Either, LocalBoxFuture, oneshot, select_biased};

use super::DeliveryHub;

type Job = Box<dyn FnOnce(Rc<DeliveryHub>) -> LocalBoxFuture<'static, ()> + Send>;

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

    /// Sleeps for `pause`, and meanwhile starts a task for each query. The mailbox must be open.
    pub(super) async fn serve_for(&self, hub: &Rc<DeliveryHub>, pause: Duration) {
        let mut sleep = hub.runtime().sleep(pause);
        while let Either::Second(job) = select_biased(&mut sleep, self.next_job()).await {
            hub.runtime().spawn("mqtt browse", job(Rc::clone(hub)));
        }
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
    pub(crate) fn send<T: Send + 'static>(
        &self,
        query: impl AsyncFnOnce(Rc<DeliveryHub>) -> T + Clone + Send + 'static,
    ) -> Vec<oneshot::Receiver<T>> {
        let send = |mailbox: &Arc<Mailbox>| {
            let mut open = mailbox.0.lock();
            let (open, (sender, receiver)) = (open.as_mut()?, oneshot::channel());
            let query = query.clone();
            // The caller may have given up.
            open.jobs.push(Box::new(|hub| {
                Box::pin(async { drop(sender.send(query(hub).await)) })
            }));
            open.waker.take().into_iter().for_each(Waker::wake);
            Some(receiver)
        };
        self.0.lock().iter().filter_map(send).collect()
    }
}
