//! Serves the members of a consumer group that use the classic protocol.
//!
//! The member epoch is the generation. JoinGroup reports the owned partitions and reconciles the
//! member, SyncGroup returns its assignment, and Heartbeat asks it to rejoin whenever it can make
//! progress. No member is the leader.

use std::sync::Arc;

use super::group::{Admission, ConsumerGroup};
use super::member::{Consumer, Profile};
use crate::groups::join::new_member_id;
use crate::groups::step::Step;
use crate::groups::subscription::{CONSUMER, Subscription, encode_assignment};
use crate::groups::{
    GroupError, Heartbeat, Identity, Join, JoinResponse, Leave, RebalanceReason, Sync, SyncResponse,
};

/// Returns the subscription in `join`, whose protocols all have the same topics.
pub(super) fn subscription(join: &Join) -> Result<Subscription, GroupError> {
    let protocol = join.protocols.first();
    let subscription = protocol.and_then(|protocol| Subscription::decode(&protocol.metadata));
    subscription
        .filter(|_| &*join.protocol_type == CONSUMER)
        .ok_or(GroupError::InconsistentProtocol)
}

impl ConsumerGroup {
    /// Decides whether the group accepts `join`. A dynamic member may bring any unused member id,
    /// so an id that was issued with MEMBER_ID_REQUIRED need not be remembered.
    pub(super) fn classic_admission(
        &self,
        join: &Join,
        subscription: &Subscription,
    ) -> Result<Admission, GroupError> {
        let (id, existing) = match &join.instance_id {
            instance if join.member_id.is_empty() => {
                let holder = instance.as_ref().and_then(|it| self.instances.get(it));
                (new_member_id(join), holder.cloned())
            }
            None if !self.members.contains_key(&join.member_id) => {
                (Arc::clone(&join.member_id), None)
            }
            instance => {
                let (id, _) = self.classic_member(&join.member_id, instance.as_ref())?;
                (Arc::clone(id), Some(Arc::clone(id)))
            }
        };
        // The members must have a protocol in common, in case the group is downgraded.
        let is_common = |name: &str| {
            let mut others = (self.members.iter()).filter(|(id, _)| Some(*id) != existing.as_ref());
            others.all(|(_, it)| !it.profile.is_classic() || it.profile.supports(name))
        };
        if !join.protocols.iter().any(|own| is_common(&own.name)) {
            return Err(GroupError::InconsistentProtocol);
        }
        let session_timeout_ms = u32::try_from(join.session_timeout_ms).unwrap_or(0);
        let profile = Profile {
            owner: join.owner.clone(),
            instance_id: match &existing {
                Some(id) => self.members[id].profile.instance_id.clone(),
                None => join.instance_id.clone(),
            },
            rack_id: subscription.rack_id.clone(),
            client_id: Arc::clone(&join.client_id),
            client_host: Arc::clone(&join.client_host),
            session_timeout_ms,
            rebalance_timeout_ms: u32::try_from(join.rebalance_timeout_ms)
                .unwrap_or(session_timeout_ms),
            topics: Arc::new(subscription.topics.clone()),
            regex: None,
            assignor: None,
            protocols: join.protocols.clone(),
        };
        Ok(Admission {
            id,
            existing,
            profile,
        })
    }

    /// Applies an admitted JoinGroup request.
    pub(super) fn classic_join(
        &mut self,
        step: &mut Step<'_>,
        admission: Admission,
        join: &Join,
        subscription: &Subscription,
    ) -> JoinResponse {
        let id = Arc::clone(&admission.id);
        self.admit(admission);
        self.update_target(&step.config.consumer, &id, &*join.metadata);
        // A process without a member id owns nothing, whatever it claims.
        let is_new = join.member_id.is_empty();
        self.reconcile(step, &id, &|key, _| {
            !is_new && subscription.owned.contains(key)
        });
        let member = self.members.get_mut(&id).expect("the member was admitted");
        member.start_rebalance_timeout(step.now.mono_ms);
        member.renew_session(step, &self.id, &id);
        JoinResponse {
            error: None,
            member_id: id,
            generation: member.epoch,
            protocol_type: Some(Arc::from(CONSUMER)),
            protocol_name: Some(Arc::clone(&member.profile.protocols[0].name)),
            leader: Arc::from(""),
            skip_assignment: false,
            members: Vec::new(),
        }
    }

