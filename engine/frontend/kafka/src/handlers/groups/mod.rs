//! Consumer group requests: FindCoordinator, group membership and committed offsets.
//!
//! Source: rules 100 to 106 and items 39 and 40 of `docs/kafka.md`.

pub(crate) mod admin;
pub(crate) mod fetch;
pub(crate) mod members;
pub(crate) mod offsets;

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_coordinator::{Identity, Response};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::find_coordinator_response::Coordinator;
use highwater_protocol_kafka::message::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_runtime::Runtime;

use crate::context::Context;
use crate::error_code::ResponseError;
use crate::groups::coordinator_of;
use crate::unsupported::Feature;

/// FindCoordinator key type: the key is a group id.
const GROUP: i8 = 0;
/// FindCoordinator key type: the key is a transactional id.
const TRANSACTION: i8 = 1;

/// Handles FindCoordinator. A group's coordinator is the leader of its `__consumer_offsets`
/// partition.
pub(crate) async fn find<R: Runtime>(
    broker: &Arc<Broker<R>>,
    context: &Context<'_>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = coordinator(broker, context, request.key_type, &key).await;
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
    let found = coordinator(broker, context, request.key_type, &request.key).await;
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

/// The error for a producer with a transactional id. It is the only error that stops every client
/// from retrying FindCoordinator; after any other, librdkafka retries until it times out.
pub(crate) const NO_TRANSACTIONS: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

/// Returns the id, host and port of the coordinator for `key`.
async fn coordinator<R: Runtime>(
    broker: &Arc<Broker<R>>,
    context: &Context<'_>,
    key_type: i8,
    key: &str,
) -> Result<(BrokerId, String, i32), (ResponseError, &'static str)> {
    match key_type {
        GROUP => {}
        TRANSACTION => {
            context.log_no_transactions(broker.runtime());
            return Err((NO_TRANSACTIONS, "this broker does not support transactions"));
        }
        _ => {
            let why = "unsupported key type: this broker only coordinates consumer groups";
            context.log_unsupported(broker.runtime(), Feature::CoordinatorType, why);
            return Err((ResponseError::InvalidRequest, why));
        }
    }
    let not_served = "the __consumer_offsets topic is not available; retry later";
    // This creates `__consumer_offsets` if it is missing, so that the member's next request
    // succeeds without a retry.
    match coordinator_of(broker, key).await {
        Ok(id) => {
            let endpoint = broker.endpoint(id);
            let (host, port) =
                endpoint.ok_or((ResponseError::CoordinatorNotAvailable, not_served))?;
            Ok((BrokerId(id.0.cast_signed()), host, i32::from(port)))
        }
        Err(error) => Err((error, not_served)),
    }
}

/// Copies an engine string into a protocol message.
pub(crate) fn to_str_bytes(text: &Arc<str>) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

/// Copies a string out of a protocol message, so that the engine can keep it beyond the request.
pub(crate) fn to_arc_str(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

/// Builds a member's identity from the ids in its request.
fn identity(member_id: &StrBytes, instance_id: Option<&StrBytes>) -> Identity {
    Identity {
        member_id: to_arc_str(member_id),
        instance_id: instance_id.map(to_arc_str),
    }
}

/// Panics on a response of the wrong type for its request, which is a bug in the coordinator.
#[track_caller]
fn unexpected_response(response: &Response) -> ! {
    panic!("the coordinator returned a response of the wrong type: {response:?}")
}
