//! Writes records to partitions. With acks=all a retry never writes a record twice.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{Client, ClientError, Cluster, NewTopic, TIMEOUT, Topic};

/// Later versions name topics by their ids.
const PRODUCE_MAX: i16 = 12;
const INIT_PRODUCER_ID_MAX: i16 = 4;

/// Kafka's error for a request that needs the controller, when there is none.
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const NO_CONTROLLER: &str = "the cluster has no controller, for which more than half of its nodes must be up; \
    `highwater cluster status` shows them";

/// Kafka's error for a topic with more replicas than there are brokers.
const INVALID_REPLICATION_FACTOR: i16 = 38;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a batch is tried again before the user is told.
const QUIET_MAX: Duration = Duration::from_secs(2);

/// How long a leader may take to answer, and to get a batch acknowledged. A leader that hangs is
/// replaced long before, and its successor does not write the batch twice.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const ACK_LIMIT_MS: i32 = 8_000;

/// Which acknowledgement to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// None.
    None,
    /// The leader's.
    Leader,
    /// That of every in-sync replica.
    All,
}

/// Where a batch went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The partition.
    pub partition: i32,
    /// The first record's offset; `None` without acknowledgement.
    pub base_offset: Option<i64>,
}

/// Sends batches to one topic, one at a time.
pub struct Producer {
    client: Client,
    cluster: Cluster,
    topic: Topic,
    acks: Acks,
    codec: Codec,
    /// Producer id and epoch, by which the broker knows a batch that it already has. Only with
    /// acks=all.
    identity: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    /// How long a batch is tried again before giving up.
    retry_limit: Duration,
    /// Some try of the last batch may have written it, though none was acknowledged.
    in_doubt: bool,
    /// Whether the user has been told that a batch is tried again.
    told: bool,
}

