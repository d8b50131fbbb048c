//! The requests of a push link besides Produce: creating topics and getting a producer id.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_kafka_client::{ClientError, Topic};
use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, InitProducerIdRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::limits::{Limit, remote_message_bytes};
use super::produce::describe;
use crate::remote::{Remote, RemoteError, RemoteView};

pub(super) const INIT_PRODUCER_VERSIONS: RangeInclusive<i16> = 0..=4;
/// How long the other cluster's controller may take to create topics.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A remote topic to be created like the local topic `id`.
#[derive(Clone, Debug)]
pub(super) struct NewTopic {
    pub(super) id: TopicId,
    pub(super) name: String,
    pub(super) partition_count: usize,
    pub(super) cleanup_policy: &'static str,
    /// The local `max.message.bytes`.
    pub(super) batch_bytes_max: u64,
    pub(super) limits: Vec<Limit>,
}

impl NewTopic {
    fn configs(&self, sets_size: bool) -> Vec<CreatableTopicConfig> {
        let size = remote_message_bytes(self.batch_bytes_max);
        let config = |name, value: String| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(name))
                .with_value(Some(StrBytes::from_string(value)))
        };
        let mut configs = vec![config("cleanup.policy", self.cleanup_policy.to_owned())];
        configs.extend(sets_size.then(|| config("max.message.bytes", size.to_string())));
        configs.extend(
            self.limits
                .iter()
                .map(|limit| config(limit.key, limit.value())),
        );
        configs
    }
}

/// Why a remote topic cannot be used.
pub(super) enum Unusable {
    Missing,
    Failed(LinkProblem),
}

/// Why there is no producer id. The link tries again after a backoff.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProducerIdError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(
        "the other cluster gives the link no producer id: {0}. Its user must be allowed to write to \
         a topic, and before Kafka 2.8 needs IdempotentWrite on the cluster"
    )]
    Denied(ResponseError),
    #[error("the other cluster gives the link no producer id: {0}")]
    Failed(ResponseError),
}

/// Checks the metadata of the remote topic `name`.
pub(super) fn usable<'a>(name: &str, topic: Option<&'a Topic>) -> Result<&'a Topic, Unusable> {
    let topic = topic.ok_or(Unusable::Missing)?;
    let message = |error| format!("the other cluster reports {error} for the topic {name}");
    Err(match ResponseError::try_from_code(topic.error) {
        None if !topic.partitions.is_empty() => return Ok(topic),
        None | Some(ResponseError::UnknownTopicOrPartition) => Unusable::Missing,
        Some(error @ ResponseError::TopicAuthorizationFailed) => {
            let remedy = "Allow the link's user to write to that topic";
            Unusable::Failed(LinkProblem::lasting(format!(
                "{}. {remedy}",
                message(error)
            )))
        }
        Some(error) if error.is_retriable() => {
            Unusable::Failed(LinkProblem::passing(message(error)))
        }
        Some(error) => Unusable::Failed(LinkProblem::lasting(message(error))),
    })
}

/// Creates `topics` by CreateTopics, or if that is not allowed by automatic creation. Returns the
/// problems of those for which an operator is needed. Any other failure is simply retried later.
pub(super) async fn create(
    remote: &Remote,
    view: &RemoteView,
    topics: &[NewTopic],
) -> BTreeMap<TopicId, LinkProblem> {
    let mut topics = topics.to_vec();
    let omitted = omit_needless_limits(view, &mut topics).await;
    let attempts = async {
        omitted?;
        let rejected = request_creation(view, topics.iter().collect(), true).await?;
        if rejected.is_empty() {
            return Ok(rejected);
        }
        // A policy of the other cluster may limit max.message.bytes, or forbid to set it.
        let again = rejected.into_iter().map(|(topic, _)| topic);
        request_creation(view, again.collect(), false).await
    };
    let rejected = match attempts.await {
        Ok(rejected) => rejected,
        Err(error) if error.is_transient() => Vec::new(),
        Err(error) => Vec::from_iter(topics.iter().map(|topic| (topic, error.to_string()))),
    };
    // A topic that is created automatically gets the defaults.
    let plain = rejected.iter().filter(|(topic, _)| topic.limits.is_empty());
    let names = Vec::from_iter(plain.map(|(topic, _)| topic.name.clone()));
    if !names.is_empty() {
        // The next lookup shows the result.
        drop(remote.refresh(Some(&names), true).await);
    }
    let problems = rejected.into_iter().map(|(topic, reason)| {
        let limits = topic
            .limits
            .iter()
            .map(|limit| format!(", with {}={}", limit.key, limit.value()));
        let message = format!(
            "the topic {} does not exist in the other cluster, and the link cannot create it: \
             {reason}. Create it there{}",
            topic.name,
            String::from_iter(limits)
        );
        (topic.id, LinkProblem::lasting(message))
    });
    problems.collect()
}

