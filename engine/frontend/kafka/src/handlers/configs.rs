//! DescribeConfigs, IncrementalAlterConfigs and AlterConfigs.
//!
//! Sources: KIP-226, KIP-339, KIP-524, KIP-569.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_metadata::acl::Operation;
use highwater_metadata::settings::SettingDescription;
use highwater_metadata::state::{
    AlterConfigError, ConfigOp, ConfigOpKind, UnknownTopic, check_topic_name,
};
use highwater_metadata::{Applied, CommitError, ConfigsChange, MetadataState};
use highwater_protocol_admin::EXPECTED_VALUE_TAG;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::describe_configs_request::DescribeConfigsResource;
use highwater_protocol_kafka::message::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use highwater_protocol_kafka::message::messages::{
    AlterConfigsRequest, AlterConfigsResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, alter_configs_response,
    incremental_alter_configs_response,
};
use highwater_types::BrokerId;

use crate::KafkaFrontend;
use crate::authorization::{Access, explained};
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode, broker_config, topic_config};
use crate::handlers::topics::{ApiError, error_fields};
use crate::unsupported::{Feature, is_unsupported_setting};

/// Kafka's resource types.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const GROUP: i8 = 32;

/// The memory for the settings of one topic, with synonyms and documentation.
const TOPIC_BYTES: usize = 32 << 10;

const DESCRIBED: highwater_types::Resource = highwater_types::Resource {
    name: "described_config_bytes",
    limit: "memory.limit",
};

const TOO_MANY: &str = "The response is too large; describe fewer resources.";

/// A config resource: the topic, group or broker that a setting applies to.
#[derive(Clone, Debug)]
enum Resource {
    Topic(String),
    Group(String),
    /// One broker, or the cluster-wide default if `None`.
    Broker(Option<BrokerId>),
}

impl Resource {
    fn of(kind: i8, name: &str) -> Result<Self, ApiError> {
        match kind {
            TOPIC => match check_topic_name(name) {
                Ok(()) => Ok(Self::Topic(name.to_owned())),
                Err(error) => Err((error.wire(), error.to_string())),
            },
            GROUP if name.is_empty() => Err((
                ResponseError::InvalidRequest,
                "Group name must not be empty".to_owned(),
            )),
            GROUP => Ok(Self::Group(name.to_owned())),
            BROKER if name.is_empty() => Ok(Self::Broker(None)),
            BROKER => match name.parse::<u32>() {
                Ok(id) => Ok(Self::Broker(Some(BrokerId(id)))),
                Err(_) => Err((
                    ResponseError::InvalidRequest,
                    format!("Broker id must be an integer, but it is: {name}"),
                )),
            },
            _ => Err((
                ResponseError::InvalidRequest,
                format!("Unsupported resource type: {kind}"),
            )),
        }
    }
}

/// Checks `operation` on a config resource. All but topics and groups belong to the cluster.
fn authorize(
    access: Access<'_>,
    operation: Operation,
    kind: i8,
    name: &str,
) -> Result<(), ApiError> {
    let checked = match kind {
        TOPIC => access.topic(operation, name),
        GROUP => access.group(operation, name),
        _ => access.cluster(operation),
    };
    checked.map_err(explained)
}

/// Handles DescribeConfigs: returns each setting's effective value, source and documentation.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let broker = &frontend.broker;
    let with_documentation = request.include_documentation && context.version() >= 3;
    // Deduplicate resources, so that a small, repetitive request cannot produce a large response.
    let mut seen = BTreeSet::new();
    let requested = request.resources.iter();
    let requested =
        requested.filter(|one| seen.insert((one.resource_type, one.resource_name.as_str())));
    // Any name is a valid group, so the resources that exist do not bound the response.
    let pool = broker.settings().memory.budget.limit / 12;
    let bytes_max =
        pool.min(pool / 16 + broker.metadata().state().partition_count() as usize * TOPIC_BYTES);
    let mut bytes = 0;
    let results = requested.map(|resource| {
        let result = DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name.clone());
        if bytes > bytes_max {
            return result
                .with_error_code(ResponseError::PolicyViolation.code())
                .with_error_message(Some(StrBytes::from_static_str(TOO_MANY)));
        }
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let allowed = authorize(context.access, Operation::DescribeConfigs, kind, name);
        match allowed.and_then(|()| describe_resource(broker, resource)) {
            Ok(settings) => result.with_configs(
                settings
                    .into_iter()
                    .map(|one| entry(one, request.include_synonyms, with_documentation))
                    .inspect(|entry| bytes += entry_bytes(entry))
                    .collect(),
            ),
            Err((error, message)) => result
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(message))),
        }
    });
    let results = results.collect();
    if bytes > bytes_max {
        context.memory.report(broker, DESCRIBED, bytes, bytes_max);
    }
    DescribeConfigsResponse::default().with_results(results)
}

