//! The consumer protocol that classic members embed in JoinGroup and SyncGroup, and their leader's
//! assignor. The coordinator reads and writes these messages when it converts the group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_testbed::ClientError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName,
    consumer_protocol_assignment, consumer_protocol_subscription,
};
use kafka_protocol::protocol::{Decodable, Encodable};

use super::Group;
use super::member::Member;
use super::subscription::partitions_of;
use crate::client::wire;
use crate::run::Run;
use crate::workloads::groups::history::PartitionId;

/// Encodes the subscription of `member`. A rejoin with other `user_data` starts a rebalance.
pub(super) fn subscription(member: &Member, version: i16, user_data: u32) -> Bytes {
    let owned = by_topic(&member.group, member.owned.keys().copied().collect());
    let owned = owned.into_iter().map(|(topic, partitions)| {
        consumer_protocol_subscription::TopicPartition::default()
            .with_topic(topic)
            .with_partitions(partitions)
    });
    let topics = member.subscription.names.iter().map(|it| wire::text(it));
    let mut subscription = ConsumerProtocolSubscription::default()
        .with_topics(topics.collect())
        .with_user_data(Some(user_data.to_string().into()))
        .with_owned_partitions(owned.collect());
    if version >= 2 && member.client.epoch > 0 {
        subscription.generation_id = member.client.epoch;
    }
    encode(&subscription, version)
}

/// Assigns each topic's partitions to its subscribers in turn. A partition that another member still
/// owns stays unassigned until the next rebalance (KIP-429). `user_data` is called with each member id.
///
/// # Errors
/// [`ClientError::Malformed`] if a subscription cannot be decoded.
pub(super) fn assign(
    group: &Group,
    members: &[JoinGroupResponseMember],
    user_data: impl Fn(&str) -> Option<Bytes>,
) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
    let mut subscriptions = BTreeMap::new();
    for member in members {
        let subscription: ConsumerProtocolSubscription = decode(member.metadata.clone())?;
        subscriptions.insert(&member.member_id, subscription);
    }
    let topics: BTreeSet<_> = subscriptions.values().flat_map(|it| &it.topics).collect();
    let mut assigned = BTreeMap::from_iter(subscriptions.keys().map(|id| (*id, Vec::new())));
    for topic in topics {
        let subscribers = (subscriptions.iter()).filter(|(_, it)| it.topics.contains(topic));
        let partitions = partitions_of(&group.run, topic).into_iter();
        for (partition, (target, _)) in partitions.zip(subscribers.cycle()) {
            let others = subscriptions.iter().filter(|(id, _)| *id != target);
            let mut owned = others.flat_map(|(_, it)| &it.owned_partitions);
            if !owned.any(|it| it.topic.0 == *topic && it.partitions.contains(&partition.1)) {
                assigned.entry(*target).or_default().push(partition);
            }
        }
    }
    let encoded = assigned.into_iter().map(|(id, partitions)| {
        let topics = by_topic(group, partitions).into_iter();
        let topics = topics.map(|(topic, partitions)| {
            consumer_protocol_assignment::TopicPartition::default()
                .with_topic(topic)
                .with_partitions(partitions)
        });
        let message = ConsumerProtocolAssignment::default().with_user_data(user_data(id));
        SyncGroupRequestAssignment::default()
            .with_member_id(id.clone())
            .with_assignment(encode(
                &message.with_assigned_partitions(topics.collect()),
                0,
            ))
    });
    Ok(encoded.collect())
}

/// Decodes the partitions and the user data in a SyncGroup response, which may be empty.
///
/// # Errors
/// [`ClientError::Malformed`].
pub(super) fn assignment(
    run: &Run,
    bytes: Bytes,
) -> Result<(BTreeSet<PartitionId>, Bytes), ClientError> {
    let mut assignment = BTreeSet::new();
    if bytes.is_empty() {
        return Ok((assignment, bytes));
    }
    let decoded: ConsumerProtocolAssignment = decode(bytes)?;
    for topic in decoded.assigned_partitions {
        let all = partitions_of(run, &topic.topic).into_iter();
        assignment.extend(all.filter(|(_, index)| topic.partitions.contains(index)));
    }
    Ok((assignment, decoded.user_data.unwrap_or_default()))
}

/// Groups `partitions`, in which those of a topic are adjacent.
fn by_topic(group: &Group, partitions: Vec<PartitionId>) -> Vec<(TopicName, Vec<i32>)> {
    let topics = partitions.chunk_by(|one, next| one.0 == next.0);
    let named = topics.filter_map(|all| {
        let name = wire::topic(&group.topic_name(all[0].0)?);
        Some((name, all.iter().map(|(_, index)| *index).collect()))
    });
    named.collect()
}

fn encode(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    let encoded = message.encode(&mut bytes, version);
    encoded.expect("the message is valid");
    bytes.freeze()
}

fn decode<M: Decodable>(mut bytes: Bytes) -> Result<M, ClientError> {
    let malformed = |why: String| ClientError::Malformed(format!("consumer protocol: {why}"));
    let version = (bytes.try_get_i16()).map_err(|why| malformed(why.to_string()))?;
    M::decode(&mut bytes, version).map_err(|why| malformed(why.to_string()))
}
