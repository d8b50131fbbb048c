//! ApiVersions: the APIs and versions that this broker supports (KIP-511, KAFKA-18659).

use std::sync::Arc;

use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_kafka::message::messages::api_versions_response::ApiVersion;
use highwater_protocol_kafka::message::messages::{ApiVersionsRequest, ApiVersionsResponse};
use highwater_runtime::debug;

use super::features;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::ResponseError;

/// Handles ApiVersions: lists the APIs and versions of the cluster level. A malformed client
/// software name or version gets only INVALID_REQUEST (KIP-511).
pub(crate) async fn handle(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let broker = &frontend.broker;
    let named = |name: &str| is_valid_software_name(name);
    let bad_name =
        !named(&request.client_software_name) || !named(&request.client_software_version);
    if context.version() >= 3 && bad_name {
        return ApiVersionsResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code());
    }
    let client = context.client();
    debug!(
        broker.runtime(),
        client_address = %client.address,
        client_id = client.short_id(),
        client_software = client.software.as_str(),
        "received ApiVersions version {} from {}", context.version(), client.address
    );
    let level = broker.level();
    let keys = APIS.iter().filter_map(|api| {
        let listed = ApiVersion::default()
            .with_api_key(api.key as i16)
            .with_min_version(api.advertised_min);
        Some(listed.with_max_version(api.version_max_at(level)?))
    });
    let mut response = ApiVersionsResponse::default().with_api_keys(keys.collect());
    if context.version() >= 3 {
        let supported = broker.metadata().supported_levels();
        features::describe(level, supported, context.version(), &mut response);
    }
    response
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
