//! ListConfigResources: the resources whose settings DescribeConfigs returns. Source: KIP-1142.

use std::sync::Arc;

use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::list_config_resources_response::ConfigResource;
use highwater_protocol_kafka::message::messages::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use super::configs::{BROKER, GROUP, TOPIC};
use super::metadata::live_broker_ids;
use super::topics::text;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::ResponseError;

/// Kafka's other resource types. Highwater has no settings for them, so it lists none.
const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

/// Handles ListConfigResources. An empty list of types selects all types; version 0 selects only
/// client metrics. As in Kafka, the groups are those that have setting overrides.
pub(crate) async fn list(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let broker = &frontend.broker;
    let response = ListConfigResourcesResponse::default();
    let types = &request.resource_types;
    let is_known = |kind: &i8| [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP].contains(kind);
    if !types.iter().all(is_known) {
        return response.with_error_code(ResponseError::UnsupportedVersion.code());
    }
    let is_selected = |kind| context.version() >= 1 && (types.is_empty() || types.contains(&kind));
    let resource = |kind, name| {
        ConfigResource::default()
            .with_resource_type(kind)
            .with_resource_name(name)
    };
    let mut resources = Vec::new();
    if is_selected(BROKER) {
        let ids = live_broker_ids(broker).into_iter().map(|id| id.0);
        resources.extend(ids.map(|id| resource(BROKER, StrBytes::from_string(id.to_string()))));
    }
    if is_selected(TOPIC) {
        let state = broker.metadata().state();
        resources.extend(
            state
                .topics()
                .map(|topic| resource(TOPIC, text(&topic.name))),
        );
    }
    if is_selected(GROUP) {
        let state = broker.metadata().state();
        let groups = state.configured_groups();
        resources.extend(groups.map(|(id, _)| resource(GROUP, text(id))));
    }
    response.with_config_resources(resources)
}
