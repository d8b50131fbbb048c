//! ListGroups, DescribeGroups and DeleteGroups.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_coordinator::groups::{Description, Event, GroupState, GroupType, Response};
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::delete_groups_response::DeletableGroupResult;
use highwater_protocol_kafka::message::messages::describe_groups_response::{
    DescribedGroup, DescribedGroupMember,
};
use highwater_protocol_kafka::message::messages::list_groups_response::ListedGroup;
use highwater_protocol_kafka::message::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    GroupId, ListGroupsRequest, ListGroupsResponse,
};

use super::{to_arc_str, to_str_bytes, unexpected_response};
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// Handles ListGroups: returns the groups that match the state and type filters, if any.
pub(crate) async fn list(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    let version = context.version();
    let fits = |filter: &[StrBytes], word: &str| {
        filter.is_empty()
            || filter
                .iter()
                .any(|requested| requested.eq_ignore_ascii_case(word))
    };
    // Evaluate the filters once, not once per group.
    let types = [GroupType::Classic, GroupType::Consumer, GroupType::Share].into_iter();
    let types: Vec<GroupType> = types
        .filter(|it| fits(&request.types_filter, it.name()))
        .collect();
    let states: Vec<GroupState> = GroupState::ALL
        .into_iter()
        .filter(|state| fits(&request.states_filter, state.name()))
        .collect();
    let sees_all = context.access.allows_on_cluster(Operation::Describe);
    let mut groups = Vec::new();
    let shards = match frontend.groups.shards() {
        Ok(shards) => shards,
        Err(error) => return ListGroupsResponse::default().with_error_code(error.code()),
    };
    for shard in shards {
        let listed = match shard.read(|coordinator| coordinator.list().collect::<Vec<_>>()) {
            Ok(listed) => listed,
            // Fail the whole request: the client would mistake a partial list for a complete one.
            Err(error) => return ListGroupsResponse::default().with_error_code(error.code()),
        };
        for group in listed {
            let is_visible = || sees_all || context.access.sees(ResourceType::Group, &group.group);
            let is_selected = states.contains(&group.state) && types.contains(&group.group_type);
            if !is_selected || !is_visible() {
                continue;
            }
            let mut response = ListedGroup::default()
                .with_group_id(GroupId(to_str_bytes(&group.group)))
                .with_protocol_type(to_str_bytes(&group.protocol_type));
            if version >= 4 {
                response.group_state = StrBytes::from_static_str(group.state.name());
            }
            if version >= 5 {
                response.group_type = StrBytes::from_static_str(group.group_type.name());
            }
            groups.push(response);
        }
    }
    ListGroupsResponse::default().with_groups(groups)
}

/// Handles DescribeGroups: returns the state and members of each classic group.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let version = context.version();
    // Deduplicate groups, so that a small, repetitive request cannot produce a large response.
    let mut seen = BTreeSet::new();
    let groups = request.groups.into_iter();
    let groups = groups.filter(|id| seen.insert(id.clone())).map(|id| {
        let allowed = context.access.group(Operation::Describe, &id);
        let found = match allowed.and_then(|()| frontend.groups.shard(&id.0)) {
            Ok(Some(shard)) => shard.read(|it| it.describe(&id).ok_or_else(|| it.group_type(&id))),
            Ok(None) => Ok(Err(None)),
            Err(error) => Err(error),
        };
        let mut response = described(version, id, found);
        if request.include_authorized_operations && response.error_code == 0 {
            response.authorized_operations = context.access.group_operations(&response.group_id);
        }
        response
    });
    DescribeGroupsResponse::default().with_groups(groups.collect())
}

/// If the group is not a classic group, `found` has its type, or `None` if it does not exist.
fn described(
    version: i16,
    id: GroupId,
    found: Result<Result<Description, Option<GroupType>>, ResponseError>,
) -> DescribedGroup {
    let response = DescribedGroup::default().with_error_message(None);
    let group = match found {
        Ok(Ok(group)) => group,
        Ok(Err(group_type)) => {
            let dead = StrBytes::from_static_str("Dead");
            let response = response.with_group_state(dead);
            if version < 6 {
                return response.with_group_id(id);
            }
            let why = match group_type {
                Some(_) => format!("Group {} is not a classic group.", id.0),
                None => format!("Group {} not found.", id.0),
            };
            return response
                .with_group_id(id)
                .with_error_code(ResponseError::GroupIdNotFound.code())
                .with_error_message(Some(StrBytes::from_string(why)));
        }
        Err(error) => return response.with_group_id(id).with_error_code(error.code()),
    };
    let members = group.members.iter().map(|member| {
        let response = DescribedGroupMember::default()
            .with_member_id(to_str_bytes(&member.id))
            .with_client_id(to_str_bytes(&member.client_id))
            .with_client_host(to_str_bytes(&member.client_host))
            .with_member_metadata(member.metadata.clone())
            .with_member_assignment(member.assignment.clone());
        let instance = member.instance_id.as_ref().filter(|_| version >= 4);
        response.with_group_instance_id(instance.map(to_str_bytes))
    });
    response
        .with_group_id(id)
        .with_group_state(StrBytes::from_static_str(group.state.name()))
        .with_protocol_type(to_str_bytes(&group.protocol_type))
        .with_protocol_data(to_str_bytes(&group.protocol_name))
        .with_members(members.collect())
}

/// Handles DeleteGroups: deletes empty groups and their offsets.
pub(crate) async fn delete(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let deletions = request.groups_names.into_iter().map(|id| async move {
        let deleted = match context.access.group(Operation::Delete, &id) {
            Ok(()) => delete_one(frontend, context, &id).await,
            denied => denied,
        };
        DeletableGroupResult::default()
            .with_group_id(id)
            .with_error_code(deleted.err().map_or(0, |error| error.code()))
    });
    let results = crate::handlers::concurrently(deletions).await;
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete_one(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    id: &GroupId,
) -> Result<(), ResponseError> {
    let shard = frontend
        .groups
        .shard(&id.0)?
        .ok_or(ResponseError::GroupIdNotFound)?;
    match shard
        .submit_write(Some(context.state_quota(frontend)), |token| {
            Event::DeleteGroup(token, to_arc_str(&id.0))
        })
        .await?
    {
        Response::DeleteGroup(result) => result.map_err(|error| error.wire()),
        other => unexpected_response(&other),
    }
}
