//! A minimal Kafka producer. With acks=all it is idempotent: retries create no duplicates.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_protocol_admin::{CheckRecords, RecordCheck};
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::admin::own;
use super::{
    Client, ClientError, Cluster, ClusterLookup, NewTopic, Right, TIMEOUT, Topic, TopicLookup,
};

/// Later versions identify topics by id.
pub(super) const PRODUCE_MAX: i16 = 12;
const INIT_PRODUCER_ID_MAX: i16 = 4;

/// The error code that InitProducerId returns while there is no controller.
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const NO_CONTROLLER: &str = "the cluster has no controller, which requires a majority of the nodes \
    to be up; see `highwater cluster status`";

/// The error code for a replication factor larger than the number of brokers.
const INVALID_REPLICATION_FACTOR: i16 = 38;
const POLICY_VIOLATION: i16 = 44;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a batch is retried before the user is warned.
const QUIET_MAX: Duration = Duration::from_secs(2);

/// The response timeout and the Produce `timeout_ms`. A hung leader is replaced well within this
/// time, and its successor deduplicates the retried batch.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const ACK_LIMIT_MS: i32 = 8_000;

/// The producer's `acks` setting, with its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// acks=0: do not wait.
    None = 0,
    /// acks=1: wait for the leader.
    Leader = 1,
    /// acks=all: wait for all in-sync replicas.
    All = -1,
}

/// The location of a produced batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The first record's offset; `None` with acks=0.
    pub base_offset: Option<i64>,
}

/// A batch that was not acknowledged.
#[derive(Debug)]
pub struct Unacknowledged {
    /// The reason.
    pub error: ClientError,
    /// Whether the batch may have been appended anyway.
    pub is_outcome_unknown: bool,
}

/// The responses of one leader, by partition.
type Responses = BTreeMap<i32, PartitionProduceResponse>;

/// A batch until its last attempt.
struct Pending {
    wire: Bytes,
    base_sequence: i32,
    /// The error of an earlier attempt that may have appended the batch.
    unconfirmed: Option<ClientError>,
}

/// Sends batches to one topic. A partition has one in flight at a time.
pub struct Producer {
    client: Client,
    cluster: Cluster,
    topic: Topic,
    acks: Acks,
    codec: Codec,
    /// The producer id and epoch, which the broker uses to deduplicate batches. Set only with
    /// acks=all.
    identity: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    /// How long a batch is retried. Kafka: `delivery.timeout.ms`.
    retry_limit: Duration,
    /// Whether the user has been warned about retries.
    warned: bool,
}

