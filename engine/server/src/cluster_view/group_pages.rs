//! Copies the state of group coordinators into replies of bounded size.

use std::ops::Bound;

use bytes::Bytes;
use highwater_coordinator::groups::{
    Assignment, Coordinator, DescribedConsumer, DescribedMember, GroupType, Listed,
};
use highwater_types::{DeliveryState, Offset, TopicId, TopicIdPartition};

use crate::peer::{
    CompleteCounts, ConsumerMember, GroupDetails, GroupMember, GroupReport, GroupsPage,
    GroupsQuery, OffsetSelection,
};

/// A page ends with the group that brings its cost to this limit. Each offset or range visited costs
/// 1, and each group [`GROUP_COST`] plus 1 per [`BYTES_PER_COST`] of its strings. This bounds both
/// the frame and the time for which coordinators are locked.
const PAGE_COST_MAX: usize = 16_384;
const GROUP_COST: usize = 4;
const BYTES_PER_COST: usize = 64;

/// Reads a coordinator under its lock.
pub(super) type Look<'a> = dyn FnMut(&Coordinator) + 'a;

/// The page for `query`. `read` is [`highwater_frontend_kafka::KafkaFrontend::read_groups`].
pub(super) fn page(
    query: &GroupsQuery,
    read: &dyn Fn(u32, &mut Look<'_>) -> bool,
) -> (GroupsPage, CompleteCounts) {
    let mut counts = CompleteCounts::new();
    let (mut groups, mut is_complete, mut next, mut cost) = (Vec::new(), true, None, 0);
    for &partition in &query.partitions {
        let start = match &query.after {
            Some((last, _)) if partition < *last => continue,
            Some((last, id)) if partition == *last => Bound::Excluded(id.as_str()),
            _ => Bound::Unbounded,
        };
        is_complete &= read(partition, &mut |coordinator| {
            for listed in coordinator.list_from(start) {
                let group = report(coordinator, &listed, query.offsets, &mut counts, &mut cost);
                if !group.offsets.is_empty() || !matches!(query.offsets, OffsetSelection::Topic(_))
                {
                    groups.push(group);
                }
                if cost >= PAGE_COST_MAX {
                    next = Some((partition, listed.group.to_string()));
                    break;
                }
            }
        });
        if next.is_some() {
            break;
        }
    }
    let page = GroupsPage {
        groups,
        is_complete,
        next,
    };
    (page, counts)
}

/// The group `id` with its members; `None` if it does not exist.
pub(super) fn details(
    coordinator: &Coordinator,
    id: &str,
    counts: &mut CompleteCounts,
) -> Option<Box<GroupDetails>> {
    let listed = coordinator.list_from(Bound::Included(id)).next();
    let listed = listed.filter(|it| *it.group == *id)?;
    let group = report(coordinator, &listed, OffsetSelection::All, counts, &mut 0);
    let details = match coordinator.describe(id) {
        Some(it) => GroupDetails {
            group,
            assignor: it.protocol_name.to_string(),
            generation: it.generation,
            assignment_epoch: None,
            members: it.members.iter().map(classic_member).collect(),
        },
        None => {
            let it = coordinator.describe_consumer(id);
            let it = it.or_else(|_| coordinator.describe_share(id)).ok()?;
            GroupDetails {
                group,
                assignor: it.assignor.name().to_owned(),
                generation: it.group_epoch,
                assignment_epoch: Some(it.assignment_epoch),
                members: it.members.iter().map(consumer_member).collect(),
            }
        }
    };
    Some(Box::new(details))
}

fn classic_member(member: &DescribedMember) -> GroupMember {
    GroupMember {
        id: member.id.to_string(),
        instance_id: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        assignment: member.assignment.clone(),
        consumer: None,
    }
}

fn consumer_member(member: &DescribedConsumer) -> GroupMember {
    GroupMember {
        id: member.id.to_string(),
        instance_id: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        assignment: Bytes::new(),
        consumer: Some(ConsumerMember {
            epoch: member.epoch,
            is_classic: member.protocol == GroupType::Classic,
            assigned: partitions(&member.assignment),
            target: partitions(&member.target),
        }),
    }
}

fn partitions(assignment: &Assignment) -> Vec<(TopicId, Vec<u32>)> {
    let topics = assignment.iter();
    topics
        .map(|(id, it)| (*id, it.iter().copied().collect()))
        .collect()
}

fn report(
    coordinator: &Coordinator,
    listed: &Listed,
    selection: OffsetSelection,
    counts: &mut CompleteCounts,
    cost: &mut usize,
) -> GroupReport {
    *cost += GROUP_COST + (listed.group.len() + listed.protocol_type.len()) / BYTES_PER_COST;
    let mut offsets: Vec<(_, Vec<_>)> = Vec::new();
    let committed = coordinator.offsets(&listed.group).map(|(_, index, it)| {
        // Clients treat a negative offset as no commit.
        (
            TopicIdPartition::new(it.topic_id, index),
            Offset::from_wire(it.offset),
            None,
        )
    });
    let shared = coordinator.share_states(&listed.group);
    let shared = shared.map(|(partition, it)| (partition, Some(it.start), Some(&it.ranges)));
    let mut complete = Vec::new();
    for (key, offset, ranges) in committed.chain(shared) {
        let is_selected = match selection {
            OffsetSelection::None => break,
            OffsetSelection::Topic(id) => id == key.topic,
            OffsetSelection::All => true,
        };
        *cost += 1;
        let Some(offset) = offset.filter(|_| is_selected) else {
            continue;
        };
        match offsets.last_mut() {
            Some((id, of_topic)) if *id == key.topic => of_topic.push((key.partition, offset)),
            _ => offsets.push((key.topic, vec![(key.partition, offset)])),
        }
        if let Some(ranges) = ranges {
            *cost += ranges.len();
            let ranges = ranges
                .iter()
                .filter(|it| it.state == DeliveryState::Complete);
            complete.push((key, ranges.map(|it| it.end.since(it.start)).sum()));
        }
    }
    if !complete.is_empty() {
        counts.insert(listed.group.to_string(), complete.into_iter().collect());
    }
    GroupReport {
        id: listed.group.to_string(),
        group_type: listed.group_type.name().to_owned(),
        state: listed.state.name().to_owned(),
        protocol_type: listed.protocol_type.to_string(),
        member_count: u32::try_from(listed.member_count).unwrap_or(u32::MAX),
        offsets,
    }
}
