//! CreateTopics, DeleteTopics and CreatePartitions.
//!
//! Sources: KIP-599 (settings in responses), KIP-516 (topic ids).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_metadata::CommitError;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::state::AUDIT_TOPIC;
use highwater_metadata::state::{
    Assignment, CapacityError, CreatePartitionsError, CreateTopicError, DeleteTopicError, NewTopic,
    Topic, UnknownTopic,
};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::create_partitions_request::CreatePartitionsTopic;
use highwater_protocol_kafka::message::messages::create_partitions_response::CreatePartitionsTopicResult;
use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use highwater_protocol_kafka::message::messages::delete_topics_request::DeleteTopicState;
use highwater_protocol_kafka::message::messages::delete_topics_response::DeletableTopicResult;
use highwater_protocol_kafka::message::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use highwater_runtime::task::yield_now;
use highwater_types::{Principal, TopicId, plant};

use crate::KafkaFrontend;
use crate::authorization::{Access, explained};
use crate::context::Context;
use crate::deadline::await_propagation;
use crate::error_code::{ResponseError, WireCode};
use crate::unsupported::{Feature, is_unsupported_setting};

/// Each result of CreateTopics lists all settings of its topic, and Raft may run on this thread.
const RESULTS_PER_YIELD: usize = 100;

/// Copies a string into a protocol message.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// An error code with a human-readable message. Kafka: ApiError.
pub(crate) type ApiError = (ResponseError, String);

/// The error code and the message of `result`, for a response.
pub(crate) fn error_fields(result: Result<(), ApiError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(()) => (0, None),
        Err((error, message)) => (error.code(), Some(StrBytes::from_string(message))),
    }
}

/// Handles CreateTopics, with one result per topic. The topics are served by the time the response
/// is sent.
pub(crate) async fn create(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let broker = &frontend.broker;
    let names = count_occurrences(request.topics.iter().map(|topic| &topic.name.0));
    let access = context.access;
    let mut rejected: BTreeMap<&StrBytes, ApiError> = (names.iter())
        .filter_map(|(name, times)| match times {
            Occurrence::Repeated => Some((name, duplicate_topic_error())),
            Occurrence::Once if name.as_str() == AUDIT_TOPIC => {
                let error = CreateTopicError::Reserved {
                    name: name.to_string(),
                };
                Some((name, (error.wire(), error.to_string())))
            }
            Occurrence::Once => Some((name, authorize_creation(broker, access, name).err()?)),
        })
        .collect();
    let mut wanted = Vec::new();
    for topic in &request.topics {
        if let Entry::Vacant(entry) = rejected.entry(&topic.name.0) {
            let new = new_topic(topic, access.identity.owner());
            match authorize_budget(broker, access, &new) {
                Ok(()) => wanted.push(new),
                Err(error) => _ = entry.insert(error),
            }
        }
    }
    let made = broker
        .metadata()
        .create_topics(&wanted, request.validate_only)
        .await;
    let made = match made {
        Ok((responses, _)) => {
            if !request.validate_only {
                broker.log_capacity_errors(&wanted, &responses);
            }
            for (topic, response) in wanted.iter().zip(&responses) {
                if let Err(CreateTopicError::Config(error)) = response
                    && is_unsupported_setting(error)
                {
                    let why = format_args!("topic {:?}: {error}", topic.name);
                    context.log_unsupported(broker.runtime(), Feature::Setting, why);
                }
            }
            await_propagation(broker, request.timeout_ms).await;
            responses
                .into_iter()
                .map(|response| response.map_err(|error| (error.wire(), error.to_string())))
                .collect()
        }
        Err(error) => vec![Err((error.wire(), error.to_string())); wanted.len()],
    };
    let mut results: Vec<CreatableTopicResult> = rejected
        .into_iter()
        .map(|(name, error)| created(broker, access, name, Err(error)))
        .collect();
    for (new, response) in wanted.iter().zip(made) {
        results.push(created(broker, access, &text(&new.name), response));
        if results.len().is_multiple_of(RESULTS_PER_YIELD) {
            yield_now().await;
        }
    }
    CreateTopicsResponse::default().with_topics(results)
}

