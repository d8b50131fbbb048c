//! Creates topics and changes settings.

use std::rc::Rc;
use std::time::Duration;

use highwater_testbed::ClientError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{CreateTopicsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

use super::retry::retry_requests;
use super::route::Router;
use super::wire;
use crate::history::Failure;
use crate::run::Run;

pub(crate) const TOPIC_ALREADY_EXISTS: i16 = 36;

/// Creates the plan's topics.
///
/// # Errors
/// A liveness failure if they are not created within 30 seconds.
pub(crate) async fn create_planned_topics(run: &Rc<Run>) -> Result<(), Failure> {
    let mut route = Router::new(run, "admin");
    for (name, shape, configs) in run.planned_topics() {
        let attempt = async || match create(&mut route, &name, shape, &configs).await? {
            0 | TOPIC_ALREADY_EXISTS => Ok(()),
            code => {
                route.log(format!("cannot create {name}: {code}"));
                Err(ClientError::NoLeader)
            }
        };
        let property = "availability: CreateTopics succeeds in the absence of faults";
        retry_requests(run, Duration::from_secs(30), property, "admin", attempt).await?;
    }
    Ok(())
}

/// Creates a topic; returns the error code.
pub(crate) async fn create(
    route: &mut Router,
    name: &str,
    (partitions, replicas): (i32, i16),
    configs: &[(&'static str, String)],
) -> Result<i16, ClientError> {
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str(key))
            .with_value(Some(StrBytes::from_string(value.clone())))
    });
    let topic = CreatableTopic::default()
        .with_name(wire::topic(name))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect());
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    let response = route.call_any(6, &request).await?;
    let topic = response.topics.first();
    let left_out = || ClientError::Malformed("CreateTopics response omits the topic".to_owned());
    topic.map(|topic| topic.error_code).ok_or_else(left_out)
}

/// Resource types.
pub(crate) const TOPIC: i8 = 2;

pub(crate) const BROKER: i8 = 4;

pub(crate) const GROUP: i8 = 32;

/// Sets `key` of `topic` to `value`, and returns the error code.
pub(crate) async fn alter(
    route: &mut Router,
    topic: &str,
    key: &'static str,
    value: String,
) -> Result<i16, ClientError> {
    alter_resource(route, (TOPIC, topic), key, Some(value)).await
}

/// Sets or deletes `key` of the resource with this type and name, and returns the error code.
pub(crate) async fn alter_resource(
    route: &mut Router,
    (kind, name): (i8, &str),
    key: &'static str,
    value: Option<String>,
) -> Result<i16, ClientError> {
    let request = alter_request(kind, name, &[(key, value.as_deref())]);
    let response = match name.parse() {
        Ok(node) if kind == BROKER => route.call(node, 0, &request).await?,
        _ => route.call_any(0, &request).await?,
    };
    Ok(response.responses.first().map_or(-1, |one| one.error_code))
}

/// Builds a request that sets or deletes `settings` of the resource with this type and name.
pub(crate) fn alter_request(
    kind: i8,
    name: &str,
    settings: &[(&str, Option<&str>)],
) -> IncrementalAlterConfigsRequest {
    let configs = settings.iter().map(|(key, value)| {
        AlterableConfig::default()
            .with_name(wire::text(key))
            .with_config_operation(value.is_none().into())
            .with_value(value.map(wire::text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(wire::text(name))
        .with_configs(configs.collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}
