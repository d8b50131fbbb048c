//! The operations of one connection that wait for other services of the broker.

use std::task::{Context, Poll};

use highwater_runtime::task::LocalBoxFuture;

use crate::session::Rejection;

/// What a job does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Handles a packet, or waits until it can be handled. No input is handled meanwhile.
    Input,
    /// Reads messages for the session's queue.
    Refill,
    /// Sends the `$SYS` topics.
    Sys,
    /// Tells the client when its replays have reached the end of their history.
    ReplayEnd,
    /// Starts the presence records of a connection that has none.
    Presence,
    /// Waits until the quota allows a [`Job::Save`].
    AwaitQuota,
    /// Saves the snapshot that a write waits for.
    Save,
    /// Saves a snapshot that nothing waits for.
    PeriodicSave,
    /// Appends QoS 2 publishes.
    Round,
    /// Ends the connection at its coordinator.
    Release,
}

/// The running jobs. An error of one closes the connection.
#[derive(Default)]
pub(super) struct Jobs(Vec<(Job, LocalBoxFuture<'static, Result<(), Rejection>>)>);

impl Jobs {
    #[inline]
    pub(super) fn is_running(&self, kind: Job) -> bool {
        self.0.iter().any(|it| it.0 == kind)
    }

    /// Runs `job` until it first waits. If it completes instead, the task gets another turn.
    pub(super) fn start(
        &mut self,
        context: &mut Context<'_>,
        kind: Job,
        job: impl Future<Output = Result<(), Rejection>> + 'static,
    ) -> Result<(), Rejection> {
        let mut job = Box::pin(job);
        if let Poll::Ready(result) = job.as_mut().poll(context) {
            context.waker().wake_by_ref();
            return result;
        }
        self.0.push((kind, job));
        Ok(())
    }

    /// Polls all jobs, and returns the first error.
    #[inline]
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Result<(), Rejection> {
        let mut first = Ok(());
        self.0.retain_mut(|(_, job)| {
            let Poll::Ready(result) = job.as_mut().poll(context) else {
                return true;
            };
            if first.is_ok() {
                first = result;
            }
            false
        });
        if self.0.is_empty() {
            self.0 = Vec::new();
        }
        first
    }

    pub(super) fn cancel(&mut self, kinds: &[Job]) {
        self.0.retain(|it| !kinds.contains(&it.0));
    }
}
