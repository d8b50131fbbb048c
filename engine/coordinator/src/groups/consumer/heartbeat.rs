//! ConsumerGroupHeartbeat: validation, joining, fencing and leaving.

use std::sync::Arc;

use super::group::{Admission, ConsumerGroup};
use super::member::{Consumer, Profile};
use super::message::contains;
use super::{Assignor, ConsumerHeartbeat, ConsumerHeartbeatResponse};
use crate::groups::step::Step;
use crate::groups::{ConsumerConfig, GroupError, GroupType, RebalanceReason};
use crate::pattern::Pattern;

impl ConsumerHeartbeat {
    /// Checks everything that does not depend on the group.
    pub(super) fn validate(&self, config: &ConsumerConfig) -> Result<(), GroupError> {
        if let Some(message) = self.malformation() {
            return Err(GroupError::InvalidRequest(message));
        }
        let is_enabled = |name: &str| config.assignors.iter().any(|it| it.name() == name);
        if self.assignor.as_ref().is_some_and(|name| !is_enabled(name)) {
            return Err(GroupError::UnsupportedAssignor);
        }
        if (self.regex.as_ref()).is_some_and(|text| Pattern::compile(text).is_none()) {
            return Err(GroupError::InvalidRegex);
        }
        Ok(())
    }

    pub(super) fn is_share(&self) -> bool {
        self.group_type == GroupType::Share
    }

    fn malformation(&self) -> Option<&'static str> {
        let is_blank = |text: &Arc<str>| text.trim().is_empty();
        let joins = self.member_epoch == Self::JOIN;
        let gets_id = joins && self.draw.is_some() && self.member_id.is_empty();
        let mut strings = [&self.group, &self.member_id, &self.client_id]
            .into_iter()
            .chain(self.instance_id.iter().chain(&self.rack_id))
            .chain(self.topics.iter().flatten());
        Some(if is_blank(&self.member_id) && !gets_id {
            "the member id is empty"
        } else if is_blank(&self.group) {
            "the group id is empty"
        } else if self.instance_id.as_ref().is_some_and(is_blank) {
            "the instance id is empty"
        } else if self.rack_id.as_ref().is_some_and(is_blank) {
            "the rack id is empty"
        } else if strings.any(|text| text.len() > i16::MAX as usize) {
            "a string is longer than 32767 bytes"
        } else if self.is_share() {
            match self.member_epoch {
                Self::JOIN if self.topics.as_ref().is_none_or(Vec::is_empty) => {
                    "a joining member must send topic names"
                }
                epoch if epoch < Self::LEAVE => "the member epoch is less than -1",
                _ => return None,
            }
        } else if joins && self.rebalance_timeout_ms < 0 {
            "a joining member must send its rebalance timeout"
        } else if joins && self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) {
            "a joining member must send an empty list of owned partitions"
        } else if joins && self.topics.is_none() && self.regex.is_none() {
            "a joining member must send topic names or a regular expression"
        } else if self.member_epoch == Self::LEAVE_STATIC && self.instance_id.is_none() {
            "member epoch -2 requires an instance id"
        } else if self.member_epoch < Self::LEAVE_STATIC {
            "the member epoch is less than -2"
        } else {
            return None;
        })
    }

    /// Whether the request has all fields, as clients send it after any error or timeout.
    fn is_full(&self) -> bool {
        self.rebalance_timeout_ms >= 0
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }

    /// Returns `profile` with the fields that this request sets.
    fn update(&self, config: &ConsumerConfig, mut profile: Profile) -> Profile {
        profile.session_timeout_ms = if self.is_share() {
            self.metadata.share_settings(&self.group).session_timeout_ms
        } else {
            let settings = self.metadata.group_settings(&self.group);
            (settings.session_timeout_ms).unwrap_or(config.session_timeout_ms)
        };
        profile.owner = self.owner.clone();
        profile.client_id = Arc::clone(&self.client_id);
        profile.client_host = Arc::clone(&self.client_host);
        profile.instance_id = self.instance_id.clone().or(profile.instance_id);
        profile.rack_id = self.rack_id.clone().or(profile.rack_id);
        if let Ok(timeout_ms) = u32::try_from(self.rebalance_timeout_ms) {
            profile.rebalance_timeout_ms = timeout_ms;
        }
        if let Some(topics) = &self.topics {
            profile.topics = Arc::new(topics.iter().cloned().collect());
        }
        if let Some(pattern) = &self.regex {
            profile.regex = (!pattern.is_empty()).then(|| Arc::clone(pattern));
        }
        if let Some(name) = &self.assignor {
            profile.assignor = Assignor::from_name(name);
        }
        profile
    }

    /// Whether this request's epoch is the member's, or the member has only lost the response that
    /// carried its current epoch (KIP-848).
    fn has_valid_epoch(&self, member: &Consumer) -> bool {
        let owns_only_assigned = || {
            let assigned = member.assignment();
            self.owned.as_ref().is_some_and(|owned| {
                owned.iter().all(|(topic, partitions)| {
                    partitions.iter().all(|it| contains(&assigned, *topic, *it))
                })
            })
        };
        self.member_epoch == member.epoch
            || (self.member_epoch == member.previous_epoch
                && !member.has_left()
                && (self.is_share() || owns_only_assigned()))
    }
}

