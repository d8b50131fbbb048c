//! Converts a classic group to a consumer group and back. The offsets are not affected.

use std::sync::Arc;

use highwater_types::TopicId;

use super::Metadata;
use super::group::{ConsumerGroup, Header};
use super::member::{Consumer, Ownership, PartitionKey, Profile};
use crate::groups::group::Group;
use crate::groups::join::fail_waiting_requests;
use crate::groups::member::Member;
use crate::groups::step::Step;
use crate::groups::subscription::{CONSUMER, Subscription, decode_assignment, encode_assignment};
use crate::groups::{
    ConsumerConfig, GroupError, GroupState, GroupType, GroupValue, MemberValue, MigrationPolicy,
};

/// The maximum size of the subscriptions and assignments of a group that is upgraded. Decoded, they
/// take up to 40 times as much.
const UPGRADE_BYTES_MAX: usize = 4 << 20;

impl Group {
    /// Returns the consumer group that this classic group would become.
    pub(super) fn upgraded(
        &self,
        config: &ConsumerConfig,
        metadata: &dyn Metadata,
    ) -> Result<ConsumerGroup, GroupError> {
        if !self.members.is_empty() {
            use MigrationPolicy::{Bidirectional, Upgrade};
            let encoded_len =
                |it: &Member| it.assignment.len() + it.protocols.first().map_or(0, |it| it.bytes());
            let reject = |why| Err(GroupError::NotUpgradable(why));
            if !matches!(config.migration_policy, Bidirectional | Upgrade) {
                return reject("group.consumer.migration.policy does not allow it");
            } else if self.protocol_type.as_deref() != Some(CONSUMER) {
                return reject("its members are not consumers");
            } else if self.members.len() > config.group_size_max {
                return reject("it has more members than group.consumer.max.size");
            } else if self.members.values().map(encoded_len).sum::<usize>() > UPGRADE_BYTES_MAX {
                return reject("its subscriptions and assignments exceed 4 MiB; stop all members");
            }
        }
        let epoch = self.generation.max(1);
        let header = Header {
            group_type: GroupType::Consumer,
            since_ms: self.since_ms,
            epoch,
            assignment_epoch: epoch,
            topics_hash: 0,
            topics_bytes: 0,
            creator: self.creator.clone(),
        };
        let mut group = ConsumerGroup::new(Arc::clone(&self.id), header);
        let ownership = |(topic, _): &PartitionKey| Ownership {
            topic_id: metadata.topic(topic).map_or(TopicId::NONE, |(id, _)| id),
            epoch,
        };
        let mut claims = Vec::new();
        // A member in its first JoinGroup owns nothing, and joins again.
        for (id, member) in self.members.iter().filter(|(_, member)| !member.is_new) {
            let (consumer, owned) = upgraded_member(member, epoch, &ownership)?;
            group.insert(id, consumer);
            claims.push((id, owned));
        }
        // In a cooperative rebalance, a partition that the leader has taken from a member is in no
        // assignment. The member owns it until it rejoins without it.
        for (id, owned) in claims {
            let member = group.members.get_mut(id).expect("it was just added");
            for key in owned {
                let exists = metadata
                    .topic(&key.0)
                    .is_some_and(|(_, count)| key.1 < count);
                if exists && group.owned.insert(key.clone()) {
                    let ownership = ownership(&key);
                    member.revoking.insert(key, ownership);
                }
            }
        }
        Ok(group)
    }

    /// Replaces the classic members by `consumer`, a result of [`Group::upgraded`] or a new share
    /// group.
    pub(super) fn upgrade(&mut self, step: &mut Step<'_>, mut consumer: ConsumerGroup) {
        for member in std::mem::take(&mut self.members).values_mut() {
            fail_waiting_requests(step, member, GroupError::RebalanceInProgress);
        }
        self.instances.clear();
        self.pending_members.clear();
        self.state = GroupState::Empty;
        self.protocol_type = Some(Arc::from(consumer.group_type().name()));
        self.creator = consumer.header.creator.clone();
        (self.protocol_name, self.leader) = (None, None);
        self.delayed_join.end();
        self.assignment_pending = None;
        consumer.dirty.header = true;
        (consumer.dirty).merge(std::mem::take(&mut self.writer.orphans));
        consumer.restart_timeouts(step);
        self.consumer = Some(Box::new(consumer));
    }

