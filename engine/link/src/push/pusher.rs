//! The task of a push link on one broker. It passes events to the sender, and starts what that asks for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use highwater_broker::access::Router;
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::task::{LocalBoxFuture, timeout, yield_now};
use highwater_runtime::{interval, warn};
use highwater_types::{TopicIdPartition, strict_checks};

use super::headers::Route;
use super::leaders::{Leader, Leaders, Progress};
use super::outcome::Failure;
use super::read::{Read, TooLarge};
use super::sender::{ReadResult, Sender, Window};
use super::session::{self, Session};
use super::source::{ReadPlan, SkipError};
use super::{Scope, Skip, read};
use crate::context::{COMMIT_TIMEOUT, LinkContext};
use crate::status::{Task, note_throttling};

/// After a crash, the records of about this time are repeated.
const STORE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a shutdown waits for the requests in flight. With the commit, it is within the link's time.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);
/// The concurrent reads. Together they may exceed their reserved memory by the window.
const READS_MAX: usize = 8;
/// The concurrent reads from the object store, which may be slow.
const TIERED_READS_MAX: usize = 4;

/// The state of the task.
pub(super) struct Pusher {
    context: Arc<LinkContext>,
    router: Rc<Router>,
    sender: Sender,
    leaders: Leaders,
    /// `None` once the link is removed.
    session: Option<Session>,
    /// The partitions that are paused for a planned leader change, and whether each is ready for it.
    transfers: BTreeMap<TopicIdPartition, bool>,
    jobs: FuturesUnordered<LocalBoxFuture<'static, Event>>,
    read_count: usize,
    tiered_read_count: usize,
    /// The partitions that wait for a read from the object store to end. They are woken in turn.
    deferred: BTreeSet<TopicIdPartition>,
    /// The reads of inherited batches, and those that have found a batch far above their reserved
    /// memory. They run one at a time.
    large_reads: VecDeque<Read>,
    is_reading_large: bool,
    /// The skips that wait for a retry of their record to end.
    skips: Vec<Skip>,
    /// The skips that wait until this `skipped_count` of their partition is stored.
    unstored_skips: Vec<(Skip, u64)>,
    is_storing: bool,
    store_at: Duration,
    /// When the partitions were last visited, and the metadata index at that time.
    last_tick: Option<(Duration, u64)>,
    /// What this link has added to the memory account.
    counted_len: usize,
}

enum Event {
    Read(Box<Read>, Result<Option<ReadResult>, TooLarge>),
    Stored(Progress),
    Session(Box<session::Event>),
}

impl Pusher {
    pub(super) fn new(context: &Arc<LinkContext>) -> Self {
        Self {
            context: Arc::clone(context),
            router: Rc::new(Router::shared(Arc::clone(&context.broker))),
            sender: Sender::default(),
            leaders: Leaders::new(context),
            session: None,
            transfers: BTreeMap::new(),
            jobs: FuturesUnordered::new(),
            read_count: 0,
            tiered_read_count: 0,
            deferred: BTreeSet::new(),
            large_reads: VecDeque::new(),
            is_reading_large: false,
            skips: Vec::new(),
            unstored_skips: Vec::new(),
            is_storing: false,
            store_at: Duration::ZERO,
            last_tick: None,
            counted_len: 0,
        }
    }

