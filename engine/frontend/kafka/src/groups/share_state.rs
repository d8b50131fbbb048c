//! Passes the peer request [`AccessShareState`] to the group coordinator.

use std::sync::Arc;

use highwater_broker::{StateQuota, WritePriority};
use highwater_coordinator::groups::{Event, GroupError, Response, ShareAccess};
use highwater_protocol_peer::PeerRejection;
use highwater_types::{Principal, ShareLoadId, ShareStateRequest, ShareStateResponse};

use crate::KafkaFrontend;
use crate::handlers::groups::unexpected_response;
use crate::peer::AccessShareState;

/// Responds once everything that the response reports is durable.
///
/// # Errors
/// `Impossible` for an invalid state. Otherwise `Unavailable`: the request may still take effect,
/// and can be repeated.
pub(crate) async fn access_share_state(
    frontend: &KafkaFrontend,
    call: AccessShareState,
) -> Result<ShareStateResponse, PeerRejection> {
    let (
        broker,
        AccessShareState {
            group,
            partition,
            request,
        },
    ) = (&frontend.broker, call);
    let shard = frontend
        .groups
        .shard(&group)
        .map_err(PeerRejection::unavailable)?;
    let state = broker.metadata().state();
    let (Some(shard), Some(topic), Some(known)) = (
        shard,
        state.topic_by_id(partition.topic),
        state.partition_by_id(partition),
    ) else {
        return Err(PeerRejection::unavailable(
            "the partition is not in the coordinator's metadata",
        ));
    };
    let new_load = ShareLoadId(match request {
        // The stored epoch alone would admit a deposed leader after the state was deleted.
        ShareStateRequest::Load { leader_epoch } if leader_epoch < known.leader_epoch => {
            return Ok(ShareStateResponse::Fenced);
        }
        ShareStateRequest::Load { .. } => broker.runtime().draw("share-load-id"),
        _ => 0,
    });
    let (topic, partition_count) = (Arc::clone(&topic.name), topic.partitions.len() as u32);
    drop(state);
    let writer = match request {
        ShareStateRequest::Verify { .. } => None,
        _ => shard
            .read(|it| it.share_group_owner(&group).cloned())
            .map_err(PeerRejection::unavailable)?,
    };
    let user = writer.as_ref().and_then(Principal::user_name);
    let quota = user.map(|it| StateQuota::of_user(&frontend.quotas, it));
    if quota.is_some_and(|it| !it.allows(WritePriority::Low)) {
        return Err(PeerRejection::unavailable(
            "the group's owner has exceeded its producer_byte_rate",
        ));
    }
    let access = ShareAccess {
        group: group.into(),
        partition,
        topic,
        partition_count,
        request,
        new_load,
        writer: writer.clone(),
    };
    let response = shard.submit_write(quota, |token| Event::ShareState(token, access));
    match response.await.map_err(PeerRejection::unavailable)? {
        Response::ShareState(Err(GroupError::InvalidRequest(why))) => {
            Err(PeerRejection::impossible(why))
        }
        Response::ShareState(result) => result.map_err(PeerRejection::unavailable),
        other => unexpected_response(&other),
    }
}
