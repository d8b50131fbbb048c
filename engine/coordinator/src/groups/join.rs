//! JoinGroup handling: admitting members, and starting and completing rebalances.
//!
//! Source: KIP-62 (rebalance timeout), KIP-134 (initial delay), KIP-345 (static members), KIP-394
//! (MEMBER_ID_REQUIRED), KIP-814 (skipped assignment).

use std::sync::Arc;

use bytes::Bytes;
use highwater_types::plant;

use super::RebalanceReason;
use crate::groups::delayed_join::JoinTimeout;
use crate::groups::group::{Group, GroupState};
use crate::groups::member::Member;
use crate::groups::pending::Change;
use crate::groups::step::Step;
use crate::groups::timers::Timer;
use crate::groups::{GroupError, Identity, Join, JoinResponse, Response, Token};

impl Group {
    /// Handles a JoinGroup request.
    pub(crate) fn join(&mut self, step: &mut Step<'_>, token: Token, join: &Join) {
        if !self.has_room_for(&join.member_id, step.config.group_size_max) {
            step.reject_join(token, GroupError::GroupFull, "");
            self.drop_member(step, &join.member_id, RebalanceReason::Rejoin);
            return;
        }
        let names: Vec<&str> = join.protocols.iter().map(|own| &*own.name).collect();
        if !self.accepts_protocols(&join.protocol_type, &names) {
            step.reject_join(token, GroupError::InconsistentProtocol, &join.member_id);
        } else if join.member_id.is_empty() {
            self.join_new(step, token, join);
        } else {
            self.join_known(step, token, join);
        }
    }

    /// Whether `group.max.size` allows this member to join.
    fn has_room_for(&self, member_id: &str, size_max: usize) -> bool {
        let member = self.members.get(member_id);
        match self.state {
            GroupState::PreparingRebalance => {
                let waiting = |member: &&Member| member.awaiting_join.is_some();
                member.is_some_and(|member| waiting(&member))
                    || self.members.values().filter(waiting).count() < size_max
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                member.is_some() || self.members.len() < size_max
            }
            _ => true,
        }
    }

    /// Handles a JoinGroup without a member id.
    fn join_new(&mut self, step: &mut Step<'_>, token: Token, join: &Join) {
        let id = new_member_id(join);
        match &join.instance_id {
            Some(instance) => match self.instances.get(instance).cloned() {
                Some(old) => self.replace_static(step, token, join, instance, &old, id),
                None => self.add_member(step, token, join, id),
            },
            None if join.requires_member_id => {
                let timer = Timer::PendingMember(Arc::clone(&self.id), Arc::clone(&id));
                step.timers.arm(step.now.mono_ms + session_ms(join), timer);
                step.reject_join(token, GroupError::MemberIdRequired, &id);
                self.pending_members.insert(id, join.owner.clone());
            }
            None => self.add_member(step, token, join, id),
        }
    }

    /// Handles a JoinGroup with a member id.
    fn join_known(&mut self, step: &mut Step<'_>, token: Token, join: &Join) {
        if self.pending_members.contains_key(&join.member_id) && join.instance_id.is_none() {
            self.add_member(step, token, join, Arc::clone(&join.member_id));
            return;
        }
        let (member_id, instance_id) = (Arc::clone(&join.member_id), join.instance_id.clone());
        let id = match self.validate_member(&Identity {
            member_id,
            instance_id,
        }) {
            Ok(id) => id,
            Err(error) => return step.reject_join(token, error, &join.member_id),
        };
        let is_leader = self.leader.as_ref() == Some(&id);
        let member = self
            .members
            .get_mut(&id)
            .expect("a known member is in the group");
        let unchanged = member.protocols == join.protocols;
        let answer_again = match self.state {
            // The member retries because the response was lost: send the same response again.
            GroupState::CompletingRebalance => unchanged,
            // The leader rejoins to force a rebalance, for example when topics changed.
            GroupState::Stable => unchanged && !is_leader,
            _ => false,
        };
        if answer_again {
            member.renew_session(step.now.mono_ms);
            let response = self.join_response(&id);
            step.respond(token, Response::Join(response));
            return;
        }
        member.update(join);
        wait_in_join(step, member, token);
        self.rebalance_or_complete(step, RebalanceReason::Rejoin);
    }

    /// Adds a member with the given `id`.
    fn add_member(&mut self, step: &mut Step<'_>, token: Token, join: &Join, id: Arc<str>) {
        if self.members.is_empty() {
            self.protocol_type = Some(Arc::clone(&join.protocol_type));
        }
        self.delayed_join.on_member_added();
        let mut member = Member::joining(id, join);
        member.is_new = true;
        member.awaiting_join = Some(token);
        member.deadline_ms = step.now.mono_ms + step.config.new_member_join_timeout_ms;
        arm_session_timer(step, &self.id, &mut member);
        self.add(member);
        self.rebalance_or_complete(step, RebalanceReason::Join);
    }

