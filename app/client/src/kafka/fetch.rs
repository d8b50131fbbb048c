//! ListOffsets and Fetch requests.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use highwater_protocol_kafka::batch::{self, Aborted, Fetched};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Cluster, ClusterLookup, RETRY_PAUSE, Right, Topic, TopicLookup};

pub(super) const LIST_OFFSETS_MAX: i16 = 8;
/// This version identifies topics by id, so a fetch never continues in a re-created topic.
const FETCH_MAX: i16 = 13;

/// How long to retry transient errors, such as those during a leader election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// An offset to look up with ListOffsets. Kafka: OffsetSpec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Start,
    /// The first offset on the leader's disk. Earlier records of a tiered topic are in the object store.
    LocalStart,
    /// The offset after the last readable record.
    End,
    /// The last stable offset: the start of the oldest open transaction, or the end offset.
    LastStable,
    /// The first record with at least this timestamp, in milliseconds since 1970.
    AtTime(i64),
}

/// A consumer's `isolation.level`, with its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Read up to the high watermark, including open and aborted transactions.
    ReadUncommitted = 0,
    /// Read up to the last stable offset, and skip aborted transactions.
    ReadCommitted = 1,
}

/// Limits of one fetch, as in Kafka's consumer settings.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// Which records are visible.
    pub isolation: Isolation,
    /// How long the broker may wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The broker responds immediately when it has this many bytes.
    pub min_bytes: i32,
    /// Maximum bytes over all partitions.
    pub max_bytes: i32,
    /// Maximum bytes per partition.
    pub partition_max_bytes: i32,
}

impl Client {
    /// Resolves `spec` in each of `partitions`. A timestamp after the last record resolves to the
    /// end offset.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn offsets(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        partitions: &[i32],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        // Fail early: retrying does not help if the partition does not exist.
        for index in partitions {
            topic.partition(*index)?;
        }
        let began = Instant::now();
        let mut found = self.offsets_once(cluster, topic, partitions, spec);
        while let Err(error) = &found
            && (error.is_retriable() || error.is_unreachable())
            && began.elapsed() < RETRY_TIMEOUT
        {
            // The leader may have changed.
            thread::sleep(RETRY_PAUSE);
            let (cluster, topic) = self.topic(&topic.name, false)?;
            found = self.offsets_once(&cluster, &topic, partitions, spec);
        }
        found
    }

    /// Like [`Client::offsets`] for all partitions, but omits those without a reachable leader.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn known_offsets(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let partitions = topic.partitions.iter();
        let all: Vec<i32> = partitions.map(|partition| partition.index).collect();
        match self.offsets_once(cluster, topic, &all, spec) {
            Err(error) if error.is_retriable() || error.is_unreachable() => {}
            found => return found,
        }
        let mut known = BTreeMap::new();
        let mut away = BTreeSet::new();
        for partition in &topic.partitions {
            if away.contains(&partition.leader) {
                continue;
            }
            match self.offsets_once(cluster, topic, &[partition.index], spec) {
                Ok(found) => known.extend(found),
                // Skip this leader's other partitions too.
                Err(
                    ClientError::Connect { .. }
                    | ClientError::LeaderUnreachable { .. }
                    | ClientError::TimedOut { .. }
                    | ClientError::Broken { .. },
                ) => {
                    away.insert(partition.leader);
                }
                Err(error) if error.is_retriable() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(known)
    }

    /// Resolves `spec` in those of `partitions` whose leader returns an offset, with one request for each
    /// leader.
    pub fn offsets_of_topics(
        &mut self,
        cluster: &Cluster,
        partitions: &BTreeSet<(&str, i32)>,
        spec: OffsetSpec,
    ) -> BTreeMap<(String, i32), i64> {
        let mut offsets = BTreeMap::new();
        for (addr, led) in cluster.by_leader(partitions) {
            let response = self.call_at(addr, &list_offsets_request(led, spec), LIST_OFFSETS_MAX);
            for topic in response.unwrap_or_default().topics {
                for found in topic.partitions.iter().filter(|one| one.error_code == 0) {
                    let key = (topic.name.to_string(), found.partition_index);
                    offsets.insert(key, found.offset);
                }
            }
        }
        offsets
    }

    /// Like [`Client::offsets`], without retries.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn offsets_once(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        partitions: &[i32],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<i32, i64>, ClientError> {
        let mut offsets = BTreeMap::new();
        for (leader, partitions) in by_leader(cluster, topic, partitions)? {
            let request = list_offsets_request([(topic.name.as_str(), partitions.clone())], spec);
            let response = self.call_at(&leader, &request, LIST_OFFSETS_MAX);
            let response =
                response.map_err(|error| cluster.at_leader(topic, partitions[0], error))?;
            for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let index = found.partition_index;
                let what = format!("look up an offset in {}-{index}", topic.name);
                self.check(
                    Right::Topic("describe", &topic.name),
                    what,
                    found.error_code,
                    None,
                )?;
                offsets.insert(index, found.offset);
            }
        }
        let late: Vec<i32> = offsets
            .iter()
            .filter(|(_, at)| **at < 0)
            .map(|(i, _)| *i)
            .collect();
        if matches!(spec, OffsetSpec::AtTime(_)) && !late.is_empty() {
            offsets.extend(self.offsets_once(cluster, topic, &late, OffsetSpec::End)?);
        }
        Ok(offsets)
    }

    /// Fetches records of `topic` starting at `positions`, waiting up to `wait_ms` for the first
    /// one.
    ///
    /// # Errors
    /// See [`ClientError`]. Per-partition errors are returned in the results.
    pub fn fetch(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        positions: &BTreeMap<i32, i64>,
        isolation: Isolation,
        wait_ms: i32,
    ) -> Result<Vec<Fetched>, ClientError> {
        let mut fetched = Vec::new();
        for (leader, found) in self.fetch_raw(cluster, topic, positions, isolation, wait_ms)? {
            let records = found.records.unwrap_or_default();
            let batches = batch::read(&records).map_err(|error| ClientError::Corrupt {
                addr: leader,
                why: format!("{}-{}: {error}", topic.name, found.partition_index),
            })?;
            let aborted = found.aborted_transactions.iter().flatten();
            let aborted = aborted.map(|one| Aborted {
                producer_id: *one.producer_id,
                first_offset: one.first_offset,
            });
            if let Some(offset) = positions.get(&found.partition_index) {
                let empty = Fetched::new(found.partition_index, found.error_code, *offset);
                fetched.push(empty.with_batches(batches, aborted.collect()));
            }
        }
        Ok(fetched)
    }

    /// Converts the error code of a fetched partition into a result.
    ///
    /// # Errors
    /// [`ClientError::Rejected`] unless `code` is 0.
    pub fn check_fetch(&self, topic: &str, partition: i32, code: i16) -> Result<(), ClientError> {
        let what = format!("fetch {topic}-{partition}");
        self.check(Right::Topic("read", topic), what, code, None)
    }

    /// Like [`Client::fetch`], but returns each partition undecoded, with its leader's address.
    ///
    /// # Errors
    /// As [`Client::fetch`].
    pub fn fetch_raw(
        &mut self,
        cluster: &Cluster,
        topic: &Topic,
        positions: &BTreeMap<i32, i64>,
        isolation: Isolation,
        wait_ms: i32,
    ) -> Result<Vec<(String, PartitionData)>, ClientError> {
        let partitions: Vec<i32> = positions.keys().copied().collect();
        let mut fetched = Vec::new();
        let leaders = by_leader(cluster, topic, &partitions)?;
        // The leaders are queried sequentially, so the wait is divided among them.
        let limits = FetchLimits {
            isolation,
            max_wait_ms: wait_ms / i32::try_from(leaders.len().max(1)).unwrap_or(1),
            min_bytes: 1,
            max_bytes: 32 << 20,
            partition_max_bytes: 4 << 20,
        };
        for (leader, partitions) in leaders {
            let positions = partitions.iter().map(|index| (*index, positions[index]));
            let request = fetch_request(topic, positions, limits);
            let response = self.call_at(&leader, &request, FETCH_MAX);
            let response =
                response.map_err(|error| cluster.at_leader(topic, partitions[0], error))?;
            self.throttle(&leader, response.throttle_time_ms);
            ClientError::check(format!("fetch {:?}", topic.name), response.error_code, None)?;
            let found = response.responses.into_iter().flat_map(|it| it.partitions);
            fetched.extend(found.map(|found| (leader.clone(), found)));
        }
        Ok(fetched)
    }
}

