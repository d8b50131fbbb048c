//! Passes packets, completions and time to a session, and starts what it asks for.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_runtime::{Charge, Writer};
use highwater_types::Growth;

use super::inbound::Inbound;
use super::input::Input;
use super::jobs::{Job, Jobs};
use super::outbound::Outbound;
use super::pipeline::{self, PipelineCharge};
use super::{Connection, FLUSH_TIMEOUT, presence, refill, replay, sys};
use crate::context::registry::Registration;
use crate::session::{End, InFlight, Rejection, Stored};

/// How long a closing connection waits for the commits that its last responses depend on.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// Runs one established connection.
pub(crate) struct Driver {
    pub(crate) connection: Rc<Connection>,
    /// `None` once the connection closes.
    registration: Option<Registration>,
    inbound: Inbound,
    outbound: Outbound,
    jobs: Jobs,
    /// Never later than the session's next timeout.
    timer: Option<(Duration, LocalBoxFuture<'static, ()>)>,
    /// This connection's part of the core's count.
    in_flight_count: u64,
    /// For a window beyond the default.
    window: Option<Box<Charge>>,
    pipeline: PipelineCharge,
}

impl Driver {
    pub(crate) fn new(connection: Rc<Connection>, registration: Registration) -> Box<Self> {
        Box::new(Self {
            inbound: Inbound::new(&connection),
            connection,
            registration: Some(registration),
            outbound: Outbound::default(),
            jobs: Jobs::default(),
            timer: None,
            in_flight_count: 0,
            window: None,
            pipeline: PipelineCharge::default(),
        })
    }

    /// Does all that is possible now. After a result, call [`Driver::close`].
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        input: &mut Input,
        writer: &mut Writer,
    ) -> Poll<Result<End, Rejection>> {
        // Checked before any input is handled: no publish may be stored after a lost one.
        self.inbound.poll_commits(context, &self.connection)?;
        if let Some(reason) = self.connection.subscriber.close_reason.get() {
            let why = format_args!("{reason}: the subscriber cannot be served any more");
            return Poll::Ready(Err(Rejection::new(reason, why)));
        }
        if self.connection.session().liveness.is_stopping() {
            // A client that does not read its responses delays its input itself.
            if !(self.outbound.is_writing() && self.connection.session().is_full()) {
                self.inbound
                    .finish(context, &self.connection, input, &self.jobs);
            }
        }
        self.jobs.poll(context)?;
        input.read_bytes_max = pipeline::bytes_max(&self.connection);
        self.connection
            .session()
            .limit_responses(input.read_bytes_max);
        if let Poll::Ready(end) =
            self.inbound
                .poll(context, &self.connection, input, &mut self.jobs)?
        {
            return Poll::Ready(Ok(end));
        }
        if std::mem::take(&mut self.connection.session().aliases.has_grown) {
            self.connection.charge_aliases()?;
        }
        let unreleased_count = self.connection.session().unreleased_count();
        self.inbound
            .unreleased
            .update(&self.connection, unreleased_count)?;
        self.inbound
            .start_round(context, &self.connection, &mut self.jobs)?;
        let is_done = self
            .outbound
            .poll(context, &self.connection, writer)
            .is_ready();
        assert!(!is_done, "only a closed session has a last packet");
        self.start_jobs(context)?;
        let (count, wanted, responses_len) = {
            let session = self.connection.session();
            (
                session.in_flight().len(),
                session.in_flight().wanted_window(),
                session.responses_memory_len(),
            )
        };
        self.pipeline
            .update(&self.connection, responses_len + input.shrink());
        if let Some(window) = wanted {
            self.resize_window(context, window);
        }
        self.count_in_flight(count as u64);
        self.poll_timer(context).map(Ok)
    }

    /// Whether the connection was asked to close.
    pub(crate) fn is_displaced(&self) -> bool {
        !self
            .registration
            .as_ref()
            .is_some_and(Registration::is_held)
            || self.connection.subscriber.close_reason.get().is_some()
    }

    fn start_jobs(&mut self, context: &mut Context<'_>) -> Result<(), Rejection> {
        let Self {
            connection,
            jobs,
            outbound,
            ..
        } = self;
        let needs = |Stored { snapshots, .. }: &Stored| {
            (
                outbound
                    .awaited_snapshot()
                    .is_some_and(|id| !snapshots.is_taken(id)),
                snapshots.is_due(),
            )
        };
        let (is_awaited, is_due) = connection
            .session()
            .stored
            .as_deref()
            .map_or((false, false), needs);
        if is_awaited && connection.is_over_state_quota() {
            if !jobs.is_running(Job::AwaitQuota) {
                let connection = Rc::clone(connection);
                jobs.start(context, Job::AwaitQuota, async move {
                    connection.await_state_quota().await;
                    Ok(())
                })?;
            }
        } else if is_awaited {
            let connection = Rc::clone(connection);
            jobs.start(
                context,
                Job::Save,
                async move { connection.save_now().await },
            )?;
        } else if is_due && !jobs.is_running(Job::PeriodicSave) {
            let connection = Rc::clone(connection);
            jobs.start(context, Job::PeriodicSave, async move {
                connection.save_periodically().await
            })?;
        }
        if !jobs.is_running(Job::Refill) && refill::is_due(connection, outbound.is_writing()) {
            jobs.start(context, Job::Refill, refill::run(Rc::clone(connection)))?;
        }
        if connection.awaits_replay_end.take() && !jobs.is_running(Job::ReplayEnd) {
            jobs.start(
                context,
                Job::ReplayEnd,
                replay::notify_ends(Rc::clone(connection)),
            )?;
        }
        if presence::is_due(connection) && !jobs.is_running(Job::Presence) {
            jobs.start(
                context,
                Job::Presence,
                presence::start(Rc::clone(connection)),
            )?;
        }
        if !jobs.is_running(Job::Sys) && connection.sys.take_subscribed() {
            jobs.start(context, Job::Sys, sys::serve(Rc::clone(connection)))?;
        }
        Ok(())
    }

