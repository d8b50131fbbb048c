//! The Metadata request: brokers, topics, partitions and their leaders.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;
use uuid::Uuid;

use crate::session::SessionError;

/// The highest Metadata version that the clients send.
pub const METADATA_MAX: i16 = 12;

/// The longest cluster id and topic name, and with its port the longest address, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Cluster metadata, as returned by one broker.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The cluster id, which some implementations do not report.
    pub id: Option<String>,
    /// The broker that takes admin requests; -1 if there is none.
    pub controller: i32,
    /// The brokers' addresses, by id.
    pub brokers: BTreeMap<i32, String>,
    /// The requested topics, by name.
    pub topics: BTreeMap<String, Topic>,
}

/// One topic.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// Nil if the broker has no topic ids.
    pub id: Uuid,
    /// Whether the topic is internal.
    pub internal: bool,
    /// Kafka's error code for the topic.
    pub error: i16,
    /// Sorted by index. [`crate::Client`] guarantees that the indexes are exactly `0..len`.
    pub partitions: Vec<Partition>,
}

/// One partition of a topic.
#[derive(Clone, Debug, Serialize)]
pub struct Partition {
    /// The partition index.
    #[serde(rename = "partition")]
    pub index: i32,
    /// The leader's id; -1 if there is no leader.
    pub leader: i32,
    /// The leader epoch; -1 if unknown.
    pub leader_epoch: i32,
    /// The ids of all replicas.
    pub replicas: Vec<i32>,
    /// The ids of the in-sync replicas.
    pub isr: Vec<i32>,
}

/// A request for `topics`, or for all. `creates` is `allow_auto_topic_creation`.
#[must_use]
pub fn metadata_request(topics: Option<&[String]>, creates: bool) -> MetadataRequest {
    let topic = |name: &String| {
        let name = TopicName(StrBytes::from_string(name.clone()));
        MetadataRequestTopic::default().with_name(Some(name))
    };
    MetadataRequest::default()
        .with_topics(topics.map(|names| names.iter().map(topic).collect()))
        .with_allow_auto_topic_creation(creates)
}

/// `HOST:PORT`, with an IPv6 address in brackets.
#[must_use]
pub fn broker_address(host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

impl Cluster {
    /// Reads `response` as it is.
    #[must_use]
    pub fn read(response: &MetadataResponse) -> Self {
        let brokers = response.brokers.iter();
        let topics = response.topics.iter().map(Topic::read);
        Self {
            id: response.cluster_id.as_ref().map(|id| id.to_string()),
            controller: *response.controller_id,
            brokers: brokers
                .map(|broker| (*broker.node_id, broker_address(&broker.host, broker.port)))
                .collect(),
            topics: topics.map(|topic| (topic.name.clone(), topic)).collect(),
        }
    }

    /// Omits the brokers and topics whose names are impossible. A topic with missing or repeated
    /// partitions gets LEADER_NOT_AVAILABLE and no partitions, so that the others remain usable.
    ///
    /// # Errors
    /// [`SessionError::Malformed`] if the cluster id is impossible.
    pub fn validated(mut self) -> Result<Self, SessionError> {
        let is_name = |text: &str| text.len() <= NAME_BYTES_MAX && !text.contains(char::is_control);
        if !self.id.as_deref().is_none_or(is_name) {
            return Err(SessionError::Malformed("an invalid cluster id".to_owned()));
        }
        self.brokers
            .retain(|id, address| *id >= 0 && is_name(address));
        self.topics
            .retain(|name, _| !name.is_empty() && is_name(name));
        for topic in self.topics.values_mut() {
            let mut numbered = topic.partitions.iter().zip(0..);
            if numbered.any(|(partition, index)| partition.index != index) {
                topic.partitions.clear();
                topic.error = ResponseError::LeaderNotAvailable.code();
            }
        }
        Ok(self)
    }
}

impl Topic {
    fn read(topic: &MetadataResponseTopic) -> Self {
        let mut partitions = Vec::from_iter(topic.partitions.iter().map(|partition| Partition {
            index: partition.partition_index,
            leader: partition.leader_id.0.max(-1),
            leader_epoch: partition.leader_epoch.max(-1),
            replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
            isr: partition.isr_nodes.iter().map(|id| id.0).collect(),
        }));
        partitions.sort_by_key(|partition| partition.index);
        Self {
            name: topic
                .name
                .as_ref()
                .map(|name| name.to_string())
                .unwrap_or_default(),
            id: topic.topic_id,
            internal: topic.is_internal,
            error: topic.error_code,
            partitions,
        }
    }
}