/// Keeps only the limits that exceed the other cluster's defaults, so that a link shortens none.
async fn omit_needless_limits(
    view: &RemoteView,
    topics: &mut [NewTopic],
) -> Result<(), ClientError> {
    // The response to a dry run has the settings that the topic would get (KIP-525).
    let probes = topics.iter().map(|topic| creatable(topic, Vec::new()));
    let response = send_creation(view, probes.collect(), true).await?;
    let results = response.topics.into_iter();
    let mut defaults =
        BTreeMap::from_iter(results.map(|result| (result.name.to_string(), result.configs)));
    for topic in topics {
        let defaults = defaults.remove(&topic.name).flatten().unwrap_or_default();
        let shown = |key| {
            defaults
                .iter()
                .find(|it| it.name.as_str() == key)?
                .value
                .as_deref()
        };
        topic.limits.retain(|limit| limit.exceeds(shown(limit.key)));
    }
    Ok(())
}

fn creatable(topic: &NewTopic, configs: Vec<CreatableTopicConfig>) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(topic.name.clone())))
        .with_num_partitions(topic.partition_count as i32)
        .with_replication_factor(-1)
        .with_configs(configs)
}

async fn send_creation(
    view: &RemoteView,
    topics: Vec<CreatableTopic>,
    is_dry_run: bool,
) -> Result<CreateTopicsResponse, ClientError> {
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_validate_only(is_dry_run)
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32);
    let controller = view.cluster.controller;
    let connection = if view.cluster.brokers.contains_key(&controller) {
        view.client.connection(controller).await?
    } else {
        view.client.any_connection().await?
    };
    // Version 4 allows the default replication factor (KIP-464).
    let version = connection.version::<CreateTopicsRequest>(4..=7)?;
    connection.send(&request, version, CREATE_TIMEOUT).await
}

/// Returns the topics that the other cluster rejects for good, with the reasons.
async fn request_creation<'a>(
    view: &RemoteView,
    topics: Vec<&'a NewTopic>,
    sets_size: bool,
) -> Result<Vec<(&'a NewTopic, String)>, ClientError> {
    let requested = topics
        .iter()
        .map(|topic| creatable(topic, topic.configs(sets_size)));
    let response = send_creation(view, requested.collect(), false).await?;
    let results = response.topics.iter();
    let results = BTreeMap::from_iter(results.map(|result| (result.name.as_str(), result)));
    let rejected = topics.into_iter().filter_map(|topic| {
        let result = results.get(topic.name.as_str())?;
        let error = ResponseError::try_from_code(result.error_code)?;
        let is_lasting = error != ResponseError::TopicAlreadyExists && !error.is_retriable();
        is_lasting.then(|| (topic, describe(error, result.error_message.as_deref())))
    });
    Ok(rejected.collect())
}

/// Gets a new producer id from the link's cluster.
pub(super) async fn init_producer(remote: &Remote) -> Result<ProducerIdAndEpoch, ProducerIdError> {
    let view = remote.refresh(Some(&[]), false).await?;
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(i32::MAX);
    let connection = view.client.any_connection().await?;
    let response = connection.call(&request, INIT_PRODUCER_VERSIONS).await?;
    match ResponseError::try_from_code(response.error_code) {
        None if response.producer_id.0 >= 0 && response.producer_epoch >= 0 => {
            Ok(ProducerIdAndEpoch {
                id: ProducerId(response.producer_id.0),
                epoch: ProducerEpoch(response.producer_epoch),
            })
        }
        None => Err(ProducerIdError::Failed(ResponseError::UnknownProducerId)),
        Some(error @ ResponseError::ClusterAuthorizationFailed) => {
            Err(ProducerIdError::Denied(error))
        }
        Some(error) => Err(ProducerIdError::Failed(error)),
    }
}
