//! Requests for groups and their committed offsets.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::Assignment;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, GroupId,
    OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;

use super::consumer_protocol::decode_assignment;
use super::coordinator::{Coordinator, CoordinatorKey};
use super::{Client, ClientError, Right};

const DESCRIBE_GROUPS_MAX: i16 = 5;
const CONSUMER_GROUP_DESCRIBE_MAX: i16 = 1;
/// The member type of ConsumerGroupDescribe for a member with `group.protocol=classic`.
const CLASSIC_MEMBER: i8 = 0;
const DELETE_GROUPS_MAX: i16 = 2;
pub(super) const OFFSET_COMMIT_MAX: i16 = 8;
/// Later versions batch several groups.
pub(super) const OFFSET_FETCH_MAX: i16 = 7;

/// The type of a group, or the protocol of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupType {
    /// JoinGroup and SyncGroup.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
}

impl GroupType {
    /// The name, as in ListGroups.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// One group, with its members and offsets.
#[derive(Clone, Debug)]
pub struct GroupDetail {
    /// The group id.
    pub name: String,
    /// The type; classic if the group does not exist.
    pub group_type: GroupType,
    /// The group state.
    pub state: String,
    /// The partition assignment strategy.
    pub assignor: String,
    /// The epochs; `None` for a classic group.
    pub epochs: Option<GroupEpochs>,
    /// The members.
    pub members: Vec<GroupMember>,
    /// The committed offsets, or the start offsets of a share group, by topic and partition.
    pub committed: BTreeMap<(String, i32), i64>,
    /// For a share group, see [`super::ShareOffsets::lags`].
    pub share_lags: BTreeMap<(String, i32), i64>,
    /// For a share group, see [`super::ShareOffsets::retrying`].
    pub retrying: BTreeMap<(String, i32), u64>,
}

impl GroupDetail {
    /// Whether the group does not exist. DescribeGroups reports an unknown group as `Dead`.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.state == "Dead" && self.committed.is_empty()
    }
}

/// The epochs of a consumer group or a share group.
#[derive(Clone, Copy, Debug)]
pub struct GroupEpochs {
    /// The group epoch.
    pub group: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment: i32,
}

/// One member of a group.
#[derive(Clone, Debug, Serialize)]
pub struct GroupMember {
    /// The member id.
    pub id: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// The client id.
    pub client: String,
    /// The client host.
    pub host: String,
    /// The assigned partitions.
    #[serde(skip)]
    pub assigned: Vec<(String, i32)>,
    /// The member's protocol.
    pub protocol: GroupType,
    /// The member epoch; `None` in a classic group.
    pub epoch: Option<i32>,
    /// The target assignment; `None` except in a consumer group.
    #[serde(skip)]
    pub target: Option<Vec<(String, i32)>>,
}

