//! Requests about groups: their coordinators, members and committed offsets.
//!
//! Source: kafka rules 100 to 106, kafka items 39 and 40.

pub(crate) mod admin;
pub(crate) mod fetch;
pub(crate) mod members;
pub(crate) mod offsets;

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_coordinator::{Answer, Identity};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::find_coordinator_response::Coordinator;
use highwater_protocol_kafka::message::messages::{
    BrokerId, FindCoordinatorRequest, FindCoordinatorResponse,
};
use highwater_runtime::Runtime;

use crate::context::Context;
use crate::error_code::ResponseError;
use crate::groups::coordinator_of;

/// The key is a group's name.
const GROUP: i8 = 0;
/// The key is a transactional id.
const TRANSACTION: i8 = 1;

/// Answers which broker coordinates each group: the leader of the group's partition.
pub(crate) async fn find<R: Runtime>(
    broker: &Arc<Broker<R>>,
    context: &Context<'_>,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if context.version() >= 4 {
        let mut coordinators = Vec::with_capacity(request.coordinator_keys.len());
        for key in request.coordinator_keys {
            let found = coordinator(broker, request.key_type, &key).await;
            let answer = Coordinator::default()
                .with_key(key)
                .with_error_message(None);
            coordinators.push(match found {
                Ok((id, host, port)) => answer
                    .with_node_id(id)
                    .with_host(StrBytes::from_string(host))
                    .with_port(port),
                Err((error, why)) => answer
                    .with_node_id(BrokerId(-1))
                    .with_port(-1)
                    .with_error_code(error.code())
                    .with_error_message(Some(StrBytes::from_static_str(why))),
            });
        }
        return FindCoordinatorResponse::default().with_coordinators(coordinators);
    }
    let found = coordinator(broker, request.key_type, &request.key).await;
    let answer = FindCoordinatorResponse::default().with_error_message(None);
    match found {
        Ok((id, host, port)) => answer
            .with_node_id(id)
            .with_host(StrBytes::from_string(host))
            .with_port(port),
        Err((error, why)) => answer
            .with_node_id(BrokerId(-1))
            .with_port(-1)
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_static_str(why))),
    }
}

/// The error for a producer with a transactional id: the only one after which every client stops
/// looking for a coordinator. After any other librdkafka searches until it times out.
pub(crate) const NO_TRANSACTIONS: ResponseError = ResponseError::TransactionalIdAuthorizationFailed;

/// Where the coordinator of `key` is.
async fn coordinator<R: Runtime>(
    broker: &Arc<Broker<R>>,
    key_type: i8,
    key: &str,
) -> Result<(BrokerId, String, i32), (ResponseError, &'static str)> {
    match key_type {
        GROUP => {}
        TRANSACTION => return Err((NO_TRANSACTIONS, "this broker has no transactions")),
        _ => {
            return Err((
                ResponseError::InvalidRequest,
                "this broker coordinates groups only",
            ));
        }
    }
    let not_served = "the topic of committed offsets is not served";
    // This makes the topic if it is missing. The member's next request needs it, and need not be
    // retried then.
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

/// An engine's text for a message.
pub(crate) fn wire(text: &Arc<str>) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

/// A message's text for the engine, which keeps it for longer than the message.
pub(crate) fn own(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

/// Who a member says it is.
fn identity(member_id: &StrBytes, instance_id: Option<&StrBytes>) -> Identity {
    Identity {
        member_id: own(member_id),
        instance_id: instance_id.map(own),
    }
}

/// An answer of another kind than was asked for is a bug of the coordinator.
#[track_caller]
fn wrong(answer: &Answer) -> ! {
    panic!("a coordinator answered {answer:?} to another request")
}
