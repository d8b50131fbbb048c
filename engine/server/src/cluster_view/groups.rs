//! Merges the reports of coordinators and partition leaders into groups with their lag.

use std::collections::BTreeMap;

use highwater_coordinator::groups::GroupType;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::settings::DeadLetterConfig;
use highwater_metadata::{MetadataState, Topic};
use highwater_types::{BrokerId, Offset, TopicIdPartition};
use serde::Serialize;

use super::assignment::{self, AssignedTopic};
use super::lag::Lag;
use super::request::{Groups, Queries, Replicas, Request};
use super::rights::Rights;
use crate::peer::{GroupDetails, GroupReport};

/// The protocol type whose assignments are partitions.
const CONSUMER: &str = "consumer";

/// The groups of the cluster.
#[derive(Serialize)]
pub struct GroupList {
    /// When the list was made, in ms since the Unix epoch.
    pub time_ms: i64,
    /// False if the groups of an unavailable coordinator are missing.
    pub is_complete: bool,
    /// The groups, ordered by id.
    pub groups: Vec<GroupSummary>,
}

/// One group of a [`GroupList`].
#[derive(Serialize)]
pub struct GroupSummary {
    /// The group id.
    pub group: String,
    /// `classic`, `consumer` (KIP-848) or `share` (KIP-932).
    pub group_type: String,
    /// The state, as in ListGroups.
    pub state: String,
    /// The protocol type; empty if the group never had a member.
    pub protocol_type: String,
    /// The broker that coordinates the group.
    pub coordinator: u32,
    /// The number of members.
    pub members: u32,
    /// The topics in which the group has committed offsets, ordered by name.
    pub topics: Vec<String>,
    /// The sum of [`GroupOffset::lag`] over the committed offsets; `None` if there are none, or if
    /// it is unknown for one.
    pub lag: Option<u64>,
    /// How many offsets of `lag` are deleted.
    pub deleted: Option<u64>,
    /// Whether a partition of `topics` has no committed offset, so that `lag` omits it.
    pub is_lag_partial: bool,
    /// The maximum of [`GroupOffset::lag_seconds`], or `None` like `lag`.
    pub lag_seconds: Option<f64>,
}

/// One group with its members and offsets.
#[derive(Serialize)]
pub struct Group {
    /// When the lag was computed, in ms since the Unix epoch.
    pub time_ms: i64,
    /// The group id.
    pub group: String,
    /// See [`GroupSummary::group_type`].
    pub group_type: String,
    /// The state, as in ListGroups.
    pub state: String,
    /// The protocol type; empty if the group never had a member.
    pub protocol_type: String,
    /// The assignor; empty for a classic group that is not stable.
    pub assignor: String,
    /// The broker that coordinates the group.
    pub coordinator: u32,
    /// The generation id of a classic group, or the epoch of a consumer group.
    pub generation: i32,
    /// The epoch of the target assignment; `None` for a classic group.
    pub assignment_epoch: Option<i32>,
    /// The dead-letter topic of a share group, if the user may describe the group's settings.
    pub dead_letter_topic: Option<String>,
    /// Whether the user has READ on the group, which a reset needs.
    pub can_reset: bool,
    /// Whether the user may delete the group.
    pub can_delete: bool,
    /// See [`GroupSummary::lag`].
    pub lag: Option<u64>,
    /// See [`GroupSummary::is_lag_partial`].
    pub is_lag_partial: bool,
    /// See [`GroupSummary::lag_seconds`].
    pub lag_seconds: Option<f64>,
    /// The members, ordered by id.
    pub members: Vec<Member>,
    /// The partitions that are assigned or have a committed offset, ordered by topic and partition.
    pub offsets: Vec<GroupOffset>,
}

/// One member of a [`Group`].
#[derive(Serialize)]
pub struct Member {
    /// The member id.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The `client.id`.
    pub client_id: String,
    /// The address from which the member joined.
    pub host: String,
    /// The member's protocol: `classic`, `consumer` or `share`.
    pub protocol: &'static str,
    /// The member epoch; `None` in a classic group.
    pub epoch: Option<i32>,
    /// The current assignment; empty unless the protocol type is `consumer` or `share`.
    pub assignment: Vec<AssignedTopic>,
    /// Whether `assignment` is empty because the group's assignments are too large to show.
    pub is_assignment_omitted: bool,
    /// The target assignment; `None` except in a consumer group.
    pub target_assignment: Option<Vec<AssignedTopic>>,
}

