//! The requests of a link from another Highwater.

use highwater_broker::access::{Router, message_topics};
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_protocol_admin::sites::{
    DescribeRouting, RecordSite, ReportSite, RoutedTopic, Routing,
};
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_types::{ClusterLevel, SiteKey};

use crate::KafkaFrontend;
use crate::client::Caller;

/// A site has at most one topic for each of its rules, and one for each of the rules here.
const TOPICS_MAX: usize = 1_024;

const DENIED: PeerRejection = PeerRejection::Denied(Operation::Write as u8);

pub(super) fn check_level(frontend: &KafkaFrontend) -> Result<(), PeerRejection> {
    let is_known = frontend.broker.level() >= ClusterLevel::SITES;
    is_known.then_some(()).ok_or(PeerRejection::Unsupported)
}

/// Handles [`DescribeRouting`]. Another topic that the caller may not describe counts as missing.
pub(super) async fn describe_routing(
    frontend: &KafkaFrontend,
    caller: &Caller,
    request: DescribeRouting,
) -> Response<DescribeRouting> {
    check_level(frontend)?;
    if request.topics.len() > TOPICS_MAX {
        return Err(PeerRejection::impossible("the request has too many topics"));
    }
    let (broker, access) = (&frontend.broker, frontend.access(caller));
    let may_write = |name: &String| access.allows(Operation::Write, ResourceType::Topic, name);
    if !access.could_publish() && !request.topics.iter().any(may_write) {
        return Err(DENIED);
    }
    let targets = |state: &highwater_metadata::MetadataState| {
        let rules = state.mapping().rules().as_slice().iter();
        let stored = rules
            .filter(|rule| rule.exposed_as().is_none())
            .map(|rule| &**rule.topic());
        std::collections::BTreeSet::from_iter(stored.chain([MESSAGES_TOPIC]).map(str::to_owned))
    };
    let names = targets(&broker.metadata().state());
    message_topics::create_missing(broker, names.iter().map(String::as_str).collect()).await;

    let state = broker.metadata().state();
    let (mut names, layout) = (targets(&state), state.routing().layout());
    let count_of = |name: &String| state.topic(name).map_or(0, |it| layout.partition_count(it));
    let mut routing = Routing {
        epoch: state.routing().epoch(),
        rules: layout.rules().to_string(),
        targets: names
            .iter()
            .map(|name| (name.clone(), count_of(name)))
            .collect(),
        topics: Vec::new(),
        missing: Vec::new(),
    };
    names.extend(request.topics);
    for name in names {
        match state.topic(&name) {
            Some(topic) if state.mapping().is_target(topic.id, &name) => {
                routing.topics.push(RoutedTopic {
                    name,
                    id: topic.id,
                    leaders: topic.partitions.iter().map(|it| it.leader).collect(),
                })
            }
            Some(_) if access.sees(ResourceType::Topic, &name) => {}
            _ => routing.missing.push(name),
        }
    }
    Ok(routing)
}

/// Handles [`ReportSite`], for a user who may write something or receive some MQTT message.
pub(super) async fn report(
    frontend: &KafkaFrontend,
    caller: &Caller,
    request: ReportSite,
) -> Response<ReportSite> {
    let (who, authorizer) = (&caller.identity, frontend.security.authorizer());
    if !authorizer.could_publish(who)
        && !authorizer.allows_any(who, Operation::Write, ResourceType::Topic)
        && !authorizer.subscribe(who, "", "#").is_allowed()
    {
        return Err(DENIED);
    }
    drop(authorizer);
    let request = RecordSite {
        key: SiteKey {
            user: who.user().to_owned(),
            link: request.link,
        },
        address: caller.peer.ip().to_string(),
        report: request.report,
    };
    Router::shared(frontend.broker.clone())
        .call_local(request)
        .await
}
