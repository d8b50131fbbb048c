//! ApiVersions: the APIs and versions that this broker supports (KIP-511, KIP-1242, KAFKA-18659).

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_kafka::message::messages::api_versions_response::ApiVersion;
use highwater_protocol_kafka::message::messages::{ApiVersionsRequest, ApiVersionsResponse};
use highwater_runtime::debug;

use super::features;
use super::metadata::cluster_id;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::ResponseError;

/// Handles ApiVersions: lists the APIs, their versions and the features.
pub(crate) async fn handle(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let broker = &frontend.broker;
    if let Err(error) = validate(broker, context.version(), &request) {
        return ApiVersionsResponse::default().with_error_code(error.code());
    }
    let client = context.client();
    debug!(
        broker.runtime(),
        client_address = %client.address,
        client_id = client.short_id(),
        client_software = client.software.as_str(),
        "received ApiVersions version {} from {}", context.version(), client.address
    );
    let keys = APIS.iter().map(|api| {
        ApiVersion::default()
            .with_api_key(api.key as i16)
            .with_min_version(api.advertised_min)
            .with_max_version(api.served_max)
    });
    let mut response = ApiVersionsResponse::default().with_api_keys(keys.collect());
    if context.version() >= 3 {
        let supported = broker.metadata().supported_levels();
        features::describe(broker.level(), supported, context.version(), &mut response);
    }
    response
}

/// Checks the client's software name, and that it has reached the broker that it meant to.
fn validate(
    broker: &Broker,
    version: i16,
    request: &ApiVersionsRequest,
) -> Result<(), ResponseError> {
    let has_valid_software = is_valid_software_name(&request.client_software_name)
        && is_valid_software_name(&request.client_software_version);
    let has_node_id = request.node_id != -1;
    if (version >= 3 && !has_valid_software) || request.cluster_id.is_some() != has_node_id {
        return Err(ResponseError::InvalidRequest);
    }
    let Some(cluster) = &request.cluster_id else {
        return Ok(());
    };
    // With `forward_writes`, one address may lead to any broker.
    let is_expected_node = i64::from(request.node_id) == i64::from(broker.metadata().broker().0)
        || broker.settings().forward_writes;
    if is_expected_node && *cluster == cluster_id(&broker.metadata().state()) {
        Ok(())
    } else {
        Err(ResponseError::RebootstrapRequired)
    }
}

/// Whether `word` is a valid client software name or version: letters and digits, with `-` and `.`
/// allowed between them. Source: KIP-511.
pub(crate) fn is_valid_software_name(word: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = word.as_bytes();
    ends(bytes.first()) && ends(bytes.last()) && bytes.iter().all(|byte| inner(*byte))
}

#[cfg(test)]
mod tests {
    use super::is_valid_software_name;

    #[test]
    fn software_names_start_and_end_with_a_letter_or_digit() {
        for good in ["librdkafka", "apache-kafka-java", "4.3.1", "a"] {
            assert!(is_valid_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "a/b", "é"] {
            assert!(!is_valid_software_name(bad), "{bad}");
        }
    }
}