/// The position of a [`Group`] in one partition.
#[derive(Serialize)]
pub struct GroupOffset {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The committed offset, or the start offset of a share group, if there is one.
    pub committed: Option<u64>,
    /// The leader's log start offset.
    pub log_start: Option<u64>,
    /// The leader's high watermark.
    pub high_watermark: Option<u64>,
    /// The high watermark minus the committed offset, at least 0. In a share group, without the
    /// offsets whose delivery is complete.
    pub lag: Option<u64>,
    /// The age of the first record that a `read_committed` consumer gets from the committed offset;
    /// 0 if it gets none, and `None` if the record has no timestamp or was not read in time.
    pub lag_seconds: Option<f64>,
    /// The member to which the partition is assigned; `None` in a share group.
    pub member_id: Option<String>,
}

/// One group with its lag per topic, for metrics.
pub struct GroupLag {
    /// The group id.
    pub group: String,
    /// The state, as in ListGroups.
    pub state: String,
    /// The number of members.
    pub members: u32,
    /// The topics in which the group has committed offsets, ordered by name.
    pub topics: Vec<TopicLag>,
}

/// The lag of a group in one topic.
pub struct TopicLag {
    /// The topic's name.
    pub topic: String,
    /// As [`GroupSummary::lag`], for this topic.
    pub lag: Option<u64>,
    /// As [`GroupSummary::lag_seconds`], for this topic.
    pub lag_seconds: Option<f64>,
}

pub(super) fn list(request: &Request<'_>, found: Groups, replicas: &Replicas) -> GroupList {
    let time_ms = request.local.wall_ms();
    let groups = found.groups.into_iter().map(|(coordinator, group)| {
        let topics = topic_lags(request, &group, replicas, time_ms);
        let lag = total(&topics);
        GroupSummary {
            group: group.id,
            group_type: group.group_type,
            state: group.state,
            protocol_type: group.protocol_type,
            coordinator: coordinator.0,
            members: group.member_count,
            topics: topics.iter().map(|(it, _)| it.name.to_string()).collect(),
            lag: lag.records,
            deleted: lag.deleted,
            is_lag_partial: lag.is_partial,
            lag_seconds: lag.seconds,
        }
    });
    GroupList {
        time_ms,
        is_complete: found.is_complete,
        groups: groups.collect(),
    }
}

pub(super) fn lags(request: &Request<'_>, found: Groups, replicas: &Replicas) -> Vec<GroupLag> {
    let time_ms = request.local.wall_ms();
    let groups = found.groups.into_iter().map(|(_, group)| {
        let topics = topic_lags(request, &group, replicas, time_ms);
        let topics = topics.into_iter().map(|(topic, lag)| TopicLag {
            topic: topic.name.to_string(),
            lag: lag.records,
            lag_seconds: lag.seconds,
        });
        GroupLag {
            topics: topics.collect(),
            group: group.id,
            state: group.state,
            members: group.member_count,
        }
    });
    groups.collect()
}

/// The members of a group, with the part of their assignments that the user may see.
pub(super) fn members(
    state: &MetadataState,
    rights: &Rights<'_>,
    details: &GroupDetails,
) -> Vec<Member> {
    let visible = |mut topics: Vec<AssignedTopic>| {
        topics.retain(|it| rights.on_topic(Operation::Describe, &it.topic));
        topics
    };
    let mut parser = assignment::Parser::default();
    let members = details.members.iter().map(|member| {
        let consumer = member.consumer.as_ref();
        let assignment = match consumer {
            Some(it) => Some(assignment::with_names(state, &it.assigned)),
            None if details.group.protocol_type == CONSUMER => parser.parse(&member.assignment),
            None => Some(Vec::new()),
        };
        let protocol = match consumer {
            _ if is_share(&details.group) => GroupType::Share,
            Some(it) if !it.is_classic => GroupType::Consumer,
            _ => GroupType::Classic,
        };
        Member {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            host: member.host.clone(),
            protocol: protocol.name(),
            epoch: consumer.map(|it| it.epoch),
            is_assignment_omitted: assignment.is_none(),
            assignment: visible(assignment.unwrap_or_default()),
            target_assignment: consumer
                .filter(|_| protocol != GroupType::Share)
                .map(|it| visible(assignment::with_names(state, &it.target))),
        }
    });
    members.collect()
}

/// Adds the leaders of the partitions that are assigned to `members`.
pub(super) fn query_assigned(state: &MetadataState, members: &[Member], queries: &mut Queries) {
    for (topic, index, _) in assigned(state, members) {
        if let Some(leader) = topic.partitions[index as usize].leader {
            queries
                .entry((leader, TopicIdPartition::new(topic.id, index)))
                .or_default();
        }
    }
}