/// The creator of a topic chooses its settings, and all users depend on those of the broker's topics.
pub(crate) fn authorize_creation(
    broker: &Broker,
    access: Access<'_>,
    name: &str,
) -> Result<(), ApiError> {
    access
        .cluster_or_topic(Operation::Create, name)
        .map_err(explained)?;
    let state = broker.metadata().state();
    if !state.is_required_topic(name) || state.topic(name).is_some() {
        return Ok(());
    }
    access
        .cluster_or_topic(Operation::AlterConfigs, name)
        .map_err(|denied| {
            let why = "The broker creates this topic when it is needed. Creating it beforehand \
                       requires ALTER_CONFIGS on the topic or the cluster.";
            (denied, why.to_owned())
        })
}

/// An application that creates its topics at every start must still get TOPIC_ALREADY_EXISTS.
fn authorize_budget(broker: &Broker, access: Access<'_>, new: &NewTopic) -> Result<(), ApiError> {
    access.budget().check_creation(new).map_err(|denied| {
        match broker.metadata().state().check_new_name(&new.name) {
            Ok(()) => (
                ResponseError::ClusterAuthorizationFailed,
                denied.to_string(),
            ),
            Err(error) => (error.wire(), error.to_string()),
        }
    })
}

fn new_topic(requested: &CreatableTopic, creator: &Principal) -> NewTopic {
    let assignments = requested.assignments.iter().map(|one| Assignment {
        partition: one.partition_index,
        brokers: one.broker_ids.iter().map(|id| id.0).collect(),
    });
    // For a duplicate setting the last value wins, as in Kafka.
    let configs: BTreeMap<String, Option<String>> = requested
        .configs
        .iter()
        .map(|config| {
            (
                config.name.to_string(),
                config.value.as_ref().map(ToString::to_string),
            )
        })
        .collect();
    NewTopic {
        name: requested.name.to_string(),
        creator: Some(creator.clone()),
        partitions: requested.num_partitions,
        replication: requested.replication_factor,
        assignments: assignments.collect(),
        configs: configs.into_iter().collect(),
    }
}

/// Builds one topic's result, including all effective settings if it was created.
fn created(
    broker: &Broker,
    access: Access<'_>,
    name: &StrBytes,
    response: Result<Arc<Topic>, ApiError>,
) -> CreatableTopicResult {
    let result = CreatableTopicResult::default().with_name(TopicName(name.clone()));
    let topic = match response {
        Ok(topic) => topic,
        Err((error, message)) => {
            return result
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(message)))
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_configs(Some(Vec::new()));
        }
    };
    let result = result
        .with_error_message(None)
        .with_topic_id(topic.id.uuid());
    if !access.allows(Operation::DescribeConfigs, ResourceType::Topic, name) {
        return result.with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code());
    }
    let (state, metadata) = (broker.metadata().state(), broker.metadata());
    let layers = state.layers(metadata.broker(), metadata.statics());
    let configs = layers.describe_topic(&topic).into_iter().map(|one| {
        CreatableTopicConfigs::default()
            .with_name(StrBytes::from_static_str(one.name))
            .with_value(one.value.map(StrBytes::from_string))
            .with_read_only(one.read_only)
            .with_config_source(one.source as i8)
            .with_is_sensitive(one.sensitive)
    });
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |partition| partition.replicas.len());
    let partitions = i32::try_from(topic.partitions.len()).expect("a topic has few partitions");
    result
        .with_num_partitions(partitions)
        .with_replication_factor(i16::try_from(replicas).expect("a partition has few replicas"))
        .with_configs(Some(configs.collect()))
}