    /// Handles a SyncGroup request.
    pub(super) fn classic_sync(
        &mut self,
        step: &mut Step<'_>,
        sync: &Sync,
    ) -> Result<SyncResponse, GroupError> {
        let id = self.in_generation(&sync.member, sync.generation)?;
        let member = self.members.get_mut(&id).expect("the member was validated");
        let protocol = member.profile.protocols[0].clone();
        // A SyncGroup that was delayed across an upgrade names the protocol of the classic group.
        let is_supported = |name: &str| member.profile.supports(name);
        if sync
            .protocol_type
            .as_deref()
            .is_some_and(|it| it != CONSUMER)
            || !sync.protocol_name.as_deref().is_none_or(is_supported)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        // A member that must revoke partitions needs its assignment in order to do so.
        let is_behind = member.epoch != self.header.epoch && member.revoking.is_empty();
        if is_behind {
            require_rejoin(step, member);
        } else {
            member.rebalance_deadline_ms = None;
        }
        member.renew_session(step, &self.id, &id);
        if is_behind {
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(SyncResponse {
            protocol_type: Some(Arc::from(CONSUMER)),
            protocol_name: sync.protocol_name.clone().or(Some(protocol.name)),
            assignment: encode_assignment(&protocol.metadata, member.assigned.keys().collect()),
        })
    }

    /// Handles a Heartbeat request.
    pub(super) fn classic_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        heartbeat: &Heartbeat,
    ) -> Result<(), GroupError> {
        let id = self.in_generation(&heartbeat.member, heartbeat.generation)?;
        self.update_target(&step.config.consumer, &id, &*heartbeat.metadata);
        let member = &self.members[&id];
        let must_rejoin = member.epoch != self.header.epoch
            || !member.revoking.is_empty()
            || (member.awaits_release && self.is_released_for(member));
        let member = self.members.get_mut(&id).expect("the member was validated");
        if must_rejoin {
            require_rejoin(step, member);
        }
        member.renew_session(step, &self.id, &id);
        if must_rejoin {
            Err(GroupError::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Handles a LeaveGroup request. Administrators use it to remove members of either protocol.
    pub(super) fn classic_leave(
        &mut self,
        step: &Step<'_>,
        leave: &Leave,
    ) -> Vec<Result<(), GroupError>> {
        let leave_one = |identity: &Identity| {
            let id = match &identity.instance_id {
                Some(instance) if identity.member_id.is_empty() => {
                    (self.instances.get(instance)).ok_or(GroupError::UnknownMember)?
                }
                instance => self.identify(&identity.member_id, instance.as_ref())?.0,
            };
            self.remove(step, &Arc::clone(id), RebalanceReason::Leave);
            Ok(())
        };
        leave.members.iter().map(leave_one).collect()
    }

    fn classic_member(
        &self,
        member_id: &str,
        instance_id: Option<&Arc<str>>,
    ) -> Result<(&Arc<str>, &Consumer), GroupError> {
        let (id, member) = self.identify(member_id, instance_id)?;
        if !member.profile.is_classic() {
            return Err(GroupError::UnknownMember);
        }
        Ok((id, member))
    }

    pub(super) fn in_generation(
        &self,
        identity: &Identity,
        generation: i32,
    ) -> Result<Arc<str>, GroupError> {
        let instance_id = identity.instance_id.as_ref();
        let (id, member) = self.classic_member(&identity.member_id, instance_id)?;
        if member.epoch != generation {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(Arc::clone(id))
    }
}

/// Gives `member` its rebalance timeout to rejoin, unless that is already running.
fn require_rejoin(step: &Step<'_>, member: &mut Consumer) {
    if member.rebalance_deadline_ms.is_none() {
        member.start_rebalance_timeout(step.now.mono_ms);
    }
}
