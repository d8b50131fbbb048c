//! How the membership of a share group (KIP-932) differs from that of a consumer group.
//!
//! No member owns a partition, so nothing is revoked: a member's assignment is its target
//! assignment, which it gets with the next epoch. The group never changes its type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{Principal, TopicId, TopicIdPartition};

use super::group::{Admission, ConsumerGroup, Header};
use super::message::contains;
use super::{Assignor, ConsumerHeartbeat, ConsumerHeartbeatResponse, Metadata};
use crate::groups::GroupType;
use crate::groups::group::Group;
use crate::groups::share::{ShareStates, state_bytes};
use crate::groups::step::Step;

impl Group {
    pub(crate) fn is_share(&self) -> bool {
        self.group_type() == GroupType::Share
    }

    /// Whether nothing is left of a group with this id.
    pub(crate) fn may_become_share(&self) -> bool {
        self.consumer.is_none() && self.is_unused()
    }

    /// Makes this unused group an empty share group.
    pub(crate) fn become_share(&mut self, step: &mut Step<'_>, creator: &Principal) {
        assert!(self.may_become_share(), "{} is in use", self.id);
        let group = ConsumerGroup::new_share(&self.id, creator, step.time_ms);
        self.upgrade(step, group);
    }
}

/// The record of a share group that has never had a member.
pub(crate) fn empty_share_record(
    id: &Arc<str>,
    creator: &Principal,
    time_ms: i64,
) -> crate::groups::Record {
    ConsumerGroup::new_share(id, creator, time_ms)
        .header
        .record(id)
}

impl ConsumerGroup {
    pub(super) fn new_share(id: &Arc<str>, creator: &Principal, time_ms: i64) -> Self {
        let header = Header {
            group_type: GroupType::Share,
            since_ms: time_ms,
            epoch: 1,
            assignment_epoch: 1,
            topics_hash: 0,
            topics_bytes: 0,
            creator: creator.clone(),
        };
        Self::new(Arc::clone(id), header)
    }

    pub(super) fn is_share(&self) -> bool {
        self.header.group_type == GroupType::Share
    }

    /// Applies an admitted ShareGroupHeartbeat.
    pub(super) fn share_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        admission: Admission,
        request: &ConsumerHeartbeat,
    ) -> ConsumerHeartbeatResponse {
        let (id, now_ms) = (Arc::clone(&admission.id), step.now.mono_ms);
        let settings = request.metadata.share_settings(&self.id);
        self.admit(admission);
        self.update_epoch(&step.config.consumer, &id, &*request.metadata);
        let mut interval_ms = settings.heartbeat_interval_ms;
        if self.header.epoch != self.header.assignment_epoch {
            let (member, wait_ms) = (
                &self.members[&id],
                self.next_assignment_ms.saturating_sub(now_ms),
            );
            let topics = self.topics.subscribed_by(member);
            let has_lost_topic = member.target.keys().any(|it| !topics.contains(it));
            if wait_ms == 0 || has_lost_topic || self.members.len() == 1 {
                self.assign(Assignor::Simple);
                self.next_assignment_ms = now_ms + u64::from(settings.assignment_interval_ms);
            } else if member.target.is_empty() {
                // An idle member returns as soon as it can get partitions.
                interval_ms = wait_ms.min(interval_ms.into()) as u32;
            }
        }
        let epoch = self.header.assignment_epoch;
        let member = self.members.get_mut(&id).expect("the member was admitted");
        // A member that has lost a response first gets that epoch again.
        let is_behind = ![ConsumerHeartbeat::JOIN, member.epoch].contains(&request.member_epoch);
        if member.epoch != epoch && !is_behind {
            member.previous_epoch = std::mem::replace(&mut member.epoch, epoch);
            self.dirty.members.insert(Arc::clone(&id));
        }
        member.renew_session(step, &self.id, &id);
        // Clients repeat their subscription after any error or timeout.
        let needs_assignment = request.member_epoch != member.epoch || request.topics.is_some();
        ConsumerHeartbeatResponse {
            member_id: id,
            member_epoch: member.epoch,
            heartbeat_interval_ms: interval_ms,
            assignment: needs_assignment.then(|| member.target.clone()),
        }
    }

    /// Whether `key` is in the target assignment, so that memory is reserved for its state.
    pub(crate) fn is_assigned(&self, key: TopicIdPartition) -> bool {
        self.members
            .values()
            .any(|it| contains(&it.target, key.topic, key.partition))
    }

    /// The memory that is reserved for the assigned partitions that are not in `states` yet. The
    /// reservation ensures that an admitted member can consume its partitions.
    pub(crate) fn reserved_state_bytes(&self, states: &ShareStates) -> usize {
        let topics = self.assigned_counts().into_iter();
        let missing = topics.map(|(topic, count)| states.missing_count(topic, 0..count));
        // Bounded, so that sums over corrupt records cannot overflow.
        missing.sum::<usize>().min(1 << 24) * state_bytes(&self.id, 0)
    }

    /// By how many bytes the next assignment after `admission` increases that reservation. Takes
    /// constant time if nothing has changed.
    pub(super) fn state_growth(
        &self,
        states: &ShareStates,
        admission: &Admission,
        metadata: &dyn Metadata,
    ) -> usize {
        let is_assigned = self.header.epoch == self.header.assignment_epoch;
        if !self.is_share()
            || (is_assigned && self.topics.is_current(metadata) && !self.subscribes(admission))
        {
            return 0;
        }
        let others = self.members.iter().filter(|(id, _)| **id != admission.id);
        let profiles = others
            .map(|(_, it)| &it.profile)
            .chain([&admission.profile]);
        let mut names = BTreeSet::new();
        profiles.for_each(|it| names.extend(it.topics.iter()));
        let assigned = self.assigned_counts();
        let topics = names.into_iter().filter_map(|name| metadata.topic(name));
        let missing = topics.map(|(topic, count)| {
            states.missing_count(topic, assigned.get(&topic).copied().unwrap_or(0)..count)
        });
        missing.sum::<usize>() * state_bytes(&self.id, 0)
    }

    /// For each topic in the target assignment, the index after its highest assigned partition.
    fn assigned_counts(&self) -> BTreeMap<TopicId, u32> {
        let mut counts = BTreeMap::new();
        for (topic, partitions) in self.members.values().flat_map(|it| &it.target) {
            let count: &mut u32 = counts.entry(*topic).or_default();
            *count = partitions
                .last()
                .map_or(0, |it| it.saturating_add(1))
                .max(*count);
        }
        counts
    }
}
