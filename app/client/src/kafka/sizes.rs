//! The DescribeLogDirs request: the sizes of partitions.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Cluster, ClusterLookup, Right, Topic};

const DESCRIBE_LOG_DIRS_MAX: i16 = 4;

/// The sizes of the leaders' logs, in bytes.
#[derive(Default)]
pub struct Sizes {
    known: BTreeMap<String, BTreeMap<i32, u64>>,
    /// Why sizes are unknown: the first error, if there was one.
    pub problem: Option<ClientError>,
}

impl Sizes {
    /// The size of one partition, if it is known.
    #[must_use]
    pub fn of_partition(&self, topic: &Topic, index: i32) -> Option<u64> {
        self.known.get(&topic.name)?.get(&index).copied()
    }

    /// The sum over the partitions of `topic`; `None` unless all are known.
    #[must_use]
    pub fn of_topic(&self, topic: &Topic) -> Option<u64> {
        let partitions = topic.partitions.iter();
        partitions
            .map(|it| self.of_partition(topic, it.index))
            .sum()
    }
}

impl Client {
    /// Queries the sizes of the topics of `cluster`, with one request per leader. A size is unknown
    /// if the leader is unreachable or rejects the request, which needs DESCRIBE on the cluster.
    pub fn sizes(&mut self, cluster: &Cluster) -> Sizes {
        let partitions = cluster.topics.values().flat_map(|topic| {
            let indexes = topic.partitions.iter().map(|partition| partition.index);
            indexes.map(|index| (topic.name.as_str(), index))
        });
        let mut sizes = Sizes::default();
        for topic in cluster.topics.values() {
            let mut partitions = topic.partitions.iter();
            let leaderless = partitions.find_map(|it| cluster.leader(&topic.name, it).err());
            sizes.problem = sizes.problem.or(leaderless);
        }
        for (addr, led) in cluster.by_leader(&partitions.collect::<BTreeSet<_>>()) {
            let topic = |(name, partitions): (&str, Vec<i32>)| {
                DescribableLogDirTopic::default()
                    .with_topic(TopicName(StrBytes::from_string(name.to_owned())))
                    .with_partitions(partitions)
            };
            let topics = led.into_iter().map(topic).collect();
            let request = DescribeLogDirsRequest::default().with_topics(Some(topics));
            let response = self.call_at(addr, &request, DESCRIBE_LOG_DIRS_MAX);
            let response = response.and_then(|response| {
                let (right, what) = (Right::Cluster("describe"), "read the sizes".to_owned());
                self.check(right, what, response.error_code, None)?;
                Ok(response)
            });
            let response = match response {
                Ok(response) => response,
                Err(error) => {
                    sizes.problem.get_or_insert(error);
                    continue;
                }
            };
            for topic in response.results.into_iter().flat_map(|dir| dir.topics) {
                let known = sizes.known.entry(topic.name.to_string()).or_default();
                // A future replica is a partial copy in another directory (KIP-113).
                for partition in topic.partitions.iter().filter(|it| !it.is_future_key) {
                    if let Ok(size) = u64::try_from(partition.partition_size) {
                        known.insert(partition.partition_index, size);
                    }
                }
            }
        }
        sizes
    }
}
