//! Makes a pushed topic keep and accept what the local one does.
//!
//! A new topic gets the local limits. When one of them is raised later, the controller raises it in the
//! other cluster too, once. It never lowers one, so that cluster's operator has the last word.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_kafka_client::ClientError;
use highwater_metadata::TopicSettings;
use highwater_metadata::links::SentLimits;
use highwater_protocol_admin::links::LinkProblem;
use highwater_runtime::task::timeout;
use highwater_runtime::{Backoff, info};
use highwater_types::{ClusterLevel, LinkDirection, TopicId};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;

use super::produce::describe;
use crate::context::LinkContext;
use crate::remote::{Remote, RemoteError};

/// Kafka's default `max.message.bytes`, which batches of several records need.
const MESSAGE_BYTES_DEFAULT: u64 = 1_048_588;
/// Room for the headers that a link adds, and for a codec that expands a record.
const ADDED_BYTES: u64 = 64 << 10;
const DAY_MS: u64 = 86_400_000;
const TOPIC_RESOURCE: i8 = 2;
const TOPICS_PER_COMMIT: usize = 100;

const POLICY: &str = "cleanup.policy";
const RETENTION: &str = "retention.ms";

/// A topic setting with which a higher value keeps or accepts more records. `u64::MAX` is no limit.
/// `cleanup.policy` counts as 0 with compaction, and as no limit without.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limit {
    pub(super) key: &'static str,
    local: u64,
    /// What to assume if the other cluster does not show its value.
    kafka_default: u64,
}

/// Why the raised limits of a topic are not copied.
#[derive(Debug, thiserror::Error)]
enum RaiseError {
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The other cluster may have them already.
    #[error("its settings cannot be read there: {0}")]
    Unread(String),
    #[error("the other cluster rejects the change: {0}")]
    Rejected(String),
}

/// The `max.message.bytes` that the other cluster needs for a topic with the local limit `local`.
pub(super) fn remote_message_bytes(local: u64) -> u64 {
    (local.max(MESSAGE_BYTES_DEFAULT).saturating_add(ADDED_BYTES)).min(i32::MAX as u64)
}

impl Limit {
    /// The limits for a new topic, which gets its policy and its message size in any case.
    pub(super) fn all_of(settings: &TopicSettings) -> Vec<Self> {
        // A site's own default says nothing about what a larger cluster should keep.
        let retention_ms = (!settings.has_default_retention_ms).then(|| {
            (
                RETENTION,
                settings.retention_ms.unwrap_or(u64::MAX),
                7 * DAY_MS,
            )
        });
        // Kafka before 3.6 rejects the settings for timestamps, so they need its confirmation.
        let others = [
            ("delete.retention.ms", settings.delete_retention_ms, DAY_MS),
            ("min.compaction.lag.ms", settings.compaction_lag_ms_min, 0),
            (
                "message.timestamp.after.max.ms",
                settings.timestamp_after_max_ms,
                u64::MAX,
            ),
            (
                "message.timestamp.before.max.ms",
                settings.timestamp_before_max_ms,
                u64::MAX,
            ),
        ];
        retention_ms
            .into_iter()
            .chain(others)
            .map(Self::new)
            .collect()
    }

    /// The limits for an existing topic.
    fn followed(settings: &TopicSettings) -> Vec<Self> {
        let (mut all, policy) = (Self::all_of(settings), settings.cleanup_policy);
        if !policy.delete {
            all.retain(|limit| limit.key != RETENTION);
            all.push(Self::new((RETENTION, u64::MAX, 7 * DAY_MS)));
        }
        let size = remote_message_bytes(settings.batch_bytes_max);
        let others = [
            (POLICY, if policy.compact { 0 } else { u64::MAX }, u64::MAX),
            ("max.message.bytes", size, MESSAGE_BYTES_DEFAULT),
        ];
        all.extend(others.map(Self::new));
        all
    }

