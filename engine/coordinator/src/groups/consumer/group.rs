//! The members, epochs and partition owners of one consumer group. Kafka: ConsumerGroup.

use highwater_types::Principal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::member::{Consumer, PartitionKey, Profile};
use super::metadata::Metadata;
use super::topics::{PARTITION_BYTES, Topics};
use super::writer::Dirty;
use super::{ConsumerDescription, DescribedConsumer};
use crate::groups::step::Step;
use crate::groups::{Config, ConsumerConfig, GroupError, GroupState, GroupType, RebalanceReason};

/// While the tombstones of this many members are unwritten, a group admits no member and is not
/// downgraded. Otherwise members that come and go while appends fail would add one each, forever.
const UNWRITTEN_TOMBSTONES_MAX: usize = 64;

/// The size of a record in the log, without the ids in its key and without its value.
const RECORD_BYTES: usize = 64;

/// The content of a consumer group's own record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Consumer or Share.
    pub(super) group_type: GroupType,
    /// When the last member left, in ms of coordinator time. Meaningful while the group is empty.
    pub(super) since_ms: i64,
    pub(super) epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub(super) assignment_epoch: i32,
    /// The hash of the assignor and the subscribed topics that the group epoch stands for.
    pub(super) topics_hash: u64,
    /// The memory that was admitted for [`Topics`] and the assignments. It is stored, because a new
    /// coordinator builds the cache only at the next heartbeat.
    pub(super) topics_bytes: usize,
    pub(super) creator: Principal,
}

/// A consumer group, without its offsets.
///
/// ```text
///          join                       all members reach their target
///  Empty --------> Reconciling -------------------------------------> Stable
///    ^               ^     ^------- join, subscription, topics ---------|
///    |               | any heartbeat                                    |
///    '-- no members -'-- Assigning <------- leave, timeout -------------'
/// ```
/// A share group has the same members and epochs, but no owners, and is Empty or Stable.
#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    pub(super) id: Arc<str>,
    pub(super) header: Header,
    pub(super) members: BTreeMap<Arc<str>, Consumer>,
    /// Static members: instance id to member id.
    pub(super) instances: BTreeMap<Arc<str>, Arc<str>>,
    /// The partitions that a member has assigned or is revoking.
    pub(super) owned: BTreeSet<PartitionKey>,
    pub(super) topics: Topics,
    pub(super) dirty: Dirty,
    /// When the assignment interval of a share group ends, in monotonic milliseconds.
    pub(super) next_assignment_ms: u64,
    /// The increases of the group epoch by this coordinator, indexed by their reason.
    pub(crate) rebalances: [u64; RebalanceReason::ALL.len()],
}

/// A validated request of a member, which has not changed the group yet.
pub(super) struct Admission {
    pub(super) id: Arc<str>,
    /// The member whose state the request continues: `id` itself, or the previous holder of its
    /// instance id. `None` for a new member.
    pub(super) existing: Option<Arc<str>>,
    pub(super) profile: Profile,
}

