//! The client history: the requests and responses of a run, which are the input of the checkers.

pub(crate) mod extensions;
pub(crate) mod losses;
pub(crate) mod record;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use highwater_timeline::Subject;
use kafka_protocol::ResponseError;

use self::extensions::Extensions;
use crate::exemption::Exemption;

/// How long after a fault brokers may still be fenced, or unreachable for each other. A broker
/// whose request was lost retries after 5.5 s.
pub const RECOVERY_TIME: Duration = Duration::from_secs(7);

/// The wall-clock time at which every run begins, 2026-01-01T00:00:00Z, in milliseconds.
pub const EPOCH_MS: i64 = 1_767_225_600_000;

/// The index of `mqtt.messages` among the topics of a plan.
pub const MQTT_TOPIC: u16 = u16::MAX - 1;

/// The index of `jobs`, the topic of the consumer protocol group. The plan does not list it.
pub const CONSUMER_GROUP_TOPIC: u16 = u16::MAX - 2;

/// The index of `mqtt.mapped`, to which mapping rules move some MQTT topics. The plan does not list it.
pub const MAPPED_TOPIC: u16 = u16::MAX - 9;
pub(crate) const MAPPED_TOPIC_NAME: &str = "mqtt.mapped";

/// The index of `k0`, the first topic of the keyed workload.
pub const KEYED_TOPIC: u16 = 1_000;

pub(crate) const MQTT_TOPIC_NAME: &str = "mqtt.messages";

/// A partition of one of the plan's topics. Kafka: TopicPartition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's index in the plan.
    pub topic: u16,
    /// The partition index.
    pub partition: i32,
}

impl TopicPartition {
    /// The only partition of the topic that is repeatedly deleted and recreated. The plan does not
    /// list it.
    pub const RECREATED: Self = Self {
        topic: u16::MAX,
        partition: 0,
    };

    /// Partition `partition` of `mqtt.messages`.
    pub fn mqtt(partition: i32) -> Self {
        Self {
            topic: MQTT_TOPIC,
            partition,
        }
    }

    /// The record at `offset`, as the subject of a violation.
    pub fn at(self, offset: impl TryInto<u64>) -> Subject {
        Subject::from(self).offset(offset)
    }

    /// The topic's name.
    pub fn topic_name(self) -> String {
        topic_name(self.topic)
    }

    /// The partition `partition` of the topic `name`, or `None` if that is not a topic of the plan.
    pub fn named(name: &str, partition: u32) -> Option<Self> {
        Some(Self {
            topic: match name {
                MQTT_TOPIC_NAME => MQTT_TOPIC,
                _ if name.starts_with('k') => KEYED_TOPIC.checked_add(name[1..].parse().ok()?)?,
                _ => name.strip_prefix('t')?.parse().ok()?,
            },
            partition: partition as i32,
        })
    }

    /// Parses a partition name such as `t0-2`. Returns `None` for topics outside the plan.
    pub fn parse(text: &str) -> Option<Self> {
        let (topic, partition) = text.rsplit_once('-')?;
        Self::named(topic, partition.parse().ok()?)
    }
}

impl From<TopicPartition> for Subject {
    fn from(partition: TopicPartition) -> Self {
        Self::default().partition(partition)
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic_name(), self.partition)
    }
}

/// The name of the topic with the index `topic`.
pub fn topic_name(topic: u16) -> String {
    match topic {
        MQTT_TOPIC => MQTT_TOPIC_NAME.to_owned(),
        MAPPED_TOPIC => MAPPED_TOPIC_NAME.to_owned(),
        CONSUMER_GROUP_TOPIC => "jobs".to_owned(),
        _ if topic == TopicPartition::RECREATED.topic => "again".to_owned(),
        KEYED_TOPIC.. => format!("k{}", topic - KEYED_TOPIC),
        _ => format!("t{topic}"),
    }
}

/// The name and value of a record header. The value may be null.
pub type Header = (String, Option<Bytes>);

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There was no conclusive response: the request may have taken effect, may still do so, or
    /// never will.
    Unknown,
    /// The broker acknowledged the request at this time.
    Acked(Duration),
}

