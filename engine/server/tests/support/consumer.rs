//! Heartbeats and assignments of members of consumer groups.

use bytes::{BufMut, Bytes};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId,
};

use super::name;

const GROUP: GroupId = GroupId(StrBytes::from_static_str("g"));

/// The heartbeat with which `member` joins the group `g`.
pub fn joining(member: &'static str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GROUP)
        .with_member_id(StrBytes::from_static_str(member))
        .with_rebalance_timeout_ms(300_000)
        .with_subscribed_topic_names(Some(topics.iter().map(|it| name(it)).collect()))
        .with_topic_partitions(Some(Vec::new()))
}

/// The heartbeat that follows `response` and changes nothing.
pub fn following(response: &ConsumerGroupHeartbeatResponse) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GROUP)
        .with_member_id(response.member_id.clone().expect("the member has joined"))
        .with_member_epoch(response.member_epoch)
}

/// A consumer's assignment of `partitions` in each of `topics`.
pub fn assignment(topics: &[&str], partitions: &[i32]) -> Bytes {
    let mut bytes = vec![0, 0];
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
        bytes.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|it| bytes.put_i32(*it));
    }
    bytes.put_i32(-1);
    bytes.into()
}
