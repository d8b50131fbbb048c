//! One mirrored partition that this broker leads: its cursor, its fetched batches and its status.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Isolation, Partition};
use highwater_protocol_admin::links::{LinkProblem, PartitionLinkStatus};
use highwater_protocol_kafka::batch::mirror::{Converter, MirrorError};
use highwater_runtime::{Backoff, Runtime};
use highwater_types::{EpochEnd, LeaderEpoch, LinkProgress, Offset, TopicIdPartition};

use super::cursor::{Cursor, Query, SourceLeader};
use super::fetcher::{FETCH_WAIT, ResponseMemory};
use super::log_start::DelayedDeletions;
use super::problems;
use crate::context::LedPartition;
use crate::lag::LagClock;

/// The pause after a batch that does not fit in memory. Each attempt closes the connection.
const TOO_LARGE_PAUSE: Duration = Duration::from_secs(60);

/// A mirrored partition, during one local leader epoch.
pub(super) struct PulledPartition {
    pub(super) replica: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    pub(super) state: RefCell<State>,
}

pub(super) struct State {
    pub(super) cursor: Cursor,
    pub(super) deletions: DelayedDeletions,
    /// The offsets that the cursor has accepted, in order. Only the appender removes any.
    pub(super) queue: VecDeque<Queued>,
    /// Whether the appender has this partition in one of its lists.
    pub(super) is_listed: bool,
    /// Since when the log accepts no batches, and why if that is a problem.
    pub(super) blocked: Option<(Duration, Option<LinkProblem>)>,
    /// This broker no longer leads the partition in this epoch.
    pub(super) is_retired: bool,
    /// Why the source's metadata names no leader, or why that rejects the requests.
    pub(super) source_problem: Option<LinkProblem>,
    /// The offset from which the source's batches cannot be converted.
    bad_batch: Option<(Offset, LinkProblem)>,
    /// No request is sent before this time.
    retry_at: Duration,
    backoff: Backoff,
    lag: LagClock,
    /// When the source's leader last responded to a fetch, and its high watermark then.
    contact: Option<(Duration, Offset)>,
    /// When this leader began, until its initial lag is known.
    unestimated_since: Option<Duration>,
}

/// Fetched offsets that are not appended yet.
pub(super) struct Queued {
    pub(super) converter: Converter,
    /// The size of their batches on the wire.
    pub(super) wire_len: usize,
    pub(super) memory: Rc<ResponseMemory>,
}

impl PulledPartition {
    pub(super) fn new(led: LedPartition, runtime: &Runtime) -> Self {
        let end = led.replica.with_log(|log| {
            let last = Offset(log.end().0.saturating_sub(1));
            EpochEnd {
                epoch: log.epochs().epoch_at(last).unwrap_or(led.epoch),
                end_offset: log.end(),
            }
        });
        let stored = match led.progress {
            Some(LinkProgress::Pull(progress)) => Some(progress),
            Some(LinkProgress::Push(_)) | None => None,
        };
        if stored.is_some() {
            runtime.mark("link.pull-resumed");
        }
        let state = State {
            cursor: Cursor::new(led.epoch, end, stored),
            queue: VecDeque::new(),
            deletions: DelayedDeletions::default(),
            is_listed: false,
            blocked: None,
            is_retired: false,
            source_problem: None,
            bad_batch: None,
            retry_at: Duration::ZERO,
            backoff: Backoff::PEER,
            lag: LagClock::new(runtime.mono(), Duration::ZERO),
            contact: None,
            unestimated_since: Some(runtime.mono()),
        };
        Self {
            replica: led.replica,
            epoch: led.epoch,
            state: RefCell::new(state),
        }
    }

    pub(super) fn key(&self) -> TopicIdPartition {
        self.replica.key()
    }

    /// Whether this is still the state of `led`. The recovery from a disk failure can shorten the log,
    /// and the store of a predecessor in the same epoch can complete late.
    pub(super) fn continues(&self, led: &LedPartition) -> bool {
        let cursor = &self.state.borrow().cursor;
        let is_stopped =
            matches!(&led.progress, Some(LinkProgress::Pull(stored)) if stored.stop.is_some());
        Arc::ptr_eq(&self.replica, &led.replica)
            && self.epoch == led.epoch
            && cursor.end() == self.replica.offsets().end
            && (!is_stopped || cursor.stopped().is_some())
    }

    pub(super) fn retire(&self) {
        let mut state = self.state.borrow_mut();
        state.is_retired = true;
        state.cursor.set_leader(None);
    }

