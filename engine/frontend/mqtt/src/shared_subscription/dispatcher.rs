//! Runs one shared subscription: reads the log, saves the assignments and serves the members.
//!
//! An assignment is durable before its member gets it, so a dispatcher that takes over after a
//! crash never gives the record to a second member unless the first one is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_protocol_mqtt::topic;
use highwater_runtime::task::{oneshot, timeout, yield_now};
use highwater_runtime::{Lock, Runtime, error};
use highwater_types::{ConnectionEnd, Offset, SessionUser, TopicIdPartition, plant};

use super::access::MemberAccess;
use super::group::{SharedSubscription, StoredMember};
use super::{SharedSubscriptionDispatchers, is_coordinator, key_of};
use crate::delivery::tailer::{READ_BYTES, report_deleted};
use crate::filter::topic_filter;
use crate::mapping::source::{self, RecordMapper};
use crate::mapping::topics::{self, RETRY_BACKOFF};
use crate::peer::{
    MemberReport, SharedSubscriptionAction, SharedSubscriptionRequest, SharedSubscriptionResponse,
};
use crate::store::format::{Progress, Source, decode_subscriptions};
use crate::store::{self, SessionHandle, Snapshot};

/// How often the members' timeouts are checked, and changes that can wait are saved.
const TICK: Duration = Duration::from_millis(500);

/// A dispatcher stops after this long without a connected member.
const IDLE: Duration = Duration::from_secs(5);

/// How long a call waits for the group to be loaded, or for its change to be durable.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one read waits for records.
const READ_WAIT: Duration = Duration::from_secs(1);

