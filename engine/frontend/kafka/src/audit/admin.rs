//! The audit rules of the command line's own requests.

use std::collections::BTreeSet;

use bytes::Bytes;
use highwater_broker::audit::{Change, Outcome};
use highwater_metadata::acl::Identity;
use highwater_metadata::links::check_definition;
use highwater_protocol_admin::link_summary::describe_definition;
use highwater_protocol_admin::links::{self, Promotion};
use highwater_protocol_admin::sites;
use highwater_protocol_admin::{
    self as admin, ClientFilter, DeleteSession, DisconnectClients, SkipRejected, SkipRetained,
};
use highwater_protocol_peer::{AnyResponse, EncodedRequest, PeerRejection, Request};
use highwater_types::{BrokerId, SiteKey};

use super::recorder::CLUSTER;
use crate::KafkaFrontend;

/// Every other request is recorded, even if it has no rule.
const READ_ONLY: &[u16] = &[
    admin::AccessQuery::KEY,
    // The registry records its changes itself.
    admin::CallRegistry::KEY,
    admin::CheckRecords::KEY,
    admin::history::PlanHistory::KEY,
    admin::history::ReadHistory::KEY,
    admin::DescribeBackup::KEY,
    admin::DescribeDisconnect::KEY,
    admin::health::DescribeHealth::KEY,
    links::CompareLink::KEY,
    admin::CompareSecrets::KEY,
    links::DescribeLinks::KEY,
    admin::DescribeMapping::KEY,
    admin::DescribeRebalance::KEY,
    sites::DescribeRouting::KEY,
    admin::DescribeSession::KEY,
    sites::DescribeSites::KEY,
    admin::DescribeUpgrade::KEY,
    admin::ListBackups::KEY,
    admin::ListClients::KEY,
    admin::ListSessions::KEY,
    admin::PlanRebalance::KEY,
    // Each site sends it every few seconds, and it changes only what is shown about that site.
    sites::ReportSite::KEY,
    admin::VerifyBackup::KEY,
];

/// The length prefix and the correlation id of a response.
const RESPONSE_HEADER_BYTES: usize = 8;

/// Records `request` if it is a change. Without a `response`, it was cancelled.
pub(crate) fn record(
    frontend: &KafkaFrontend,
    who: &Identity,
    request: &EncodedRequest,
    response: Option<&AnyResponse>,
) {
    if READ_ONLY.contains(&request.key) {
        return;
    }
    let cancelled = Err(PeerRejection::unavailable("no response"));
    let response = response.unwrap_or(&cancelled);
    let outcome = match response {
        Ok(_) => Outcome::Success,
        Err(PeerRejection::Denied(_) | PeerRejection::Unsupported) => return,
        Err(PeerRejection::Unavailable(why)) => Outcome::Unknown(why.clone()),
        Err(why) => Outcome::Failed(why.to_string()),
    };
    let outcome = match decode::<links::PromoteLink>(request, response) {
        // The command repeats the request until the link has caught up, and nothing changes before.
        Some((_, Some(Promotion::CatchingUp { .. }))) => return,
        Some((_, Some(Promotion::Rejected { reasons }))) => Outcome::Failed(reasons.join(" ")),
        _ => outcome,
    };
    let write = |action, resource: (_, &str), details: &str| {
        frontend.security.audit().change(
            who,
            &Change {
                action,
                resource,
                details,
                outcome,
            },
        );
    };
    if let Some((DeleteSession { client_id, user }, existed)) = decode(request, response) {
        let details = [
            user.map(|it| format!("owner={it}")),
            existed.map(|it| format!("existed={it}")),
        ];
        let details = Vec::from_iter(details.into_iter().flatten()).join(", ");
        write("DeleteSession", ("session", &client_id), &details);
    } else if let Some((SkipRejected(name), skipped)) = decode(request, response) {
        let details = skipped.flatten().unwrap_or_default();
        write("SkipRejected", ("bridge", &name), &details);
    } else if let Some((it, _)) = decode::<SkipRetained>(request, response) {
        let details = format!("partition={}, before={}", it.partition, it.before);
        write("SkipRetained", ("topic", &it.topic), &details);
    } else if let Some((DisconnectClients(filter), counts)) = decode(request, response) {
        write(
            "DisconnectClients",
            CLUSTER,
            &disconnect_details(filter, counts.unwrap_or_default()),
        );
    } else if let Some((it, _)) = decode::<admin::StartRebalance>(request, response) {
        let ids = BTreeSet::from_iter(it.decommission.iter().map(|id| id.0));
        let ids = Vec::from_iter(ids);
        let throttle = it
            .throttle
            .map(|rate| format!(", throttle={rate}"))
            .unwrap_or_default();
        write(
            "StartRebalance",
            CLUSTER,
            &format!("decommission={ids:?}{throttle}"),
        );
    } else if let Some((admin::health::AcknowledgeLosses {}, reasons)) = decode(request, response) {
        let codes = Vec::from_iter(reasons.into_iter().flatten().map(|reason| reason.code));
        write("AcknowledgeLosses", CLUSTER, &codes.join(", "));
    } else if request.is::<admin::TakeOverStore>() {
        write("TakeOverStore", CLUSTER, "");
    } else if request.is::<admin::CancelRebalance>() {
        write("CancelRebalance", CLUSTER, "");
    } else if let Some((admin::CreateBackup { is_full }, id)) = decode(request, response) {
        let id = id.flatten().map_or("none".to_owned(), |it| it.to_string());
        write("CreateBackup", CLUSTER, &format!("id={id}, full={is_full}"));
    } else if let Some((admin::DeleteBackup { id }, existed)) = decode(request, response) {
        let existed = existed
            .map(|it| format!(", existed={it}"))
            .unwrap_or_default();
        write("DeleteBackup", CLUSTER, &format!("id={id}{existed}"));
    } else if let Some((action, name, details)) = link_change(request, response) {
        write(action, ("link", &name), &details);
    } else {
        write("AdminRequest", CLUSTER, &format!("key={}", request.key));
    }
}

