//! Requests that describe share groups and set their start offsets. Source: KIP-932.

use std::collections::BTreeMap;

use highwater_kafka_client::session::{API_VERSIONS_MAX, api_versions_request};
use highwater_protocol_admin::RETRYING_TAG;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kafka_protocol::messages::share_group_describe_response::Member;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ApiKey, DescribeShareGroupOffsetsRequest, GroupId,
    ShareGroupDescribeRequest, TopicName,
};

use super::coordinator::{Coordinator, CoordinatorKey};
use super::groups::GroupEpochs;
use super::{Client, ClientError, GroupDetail, GroupMember, GroupType, Right};

const DESCRIBE_MAX: i16 = 1;
/// The first version with the lag (KIP-1226).
const DESCRIBE_OFFSETS_MAX: i16 = 1;
const ALTER_OFFSETS_MAX: i16 = 0;

/// The progress of a share group, by topic and partition.
#[derive(Default)]
pub struct ShareOffsets {
    /// The offsets below which no record is delivered again.
    pub starts: BTreeMap<(String, i32), i64>,
    /// The number of records that have failed and are not complete. Only Highwater reports it.
    pub retrying: BTreeMap<(String, i32), u64>,
    /// The number of offsets whose delivery is not complete, where the coordinator knows it.
    pub lags: BTreeMap<(String, i32), i64>,
    /// Whether a partition is missing because of an error.
    is_partial: bool,
}

impl ShareOffsets {
    /// The number of records that have failed and are delivered again; `None` if it is unknown for a partition.
    #[must_use]
    pub fn retrying_total(&self) -> Option<u64> {
        let is_known = !self.is_partial && self.retrying.len() == self.starts.len();
        is_known.then(|| self.retrying.values().sum())
    }

    /// The sum of the lags; `None` without a start offset, or if one is unknown.
    pub(super) fn lag(&self) -> Option<i64> {
        let is_known = !self.is_partial && self.lags.len() == self.starts.len();
        let sum = self.lags.values().copied().reduce(i64::saturating_add);
        sum.filter(|_| is_known)
    }

    fn of(group: &DescribeShareGroupOffsetsResponseGroup) -> Self {
        let mut offsets = Self::default();
        for topic in &group.topics {
            for found in &topic.partitions {
                offsets.is_partial |= found.error_code != 0;
                if found.error_code == 0 && found.start_offset >= 0 {
                    let key = (topic.topic_name.to_string(), found.partition_index);
                    offsets.starts.insert(key.clone(), found.start_offset);
                    let count = found.unknown_tagged_fields.get(&RETRYING_TAG);
                    let count = count.and_then(|bytes| bytes.as_array().copied());
                    offsets
                        .retrying
                        .extend(count.map(|it| (key.clone(), u64::from_be_bytes(it))));
                    offsets
                        .lags
                        .extend((found.lag >= 0).then_some((key, found.lag)));
                }
            }
        }
        offsets
    }
}

