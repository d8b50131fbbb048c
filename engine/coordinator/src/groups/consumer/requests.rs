//! Routes requests to a consumer group, converts the group where needed, and writes the changes.

use std::sync::Arc;

use super::classic::subscription;
use super::{ConsumerGroup, ConsumerHeartbeat, ConsumerHeartbeatResponse};
use crate::groups::group::Group;
use crate::groups::share::ShareStates;
use crate::groups::step::Step;
use crate::groups::usage::{Size, assignment_bytes};
use crate::groups::{
    ConsumerConfig, Coordinator, Effect, GroupError, GroupType, Heartbeat, Join, JoinResponse,
    Leave, Now, Response, Sync, Token,
};

impl Coordinator {
    /// Handles a ConsumerGroupHeartbeat or ShareGroupHeartbeat request.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        now: Now,
        token: Token,
        request: &ConsumerHeartbeat,
        effects: &mut Vec<Effect>,
    ) {
        let result = self.apply_heartbeat(now, request, effects);
        let member = result.as_ref().ok().map(|it| Arc::clone(&it.member_id));
        let response = Response::ConsumerHeartbeat(result);
        self.finish(now, &request.group, member, token, response, effects);
    }

    /// Applies `request` in memory. A rejected request changes nothing.
    fn apply_heartbeat(
        &mut self,
        now: Now,
        request: &ConsumerHeartbeat,
        effects: &mut Vec<Effect>,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let config = self.config.consumer;
        request.validate(&config)?;
        let time_ms = self.clock.timestamp(now);
        let new_group = || Group::new(Arc::clone(&request.group), request.owner.clone(), time_ms);
        let group = self.groups.get(&request.group);
        let existing = group.and_then(|it| it.consumer.as_deref());
        if existing.is_some_and(|it| it.is_batch_full(&self.config)) {
            return Err(GroupError::NotWritten);
        }
        let upgraded = match group {
            Some(group) => group.converted_for(&config, request, time_ms)?,
            None if request.member_epoch == ConsumerHeartbeat::JOIN => {
                new_group().converted_for(&config, request, time_ms)?
            }
            None => return Err(GroupError::GroupNotFound),
        };
        if request.member_epoch < 0 {
            let (groups, mut step) = self.split(now, effects);
            let group = groups.get_mut(&request.group).expect("the group exists");
            let response = group.as_consumer().leave(&step, request)?;
            group.maybe_downgrade(&mut step);
            return Ok(response);
        }
        let consumer = upgraded.as_ref().or(existing);
        let consumer = consumer.expect("a classic group was upgraded");
        let admission = consumer.admission(&config, request)?;
        let growth = consumer.growth(&self.config, &admission)?;
        let topics_bytes =
            consumer.next_topics_bytes(&self.config, Some(&admission), &*request.metadata)?;
        let mut members = growth + topics_bytes.saturating_sub(consumer.topics_bytes());
        if let Some((upgraded, classic)) = upgraded.as_ref().zip(group) {
            let before = classic
                .members
                .values()
                .map(|it| it.bytes() + assignment_bytes(&it.assignment));
            members += (upgraded.bytes() + upgraded.topics_bytes()).saturating_sub(before.sum());
        }
        let growth = Size {
            members,
            offsets: 0,
        };
        let (no_states, creator) = (ShareStates::default(), consumer.header.creator.clone());
        let states = group.map_or(&no_states, |it| &it.share);
        let reserved = Size::offsets(consumer.state_growth(states, &admission, &*request.metadata));
        if !self.admit(now, (&request.group, &request.owner), growth, effects)
            || !self.admit(now, (&request.group, &creator), reserved, effects)
        {
            return Err(GroupError::GroupFull);
        }
        let (groups, mut step) = self.split(now, effects);
        let group = groups.entry(Arc::clone(&request.group));
        let group = group.or_insert_with(new_group);
        if let Some(upgraded) = upgraded {
            group.upgrade(&mut step, upgraded);
        }
        let consumer = group.as_consumer();
        consumer.set_topics_bytes(topics_bytes);
        if consumer.is_share() {
            return Ok(consumer.share_heartbeat(&mut step, admission, request));
        }
        Ok(consumer.heartbeat(&mut step, admission, request))
    }

    /// Admits the new topics and partitions that a classic member's `heartbeat` would add to a
    /// consumer group.
    pub(crate) fn admit_new_topics(
        &mut self,
        now: Now,
        heartbeat: &Heartbeat,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let group = self.groups.get(&heartbeat.group);
        let Some(consumer) = group.and_then(|it| it.consumer.as_ref()) else {
            return true;
        };
        let Ok(id) = consumer.in_generation(&heartbeat.member, heartbeat.generation) else {
            return true;
        };
        let owner = consumer.members[&id].profile.owner.clone();
        let Ok(topics_bytes) = consumer.next_topics_bytes(&self.config, None, &*heartbeat.metadata)
        else {
            return false;
        };
        let growth = Size {
            members: topics_bytes.saturating_sub(consumer.topics_bytes()),
            offsets: 0,
        };
        let is_admitted = self.admit(now, (&heartbeat.group, &owner), growth, effects);
        if is_admitted {
            let group = self
                .groups
                .get_mut(&heartbeat.group)
                .expect("the group exists");
            group.as_consumer().set_topics_bytes(topics_bytes);
        }
        is_admitted
    }

    /// Handles a ConsumerGroupDescribe or ShareGroupDescribe request for the group `id`.
    pub(crate) fn consumer_describe(
        &mut self,
        now: Now,
        token: Token,
        (id, group_type): (&str, GroupType),
        effects: &mut Vec<Effect>,
    ) {
        let description = match id {
            "" => Err(GroupError::InvalidGroupId),
            _ if group_type == GroupType::Share => self.describe_share(id),
            _ => self.describe_consumer(id),
        };
        let (groups, mut step) = self.split(now, effects);
        let group = groups.get_mut(id).filter(|_| description.is_ok());
        let response = Response::ConsumerDescribe(description);
        match group {
            Some(group) => group.respond_when_durable(&mut step, None, token, response),
            None => step.respond(token, response),
        }
    }

    /// Handles a JoinGroup request, which has passed the checks of [`Config`], for a consumer group
    /// that has members.
    ///
    /// [`Config`]: crate::groups::Config
    pub(crate) fn join_consumer_group(
        &mut self,
        now: Now,
        token: Token,
        join: &Join,
        effects: &mut Vec<Effect>,
    ) {
        let response = (self.apply_join(now, join, effects))
            .unwrap_or_else(|error| JoinResponse::rejected(error, Arc::clone(&join.member_id)));
        let member = (response.error.is_none()).then(|| Arc::clone(&response.member_id));
        let response = Response::Join(response);
        self.finish(now, &join.group, member, token, response, effects);
    }

    fn apply_join(
        &mut self,
        now: Now,
        join: &Join,
        effects: &mut Vec<Effect>,
    ) -> Result<JoinResponse, GroupError> {
        let consumer = self.groups[&join.group].consumer.as_ref();
        let consumer = consumer.expect("this is a consumer group");
        let subscription = subscription(join)?;
        let admission = consumer.classic_admission(join, &subscription)?;
        let growth = consumer.growth(&self.config, &admission)?;
        if join.member_id.is_empty() && join.instance_id.is_none() && join.requires_member_id {
            let error = GroupError::MemberIdRequired;
            return Ok(JoinResponse::rejected(error, admission.id));
        }
        let topics_bytes =
            consumer.next_topics_bytes(&self.config, Some(&admission), &*join.metadata)?;
        let growth = Size {
            members: growth + topics_bytes.saturating_sub(consumer.topics_bytes()),
            offsets: 0,
        };
        if !self.admit(now, (&join.group, &join.owner), growth, effects) {
            return Err(GroupError::GroupFull);
        }
        let (groups, mut step) = self.split(now, effects);
        let group = groups.get_mut(&join.group).expect("the group exists");
        let consumer = group.as_consumer();
        consumer.set_topics_bytes(topics_bytes);
        let response = consumer.classic_join(&mut step, admission, join, &subscription);
        // A static member may have replaced the last member that used the consumer protocol.
        group.maybe_downgrade(&mut step);
        Ok(response)
    }

    /// Writes the changes of `group`. Sends `response` once the record of `member` is durable, or
    /// at once if the request was rejected and so has no member.
    fn finish(
        &mut self,
        now: Now,
        group: &str,
        member: Option<Arc<str>>,
        token: Token,
        response: Response,
        effects: &mut Vec<Effect>,
    ) {
        let (groups, mut step) = self.split(now, effects);
        match (groups.get_mut(group), member) {
            (Some(group), Some(id)) => {
                group.respond_when_durable(&mut step, Some(&id), token, response);
                group.check();
            }
            (group, _) => {
                if let Some(group) = group {
                    group.flush(&mut step);
                }
                step.respond(token, response);
            }
        }
    }
}

