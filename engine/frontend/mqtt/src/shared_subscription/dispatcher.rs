//! The state of one running shared subscription, and the requests of its members.

mod catch_up;
mod task;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Charge, Lock, Observation, Runtime};
use highwater_types::{
    LimitExceeded, Offset, Principal, Resource, SessionKey, TopicIdPartition, plant,
};

use super::access::MemberAccess;
use super::backlog::{MatchedRecords, SMALL_BYTES};
use super::group::{SharedSubscription, StoredMember};
use super::{Coordinator, Services};
use crate::delivery::trie::Owner;
use crate::mapping::offsets::StartOffsets;
use crate::peer::{
    Assignment, MemberHeartbeat, MemberReport, SharedSubscriptionAction, SharedSubscriptionRequest,
    SharedSubscriptionResponse,
};
use crate::session::DEFAULT_WINDOW;
use crate::store;
use crate::store::format::{Progress, Source, decode_subscriptions};

/// How long a call waits for the group to be loaded, or for its change to be durable.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory of one assignment, with its copies in a snapshot and in the member's session.
const ASSIGNMENT_BYTES: usize = 512;
/// Each save writes all assignments of a group, so beyond this many only one member at a time
/// gets more than the default window.
const ASSIGNMENTS_MAX: usize = 70_000;
/// The window of each member while its user has no memory for assignments.
const SCARCE_WINDOW: u16 = 2;

const MEMBERS: Resource = Resource {
    name: "mqtt_shared_member_bytes",
    limit: "mqtt.max.shared.member.bytes",
};

/// The dispatcher of one group. Calls arrive on any core; its tasks run on the core of the readers.
pub(super) struct Dispatcher {
    /// Unique within the process.
    pub(super) id: u64,
    pub(super) filter: String,
    /// Whose request started it; `None` for the sweep of dormant groups.
    pub(super) owner: Option<Principal>,
    /// The dispatcher stops with this leader epoch, because another may have run in the next.
    pub(super) coordinator: Coordinator,
    services: Arc<Services>,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    /// `None` before it is loaded and after the dispatcher has stopped.
    group: Option<SharedSubscription>,
    is_stopping: bool,
    /// The memory of the backlog, unless that is small.
    backlog_charge: Option<Charge>,
    /// The [`SharedSubscription::version`] that is durable.
    saved_version: u64,
    /// The cursors in the last snapshot, and when it was taken.
    saved_cursors: StartOffsets,
    saved_at: Duration,
    /// Whether a snapshot is due although nothing waits for it.
    is_save_due: bool,
    /// When a member was last connected.
    active_at: Duration,
    is_checking_members: bool,
    /// The partitions that a task of this group reads.
    catching_up: BTreeSet<TopicIdPartition>,
    /// The tasks that wait for any change. Dropping a sender wakes its task.
    waiters: Vec<oneshot::Sender<()>>,
}

impl State {
    /// The version up to which members get their assignments.
    fn visible_version(&self) -> u64 {
        plant!("share-assigned-before-save" => return u64::MAX);
        self.saved_version
    }
}