    pub(super) fn status(&self, now: Duration) -> PartitionLinkStatus {
        let (state, name) = (&mut *self.state.borrow_mut(), self.replica.name());
        let position = self.replica.offsets().high_watermark;
        let end = state.cursor.end();
        state.lag.advance(position);
        state.bad_batch.take_if(|(offset, _)| *offset < end);
        let problem = (state.cursor.stopped().map(problems::stopped))
            .or_else(|| Some(state.bad_batch.as_ref()?.1.clone()))
            .or_else(|| state.blocked.as_ref()?.1.clone())
            .or_else(|| state.source_problem.clone());
        // A promotion takes a known lag without a problem as proof that the leader is validated.
        let is_validated = state.cursor.source().is_some();
        let contact = state.contact.filter(|_| is_validated || problem.is_some());
        let lag_records = contact.map(|(_, source_end)| source_end.since(position));
        // The source would have completed the waiting fetch if it had new records.
        let is_current = is_validated
            && lag_records == Some(0)
            && contact.is_some_and(|(at, _)| now < at + 2 * FETCH_WAIT);
        if is_current {
            state.unestimated_since = None;
        }
        let lag = if is_current {
            Duration::ZERO
        } else {
            state.lag.lag(now)
        };
        PartitionLinkStatus {
            topic: name.topic.to_string(),
            partition: name.partition,
            position,
            lag_records,
            lag_ms: u64::try_from(lag.as_millis()).unwrap_or(u64::MAX),
            missed_count: state.cursor.missed_count(),
            skipped_count: 0,
            problem,
        }
    }

    /// Whether this leader has not caught up at once, and does not know for how long it has lagged.
    pub(super) fn needs_lag_estimate(&self, now: Duration) -> bool {
        let since = self.state.borrow().unestimated_since;
        since.is_some_and(|since| now >= since + FETCH_WAIT)
    }

    /// Takes the age of the newest copied record as the initial lag. It may read the disk.
    pub(super) async fn estimate_lag(&self, runtime: &Runtime) {
        let reader = self.replica.leader_reader(Some(self.epoch));
        reader.prefetch_time(None).await;
        let newest = reader.find_max_time(Isolation::ReadUncommitted);
        let mut state = self.state.borrow_mut();
        if let Ok(newest) = newest
            && state.unestimated_since.take().is_some()
            && let Some(newest) = newest
            && let Ok(age_ms) = u64::try_from(runtime.wall_ms().saturating_sub(newest.timestamp))
        {
            state.lag = LagClock::new(runtime.mono(), Duration::from_millis(age_ms));
        }
    }
}

impl State {
    /// Follows the source's metadata.
    pub(super) fn set_leader(&mut self, leader: Result<SourceLeader, LinkProblem>) {
        if self.cursor.set_leader(leader.as_ref().ok().copied()) {
            (self.retry_at, self.source_problem) = (Duration::ZERO, None);
        }
        if let Err(problem) = leader {
            self.source_problem = Some(problem);
        }
    }

    /// Like [`Cursor::next_query`], but also `None` during a backoff and while the log is blocked.
    pub(super) fn next_query(&mut self, now: Duration) -> Option<Query> {
        if now < self.retry_at || self.blocked.is_some() {
            self.cursor.cancel_query();
            return None;
        }
        self.cursor.next_query()
    }

    /// Whether the next request is far enough away for a long poll without this partition.
    pub(super) fn is_paused_for_long(&self, now: Duration) -> bool {
        self.retry_at >= now + FETCH_WAIT
    }

    /// Records that the source's leader has responded to a fetch without an error.
    pub(super) fn on_contact(&mut self, now: Duration) {
        if let Some(source) = self.cursor.source() {
            self.lag.observe(source.high_watermark, now);
            (self.contact, self.source_problem) = (Some((now, source.high_watermark)), None);
            self.backoff = Backoff::PEER;
        }
    }

    /// Delays the next request.
    pub(super) fn pause(&mut self, now: Duration) {
        self.retry_at = now + self.backoff.next_delay();
    }

    /// Pauses the requests because of `problem`, and then validates the leader again.
    pub(super) fn fail(&mut self, problem: LinkProblem, now: Duration) {
        let delay = if problem.needs_operator {
            Backoff::OUTAGE.max()
        } else {
            self.backoff.next_delay()
        };
        self.cursor.revalidate();
        (self.retry_at, self.source_problem) = (now + delay, Some(problem));
    }

    /// Pauses the requests, because the batch at `offset` or the next one cannot be converted.
    pub(super) fn reject_batch(&mut self, offset: Offset, error: &MirrorError, now: Duration) {
        self.bad_batch = Some((offset, problems::bad_batch(offset, error)));
        self.retry_at = now + Backoff::OUTAGE.max();
    }

    /// Pauses the requests, because the next batch does not fit in memory.
    pub(super) fn reject_size(&mut self, problem: LinkProblem, now: Duration) {
        self.cursor.revalidate();
        (self.retry_at, self.source_problem) = (now + TOO_LARGE_PAUSE, Some(problem));
    }

    /// Drops the queue, whose batches are then fetched again.
    pub(super) fn discard(&mut self) {
        self.queue.clear();
        self.cursor.rewind();
    }
}