    fn new((key, local, kafka_default): (&'static str, u64, u64)) -> Self {
        Self {
            key,
            local,
            kafka_default,
        }
    }

    /// Whether a topic whose setting is `shown` would lose or reject more than the local one.
    pub(super) fn exceeds(&self, shown: Option<&str>) -> bool {
        let number = |text: &str| match self.key {
            POLICY => Some(if text.contains("compact") { 0 } else { -1 }),
            _ => text.parse::<i64>().ok(),
        };
        let limit = |value: i64| u64::try_from(value).ok().filter(|_| value < i64::MAX);
        let remote = shown.and_then(number);
        self.local > remote.map_or(self.kafka_default, |value| limit(value).unwrap_or(u64::MAX))
    }

    pub(super) fn value(&self) -> String {
        match i64::try_from(self.local) {
            _ if self.key == POLICY => "delete".to_owned(),
            Err(_) if self.key == RETENTION => "-1".to_owned(),
            value => value.unwrap_or(i64::MAX).to_string(),
        }
    }
}

/// A local topic whose limits differ from the stored ones.
struct Change {
    id: TopicId,
    name: Arc<str>,
    limits: SentLimits,
    /// None at the first look, which only stores the limits.
    raised: Vec<Limit>,
}

/// Runs until it is dropped. It works only while this broker is the controller.
pub(super) async fn run(context: &Arc<LinkContext>) {
    let (runtime, metadata) = (context.runtime(), context.broker.metadata());
    let (remote, mut backoff) = (Remote::new(context), Backoff::OUTAGE);
    loop {
        let (changes, mut problems, mut done) = (changes(context), Vec::new(), Vec::new());
        let has_work = !changes.is_empty();
        for change in changes {
            match raise(context, &remote, &change).await {
                Ok(()) => done.push((change.id, change.limits)),
                // The link's status has these failures.
                Err(RaiseError::Remote(_) | RaiseError::Client(_)) => break,
                Err(error) => problems.push((change.name.to_string(), problem_of(&change, &error))),
            }
        }
        for topics in done.chunks(TOPICS_PER_COMMIT) {
            // The next round repeats what is not stored.
            _ = metadata.store_sent_limits(context.id, topics).await;
        }
        context.status.set_limit_problems(problems);
        if has_work {
            backoff.wait(runtime).await;
        } else {
            backoff = Backoff::OUTAGE;
            let (index, patience) = (metadata.published(), Backoff::OUTAGE.max());
            runtime.sleep(highwater_runtime::interval::SLOW_TICK).await;
            timeout(
                runtime,
                patience,
                metadata.wait_until(|| metadata.published() != index),
            )
            .await;
        }
    }
}

fn changes(context: &LinkContext) -> Vec<Change> {
    let (metadata, level) = (context.broker.metadata(), context.broker.level());
    let state = metadata.state();
    let link = state.links().get(context.id);
    let link = link.filter(|_| metadata.is_controller() && level >= ClusterLevel::WHOLE_COPIES);
    let topics = link.into_iter().flat_map(|link| state.linked_topics(link));
    let changes = topics.filter_map(|topic| {
        let mut all = Limit::followed(&metadata.topic_settings(topic));
        let limits = SentLimits::from_iter(all.iter().map(|it| (it.key.to_owned(), it.local)));
        let sent = state.links().sent_limits(context.id, topic.id);
        all.retain(|it| {
            sent.is_some_and(|sent| sent.get(it.key).is_none_or(|old| it.local > *old))
        });
        (sent != Some(&limits)).then(|| Change {
            id: topic.id,
            name: Arc::clone(&topic.name),
            limits,
            raised: all,
        })
    });
    changes.collect()
}

async fn raise(context: &LinkContext, remote: &Remote, change: &Change) -> Result<(), RaiseError> {
    if change.raised.is_empty() {
        return Ok(());
    }
    let view = remote.refresh(Some(&[]), false).await?;
    let LinkDirection::Push { prefix, .. } = &view.link.definition.direction else {
        unreachable!("the direction of a link never changes")
    };
    let name = StrBytes::from_string(format!("{prefix}{}", change.name));
    let connection = view.client.any_connection().await?;
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(name.clone())
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let described = connection
        .call(&request, 1..=4)
        .await?
        .results
        .pop()
        .unwrap_or_default();
    match ResponseError::try_from_code(described.error_code) {
        None => {}
        // It gets the limits when it is created.
        Some(ResponseError::UnknownTopicOrPartition) => return Ok(()),
        Some(error) => return Err(RaiseError::Unread(describe(error, None))),
    }
    let shown = described.configs.iter();
    let shown = BTreeMap::from_iter(shown.map(|it| (it.name.as_str(), it.value.as_deref())));
    let needed = change.raised.iter();
    let needed = Vec::from_iter(
        needed
            .filter(|it| it.exceeds(shown.get(it.key).copied().flatten()))
            .copied(),
    );
    if needed.is_empty() {
        return Ok(());
    }
    let configs = needed.iter().map(|limit| {
        AlterableConfig::default()
            .with_name(StrBytes::from_static_str(limit.key))
            .with_value(Some(StrBytes::from_string(limit.value())))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(name.clone())
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let altered = connection
        .call(&request, 0..=1)
        .await?
        .responses
        .pop()
        .unwrap_or_default();
    if let Some(error) = ResponseError::try_from_code(altered.error_code) {
        let why = describe(error, altered.error_message.as_deref());
        return Err(if error.is_retriable() {
            RaiseError::Unread(why)
        } else {
            RaiseError::Rejected(why)
        });
    }
    context.runtime().mark("link.push-limits-raised");
    info!(
        context.runtime(),
        "link {}: set {} on {name} in the other cluster",
        context.name,
        listed(&needed)
    );
    Ok(())
}

fn problem_of(change: &Change, error: &RaiseError) -> LinkProblem {
    LinkProblem {
        needs_operator: matches!(error, RaiseError::Rejected(_)),
        ..LinkProblem::passing(format!(
            "the other cluster may delete or reject records that this topic keeps, because {error}. Set {} \
             there, or grant the link's user DESCRIBE_CONFIGS and ALTER_CONFIGS on the topic",
            listed(&change.raised)
        ))
    }
}

fn listed(limits: &[Limit]) -> String {
    Vec::from_iter(limits.iter().map(|it| format!("{}={}", it.key, it.value()))).join(", ")
}