impl Client {
    /// Describes the group `name`. A group that does not exist has the state `Dead`.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn group(&mut self, name: &str) -> Result<GroupDetail, ClientError> {
        let coordinator = self.coordinator(CoordinatorKey::Group(name))?;
        let id = GroupId(StrBytes::from_string(name.to_owned()));
        let request = DescribeGroupsRequest::default().with_groups(vec![id.clone()]);
        let response = self.call_coordinator(&coordinator, &request, DESCRIBE_GROUPS_MAX)?;
        let mut detail = GroupDetail {
            name: name.to_owned(),
            group_type: GroupType::Classic,
            state: "Dead".to_owned(),
            assignor: String::new(),
            epochs: None,
            members: Vec::new(),
            committed: BTreeMap::new(),
            share_lags: BTreeMap::new(),
            retrying: BTreeMap::new(),
        };
        for group in response.groups {
            self.check(
                Right::Group("describe", name),
                format!("describe group {name:?}"),
                group.error_code,
                None,
            )?;
            detail.state = group.group_state.to_string();
            detail.assignor = group.protocol_data.to_string();
            detail
                .members
                .extend(group.members.into_iter().map(|member| GroupMember {
                    id: member.member_id.to_string(),
                    instance: member.group_instance_id.map(|id| id.to_string()),
                    client: member.client_id.to_string(),
                    host: member.client_host.to_string(),
                    assigned: decode_assignment(&member.member_assignment).unwrap_or_default(),
                    protocol: GroupType::Classic,
                    epoch: None,
                    target: None,
                }));
        }
        if detail.state == "Dead" {
            self.describe_consumer_group(&coordinator, &id, &mut detail)?;
        }
        if detail.state == "Dead"
            && let Some(group) = self.share_group(&coordinator, name)?
        {
            return Ok(group);
        }
        let request = OffsetFetchRequest::default()
            .with_group_id(id)
            .with_topics(None);
        let response = self.call_coordinator(&coordinator, &request, OFFSET_FETCH_MAX)?;
        self.check(
            Right::Group("describe", name),
            format!("read the offsets of {name:?}"),
            response.error_code,
            None,
        )?;
        for topic in response.topics {
            for partition in topic
                .partitions
                .iter()
                .filter(|one| one.committed_offset >= 0)
            {
                let key = (topic.name.to_string(), partition.partition_index);
                detail.committed.insert(key, partition.committed_offset);
            }
        }
        Ok(detail)
    }

    /// Fills in `detail` if the group is a consumer group, which DescribeGroups reports as `Dead`.
    fn describe_consumer_group(
        &mut self,
        coordinator: &Coordinator,
        id: &GroupId,
        detail: &mut GroupDetail,
    ) -> Result<(), ClientError> {
        use ResponseError::{GroupIdNotFound, UnsupportedVersion};
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id.clone()]);
        let response = self.call_coordinator(coordinator, &request, CONSUMER_GROUP_DESCRIBE_MAX);
        if let Err(ClientError::UnsupportedVersion { .. }) = response {
            return Ok(());
        }
        for group in response?.groups {
            let error = ResponseError::try_from_code(group.error_code);
            if let Some(GroupIdNotFound | UnsupportedVersion) = error {
                continue;
            }
            // No `Right`: DescribeGroups has succeeded, so a denial is about an unknown topic.
            let what = format!("describe group {:?}", detail.name);
            let message = group.error_message.map(|text| text.to_string());
            ClientError::check(what, group.error_code, message)?;
            detail.state = group.group_state.to_string();
            detail.group_type = GroupType::Consumer;
            detail.assignor = group.assignor_name.to_string();
            detail.epochs = Some(GroupEpochs {
                group: group.group_epoch,
                assignment: group.assignment_epoch,
            });
            let members = group.members.into_iter().map(|member| GroupMember {
                id: member.member_id.to_string(),
                instance: member.instance_id.map(|id| id.to_string()),
                client: member.client_id.to_string(),
                host: member.client_host.to_string(),
                assigned: partitions(&member.assignment),
                protocol: match member.member_type {
                    CLASSIC_MEMBER => GroupType::Classic,
                    _ => GroupType::Consumer,
                },
                epoch: Some(member.member_epoch),
                target: Some(partitions(&member.target_assignment)),
            });
            detail.members.extend(members);
        }
        Ok(())
    }

    /// Deletes the group `name` and its committed offsets.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if the group has members or does not exist. Others: see
    /// [`ClientError`].
    pub fn delete_group(&mut self, name: &str) -> Result<(), ClientError> {
        let coordinator = self.coordinator(CoordinatorKey::Group(name))?;
        let id = GroupId(StrBytes::from_string(name.to_owned()));
        let request = DeleteGroupsRequest::default().with_groups_names(vec![id]);
        let response = self.call_coordinator(&coordinator, &request, DELETE_GROUPS_MAX)?;
        for result in response.results {
            self.check(
                Right::Group("delete", name),
                format!("delete group {name:?}"),
                result.error_code,
                None,
            )?;
        }
        Ok(())
    }

    /// Commits `offsets`, by partition of `topic`, for `group`, without being a member of it. For a
    /// share group, sets the start offsets and discards the state of the records.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] when it has members. Others: see [`ClientError`].
    pub fn set_offsets(
        &mut self,
        group: &GroupDetail,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), ClientError> {
        let name = &group.name;
        let coordinator = self.coordinator(CoordinatorKey::Group(name))?;
        let codes = if group.group_type == GroupType::Share {
            self.alter_share_offsets(&coordinator, name, topic, offsets)?
        } else {
            let request = commit_request(name, topic, offsets);
            let response = self.call_coordinator(&coordinator, &request, OFFSET_COMMIT_MAX)?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions
                .map(|it| (it.partition_index, it.error_code))
                .collect()
        };
        for (index, code) in codes {
            let what = format!("set an offset of group {name:?} in {topic}-{index}");
            self.check(Right::to_consume(name, topic, code), what, code, None)?;
        }
        Ok(())
    }
}

fn partitions(assignment: &Assignment) -> Vec<(String, i32)> {
    let mut all = Vec::new();
    for topic in &assignment.topic_partitions {
        let indexes = topic.partitions.iter();
        all.extend(indexes.map(|index| (topic.topic_name.to_string(), *index)));
    }
    all
}

/// An OffsetCommit request from outside the group, for `offsets` by partition of `topic`.
pub(super) fn commit_request(
    group: &str,
    topic: &str,
    offsets: &BTreeMap<i32, i64>,
) -> OffsetCommitRequest {
    let partition = |(index, offset): (&i32, &i64)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(*index)
            .with_committed_offset(*offset)
            .with_committed_leader_epoch(-1)
            .with_committed_metadata(Some(StrBytes::default()))
    };
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partitions(offsets.iter().map(partition).collect());
    OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}
