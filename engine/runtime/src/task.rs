//! Executor-independent async utilities: select, timeout, yield, channels, notifications and a semaphore.

mod notify;
mod semaphore;

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::Runtime;

pub use futures_channel::oneshot;
pub use notify::{Notified, Notify};
pub use semaphore::{Permit, Semaphore};

/// A future that stays on its core.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The output of whichever of two futures completed first.
#[derive(Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    /// The first future completed.
    First(A),
    /// The second future completed.
    Second(B),
}

/// Waits for the first of two futures to complete. If both are ready, `a` always wins.
///
/// The other future is dropped, so never pass a file operation that must run to completion.
pub async fn select_biased<A: Future, B: Future>(a: A, b: B) -> Either<A::Output, B::Output> {
    let (mut a, mut b) = (pin!(a), pin!(b));
    std::future::poll_fn(move |cx: &mut Context<'_>| {
        if let Poll::Ready(value) = Pin::as_mut(&mut a).poll(cx) {
            return Poll::Ready(Either::First(value));
        }
        Pin::as_mut(&mut b).poll(cx).map(Either::Second)
    })
    .await
}

/// Waits for `future` for at most `limit`; returns `None` on timeout. The timer is created only if
/// `future` is not ready at once.
pub async fn timeout<F: Future>(
    runtime: &Runtime,
    limit: Duration,
    future: F,
) -> Option<F::Output> {
    let (mut future, mut timer) = (pin!(future), None);
    std::future::poll_fn(|cx| {
        if let Poll::Ready(value) = future.as_mut().poll(cx) {
            return Poll::Ready(Some(value));
        }
        let timer = timer.get_or_insert_with(|| runtime.sleep(limit));
        timer.as_mut().poll(cx).map(|()| None)
    })
    .await
}

/// Yields once to the other tasks on this core.
pub async fn yield_now() {
    let mut waited = false;
    std::future::poll_fn(move |cx: &mut Context<'_>| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Runs `tasks` concurrently, and returns their results in the order of completion.
pub async fn join_all<T>(mut tasks: Vec<LocalBoxFuture<'_, T>>) -> Vec<T> {
    let mut results = Vec::with_capacity(tasks.len());
    poll_fn(|context| {
        tasks.retain_mut(|task| {
            let polled = task.as_mut().poll(context);
            polled.map(|result| results.push(result)).is_pending()
        });
        if tasks.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    results
}