/// A produced record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentRecord {
    /// The producer's number.
    pub producer: u16,
    /// Whether that producer is idempotent.
    pub idempotent: bool,
    /// Whether the record was sent with acks=all.
    pub acks_all: bool,
    /// The record's number among this producer's records for the partition, from 0.
    pub number: u64,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value; see [`SentRecord::id`].
    pub value: Option<Bytes>,
    /// The record's timestamp.
    pub timestamp: i64,
    /// The record's headers, in order.
    pub headers: Vec<Header>,
    /// Whether the record was acknowledged.
    pub outcome: Outcome,
    /// The offset that the broker reported.
    pub offset: Option<i64>,
    /// The producer switched to a new producer id before the record was acknowledged, and does not
    /// retry it.
    pub abandoned: bool,
    /// The number of attempts to send the record, minus those that were rejected as not written.
    pub possible_writes: u32,
}

/// A record that a consumer read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRecord {
    /// The record's offset.
    pub offset: i64,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value.
    pub value: Option<Bytes>,
    /// The record's timestamp.
    pub timestamp: i64,
    /// The record's headers, in order.
    pub headers: Vec<Header>,
}

/// A property violation.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Failure {
    /// The violated property: its name and the statement that should hold.
    pub property: String,
    /// Details of the violation: partition, offset, expected and actual values.
    pub detail: String,
    /// True for a liveness violation, false for a safety violation.
    pub liveness: bool,
    /// The virtual time at which the broken promise was made, such as the acknowledgement of a lost
    /// record. A report starts there, because the violation may be detected much later.
    pub since: Option<Duration>,
    /// The partition, record, group, transaction or session that the report and the timeline follow.
    #[serde(skip)]
    pub subject: Box<Subject>,
}

impl Failure {
    /// A safety violation: something forbidden happened.
    pub fn safety(property: &str, partition: String) -> Self {
        Self {
            property: property.to_owned(),
            detail: partition,
            liveness: false,
            subject: Box::default(),
            since: None,
        }
    }

    /// A liveness violation: something required did not happen.
    pub fn liveness(property: &str, partition: String) -> Self {
        Self {
            property: property.to_owned(),
            detail: partition,
            liveness: true,
            subject: Box::default(),
            since: None,
        }
    }

    /// Adds to [`Failure::subject`].
    #[must_use]
    pub fn about(mut self, subject: impl Into<Subject>) -> Self {
        self.subject.merge(subject.into());
        self
    }

    /// Sets [`Failure::since`].
    #[must_use]
    pub fn since(self, at: Duration) -> Self {
        let since = Some(at);
        Self { since, ..self }
    }
}

/// Everything that the clients of one run sent and observed.
#[derive(Debug, Default)]
pub struct History {
    /// Records by partition, in the order in which they were first sent.
    pub sent: BTreeMap<TopicPartition, Vec<SentRecord>>,
    /// The offsets (-1 for the high watermark) of DeleteRecords requests that failed with
    /// KAFKA_STORAGE_ERROR.
    pub failed_deletions: BTreeMap<TopicPartition, Vec<i64>>,
    /// The records that consumers read during the run, by offset.
    pub read: BTreeMap<TopicPartition, BTreeMap<i64, ReadRecord>>,
    /// When the latest request was sent that returned each of those records.
    pub read_at: BTreeMap<(TopicPartition, i64), Duration>,
    /// The log start offset in each DeleteRecords response, which is durable, and when the request
    /// was sent.
    pub acked_log_starts: BTreeMap<TopicPartition, Vec<(i64, Duration)>>,
    /// The permitted losses of acknowledged records.
    pub losses: losses::Cuts,
    /// Partitions with a replica whose checkpoint may be unusable, so that its broker cannot prove
    /// that the log is complete.
    pub unverifiable: std::collections::BTreeSet<TopicPartition>,
    /// The leader epoch of the last unclean election that the metadata records: that leader may
    /// have started without some committed records.
    pub declared_unclean: BTreeMap<TopicPartition, u32>,
    /// The start offset of each observed leader epoch.
    pub epoch_starts: BTreeMap<TopicPartition, BTreeMap<u32, i64>>,
    /// The highest committed end offset that was observed in each leader epoch.
    pub committed_ends: BTreeMap<TopicPartition, BTreeMap<u32, i64>>,
    /// Producer ids that brokers allocated.
    pub producer_ids: std::collections::BTreeSet<i64>,
    /// The times at which a broker process exited, for any reason.
    pub deaths: Vec<Duration>,
    /// The times of power losses.
    pub power_losses: Vec<Duration>,
    /// The offset and timestamp of the acknowledged records that are not in [`History::sent`].
    pub other_acked: BTreeMap<TopicPartition, Vec<(i64, i64)>>,
    /// The workloads' own parts.
    parts: Extensions,
    /// Number of records acknowledged.
    pub acked: u64,
    /// Number of records read.
    pub records_read: u64,
}