/// Handles DeleteTopics: deletes topics by name or, since version 6, by id.
pub(crate) async fn delete(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let broker = &frontend.broker;
    let asked: Vec<DeleteTopicState> = if context.version() >= 6 {
        request.topics
    } else {
        let named = |name| DeleteTopicState::default().with_name(Some(name));
        request.topic_names.into_iter().map(named).collect()
    };
    let mut targets: BTreeMap<Target, Occurrence> = BTreeMap::new();
    let mut results = Vec::with_capacity(asked.len());
    // A client may rely on a response that a topic is unknown. So first wait for the outcome of any
    // creation that is in progress or whose fsync failed.
    if let Err(error) = broker.metadata().wait_until_decided().await {
        let failed = asked.iter().map(|topic| {
            let result = DeletableTopicResult::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id);
            with_outcome(result, Err((error.wire(), error.to_string())))
        });
        return DeleteTopicsResponse::default().with_responses(failed.collect());
    }
    for topic in &asked {
        match Target::of(broker, context.access, topic) {
            Ok(target) => {
                let times = targets
                    .entry(target)
                    .and_modify(|times| *times = Occurrence::Repeated);
                times.or_insert(Occurrence::Once);
            }
            Err(failed) => results.push(failed),
        }
    }
    let ids: Vec<TopicId> = targets
        .iter()
        .filter(|(_, times)| **times == Occurrence::Once)
        .filter_map(|(target, _)| target.id)
        .collect();
    let mut deleted = delete_all(broker, context, &ids).await.into_iter();
    for (target, times) in targets {
        let response = match (times, target.id) {
            (Occurrence::Repeated, _) => Err(duplicate_topic_error()),
            (Occurrence::Once, Some(_)) => deleted.next().expect("one result per id"),
            (Occurrence::Once, None) => {
                let error = match target.requested_id {
                    TopicId::NONE => ResponseError::UnknownTopicOrPartition,
                    _ => ResponseError::UnknownTopicId,
                };
                Err((error, UnknownTopic.to_string()))
            }
        };
        let shown = target.id.unwrap_or(target.requested_id);
        let result = DeletableTopicResult::default()
            .with_name(target.name.map(TopicName))
            .with_topic_id(shown.uuid());
        results.push(with_outcome(result, response));
    }
    await_propagation(broker, request.timeout_ms).await;
    DeleteTopicsResponse::default().with_responses(results)
}

/// A topic to delete, which may not exist.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    id: Option<TopicId>,
    name: Option<StrBytes>,
    /// The topic id from the request, if no topic was found.
    requested_id: TopicId,
}

impl Target {
    /// Looks up the topic. Returns an error result if the request has both a name and an id, or
    /// neither, or the client may not delete the topic.
    fn of(
        broker: &Broker,
        access: Access<'_>,
        asked: &DeleteTopicState,
    ) -> Result<Self, DeletableTopicResult> {
        let state = broker.metadata().state();
        let asked_id = TopicId::from_uuid(asked.topic_id);
        let found = match (&asked.name, asked_id) {
            (Some(name), TopicId::NONE) => state.topic(name),
            (None, id) if id != TopicId::NONE => state.topic_by_id(id),
            (name, _) => {
                let message = match name {
                    Some(_) => "You may not specify both topic name and topic id.",
                    None => "Neither topic name nor id were specified.",
                };
                let result = DeletableTopicResult::default()
                    .with_name(name.clone())
                    .with_topic_id(asked.topic_id);
                let error = ResponseError::InvalidRequest;
                return Err(with_outcome(result, Err((error, message.to_owned()))));
            }
        };
        let name = found
            .map(|it| &*it.name)
            .or(asked.name.as_deref().map(StrBytes::as_str));
        if let Some(name) = name
            && !access.allows_on_cluster(Operation::Delete)
        {
            // Only a client that may describe the topic learns its name, or that it is missing.
            let sees = access.sees(ResourceType::Topic, name);
            if let Err(error) = access.topic(
                if sees {
                    Operation::Delete
                } else {
                    Operation::Describe
                },
                name,
            ) && (found.is_some() || !sees)
            {
                let shown = (sees || asked.name.is_some()).then(|| TopicName(text(name)));
                let result = DeletableTopicResult::default()
                    .with_name(shown)
                    .with_topic_id(asked.topic_id);
                return Err(with_outcome(result, Err(explained(error))));
            }
        }
        Ok(match found {
            Some(topic) => {
                let name = Some(text(&topic.name));
                Self {
                    id: Some(topic.id),
                    name,
                    requested_id: TopicId::NONE,
                }
            }
            None => Self {
                id: None,
                name: asked.name.clone().map(|name| name.0),
                requested_id: asked_id,
            },
        })
    }
}