impl Producer {
    /// Creates a producer for the topic `name`, which the broker may auto-create. Batches are
    /// retried for `retry_limit` while the broker is unavailable.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn new(
        mut client: Client,
        name: &str,
        acks: Acks,
        codec: Codec,
        retry_limit: Duration,
    ) -> Result<Self, ClientError> {
        let deadline = Instant::now() + TIMEOUT;
        let (cluster, topic) = loop {
            // A topic auto-created by this request briefly has no leader.
            match client.topic(name, true) {
                Ok(found) => break found,
                Err(error) if error.is_retriable() && Instant::now() < deadline => {
                    if matches!(error, ClientError::Rejected { .. }) {
                        check_replicas(&mut client, name)?;
                    }
                    thread::sleep(RETRY_PAUSE);
                }
                Err(error) if error.is_denied() => {
                    // Only a client that may describe a topic is told that it does not exist.
                    let is_missing = client
                        .topic(name, false)
                        .is_err_and(|it| it.is_unknown_topic());
                    let operation = if is_missing { "create" } else { "write" };
                    let mut error = client.needs(Right::Topic(operation, name), error);
                    if let ClientError::Rejected {
                        message: Some(message),
                        ..
                    } = &mut error
                    {
                        message.push_str(". Producing to a new topic needs both create and write");
                    }
                    return Err(error);
                }
                Err(error) => return Err(error),
            }
        };
        let mut identity = None;
        if acks == Acks::All {
            let request = InitProducerIdRequest::default()
                .with_transactional_id(None)
                .with_producer_id(kafka_protocol::messages::ProducerId(-1))
                .with_producer_epoch(-1);
            let deadline = Instant::now() + QUIET_MAX;
            let mut response = client.call(&request, INIT_PRODUCER_ID_MAX)?;
            // A Kafka broker returns this error until it has fetched its first block of ids.
            while response.error_code == COORDINATOR_LOAD_IN_PROGRESS && Instant::now() < deadline {
                thread::sleep(RETRY_PAUSE);
                response = client.call(&request, INIT_PRODUCER_ID_MAX)?;
            }
            let why = (response.error_code == COORDINATOR_LOAD_IN_PROGRESS)
                .then(|| NO_CONTROLLER.to_owned());
            client.check(
                Right::Topic("write", name),
                "get a producer id",
                response.error_code,
                why,
            )?;
            identity = Some((*response.producer_id, response.producer_epoch));
        }
        Ok(Self {
            client,
            cluster,
            topic,
            acks,
            codec,
            identity,
            sequences: BTreeMap::new(),
            retry_limit,
            warned: false,
        })
    }

    /// How many partitions the topic has.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topic.partitions.len()
    }

    /// Asks the leader of `partition` whether MQTT subscribers would get `records`.
    ///
    /// # Errors
    /// See [`ClientError`]. There is no retry, because Apache Kafka closes the connection.
    pub fn check<'a>(
        &mut self,
        partition: i32,
        records: impl Iterator<Item = &'a WireRecord>,
    ) -> Result<RecordCheck, ClientError> {
        let all = records.map(|it| (it.key.clone(), it.value.is_some()));
        let mut call = CheckRecords {
            topic: self.topic.name.clone(),
            records: all.collect(),
        };
        call.records.dedup();
        let leader = self
            .cluster
            .leader(&call.topic, self.topic.partition(partition)?)?;
        self.client
            .call_admin_once(Some(leader), &call, "check the records")
    }

    /// Writes one batch to each partition of `batches`, with one request for each leader, and retries
    /// transient errors.
    pub fn write(
        &mut self,
        batches: BTreeMap<i32, Vec<WireRecord>>,
    ) -> BTreeMap<i32, Result<Written, Unacknowledged>> {
        let mut pending = BTreeMap::new();
        for (partition, records) in batches {
            pending.insert(partition, self.encode(partition, records));
        }
        let (started, mut results) = (Instant::now(), BTreeMap::new());
        loop {
            // If the refreshed metadata lacks the partition too, retrying does not help.
            if pending.keys().any(|partition| !self.has(*partition)) {
                self.refresh();
            }
            let mut retried = None;
            for (partition, result) in self.send(&pending) {
                let mut batch = pending.remove(&partition).expect("it was sent");
                match result {
                    Ok(written) => drop(results.insert(partition, Ok(written))),
                    Err(error)
                        if self.has(partition)
                            && self.may_retry(&error)
                            && started.elapsed() < self.retry_limit =>
                    {
                        if error.may_have_written() {
                            batch.unconfirmed = Some(error.clone());
                        }
                        pending.insert(partition, batch);
                        retried = Some(error);
                    }
                    Err(error) => {
                        results.insert(partition, Err(self.give_up(partition, batch, error)));
                    }
                }
            }
            let Some(error) = retried else {
                return results;
            };
            if started.elapsed() >= QUIET_MAX && !std::mem::replace(&mut self.warned, true) {
                // Ignore write errors: there is nowhere else to report them.
                let _ = writeln!(
                    io::stderr(),
                    "Retrying for up to {} s: {error}",
                    self.retry_limit.as_secs()
                );
            }
            thread::sleep(RETRY_PAUSE);
            // The leader may have changed or come back.
            self.refresh();
        }
    }

    /// Gives `records` the next sequence numbers of `partition`.
    fn encode(&mut self, partition: i32, records: Vec<WireRecord>) -> Pending {
        let count = i32::try_from(records.len()).expect("a batch has fewer than 2^31 records");
        let mut batch = WireBatch::of(records);
        let sequence = self.sequences.entry(partition).or_insert(0);
        // Source: Kafka, `DefaultRecordBatch.incrementSequence`: after 2^31 - 1 comes 0.
        let base_sequence = std::mem::replace(sequence, sequence.wrapping_add(count) & i32::MAX);
        if let Some((id, epoch)) = self.identity {
            batch = batch.with_producer(id, epoch, base_sequence);
        }
        Pending {
            wire: batch::write(&batch, self.codec).freeze(),
            base_sequence,
            unconfirmed: None,
        }
    }

    fn give_up(&mut self, partition: i32, batch: Pending, error: ClientError) -> Unacknowledged {
        let is_outcome_unknown = batch.unconfirmed.is_some() || error.may_have_written();
        if error.is_too_large() && !is_outcome_unknown {
            // Nothing was appended, so smaller batches can take its sequence numbers.
            self.sequences.insert(partition, batch.base_sequence);
        }
        // A later rejection would hide that the batch may be in the log.
        let earlier = batch.unconfirmed.filter(|_| !self.may_retry(&error));
        Unacknowledged {
            error: earlier.unwrap_or(error),
            is_outcome_unknown,
        }
    }

    /// Whether the batch can be retried without risking a duplicate. Without a producer id, that
    /// holds only if it was never sent.
    fn may_retry(&self, error: &ClientError) -> bool {
        error.is_unreachable() || self.identity.is_some() && error.is_retriable()
    }

    fn has(&self, partition: i32) -> bool {
        self.topic.partition(partition).is_ok()
    }

    /// Refreshes the topic's metadata; keeps the old metadata on failure.
    fn refresh(&mut self) {
        if let Ok((cluster, topic)) = self.client.topic(&self.topic.name, false) {
            (self.cluster, self.topic) = (cluster, topic);
        }
    }

    /// Makes one attempt for each of `batches`.
    fn send(
        &mut self,
        batches: &BTreeMap<i32, Pending>,
    ) -> Vec<(i32, Result<Written, ClientError>)> {
        let (mut results, mut leaders) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (&partition, batch) in batches {
            let known = self
                .topic
                .partition(partition)
                .map_err(|_| ClientError::Rejected {
                    what: format!("write to {}-{partition}", self.topic.name),
                    code: 3,
                    message: Some(super::cluster::partitions_text(&self.topic)),
                });
            match known.and_then(|known| self.cluster.leader(&self.topic.name, known)) {
                Ok(leader) => {
                    let led = leaders.entry(leader.to_owned()).or_default();
                    led.push((partition, batch.wire.clone()));
                }
                Err(error) => results.push((partition, Err(error))),
            }
        }
        for (leader, led) in leaders {
            let response = self.request(&leader, &led);
            for (partition, _) in led {
                let result = match &response {
                    Ok(response) => self.read(&leader, partition, response.as_ref()),
                    Err(error) => {
                        Err(self
                            .cluster
                            .at_leader(&self.topic, partition, error.clone()))
                    }
                };
                results.push((partition, result));
            }
        }
        results
    }

    /// Sends `batches` to their `leader`. With acks=0 there is no response.
    fn request(
        &mut self,
        leader: &str,
        batches: &[(i32, Bytes)],
    ) -> Result<Option<Responses>, ClientError> {
        // Without a producer id a batch is not retried, so it gets a longer timeout.
        let (answer_limit, ack_limit) = match self.identity {
            Some(_) => (RESPONSE_TIMEOUT, ACK_LIMIT_MS),
            None => (TIMEOUT, 2 * ACK_LIMIT_MS),
        };
        let request = produce_request(&self.topic.name, self.acks, batches.iter().cloned())
            .with_timeout_ms(ack_limit);
        let connection = self.client.connection(leader)?;
        if self.acks == Acks::None {
            connection.send_one_way(&request, PRODUCE_MAX)?;
            return Ok(None);
        }
        connection.set_timeout(answer_limit)?;
        let response = self.client.call_at(leader, &request, PRODUCE_MAX)?;
        self.client.throttle(leader, response.throttle_time_ms);
        let partitions =
            (response.responses.into_iter()).flat_map(|topic| topic.partition_responses);
        Ok(Some(partitions.map(|one| (one.index, one)).collect()))
    }

    fn read(
        &self,
        leader: &str,
        partition: i32,
        responses: Option<&Responses>,
    ) -> Result<Written, ClientError> {
        let Some(responses) = responses else {
            return Ok(Written { base_offset: None });
        };
        let response = responses
            .get(&partition)
            .ok_or_else(|| ClientError::Malformed {
                addr: leader.to_owned(),
                why: "the response omits the partition".to_owned(),
            })?;
        let (name, message) = (&self.topic.name, own(response.error_message.clone()));
        let what = format!("write to {name}-{partition}");
        (self.client).check(
            Right::Topic("write", name),
            what,
            response.error_code,
            message,
        )?;
        Ok(Written {
            base_offset: Some(response.base_offset),
        })
    }
}

