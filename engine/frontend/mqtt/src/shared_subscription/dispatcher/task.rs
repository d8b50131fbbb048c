//! Loads and saves a shared subscription. The task of an idle group has no timer.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::{StateQuota, WritePriority};
use highwater_runtime::task::{select_biased, timeout};
use highwater_runtime::{Observation, error, interval};
use highwater_types::{ConnectionEnd, Principal, SessionKey, plant};

use super::{CALL_TIMEOUT, Dispatcher, State};
use crate::filter::group_name;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::rules;
use crate::shared_subscription::access::MemberAccess;
use crate::shared_subscription::dormant::DormantGroup;
use crate::shared_subscription::group::{GroupConfig, SharedSubscription};
use crate::shared_subscription::readers::Readers;
use crate::store::{SESSION_RECORD_BYTES, SessionHandle, Snapshot};

/// A dispatcher stops after this long without a connected member.
const IDLE: Duration = Duration::from_secs(5);

/// A group without messages saves its cursors this often, if they have moved. The next dispatcher
/// must search the log from there.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_secs(300);

impl Dispatcher {
    /// Loads the group and runs it, until it is idle or another broker coordinates it.
    pub(in crate::shared_subscription) async fn run(
        self: &Arc<Self>,
        readers: &Rc<Readers>,
    ) -> Option<()> {
        let (runtime, router) = (self.runtime(), &readers.router);
        self.set_task_owner();
        if self
            .quota()
            .is_some_and(|it| !it.allows(WritePriority::High))
        {
            // The members retry, and one of another user can then start the group.
            self.stop();
            return None;
        }
        self.charge_record(0);
        // The group must not expire before its first save has set the real interval.
        let key = SessionKey::internal(&self.filter);
        let mut handle = Box::pin(SessionHandle::new(&self.services.store, key, u32::MAX)).await?;
        if Box::pin(self.load(router, &mut handle)).await.is_some() {
            readers.add(self);
            select_biased(
                self.save_changes(readers, &handle),
                self.start_catch_ups(readers),
            )
            .await;
        }
        self.stop();
        let (snapshot, user) = {
            let state = &mut *self.state.lock();
            let snapshot = self.snapshot(state, readers, &handle);
            let group = state.group.take().unwrap_or_default();
            self.services.notifications.add(group.watchers());
            (
                snapshot.unwrap_or_default(),
                group.any_user().map(Principal::user),
            )
        };
        if let Some(progress) = &snapshot.progress {
            let dormant = user.map(|owner| DormantGroup {
                owner,
                snapshot_len: progress.len(),
                coordinator: self.coordinator,
                expires_at: runtime.mono() + Duration::from_secs(handle.expiry_s.get().into()),
            });
            self.services
                .dormant
                .set(&self.services.groups, &self.filter, dormant);
        }
        readers.remove(self);
        runtime.observe(|| Observation::SharedSubscription(&self.filter, None));
        let released = Box::pin(handle.release(router, snapshot, ConnectionEnd::WithoutWill));
        timeout(runtime, CALL_TIMEOUT, released).await
    }

    async fn load(&self, router: &Router, handle: &mut SessionHandle) -> Option<()> {
        let (broker, runtime) = (&self.services.ctx.broker, self.runtime());
        let is_wanted = || self.services.is_current(self.coordinator);
        let resumed = handle
            .acquire(router, (false, None), is_wanted)
            .await
            .ok()?;
        let config = GroupConfig::new(
            group_name(&self.filter),
            &broker.settings().mqtt_shared_by_name_groups,
            broker.is_alone(),
        );
        let group =
            SharedSubscription::decode(&resumed.unwrap_or_default().1, config, runtime.mono());
        let mut group = group.unwrap_or_else(|why| {
            error!(
                runtime,
                "the shared subscription {} starts again at the end of the log: {why}", self.filter
            );
            SharedSubscription::new(config)
        });
        // If the loop below takes long, the next tick restarts the members' timeouts.
        group.tick(runtime.mono());
        plant!("share-repeats-qos0" => group.has_unsaved_qos0 = false);
        while group.has_unsaved_qos0 {
            let partitions = self.matchable_partitions();
            let ends = rules::fetch_end_offsets(router, &partitions, CALL_TIMEOUT).await;
            if ends.len() == partitions.len() {
                group.skip_qos0_below(&ends.into_iter().collect());
                break;
            }
            runtime.sleep(interval::RETRY).await;
            is_wanted().then_some(())?;
        }
        let state = &mut *self.state.lock();
        state.saved_cursors = group.backlog.first_unassigned(&StartOffsets::default());
        (state.active_at, state.saved_at) = (runtime.mono(), runtime.mono());
        runtime.observe(|| Observation::SharedSubscription(&self.filter, Some(group.describe())));
        state.group = Some(group);
        state.waiters.clear();
        Some(())
    }

