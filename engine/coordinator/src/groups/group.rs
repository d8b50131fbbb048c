//! The state of one group: its committed offsets, and its members under either protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::Principal;

use crate::groups::consumer::{ConsumerGroup, GroupWriter};
use crate::groups::delayed_join::DelayedJoin;
use crate::groups::member::Member;
use crate::groups::share::ShareStates;
use crate::groups::staged_offsets::StagedOffsets;
use crate::groups::{Committed, GroupError, GroupValue, Identity, JoinedMember, subscription};

/// The state of a group in the rebalance protocol.
///
/// ```text
///            join                     all joined, or timeout       leader's sync is durable
///  Empty ----------> PreparingRebalance -----------> CompletingRebalance --------> Stable
///    ^                  |     ^   ^                          |                       |
///    '--- no members ---'     |   '-- join, leave, timeout --'                       |
///                             '------------- join, leave, timeout -------------------'
/// ```
/// A consumer group (KIP-848) is Empty, Assigning, Reconciling or Stable.
///
/// A group that was deleted, or that is empty and whose offsets have expired, no longer exists:
/// clients see it as Dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// The group is waiting for its members to join.
    PreparingRebalance,
    /// The members know the new generation, and the group is waiting for the leader's assignment.
    CompletingRebalance,
    /// The group epoch has increased, and the next heartbeat computes a new target assignment.
    Assigning,
    /// Some members have not reached their target assignment.
    Reconciling,
    /// The assignment is durable and available to every member.
    Stable,
    /// The group does not exist.
    Dead,
}

impl GroupState {
    /// All states.
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::PreparingRebalance,
        Self::CompletingRebalance,
        Self::Assigning,
        Self::Reconciling,
        Self::Stable,
        Self::Dead,
    ];

    /// Returns the state's name as shown by Kafka's tools.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// The protocol of a group or of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    /// JoinGroup and SyncGroup; the group leader assigns partitions.
    Classic,
    /// ConsumerGroupHeartbeat; the coordinator assigns partitions (KIP-848).
    Consumer,
    /// ShareGroupHeartbeat; several members may consume one partition (KIP-932).
    Share,
}

impl GroupType {
    /// Returns the type's name in ListGroups. Except for Classic, it is also the protocol type.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// A group. Kafka: ClassicGroup, unless `consumer` is set; then the fields of the classic protocol
/// are those of an empty group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: Arc<str>,
    /// To whom the group itself is charged. Members and offsets have their own owners.
    pub(crate) creator: Principal,
    pub(crate) state: GroupState,
    /// When the group entered its current state, in ms of coordinator time.
    pub(crate) since_ms: i64,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Arc<str>>,
    pub(crate) protocol_name: Option<Arc<str>>,
    pub(crate) leader: Option<Arc<str>>,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    /// Static members: instance id to member id.
    pub(crate) instances: BTreeMap<Arc<str>, Arc<str>>,
    /// Member ids that were issued with MEMBER_ID_REQUIRED and have not joined yet.
    pub(crate) pending_members: BTreeMap<Arc<str>, Principal>,
    pub(crate) delayed_join: DelayedJoin,
    /// The leader's assignment, until it is durable.
    pub(crate) assignment_pending: Option<BTreeMap<Arc<str>, Bytes>>,
    /// Offsets by topic and partition.
    pub(crate) offsets: BTreeMap<Arc<str>, BTreeMap<u32, Committed>>,
    /// Offsets that wait for the end of their transaction.
    pub(crate) staged: StagedOffsets,
    /// The number of this group's appends that are not durable yet.
    pub(crate) appends: usize,
    /// The group's latest durable record, if the log has one and it is that of a classic group.
    pub(crate) durable: Option<GroupValue>,
    /// The rebalances that this coordinator has started, indexed by their reason.
    pub(crate) rebalances: [u64; super::RebalanceReason::ALL.len()],
    /// The members and assignments of a consumer group or a share group.
    pub(crate) consumer: Option<Box<ConsumerGroup>>,
    pub(crate) writer: GroupWriter,
    /// What a share group stores instead of offsets.
    pub(crate) share: ShareStates,
}

impl Group {
    /// Creates an empty group.
    pub(crate) fn new(id: Arc<str>, creator: Principal, now_ms: i64) -> Self {
        Self {
            id,
            creator,
            state: GroupState::Empty,
            since_ms: now_ms,
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            delayed_join: DelayedJoin::default(),
            assignment_pending: None,
            offsets: BTreeMap::new(),
            staged: StagedOffsets::default(),
            appends: 0,
            durable: None,
            rebalances: Default::default(),
            consumer: None,
            writer: GroupWriter::default(),
            share: ShareStates::default(),
        }
    }

