//! The group coordinator state machine for one partition of `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{EndTransaction, ProducerId, plant};

use crate::clock::CoordinatorClock;
use crate::groups::group::Group;
use crate::groups::join::{arm_session_timer, fail_waiting_requests};
use crate::groups::member::Member;
use crate::groups::pending::{Change, Pending, PendingLog};
use crate::groups::staged_offsets::StagedOffsets;
use crate::groups::step::Step;
use crate::groups::timers::{Timer, Timers};
use crate::groups::usage::Usage;
use crate::groups::{
    Append, AppendFailure, AppendId, Commit, Committed, Config, DeleteOffsets, Effect, Event,
    GroupError, GroupType, Join, Leave, Now, OffsetOrigin, Replay, Response, Signal, Token,
};
use crate::machine::Machine;

/// The group coordinator for one partition of `__consumer_offsets`. Kafka: GroupCoordinator.
///
/// [`Machine::handle`] turns an event into effects and never blocks. [`crate::groups::Replay`]
/// builds a coordinator from the partition's records. The offsets and assignments that it gives to
/// clients are always durable.
#[derive(Debug)]
pub struct Coordinator {
    pub(crate) config: Config,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    pub(crate) clock: CoordinatorClock,
    timers: Timers,
    pub(crate) log: PendingLog,
    /// Offsets whose tombstones could not be written. The next expiry check retries, unless newer
    /// offsets have been committed by then.
    failed_deletes: Vec<(Arc<str>, Vec<FailedDelete>)>,
    /// The groups in which each producer's open transaction has committed offsets.
    transactions: BTreeMap<ProducerId, BTreeSet<Arc<str>>>,
    pub(crate) usage: Usage,
}

/// An offset whose deletion must be retried: topic, partition, and its value when the deletion
/// failed.
pub(crate) type FailedDelete = (Arc<str>, u32, Committed);

impl Machine for Coordinator {
    type Config = Config;
    type Event = Event;
    type Response = Response;
    type Call = std::convert::Infallible;
    type Loader = Replay;

    fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Join(token, join) => self.join(now, token, &join, effects),
            Event::Sync(token, sync) if !self.admit_assignments(now, &sync, effects) => {
                effects.push(Effect::Respond(
                    token,
                    Response::Sync(Err(GroupError::GroupFull)),
                ));
            }
            Event::Sync(token, sync) => {
                let id = Arc::clone(&sync.group);
                if let Err(error) = self.in_group(now, &id, effects, |group, step| {
                    group.sync(step, token, sync)
                }) {
                    effects.push(Effect::Respond(token, Response::Sync(Err(error))));
                }
            }
            Event::Heartbeat(token, it) if !self.admit_new_topics(now, &it, effects) => {
                // The member's JoinGroup then gets an error that a classic consumer knows.
                let error = GroupError::RebalanceInProgress;
                effects.push(Effect::Respond(token, Response::Heartbeat(Err(error))));
            }
            Event::Heartbeat(token, heartbeat) => {
                let id = Arc::clone(&heartbeat.group);
                let result = self.in_group(now, &id, effects, |group, step| {
                    group.heartbeat(step, &heartbeat)
                });
                let response = Response::Heartbeat(result.and_then(|result| result));
                effects.push(Effect::Respond(token, response));
            }
            Event::Leave(token, leave) => self.leave(now, token, &leave, effects),
            Event::ConsumerHeartbeat(token, it) => {
                self.consumer_heartbeat(now, token, &it, effects)
            }
            Event::ConsumerDescribe(token, id) => {
                self.consumer_describe(now, token, (&id, GroupType::Consumer), effects)
            }
            Event::ShareDescribe(token, id) => {
                self.consumer_describe(now, token, (&id, GroupType::Share), effects)
            }
            Event::ShareState(token, it) => self.access_share_state(now, token, it, effects),
            Event::AlterShareOffsets(token, it) => {
                self.alter_share_offsets(now, token, &it, effects)
            }
            Event::DeleteShareOffsets(token, id, topics) => {
                self.delete_share_offsets(now, token, (&id, &topics), effects)
            }
            Event::Commit(token, commit) => {
                self.commit(now, token, &commit, OffsetOrigin::Client, effects)
            }
            Event::CopyOffsets(token, copy) => self.copy_offsets(now, token, copy, effects),
            Event::CopyShareOffsets(token, it) => self.copy_share_offsets(now, token, it, effects),
            Event::RemoveCopiedOffsets(token, delete) => {
                self.remove_copied_offsets(now, token, delete, effects);
            }
            Event::ReleaseOffsets(released) => self.release_offsets(now, &released, effects),
            Event::DeleteGroup(token, id) => self.delete_group(now, token, &id, effects),
            Event::DeleteOffsets(token, delete) => self.delete_offsets(now, token, delete, effects),
            Event::TopicsDeleted(topics) => self.topics_deleted(now, topics, effects),
            Event::EndTransaction(token, end) => {
                let change = Change::EndTransaction { token, end };
                self.split(now, effects)
                    .1
                    .append_any(change, Append::Marker(end));
            }
            Event::Signal(signal) => match signal {
                Signal::Durable(up_to) => self.durable(now, up_to, effects),
                Signal::AppendFailed(id, why) => self.append_failed(now, id, why, effects),
                Signal::Tick => self.tick(now, effects),
                Signal::Reachable => self.reset_sessions(now, effects),
                Signal::Unload => self.unload(now, effects),
            },
        }
        self.timers.prune(|group, member| {
            let group = self.groups.get(group);
            group.is_some_and(|group| member.is_none_or(|id| group.has_member(id)))
        });
    }

    fn next_deadline(&self) -> Option<u64> {
        self.timers.next()
    }

    fn configure(&mut self, config: Config) {
        self.config = config;
    }
}