impl Dispatcher {
    pub(super) fn new(
        id: u64,
        (filter, owner): (&str, Option<Principal>),
        coordinator: Coordinator,
        services: &Arc<Services>,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            filter: filter.to_owned(),
            coordinator,
            services: Arc::clone(services),
            state: Lock::new(State {
                backlog_charge: owner.as_ref().map(|it| services.backlogs.charge(it, 0)),
                ..State::default()
            }),
            owner,
        })
    }

    fn runtime(&self) -> &Runtime {
        self.services.ctx.broker.runtime()
    }

    /// Applies `change` to the group, assigns what that allows, and wakes the members and tasks.
    /// Returns `None` if there is no group.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut SharedSubscription) -> T) -> Option<T> {
        let state = &mut *self.state.lock();
        let (version, group) = (state.visible_version(), state.group.as_mut()?);
        let result = change(group);
        let backlogs = &self.services.backlogs;
        let has_memory = |charge: &Charge| {
            backlogs.is_below_limit()
                || backlogs
                    .admit(charge.principal(), 1, highwater_types::Growth::New)
                    .is_ok()
        };
        match &state.backlog_charge {
            Some(charge) if !has_memory(charge) => group.limit_windows(Some(SCARCE_WINDOW)),
            Some(charge) if charge.amount() >= ASSIGNMENTS_MAX * ASSIGNMENT_BYTES => {
                group.limit_other_windows(DEFAULT_WINDOW);
            }
            _ => group.limit_windows(None),
        }
        self.assign(group);
        if let Some(charge) = &mut state.backlog_charge {
            let bytes = group.backlog.memory_len() + group.assigned_count() * ASSIGNMENT_BYTES;
            // Rounded down, so that a group which keeps up takes no lock.
            charge.resize(bytes - bytes % SMALL_BYTES);
        }
        self.services
            .notifications
            .add(group.take_notifications(version));
        state.waiters.clear();
        Some(result)
    }

    /// Makes the group read `partition` for itself from `offset` on. A reader repeats this for each
    /// read that leaves the group out, so it wakes the tasks only if the group was at the tail.
    pub(super) fn leave_tail(&self, partition: TopicIdPartition, offset: Offset) {
        let state = &mut *self.state.lock();
        if let Some(group) = &mut state.group {
            group.backlog.leave_tail(partition, offset);
            if group.backlog.has_new_lag {
                state.waiters.clear();
            }
        }
    }

    /// Charges the CPU time of the calling task to the owner.
    fn set_task_owner(&self) {
        if let Some(owner) = &self.owner {
            self.runtime().set_task_owner(owner);
        }
    }

    /// Whether the backlog of `group`, which is this dispatcher's, has memory for `read`.
    pub(super) fn may_keep(&self, group: &SharedSubscription, read: &MatchedRecords) -> bool {
        let (Services { ctx, backlogs, .. }, len) = (&*self.services, read.memory_len());
        if ctx.broker.runtime().buggify("mqtt.share-no-memory") {
            return false;
        }
        group.backlog.memory_len() + len <= SMALL_BYTES
            || self.owner.as_ref().is_some_and(|owner| {
                let admitted = backlogs.admit(owner, len, highwater_types::Growth::New);
                admitted
                    .inspect_err(|it| ctx.broker.limit_monitor().report(it))
                    .is_ok()
            })
    }

    /// Its key in the trie of the readers.
    pub(super) fn trie_key(&self) -> (Owner, u64) {
        (
            self.owner.as_ref().map(Owner::of).unwrap_or_default(),
            self.id,
        )
    }

    fn assign(&self, group: &mut SharedSubscription) {
        let mut access = MemberAccess::new(&self.services.ctx, &self.filter);
        group.assign(|member, message| access.allows(member, Some(message)));
        self.runtime()
            .observe(|| Observation::SharedSubscription(&self.filter, Some(group.describe())));
    }

    /// Makes the tasks end, and the requests fail.
    pub(super) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopping = true;
        state.waiters.clear();
    }

    /// Waits until `check` returns a value. Returns `None` if the dispatcher stops first.
    async fn until<T>(&self, mut check: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        loop {
            let changed = {
                let state = &mut *self.state.lock();
                if state.is_stopping {
                    return None;
                }
                if let Some(value) = check(state) {
                    return Some(value);
                }
                state.waiters.retain(|waiter| !waiter.is_canceled());
                let (sender, changed) = oneshot::channel();
                state.waiters.push(sender);
                changed
            };
            let _ = changed.await;
        }
    }

    /// Every snapshot has all members, which limits their size.
    fn admit_member(
        &self,
        group: &SharedSubscription,
        user: &str,
    ) -> Result<(), SharedSubscriptionResponse> {
        let ctx = &self.services.ctx;
        let bytes = group.member_bytes();
        let limit = ctx.settings.shared_member_bytes_max;
        if bytes < limit {
            return Ok(());
        }
        let exceeded = LimitExceeded::alone(MEMBERS, &Principal::user(user), bytes, limit);
        ctx.broker.limit_monitor().report(&exceeded);
        Err(SharedSubscriptionResponse::QuotaExceeded)
    }

    /// Handles a member's call. After `None` the member retries.
    pub(super) async fn handle(
        &self,
        call: &SharedSubscriptionRequest,
    ) -> Option<SharedSubscriptionResponse> {
        let (runtime, report) = (self.runtime(), &call.report);
        let is_loaded = self.until(|state| Some(state.group.as_ref()?.has_member(report.member)));
        let is_member = timeout(runtime, CALL_TIMEOUT, is_loaded).await??;
        runtime.observe(|| Observation::ShareRequest {
            filter: &self.filter,
            member: report.member,
            name: call.action.name(),
            sent_below: report.sent_below,
            unacknowledged: &report.unacknowledged,
        });
        let result = match &call.action {
            SharedSubscriptionAction::Poll(watcher) => return self.poll(report, *watcher),
            SharedSubscriptionAction::Join { member, starts } => {
                plant!("ended-group-continues" => let is_member = true);
                if !is_member {
                    Box::pin(self.remove_ended_members()).await?;
                }
                let ends = starts.iter().copied().collect();
                self.update(|group| {
                    if !group.has_member(report.member) {
                        self.admit_member(group, &member.user)?;
                    }
                    group.join(runtime.mono(), report, member, &ends)
                })?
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
        let version = self.state.lock().group.as_ref()?.version;
        let saved = self.until(|state| (state.saved_version >= version).then_some(()));
        timeout(runtime, CALL_TIMEOUT, saved).await??;
        Some(result.err().unwrap_or(self.assigned(Vec::new())))
    }

    fn poll(&self, report: &MemberReport, watcher: u64) -> Option<SharedSubscriptionResponse> {
        let version = self.state.lock().visible_version();
        self.update(|group| {
            if let Err(rejection) = group.report(self.runtime().mono(), report) {
                return rejection;
            }
            self.assign(group);
            self.assigned(group.hand_out(report, watcher, version))
        })
    }

    fn assigned(&self, assignments: Vec<Assignment>) -> SharedSubscriptionResponse {
        SharedSubscriptionResponse::Assigned {
            dispatcher: self.id,
            assignments,
        }
    }

    /// See [`SharedSubscription::heartbeat`]. It wakes no task.
    pub(super) fn heartbeat(&self, now: Duration, heartbeat: &MemberHeartbeat) -> bool {
        let mut state = self.state.lock();
        let version = state.visible_version();
        (state.group.as_mut()).is_some_and(|group| group.heartbeat(now, heartbeat, version))
    }

    /// Removes offline members until one still has its session. A new member must not get the
    /// backlog of a group that has ended while no dispatcher was running.
    async fn remove_ended_members(&self) -> Option<()> {
        let router = Router::shared(Arc::clone(&self.services.ctx.broker));
        while let Some((id, key)) = self.update(|group| group.offline_member())? {
            if self.check_member(&router, id, &key).await? {
                break;
            }
        }
        Some(())
    }

    /// Looks up the session of a member. Returns whether it is still subscribed.
    async fn check_member(&self, router: &Router, id: u64, key: &SessionKey) -> Option<bool> {
        let session = store::describe((&self.services.store, router), key).await?;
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
        self.services
            .ctx
            .broker
            .runtime()
            .mark("mqtt.share-member-checked");
        self.update(|group| group.checked(id, stored))?;
        Some(stored.is_some())
    }
}
