//! Requests that change quotas and settings.

use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::alter_client_quotas_request::{
    EntityData, EntryData, OpData,
};
use highwater_protocol_kafka::message::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use highwater_protocol_kafka::message::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ApiKey, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use super::KafkaClient;

/// The types of config resources.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Sets or deletes one setting of a resource.
pub async fn configure(
    client: &mut KafkaClient,
    resource: (i8, &str),
    key: &str,
    value: Option<&str>,
) {
    assert_eq!(
        try_configure(client, resource, key, value).await,
        0,
        "{key}={value:?}"
    );
}

/// Like [`configure`], but returns the error code.
pub async fn try_configure(
    client: &mut KafkaClient,
    resource: (i8, &str),
    key: &str,
    value: Option<&str>,
) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource.0)
        .with_resource_name(text(resource.1))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let api = ApiKey::IncrementalAlterConfigs;
    client.send(api, 1, &request).await;
    let response: IncrementalAlterConfigsResponse = client.receive(api, 1).await;
    response.responses[0].error_code
}

/// An entry that sets or deletes one quota of an entity: a type, and a name or the default.
pub fn entry(entity: (&str, Option<&str>), key: &str, value: Option<f64>) -> EntryData {
    let entity = EntityData::default()
        .with_entity_type(text(entity.0))
        .with_entity_name(entity.1.map(text));
    let op = OpData::default()
        .with_key(text(key))
        .with_value(value.unwrap_or_default())
        .with_remove(value.is_none());
    EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![op])
}

/// Returns the error code of each entry.
pub async fn alter_quotas(client: &mut KafkaClient, entries: Vec<EntryData>) -> Vec<i16> {
    let request = AlterClientQuotasRequest::default().with_entries(entries);
    client.send(ApiKey::AlterClientQuotas, 1, &request).await;
    let response: AlterClientQuotasResponse = client.receive(ApiKey::AlterClientQuotas, 1).await;
    response.entries.iter().map(|it| it.error_code).collect()
}

/// Sets or deletes one quota.
pub async fn set_quota(
    client: &mut KafkaClient,
    entity: (&str, Option<&str>),
    key: &str,
    value: Option<u32>,
) {
    let entries = vec![entry(entity, key, value.map(f64::from))];
    assert_eq!(alter_quotas(client, entries).await, [0]);
}
