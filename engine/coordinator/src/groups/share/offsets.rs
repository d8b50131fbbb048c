//! Resets and deletes the state of share partitions, and expires share groups that have none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{LeaderEpoch, Offset, Principal, ShareState, TopicId, TopicIdPartition};

use super::{SharePartitionValue, ShareStates, StateChange, state_bytes};
use crate::groups::group::Group;
use crate::groups::offsets::KEY_BYTES_MAX;
use crate::groups::step::Step;
use crate::groups::usage::Size;
use crate::groups::{Coordinator, Effect, GroupError, Now, Response, Token};

/// An AlterShareGroupOffsets request, with nonexistent partitions filtered out.
#[derive(Clone, Debug)]
pub struct AlterShareOffsets {
    /// The sender, who becomes the creator of the group if that does not exist.
    pub owner: Principal,
    /// The group id.
    pub group: Arc<str>,
    /// The new start offsets.
    pub starts: BTreeMap<TopicIdPartition, ShareStart>,
}

/// The new start offset of a share partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareStart {
    /// With `None`, `share.auto.offset.reset` applies again.
    pub offset: Option<Offset>,
    /// The partition's leader epoch in this broker's metadata.
    pub leader_epoch: LeaderEpoch,
    /// The number of partitions that the topic has.
    pub partition_count: u32,
}

impl ShareStart {
    /// The value that replaces that of `key`. It has no load id, so the leader's copy is fenced.
    pub(super) fn value(self, states: &ShareStates, key: TopicIdPartition) -> SharePartitionValue {
        // The leader may have applied newer metadata than this broker.
        let leader_epoch = states.latest(key).map_or(self.leader_epoch, |it| {
            it.leader_epoch_min.max(self.leader_epoch)
        });
        let state = |start| {
            Arc::new(ShareState {
                start,
                leader_epoch,
                ranges: Vec::new(),
            })
        };
        SharePartitionValue {
            initial_partitions: states
                .initial_partitions(key.topic)
                .unwrap_or(self.partition_count),
            leader_epoch_min: leader_epoch,
            load: None,
            sequence: 0,
            state: self.offset.map(state),
        }
    }
}

impl Coordinator {
    pub(crate) fn alter_share_offsets(
        &mut self,
        now: Now,
        token: Token,
        alter: &AlterShareOffsets,
        effects: &mut Vec<Effect>,
    ) {
        self.write_starts(now, token, alter, 0, effects);
    }

    /// The new values get `sequence`.
    pub(super) fn write_starts(
        &mut self,
        now: Now,
        token: Token,
        alter: &AlterShareOffsets,
        sequence: u64,
        effects: &mut Vec<Effect>,
    ) {
        let admitted = self.admit_starts(now, alter, effects);
        let (groups, mut step) = self.split(now, effects);
        if admitted.is_err() || alter.starts.is_empty() {
            return step.respond(token, Response::AlterShareOffsets(admitted));
        }
        let group = groups.entry(Arc::clone(&alter.group));
        let group = group
            .or_insert_with_key(|id| Group::new(Arc::clone(id), alter.owner.clone(), step.time_ms));
        if !group.is_share() {
            group.become_share(&mut step, &alter.owner);
        }
        let starts = alter.starts.iter();
        let changes = starts
            .map(|(key, it)| {
                let value = it.value(&group.share, *key);
                (*key, Some(SharePartitionValue { sequence, ..value }))
            })
            .collect();
        group.write_states(
            &mut step,
            changes,
            Some((token, Response::AlterShareOffsets(Ok(())))),
        );
    }

    fn admit_starts(
        &mut self,
        now: Now,
        alter: &AlterShareOffsets,
        effects: &mut Vec<Effect>,
    ) -> Result<(), GroupError> {
        let (id, keys) = (&alter.group, alter.starts.keys());
        let group = self.empty_share_group(id)?;
        if keys.len() * (id.len() + size_of::<TopicId>()) > KEY_BYTES_MAX {
            return Err(GroupError::TooManyOffsets);
        }
        let new = keys.filter(|key| group.is_none_or(|it| it.share.latest(**key).is_none()));
        let growth = Size::offsets(new.count() * state_bytes(id, 0));
        let owner = group.map_or(&alter.owner, |it| &it.creator).clone();
        let is_admitted = self.admit(now, (id, &owner), growth, effects);
        is_admitted.then_some(()).ok_or(GroupError::OffsetsFull)
    }

    pub(crate) fn delete_share_offsets(
        &mut self,
        now: Now,
        token: Token,
        (id, topics): (&str, &BTreeSet<TopicId>),
        effects: &mut Vec<Effect>,
    ) {
        let group = self
            .empty_share_group(id)
            .and_then(|it| it.ok_or(GroupError::GroupNotFound));
        let changes = group.map(|it| it.state_tombstones(topics));
        let (groups, mut step) = self.split(now, effects);
        let changes = match changes {
            Ok(changes) => changes,
            Err(error) => return step.respond(token, Response::DeleteShareOffsets(Err(error))),
        };
        let response = Response::DeleteShareOffsets(Ok(topics_of(&changes)));
        let group = groups.get_mut(id).expect("the group was validated");
        if changes.is_empty() {
            group.respond_when_durable(&mut step, None, token, response);
        } else {
            group.write_states(&mut step, changes, Some((token, response)));
        }
    }

    /// Returns the group `id` if its offsets may be changed; `None` if the id is unused.
    pub(super) fn empty_share_group(&self, id: &str) -> Result<Option<&Group>, GroupError> {
        if id.trim().is_empty() || id.len() > i16::MAX as usize {
            return Err(GroupError::InvalidGroupId);
        }
        match self.groups.get(id).filter(|it| !it.may_become_share()) {
            Some(group) if !group.is_share() => Err(GroupError::NotShareGroup),
            Some(group) if !group.is_empty() => Err(GroupError::GroupNotEmpty),
            Some(group) if group.share.pending_deletions > 0 => Err(GroupError::NotWritten),
            group => Ok(group),
        }
    }
}

impl Group {
    /// Appends tombstones for the share partitions of deleted topics. Takes the place of
    /// [`Group::flush`] in this event. If the append fails, the next expiry check repeats it.
    pub(crate) fn delete_states_of_deleted_topics(&mut self, step: &mut Step<'_>) {
        if !self.is_share() || self.share.pending_deletions > 0 {
            return;
        }
        let changes = self.state_tombstones(&self.share.deleted_topics);
        self.share.deleted_topics = topics_of(&changes);
        if !changes.is_empty() {
            self.write_states(step, changes, None);
        }
    }

    /// Whether this share group may be deleted. One that has a start offset never expires: it would
    /// restart at `share.auto.offset.reset`, and skip or repeat the records in its queue.
    pub(crate) fn is_expired_share(&self, step: &Step<'_>) -> bool {
        let retention_ms = step.config.offsets_retention_ms;
        let is_old = |since_ms: i64| since_ms.saturating_add_unsigned(retention_ms) <= step.time_ms;
        self.is_empty()
            && self.consumer.iter().all(|it| is_old(it.since_ms()))
            && self.share.durable().all(|(_, it)| it.state.is_none())
    }

    fn state_tombstones(&self, topics: &BTreeSet<TopicId>) -> Vec<StateChange> {
        let keys = topics.iter().flat_map(|it| self.share.partitions_of(*it));
        keys.map(|key| (key, None)).collect()
    }
}

fn topics_of(changes: &[StateChange]) -> BTreeSet<TopicId> {
    changes.iter().map(|(key, _)| key.topic).collect()
}