    /// Saves the group whenever that is due, until the dispatcher stops or is fenced.
    async fn save_changes(&self, readers: &Readers, handle: &SessionHandle) -> Option<()> {
        loop {
            let due = self.until(|state| {
                let version = state.group.as_ref()?.version;
                if version > state.saved_version {
                    Some(WritePriority::High)
                } else {
                    state.is_save_due.then_some(WritePriority::Low)
                }
            });
            let priority = due.await?;
            if let Some(quota) = self.quota().filter(|it| !it.allows(priority)) {
                quota.pause().await;
                continue;
            }
            let (version, snapshot) = {
                let state = &mut *self.state.lock();
                (
                    state.group.as_ref()?.version,
                    self.snapshot(state, readers, handle)?,
                )
            };
            Box::pin(handle.save(&readers.router, &handle.request(snapshot, None)))
                .await
                .ok()?;
            self.state.lock().saved_version = version;
            self.update(|_| ());
        }
    }

    fn snapshot(
        &self,
        state: &mut State,
        readers: &Readers,
        handle: &SessionHandle,
    ) -> Option<Snapshot> {
        let group = state.group.as_mut()?;
        (group.is_dirty, state.is_save_due) = (false, false);
        state.saved_cursors = group.backlog.first_unassigned(&readers.positions());
        state.saved_at = self.runtime().mono();
        handle.expiry_s.set(group.expiry_s());
        let progress = group.encode(&state.saved_cursors);
        self.charge_record(progress.len());
        Some(Snapshot {
            progress: Some(progress),
            ..Snapshot::default()
        })
    }

    fn quota(&self) -> Option<StateQuota<'_>> {
        let user = self.owner.as_ref()?.user_name()?;
        Some(StateQuota::of_user(&self.services.ctx.quotas, user))
    }

    /// Charges one write of the group's record to the owner.
    fn charge_record(&self, progress_len: usize) {
        if let Some(quota) = self.quota() {
            quota.record(SESSION_RECORD_BYTES + self.filter.len() + progress_len);
        }
    }

    /// Makes the next tick save the cursors of a group without messages, if the stored ones are old.
    pub(in crate::shared_subscription) fn check_cursors(&self, readers: &Readers, now: Duration) {
        let state = &mut *self.state.lock();
        let Some(group) = &mut state.group else {
            return;
        };
        let is_old = now >= state.saved_at + CURSOR_SAVE_INTERVAL;
        let cursors = group.backlog.first_unassigned(&readers.positions());
        group.is_dirty |= cursors.iter().any(|(partition, cursor)| {
            let saved = state.saved_cursors.of(partition);
            saved < cursor && (is_old || readers.is_near_log_start(partition, saved..cursor))
        });
    }

    /// Handles the members' timeouts, and starts saving the changes that could wait.
    pub(in crate::shared_subscription) fn tick(
        self: &Arc<Self>,
        router: &Rc<Router>,
        now: Duration,
    ) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let Some(group) = &mut state.group else {
            return;
        };
        let mut access = MemberAccess::new(&self.services.ctx, &self.filter);
        group.tick(now);
        group.remove_offline(|member| !access.allows(member, None));
        if group.has_connected_members() {
            state.active_at = now;
        }
        state.is_stopping |= now >= state.active_at + IDLE;
        state.is_save_due |= group.is_dirty;
        let members = if state.is_checking_members {
            Vec::new()
        } else {
            group.members_to_check(now)
        };
        state.is_checking_members |= !members.is_empty();
        let has_work =
            state.is_stopping || state.is_save_due || group.version > state.saved_version;
        drop(guard);
        if has_work {
            self.update(|_| ());
        }
        if !members.is_empty() {
            let (this, router) = (Arc::clone(self), Rc::clone(router));
            self.runtime().spawn("mqtt share members", async move {
                for (id, key) in members {
                    // After a failure the member is due again later.
                    this.check_member(&router, id, &key).await;
                }
                this.state.lock().is_checking_members = false;
            });
        }
    }
}