fn describe_resource(
    broker: &Broker,
    resource: &DescribeConfigsResource,
) -> Result<Vec<SettingDescription>, ApiError> {
    let (metadata, state) = (broker.metadata(), broker.metadata().state());
    let layers = state.layers(metadata.broker(), metadata.statics());
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    let is_wanted = |name: &str| keys.is_empty() || keys.iter().any(|key| key.as_str() == name);
    let mut settings = match Resource::of(resource.resource_type, &resource.resource_name)? {
        Resource::Topic(name) => {
            let topic = state.topic(&name);
            let topic = topic.ok_or_else(|| (UnknownTopic.wire(), UnknownTopic.to_string()))?;
            layers.describe_topic_keys(topic, is_wanted)
        }
        Resource::Group(id) => layers.describe_group(state.group_configs(&id)),
        Resource::Broker(None) => layers.describe_cluster(),
        Resource::Broker(Some(id)) if id == metadata.broker() => layers.describe_broker(),
        // Only the broker itself knows its static configuration.
        Resource::Broker(Some(id)) => {
            let here = metadata.broker();
            return Err((
                ResponseError::InvalidRequest,
                format!("Unexpected broker id, expected {here} or empty string, but received {id}"),
            ));
        }
    };
    settings.retain(|one| is_wanted(one.name));
    Ok(settings)
}

/// The memory of `entry`. Its texts count twice, because the encoded response has a copy.
fn entry_bytes(entry: &DescribeConfigsResourceResult) -> usize {
    let texts = entry
        .synonyms
        .iter()
        .map(|it| &it.value)
        .chain([&entry.value, &entry.documentation]);
    let texts_len: usize = texts.flatten().map(|it| it.len()).sum();
    size_of_val(entry) + size_of_val(&entry.synonyms[..]) + 2 * texts_len
}

fn entry(
    one: SettingDescription,
    with_synonyms: bool,
    with_documentation: bool,
) -> DescribeConfigsResourceResult {
    let synonyms = one
        .synonyms
        .into_iter()
        .filter(|_| with_synonyms)
        .map(|synonym| {
            DescribeConfigsSynonym::default()
                .with_name(StrBytes::from_static_str(synonym.key))
                .with_value((!one.sensitive).then(|| StrBytes::from_string(synonym.value)))
                .with_source(synonym.source as i8)
        });
    DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_static_str(one.name))
        .with_value(one.value.map(StrBytes::from_string))
        .with_read_only(one.read_only)
        .with_config_source(one.source as i8)
        .with_is_sensitive(one.sensitive)
        .with_synonyms(synonyms.collect())
        .with_config_type(one.value_type as i8)
        .with_documentation(with_documentation.then(|| StrBytes::from_string(one.doc.into_owned())))
}

/// The requested config changes for one resource.
struct Change {
    kind: i8,
    name: StrBytes,
    alteration: Result<Alteration, ApiError>,
}

/// A setting, and its [`EXPECTED_VALUE_TAG`].
type Expectation = (StrBytes, bytes::Bytes);

enum Alteration {
    Ops(Vec<ConfigOp>, Vec<Expectation>),
    Replace(Vec<(String, Option<String>)>),
}

