//! Requests of members of consumer groups (KIP-848).

use highwater_protocol_kafka::message::messages::consumer_group_describe_response::DescribedGroup;
use highwater_protocol_kafka::message::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes};

use super::{Client, name};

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

impl Client {
    pub async fn beat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.send(ApiKey::ConsumerGroupHeartbeat, 1, request).await;
        self.receive(ApiKey::ConsumerGroupHeartbeat, 1).await
    }

    /// Describes the group `g`.
    pub async fn consumer_group(&mut self) -> DescribedGroup {
        let (api, request) = (
            ApiKey::ConsumerGroupDescribe,
            ConsumerGroupDescribeRequest::default(),
        );
        self.send(api, 1, &request.with_group_ids(vec![GROUP]))
            .await;
        let mut response: ConsumerGroupDescribeResponse = self.receive(api, 1).await;
        response.groups.remove(0)
    }
}
