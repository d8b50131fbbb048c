//! Appends one batch of a Produce request.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::access::{
    AppendRejection, BatchSender, append_to_leader, awaits_packer, message_topics,
};
use highwater_broker::{Broker, Catalog, HostedPartition, TopicEntry};
use highwater_log::{AppendError, ProducerRejection};
use highwater_metadata::mapping::Mapping;
use highwater_metadata::settings::{TimestampType, TopicSettings};
use highwater_partition::{Acks, Appended, Partition, ProduceError};
use highwater_protocol_admin::sites::MISPLACED;
use highwater_protocol_kafka::batch::{self, BatchError, Limits, Timestamps};
use highwater_types::{
    LimitExceeded, ProducerIdAndEpoch, Resource, RoutingEpoch, TopicIdPartition, plant,
};

use super::recompress::topic_codec;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{BatchRejection, ResponseError, WireCode};
use crate::producer_ids::FOREIGN_ID;
use crate::transactions::Unverified;
use crate::unsupported::Feature;

/// A batch is copied for the tail cache if it is at most this size, or less than half of its
/// request. Otherwise it would pin the whole request buffer in memory.
const COPY_BYTES_MAX: usize = 16 << 10;

const INFLATED: Resource = Resource {
    name: "decompressed_batch_bytes",
    limit: "inflated.batch.bytes.max",
};

/// Validates and appends the batches of one Produce request.
pub(super) struct BatchAppender<'a> {
    pub(super) frontend: &'a KafkaFrontend,
    pub(super) context: &'a Context<'a>,
    pub(super) broker: &'a Arc<Broker>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) version: i16,
    /// The rules that map MQTT topic names to partitions.
    pub(super) mapping: Arc<Mapping>,
    pub(super) acks: Result<Acks, ResponseError>,
    /// The producer of the first transactional batch, if the request has a transactional id.
    pub(super) producer: Option<ProducerIdAndEpoch>,
    /// The partitions for which the transaction coordinator did not confirm `producer`.
    pub(super) unverified: Unverified,
    /// Total size of the request's batches, in bytes.
    pub(super) request_bytes: usize,
    /// The request has timed out while it waited for its quota.
    pub(super) is_over_quota: bool,
    /// The next batch in its topic's codec, if it arrived in another one.
    pub(super) recompressed: Cell<Option<Bytes>>,
    /// The routing epoch by which a link has placed the next batch.
    pub(super) placed_in: Cell<Option<RoutingEpoch>>,
}