impl Coordinator {
    /// Creates a coordinator for the `groups` recovered by a replay.
    pub(crate) fn new(
        config: Config,
        groups: BTreeMap<Arc<str>, Group>,
        transactions: BTreeMap<ProducerId, BTreeSet<Arc<str>>>,
        usage: Usage,
        now: Now,
    ) -> Self {
        let mut coordinator = Self {
            config,
            clock: CoordinatorClock::resume_after(groups.values().flat_map(Group::timestamps), now),
            groups,
            timers: Timers::default(),
            log: PendingLog::default(),
            failed_deletes: Vec::new(),
            transactions,
            usage,
        };
        let mut effects = Vec::new();
        let (groups, mut step) = coordinator.split(now, &mut effects);
        for group in groups.values_mut() {
            group.since_ms = step.time_ms;
            if let Some(value) = group.durable.take() {
                group.restore(&mut step, &value);
                group.durable = Some(value);
            }
            if let Some(consumer) = &mut group.consumer {
                consumer.restart_timeouts(&mut step);
            }
            group.check();
        }
        assert!(effects.is_empty(), "loading only arms timers");
        coordinator
            .usage
            .count(&coordinator.groups, &coordinator.log, now);
        coordinator.arm_expiry(now);
        coordinator
    }

    pub(crate) fn split<'a>(
        &'a mut self,
        now: Now,
        effects: &'a mut Vec<Effect>,
    ) -> (&'a mut BTreeMap<Arc<str>, Group>, Step<'a>) {
        let time_ms = self.clock.timestamp(now);
        plant!("offsets-expire-by-wall-clock" => let time_ms = now.wall_ms);
        let Self {
            config,
            groups,
            timers,
            log,
            ..
        } = self;
        (
            groups,
            Step {
                now,
                time_ms,
                config,
                timers,
                log,
                effects,
            },
        )
    }

    /// Runs `run` on the group `id`, then checks the group's invariants.
    fn in_group<T>(
        &mut self,
        now: Now,
        id: &str,
        effects: &mut Vec<Effect>,
        run: impl FnOnce(&mut Group, &mut Step<'_>) -> T,
    ) -> Result<T, GroupError> {
        if id.is_empty() {
            return Err(GroupError::InvalidGroupId);
        }
        let (groups, mut step) = self.split(now, effects);
        let group = groups.get_mut(id).ok_or(GroupError::UnknownMember)?;
        let result = run(group, &mut step);
        group.check();
        Ok(result)
    }

    fn join(&mut self, now: Now, token: Token, join: &Join, effects: &mut Vec<Effect>) {
        let config = &self.config;
        let session = config.session_timeout_ms_min..=config.session_timeout_ms_max;
        let requested = u64::try_from(join.session_timeout_ms).unwrap_or(0);
        let group = self.groups.get(&join.group);
        let exists = group.is_some();
        let has_consumers = group.is_some_and(|it| it.consumer.is_some() && !it.is_empty());
        let error = if join.group.is_empty() {
            Some(GroupError::InvalidGroupId)
        } else if !session.contains(&requested) {
            Some(GroupError::InvalidSessionTimeout)
        } else if join.protocol_type.is_empty()
            || join.protocols.is_empty()
            || join.protocols.len() > config.protocols_max
            || group.is_some_and(Group::is_share)
        {
            Some(GroupError::InconsistentProtocol)
        } else if join.bytes() > config.member_bytes_max {
            Some(GroupError::MemberTooLarge)
        } else if !exists && !join.member_id.is_empty() {
            Some(GroupError::UnknownMember)
        } else if has_consumers {
            return self.join_consumer_group(now, token, join, effects);
        } else if !self.admit_join(now, join, effects) {
            Some(GroupError::GroupFull)
        } else {
            None
        };
        let (groups, mut step) = self.split(now, effects);
        if let Some(error) = error {
            return step.reject_join(token, error, &join.member_id);
        }
        let group = groups.entry(Arc::clone(&join.group)).or_insert_with(|| {
            Group::new(Arc::clone(&join.group), join.owner.clone(), step.time_ms)
        });
        if group.consumer.is_some()
            && let Err(error) = group.downgrade_empty(&mut step, join)
        {
            return step.reject_join(token, error, &join.member_id);
        }
        group.join(&mut step, token, join);
        group.check();
    }

    fn leave(&mut self, now: Now, token: Token, leave: &Leave, effects: &mut Vec<Effect>) {
        let left = self.in_group(now, &leave.group, effects, |group, step| {
            group.leave(step, leave)
        });
        let results = left.unwrap_or_else(|error| vec![Err(error); leave.members.len()]);
        effects.push(Effect::Respond(token, Response::Leave(results)));
    }

    pub(crate) fn commit(
        &mut self,
        now: Now,
        token: Token,
        commit: &Commit,
        origin: OffsetOrigin,
        effects: &mut Vec<Effect>,
    ) {
        let over_limit = self.admit_offsets(now, commit, effects);
        let (groups, mut step) = self.split(now, effects);
        let exists = groups.contains_key(&commit.group);
        if !exists && commit.generation >= 0 {
            let error = match commit.transaction {
                Some(_) => GroupError::GroupNotFound,
                None => GroupError::IllegalGeneration,
            };
            let results = vec![Err(error); commit.offsets.len()];
            return step.respond(token, Response::Commit(results));
        }
        let group = groups.entry(Arc::clone(&commit.group)).or_insert_with(|| {
            Group::new(
                Arc::clone(&commit.group),
                commit.owner.clone(),
                step.time_ms,
            )
        });
        group.commit(&mut step, token, commit, origin, &over_limit);
        group.check();
        // Nothing was committed, and nothing else keeps the group alive.
        if group.is_unused() {
            groups.remove(&commit.group);
        }
    }

    fn delete_group(&mut self, now: Now, token: Token, id: &str, effects: &mut Vec<Effect>) {
        let (groups, mut step) = self.split(now, effects);
        let error = match groups.get_mut(id) {
            None => GroupError::GroupNotFound,
            Some(group) if !group.is_empty() => GroupError::GroupNotEmpty,
            Some(group) => return group.delete(&mut step, Some(token)),
        };
        step.respond(token, Response::DeleteGroup(Err(error)));
    }

    fn delete_offsets(
        &mut self,
        now: Now,
        token: Token,
        delete: DeleteOffsets,
        effects: &mut Vec<Effect>,
    ) {
        let (groups, mut step) = self.split(now, effects);
        match groups.get_mut(&delete.group) {
            _ if delete.group.is_empty() => {
                let error = GroupError::InvalidGroupId;
                step.respond(token, Response::DeleteOffsets(Err(error)));
            }
            Some(group) => group.delete_offsets(&mut step, token, delete),
            None => {
                let error = GroupError::GroupNotFound;
                step.respond(token, Response::DeleteOffsets(Err(error)));
            }
        }
    }

    fn topics_deleted(
        &mut self,
        now: Now,
        topics: impl IntoIterator<Item = highwater_types::TopicId>,
        effects: &mut Vec<Effect>,
    ) {
        let topics = BTreeSet::from_iter(topics);
        let (groups, mut step) = self.split(now, effects);
        groups
            .values_mut()
            .for_each(|group| group.topics_deleted(&mut step, &topics));
    }

    /// Applies all appends up to `up_to`, in log order.
    fn durable(&mut self, now: Now, up_to: AppendId, effects: &mut Vec<Effect>) {
        while let Some(Pending { change, .. }) = self.log.durable(up_to) {
            if let Change::EndTransaction { token, end } = change {
                self.end_transaction(&end);
                effects.push(Effect::Respond(token, Response::EndTransaction(Ok(()))));
                continue;
            }
            let group_id = Arc::clone(change.group().expect("other changes have a group"));
            if let Change::Commit {
                transaction: Some(producer),
                ..
            } = change
            {
                let groups = self.transactions.entry(producer).or_default();
                groups.insert(Arc::clone(&group_id));
            }
            let (groups, mut step) = self.split(now, effects);
            let group = groups
                .get_mut(&group_id)
                .expect("a group with appends is kept");
            group.appends -= 1;
            // As in Kafka, a group that loses its last offsets stays until the next expiry check,
            // so that a client can delete a topic and then the topic's group.
            let stays = matches!(change, Change::DropOffsets { .. });
            apply(group, &mut step, change);
            group.check();
            if group.is_unused() && !stays {
                groups.remove(&group_id);
            }
        }
    }

    /// Applies a durable marker to the groups in its transaction.
    fn end_transaction(&mut self, end: &EndTransaction) {
        for id in self
            .transactions
            .remove(&end.producer.id)
            .unwrap_or_default()
        {
            // The group may have been deleted since.
            if let Some(group) = self.groups.get_mut(&id) {
                group.end_transaction(end.producer.id, end.commit);
                if group.is_unused() {
                    self.groups.remove(&id);
                }
            }
        }
    }

    /// Handles a failed append by failing the request that waits for it.
    fn append_failed(
        &mut self,
        now: Now,
        id: AppendId,
        why: AppendFailure,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Pending { change, .. }) = self.log.remove(id) else {
            return;
        };
        if let Change::DropOffsets {
            group,
            keys,
            response: None,
        } = &change
        {
            let known = self.groups.get(group);
            let owed = keys.iter().filter_map(|(topic, partition)| {
                let committed = known?.offsets.get(topic)?.get(partition)?;
                Some((Arc::clone(topic), *partition, committed.clone()))
            });
            self.failed_deletes
                .push((Arc::clone(group), owed.collect()));
        }
        let (groups, mut step) = self.split(now, effects);
        let error = match why {
            AppendFailure::ProducerFenced => GroupError::ProducerFenced,
            AppendFailure::Unavailable | AppendFailure::MarkerFenced => GroupError::NotWritten,
        };
        fail_change(&mut step, &change, error, why);
        let Some(group_id) = change.group().cloned() else {
            return;
        };
        let group = groups
            .get_mut(&group_id)
            .expect("a group with appends is kept");
        group.appends -= 1;
        match change {
            Change::Assign { generation, .. } => group.assignment_failed(&mut step, generation),
            Change::Consumer { .. } => group.write_failed(&mut step),
            Change::DeleteGroup { .. } => group.share.end_deletion(false),
            _ => {}
        }
        group.check();
    }

    fn reset_sessions(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let (groups, mut step) = self.split(now, effects);
        for group in groups.values_mut() {
            if let Some(consumer) = &mut group.consumer {
                consumer.restart_timeouts(&mut step);
            }
            // A member in its first JoinGroup has a longer deadline than the session timeout.
            let members = group.members.values_mut().filter(|member| !member.is_new);
            for member in members {
                member.renew_session(now.mono_ms);
                arm_session_timer(&mut step, &group.id, member);
            }
        }
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut changed = BTreeSet::new();
        loop {
            let at_ms = self.timers.next().unwrap_or_default();
            let Some(timer) = self.timers.due(now.mono_ms) else {
                break;
            };
            let (group, run): (Arc<str>, Box<dyn FnOnce(&mut Group, &mut Step<'_>)>) = match timer {
                Timer::Expire => {
                    self.expire(now, effects);
                    // Retry failed writes of groups that no request has reached since.
                    let dirty = self
                        .groups
                        .values()
                        .filter(|group| group.is_dirty() || !group.share.deleted_topics.is_empty());
                    changed.extend(dirty.map(|group| Arc::clone(&group.id)));
                    continue;
                }
                Timer::Join(group, number) => (
                    group,
                    Box::new(move |group, step| group.on_join_timeout(step, number)),
                ),
                Timer::Sync(group, generation) => (
                    group,
                    Box::new(move |group, step| group.on_sync_timeout(step, generation)),
                ),
                Timer::Assigned(group, generation) => (
                    group,
                    Box::new(move |group, step| group.assignment_failed(step, generation)),
                ),
                Timer::Session(group, id) => (
                    group,
                    Box::new(move |group, step| group.on_session_timeout(step, &id, at_ms)),
                ),
                Timer::PendingMember(group, id) => (
                    group,
                    Box::new(move |group, step| group.expire_pending_member(step, &id)),
                ),
            };
            // Timers of deleted groups are ignored.
            let _ = self.in_group(now, &group, effects, run);
            changed.insert(group);
        }
        for id in changed {
            let _ = self.in_group(now, &id, effects, |group, step| {
                if group.is_dirty() {
                    group.flush(step);
                } else {
                    group.delete_states_of_deleted_topics(step);
                }
            });
        }
    }

    fn expire(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let owed = std::mem::take(&mut self.failed_deletes);
        let (groups, mut step) = self.split(now, effects);
        for (id, keys) in owed {
            if let Some(group) = groups.get_mut(&id) {
                group.retry_deletes(&mut step, keys);
            }
        }
        groups.retain(|_, group| !group.expire(&mut step));
        self.arm_expiry(now);
    }

    fn arm_expiry(&mut self, now: Now) {
        let interval_ms = self.config.retention_check_interval_ms.max(1);
        self.timers
            .arm(now.mono_ms.saturating_add(interval_ms), Timer::Expire);
    }

    /// Fails all waiting requests, so that their clients rediscover the coordinator, and drops all
    /// groups.
    fn unload(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let changes: Vec<Change> = self.log.drain().map(|pending| pending.change).collect();
        let mut groups = std::mem::take(&mut self.groups);
        self.timers = Timers::default();
        let (_, mut step) = self.split(now, effects);
        for change in &changes {
            fail_change(
                &mut step,
                change,
                GroupError::NotCoordinator,
                AppendFailure::Unavailable,
            );
        }
        for group in groups.values_mut() {
            let waiting = |member: &mut Member| {
                fail_waiting_requests(&mut step, member, GroupError::NotCoordinator)
            };
            group.members.values_mut().for_each(waiting);
            group.abandon_writes(&mut step);
        }
    }
}

