//! The Metadata request: brokers, topics, partitions and their leaders.

use std::collections::{BTreeMap, BTreeSet};

use highwater_kafka_client::{Cluster, Partition, Topic, metadata_request};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use uuid::Uuid;

use super::{Client, ClientError, Right};

pub(super) use highwater_kafka_client::METADATA_MAX;

/// The explanation for a topic name with a slash, which Kafka never allows.
const MQTT_NAME_HINT: &str = "this is not a valid Kafka topic name. MQTT messages are in the topic \
                              mqtt.messages, with their MQTT topic as the key";

impl Client {
    /// Fetches the metadata of all topics.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn cluster(&mut self) -> Result<Cluster, ClientError> {
        let request = MetadataRequest::default().with_topics(None);
        let response = self.call(&request, METADATA_MAX)?;
        let cluster = Cluster::read(&response);
        self.discovered = cluster.brokers.values().cloned().collect();
        Ok(cluster)
    }

    /// Fetches the metadata of the topic `name`. With `create`, the broker auto-creates a missing
    /// topic if it is configured to.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if the topic does not exist. Others: see [`ClientError`].
    pub fn topic(&mut self, name: &str, create: bool) -> Result<(Cluster, Topic), ClientError> {
        let response = self.call(&topic_request(name, create), METADATA_MAX)?;
        self.read_topic(&response, name)
    }

    /// Reads the response to [`topic_request`].
    pub(super) fn read_topic(
        &mut self,
        response: &MetadataResponse,
        name: &str,
    ) -> Result<(Cluster, Topic), ClientError> {
        let cluster = Cluster::read(response);
        let topic = self.find_topic(&cluster, name, "describe")?.clone();
        self.discovered = cluster.brokers.values().cloned().collect();
        Ok((cluster, topic))
    }

    /// Fetches the metadata of the topics `names`, for [`Client::find_topic`].
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn topics(&mut self, names: &[String]) -> Result<Cluster, ClientError> {
        let response = self.call(&metadata_request(Some(names), false), METADATA_MAX)?;
        Ok(Cluster::read(&response))
    }

    /// Returns the topic `name` of `cluster`, for a command that goes on to perform `operation`.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] if the topic does not exist, or its metadata is an error.
    pub fn find_topic<'a>(
        &self,
        cluster: &'a Cluster,
        name: &str,
        operation: &'static str,
    ) -> Result<&'a Topic, ClientError> {
        let topic = cluster.topics.get(name);
        let hint = name.contains('/').then(|| MQTT_NAME_HINT.to_owned());
        let (what, code) = (
            format!("find topic {name:?}"),
            topic.map_or(3, |found| found.error),
        );
        self.check(Right::Topic(operation, name), what, code, hint)?;
        Ok(topic.expect("a missing topic has an error code"))
    }

    /// Like [`Client::topic`], for a command that goes on to perform `operation`. A denial names
    /// that right, which implies DESCRIBE.
    ///
    /// # Errors
    /// As for [`Client::topic`].
    pub fn topic_for(
        &mut self,
        name: &str,
        operation: &'static str,
    ) -> Result<(Cluster, Topic), ClientError> {
        self.topic(name, false)
            .map_err(|error| self.needs(Right::Topic(operation, name), error))
    }
}

/// Lookups in a [`Topic`], with the errors of this client.
pub trait TopicLookup {
    /// Checks that this is still the topic that had `id`.
    ///
    /// # Errors
    /// [`ClientError::TopicRecreated`].
    fn check_id(&self, id: Uuid) -> Result<(), ClientError>;

    /// Returns the partition `index`.
    ///
    /// # Errors
    /// [`ClientError::Rejected`], whose message lists the existing partitions.
    fn partition(&self, index: i32) -> Result<&Partition, ClientError>;
}

impl TopicLookup for Topic {
    fn check_id(&self, id: Uuid) -> Result<(), ClientError> {
        if self.id == id {
            Ok(())
        } else {
            Err(ClientError::TopicRecreated(self.name.clone()))
        }
    }

