//! Group requests: FindCoordinator, group membership and committed offsets.
//!
//! Source: KIP-345, KIP-394, KIP-848, KIP-932.

pub(crate) mod admin;
pub(crate) mod consumer;
pub(crate) mod fetch;
pub(crate) mod members;
pub(crate) mod offsets;
pub(crate) mod share;
pub(crate) mod share_lag;
pub(crate) mod share_offsets;

use std::sync::Arc;

use highwater_coordinator::groups::{Identity, Response};
use highwater_metadata::acl::Operation;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::find_coordinator_response::Coordinator;
use highwater_protocol_kafka::message::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_runtime::Runtime;

use crate::KafkaFrontend;
use crate::authorization::DENIED;
use crate::context::Context;
use crate::error_code::ResponseError;
use crate::forward::http;
use crate::unsupported::Feature;

/// FindCoordinator key type: the key is a group id.
const GROUP: i8 = 0;
/// FindCoordinator key type: the key is a transactional id.
const TRANSACTION: i8 = 1;
/// FindCoordinator key type from version 6: the key is a share partition, `group:topic id:index`.
const SHARE: i8 = 2;

/// Handles FindCoordinator. The coordinator of a group or a transactional id is the leader of its
/// partition of `__consumer_offsets` or `__transaction_state`.
pub(crate) async fn find(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = coordinator(frontend, context, request.key_type, &key).await;
            let response = Coordinator::default()
                .with_key(key)
                .with_error_message(None);
            coordinators.push(match found {
                Ok((id, host, port)) => response
                    .with_node_id(id)
                    .with_host(StrBytes::from_string(host))
                    .with_port(port),
                Err((error, why)) => response
                    .with_node_id(BrokerId(-1))
                    .with_port(-1)
                    .with_error_code(error.code())
                    .with_error_message(Some(StrBytes::from_static_str(why))),
            });
        }
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let found = coordinator(frontend, context, request.key_type, &request.key).await;
    let response = FindCoordinatorResponse::default().with_error_message(None);
    match found {
        Ok((id, host, port)) => response
            .with_node_id(id)
            .with_host(StrBytes::from_string(host))
            .with_port(port),
        Err((error, why)) => response
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(why))),
    }
}

/// Returns the id, host and port of the coordinator for `key`.
async fn coordinator(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    key_type: i8,
    key: &str,
) -> Result<(BrokerId, String, i32), (ResponseError, &'static str)> {
    let broker = &frontend.broker;
    let is_share = key_type == SHARE && context.version() >= 6;
    let allowed = match key_type {
        GROUP => context.access.group(Operation::Describe, key),
        TRANSACTION => context.access.transaction(Operation::Describe, key),
        _ if is_share => context.access.cluster(Operation::ClusterAction),
        _ => Ok(()),
    };
    allowed.map_err(|error| (error, DENIED))?;
    // The state of a share partition is stored with its group.
    let (key_type, key) = if is_share {
        let why = "the key of a share partition must be GROUP:TOPIC_ID:PARTITION";
        (
            GROUP,
            group_of_share_key(key).ok_or((ResponseError::InvalidRequest, why))?,
        )
    } else {
        (key_type, key)
    };
    // This creates the topic if it is missing, so that the client's next request succeeds without a
    // retry.
    let (found, not_served) = match key_type {
        GROUP => (
            frontend.groups.find(key).await,
            "the __consumer_offsets topic is not available; retry later",
        ),
        TRANSACTION => (
            frontend.transactions.find(key).await,
            "the __transaction_state topic is not available; retry later",
        ),
        _ => {
            let why = "unsupported key type: this broker coordinates groups and transactions";
            context.log_unsupported(broker.runtime(), Feature::CoordinatorType, why);
            return Err((ResponseError::InvalidRequest, why));
        }
    };
    match found {
        Ok(id) => {
            let endpoint = http::endpoint(broker, id, context.listener);
            let (host, port) =
                endpoint.ok_or((ResponseError::CoordinatorNotAvailable, not_served))?;
            Ok((BrokerId(id.0.cast_signed()), host, i32::from(port)))
        }
        Err(error) => Err((error, not_served)),
    }
}

fn group_of_share_key(key: &str) -> Option<&str> {
    let (rest, partition) = key.rsplit_once(':')?;
    let (group, topic_id) = rest.rsplit_once(':')?;
    (!group.trim().is_empty() && topic_id.len() == 22 && partition.parse::<i32>().is_ok())
        .then_some(group)
}

/// Copies an engine string into a protocol message.
pub(crate) fn to_str_bytes(text: &Arc<str>) -> StrBytes {
    /// Sharing costs an allocation too, so shorter texts are copied.
    const SHARED_BYTES_MIN: usize = 64;
    if text.len() < SHARED_BYTES_MIN {
        return StrBytes::from_string(text.to_string());
    }
    let bytes = bytes::Bytes::from_owner(Arc::<[u8]>::from(Arc::clone(text)));
    StrBytes::from_utf8(bytes).expect("it is a str")
}

/// Copies a string out of a protocol message, so that the engine can keep it beyond the request.
pub(crate) fn to_arc_str(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

/// Draws the random part of a new member id.
fn draw_member_id(runtime: &Runtime) -> u128 {
    let (high, low) = (runtime.draw("member-id"), runtime.draw("member-id"));
    u128::from(high) << 64 | u128::from(low)
}

/// Builds a member's identity from the ids in its request.
pub(crate) fn identity(member_id: &StrBytes, instance_id: Option<&StrBytes>) -> Identity {
    Identity {
        member_id: to_arc_str(member_id),
        instance_id: instance_id.map(to_arc_str),
    }
}

/// Panics on a response of the wrong type for its request, which is a bug in the coordinator.
#[track_caller]
pub(crate) fn unexpected_response(response: &Response) -> ! {
    panic!("the coordinator returned a response of the wrong type: {response:?}")
}
