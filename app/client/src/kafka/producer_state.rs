//! Requests to partition leaders about open transactions: DescribeProducers and WriteTxnMarkers.
//!
//! Source: KIP-664.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    DescribeProducersRequest, ProducerId, TopicName, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, ClusterLookup, Right, TopicLookup};

const DESCRIBE_PRODUCERS_MAX: i16 = 0;
const WRITE_TXN_MARKERS_MAX: i16 = 1;

/// A transaction that has records in a partition and no marker there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The topic and the partition index.
    pub partition: (String, i32),
    /// The offset of the transaction's first record in the partition.
    pub start_offset: i64,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The coordinator epoch of the producer's last marker in the partition; -1 if there is none.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last batch, in milliseconds since 1970.
    pub last_timestamp: i64,
}

impl Client {
    /// Returns the open transactions in `partitions`, sorted by partition and start offset.
    /// Partitions that do not exist are skipped.
    ///
    /// # Errors
    /// See [`ClientError`]. Fails if one of the partitions has no reachable leader.
    pub fn open_transactions(
        &mut self,
        partitions: &BTreeSet<(String, i32)>,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        self.retry(|client| {
            let cluster = client.cluster()?;
            let mut leaders: BTreeMap<&str, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
            for (name, index) in partitions {
                let topic = cluster.topics.get(name);
                if let Some(partition) = topic.and_then(|topic| topic.partition(*index).ok()) {
                    let topics = leaders.entry(cluster.leader(name, partition)?).or_default();
                    topics.entry(name).or_default().push(*index);
                }
            }
            let mut open = Vec::new();
            for (leader, topics) in leaders {
                let (name, indexes) = topics.first_key_value().expect("inserted above");
                let at_leader =
                    |error| cluster.at_leader(&cluster.topics[*name], indexes[0], error);
                open.extend(client.open_at(leader, &topics).map_err(at_leader)?);
            }
            open.sort_by_key(|one| (one.partition.clone(), one.start_offset));
            Ok(open)
        })
    }

    /// Writes an abort marker for `open` to its partition, bypassing the coordinator.
    ///
    /// # Errors
    /// See [`ClientError`]. The marker may be written despite an error. The request is not retried,
    /// because a second marker could abort the producer's next transaction.
    pub fn write_abort_marker(&mut self, open: &OpenTransaction) -> Result<(), ClientError> {
        let (name, index) = &open.partition;
        let (cluster, topic) = self.topic(name, false)?;
        let leader = cluster.leader(name, topic.partition(*index)?)?;
        let target = WritableTxnMarkerTopic::default()
            .with_name(topic_name(name))
            .with_partition_indexes(vec![*index]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(open.producer_id))
            .with_producer_epoch(open.producer_epoch)
            .with_transaction_result(false)
            // The lowest epoch that the leader accepts, so that no coordinator is fenced.
            .with_coordinator_epoch(open.coordinator_epoch.max(0))
            .with_topics(vec![target]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        let response = self.call_at(leader, &request, WRITE_TXN_MARKERS_MAX);
        let response = response.map_err(|error| cluster.at_leader(&topic, *index, error))?;
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        for result in topics.flat_map(|topic| &topic.partitions) {
            let what = format!("write an abort marker to {name}-{index}");
            self.check(Right::Cluster("alter"), what, result.error_code, None)?;
        }
        Ok(())
    }

    fn open_at(
        &mut self,
        leader: &str,
        topics: &BTreeMap<&str, Vec<i32>>,
    ) -> Result<Vec<OpenTransaction>, ClientError> {
        let topics = topics.iter().map(|(name, indexes)| {
            TopicRequest::default()
                .with_name(topic_name(name))
                .with_partition_indexes(indexes.clone())
        });
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let response = self.call_at(leader, &request, DESCRIBE_PRODUCERS_MAX)?;
        let mut open = Vec::new();
        for topic in response.topics {
            for found in topic.partitions {
                let (name, index) = (topic.name.as_str(), found.partition_index);
                let what = format!("describe the producers of {name}-{index}");
                let message = found.error_message.map(|text| text.to_string());
                self.check(Right::Topic("read", name), what, found.error_code, message)?;
                for producer in &found.active_producers {
                    if producer.current_txn_start_offset >= 0 {
                        open.push(read(leader, (name.to_owned(), index), producer)?);
                    }
                }
            }
        }
        Ok(open)
    }
}

fn read(
    leader: &str,
    partition: (String, i32),
    producer: &ProducerState,
) -> Result<OpenTransaction, ClientError> {
    let epoch = producer.producer_epoch;
    Ok(OpenTransaction {
        partition,
        start_offset: producer.current_txn_start_offset,
        producer_id: *producer.producer_id,
        producer_epoch: i16::try_from(epoch).map_err(|_| ClientError::Malformed {
            addr: leader.to_owned(),
            why: format!("producer epoch {epoch}"),
        })?,
        coordinator_epoch: producer.coordinator_epoch,
        last_timestamp: producer.last_timestamp,
    })
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