impl Group {
    /// Returns what this group must become to serve `request`; `None` if it has the right type.
    fn converted_for(
        &self,
        config: &ConsumerConfig,
        request: &ConsumerHeartbeat,
        time_ms: i64,
    ) -> Result<Option<ConsumerGroup>, GroupError> {
        let joins = request.member_epoch == ConsumerHeartbeat::JOIN;
        match request.group_type {
            wanted if wanted == self.group_type() => Ok(None),
            GroupType::Share if joins && self.may_become_share() => Ok(Some(
                ConsumerGroup::new_share(&self.id, &request.owner, time_ms),
            )),
            GroupType::Share => Err(GroupError::NotShareGroup),
            _ if joins && !self.is_share() => self.upgraded(config, &*request.metadata).map(Some),
            _ => Err(GroupError::NotConsumerGroup),
        }
    }
}

/// The requests of the classic protocol that only existing members send, and timers. All methods
/// require a consumer group.
impl Group {
    fn as_consumer(&mut self) -> &mut ConsumerGroup {
        self.consumer.as_mut().expect("this is a consumer group")
    }

    pub(crate) fn sync_in_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        token: Token,
        sync: &Sync,
    ) {
        match self.as_consumer().classic_sync(step, sync) {
            Ok(synced) => {
                let member = Some(&*sync.member.member_id);
                self.respond_when_durable(step, member, token, Response::Sync(Ok(synced)));
            }
            Err(error) => step.respond(token, Response::Sync(Err(error))),
        }
    }

    pub(crate) fn heartbeat_in_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        heartbeat: &Heartbeat,
    ) -> Result<(), GroupError> {
        let result = self.as_consumer().classic_heartbeat(step, heartbeat);
        self.flush(step);
        result
    }

    pub(crate) fn leave_consumer_group(
        &mut self,
        step: &mut Step<'_>,
        leave: &Leave,
    ) -> Vec<Result<(), GroupError>> {
        if self.is_share() {
            return vec![Err(GroupError::UnknownMember); leave.members.len()];
        }
        let results = self.as_consumer().classic_leave(step, leave);
        if results.iter().any(Result::is_ok) {
            self.maybe_downgrade(step);
        }
        self.flush(step);
        results
    }

    /// Handles the timer of member `id`. The caller flushes the group after the tick's last timer.
    pub(crate) fn on_consumer_timeout(&mut self, step: &mut Step<'_>, id: &Arc<str>, at_ms: u64) {
        if self.as_consumer().on_timeout(step, id, at_ms) {
            self.maybe_downgrade(step);
        }
    }

    /// Converts this group, which has no members, for `join`.
    pub(crate) fn downgrade_empty(
        &mut self,
        step: &mut Step<'_>,
        join: &Join,
    ) -> Result<(), GroupError> {
        assert_eq!(self.member_count(), 0, "{}", self.id);
        if !join.member_id.is_empty() {
            return Err(GroupError::UnknownMember);
        }
        if self.as_consumer().is_backlogged() {
            self.flush(step);
            return Err(GroupError::NotWritten);
        }
        self.downgrade(step);
        Ok(())
    }
}