    /// Downgrades the group if it has members, and all use the classic protocol.
    pub(super) fn maybe_downgrade(&mut self, step: &mut Step<'_>) {
        use MigrationPolicy::{Bidirectional, Downgrade};
        let policy = step.config.consumer.migration_policy;
        if let Some(consumer) = &self.consumer
            && matches!(policy, Bidirectional | Downgrade)
            && (1..=step.config.group_size_max).contains(&consumer.members.len())
            && consumer.members.values().all(|it| it.profile.is_classic())
            && !consumer.is_backlogged()
        {
            self.downgrade(step);
        }
    }

    /// Converts this consumer group, whose members all use the classic protocol, and starts a
    /// rebalance if it has any. Takes the place of [`Group::flush`] in this event.
    pub(super) fn downgrade(&mut self, step: &mut Step<'_>) {
        let consumer = self.consumer.take().expect("this is a consumer group");
        let members = consumer.members.iter();
        let value = GroupValue {
            creator: self.creator.clone(),
            since_ms: consumer.header.since_ms,
            // The epoch of the reconciled members, which can thus commit before they rejoin.
            generation: consumer.header.assignment_epoch,
            protocol_type: Some(Arc::from(CONSUMER)),
            // Without a leader, the group rebalances after a failover too.
            protocol_name: None,
            leader: None,
            members: members.map(downgraded_member).collect(),
        };
        for (count, more) in self.rebalances.iter_mut().zip(consumer.rebalances) {
            *count += more;
        }
        let mut keys = consumer.dirty;
        keys.members.extend(consumer.members.keys().cloned());
        keys.targets.extend(consumer.members.into_keys());
        let mut records = keys.tombstones(&self.id);
        records.push(value.record(&self.id));
        self.restore(step, &value);
        self.write(step, keys, Some(value), records);
    }
}

/// Converts `member`, and returns it with the partitions that it owned when it last joined.
fn upgraded_member(
    member: &Member,
    epoch: i32,
    ownership: &dyn Fn(&PartitionKey) -> Ownership,
) -> Result<(Consumer, Vec<PartitionKey>), GroupError> {
    let malformed = GroupError::NotUpgradable("a member's subscription or assignment is malformed");
    let protocol = member.protocols.first().ok_or(malformed)?;
    let subscription = Subscription::decode(&protocol.metadata).ok_or(malformed)?;
    let (partitions, has_user_data) = decode_assignment(&member.assignment).ok_or(malformed)?;
    if has_user_data {
        return Err(GroupError::NotUpgradable("it uses a custom assignor"));
    }
    let mut consumer = Consumer {
        profile: Profile {
            owner: member.owner.clone(),
            instance_id: member.instance_id.clone(),
            rack_id: subscription.rack_id,
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            session_timeout_ms: member.session_timeout_ms,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            topics: Arc::new(subscription.topics),
            regex: None,
            assignor: None,
            protocols: member.protocols.clone(),
        },
        epoch,
        previous_epoch: epoch,
        ..Consumer::default()
    };
    for key in partitions {
        let ownership = ownership(&key);
        consumer.assigned.insert(key, ownership);
    }
    consumer.target = consumer.assignment();
    Ok((consumer, subscription.owned.into_iter().collect()))
}

fn downgraded_member((id, member): (&Arc<str>, &Consumer)) -> MemberValue {
    let profile = &member.profile;
    let assigned = member.assigned.keys().collect();
    MemberValue {
        id: Arc::clone(id),
        owner: profile.owner.clone(),
        instance_id: profile.instance_id.clone(),
        client_id: Arc::clone(&profile.client_id),
        client_host: Arc::clone(&profile.client_host),
        session_timeout_ms: profile.session_timeout_ms,
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        protocols: profile.protocols.clone(),
        assignment: encode_assignment(&profile.protocols[0].metadata, assigned),
    }
}