    fn partition(&self, index: i32) -> Result<&Partition, ClientError> {
        let at = self.partitions.binary_search_by_key(&index, |it| it.index);
        let known = at.ok().map(|at| &self.partitions[at]);
        known.ok_or_else(|| ClientError::Rejected {
            what: format!("find partition {index} of {:?}", self.name),
            code: 3,
            message: Some(partitions_text(self)),
        })
    }
}

/// Lookups in a [`Cluster`], with the errors of this client.
pub trait ClusterLookup {
    /// Returns the address of the leader of `partition`.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] with the retriable LEADER_NOT_AVAILABLE if there is no leader.
    fn leader(&self, topic: &str, partition: &Partition) -> Result<&str, ClientError>;

    /// Groups the partitions of `topic` by the address of their leader.
    ///
    /// # Errors
    /// As [`Cluster::leader`].
    fn leaders(&self, topic: &Topic) -> Result<BTreeMap<&str, Vec<i32>>, ClientError>;

    /// Groups `partitions` by the address of their leader, and then by topic. Omits those that are
    /// unknown or have no leader.
    fn by_leader<'a>(
        &self,
        partitions: &BTreeSet<(&'a str, i32)>,
    ) -> BTreeMap<&str, BTreeMap<&'a str, Vec<i32>>>;

    /// Turns a failed connection to the leader of a partition into an error that names the
    /// partition and the broker, if the cluster has several brokers.
    fn at_leader(&self, topic: &Topic, partition: i32, error: ClientError) -> ClientError;
}

impl ClusterLookup for Cluster {
    fn leader(&self, topic: &str, partition: &Partition) -> Result<&str, ClientError> {
        self.brokers
            .get(&partition.leader)
            .map(String::as_str)
            .ok_or_else(|| ClientError::Rejected {
                what: format!("reach the leader of {topic}-{}", partition.index),
                code: 5,
                message: None,
            })
    }

    fn leaders(&self, topic: &Topic) -> Result<BTreeMap<&str, Vec<i32>>, ClientError> {
        let mut leaders: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in &topic.partitions {
            let leader = self.leader(&topic.name, partition)?;
            leaders.entry(leader).or_default().push(partition.index);
        }
        Ok(leaders)
    }

    fn by_leader<'a>(
        &self,
        partitions: &BTreeSet<(&'a str, i32)>,
    ) -> BTreeMap<&str, BTreeMap<&'a str, Vec<i32>>> {
        let mut leaders: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
        for &(name, index) in partitions {
            let topic = self.topics.get(name);
            let partition = topic.and_then(|topic| topic.partition(index).ok());
            if let Some(addr) = partition.and_then(|it| self.brokers.get(&it.leader)) {
                let led = leaders.entry(addr.as_str()).or_default();
                led.entry(name).or_default().push(index);
            }
        }
        leaders
    }

    fn at_leader(&self, topic: &Topic, partition: i32, error: ClientError) -> ClientError {
        let mut known = topic.partitions.iter();
        let known = known.find(|known| known.index == partition);
        match (error, known) {
            (ClientError::Connect { addr, why }, Some(known)) if self.brokers.len() > 1 => {
                ClientError::LeaderUnreachable {
                    partition: format!("{}-{partition}", topic.name),
                    broker: known.leader,
                    addr,
                    why,
                }
            }
            (error, _) => error,
        }
    }
}

/// See [`Client::topic`].
pub(super) fn topic_request(name: &str, create: bool) -> MetadataRequest {
    metadata_request(Some(&[name.to_owned()]), create)
}

/// Describes a topic's partition range, for the error about an unknown partition.
pub(super) fn partitions_text(topic: &Topic) -> String {
    match topic.partitions.len() {
        1 => "the topic has 1 partition, 0".to_owned(),
        count => format!("the topic has {count} partitions, 0 to {}", count - 1),
    }
}