impl Client {
    /// The progress of the share group `name`; empty if the group does not exist.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn share_offsets(&mut self, name: &str) -> Result<ShareOffsets, ClientError> {
        let coordinator = self.coordinator(CoordinatorKey::Group(name))?;
        let request = offsets_request(vec![group_id(name)]);
        let response = self.call_coordinator(&coordinator, &request, DESCRIBE_OFFSETS_MAX)?;
        let group = response.groups.into_iter().next().unwrap_or_default();
        let what = format!("read the offsets of {name:?}");
        self.check(Right::Group("describe", name), what, group.error_code, None)?;
        Ok(ShareOffsets::of(&group))
    }

    /// The progress of those of `groups` for which `coordinator` returns it.
    pub(super) fn share_offsets_of_all(
        &mut self,
        coordinator: &Coordinator,
        groups: Vec<GroupId>,
    ) -> Vec<(GroupId, ShareOffsets)> {
        if groups.is_empty() {
            return Vec::new();
        }
        let response = self.call_at(
            &coordinator.addr,
            &offsets_request(groups),
            DESCRIBE_OFFSETS_MAX,
        );
        let groups = response.iter().flat_map(|it| &it.groups);
        let groups = groups.filter(|it| it.error_code == 0);
        groups
            .map(|it| (it.group_id.clone(), ShareOffsets::of(it)))
            .collect()
    }

    /// Describes the group `name`; `None` unless it is a share group.
    pub(super) fn share_group(
        &mut self,
        coordinator: &Coordinator,
        name: &str,
    ) -> Result<Option<GroupDetail>, ClientError> {
        use ResponseError::{GroupIdNotFound, UnsupportedVersion};
        match self.require_share_groups(coordinator) {
            Err(ClientError::NoShareGroups(_)) => return Ok(None),
            result => result?,
        }
        let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group_id(name)]);
        let response = self.call_coordinator(coordinator, &request, DESCRIBE_MAX)?;
        let absent = [GroupIdNotFound.code(), UnsupportedVersion.code()];
        let mut groups = response.groups.into_iter();
        let Some(group) = groups.find(|it| !absent.contains(&it.error_code)) else {
            return Ok(None);
        };
        let message = group.error_message.map(|text| text.to_string());
        ClientError::check(
            format!("describe group {name:?}"),
            group.error_code,
            message,
        )?;
        let offsets = self.share_offsets(name)?;
        Ok(Some(GroupDetail {
            name: name.to_owned(),
            group_type: GroupType::Share,
            state: group.group_state.to_string(),
            assignor: group.assignor_name.to_string(),
            epochs: Some(GroupEpochs {
                group: group.group_epoch,
                assignment: group.assignment_epoch,
            }),
            members: group.members.iter().map(member).collect(),
            committed: offsets.starts,
            share_lags: offsets.lags,
            retrying: offsets.retrying,
        }))
    }

    /// Sets the start offsets of the share group `name`. Returns each partition's error code.
    pub(super) fn alter_share_offsets(
        &mut self,
        coordinator: &Coordinator,
        name: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<Vec<(i32, i16)>, ClientError> {
        self.require_share_groups(coordinator)?;
        let partition = |(index, offset): (&i32, &i64)| {
            AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(*index)
                .with_start_offset(*offset)
        };
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(TopicName(topic.to_owned().into()))
            .with_partitions(offsets.iter().map(partition).collect());
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(group_id(name))
            .with_topics(vec![topic]);
        let response = self.call_coordinator(coordinator, &request, ALTER_OFFSETS_MAX)?;
        let what = format!("set the offsets of group {name:?}");
        let message = response.error_message.map(|text| text.to_string());
        self.check(
            Right::Group("read", name),
            what,
            response.error_code,
            message,
        )?;
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        Ok(partitions
            .map(|it| (it.partition_index, it.error_code))
            .collect())
    }

    /// Fails with [`ClientError::NoShareGroups`] unless `coordinator` serves them. This sends
    /// ApiVersions, because an in-process client has negotiated no versions.
    pub(super) fn require_share_groups(
        &mut self,
        coordinator: &Coordinator,
    ) -> Result<(), ClientError> {
        let response =
            self.call_coordinator(coordinator, &api_versions_request(), API_VERSIONS_MAX)?;
        let mut keys = response.api_keys.iter().map(|it| it.api_key);
        if keys.any(|key| key == ApiKey::DescribeShareGroupOffsets as i16) {
            Ok(())
        } else {
            Err(ClientError::NoShareGroups(coordinator.addr.clone()))
        }
    }
}

pub(super) fn group_id(name: &str) -> GroupId {
    GroupId(name.to_owned().into())
}

/// The request for all partitions of `groups`.
fn offsets_request(groups: Vec<GroupId>) -> DescribeShareGroupOffsetsRequest {
    let group = |id| {
        DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(id)
            .with_topics(None)
            .with_unknown_tagged_field(RETRYING_TAG, bytes::Bytes::new())
    };
    DescribeShareGroupOffsetsRequest::default().with_groups(groups.into_iter().map(group).collect())
}

fn member(member: &Member) -> GroupMember {
    let mut assigned = Vec::new();
    for topic in &member.assignment.topic_partitions {
        let indexes = topic.partitions.iter();
        assigned.extend(indexes.map(|index| (topic.topic_name.to_string(), *index)));
    }
    GroupMember {
        id: member.member_id.to_string(),
        instance: None,
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned,
        protocol: GroupType::Share,
        epoch: Some(member.member_epoch),
        target: None,
    }
}
