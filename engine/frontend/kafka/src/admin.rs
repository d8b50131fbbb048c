//! The command line's own requests, which arrive on a Kafka listener under a private API key.

use bytes::Bytes;
use highwater_broker::{Security, access};
use highwater_metadata::acl::{CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_protocol_peer::{ADMIN_API_KEY, AccessQuery, AdminCall, PeerRejection, Reply};

use crate::KafkaFrontend;
use crate::client::Caller;

/// Returns the response to `frame` if it is one of these requests.
pub(crate) async fn handle(
    frontend: &KafkaFrontend,
    caller: &Caller,
    frame: &Bytes,
) -> Option<Vec<Bytes>> {
    let frame = frame.starts_with(&ADMIN_API_KEY).then(|| frame.clone())?;
    let (correlation_id, call) = AdminCall::decode_request(frame).ok()?;
    let reply = match call {
        Ok(call) if let Some(operation) = missing_right(frontend, caller, &call) => {
            Reply::Denied(operation as u8)
        }
        Ok(AdminCall::Authorize(query)) => decide(&frontend.security, &caller.identity, &query)
            .unwrap_or_else(|| {
                let why = "the host, the resource type or the operation is invalid";
                Reply::Rejected(PeerRejection::Impossible(why.to_owned()))
            }),
        Ok(call) => access::call_admin(&frontend.broker, call).await,
        Err(rejection) => Reply::Rejected(rejection),
    };
    Some(reply.encode_admin_response(correlation_id))
}

/// The operation on the cluster that `call` needs, if `caller` may not perform it.
fn missing_right(frontend: &KafkaFrontend, caller: &Caller, call: &AdminCall) -> Option<Operation> {
    let operation = match call {
        AdminCall::Authorize(query)
            if query.user == caller.identity.user() && query.host.is_none() =>
        {
            return None;
        }
        AdminCall::Authorize(_)
        | AdminCall::DescribeMapping
        | AdminCall::ListSessions { .. }
        | AdminCall::DescribeSession(_) => Operation::Describe,
        AdminCall::DeleteSession(_) | AdminCall::SkipRetained { .. } => Operation::Alter,
    };
    let allowed = frontend.access(caller).cluster(operation);
    allowed.is_err().then_some(operation)
}

/// Handles [`AdminCall::Authorize`]; `None` if a field is invalid.
fn decide(security: &Security, caller: &Identity, query: &AccessQuery) -> Option<Reply> {
    let host = query.host.as_ref().map_or(Ok(caller.host), |it| it.parse());
    let who = security.identity(&query.user, host.ok()?);
    let kind = ResourceType::from_code(query.resource_type.cast_signed())?;
    let operation = Operation::from_code(query.operation.cast_signed())?;
    let (authorizer, client_id, name) = (security.authorizer(), &query.client_id, &query.name);
    let decision = match (kind, operation) {
        (ResourceType::MqttTopic, Operation::Write) => authorizer.publish(&who, client_id, name),
        (ResourceType::MqttTopic, Operation::Read) if name.contains(['+', '#']) => {
            authorizer.subscribe(&who, client_id, name)
        }
        (ResourceType::MqttTopic, Operation::Read) => {
            authorizer.deliver(&who, client_id, name, None)
        }
        (ResourceType::MqttTopic, _) | (_, Operation::All) => return None,
        (ResourceType::Cluster, _) => authorizer.authorize(&who, operation, kind, CLUSTER_NAME),
        _ => authorizer.authorize(&who, operation, kind, name),
    };
    Some(Reply::Authorization {
        is_allowed: decision.is_allowed(),
        reason: security.explain(decision),
    })
}