impl History {
    /// A workload's own part of the history.
    pub fn of<T: Default + 'static>(&self) -> &T {
        self.parts.get()
    }

    /// Like [`History::of`], to record something.
    pub fn of_mut<T: Default + 'static>(&mut self) -> &mut T {
        self.parts.get_mut()
    }

    /// Whether a broker process exited at or after `at`.
    pub fn died_since(&self, at: Duration) -> bool {
        self.deaths.iter().any(|died| *died >= at)
    }

    /// Records that leader epoch `epoch` of `partition` starts at offset `at`.
    pub fn record_epoch_start(&mut self, partition: TopicPartition, epoch: u32, at: i64) {
        self.epoch_starts
            .entry(partition)
            .or_default()
            .entry(epoch)
            .or_insert(at);
    }

    /// Records that the leader of `epoch` exposed all offsets of `partition` below `end` as committed.
    pub fn record_committed(&mut self, partition: TopicPartition, epoch: u32, end: i64) {
        let confirmed = self.committed_ends.entry(partition).or_default();
        let known = confirmed.entry(epoch).or_default();
        *known = (*known).max(end);
    }

    /// Adds a record that is about to be sent and returns its index.
    pub fn send(&mut self, partition: TopicPartition, sent: SentRecord) -> usize {
        let all = self.sent.entry(partition).or_default();
        all.push(sent);
        all.len() - 1
    }

    /// Marks the record `index` of `partition` as acknowledged.
    pub fn ack(
        &mut self,
        partition: TopicPartition,
        index: usize,
        offset: Option<i64>,
        at: Duration,
    ) {
        let sent = &mut self.sent.get_mut(&partition).expect("it was sent")[index];
        sent.outcome = Outcome::Acked(at);
        sent.offset = offset;
        self.acked += 1;
    }

    /// Records an attempt to send `records` of `partition`.
    pub fn record_attempt(&mut self, partition: TopicPartition, records: Range<usize>) {
        let sent = self.sent.get_mut(&partition).expect("they were added");
        for record in &mut sent[records] {
            record.possible_writes += 1;
        }
    }

    /// Records that an attempt to send `records` of `partition` failed with the error `code`. As in
    /// librdkafka, every code means "not written" except REQUEST_TIMED_OUT and
    /// NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    pub fn record_error(&mut self, partition: TopicPartition, records: Range<usize>, code: i16) {
        let sent = self.sent.get_mut(&partition).expect("they were sent");
        for record in &mut sent[records] {
            record.possible_writes -= u32::from(!matches!(
                ResponseError::try_from_code(code),
                Some(ResponseError::RequestTimedOut | ResponseError::NotEnoughReplicasAfterAppend)
            ));
        }
    }

    /// Marks `records` of `partition` as abandoned: their producer does not retry them.
    pub fn abandon(&mut self, partition: TopicPartition, records: Range<usize>) {
        let sent = self.sent.get_mut(&partition).expect("they were sent");
        for record in &mut sent[records] {
            record.abandoned = true;
        }
    }

    /// Why the record at `offset` in [`History::read`] may be lost, if it may.
    pub fn loss_of_read(&self, partition: TopicPartition, offset: i64) -> Option<Exemption> {
        self.losses
            .since(partition, offset, *self.read_at.get(&(partition, offset))?)
    }
}