fn list_offsets_request<'a>(
    topics: impl IntoIterator<Item = (&'a str, Vec<i32>)>,
    spec: OffsetSpec,
) -> ListOffsetsRequest {
    let (timestamp, isolation) = match spec {
        OffsetSpec::Start => (-2, Isolation::ReadUncommitted),
        OffsetSpec::LocalStart => (-4, Isolation::ReadUncommitted),
        OffsetSpec::End => (-1, Isolation::ReadUncommitted),
        OffsetSpec::LastStable => (-1, Isolation::ReadCommitted),
        OffsetSpec::AtTime(ms) => (ms, Isolation::ReadUncommitted),
    };
    let partition = |index| {
        ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_timestamp(timestamp)
    };
    let topic = |(name, indexes): (&str, Vec<i32>)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(name.to_owned())))
            .with_partitions(indexes.into_iter().map(partition).collect())
    };
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(isolation as i8)
        .with_topics(topics.into_iter().map(topic).collect())
}

/// A Fetch request without a session. `positions` are partitions with their fetch offsets.
pub fn fetch_request(
    topic: &Topic,
    positions: impl Iterator<Item = (i32, i64)>,
    limits: FetchLimits,
) -> FetchRequest {
    let wanted = |(partition, offset)| {
        FetchPartition::default()
            .with_partition(partition)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(offset)
            .with_last_fetched_epoch(-1)
            .with_log_start_offset(-1)
            .with_partition_max_bytes(limits.partition_max_bytes)
    };
    let requested = FetchTopic::default()
        .with_topic(TopicName(StrBytes::from_string(topic.name.clone())))
        .with_topic_id(topic.id)
        .with_partitions(positions.map(wanted).collect());
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_isolation_level(limits.isolation as i8)
        .with_max_wait_ms(limits.max_wait_ms)
        .with_min_bytes(limits.min_bytes)
        .with_max_bytes(limits.max_bytes)
        .with_session_epoch(-1)
        .with_topics(vec![requested])
}

/// Groups `partitions` by the address of their leader.
pub(super) fn by_leader(
    cluster: &Cluster,
    topic: &Topic,
    partitions: &[i32],
) -> Result<BTreeMap<String, Vec<i32>>, ClientError> {
    let mut leaders: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for wanted in partitions {
        let partition = topic.partition(*wanted)?;
        let leader = cluster.leader(&topic.name, partition)?.to_owned();
        leaders.entry(leader).or_default().push(*wanted);
    }
    Ok(leaders)
}
