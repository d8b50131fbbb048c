//! The outcome of a batch, shared by everyone who pushed a record into it.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The writer gave up on a batch, which may or may not be in the log. Tell the client that its
/// records are not acknowledged, and push none of its later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records were not committed in time")]
pub struct DeliveryFailed;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    result: Cell<Option<Result<(), DeliveryFailed>>>,
    wakers: RefCell<Vec<Waker>>,
}

impl Outcome {
    pub(super) fn complete(&self, result: Result<(), DeliveryFailed>) {
        self.result.set(Some(result));
        self.wakers.take().into_iter().for_each(Waker::wake);
    }
}

/// A future that completes when a batch is committed or has failed. It may be polled again then.
#[derive(Clone, Debug)]
pub struct Receipt {
    outcome: Rc<Outcome>,
    /// The index of this receipt's waker.
    slot: Option<usize>,
}

/// Completes the receipts of a batch that no [`super::PartitionWriter`] delivers. They fail if it is
/// dropped first.
#[derive(Debug, Default)]
pub struct Completer(Rc<Outcome>);

impl Completer {
    /// A receipt for the batch.
    #[must_use]
    pub fn receipt(&self) -> Receipt {
        Receipt::new(&self.0)
    }

    /// Reports that the batch is committed.
    pub fn committed(self) {
        self.0.complete(Ok(()));
    }
}

impl Drop for Completer {
    fn drop(&mut self) {
        if self.0.result.get().is_none() {
            self.0.complete(Err(DeliveryFailed));
        }
    }
}

impl Receipt {
    pub(super) fn new(outcome: &Rc<Outcome>) -> Self {
        Self {
            outcome: Rc::clone(outcome),
            slot: None,
        }
    }

    /// The result, if the batch has one yet.
    #[must_use]
    pub fn result(&self) -> Option<Result<(), DeliveryFailed>> {
        self.outcome.result.get()
    }

    /// Whether both receipts belong to one batch.
    #[must_use]
    pub fn is_same_batch(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.outcome, &other.outcome)
    }
}

impl Future for Receipt {
    type Output = Result<(), DeliveryFailed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(result) = self.result() {
            return Poll::Ready(result);
        }
        let Self { outcome, slot } = &mut *self;
        let mut wakers = outcome.wakers.borrow_mut();
        // A clone that another task polls needs a slot of its own.
        if !slot.is_some_and(|slot| wakers[slot].will_wake(context.waker())) {
            *slot = Some(wakers.len());
            wakers.push(context.waker().clone());
        }
        Poll::Pending
    }
}