/// Handles IncrementalAlterConfigs: changes individual settings.
pub(crate) async fn alter_incrementally(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let broker = &frontend.broker;
    let changes = request.resources.into_iter().map(|resource| {
        let expected = Vec::from_iter(resource.configs.iter().filter_map(|config| {
            let value = config.unknown_tagged_fields.get(&EXPECTED_VALUE_TAG)?;
            Some((config.name.clone(), value.clone()))
        }));
        let ops: Result<Vec<ConfigOp>, ApiError> = resource
            .configs
            .into_iter()
            .map(|config| {
                let value = config.value.as_ref().map(ToString::to_string);
                let kind = op_kind(config.config_operation)?;
                Ok(ConfigOp {
                    key: config.name.to_string(),
                    kind,
                    value,
                })
            })
            .collect();
        let (kind, name) = (resource.resource_type, resource.resource_name);
        Change {
            kind,
            name,
            alteration: ops.map(|ops| Alteration::Ops(ops, expected)),
        }
    });
    let answers = alter_all(broker, context, changes.collect(), request.validate_only).await;
    let responses = answers.into_iter().map(|(kind, name, response)| {
        let (code, message) = error_fields(response);
        incremental_alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(kind)
            .with_resource_name(name)
    });
    IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
}

/// Handles AlterConfigs: replaces all settings of each resource.
pub(crate) async fn alter(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let broker = &frontend.broker;
    let changes = request.resources.into_iter().map(|resource| {
        let configs = resource.configs.into_iter();
        let configs = configs.map(|config| {
            (
                config.name.to_string(),
                config.value.as_ref().map(ToString::to_string),
            )
        });
        let what = Ok(Alteration::Replace(configs.collect()));
        Change {
            kind: resource.resource_type,
            name: resource.resource_name,
            alteration: what,
        }
    });
    let answers = alter_all(broker, context, changes.collect(), request.validate_only).await;
    let responses = answers.into_iter().map(|(kind, name, response)| {
        let (code, message) = error_fields(response);
        alter_configs_response::AlterConfigsResourceResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resource_type(kind)
            .with_resource_name(name)
    });
    AlterConfigsResponse::default().with_responses(responses.collect())
}

type ResourceResult = (i8, StrBytes, Result<(), ApiError>);

/// Commits each change, then waits for all live brokers to apply them. If a resource appears twice
/// in the request, both entries are rejected.
async fn alter_all(
    broker: &Arc<Broker>,
    context: &Context<'_>,
    changes: Vec<Change>,
    validate_only: bool,
) -> Vec<ResourceResult> {
    let mut times: BTreeMap<(i8, StrBytes), u32> = BTreeMap::new();
    for change in &changes {
        *times.entry((change.kind, change.name.clone())).or_default() += 1;
    }
    let times = &times;
    let alterations = changes.into_iter().map(|change| async move {
        let key = (change.kind, change.name);
        let response = match change.alteration {
            _ if times[&key] > 1 => {
                let message = "Each resource must appear at most once.".to_owned();
                Err((ResponseError::InvalidRequest, message))
            }
            Ok(what) => alter_one(broker, context, key.0, &key.1, &what, validate_only).await,
            Err(rejected) => Err(rejected),
        };
        (key.0, key.1, response)
    });
    let responses = super::concurrently(alterations).await;
    broker.await_propagation().await;
    responses
}