impl ConsumerGroup {
    /// Returns the member that sent `request`, which is not a join.
    fn sender(&self, request: &ConsumerHeartbeat) -> Result<(&Arc<str>, &Consumer), GroupError> {
        let (id, member) = self.identify(&request.member_id, request.instance_id.as_ref())?;
        if member.profile.is_classic() {
            return Err(GroupError::UnknownMember);
        }
        Ok((id, member))
    }

    /// Decides whether the group accepts `request`, which is not a leave.
    pub(super) fn admission(
        &self,
        config: &ConsumerConfig,
        request: &ConsumerHeartbeat,
    ) -> Result<Admission, GroupError> {
        if request.member_epoch != ConsumerHeartbeat::JOIN {
            let (id, member) = self.sender(request)?;
            if !request.has_valid_epoch(member) {
                return Err(GroupError::FencedMemberEpoch);
            }
            return Ok(Admission {
                id: Arc::clone(id),
                existing: Some(Arc::clone(id)),
                profile: request.update(config, member.profile.clone()),
            });
        }
        let id = match request.draw {
            Some(draw) if request.member_id.is_empty() => Arc::from(format!("{draw:032x}")),
            _ => Arc::clone(&request.member_id),
        };
        let instance_id = request.instance_id.as_ref();
        let holder = instance_id.and_then(|instance| self.instances.get(instance));
        let existing = match (self.members.get(&id), holder) {
            (Some(member), _) if member.profile.instance_id.as_ref() != instance_id => {
                return Err(GroupError::InvalidRequest(
                    "the member id is in use with another instance id",
                ));
            }
            (Some(_), _) => Some(Arc::clone(&id)),
            // A member that uses the classic protocol stops without leaving.
            (None, Some(holder)) => match &self.members[holder] {
                it if it.has_left() || it.profile.is_classic() => Some(Arc::clone(holder)),
                _ => return Err(GroupError::UnreleasedInstance),
            },
            (None, None) => None,
        };
        // A join has all fields, so nothing of an earlier process carries over.
        let profile = request.update(config, Profile::default());
        Ok(Admission {
            id,
            existing,
            profile,
        })
    }

    /// Applies an admitted heartbeat.
    pub(super) fn heartbeat(
        &mut self,
        step: &mut Step<'_>,
        admission: Admission,
        request: &ConsumerHeartbeat,
    ) -> ConsumerHeartbeatResponse {
        let (id, config) = (Arc::clone(&admission.id), &step.config.consumer);
        self.admit(admission);
        self.update_target(config, &id, &*request.metadata);
        let joins = request.member_epoch == ConsumerHeartbeat::JOIN;
        // A request with the previous epoch may be a delayed one, whose list of owned partitions is
        // out of date. The member only gets the lost response again.
        let is_behind = !joins && request.member_epoch != self.members[&id].epoch;
        let owned = request.owned.as_ref();
        let changed = !is_behind
            && self.reconcile(step, &id, &|key, topic| {
                owned.is_none_or(|owned| contains(owned, topic, key.1))
            });
        let member = self.members.get_mut(&id).expect("the member was admitted");
        if member.revoking.is_empty() {
            member.rebalance_deadline_ms = None;
        }
        member.renew_session(step, &self.id, &id);
        let settings = request.metadata.group_settings(&self.id);
        let interval_ms = settings
            .heartbeat_interval_ms
            .unwrap_or(config.heartbeat_interval_ms);
        // The change may have come from a delayed request, whose response no client reads. So an
        // assignment is repeated if the member does not confirm it.
        if changed {
            member.unconfirmed_since_ms = Some(step.now.mono_ms);
        } else {
            member.unconfirmed_since_ms = member
                .unconfirmed_since_ms
                .filter(|_| owned.is_none_or(|it| *it != member.assignment()));
        }
        let is_overdue = member
            .unconfirmed_since_ms
            .is_some_and(|since_ms| step.now.mono_ms > since_ms + 2 * u64::from(interval_ms));
        ConsumerHeartbeatResponse {
            member_id: id,
            member_epoch: member.epoch,
            heartbeat_interval_ms: interval_ms,
            assignment: (changed || is_behind || is_overdue || request.is_full())
                .then(|| member.assignment()),
        }
    }

    /// Handles a heartbeat with a negative epoch.
    pub(super) fn leave(
        &mut self,
        step: &Step<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let id = Arc::clone(self.sender(request)?.0);
        if request.member_epoch == ConsumerHeartbeat::LEAVE {
            self.remove(step, &id, RebalanceReason::Leave);
        } else {
            let member = self.members.get_mut(&id).expect("the member was validated");
            member.epoch = ConsumerHeartbeat::LEAVE_STATIC;
            member.rebalance_deadline_ms = None;
            for key in std::mem::take(&mut member.revoking).keys() {
                self.owned.remove(key);
            }
            self.dirty.members.insert(Arc::clone(&id));
        }
        Ok(ConsumerHeartbeatResponse {
            member_id: id,
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }
}