impl BatchAppender<'_> {
    /// Decodes one batch outside the partition lock and appends it. Adds the number of record bytes
    /// processed to `processed_bytes`.
    pub(super) fn append(
        &self,
        topic: &TopicEntry,
        index: i32,
        records: Option<Bytes>,
        processed_bytes: &mut usize,
    ) -> Result<Appended, BatchRejection> {
        let producer = records
            .as_ref()
            .and_then(|wire| batch::producer_sequence(wire));
        // Not recorded as a rejection, which would hold back the batches of the real producer.
        if let Some(producer) = &producer
            && let Err(error) = self.context.access.producer_id(producer.id)
        {
            return Err(BatchRejection::new(error, FOREIGN_ID.to_owned()));
        }
        let appended = self.resolve_and_append(topic, index, records.as_ref(), processed_bytes);
        if let Err(why) = &appended
            && let Some(producer) = producer
        {
            let limited = self.frontend.sequence_gaps.record_rejection(
                self.context.principal(),
                (topic.id, index),
                &producer,
                why.error,
            );
            self.frontend.report(limited);
        }
        appended
    }

    /// Whether the batch for partition `index` of `topic` should wait until a segment is packed.
    pub(super) fn awaits_packer(&self, topic: &TopicEntry, index: i32) -> bool {
        matches!(topic.partitions.get(index as usize), Some(HostedPartition::Online(partition))
            if awaits_packer(self.broker, partition, &topic.settings))
    }

    fn resolve_and_append(
        &self,
        topic: &TopicEntry,
        index: i32,
        records: Option<&Bytes>,
        processed_bytes: &mut usize,
    ) -> Result<Appended, BatchRejection> {
        let acks = self.acks?;
        if topic.internal {
            let (access, why) = (self.context.access, || {
                "only the broker writes to an internal topic".to_owned()
            });
            access
                .security
                .audit()
                .denial(access.identity, "write", ("topic", &topic.name), why);
            return Err(BatchRejection::new(
                ResponseError::InvalidTopicException,
                why(),
            ));
        }
        let partition = usize::try_from(index)
            .ok()
            .and_then(|index| topic.partitions.get(index))
            .ok_or(ResponseError::UnknownTopicOrPartition)?;
        let partition = match partition {
            HostedPartition::Online(partition) => partition,
            HostedPartition::Offline => return Err(ResponseError::KafkaStorageError.into()),
            HostedPartition::None => return Err(ResponseError::NotLeaderOrFollower.into()),
        };
        let wire = records.ok_or_else(|| {
            BatchRejection::new(
                ResponseError::InvalidRecord,
                "the request has no record batch for this partition".to_owned(),
            )
        })?;
        let appended = self.validate_and_append(partition, topic, wire, acks, processed_bytes);
        if appended.is_err()
            && let Some(producer) = batch::producer_sequence(wire)
            && (self.context.access)
                .producer_state(self.broker, partition, producer.id)
                .is_ok()
        {
            partition.record_rejection(&producer);
        }
        appended
    }

    /// Kafka: `LogValidator`, and the size checks of `UnifiedLog.append`.
    fn validate_and_append(
        &self,
        partition: &Arc<Partition>,
        topic: &TopicEntry,
        wire: &Bytes,
        acks: Acks,
        processed_bytes: &mut usize,
    ) -> Result<Appended, BatchRejection> {
        if self.is_over_quota {
            let why =
                "the batch was not appended: the client is too far ahead of its producer_byte_rate";
            return Err(BatchRejection::new(
                ResponseError::RequestTimedOut,
                why.to_owned(),
            ));
        }
        let now_ms = self.broker.runtime().wall_ms();
        let mut limits = limits(self.version, &topic.settings, now_ms);
        self.raise_for_pushed(topic, &mut limits);
        let mut scratch = self.frontend.scratch.take();
        let decoded = batch::decode(wire, &limits, &mut scratch);
        self.frontend.scratch.put(scratch);
        // It is unknown how much of an invalid batch was decompressed, so assume the maximum.
        *processed_bytes += match &decoded {
            Ok(decoded) => decoded.batch.len(),
            Err(_) => limits.inflated_bytes_max,
        };
        let mut decoded = decoded.inspect_err(|error| self.report(error))?;
        plant!("empty-value-as-null" => replace_empty_values_with_null(&mut decoded.batch));
        if topic.settings.cleanup_policy.compact {
            decoded.check_keys()?;
        }
        self.check_pushed(topic, &decoded.batch, self.placed_in.get())?;
        if decoded.has_headers && !self.context.access.is_exempt() {
            self.check_publisher_headers(topic.id, &decoded.batch)?;
            self.check_retained(topic.id, &decoded.batch)?;
        }
        if decoded.is_transactional() {
            self.check_transactional(partition, decoded.batch.facts())?;
        }
        let (bytes, segment_bytes) = (decoded.wire_len, topic.settings.segment_bytes);
        if bytes as u64 > segment_bytes {
            let why = format!("a batch of {bytes} bytes exceeds segment.bytes ({segment_bytes})");
            return Err(BatchRejection::new(ResponseError::RecordListTooLarge, why));
        }
        let codec = topic_codec(topic.settings.compression);
        // Consumers may get the producer's own bytes from the tail cache only if validation changed
        // nothing, and the topic asks for no other codec.
        let is_servable = decoded.is_original && codec.is_none_or(|codec| codec == decoded.codec);
        let is_cached = is_servable
            && self.broker.has_tail_cache()
            && (decoded.codec != batch::Codec::None || partition.expects_tail_reads());
        let original = is_cached.then(|| {
            let wire = wire.slice(..decoded.wire_len);
            if wire.len() <= COPY_BYTES_MAX || wire.len() < self.request_bytes / 2 {
                Bytes::copy_from_slice(&wire)
            } else {
                wire
            }
        });
        let original =
            original.or_else(|| self.recompressed.take().filter(|_| decoded.is_original));
        let sender = Some(BatchSender {
            principal: self.context.principal(),
            routing_epoch: self.placed_in.get(),
        });
        let appended = append_to_leader(
            self.broker,
            partition,
            &topic.settings,
            &mut decoded.batch,
            original,
            acks,
            sender,
        );
        if let Ok(new) = &appended
            && !new.duplicate
        {
            if self.mapping.is_target(topic.id, &topic.name) {
                let key = partition.key();
                message_topics::on_produced(self.broker, key, new.base_offset, &decoded.batch);
                if decoded.has_headers {
                    self.charge_retained(&decoded.batch);
                }
            }
            let (counters, facts) = (self.context.counters, decoded.batch.facts());
            counters.records_in.add(facts.record_count.into());
            counters.bytes_in.add(bytes as u64);
            self.context
                .throttles
                .record_append(&self.frontend.quotas, bytes, decoded.batch.len());
        }
        appended.map_err(|rejection| match rejection {
            AppendRejection::Partition(error) => self.to_rejection(partition, wire, error),
            AppendRejection::Unmappable(index, why) => BatchRejection {
                records: vec![(index as _, why.clone())],
                ..BatchRejection::new(ResponseError::InvalidRecord, why)
            },
            AppendRejection::Misplaced => {
                BatchRejection::new(rejection.wire(), MISPLACED.to_owned())
            }
            other => BatchRejection::new(other.wire(), other.to_string()),
        })
    }

    /// Tells the operator about a rejected batch that Kafka may accept.
    #[cold]
    fn report(&self, error: &BatchError) {
        let context = self.context;
        match *error {
            BatchError::OldMagic(_) => {
                context.log_unsupported(self.broker.runtime(), Feature::MessageFormat, error)
            }
            BatchError::InflatedTooLarge { max } => {
                self.frontend.report([LimitExceeded::alone(
                    INFLATED,
                    context.principal(),
                    max,
                    max,
                )]);
            }
            _ => {}
        }
    }

    /// Maps `error` to a wire error. A sequence gap caused by an earlier retriable rejection gets
    /// that error again, not OUT_OF_ORDER_SEQUENCE_NUMBER.
    fn to_rejection(
        &self,
        partition: &Partition,
        wire: &Bytes,
        error: ProduceError,
    ) -> BatchRejection {
        let TopicIdPartition {
            topic,
            partition: index,
        } = partition.key();
        if let ProduceError::Log(AppendError::Producer(rejection)) = &error
            && let ProducerRejection::OutOfOrder { expected, .. } = *rejection
            && let Some(producer) = batch::producer_sequence(wire)
            && let topic_and_index = (topic, index.cast_signed())
            && let Some(earlier_error) = self.frontend.sequence_gaps.error_in_gap(
                self.context.principal(),
                topic_and_index,
                expected,
                &producer,
            )
        {
            self.broker.runtime().mark("produce.retriable-gap");
            return BatchRejection::new(
                earlier_error,
                "an earlier batch must be retried first".to_owned(),
            );
        }
        error.into()
    }
}

