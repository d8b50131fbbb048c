//! Encodes Produce requests, and classifies their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_kafka_client::ClientError;
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_admin::sites::{MISPLACED, ROUTING_EPOCH_TAG};
use highwater_protocol_kafka::batch::{BatchHeader, Codec, Compressor, OutgoingRecord};
use highwater_types::TopicId;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::chunk::Chunk;
use super::destination::Attempt;
use super::headers::rename_publisher;
use super::outcome::{Cause, Failure, Outcome};
use super::sender::PartitionPair;

/// Version 13 replaces the topic names by ids.
pub(super) const VERSIONS: RangeInclusive<i16> = 3..=12;
/// How long a broker may wait for its replicas.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(15);
/// The part of the other cluster's error message that is kept, in characters.
const MESSAGE_CHARS_MAX: usize = 300;

/// The remedy if a Highwater accepts no MQTT message of the link.
pub(super) const ALLOW_PUBLISHING: &str =
    "Allow the link's user to publish to the site's MQTT topics";

/// One batch of a request.
#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) pair: PartitionPair,
    pub(super) topic: String,
    pub(super) attempt: u64,
    pub(super) wire_len: usize,
    pub(super) codec: Codec,
}

/// Builds the request for `attempts`, each with the name of its remote topic. The records of the local
/// topics in `renamed` get [`rename_publisher`]. A minimized batch gets the best of `codecs`.
pub(super) fn encode(
    attempts: Vec<(PartitionPair, String, Attempt)>,
    renamed: &BTreeSet<TopicId>,
    codec: Codec,
    codecs: &[Codec],
) -> (ProduceRequest, Vec<SentBatch>) {
    let mut compressor = Compressor::new(codec, None);
    let mut topics = BTreeMap::<String, Vec<PartitionProduceData>>::new();
    let mut sent = Vec::new();
    let mut records = BytesMut::new();
    for (pair, topic, attempt) in attempts {
        let renames_publisher = renamed.contains(&pair.source.topic);
        let mut encode_with = |compressor: &mut Compressor| {
            encode_batch(&attempt, renames_publisher, compressor, &mut records)
        };
        let candidates = codecs.iter().filter(|_| attempt.is_minimized);
        let candidates =
            candidates.map(|codec| (*codec, encode_with(&mut Compressor::new(*codec, None))));
        let smallest = candidates.min_by_key(|(_, wire)| wire.len());
        let (codec, wire) = smallest.unwrap_or_else(|| (codec, encode_with(&mut compressor)));
        sent.push(SentBatch {
            pair,
            topic: topic.clone(),
            attempt: attempt.id,
            wire_len: wire.len(),
            codec,
        });
        let epoch = (pair.routing_epoch).map(|epoch| {
            (
                ROUTING_EPOCH_TAG,
                Bytes::copy_from_slice(&epoch.0.to_be_bytes()),
            )
        });
        let data = PartitionProduceData::default()
            .with_index(pair.remote.index.cast_signed())
            .with_records(Some(wire))
            .with_unknown_tagged_fields(epoch.into_iter().collect());
        topics.entry(topic).or_default().push(data);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_string(name)))
            .with_partition_data(partitions)
    });
    let request = ProduceRequest::default()
        .with_transactional_id(None)
        .with_acks(-1)
        .with_timeout_ms(ACK_TIMEOUT.as_millis() as i32)
        .with_topic_data(topics.collect());
    (request, sent)
}

/// `records` is a buffer for reuse.
fn encode_batch(
    attempt: &Attempt,
    renames_publisher: bool,
    compressor: &mut Compressor,
    records: &mut BytesMut,
) -> Bytes {
    let mut header = BatchHeader {
        base_offset: 0,
        batch_len: 0,
        leader_epoch: -1,
        crc: 0,
        attributes: 0,
        last_offset_delta: 0,
        base_timestamp: 0,
        max_timestamp: i64::MIN,
        producer_id: attempt.producer.id.0,
        producer_epoch: attempt.producer.epoch.0,
        base_sequence: attempt.sequence,
        record_count: 0,
    };
    let mut renamed = BytesMut::new();
    records.clear();
    records.reserve(attempt.chunks.iter().map(Chunk::len).sum());
    for (_, record) in attempt.chunks.iter().flat_map(Chunk::records) {
        if header.record_count == 0 {
            header.base_timestamp = record.timestamp;
        }
        header.max_timestamp = header.max_timestamp.max(record.timestamp);
        header.last_offset_delta = header.record_count;
        header.record_count += 1;
        let outgoing = OutgoingRecord {
            timestamp_delta: record.timestamp.wrapping_sub(header.base_timestamp),
            offset_delta: header.last_offset_delta.into(),
            key: record.key,
            value: record.value,
            headers: if renames_publisher {
                rename_publisher(record.headers, &mut renamed)
            } else {
                record.headers
            },
        };
        outgoing.put(records);
    }
    let mut wire = BytesMut::new();
    compressor.put_batch(&header, records, &mut wire);
    wire.freeze()
}