/// Applies a change whose append has become durable.
fn apply(group: &mut Group, step: &mut Step<'_>, change: Change) {
    match change {
        Change::Commit {
            token,
            transaction,
            offsets,
            results,
            ..
        } => {
            for (topic, partition, committed) in offsets {
                group.store_offset((topic, partition), committed, transaction);
            }
            if let Some(token) = token {
                step.respond(token, Response::Commit(results));
            }
        }
        Change::Assign {
            generation, value, ..
        } => {
            group.durable = Some(value);
            group.assigned(step, generation);
        }
        Change::Replace {
            token,
            response: answer,
            value,
            ..
        } => {
            group.durable = Some(value);
            step.respond(token, Response::Join(answer));
        }
        Change::Empty { value, .. } => group.durable = Some(value),
        Change::Consumer { .. } => group.write_durable(step),
        Change::DeleteGroup { token, .. } => {
            group.forget_consumer();
            group.durable = None;
            group.offsets.clear();
            group.share.end_deletion(true);
            group.staged = StagedOffsets::default();
            if let Some(token) = token {
                step.respond(token, Response::DeleteGroup(Ok(())));
            }
        }
        Change::DropOffsets {
            keys,
            response: answer,
            ..
        } => {
            group.remove_offsets(&keys);
            if let Some((token, results)) = answer {
                step.respond(token, Response::DeleteOffsets(Ok(results)));
            }
        }
        Change::EndTransaction { .. } => unreachable!("a marker concerns no single group"),
    }
}

/// Fails the request that waits for `change`, which was not applied, with `error`; the request for
/// a marker fails with `why`.
fn fail_change(step: &mut Step<'_>, change: &Change, error: GroupError, why: AppendFailure) {
    match change {
        Change::EndTransaction { token, .. } => {
            step.respond(*token, Response::EndTransaction(Err(why)));
        }
        Change::Commit {
            token: Some(token),
            results,
            ..
        } => {
            step.respond(*token, Response::Commit(vec![Err(error); results.len()]));
        }
        Change::Replace {
            token,
            response: answer,
            ..
        } => {
            step.reject_join(*token, error, &answer.member_id);
        }
        Change::DeleteGroup {
            token: Some(token), ..
        } => {
            step.respond(*token, Response::DeleteGroup(Err(error)));
        }
        Change::DropOffsets {
            response: Some((token, _)),
            ..
        } => {
            step.respond(*token, Response::DeleteOffsets(Err(error)));
        }
        Change::Commit { token: None, .. }
        | Change::DeleteGroup { token: None, .. }
        | Change::DropOffsets { response: None, .. }
        | Change::Assign { .. }
        | Change::Consumer { .. }
        | Change::Empty { .. } => {}
    }
}
