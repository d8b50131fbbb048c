//! The requests of a [`KafkaClient`] to a group coordinator.

use bytes::Bytes;
use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, JoinGroupRequest,
    JoinGroupResponse, OffsetCommitRequest, OffsetCommitResponse, SyncGroupRequest,
    SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::{KafkaClient, topic_name};

impl KafkaClient {
    /// Commits `offset` in partition 0 for a group without members. Returns the error code.
    pub async fn commit(&mut self, group: &str, topic: &str, offset: i64) -> i16 {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        self.send(ApiKey::OffsetCommit, 7, &request).await;
        let response: OffsetCommitResponse = self.receive(ApiKey::OffsetCommit, 7).await;
        response.topics[0].partitions[0].error_code
    }

    /// Joins `group` as its only member, with the encoded `assignment`. Returns the member id.
    pub async fn join_alone(&mut self, group: &str, assignment: Bytes) -> String {
        let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
        let request = JoinGroupRequest::default()
            .with_group_id(group_id(group))
            .with_session_timeout_ms(60_000)
            .with_rebalance_timeout_ms(60_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![protocol]);
        self.send(ApiKey::JoinGroup, 3, &request).await;
        let joined: JoinGroupResponse = self.receive(ApiKey::JoinGroup, 3).await;
        assert_eq!(joined.error_code, 0);
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(joined.member_id.clone())
            .with_assignment(assignment);
        let request = SyncGroupRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id.clone())
            .with_assignments(vec![assignment]);
        self.send(ApiKey::SyncGroup, 3, &request).await;
        let synced: SyncGroupResponse = self.receive(ApiKey::SyncGroup, 3).await;
        assert_eq!(synced.error_code, 0);
        joined.member_id.to_string()
    }

    /// Sends a heartbeat of the consumer protocol (KIP-848), and returns the response.
    pub async fn heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        self.send(ApiKey::ConsumerGroupHeartbeat, 1, request).await;
        self.receive(ApiKey::ConsumerGroupHeartbeat, 1).await
    }

    /// Describes a group that uses the consumer protocol.
    pub async fn consumer_group(&mut self, group: &str) -> DescribedGroup {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(group)]);
        let api = ApiKey::ConsumerGroupDescribe;
        self.send(api, 1, &request).await;
        let mut response: ConsumerGroupDescribeResponse = self.receive(api, 1).await;
        response.groups.remove(0)
    }
}

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}
