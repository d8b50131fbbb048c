//! The log topics of the MQTT front end, and their creation.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{self, message_topics};
use highwater_metadata::mapping::TopicHistory;
use highwater_metadata::state::{NewTopic, QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC};
use highwater_runtime::interval;
use highwater_runtime::task::{Semaphore, timeout};
use highwater_types::{Offset, TopicIdPartition};

use super::routes::partitions_of;
use crate::filter::topic_filter;

pub use highwater_metadata::mapping::MESSAGES_TOPIC;

/// How long a client waits for the topics.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A subscription with more filters needs every topic, because comparing them would take too long.
const COMPARED_FILTERS_MAX: usize = 256;

/// The partitions that can hold messages, sorted, each with the history of its topic.
pub(crate) fn mapped_partitions(broker: &Broker) -> Vec<(TopicIdPartition, Arc<TopicHistory>)> {
    let (state, mut all) = (broker.metadata().state(), Vec::new());
    for (topic, history) in state.mapped_topics() {
        let partitions = partitions_of(broker, &state, &topic.name).into_iter();
        all.extend(partitions.flatten().map(|it| (it, Arc::clone(&history))));
    }
    all
}

/// Whether a topic with this `history` may hold a message for a subscription to one of `filters`.
pub(crate) fn may_match(history: &TopicHistory, filters: &[&str]) -> bool {
    let may_match = |filter: &&str| history.may_match(topic_filter(filter));
    filters.len() > COMPARED_FILTERS_MAX || filters.iter().any(may_match)
}

/// The partition that stores the retained messages, if its topic exists.
pub(crate) fn retained_partition(broker: &Broker) -> Option<TopicIdPartition> {
    Some(TopicIdPartition::new(
        broker.catalog().named(RETAINED_TOPIC)?.id,
        0,
    ))
}

/// The partition that stores the unread messages beyond retention, if its topic exists.
pub(crate) fn queued_partition(broker: &Broker) -> Option<TopicIdPartition> {
    let state = broker.metadata().state();
    Some(TopicIdPartition::new(state.topic(QUEUED_TOPIC)?.id, 0))
}

/// Whether no topic can hold a publish, and the local replicas of the internal topics are empty.
pub(crate) fn are_unused(broker: &Broker) -> bool {
    let catalog = broker.catalog();
    let internal = [RETAINED_TOPIC, SESSIONS_TOPIC].map(|name| catalog.named(name));
    let mut replicas = internal
        .iter()
        .flatten()
        .flat_map(|it| it.online_partitions());
    replicas.all(|it| it.offsets().end == Offset::ZERO)
        && queued_partition(broker).is_none()
        && !mapped_partitions(broker)
            .iter()
            .any(|(_, history)| history.is_target())
}

/// Whether this broker serves both topics.
pub(crate) fn exist(broker: &Broker) -> bool {
    let catalog = broker.catalog();
    catalog.named(MESSAGES_TOPIC).is_some() && catalog.named(RETAINED_TOPIC).is_some()
}

/// Creates the topics that are missing, one caller of `turn` at a time. Returns whether both exist.
pub(crate) async fn ensure(broker: &Arc<Broker>, turn: &Semaphore) -> bool {
    create_until(broker, turn, MESSAGES_TOPIC, || exist(broker)).await
}

/// Like [`ensure`], for the mapped topic `name`. Returns whether a publish to it is worth a retry.
pub(crate) async fn ensure_target(broker: &Arc<Broker>, turn: &Semaphore, name: &str) -> bool {
    let is_ready = || {
        let state = broker.metadata().state();
        let partitions = partitions_of(broker, &state, name);
        let is_writable = !partitions.is_empty() && partitions.iter().all(Option::is_some);
        is_writable && !state.routing().is_moving_to(name) || !state.mapping().rules().uses(name)
    };
    create_until(broker, turn, name, is_ready).await
}

async fn create_until(
    broker: &Arc<Broker>,
    turn: &Semaphore,
    name: &str,
    is_done: impl Fn() -> bool,
) -> bool {
    if is_done() {
        return true;
    }
    let created = Box::pin(async {
        while !is_done() {
            let permit = turn.acquire().await;
            if !is_done() {
                create(broker, name).await;
            }
            // A topic that cannot be created must not delay the others.
            drop(permit);
            if !is_done() {
                let is_created =
                    broker.catalog().named(name).is_some() && retained_partition(broker).is_some();
                let backoff = if is_created {
                    interval::RETRY
                } else {
                    10 * interval::RETRY
                };
                broker.runtime().sleep(backoff).await;
            }
        }
    });
    timeout(broker.runtime(), CREATE_TIMEOUT, created)
        .await
        .is_some()
}

/// Makes one attempt to create the mapped topic `name` and `__mqtt_retained`, if one is missing.
pub(crate) async fn create(broker: &Arc<Broker>, name: &str) {
    if broker.catalog().named(name).is_some() && retained_partition(broker).is_some() {
        return;
    }
    message_topics::await_rules(broker).await;
    let topics = [
        message_topics::new_topic(broker, name),
        new_retained_topic(broker),
    ];
    access::create_topics(broker, &topics).await;
}

/// The retained messages outlive their source records, so their topic is at least as durable.
pub(crate) fn new_retained_topic(broker: &Broker) -> NewTopic {
    let metadata = broker.metadata().state();
    let sources = metadata.mapped_topics().into_iter();
    let sources = sources.filter(|(_, history)| history.is_target());
    let replicas = sources.map(|(topic, _)| topic.partitions[0].replicas.len());
    let replicas = replicas.fold(
        broker.settings().default_replication_factor as usize,
        usize::max,
    );
    let delete_retention_ms = broker.settings().mqtt_delete_retention_ms.to_string();
    NewTopic {
        replication: replicas.min(metadata.brokers().count().max(1)) as i16,
        configs: vec![
            set("durability", "fsync"),
            // A pass needs room for one segment, and a daily one frees the messages that have expired.
            set("segment.bytes", "16777216"),
            set("max.compaction.lag.ms", "86400000"),
            set("delete.retention.ms", &delete_retention_ms),
        ],
        ..NewTopic::named(RETAINED_TOPIC)
    }
}

/// The queued messages outlive their source records like the retained ones.
pub(crate) fn new_queued_topic(broker: &Broker) -> NewTopic {
    NewTopic {
        name: QUEUED_TOPIC.to_owned(),
        ..new_retained_topic(broker)
    }
}

fn set(key: &str, value: &str) -> (String, Option<String>) {
    (key.to_owned(), Some(value.to_owned()))
}