    /// Handles a static member that rejoins without its member id: assigns a new id and fences the
    /// old one.
    fn replace_static(
        &mut self,
        step: &mut Step<'_>,
        token: Token,
        join: &Join,
        instance: &Arc<str>,
        old_id: &str,
        id: Arc<str>,
    ) {
        let old_leader = self
            .leader
            .clone()
            .expect("a group with members has a leader");
        let mut member = self
            .members
            .remove(old_id)
            .expect("an instance has a member");
        fail_waiting_requests(step, &mut member, GroupError::FencedInstance);
        member.id = Arc::clone(&id);
        member.timer_ms = None;
        member.update(join);
        member.renew_session(step.now.mono_ms);
        arm_session_timer(step, &self.id, &mut member);
        self.instances.insert(Arc::clone(instance), Arc::clone(&id));
        if *old_leader == *old_id {
            self.leader = Some(Arc::clone(&id));
        }
        let keeps = self.state == GroupState::Stable;
        if !keeps {
            member.awaiting_join = Some(token);
        }
        self.members.insert(Arc::clone(&id), member);
        if !keeps {
            // In CompletingRebalance the leader may already have the old id: rebalance again.
            return self.rebalance_or_complete(step, RebalanceReason::Rejoin);
        }
        if self.elected_protocol() != self.protocol_name {
            let member = self.members.get_mut(&id).expect("it was just reinserted");
            wait_in_join(step, member, token);
            return self.rebalance_or_complete(step, RebalanceReason::Rejoin);
        }
        let mut answer = self.join_response(&id);
        if join.may_skip_assignment {
            answer.skip_assignment = answer.leader == id;
        } else {
            // An older client that sees itself as leader would compute an assignment, which is not
            // needed.
            answer.leader = old_leader;
            answer.members.clear();
        }
        plant!("static-rejoin-unwritten" => return step.respond(token, Response::Join(answer)));
        let value = self.value(|member| member.assignment.clone());
        let record = value.record(&self.id);
        self.appends += 1;
        let group = Arc::clone(&self.id);
        step.append(
            Change::Replace {
                group,
                token,
                response: answer,
                value,
            },
            vec![record],
        );
    }

    /// Builds a member's JoinGroup response for the current generation.
    fn join_response(&self, id: &Arc<str>) -> JoinResponse {
        let leader = self.leader.clone().unwrap_or_else(|| Arc::from(""));
        let members = if leader == *id {
            self.joined_members()
        } else {
            Vec::new()
        };
        JoinResponse {
            error: None,
            member_id: Arc::clone(id),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader,
            skip_assignment: false,
            members,
        }
    }

    /// After a membership change, starts a rebalance, or completes the running one if all members
    /// have joined.
    pub(crate) fn rebalance_or_complete(&mut self, step: &mut Step<'_>, reason: RebalanceReason) {
        if self.state == GroupState::PreparingRebalance {
            self.maybe_complete_join(step);
        } else {
            self.rebalances[reason as usize] += 1;
            self.prepare_rebalance(step);
        }
    }

    /// Starts a rebalance, in which every member must rejoin.
    pub(crate) fn prepare_rebalance(&mut self, step: &mut Step<'_>) {
        if self.state == GroupState::CompletingRebalance {
            self.abandon_assignment(step, GroupError::RebalanceInProgress);
        }
        let is_first = self.state == GroupState::Empty;
        self.transition_to(GroupState::PreparingRebalance, step.time_ms);
        let delay_ms = step.config.initial_rebalance_delay_ms;
        if is_first && delay_ms > 0 {
            let left_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.wait_for_joins(step, delay_ms, Some(left_ms));
        } else {
            self.wait_for_joins(step, self.rebalance_timeout_ms(), None);
            self.maybe_complete_join(step);
        }
    }

    fn wait_for_joins(&mut self, step: &mut Step<'_>, for_ms: u64, initial_left_ms: Option<u64>) {
        let number = self.delayed_join.begin(initial_left_ms);
        let timer = Timer::Join(Arc::clone(&self.id), number);
        step.timers.arm(step.now.mono_ms + for_ms, timer);
    }

    /// Completes the join phase early if all members have joined. The initial rebalance delay of an
    /// empty group always runs to its end, because more members may arrive.
    pub(crate) fn maybe_complete_join(&mut self, step: &mut Step<'_>) {
        if self.delayed_join.may_end_early() && self.all_joined() {
            self.complete_join(step);
        }
    }