/// The outcome of `batch` with this `response`, if the broker has sent one.
pub(super) fn outcome(batch: &SentBatch, response: Option<&PartitionProduceResponse>) -> Outcome {
    let topic = &batch.topic;
    let failure = |problem| Failure {
        problem,
        is_unreachable: false,
    };
    let Some(response) = response else {
        let message = format!("the other cluster's response omits a partition of {topic}");
        return Outcome::Unknown(failure(LinkProblem::passing(message)));
    };
    let Some(error) = ResponseError::try_from_code(response.error_code) else {
        return Outcome::Acknowledged;
    };
    let reason = describe(error, message(response));
    let message = format!("the other cluster rejects writes to {topic}: {reason}");
    match error {
        ResponseError::DuplicateSequenceNumber => Outcome::Acknowledged,
        ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge => Outcome::Rejected {
            reason,
            cause: Cause::Size,
        },
        ResponseError::FencedLeaderEpoch if self::message(response) == Some(MISPLACED) => {
            Outcome::Misplaced(failure(LinkProblem::passing(message)))
        }
        // The next attempt has other header names, or another codec.
        _ if rejects_publisher(response) || rejects_codec(batch, response) => {
            Outcome::NotAppended(failure(LinkProblem::passing(message)))
        }
        // No record is at fault. Azure Event Hubs throttles with it, and gives no reason.
        ResponseError::PolicyViolation if self::message(response).is_none_or(str::is_empty) => {
            let message = format!("{message}. It may be throttling the link");
            Outcome::Unknown(failure(LinkProblem::passing(message)))
        }
        ResponseError::PolicyViolation => {
            Outcome::NotAppended(failure(LinkProblem::lasting(message)))
        }
        ResponseError::InvalidRecord
        | ResponseError::InvalidTimestamp
        | ResponseError::CorruptMessage => {
            let indexes = response.record_errors.iter();
            let indexes = indexes.filter_map(|record| usize::try_from(record.batch_index).ok());
            let cause = Cause::Record(indexes.min());
            Outcome::Rejected { reason, cause }
        }
        ResponseError::OutOfOrderSequenceNumber
        | ResponseError::UnknownProducerId
        | ResponseError::InvalidProducerEpoch
        | ResponseError::InvalidProducerIdMapping
        | ResponseError::ProducerFenced => {
            Outcome::OutOfSequence(failure(LinkProblem::passing(message)))
        }
        ResponseError::NotEnoughReplicas => {
            Outcome::NotAppended(failure(LinkProblem::passing(message)))
        }
        ResponseError::TopicAuthorizationFailed | ResponseError::ClusterAuthorizationFailed => {
            let message = match batch.pair.routing_epoch {
                Some(_) => format!("{message}. {ALLOW_PUBLISHING}"),
                None => format!("{message}. Allow the link's user to write to that topic"),
            };
            Outcome::NotAppended(failure(LinkProblem::lasting(message)))
        }
        ResponseError::InvalidTopicException
        | ResponseError::InvalidRequiredAcks
        | ResponseError::UnsupportedForMessageFormat => {
            Outcome::NotAppended(failure(LinkProblem::lasting(message)))
        }
        // Even NOT_LEADER_OR_FOLLOWER and UNKNOWN_TOPIC_OR_PARTITION can follow the append.
        _ if error.is_retriable() => Outcome::Unknown(failure(LinkProblem::passing(message))),
        _ => Outcome::Unknown(failure(LinkProblem::lasting(message))),
    }
}

/// Whether a Highwater cluster does not let the link's user name the publishers of MQTT messages.
pub(super) fn rejects_publisher(response: &PartitionProduceResponse) -> bool {
    response.error_code == ResponseError::InvalidRecord.code()
        && message(response).is_some_and(|text| text.contains("the broker sets the header mqtt."))
}

/// Azure Event Hubs has UNSUPPORTED_FOR_MESSAGE_FORMAT for that.
pub(super) fn rejects_codec(batch: &SentBatch, response: &PartitionProduceResponse) -> bool {
    let errors = [
        ResponseError::UnsupportedCompressionType,
        ResponseError::UnsupportedForMessageFormat,
    ];
    batch.codec != Codec::None
        && errors
            .iter()
            .any(|error| error.code() == response.error_code)
}

/// The codec to try after `rejected`. A server that accepts any accepts gzip.
pub(super) fn fallback_codec(rejected: Codec) -> Codec {
    match rejected {
        Codec::None | Codec::Gzip => Codec::None,
        _ => Codec::Gzip,
    }
}

/// The failure of the partitions of a broker whose connection has failed with `error`.
pub(super) fn unreachable(error: &ClientError) -> Failure {
    Failure {
        problem: LinkProblem {
            needs_operator: !error.is_transient(),
            ..LinkProblem::passing(error.to_string())
        },
        is_unreachable: true,
    }
}

/// An error code of the other cluster, with the beginning of its `message`.
pub(super) fn describe(error: ResponseError, message: Option<&str>) -> String {
    match message.filter(|message| !message.is_empty()) {
        Some(message) => {
            let kept = String::from_iter(message.chars().take(MESSAGE_CHARS_MAX));
            format!("{error} ({})", highwater_types::escaped(&kept, &[]))
        }
        None => error.to_string(),
    }
}

fn message(response: &PartitionProduceResponse) -> Option<&str> {
    let of_record = response.record_errors.first();
    let of_record = of_record.and_then(|record| record.batch_index_error_message.as_deref());
    of_record.or(response.error_message.as_deref())
}