    fn poll_timer(&mut self, context: &mut Context<'_>) -> Poll<End> {
        let (runtime, mut session) = (self.connection.hub.runtime(), self.connection.session());
        session.check();
        if let Some(registration) = self
            .registration
            .as_mut()
            .filter(|_| !session.liveness.is_stopping())
            && let Poll::Ready(reason) = Pin::new(&mut registration.stop).poll(context)
        {
            session.liveness.stop(
                reason.expect("the registry sends a reason before it drops an entry"),
                runtime.mono(),
            );
        }
        if let Some(at) = session.next_timeout(|| runtime.mono())
            && self.timer.as_ref().is_none_or(|(armed, _)| at < *armed)
        {
            self.timer = Some((at, runtime.sleep(at.saturating_sub(runtime.mono()))));
        }
        if self
            .timer
            .take_if(|(_, sleep)| sleep.as_mut().poll(context).is_ready())
            .is_none()
        {
            return Poll::Pending;
        }
        context.waker().wake_by_ref();
        session
            .handle_timeout(runtime.mono(), self.outbound.is_writing())
            .map_or(Poll::Pending, Poll::Ready)
    }

    /// Without memory the window stays, and the next acknowledgement or message tries again.
    #[cold]
    fn resize_window(&mut self, context: &mut Context<'_>, window: u16) {
        let Connection {
            hub, subscriber, ..
        } = &*self.connection;
        let empty = || Box::new(hub.ctx.windows.charge(subscriber.identity.owner(), 0));
        let charge = self.window.get_or_insert_with(empty);
        if charge
            .try_resize(InFlight::window_bytes(window), Growth::New)
            .is_ok()
        {
            self.connection.session().in_flight_mut().grant(window);
            context.waker().wake_by_ref();
        }
    }

    fn count_in_flight(&mut self, count: u64) {
        let total = &self.connection.hub.delivery.counters.in_flight;
        total.set(total.get() + count - std::mem::replace(&mut self.in_flight_count, count));
    }

    /// Sends the remaining responses to `writer`. Call [`Driver::release`] afterwards. That work
    /// starts meanwhile, so a client that does not read cannot delay it.
    pub(crate) async fn close(&mut self, end: End, writer: Option<&mut Writer>) {
        let connection = Rc::clone(&self.connection);
        let runtime = connection.hub.runtime();
        self.registration
            .iter_mut()
            .for_each(Registration::set_closed);
        self.jobs.cancel(&[
            Job::Input,
            Job::Refill,
            Job::Sys,
            Job::ReplayEnd,
            Job::Presence,
            Job::PeriodicSave,
        ]);
        self.count_in_flight(0);
        connection.update_positions();
        connection.session().close(end);
        let Connection {
            hub, subscriber, ..
        } = &*connection;
        hub.delivery
            .visit_filters(subscriber, |trie, filter, it| {
                subscriber.remove_from(trie, filter, it)
            })
            .await;
        connection.stop_deliveries();
        // A blocked write of a stalled subscriber holds the memory that it is closed for. And the
        // hub cannot reclaim memory from a subscriber that it has removed.
        let pins_memory = connection.subscriber.pinned_write.get().is_some()
            && connection.hub.delivery.memory.is_half_full();
        let is_stalled = (connection.subscriber.close_reason.get().is_some() || pins_memory)
            && self.outbound.is_writing();
        if let Some(writer) = writer.filter(|_| !is_stalled) {
            let mut flush = poll_fn(|context| {
                let _ = self.poll_release(context, end);
                self.outbound.poll(context, &connection, writer)
            });
            if timeout(runtime, COMMIT_WAIT, &mut flush).await.is_none() {
                // The client moves to another broker sooner than the writer gives up.
                connection.session().drop_responses();
                timeout(runtime, FLUSH_TIMEOUT, flush).await;
            }
        }
        self.outbound = Outbound::default();
    }

    /// Saves the session, commits the will and releases the client id. It may run in another task.
    pub(crate) async fn release(mut self: Box<Self>, end: End) {
        poll_fn(|context| self.poll_release(context, end)).await;
    }

    /// Finishes the appends, and then releases the session. Errors only concern the responses.
    fn poll_release(&mut self, context: &mut Context<'_>, end: End) -> Poll<()> {
        let Self {
            connection,
            jobs,
            inbound,
            ..
        } = self;
        let _ = jobs.poll(context);
        let _ = inbound.poll_commits(context, connection);
        let _ = inbound.start_round(context, connection, jobs);
        if inbound.poll_all_published(context).is_ready()
            && let Some(registration) = self.registration.take()
        {
            let connection = Rc::clone(connection);
            let _ = jobs.start(context, Job::Release, async move {
                connection.release(end).await;
                // The next connection of the session charges its filters again.
                connection.subscriber.charge.take();
                drop(registration);
                Ok(())
            });
        }
        if self.registration.is_some() || jobs.is_running(Job::Release) {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}