    /// Runs until the link stops, and then stores its progress.
    pub(super) async fn run(mut self) {
        let context = Arc::clone(&self.context);
        let runtime = context.runtime();
        let mut stopping = pin!(context.stopping().fuse());
        let mut drain_deadline = None;
        let mut events = Vec::new();
        loop {
            let now = runtime.mono();
            self.follow_link(now, &mut events);
            self.follow_leadership(now);
            self.follow_transfers(now);
            events.drain(..).for_each(|event| self.handle(event, now));
            if context.is_stopping() {
                let deadline = *drain_deadline.get_or_insert(now + DRAIN_TIMEOUT);
                if !self.sender.drain() || now >= deadline || self.session.is_none() {
                    break;
                }
            }
            let wait = self.step(now).saturating_sub(now);
            yield_now().await;
            let mut changed = context.push.ready.notified();
            let woken = poll_fn(|cx| {
                while let Poll::Ready(Some(event)) = self.jobs.poll_next_unpin(cx) {
                    events.push(event);
                }
                while let Some(event) = self.session.as_mut().and_then(|open| open.poll_event(cx)) {
                    events.push(Event::Session(Box::new(event)));
                }
                let is_woken = !events.is_empty()
                    || changed.poll_unpin(cx).is_ready()
                    || stopping.poll_unpin(cx).is_ready();
                if is_woken {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            timeout(runtime, wait, woken).await;
        }
        self.store_finally().await;
    }

    /// Replaces the session if the link has changed, and then discards the old one's `events`.
    fn follow_link(&mut self, now: Duration, events: &mut Vec<Event>) {
        let link = self.context.link();
        if link.as_ref() == self.session.as_ref().map(|session| &session.link) {
            return;
        }
        events.retain(|event| !matches!(event, Event::Session(_)));
        let failure = Failure {
            problem: LinkProblem::passing("reconnecting, because the link has changed"),
            is_unreachable: false,
        };
        self.sender.disconnect(&failure, now);
        if let Some(id) = link
            .as_ref()
            .and_then(|link| link.remote_cluster_id.as_ref())
        {
            self.sender.set_cluster(id, now);
        }
        self.session = link.map(|link| Session::new(&self.context, link));
        self.last_tick = None;
    }

    /// Wakes the partitions that have changed, and visits all of them when that is due.
    fn follow_leadership(&mut self, now: Duration) {
        let metadata = self.context.broker.metadata();
        let applied = metadata.applied();
        let mut is_due = self.last_tick.is_none_or(|(at, index)| {
            now >= at + interval::SLOW_TICK || index != applied && now >= at + interval::TICK
        });
        for key in self.context.push.ready.take() {
            self.sender.wake(key);
            is_due |= self.leaders.get(key).is_some_and(|leader| {
                let leader_now = || metadata.state().partition_by_id(key)?.leader;
                leader.has_lost_tail(&self.sender)
                    || !leader.is_leading() && leader_now() != Some(metadata.broker())
            });
        }
        if is_due {
            self.last_tick = Some((now, applied));
            self.leaders.reconcile(&mut self.sender, now);
            self.report(now);
        }
    }

    /// Pauses the partitions that are about to get another leader, and resumes those that have not.
    fn follow_transfers(&mut self, now: Duration) {
        let epoch_of = |key| self.leaders.get(key).map(|leader| leader.epoch);
        let pending = self.context.push.transfers.pending(now, epoch_of);
        for key in self.transfers.keys().chain(pending.keys()) {
            self.sender.set_paused(*key, pending.contains_key(key), now);
        }
        self.transfers = pending;
    }

    fn report(&mut self, now: Duration) {
        let status = &self.context.status;
        let mut partitions = self.leaders.tick(&mut self.sender, now);
        if self.context.broker.lease_expired() {
            partitions.clear();
        }
        if self.session.as_ref().is_some_and(Session::is_throttled) {
            note_throttling(&mut partitions, "producer_byte_rate");
        }
        status.set_partitions(partitions);
        let Some(session) = &self.session else {
            return;
        };
        let unreachable = self.sender.unreachable().map(|problem| &problem.message);
        match session.failure().or(unreachable) {
            Some(failure) => status.fail(Task::Records, failure),
            None => status.succeed(Task::Records),
        }
        let renamed = session.renamed.iter().filter_map(|topic| {
            let message = "mqtt.client-id and mqtt.user are sent as mqtt.origin-client-id and \
                 mqtt.origin-user, because the link's user lacks ClusterAction in the other cluster";
            let name = self.leaders.names.get(topic)?;
            Some((name.clone(), LinkProblem::passing(message)))
        });
        status.set_topic_problems(renamed.collect());
        if strict_checks::are_enabled() {
            self.sender.check();
        }
    }

    fn handle(&mut self, event: Event, now: Duration) {
        match event {
            Event::Read(read, Err(TooLarge)) => self.large_reads.push_back(*read),
            Event::Read(read, Ok(result)) => {
                let Read {
                    key,
                    plan,
                    is_tiered,
                    excess_max,
                    ..
                } = *read;
                self.is_reading_large &= excess_max.is_some();
                if is_tiered {
                    self.tiered_read_count -= 1;
                    let next = self.deferred.range(key..).chain(&self.deferred).next();
                    if let Some(next) = next.copied() {
                        self.deferred.remove(&next);
                        self.sender.wake(next);
                    }
                } else {
                    self.read_count -= 1;
                }
                self.on_read(key, &plan, result, now);
            }
            Event::Stored(stored) => {
                self.is_storing = false;
                self.leaders.on_stored(stored);
                let is_stored = |(skip, count): &mut (Skip, u64)| {
                    self.leaders.has_stored_skips(skip.key, *count)
                };
                for (skip, _) in self.unstored_skips.extract_if(.., is_stored) {
                    _ = skip.response.send(Ok(()));
                }
            }
            Event::Session(event) => {
                let session = self.session.as_mut().expect("it has sent the event");
                session.handle(*event, &mut self.sender, now);
            }
        }
    }

    fn on_read(
        &mut self,
        key: TopicIdPartition,
        plan: &ReadPlan,
        result: Option<ReadResult>,
        now: Duration,
    ) {
        // After a leader change, the records may be from another log.
        let is_readable = self.leaders.get(key).is_some_and(Leader::is_readable);
        let has_failed = is_readable && result.is_none();
        self.leaders.observe_read(key, plan.from, has_failed, now);
        let result = result.filter(|_| is_readable);
        let looped_count = result.as_ref().map_or(0, |result| result.looped_count);
        let timestamp = result.as_ref().and_then(|result| result.first_timestamp);
        if self.sender.finish_read(key, plan, result, now) {
            self.context.status.count_looped(looped_count);
            if let Some(timestamp) = timestamp {
                self.leaders.observe_timestamp(key, timestamp);
            }
        }
    }

    /// Starts what is possible now. Returns when to do so again, if no event comes first.
    fn step(&mut self, now: Duration) -> Duration {
        let mut wake_at = now + interval::TICK;
        self.apply_skips();
        if !self.context.broker.lease_expired() {
            if let Some(session) = &mut self.session {
                let at = session.start_calls(&mut self.sender, &self.leaders.names, now);
                wake_at = at.map_or(wake_at, |at| at.min(wake_at));
            }
            if !self.context.is_stopping() {
                self.start_reads(now);
            }
            self.store_if_due(now);
        }
        self.account();
        wake_at
    }

    fn start_reads(&mut self, now: Duration) {
        let Some(session) = &self.session else {
            return;
        };
        let window = Window {
            bytes_max: self.context.window_bytes(),
            bytes_useful: session.bytes_useful(),
        };
        // First, because other reads would take the room that it waits for.
        self.start_large_read(window);
        let session = self.session.as_ref().expect("it was checked above");
        while self.read_count < READS_MAX
            && let Some(key) = self.sender.next_ready(window)
        {
            let end = self.leaders.readable_end(key, &mut self.sender);
            let cursor = self.sender.source_mut(key).cursor;
            if cursor >= end {
                continue;
            }
            let leader = self.leaders.get(key).expect("a source has a leader");
            let is_tiered = cursor < leader.replica.offsets().start;
            if is_tiered && self.tiered_read_count == TIERED_READS_MAX {
                self.deferred.insert(key);
                continue;
            }
            let Some(plan) = self.sender.begin_read(key, end, window, now) else {
                continue;
            };
            self.tiered_read_count += usize::from(is_tiered);
            self.read_count += usize::from(!is_tiered);
            let topic = &self.leaders.names[&key.topic];
            let state = self.context.broker.metadata().state();
            let route = Route {
                cluster_id: state.cluster_id().to_string(),
                stores_mqtt: state.mapping().is_target(key.topic, topic),
                topic: topic.clone(),
                topic_id: key.topic,
                partition: key.partition,
                remote_cluster_id: self.sender.remote_cluster_id.clone(),
                remote_topic: session.link.definition.remote_name(topic),
            };
            let read = Read {
                key,
                plan,
                route,
                is_tiered,
                excess_max: Some(window.bytes_max / READS_MAX),
            };
            if read.plan.inherited.is_empty() {
                self.spawn_read(read);
            } else {
                self.large_reads.push_back(read);
            }
        }
        self.start_large_read(window);
    }

    /// Starts the oldest of the large reads, once the previous one has left room.
    fn start_large_read(&mut self, window: Window) {
        let reserved_len = self
            .large_reads
            .iter()
            .map(|read| read.plan.bytes_max)
            .sum();
        if !self.is_reading_large
            && self.sender.has_room(window, reserved_len)
            && let Some(read) = self.large_reads.pop_front()
        {
            self.is_reading_large = true;
            let excess_max = None;
            self.spawn_read(Read { excess_max, ..read });
        }
    }

    fn spawn_read(&self, read: Read) {
        let router = Rc::clone(&self.router);
        self.jobs.push(Box::pin(async move {
            let result = read::read(&router, &read).await;
            Event::Read(Box::new(read), result)
        }));
    }

    fn apply_skips(&mut self) {
        self.skips.append(&mut self.context.push.skips.lock());
        self.skips.retain(|skip| !skip.response.is_canceled());
        self.unstored_skips
            .retain(|(skip, _)| !skip.response.is_canceled());
        for skip in std::mem::take(&mut self.skips) {
            let Skip { key, offset, .. } = skip;
            let end =
                (self.leaders.get(key)).map_or(offset, |it| it.replica.offsets().high_watermark);
            let skipped = match skip.scope {
                Scope::Record => self.sender.skip(key, offset),
                Scope::Cause => self.sender.skip_cause(key, offset, end),
            };
            match skipped {
                Ok(()) => {
                    self.context.runtime().mark("link.push-skipped");
                    self.leaders.has_urgent_progress = true;
                    let skipped_count = self.sender.source_mut(key).skipped_count;
                    self.unstored_skips.push((skip, skipped_count));
                }
                Err(SkipError::InFlight) => self.skips.push(skip),
                Err(SkipError::NotStopped) => {
                    _ = skip.response.send(Err(PeerRejection::impossible(format!(
                        "the partition has not stopped at offset {offset}. See `highwater link status`"
                    ))));
                }
            }
        }
    }

    fn store_if_due(&mut self, now: Duration) {
        let is_urgent =
            self.leaders.has_urgent_progress || self.transfers.values().any(|is_ready| !is_ready);
        if self.is_storing || now < self.store_at && !is_urgent {
            return;
        }
        self.store_at = now + STORE_INTERVAL;
        let mut progress = self.leaders.unstored(&mut self.sender);
        self.release_transfers(&progress);
        if progress.is_empty() {
            return;
        }
        self.is_storing = true;
        let context = Arc::clone(&self.context);
        self.jobs.push(Box::pin(async move {
            let stored = context.store_progress(progress.clone()).await;
            if stored.len() < progress.len() {
                context.runtime().sleep(interval::RETRY).await;
            }
            progress.retain(|(key, ..)| stored.contains(key));
            Event::Stored(progress)
        }));
    }

    /// Lets the leader change for the paused partitions that are not among the `unstored` ones.
    fn release_transfers(&self, unstored: &Progress) {
        for key in self.transfers.keys() {
            let is_stored = unstored
                .binary_search_by_key(key, |(key, ..)| *key)
                .is_err();
            // Progress cannot be stored until the link has noticed the new leader epoch.
            let is_outdated = |leader: &Leader| leader.replica.is_leader() && !leader.is_leading();
            if is_stored && !self.leaders.get(*key).is_some_and(is_outdated) {
                self.context.push.transfers.set_ready(*key);
            }
        }
    }

    /// Stores exactly what was sent, so that a restart repeats nothing.
    async fn store_finally(&mut self) {
        self.session = None;
        self.account();
        let runtime = self.context.runtime();
        let stored = async {
            while self.context.link().is_some() {
                let progress = self.leaders.unstored(&mut self.sender);
                let count = progress.len();
                if count == 0 || self.context.store_progress(progress).await.len() == count {
                    return;
                }
                runtime.sleep(interval::RETRY).await;
            }
        };
        if timeout(runtime, COMMIT_TIMEOUT, stored).await.is_none() {
            runtime.mark("link.push-stop-not-stored");
            warn!(
                runtime,
                "link {}: stopping without storing the progress, because the controller has not \
                 committed it in time. The records of the last seconds will be sent again",
                self.context.name
            );
        }
    }

    /// Passes the sender's counts on to the status, the memory account and the simulator.
    fn account(&mut self) {
        let context = &self.context;
        let acknowledged_count = std::mem::take(&mut self.sender.acknowledged_count);
        context.status.count_copied(acknowledged_count, 0);
        let held_len = self.sender.held_len();
        context
            .memory
            .add(held_len.saturating_sub(self.counted_len));
        context
            .memory
            .sub(self.counted_len.saturating_sub(held_len));
        self.counted_len = held_len;
        for mark in self.sender.marks.drain(..) {
            context.runtime().mark(mark);
        }
    }
}

impl Drop for Pusher {
    fn drop(&mut self) {
        self.context.memory.sub(self.counted_len);
    }
}