impl ConsumerGroup {
    pub(super) fn new(id: Arc<str>, header: Header) -> Self {
        Self {
            id,
            header,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            owned: BTreeSet::new(),
            topics: Topics::default(),
            dirty: Dirty::default(),
            next_assignment_ms: 0,
            rebalances: Default::default(),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        self.header.group_type
    }

    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// When the group became empty, in wall-clock milliseconds.
    pub(crate) fn since_ms(&self) -> i64 {
        self.header.since_ms
    }

    pub(crate) fn state(&self) -> GroupState {
        let epoch = self.header.assignment_epoch;
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.is_share() {
            GroupState::Stable
        } else if self.header.epoch != epoch {
            GroupState::Assigning
        } else if self.members.values().all(|it| it.is_reconciled(epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Returns the size in bytes of all members, without their partitions.
    pub(crate) fn bytes(&self) -> usize {
        let members = self.members.iter();
        members.map(|(id, it)| it.profile.bytes(&self.id, id)).sum()
    }

    /// Returns the memory that is charged for the subscribed topics and partitions, in bytes.
    pub(super) fn topics_bytes(&self) -> usize {
        self.header
            .topics_bytes
            .max(self.owned.len() * PARTITION_BYTES)
    }

    /// Returns what the subscribed topics will take after `admission`, by `metadata`; see
    /// [`Topics::bytes`]. Takes constant time if nothing has changed.
    pub(super) fn next_topics_bytes(
        &self,
        config: &Config,
        admission: Option<&Admission>,
        metadata: &dyn Metadata,
    ) -> Result<usize, GroupError> {
        if self.topics.is_current(metadata) && !admission.is_some_and(|it| self.subscribes(it)) {
            return Ok(self.header.topics_bytes);
        }
        let replaced = admission.and_then(|it| it.existing.as_ref());
        let others = self.members.iter().filter(|(id, _)| Some(*id) != replaced);
        let profiles = others
            .map(|(_, it)| &it.profile)
            .chain(admission.map(|it| &it.profile));
        let bytes_max = config
            .subscribed_bytes_max
            .saturating_add(self.topics_bytes());
        let bytes = self.topics.bytes(metadata, profiles, bytes_max);
        bytes.map_err(|_| GroupError::InvalidRegex)
    }

    pub(super) fn set_topics_bytes(&mut self, bytes: usize) {
        self.dirty.header |= std::mem::replace(&mut self.header.topics_bytes, bytes) != bytes;
    }

    /// Returns the owner and the memory of each member, with an equal part of that of the topics.
    pub(crate) fn charges(&self) -> impl Iterator<Item = (&Principal, usize)> {
        self.members.iter().map(|(id, Consumer { profile, .. })| {
            let topics = self.topics_bytes() / self.members.len();
            (&profile.owner, profile.bytes(&self.id, id) + topics)
        })
    }

    pub(crate) fn owner_of(&self, id: &str) -> Option<&Principal> {
        Some(&self.members.get(id)?.profile.owner)
    }

    /// Whether `admission` adds a member or changes a subscription, and so may add partitions.
    pub(super) fn subscribes(&self, admission: &Admission) -> bool {
        let (existing, after) = (admission.existing.as_ref(), &admission.profile);
        let before = existing.map(|id| &self.members[id].profile);
        before.is_none_or(|before| before.topics != after.topics || before.regex != after.regex)
    }

    /// Whether too many tombstones are unwritten; see [`UNWRITTEN_TOMBSTONES_MAX`].
    pub(super) fn is_backlogged(&self) -> bool {
        let dirty = self.dirty.members.iter();
        let removed = dirty.filter(|id| !self.members.contains_key(*id));
        removed.count() >= UNWRITTEN_TOMBSTONES_MAX
    }

    /// Checks `admission` against the limits of a member and of a group, and returns by how many
    /// bytes it grows the group.
    pub(super) fn growth(
        &self,
        config: &Config,
        admission: &Admission,
    ) -> Result<usize, GroupError> {
        let is_new_id = admission.existing.as_ref() != Some(&admission.id);
        if is_new_id && self.is_backlogged() {
            return Err(GroupError::NotWritten);
        }
        let size_max = if self.is_share() {
            config.share_group_size_max
        } else {
            config.consumer.group_size_max
        };
        let before = match &admission.existing {
            Some(id) if !is_new_id && self.members[id].profile == admission.profile => {
                return Ok(0);
            }
            Some(id) => self.members[id].profile.bytes(&self.id, id),
            None if self.members.len() >= size_max => {
                return Err(GroupError::GroupFull);
            }
            None => 0,
        };
        let bytes = admission.profile.bytes(&self.id, &admission.id);
        if bytes > config.member_bytes_max {
            return Err(GroupError::MemberTooLarge);
        }
        // One batch can have the keys of all members and, in a conversion, all classic members. That
        // gets a third of it; the others are for the changed members and for the partitions.
        let in_batch = |id: &str, profile: &Profile| {
            if profile.is_classic() {
                profile.bytes(&self.id, id)
            } else {
                2 * (RECORD_BYTES + self.id.len() + id.len())
            }
        };
        let replaced = admission.existing.as_ref();
        let replaced = replaced.map_or(0, |id| in_batch(id, &self.members[id].profile));
        let added = in_batch(&admission.id, &admission.profile).saturating_sub(replaced);
        let members = self
            .members
            .iter()
            .map(|(id, it)| in_batch(id, &it.profile));
        if added > 0 && members.sum::<usize>() + added > config.group_bytes_max / 3 {
            return Err(GroupError::GroupFull);
        }
        Ok(bytes.saturating_sub(before))
    }

    /// Whether failed appends have left so many changed members that no more fit into the next batch.
    pub(super) fn is_batch_full(&self, config: &Config) -> bool {
        let dirty = self.dirty.members.iter();
        let sizes = dirty.filter_map(|id| Some(self.members.get(id)?.profile.bytes(&self.id, id)));
        sizes.sum::<usize>() > config.group_bytes_max / 3
    }

    /// Adds `member`. It does not get those of its partitions that already have an owner.
    pub(super) fn insert(&mut self, id: &Arc<str>, mut member: Consumer) {
        for partitions in [&mut member.assigned, &mut member.revoking] {
            partitions.retain(|key, _| self.owned.insert(key.clone()));
        }
        if let Some(instance) = &member.profile.instance_id {
            self.instances.insert(Arc::clone(instance), Arc::clone(id));
        }
        self.dirty.members.insert(Arc::clone(id));
        if !member.target.is_empty() {
            self.dirty.targets.insert(Arc::clone(id));
        }
        member.timer_ms = None;
        let replaced = self.members.insert(Arc::clone(id), member);
        assert!(replaced.is_none(), "{}: {id} was added twice", self.id);
    }

    /// Removes the member `id` and releases its partitions, without starting a rebalance.
    pub(super) fn take(&mut self, id: &Arc<str>) -> Consumer {
        let member = self.members.remove(id).expect("the member was validated");
        for key in member.owned() {
            self.owned.remove(key);
        }
        if let Some(instance) = &member.profile.instance_id {
            self.instances.remove(instance);
        }
        self.dirty.members.insert(Arc::clone(id));
        self.dirty.targets.insert(Arc::clone(id));
        member
    }

    /// Removes the member `id`. The next heartbeat of another member redistributes its partitions.
    pub(super) fn remove(&mut self, step: &Step<'_>, id: &Arc<str>, reason: RebalanceReason) {
        self.take(id);
        self.topics.invalidate();
        if self.members.is_empty() {
            // No heartbeat will refresh the cache.
            self.topics = Topics::default();
            self.header.topics_bytes = 0;
        }
        self.header.since_ms = step.time_ms;
        self.bump_epoch(reason);
    }

    pub(super) fn bump_epoch(&mut self, reason: RebalanceReason) {
        self.header.epoch = self.header.epoch.checked_add(1).unwrap_or(1);
        self.dirty.header = true;
        self.rebalances[reason as usize] += 1;
    }

    /// Returns the id of the member that a request names, checking that it holds `instance_id`.
    pub(super) fn identify(
        &self,
        member_id: &str,
        instance_id: Option<&Arc<str>>,
    ) -> Result<(&Arc<str>, &Consumer), GroupError> {
        if let Some(instance) = instance_id {
            let holder = self.instances.get(instance);
            if **holder.ok_or(GroupError::UnknownMember)? != *member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        let member = self.members.get_key_value(member_id);
        member.ok_or(GroupError::UnknownMember)
    }

    /// Restarts the timeouts of all members, which could not reach this coordinator until now.
    pub(crate) fn restart_timeouts(&mut self, step: &mut Step<'_>) {
        for (id, member) in &mut self.members {
            if member.rebalance_deadline_ms.is_some() || !member.revoking.is_empty() {
                member.start_rebalance_timeout(step.now.mono_ms);
            }
            member.renew_session(step, &self.id, id);
        }
    }

    /// Handles the timer of member `id`, which was set for `at_ms`. Returns whether the member was
    /// removed.
    pub(super) fn on_timeout(&mut self, step: &mut Step<'_>, id: &Arc<str>, at_ms: u64) -> bool {
        let member = self.members.get_mut(id);
        let Some(member) = member.filter(|member| member.timer_ms == Some(at_ms)) else {
            return false;
        };
        member.timer_ms = None;
        if member.deadline_ms() > step.now.mono_ms {
            member.arm_timer(step, &self.id, id);
            return false;
        }
        self.remove(step, id, RebalanceReason::Timeout);
        true
    }

    pub(crate) fn describe(&self, config: &ConsumerConfig) -> ConsumerDescription {
        let members = self.members.iter().map(|(id, member)| {
            let profile = &member.profile;
            let (assignment, protocol) = if self.is_share() {
                (member.target.clone(), GroupType::Share)
            } else {
                (member.assignment(), profile.protocol())
            };
            DescribedConsumer {
                id: Arc::clone(id),
                instance_id: profile.instance_id.clone(),
                rack_id: profile.rack_id.clone(),
                epoch: member.epoch,
                client_id: Arc::clone(&profile.client_id),
                client_host: Arc::clone(&profile.client_host),
                topics: profile.topics.iter().cloned().collect(),
                regex: profile.regex.clone(),
                assignment,
                target: member.target.clone(),
                protocol,
            }
        });
        ConsumerDescription {
            state: self.state(),
            group_epoch: self.header.epoch,
            assignment_epoch: self.header.assignment_epoch,
            assignor: self.elected_assignor(config),
            members: members.collect(),
        }
    }

    /// Asserts, before each write, that no partition has two owners. The cost is linear in the
    /// number of members: `owned` has each partition once, so the counts differ otherwise.
    #[track_caller]
    pub(super) fn check(&self) {
        let (mut owned, mut instances) = (0, 0);
        for member in self.members.values() {
            owned += member.assigned.len() + member.revoking.len();
            instances += usize::from(member.profile.instance_id.is_some());
        }
        let id = &self.id;
        assert_eq!(owned, self.owned.len(), "{id}: a partition has two owners");
        assert_eq!(instances, self.instances.len(), "{id}: static members");
    }
}