/// A Produce request with encoded `batches`, each for the partition that it is paired with.
pub fn produce_request(
    topic: &str,
    acks: Acks,
    batches: impl IntoIterator<Item = (i32, Bytes)>,
) -> ProduceRequest {
    let data = |(partition, batch)| {
        PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch))
    };
    let topic = TopicProduceData::default()
        .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partition_data(batches.into_iter().map(data).collect());
    ProduceRequest::default()
        .with_transactional_id(None)
        .with_acks(acks as i16)
        .with_timeout_ms(TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic])
}

/// Fails if auto-creation of the topic `name` fails for lack of brokers or at a resource limit.
/// Metadata only reports such a topic as unknown.
fn check_replicas(client: &mut Client, name: &str) -> Result<(), ClientError> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: None,
        replicas: None,
        configs: Vec::new(),
    };
    match client.create_topic(&topic, true) {
        Err(ClientError::Rejected {
            what,
            code: code @ INVALID_REPLICATION_FACTOR,
            message,
        }) => {
            let why = message.unwrap_or_default();
            let message = Some(format!(
                "{why}. Add brokers, or lower the setting with `highwater config set default.replication.factor=N`"
            ));
            Err(ClientError::Rejected {
                what,
                code,
                message,
            })
        }
        Err(
            error @ ClientError::Rejected {
                code: POLICY_VIOLATION,
                ..
            },
        ) => Err(error),
        _ => Ok(()),
    }
}
