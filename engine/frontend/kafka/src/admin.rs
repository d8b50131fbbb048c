//! The command line's own requests, which arrive on a Kafka listener under a private API key.

pub(crate) mod clients;
mod secrets;
mod sites;

use bytes::Bytes;
use highwater_broker::{Security, access};
use highwater_metadata::acl::{CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_protocol_admin::health::{AcknowledgeLosses, DescribeHealth};
use highwater_protocol_admin::history::{PlanHistory, ReadHistory};
use highwater_protocol_admin::sites::{
    DescribeRouting, DescribeSites, ForgetSite, ReportSite, SwitchToMqtt,
};
use highwater_protocol_admin::{self as admin, ADMIN_API_KEY, AccessQuery, Authorization, links};
use highwater_protocol_peer::{AnyResponse, EncodedRequest, PeerRejection, Request};
use highwater_runtime::task::LocalBoxFuture;

use crate::KafkaFrontend;
use crate::audit;
use crate::client::Caller;

/// Handles the requests that reach beyond this front end, and checks the user's rights for them.
pub trait UserRequests: Send + Sync {
    /// The response to `request` of `who`. Its key is that of a request for the history or the registry.
    fn handle<'a>(
        &'a self,
        who: &'a Identity,
        request: EncodedRequest,
    ) -> LocalBoxFuture<'a, AnyResponse>;
}

/// Returns the response to `frame` if it is one of these requests.
pub(crate) async fn handle(
    frontend: &KafkaFrontend,
    caller: &Caller,
    frame: &Bytes,
) -> Option<Vec<Bytes>> {
    let frame = frame.starts_with(&ADMIN_API_KEY).then(|| frame.clone())?;
    let (correlation_id, request) = admin::decode_request(frame).ok()?;
    let response = audit::observe(respond(frontend, caller, request.clone()), |response| {
        audit::admin::record(frontend, &caller.identity, &request, response);
    })
    .await;
    Some(admin::encode_response(&response, correlation_id))
}

/// If `frame` asks to switch its connection to MQTT and that is possible, returns the response.
pub(crate) fn accept_switch(frontend: &KafkaFrontend, frame: &Bytes) -> Option<Vec<Bytes>> {
    let frame = frame.starts_with(&ADMIN_API_KEY).then(|| frame.clone())?;
    let (correlation_id, request) = admin::decode_request(frame).ok()?;
    request.is::<SwitchToMqtt>().then_some(())?;
    request
        .decode::<SwitchToMqtt>()
        .and(sites::check_level(frontend))
        .ok()?;
    Some(admin::encode_response(&Ok(Box::new(())), correlation_id))
}