/// The action, the link's name and the details, if `request` changes a link.
fn link_change(
    request: &EncodedRequest,
    response: &AnyResponse,
) -> Option<(&'static str, String, String)> {
    if let Some((add, _)) = decode::<links::AddLink>(request, response) {
        // An invalid address may contain a password.
        let details = match check_definition(&add.definition) {
            Ok(()) => format!(
                "replace={}, {}",
                add.replaces,
                describe_definition(&add.definition)
            ),
            Err(_) => String::new(),
        };
        Some(("AddLink", add.definition.name, details))
    } else if let Some((skip, _)) = decode::<links::SkipLinkRecord>(request, response) {
        let details = format!(
            "partition={}-{}, offset={}",
            skip.topic, skip.partition, skip.offset
        );
        Some(("SkipLinkRecord", skip.name, details))
    } else if let Some((links::SkipLinkRecords(skip), _)) = decode(request, response) {
        let details = format!(
            "partition={}-{}, offset={}, all=true",
            skip.topic, skip.partition, skip.offset
        );
        Some(("SkipLinkRecord", skip.name, details))
    } else if let Some((sites::ForgetSite(key), _)) = decode(request, response) {
        Some((
            "ForgetSite",
            SiteKey::client_id(key.link),
            format!("user={}", key.user),
        ))
    } else if let Some((promote, _)) = decode::<links::PromoteLink>(request, response) {
        Some(("PromoteLink", promote.name, String::new()))
    } else {
        let (remove, _) = decode::<links::RemoveLink>(request, response)?;
        Some(("RemoveLink", remove.name, String::new()))
    }
}

/// The filter, and the number of closed connections on each broker.
fn disconnect_details(filter: ClientFilter, counts: Vec<(BrokerId, Option<u64>)>) -> String {
    let selected = [
        filter.user.map(|it| format!("user={it}")),
        filter.client_id.map(|it| format!("client_id={it}")),
        filter.address.map(|(ip, _)| format!("address={ip}")),
        filter
            .address
            .and_then(|(_, port)| port)
            .map(|it| format!("port={it}")),
        filter.protocol.map(|it| format!("protocol={it}")),
    ];
    let counts = counts.into_iter().map(|(broker, count)| match count {
        Some(count) => format!("broker_{broker}={count}"),
        None => format!("broker_{broker}=unknown"),
    });
    Vec::from_iter(selected.into_iter().flatten().chain(counts)).join(", ")
}

/// The request if it is an `R`, and its response unless it was rejected.
fn decode<R: Request>(
    request: &EncodedRequest,
    response: &AnyResponse,
) -> Option<(R, Option<R::Response>)> {
    let request = request.is::<R>().then(|| request.clone().decode())?.ok()?;
    let frame = Bytes::from(admin::encode_response(response, 0).concat());
    let response = admin::decode_response::<R>(frame.slice(RESPONSE_HEADER_BYTES..));
    Some((request, response.ok().and_then(Result::ok)))
}