impl Producer {
    /// A producer for the topic `name`, which the broker may make. A batch is tried again for
    /// `retry_limit` while the broker is away.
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
            // A topic made by this very request has no leader for a moment.
            match client.topic(name, true) {
                Ok(found) => break found,
                Err(error) if error.is_retriable() && Instant::now() < deadline => {
                    if matches!(error, ClientError::Refused { .. }) {
                        check_replicas(&mut client, name)?;
                    }
                    thread::sleep(RETRY_PAUSE);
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
            let answer = client.ask(&request, INIT_PRODUCER_ID_MAX)?;
            let why = (answer.error_code == COORDINATOR_LOAD_IN_PROGRESS)
                .then(|| NO_CONTROLLER.to_owned());
            ClientError::check("get a producer id", answer.error_code, why)?;
            identity = Some((*answer.producer_id, answer.producer_epoch));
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
            in_doubt: false,
            told: false,
        })
    }

    /// Whether the last batch with which [`Producer::write`] failed may be in the log nevertheless.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.in_doubt
    }

    /// How many partitions the topic has.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topic.partitions.len()
    }

    /// Writes `records` to `partition` as one batch; tries again while the error may pass.
    ///
    /// # Errors
    /// See [`ClientError`]: the batch is then not acknowledged.
    pub fn write(
        &mut self,
        partition: i32,
        records: Vec<WireRecord>,
    ) -> Result<Written, ClientError> {
        let count = i32::try_from(records.len()).expect("a batch has fewer than 2^31 records");
        let mut batch = WireBatch::of(records);
        let sequence = self.sequences.entry(partition).or_insert(0);
        let before = *sequence;
        if let Some((id, epoch)) = self.identity {
            batch = batch.with_producer(id, epoch, before);
        }
        // Source: Kafka, `DefaultRecordBatch.incrementSequence`: after 2^31 - 1 comes 0.
        *sequence = i32::try_from((i64::from(*sequence) + i64::from(count)) % (1 << 31))
            .expect("below 2^31");
        let wire = batch::write(&batch, self.codec).freeze();
        let started = Instant::now();
        // The error of an earlier try that may have appended the batch.
        let mut doubt = None;
        loop {
            // If the newest metadata lacks the partition, too, waiting does not help.
            if !self.has(partition) {
                self.refresh();
            }
            let error = match self.send(partition, &wire) {
                Err(error) if self.has(partition) && self.may_retry(&error) => error,
                Err(error) => {
                    self.in_doubt = doubt.is_some() || error.may_have_written();
                    if error.is_too_large() && doubt.is_none() {
                        // Nothing was appended, so smaller batches can take its sequence numbers.
                        self.sequences.insert(partition, before);
                    }
                    return Err(doubt.unwrap_or(error));
                }
                written => return written,
            };
            if started.elapsed() >= self.retry_limit {
                self.in_doubt = doubt.is_some() || error.may_have_written();
                return Err(error);
            }
            if started.elapsed() >= QUIET_MAX && !std::mem::replace(&mut self.told, true) {
                // A failure is ignored: there is no other place to tell the user.
                let _ = writeln!(
                    io::stderr(),
                    "Still trying, for up to {} s: {error}",
                    self.retry_limit.as_secs()
                );
            }
            if error.may_have_written() {
                doubt = Some(error);
            }
            thread::sleep(RETRY_PAUSE);
            // The leader may have moved, or may come back.
            self.refresh();
        }
    }

    /// Whether the same batch can be sent again without being written twice. Without a producer id
    /// only if it was not sent at all.
    fn may_retry(&self, error: &ClientError) -> bool {
        error.is_unreachable() || self.identity.is_some() && error.is_retriable()
    }

    fn has(&self, partition: i32) -> bool {
        let mut known = self.topic.partitions.iter();
        known.any(|known| known.index == partition)
    }

    /// Reads the topic's metadata again; keeps the old one when no broker answers.
    fn refresh(&mut self) {
        if let Ok((cluster, topic)) = self.client.topic(&self.topic.name, false) {
            (self.cluster, self.topic) = (cluster, topic);
        }
    }

    fn send(&mut self, partition: i32, wire: &bytes::Bytes) -> Result<Written, ClientError> {
        let what = || format!("write to {}-{partition}", self.topic.name);
        let known = self
            .topic
            .partitions
            .iter()
            .find(|known| known.index == partition);
        let known = known.ok_or_else(|| ClientError::Refused {
            what: what(),
            code: 3,
            message: Some(super::cluster::partitions_text(&self.topic)),
        })?;
        let leader = self.cluster.leader(&self.topic.name, known)?.to_owned();
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(wire.clone()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(self.topic.name.clone())))
            .with_partition_data(vec![data]);
        let acks = match self.acks {
            Acks::None => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        };
        // Without a producer id a batch is not sent again, so it gets more time.
        let (answer_limit, ack_limit) = match self.identity {
            Some(_) => (ANSWER_LIMIT, ACK_LIMIT_MS),
            None => (TIMEOUT, 2 * ACK_LIMIT_MS),
        };
        let request = ProduceRequest::default()
            .with_transactional_id(None)
            .with_acks(acks)
            .with_timeout_ms(ack_limit)
            .with_topic_data(vec![topic]);
        if self.acks == Acks::None {
            let connection = self.client.connection(&leader);
            let connection = connection
                .map_err(|error| self.cluster.at_leader(&self.topic, partition, error))?;
            connection.tell(&request, PRODUCE_MAX)?;
            return Ok(Written {
                partition,
                base_offset: None,
            });
        }
        let ready = self.client.connection(&leader);
        let ready = ready.and_then(|connection| connection.wait_up_to(answer_limit));
        ready.map_err(|error| self.cluster.at_leader(&self.topic, partition, error))?;
        let answer = self.client.ask_at(&leader, &request, PRODUCE_MAX);
        let answer =
            answer.map_err(|error| self.cluster.at_leader(&self.topic, partition, error))?;
        let mut answers = answer
            .responses
            .into_iter()
            .flat_map(|topic| topic.partition_responses);
        let answer = answers.find(|answer| answer.index == partition);
        let answer = answer.ok_or_else(|| ClientError::Malformed {
            addr: leader,
            why: "it says nothing of the batch".to_owned(),
        })?;
        let message = answer.error_message.map(|text| text.to_string());
        ClientError::check(what(), answer.error_code, message)?;
        Ok(Written {
            partition,
            base_offset: Some(answer.base_offset),
        })
    }
}

/// Fails if the topic `name` is not made for want of brokers: Metadata only says that it is unknown.
fn check_replicas(client: &mut Client, name: &str) -> Result<(), ClientError> {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: None,
        replicas: None,
        configs: Vec::new(),
    };
    match client.create_topic(&topic, true) {
        Err(ClientError::Refused {
            what,
            code: code @ INVALID_REPLICATION_FACTOR,
            message,
        }) => {
            let why = message.unwrap_or_default();
            let message = Some(format!(
                "{why}. Add brokers, or lower the setting with `highwater config set default.replication.factor=N`"
            ));
            Err(ClientError::Refused {
                what,
                code,
                message,
            })
        }
        _ => Ok(()),
    }
}
