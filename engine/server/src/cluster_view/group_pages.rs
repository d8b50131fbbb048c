//! Copies the state of group coordinators into replies of bounded size.

use std::ops::Bound;

use bytes::Bytes;
use highwater_coordinator::groups::{
    Assignment, Coordinator, DescribedConsumer, DescribedMember, GroupType, Listed,
};
use highwater_types::{Offset, TopicId};

use crate::peer::{
    ConsumerMember, GroupDetails, GroupMember, GroupReport, GroupsPage, GroupsQuery,
    OffsetSelection,
};

/// A page ends with the group that brings its cost to this limit. Each offset that is visited costs
/// 1, and each group [`GROUP_COST`] plus 1 per [`BYTES_PER_COST`] of its strings. This bounds both
/// the frame and the time for which coordinators are locked.
const PAGE_COST_MAX: usize = 16_384;
const GROUP_COST: usize = 4;
const BYTES_PER_COST: usize = 64;

/// Reads a coordinator under its lock.
pub(super) type Look<'a> = dyn FnMut(&Coordinator) + 'a;

/// The page for `query`. `read` is [`highwater_frontend_kafka::KafkaFrontend::read_groups`].
pub(super) fn page(query: &GroupsQuery, read: &dyn Fn(u32, &mut Look<'_>) -> bool) -> GroupsPage {
    let (mut groups, mut is_complete, mut next, mut cost) = (Vec::new(), true, None, 0);
    for &partition in &query.partitions {
        let start = match &query.after {
            Some((last, _)) if partition < *last => continue,
            Some((last, id)) if partition == *last => Bound::Excluded(id.as_str()),
            _ => Bound::Unbounded,
        };
        is_complete &= read(partition, &mut |coordinator| {
            for listed in coordinator.list_from(start) {
                let group = report(coordinator, &listed, query.offsets, &mut cost);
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
    GroupsPage {
        groups,
        is_complete,
        next,
    }
}

/// The group `id` with its members; `None` if it does not exist.
pub(super) fn details(coordinator: &Coordinator, id: &str) -> Option<Box<GroupDetails>> {
    let listed = coordinator.list_from(Bound::Included(id)).next();
    let listed = listed.filter(|it| *it.group == *id)?;
    let group = report(coordinator, &listed, OffsetSelection::All, &mut 0);
    let details = match coordinator.describe(id) {
        Some(it) => GroupDetails {
            group,
            assignor: it.protocol_name.to_string(),
            generation: it.generation,
            assignment_epoch: None,
            members: it.members.iter().map(classic_member).collect(),
        },
        None => {
            let it = coordinator.describe_consumer(id).ok()?;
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
    cost: &mut usize,
) -> GroupReport {
    *cost += GROUP_COST + (listed.group.len() + listed.protocol_type.len()) / BYTES_PER_COST;
    let mut offsets: Vec<(_, Vec<_>)> = Vec::new();
    for (_, partition, committed) in coordinator.offsets(&listed.group) {
        let is_selected = match selection {
            OffsetSelection::None => break,
            OffsetSelection::Topic(id) => id == committed.topic_id,
            OffsetSelection::All => true,
        };
        *cost += 1;
        // Clients treat a negative offset as no commit.
        let Some(offset) = Offset::from_wire(committed.offset).filter(|_| is_selected) else {
            continue;
        };
        match offsets.last_mut() {
            Some((id, of_topic)) if *id == committed.topic_id => of_topic.push((partition, offset)),
            _ => offsets.push((committed.topic_id, vec![(partition, offset)])),
        }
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
