//! Sets up groups for the tests of the cluster view.

use bytes::{BufMut, Bytes};
use highwater_metadata::acl::Identity;
use highwater_protocol_kafka::message::messages::join_group_request::JoinGroupRequestProtocol;
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::sync_group_request::SyncGroupRequestAssignment;
use highwater_protocol_kafka::message::messages::{
    GroupId, JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest, OffsetCommitResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes};

use super::{Client, TestBroker, name};

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

impl TestBroker {
    pub fn identity(&self, user: &str) -> Identity {
        self.0.security().identity(user, [127, 0, 0, 1].into())
    }
}

impl Client {
    /// Commits `offset` in partition 0 for a group without members. Returns the error code.
    pub async fn commit(&mut self, group: &str, topic: &str, offset: i64) -> i16 {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name(topic))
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