/// The dispatcher of one group. Calls arrive on any core; its tasks run on one.
pub(super) struct Dispatcher {
    pub(super) filter: String,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    /// `None` before it is loaded and after the dispatcher has stopped.
    group: Option<SharedSubscription>,
    is_stopped: bool,
    /// The [`SharedSubscription::version`] that is durable.
    saved_version: u64,
    /// The tasks that wait for any change. Dropping a sender wakes its task.
    waiters: Vec<oneshot::Sender<()>>,
    /// The newest poll of each member that waits for assignments.
    polls: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Dispatcher {
    pub(super) fn new(filter: &str) -> Self {
        Self {
            filter: filter.to_owned(),
            state: Lock::default(),
        }
    }

    /// Applies `change` to the group, and wakes the tasks. Returns `None` if there is no group.
    fn update<T>(&self, change: impl FnOnce(&mut SharedSubscription) -> T) -> Option<T> {
        let state = &mut *self.state.lock();
        let result = change(state.group.as_mut()?);
        state.waiters.clear();
        Some(result)
    }

    /// Waits until `check` returns a value, given the group and its saved version. Returns `None`
    /// if the dispatcher stops first.
    async fn until<T>(
        &self,
        mut check: impl FnMut(&mut SharedSubscription, u64) -> Option<T>,
    ) -> Option<T> {
        loop {
            let changed = {
                let state = &mut *self.state.lock();
                if state.is_stopped {
                    return None;
                }
                if let Some(group) = &mut state.group {
                    let version = group.version;
                    let value = check(group, state.saved_version);
                    if group.version != version {
                        state.waiters.clear();
                    }
                    if value.is_some() {
                        return value;
                    }
                }
                state.waiters.retain(|waiter| !waiter.is_canceled());
                let (sender, changed) = oneshot::channel();
                state.waiters.push(sender);
                changed
            };
            let _ = changed.await;
        }
    }

    /// Handles a member's call. After `None` the member retries.
    pub(super) async fn handle(
        &self,
        shares: &SharedSubscriptionDispatchers,
        call: &SharedSubscriptionRequest,
    ) -> Option<SharedSubscriptionResponse> {
        let (runtime, report) = (shares.ctx.broker.runtime(), &call.report);
        let is_loaded = self.until(|group, _| Some(group.has_member(report.member)));
        let is_member = timeout(runtime, CALL_TIMEOUT, is_loaded).await??;
        let result = match &call.action {
            SharedSubscriptionAction::Poll(wait_ms) => {
                return self
                    .poll(runtime, report, Duration::from_millis((*wait_ms).into()))
                    .await;
            }
            SharedSubscriptionAction::Join { member, starts } => {
                plant!(EndedGroupContinues => let is_member = true);
                if !is_member {
                    self.remove_ended_members(shares).await?;
                }
                let ends = starts.iter().copied().collect();
                self.update(|group| group.join(runtime.mono(), report, member, &ends))?
            }
            SharedSubscriptionAction::Disconnect(expiry_s) => self
                .update(|group| group.disconnect(runtime.mono(), report, *expiry_s))
                .map(Ok)?,
            SharedSubscriptionAction::Return => {
                self.update(|group| group.report(runtime.mono(), report))?
            }
            SharedSubscriptionAction::Leave => self
                .update(|group| group.leave(runtime.mono(), report))
                .map(Ok)?,
        };
        let mut version = None;
        let saved = self
            .until(|group, saved| (saved >= *version.get_or_insert(group.version)).then_some(()));
        timeout(runtime, CALL_TIMEOUT, saved).await??;
        Some(
            result
                .err()
                .unwrap_or(SharedSubscriptionResponse::Assigned(Vec::new())),
        )
    }

    async fn poll(
        &self,
        runtime: &Runtime,
        report: &MemberReport,
        wait: Duration,
    ) -> Option<SharedSubscriptionResponse> {
        if let Err(rejection) = self.update(|group| group.report(runtime.mono(), report))? {
            return Some(rejection);
        }
        let hand_out = |state: &mut State| {
            let saved_version = state.saved_version;
            plant!(ShareAssignedBeforeSave => let saved_version = u64::MAX);
            Some(state.group.as_mut()?.hand_out(report, saved_version))
        };
        let (sender, assigned) = oneshot::channel();
        {
            let state = &mut *self.state.lock();
            let assignments = hand_out(state)?;
            if !assignments.is_empty() {
                return Some(SharedSubscriptionResponse::Assigned(assignments));
            }
            state.polls.insert(report.member, sender);
        }
        timeout(runtime, wait, assigned).await;
        hand_out(&mut self.state.lock()).map(SharedSubscriptionResponse::Assigned)
    }

    /// Removes offline members until one still has its session. A new member must not get the
    /// backlog of a group that has ended while no dispatcher was running.
    async fn remove_ended_members(&self, shares: &SharedSubscriptionDispatchers) -> Option<()> {
        let router = Router::shared(Arc::clone(&shares.ctx.broker));
        while let Some((id, client_id)) = self.update(|group| group.offline_member())? {
            if self.check_member((shares, &router), id, &client_id).await? {
                break;
            }
        }
        Some(())
    }

    /// Looks up the session of a member. Returns whether it is still subscribed.
    async fn check_member(
        &self,
        (shares, router): (&SharedSubscriptionDispatchers, &Router),
        id: u64,
        client_id: &str,
    ) -> Option<bool> {
        let session = store::describe((&shares.store, router), client_id).await?;
        let stored = session.and_then(|session| {
            let subscriptions = decode_subscriptions(&session.subscriptions).ok()?;
            subscriptions
                .iter()
                .find(|it| it.source == Source::Member(id))?;
            Some(StoredMember {
                epoch: session.epoch,
                is_connected: session.disconnected_ms.is_none(),
                sent_below: Progress::decode(&session.progress).ok()?.sent_below(id),
            })
        });
        shares
            .ctx
            .broker
            .runtime()
            .mark("mqtt.share-member-checked");
        self.update(|group| group.checked(id, stored))?;
        Some(stored.is_some())
    }

    /// Loads the group and runs it, until it is idle or another broker coordinates it.
    pub(super) async fn run(
        self: &Arc<Self>,
        shares: &Arc<SharedSubscriptionDispatchers>,
        router: &Rc<Router>,
    ) {
        let runtime = shares.ctx.broker.runtime();
        // The group must not expire before its first save has set the real interval.
        let key = (key_of(&self.filter).into(), SessionUser::Broker);
        let mut handle = SessionHandle::new(&shares.store, key, u32::MAX).await;
        if let Some(handle) = &mut handle
            && let Ok(resumed) = handle
                .acquire(router, (false, None), || {
                    is_coordinator(shares, &self.filter)
                })
                .await
        {
            let group = SharedSubscription::decode(&resumed.unwrap_or_default().1, runtime.mono());
            let group = group.unwrap_or_else(|why| {
                error!(
                    runtime,
                    "the shared subscription {} starts again at the end of the log: {why}",
                    self.filter
                );
                SharedSubscription::default()
            });
            self.state.lock().group = Some(group);
            self.update(|_| ());
            runtime.spawn(
                "mqtt share members",
                Arc::clone(self).check_members(Arc::clone(shares), Rc::clone(router)),
            );
            self.serve(shares, router, handle).await;
        }
        let stopped = State {
            is_stopped: true,
            ..State::default()
        };
        let group = std::mem::replace(&mut *self.state.lock(), stopped).group;
        if let Some(handle) = handle {
            let snapshot = group.map(|mut group| snapshot(&mut group, &handle));
            timeout(
                runtime,
                CALL_TIMEOUT,
                handle.release(
                    router,
                    snapshot.unwrap_or_default(),
                    ConnectionEnd::WithoutWill,
                ),
            )
            .await;
        }
    }

    /// Saves the group whenever it changes, and starts a reader for each partition.
    async fn serve(
        self: &Arc<Self>,
        shares: &Arc<SharedSubscriptionDispatchers>,
        router: &Rc<Router>,
        handle: &SessionHandle,
    ) -> Option<()> {
        let (runtime, mut followed) = (shares.ctx.broker.runtime(), BTreeSet::new());
        let (mut active_at, mut tick_at) = (runtime.mono(), Duration::ZERO);
        while is_coordinator(shares, &self.filter) && runtime.mono() < active_at + IDLE {
            let is_tick = runtime.mono() >= tick_at;
            if is_tick {
                tick_at = runtime.mono() + TICK;
                let added = topics::message_partitions(&shares.ctx.broker).into_iter();
                for partition in added.filter(|it| followed.insert(*it)) {
                    runtime.spawn(
                        "mqtt share reader",
                        Arc::clone(self).read(Arc::clone(shares), Rc::clone(router), partition),
                    );
                }
                let mut access = MemberAccess::new(&shares.ctx, &self.filter);
                self.update(|group| {
                    group.tick(runtime.mono());
                    group.remove_offline(|member| !access.allows(member, None));
                })?;
            }
            let changed = self.until(|group, saved| {
                if group.has_connected_members() {
                    active_at = runtime.mono();
                }
                group.assign_returned();
                let is_due = group.version > saved || is_tick && group.is_dirty;
                is_due.then(|| (group.version, snapshot(group, handle)))
            });
            if let Some(changed) =
                timeout(runtime, tick_at.saturating_sub(runtime.mono()), changed).await
            {
                let (version, snapshot) = changed?;
                handle
                    .save(router, &handle.request(snapshot, None))
                    .await
                    .ok()?;
                let State {
                    group,
                    saved_version,
                    waiters,
                    polls,
                    ..
                } = &mut *self.state.lock();
                *saved_version = version;
                let group = group.as_ref()?;
                polls.retain(|id, poll| {
                    !poll.is_canceled() && !group.has_new_assignments(*id, version)
                });
                waiters.clear();
            }
        }
        Some(())
    }

    async fn check_members(
        self: Arc<Self>,
        shares: Arc<SharedSubscriptionDispatchers>,
        router: Rc<Router>,
    ) {
        let runtime = shares.ctx.broker.runtime();
        while let Some(members) = self.update(|group| group.members_to_check(runtime.mono())) {
            for (id, client_id) in members {
                // After a failure the member is due again later.
                self.check_member((&shares, &router), id, &client_id).await;
            }
            runtime.sleep(TICK).await;
        }
    }

    /// Offers the matching records of `partition` whenever a member has room.
    async fn read(
        self: Arc<Self>,
        shares: Arc<SharedSubscriptionDispatchers>,
        router: Rc<Router>,
        partition: TopicIdPartition,
    ) {
        let (broker, runtime) = (&shares.ctx.broker, shares.ctx.broker.runtime());
        let cursor = |group: &mut SharedSubscription, _| {
            group.assign_returned().then(|| group.cursors.of(partition))
        };
        while let Some(from) = self.until(cursor).await
            && broker.catalog().with_id(partition.topic).is_some()
        {
            let mut names = String::new();
            let (mut matching, end) =
                match source::follow(&router, partition, from, READ_BYTES, READ_WAIT).await {
                    Ok(records) => (
                        self.matching((&shares, partition), &records, &mut names),
                        records.end(),
                    ),
                    Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                        report_deleted(&shares.ctx, (partition, from, start), Some(&self.filter));
                        (Vec::new(), start)
                    }
                    // The partition has lost committed records.
                    Err(ReadFailure::OutOfRange { end, .. }) => (Vec::new(), end),
                    Err(ReadFailure::Unavailable) => {
                        runtime.sleep(RETRY_BACKOFF).await;
                        continue;
                    }
                };
            matching.reverse();
            let mut next = from;
            let offer_all = self.until(|group, _| {
                // The group starts again if its last member has left.
                if group.cursors.of(partition) != next {
                    return Some(());
                }
                let has_room = group.assign_returned();
                let mut access = MemberAccess::new(&shares.ctx, &self.filter);
                let mut offer = |(offset, qos, name): &mut (Offset, u8, Range<usize>)| {
                    let message = Some((&names[name.clone()], partition.topic));
                    let may_read = |member: (u64, &_)| access.allows(member, message);
                    has_room && group.offer((partition, *offset), *qos, may_read)
                };
                while matching.pop_if(&mut offer).is_some() {}
                next = matching.last().map_or(end, |(offset, ..)| *offset);
                group.cursors.set(partition, next);
                matching.is_empty().then_some(())
            });
            offer_all.await;
            yield_now().await;
        }
    }

    /// The offset, the QoS and the topic name of each of `records` that matches the group's filter.
    /// The name is a range of `names`, and is empty if no ACLs need it.
    fn matching(
        &self,
        (shares, partition): (&SharedSubscriptionDispatchers, TopicIdPartition),
        records: &Records,
        names: &mut String,
    ) -> Vec<(Offset, u8, Range<usize>)> {
        let mut mapper = RecordMapper::new(&shares.ctx.broker, partition);
        let has_authorizer = shares.ctx.security.settings().has_authorizer;
        let filter = topic_filter(&self.filter);
        let messages = mapper.messages(records.frames());
        let matching = messages.filter(|(_, message)| topic::matches(filter, message.topic));
        matching
            .map(|(offset, message)| {
                let start = names.len();
                names.extend(has_authorizer.then_some(message.topic));
                (offset, message.fields.qos, start..names.len())
            })
            .collect()
    }
}

fn snapshot(group: &mut SharedSubscription, handle: &SessionHandle) -> Snapshot {
    group.is_dirty = false;
    handle.expiry_s.set(group.expiry_s());
    Snapshot {
        subscriptions: Vec::new(),
        progress: Some(group.encode()),
    }
}