async fn respond(
    frontend: &KafkaFrontend,
    caller: &Caller,
    request: EncodedRequest,
) -> AnyResponse {
    let require = |operation| {
        let allowed = frontend.access(caller).cluster(operation);
        allowed.map_err(|_| PeerRejection::Denied(operation as u8))
    };
    match request.key {
        AccessQuery::KEY => {
            let query: AccessQuery = request.decode()?;
            if query.user != caller.identity.user() || query.host.is_some() {
                require(Operation::Describe)?;
            }
            let why = "the host, the resource type or the operation is invalid";
            let decision = decide(&frontend.security, &caller.identity, &query);
            return Ok(Box::new(
                decision.ok_or_else(|| PeerRejection::impossible(why))?,
            ));
        }
        admin::DescribeMapping::KEY
        | admin::DescribeRejected::KEY
        | admin::ListSessions::KEY
        | admin::DescribeSession::KEY
        | admin::DescribeDisconnect::KEY => require(Operation::Describe)?,
        admin::PlanRebalance::KEY | admin::DescribeRebalance::KEY => require(Operation::Describe)?,
        admin::StartRebalance::KEY | admin::CancelRebalance::KEY => require(Operation::Alter)?,
        admin::DescribeBackup::KEY | admin::ListBackups::KEY => require(Operation::Describe)?,
        admin::CreateBackup::KEY
        | admin::DeleteBackup::KEY
        | admin::VerifyBackup::KEY
        | admin::TakeOverStore::KEY => require(Operation::Alter)?,
        admin::DeleteSession::KEY | admin::SkipRejected::KEY | admin::SkipRetained::KEY => {
            require(Operation::Alter)?
        }
        AcknowledgeLosses::KEY => require(Operation::Alter)?,
        DescribeHealth::KEY => {
            require(Operation::Describe)?;
            let router = access::Router::shared(frontend.broker.clone());
            let report = router
                .call_local(request.decode::<DescribeHealth>()?)
                .await?;
            let sees = |topic: &str| frontend.access(caller).sees(ResourceType::Topic, topic);
            return Ok(Box::new(report.restricted(&|topic| topic.is_none_or(sees))));
        }
        admin::CheckRecords::KEY => {
            return Ok(Box::new(check_records(frontend, caller, request).await?));
        }
        // It confirms a guess, so it needs the rights with which the secrets can be replaced.
        admin::CompareSecrets::KEY => {
            require(Operation::Alter).and(require(Operation::AlterConfigs))?;
            return Ok(Box::new(secrets::compare(frontend, &request.decode()?)));
        }
        links::DescribeLinks::KEY => {
            require(Operation::Describe)?;
            return Ok(Box::new(describe_links(frontend, caller, request).await?));
        }
        // A comparison names the users, groups and topics of both clusters.
        links::CompareLink::KEY
        | links::AddLink::KEY
        | links::RemoveLink::KEY
        | links::PromoteLink::KEY
        | links::SkipLinkRecords::KEY
        | links::SkipLinkRecord::KEY => require(Operation::Alter)?,
        DescribeRouting::KEY => {
            let routing = sites::describe_routing(frontend, caller, request.decode()?).await?;
            return Ok(Box::new(routing));
        }
        ReportSite::KEY => {
            sites::report(frontend, caller, request.decode()?).await?;
            return Ok(Box::new(()));
        }
        PlanHistory::KEY | ReadHistory::KEY | admin::CallRegistry::KEY => {
            let handler = frontend
                .user_requests
                .get()
                .ok_or(PeerRejection::Unsupported)?;
            return handler.handle(&caller.identity, request).await;
        }
        DescribeSites::KEY => require(Operation::Describe)?,
        ForgetSite::KEY => require(Operation::Alter)?,
        admin::DescribeUpgrade::KEY => require(Operation::Describe)?,
        admin::ListClients::KEY => require(Operation::Describe)?,
        admin::DisconnectClients::KEY => require(Operation::Alter)?,
        // The handlers also serve the requests between brokers, which no client may make.
        _ => return Err(PeerRejection::Unsupported),
    }
    access::call_encoded(&frontend.broker, request).await
}

/// Handles [`admin::CheckRecords`]. A topic that the caller may not describe is reported like an
/// ordinary one.
async fn check_records(
    frontend: &KafkaFrontend,
    caller: &Caller,
    request: EncodedRequest,
) -> Result<admin::RecordCheck, PeerRejection> {
    if request.body.len() > admin::CheckRecords::BYTES_MAX {
        return Err(PeerRejection::impossible("the request is too large"));
    }
    let request: admin::CheckRecords = request.decode()?;
    let sees = |topic: &str| frontend.access(caller).sees(ResourceType::Topic, topic);
    if !sees(&request.topic) {
        return Ok(admin::RecordCheck::default());
    }
    let router = access::Router::shared(frontend.broker.clone());
    let mut check = router.call_local(request).await?;
    check.mapped_topic.take_if(|it| !sees(it));
    Ok(check)
}

/// Handles [`links::DescribeLinks`], with only the topics and groups that the caller may describe.
async fn describe_links(
    frontend: &KafkaFrontend,
    caller: &Caller,
    request: EncodedRequest,
) -> Result<Vec<links::LinkStatus>, PeerRejection> {
    let router = access::Router::shared(frontend.broker.clone());
    let request: links::DescribeLinks = request.decode()?;
    let mut statuses = router.call_local(request).await?;
    let sees = |kind, name: &str| frontend.access(caller).sees(kind, name);
    for status in &mut statuses {
        status.restrict(&|topic| sees(ResourceType::Topic, topic), &|group| {
            sees(ResourceType::Group, group)
        });
    }
    Ok(statuses)
}

/// Handles [`AccessQuery`]; `None` if a field is invalid.
fn decide(security: &Security, caller: &Identity, query: &AccessQuery) -> Option<Authorization> {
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
        (ResourceType::MqttClientId, Operation::Write) => authorizer.connect(&who, name),
        (ResourceType::MqttTopic | ResourceType::MqttClientId, _) | (_, Operation::All) => {
            return None;
        }
        (ResourceType::Cluster, _) => authorizer.authorize(&who, operation, kind, CLUSTER_NAME),
        _ => authorizer.authorize(&who, operation, kind, name),
    };
    Some(Authorization {
        is_allowed: decision.is_allowed(),
        reason: security.explain(decision),
    })
}