/// Deletes the topics in one metadata commit. Returns the results in the order of `ids`.
async fn delete_all(
    broker: &Broker,
    context: &Context<'_>,
    ids: &[TopicId],
) -> Vec<Result<(), ApiError>> {
    let explained = |error: DeleteTopicError| match error.wire() {
        // Older clients do not know TOPIC_DELETION_DISABLED.
        ResponseError::TopicDeletionDisabled if context.version() < 3 => {
            (ResponseError::InvalidRequest, error.to_string())
        }
        wire => (wire, error.to_string()),
    };
    match broker.metadata().delete_topics(ids).await {
        Ok(responses) => responses
            .into_iter()
            .map(|response| response.map_err(explained))
            .collect(),
        Err(error) => vec![Err((error.wire(), error.to_string())); ids.len()],
    }
}

fn with_outcome(
    result: DeletableTopicResult,
    response: Result<(), ApiError>,
) -> DeletableTopicResult {
    match response {
        Ok(()) => result,
        Err((error, message)) => result
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message))),
    }
}

/// Handles CreatePartitions: adds partitions to existing topics.
pub(crate) async fn create_partitions(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let broker = &frontend.broker;
    let names = count_occurrences(request.topics.iter().map(|topic| &topic.name.0));
    let mut results = Vec::with_capacity(names.len());
    for (name, times) in &names {
        if *times == Occurrence::Repeated {
            results.push(partitions_result(name, Err(duplicate_topic_error())));
        }
    }
    let topics = request.topics.iter();
    let topics = topics.filter(|topic| names[&topic.name.0] == Occurrence::Once);
    let additions = topics.map(async |topic| {
        let validate_only = request.validate_only;
        plant!("validate-only-ignored" => let validate_only = false);
        let response = match context.access.topic(Operation::Alter, &topic.name) {
            Ok(()) => add_partitions(broker, topic, context.access, validate_only).await,
            Err(error) => Err(explained(error)),
        };
        partitions_result(&topic.name, response)
    });
    results.extend(super::concurrently(additions).await);
    await_propagation(broker, request.timeout_ms).await;
    CreatePartitionsResponse::default().with_results(results)
}

async fn add_partitions(
    broker: &Broker,
    asked: &CreatePartitionsTopic,
    access: Access<'_>,
    validate_only: bool,
) -> Result<(), ApiError> {
    let assignments: Option<Vec<Vec<i32>>> = asked.assignments.as_ref().map(|assignments| {
        assignments
            .iter()
            .map(|one| one.broker_ids.iter().map(|id| id.0).collect())
            .collect()
    });
    let done = broker
        .metadata()
        .create_partitions(
            &asked.name,
            asked.count,
            assignments.as_deref(),
            access.identity.owner(),
            access.budget(),
            validate_only,
        )
        .await;
    if let Err(CommitError::Rejected(CreatePartitionsError::Capacity(error))) = &done
        && let CapacityError::Limit(exceeded) = error
    {
        broker.limit_monitor().report(exceeded);
    }
    done.map(drop)
        .map_err(|error| (error.wire(), error.to_string()))
}

fn partitions_result(
    name: &StrBytes,
    response: Result<(), ApiError>,
) -> CreatePartitionsTopicResult {
    let result = CreatePartitionsTopicResult::default().with_name(TopicName(name.clone()));
    match response {
        Ok(()) => result,
        Err((error, message)) => result
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message))),
    }
}

/// Whether a topic appears once or more than once in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occurrence {
    Once,
    Repeated,
}

pub(super) fn count_occurrences<'a>(
    names: impl Iterator<Item = &'a StrBytes>,
) -> BTreeMap<StrBytes, Occurrence> {
    let mut times = BTreeMap::new();
    for name in names {
        times
            .entry(name.clone())
            .and_modify(|times| *times = Occurrence::Repeated)
            .or_insert(Occurrence::Once);
    }
    times
}

/// The single error returned for a topic that appears more than once in a request.
fn duplicate_topic_error() -> ApiError {
    (
        ResponseError::InvalidRequest,
        "Duplicate topic name.".to_owned(),
    )
}