/// The memory in which the batch `wire` for `topic` is decoded: its frames and, if it is compressed, a
/// record of up to the limit.
pub(super) fn decoding_len(wire: &[u8], topic: Option<&TopicEntry>) -> usize {
    let codec = batch::BatchHeader::parse(wire).and_then(|header| header.codec());
    match (codec, topic) {
        (Ok(codec), Some(topic)) if codec != batch::Codec::None => wire
            .len()
            .max(2 * topic.settings.inflated_batch_bytes_max as usize),
        _ => wire.len(),
    }
}

fn limits(version: i16, settings: &TopicSettings, now_ms: i64) -> Limits {
    let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let (before, after) = (
        settings.timestamp_before_max_ms,
        settings.timestamp_after_max_ms,
    );
    Limits {
        batch_bytes_max: bytes(settings.batch_bytes_max),
        inflated_bytes_max: bytes(settings.inflated_batch_bytes_max),
        timestamps: match settings.timestamp_type {
            TimestampType::CreateTime => Timestamps::create(now_ms, ms(before), ms(after)),
            TimestampType::LogAppendTime => Timestamps::Append,
        },
        zstd: version >= 7,
        // Kafka counts a batch's size after recompression to the topic's codec. With such a codec, the
        // size of the packed segment is used instead of the size that the producer sent.
        stores_compressed_len: topic_codec(settings.compression)
            .is_none_or(|codec| codec == batch::Codec::None),
    }
}

/// Planted bug: turns the records with an empty value into tombstones.
#[cfg(debug_assertions)]
fn replace_empty_values_with_null(batch: &mut highwater_record::StagedBatch) {
    use highwater_record::{BatchBuilder, Flags, NewRecord};
    if !batch.frames().any(|frame| frame.value == Some(b"")) {
        return;
    }
    let facts = batch.facts();
    let mut builder = BatchBuilder::new(Flags(0), facts.attributes, facts.producer, batch.len());
    for frame in batch.frames() {
        builder.push(&NewRecord {
            timestamp: frame.timestamp,
            key: frame.key,
            value: frame.value.filter(|value| !value.is_empty()),
            headers: frame.headers,
        });
    }
    *batch = builder.finish();
}
