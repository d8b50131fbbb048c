//! The log topics of the MQTT front end, which are created at the first CONNECT.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, access};
use highwater_metadata::state::{NewTopic, RETAINED_TOPIC};
use highwater_partition::PartitionKey;
use highwater_protocol_peer::{PeerRejection, Reply};
use highwater_record::partition_for_key;
use highwater_runtime::Runtime;
use highwater_runtime::task::timeout;

use crate::semaphore::Semaphore;

/// The catch-all topic. The key of each record is its MQTT topic name.
pub const MESSAGES_TOPIC: &str = "mqtt.messages";

/// The pause before an operation on a partition or the controller is retried.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// How long a client waits for the topics.
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The partitions of [`MESSAGES_TOPIC`]; none if it does not exist.
pub(crate) fn message_partitions<R: Runtime>(broker: &Broker<R>) -> Vec<PartitionKey> {
    let catalog = broker.catalog();
    let topic = catalog.named(MESSAGES_TOPIC).into_iter();
    let keys = topic.flat_map(|topic| (0..topic.partitions.len() as u32).map(|at| (topic.id, at)));
    keys.collect()
}

/// The index in `partitions`, from [`message_partitions`], of the partition that stores the
/// messages of the topic name `name`; `None` if its log topic does not exist.
#[inline]
pub(crate) fn route(partitions: &[PartitionKey], name: &str) -> Option<usize> {
    match partitions.len() {
        0 => None,
        1 => Some(0),
        count => Some(partition_for_key(name.as_bytes(), count) as usize),
    }
}

/// The partition that stores the retained messages, if its topic exists.
pub(crate) fn retained_partition<R: Runtime>(broker: &Broker<R>) -> Option<PartitionKey> {
    Some((broker.catalog().named(RETAINED_TOPIC)?.id, 0))
}

/// Whether this broker serves both topics.
pub(crate) fn exist<R: Runtime>(broker: &Broker<R>) -> bool {
    let catalog = broker.catalog();
    catalog.named(MESSAGES_TOPIC).is_some() && catalog.named(RETAINED_TOPIC).is_some()
}

/// Creates the topics that are missing, one caller of `turn` at a time. Returns whether both exist.
pub(crate) async fn ensure<R: Runtime>(broker: &Arc<Broker<R>>, turn: &Semaphore) -> bool {
    if exist(broker) {
        return true;
    }
    let created = Box::pin(async {
        let _permit = turn.acquire().await;
        while !exist(broker) {
            create(broker).await;
            if !exist(broker) {
                broker.runtime().sleep(10 * RETRY_BACKOFF).await;
            }
        }
    });
    timeout(broker.runtime(), CREATE_TIMEOUT, created)
        .await
        .is_some()
}

/// Makes one attempt to create the topics that are missing.
pub(crate) async fn create<R: Runtime>(broker: &Arc<Broker<R>>) {
    let topics = [NewTopic::named(MESSAGES_TOPIC), new_retained_topic(broker)];
    access::create_topics(broker, &topics).await;
}

/// The response that tells another broker to retry its call.
pub(crate) fn unavailable(why: impl ToString) -> Reply {
    Reply::Rejected(PeerRejection::Unavailable(why.to_string()))
}

/// The retained messages outlive their source records, so their topic is at least as durable.
pub(crate) fn new_retained_topic<R: Runtime>(broker: &Broker<R>) -> NewTopic {
    let metadata = broker.metadata().state();
    let source = metadata.topic(MESSAGES_TOPIC);
    let replicas = source.map_or(0, |topic| topic.partitions[0].replicas.len());
    let replicas = replicas.max(broker.settings().default_replication_factor as usize);
    let set = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    NewTopic {
        replication: replicas.min(metadata.brokers().count().max(1)) as i16,
        configs: vec![set("durability", "fsync"), set("segment.bytes", "67108864")],
        ..NewTopic::named(RETAINED_TOPIC)
    }
}