    pub(crate) fn group_type(&self) -> GroupType {
        match &self.consumer {
            Some(it) => it.group_type(),
            None => GroupType::Classic,
        }
    }

    /// Returns the state that clients see.
    pub(crate) fn visible_state(&self) -> GroupState {
        self.consumer.as_ref().map_or(self.state, |it| it.state())
    }

    pub(crate) fn member_count(&self) -> usize {
        (self.consumer.as_ref()).map_or(self.members.len(), |it| it.member_count())
    }

    /// Whether `id` is a member or a pending member.
    pub(crate) fn has_member(&self, id: &str) -> bool {
        self.members.contains_key(id)
            || self.pending_members.contains_key(id)
            || self
                .consumer
                .as_ref()
                .is_some_and(|it| it.owner_of(id).is_some())
    }

    /// Whether the group, of any type, is in the state Empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.state == GroupState::Empty && self.member_count() == 0
    }

    /// Transitions to `state`.
    pub(crate) fn transition_to(&mut self, state: GroupState, now_ms: i64) {
        self.state = state;
        self.since_ms = now_ms;
    }

    /// Whether the group has no members, pending members or records, and so can be dropped.
    pub(crate) fn is_unused(&self) -> bool {
        self.is_empty() && self.pending_members.is_empty() && self.is_unwritten()
    }

    /// Whether the group has neither durable records nor pending appends.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.offsets.is_empty()
            && self.staged.is_empty()
            && self.share.is_empty()
            && self.appends == 0
            && self.durable.is_none()
            && !self.writer.has_records
    }

    /// Whether a member with `protocol_type` and the protocols `names` is compatible with the
    /// group.
    pub(crate) fn accepts_protocols(&self, protocol_type: &str, names: &[&str]) -> bool {
        if self.state == GroupState::Empty || self.members.is_empty() {
            return !protocol_type.is_empty() && !names.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && names
                .iter()
                .any(|name| self.members.values().all(|member| member.supports(name)))
    }

    /// Selects the protocol that most members prefer among those that all support; the leader's
    /// preference breaks ties. Returns `None` if there are no members.
    pub(crate) fn elected_protocol(&self) -> Option<Arc<str>> {
        let leader = self.leader.as_ref().and_then(|id| self.members.get(id));
        let judge = leader.or_else(|| self.members.values().next())?;
        let common = |name: &str| self.members.values().all(|member| member.supports(name));
        let candidates: Vec<&Arc<str>> = judge
            .protocols
            .iter()
            .map(|own| &own.name)
            .filter(|name| common(name))
            .collect();
        let mut votes = vec![0usize; candidates.len()];
        for member in self.members.values() {
            let choice = member
                .protocols
                .iter()
                .find_map(|own| candidates.iter().position(|name| **name == own.name));
            if let Some(choice) = choice {
                votes[choice] += 1;
            }
        }
        let most = votes.iter().max()?;
        let winner = votes.iter().position(|count| count == most)?;
        Some(Arc::clone(candidates[winner]))
    }

    /// Returns the id of the member that `identity` refers to, or an error if it is unknown or
    /// fenced.
    pub(crate) fn validate_member(&self, identity: &Identity) -> Result<Arc<str>, GroupError> {
        if let Some(instance) = &identity.instance_id {
            let holder = self
                .instances
                .get(instance)
                .ok_or(GroupError::UnknownMember)?;
            if *holder != identity.member_id {
                return Err(GroupError::FencedInstance);
            }
        }
        match self.members.get_key_value(&identity.member_id) {
            Some((id, _)) => Ok(Arc::clone(id)),
            None => Err(GroupError::UnknownMember),
        }
    }

    /// Adds `member`.
    pub(crate) fn add(&mut self, member: Member) {
        if self.members.is_empty() {
            self.leader = None;
        }
        if self.leader.is_none() {
            self.leader = Some(Arc::clone(&member.id));
        }
        if let Some(instance) = &member.instance_id {
            self.instances
                .insert(Arc::clone(instance), Arc::clone(&member.id));
        }
        self.pending_members.remove(&member.id);
        let replaced = self.members.insert(Arc::clone(&member.id), member);
        assert!(replaced.is_none(), "a member id was issued twice");
    }

    /// Removes a member. If it was the leader, another member becomes leader.
    pub(crate) fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        if let Some(instance) = &member.instance_id {
            self.instances.remove(instance);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Whether every member has a JoinGroup waiting and there are no pending members.
    pub(crate) fn all_joined(&self) -> bool {
        self.pending_members.is_empty()
            && self
                .members
                .values()
                .all(|member| member.awaiting_join.is_some())
    }

    /// Returns the largest rebalance timeout of any member.
    pub(crate) fn rebalance_timeout_ms(&self) -> u64 {
        let longest = self
            .members
            .values()
            .map(|member| member.rebalance_timeout_ms)
            .max();
        u64::from(longest.unwrap_or(0))
    }

    /// Returns the member list for the leader's JoinGroup response.
    pub(crate) fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let members = self.members.values();
        members
            .map(|member| JoinedMember {
                member_id: Arc::clone(&member.id),
                instance_id: member.instance_id.clone(),
                metadata: member.metadata_for(protocol),
            })
            .collect()
    }

    /// Returns the topics that the members subscribe to, or `None` if their metadata cannot be
    /// parsed.
    ///
    /// Topics outside of `of_interest` may be omitted. A classic group uses the metadata of all
    /// protocols, because none is selected before the first generation.
    pub(crate) fn subscribed_topics(
        &self,
        of_interest: BTreeSet<&Arc<str>>,
    ) -> Option<BTreeSet<Arc<str>>> {
        if let Some(consumer) = &self.consumer {
            return Some(consumer.subscribed_among(of_interest));
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            for protocol in &member.protocols {
                topics.extend(subscription::topics(&protocol.metadata)?);
            }
        }
        Some(topics)
    }

    /// Returns the group's state for its log record; `assignment` provides each member's
    /// assignment.
    pub(crate) fn value(&self, assignment: impl Fn(&Member) -> Bytes) -> GroupValue {
        GroupValue {
            since_ms: self.since_ms,
            creator: self.creator.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.clone(),
            members: self
                .members
                .values()
                .map(|member| member.value(assignment(member)))
                .collect(),
        }
    }

    /// Asserts the group's invariants after each event; a violation stops the broker rather than
    /// serve wrong data.
    #[track_caller]
    pub(crate) fn check(&self) {
        let id = &self.id;
        let has_members = !self.members.is_empty();
        match self.state {
            GroupState::Empty => assert!(!has_members, "{id}: an empty group has members"),
            GroupState::PreparingRebalance => {
                assert!(
                    self.delayed_join.is_waiting(),
                    "{id}: rebalance has no timeout"
                );
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                assert!(has_members, "{id}: {:?} without members", self.state);
                assert!(self.generation > 0, "{id}: generation {}", self.generation);
                let protocol = self.protocol_name.as_deref().unwrap_or_default();
                let supported = self
                    .members
                    .values()
                    .all(|member| member.supports(protocol));
                assert!(supported, "{id}: not every member supports {protocol:?}");
            }
            GroupState::Assigning | GroupState::Reconciling | GroupState::Dead => {
                panic!("{id}: a classic group is {:?}", self.state)
            }
        }
        assert!(
            self.consumer.is_none() || self.state == GroupState::Empty,
            "{id}: a consumer group has classic state"
        );
        let preparing = self.state == GroupState::PreparingRebalance;
        assert!(
            preparing || !self.delayed_join.is_waiting(),
            "{id}: a join wait is active in {:?}",
            self.state
        );
        let completing = self.state == GroupState::CompletingRebalance;
        assert!(
            completing || self.assignment_pending.is_none(),
            "{id}: unexpected pending assignment"
        );
        assert_eq!(
            has_members,
            self.leader.is_some(),
            "{id}: a group has a leader if and only if it has members"
        );
        if let Some(leader) = &self.leader {
            assert!(
                self.members.contains_key(leader),
                "{id}: leader {leader} is not a member"
            );
        }
        self.check_members(preparing, completing);
    }

    #[track_caller]
    fn check_members(&self, preparing: bool, completing: bool) {
        let id = &self.id;
        let mut instances = 0;
        for member in self.members.values() {
            let name = &member.id;
            assert!(
                preparing || member.awaiting_join.is_none(),
                "{id}: {name} has an unexpected JoinGroup waiting"
            );
            assert!(
                completing || member.awaiting_sync.is_none(),
                "{id}: {name} has an unexpected SyncGroup waiting"
            );
            assert!(
                !self.pending_members.contains_key(name),
                "{id}: {name} is both pending and a member"
            );
            if let Some(instance) = &member.instance_id {
                instances += 1;
                assert_eq!(self.instances.get(instance), Some(name), "{id}: {instance}");
            }
        }
        assert_eq!(
            instances,
            self.instances.len(),
            "{id}: an instance without a member"
        );
    }
}