    /// Handles the timeout of join wait `number`.
    pub(crate) fn on_join_timeout(&mut self, step: &mut Step<'_>, number: u64) {
        match self.delayed_join.on_timeout(number) {
            JoinTimeout::Stale => {}
            JoinTimeout::Extend(left_ms) => {
                let more_ms = step.config.initial_rebalance_delay_ms.min(left_ms);
                self.wait_for_joins(step, more_ms, Some(left_ms - more_ms));
            }
            JoinTimeout::Complete => self.complete_join(step),
        }
    }

    /// Starts the next generation with the members that rejoined, plus absent static members.
    fn complete_join(&mut self, step: &mut Step<'_>) {
        let absent = |member: &&Member| member.awaiting_join.is_none();
        let gone: Vec<Arc<str>> = self
            .members
            .values()
            .filter(|member| absent(member) && member.instance_id.is_none())
            .map(|member| Arc::clone(&member.id))
            .collect();
        for id in gone {
            self.remove(&id);
        }
        let joined = self.members.values().find(|member| !absent(member));
        let joined = joined.map(|member| Arc::clone(&member.id));
        if self
            .leader
            .as_ref()
            .is_some_and(|id| absent(&&self.members[id]))
        {
            match joined {
                Some(joined) => self.leader = Some(joined),
                // Only absent static members are left; they stay until their sessions expire.
                None => {
                    let for_ms = self.rebalance_timeout_ms().max(1);
                    return self.wait_for_joins(step, for_ms, None);
                }
            }
        }
        self.delayed_join.end();
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol_name = self.elected_protocol();
        if self.members.is_empty() {
            self.transition_to(GroupState::Empty, step.time_ms);
            let value = self.value(|_| Bytes::new());
            let record = value.record(&self.id);
            self.appends += 1;
            let group = Arc::clone(&self.id);
            step.append(Change::Empty { group, value }, vec![record]);
            return;
        }
        self.transition_to(GroupState::CompletingRebalance, step.time_ms);
        self.announce_generation(step);
    }

    /// Responds to all waiting JoinGroup requests and starts the SyncGroup timeout.
    fn announce_generation(&mut self, step: &mut Step<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in ids {
            let response = self.join_response(&id);
            let member = self.members.get_mut(&id).expect("the member exists");
            if let Some(token) = member.awaiting_join.take() {
                step.respond(token, Response::Join(response));
                member.renew_session(step.now.mono_ms);
            }
            member.is_new = false;
            member.is_pending_sync = true;
            arm_session_timer(step, &self.id, member);
        }
        let timer = Timer::Sync(Arc::clone(&self.id), self.generation);
        step.timers
            .arm(step.now.mono_ms + self.rebalance_timeout_ms(), timer);
    }
}

/// Parks the JoinGroup request `token` of `member` until the join phase completes.
fn wait_in_join(step: &mut Step<'_>, member: &mut Member, token: Token) {
    if let Some(earlier) = member.awaiting_join.replace(token) {
        step.reject_join(earlier, GroupError::RebalanceInProgress, &member.id);
    }
}

/// Fails the waiting JoinGroup and SyncGroup requests of `member` with `error`.
pub(crate) fn fail_waiting_requests(step: &mut Step<'_>, member: &mut Member, error: GroupError) {
    if let Some(token) = member.awaiting_join.take() {
        step.reject_join(token, error, &member.id);
    }
    if let Some(token) = member.awaiting_sync.take() {
        step.respond(token, Response::Sync(Err(error)));
    }
}

/// Ensures that a timer fires no later than the member's session deadline.
pub(crate) fn arm_session_timer(step: &mut Step<'_>, group: &Arc<str>, member: &mut Member) {
    if member
        .timer_ms
        .is_none_or(|timer_ms| member.deadline_ms < timer_ms)
    {
        member.timer_ms = Some(member.deadline_ms);
        let timer = Timer::Session(Arc::clone(group), Arc::clone(&member.id));
        step.timers.arm(member.deadline_ms, timer);
    }
}

fn session_ms(join: &Join) -> u64 {
    u64::try_from(join.session_timeout_ms).unwrap_or(0)
}

/// The maximum length in bytes of a member id's name prefix, so that the id fits in a Kafka string.
const NAME_BYTES_MAX: usize = 1_000;

/// Generates a member id from the instance id or client id and a random 128-bit UUID.
pub(crate) fn new_member_id(join: &Join) -> Arc<str> {
    let name = join.instance_id.as_ref().unwrap_or(&join.client_id);
    let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
    let hex = format!("{:032x}", join.draw);
    let (a, b, c, d, e) = (
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    );
    Arc::from(format!("{name}-{a}-{b}-{c}-{d}-{e}"))
}