async fn alter_one(
    broker: &Broker,
    context: &Context<'_>,
    kind: i8,
    name: &str,
    what: &Alteration,
    validate_only: bool,
) -> Result<(), ApiError> {
    authorize(context.access, Operation::AlterConfigs, kind, name)?;
    let (change, expected) = match what {
        Alteration::Ops(ops, expected) => (ConfigsChange::Ops(ops), &expected[..]),
        Alteration::Replace(configs) => (ConfigsChange::Replace(configs), &[][..]),
    };
    if kind == TOPIC && name.is_empty() {
        let message = "Default topic resources are not allowed.".to_owned();
        return Err((ResponseError::InvalidRequest, message));
    }
    if ![TOPIC, BROKER, GROUP].contains(&kind) {
        let why = format_args!("this broker has no settings for resource type {kind}");
        context.log_unsupported(broker.runtime(), Feature::Setting, why);
    }
    let (metadata, budget) = (broker.metadata(), context.access.budget());
    let (done, wire): (_, fn(&AlterConfigError) -> ResponseError) = match Resource::of(kind, name)?
    {
        Resource::Topic(name) => (
            metadata
                .alter_topic_configs_if(&name, change, budget, validate_only, &|topic| {
                    are_met(expected, |key| topic.configs.get(key).map(String::as_str))
                })
                .await,
            topic_config,
        ),
        Resource::Group(id) => (
            metadata
                .alter_group_configs(&id, change, context.access.identity, validate_only)
                .await,
            topic_config,
        ),
        Resource::Broker(id) => (
            alter_broker(
                broker,
                context.access,
                id,
                (change, expected),
                validate_only,
            )
            .await?,
            broker_config,
        ),
    };
    if let Err(CommitError::Rejected(error)) = &done
        && is_unsupported_setting(error)
    {
        let resource = match kind {
            TOPIC => "topic",
            GROUP => "group",
            _ => "broker",
        };
        let why = format_args!("{resource} {name:?}: {error}");
        context.log_unsupported(broker.runtime(), Feature::Setting, why);
    }
    if let Err(CommitError::Rejected(AlterConfigError::TooManyGroups(exceeded))) = &done {
        broker.limit_monitor().report(exceeded);
    }
    done.map(drop).map_err(|error| match &error {
        CommitError::Rejected(rejected) => (wire(rejected), error.to_string()),
        CommitError::NotController(_) => (ResponseError::NotController, error.to_string()),
        CommitError::NoMemory(_) => (ResponseError::PolicyViolation, error.to_string()),
        CommitError::Undecided | CommitError::FollowersBehind => {
            (ResponseError::RequestTimedOut, error.to_string())
        }
        CommitError::Full(_) | CommitError::Offline(_) => {
            (ResponseError::KafkaStorageError, error.to_string())
        }
    })
}

/// Changes the settings of the broker `id`, or of all. The inner result is that of the command.
async fn alter_broker(
    broker: &Broker,
    access: Access<'_>,
    id: Option<BrokerId>,
    (change, expected): (ConfigsChange<'_>, &[Expectation]),
    validate_only: bool,
) -> Result<Result<Applied, CommitError<AlterConfigError>>, ApiError> {
    let metadata = broker.metadata();
    let has_alter = access.allows_on_cluster(Operation::Alter);
    let authorize = |state: &MetadataState| match change.privileged_key(state, id) {
        Some(key) if !has_alter => Err(AlterConfigError::Privileged { key: key.name }),
        _ if !are_met(expected, |key| {
            Some(state.cluster_configs().get(key)?.shown())
        }) =>
        {
            Err(AlterConfigError::Changed)
        }
        _ => Ok(()),
    };
    // The check of the store already connects to it with the broker's credentials.
    let authorized = authorize(&metadata.state());
    let done = match authorized {
        Ok(()) => {
            let checked = Box::pin(broker.tiers().store().check_change(id, change)).await;
            checked.map_err(|error| (ResponseError::InvalidConfig, error.to_string()))?;
            metadata
                .alter_broker_configs_if(id, change, validate_only, &authorize)
                .await
        }
        Err(error) => Err(CommitError::Rejected(error)),
    };
    if let Err(CommitError::Rejected(AlterConfigError::Privileged { .. })) = done {
        // Counts and audits the denial.
        let _ = access.cluster(Operation::Alter);
    }
    Ok(done)
}

/// It compares what DescribeConfigs shows, so that it reveals no secret.
fn are_met<'a>(expectations: &[Expectation], shown: impl Fn(&str) -> Option<&'a str>) -> bool {
    let is_met = |(key, expected): &Expectation| {
        shown(key).map(str::as_bytes) == expected.strip_prefix(&[1])
    };
    expectations.iter().all(is_met)
}

fn op_kind(number: i8) -> Result<ConfigOpKind, ApiError> {
    match number {
        0 => Ok(ConfigOpKind::Set),
        1 => Ok(ConfigOpKind::Delete),
        2 => Ok(ConfigOpKind::Append),
        3 => Ok(ConfigOpKind::Subtract),
        _ => Err((
            ResponseError::InvalidRequest,
            format!("Unknown operation type: {number}"),
        )),
    }
}