pub(super) fn describe(
    request: &Request<'_>,
    rights: &Rights<'_>,
    coordinator: BrokerId,
    details: GroupDetails,
    members: Vec<Member>,
    replicas: &Replicas,
) -> Group {
    let (state, time_ms, group) = (&*request.state, request.local.wall_ms(), details.group);
    let mut rows: BTreeMap<_, (&Topic, Option<Offset>, Option<&Member>)> = BTreeMap::new();
    for (topic, offsets) in committed(state, &group) {
        for &(index, offset) in offsets {
            rows.insert((&topic.name, index), (topic, Some(offset), None));
        }
    }
    for (topic, index, member) in assigned(state, &members) {
        let row = rows.entry((&topic.name, index));
        row.or_insert((topic, None, None)).2 = (!is_share(&group)).then_some(member);
    }
    let offsets = rows
        .into_iter()
        .map(|((name, index), (topic, committed, member))| {
            let leader = topic
                .partitions
                .get(index as usize)
                .and_then(|it| it.leader);
            let key = TopicIdPartition::new(topic.id, index);
            let (leader, complete) = (
                replicas.led(leader, key),
                request.complete_count(&group.id, key),
            );
            let lag =
                committed.map_or_else(Lag::default, |it| Lag::at(leader, it, complete, time_ms));
            GroupOffset {
                topic: name.to_string(),
                partition: index,
                committed: committed.map(|it| it.0),
                log_start: leader.map(|it| it.log_start.0),
                high_watermark: leader.map(|it| it.high_watermark.0),
                lag: lag.records,
                lag_seconds: lag.seconds,
                member_id: member.map(|it| it.member_id.clone()),
            }
        });
    let lag = total(&topic_lags(request, &group, replicas, time_ms));
    let dead_letters = DeadLetterConfig::of_group(state.group_configs(&group.id))
        .filter(|_| is_share(&group) && rights.describes_group_configs(&group.id));
    Group {
        time_ms,
        offsets: offsets.collect(),
        can_reset: rights.allows(Operation::Read, ResourceType::Group, &group.id),
        can_delete: rights.allows(Operation::Delete, ResourceType::Group, &group.id),
        group: group.id,
        group_type: group.group_type,
        state: group.state,
        protocol_type: group.protocol_type,
        assignor: details.assignor,
        coordinator: coordinator.0,
        generation: details.generation,
        assignment_epoch: details.assignment_epoch,
        dead_letter_topic: dead_letters.map(|it| it.topic),
        lag: lag.records,
        is_lag_partial: lag.is_partial,
        lag_seconds: lag.seconds,
        members,
    }
}

/// The committed offsets of `group` in the topics that exist.
fn committed<'a, 'b>(
    state: &'a MetadataState,
    group: &'b GroupReport,
) -> impl Iterator<Item = (&'a Topic, &'b [(u32, Offset)])> {
    let topics = group.offsets.iter();
    topics.filter_map(|(id, offsets)| Some((&**state.topic_by_id(*id)?, &offsets[..])))
}

/// The partitions that exist and are assigned, each with its member.
fn assigned<'a>(
    state: &'a MetadataState,
    members: &'a [Member],
) -> Vec<(&'a Topic, u32, &'a Member)> {
    let mut all = Vec::new();
    for member in members {
        for assigned in &member.assignment {
            let Some(topic) = state.topic(&assigned.topic) else {
                continue;
            };
            let indexes = assigned.partitions.iter();
            let indexes = indexes.filter(|index| (**index as usize) < topic.partitions.len());
            all.extend(indexes.map(|index| (&**topic, *index, member)));
        }
    }
    all
}

fn is_share(group: &GroupReport) -> bool {
    group.group_type == GroupType::Share.name()
}

/// Ordered by topic name.
fn topic_lags<'a>(
    request: &'a Request<'_>,
    group: &GroupReport,
    replicas: &Replicas,
    now_ms: i64,
) -> Vec<(&'a Topic, Lag)> {
    let lag = |(topic, offsets)| {
        (
            topic,
            Lag::in_topic(request, &group.id, topic, offsets, replicas, now_ms),
        )
    };
    let mut lags: Vec<_> = committed(&request.state, group).map(lag).collect();
    lags.sort_by(|a, b| a.0.name.cmp(&b.0.name));
    lags
}

fn total(topics: &[(&Topic, Lag)]) -> Lag {
    let lags = topics.iter().map(|(_, lag)| *lag);
    lags.reduce(Lag::plus).unwrap_or_default()
}
