//! Appends one batch of a Produce request.

use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::{Broker, Catalog, Place, TopicEntry};
use highwater_log::{AppendError, ProducerRefusal};
use highwater_metadata::settings::{TimestampType, TopicSettings};
use highwater_partition::{Acks, Appended, Partition, ProduceError};
use highwater_protocol_kafka::batch::{self, Limits, Timestamps};
use highwater_protocol_peer::PEER_FRAME_BYTES_MAX;
use highwater_runtime::Runtime;

use crate::KafkaFrontend;
use crate::error_code::{Refused, ResponseError};
use crate::handlers::groups::NO_TRANSACTIONS;

/// A batch of up to this size is copied for the tail, and so is one that is less than half of its
/// request: otherwise it would keep the whole request's buffer in memory.
const COPY_BYTES_MAX: usize = 16 << 10;

/// The largest stored batch. Followers get a batch whole, in one message with other records.
const STORED_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - (8 << 20);

/// What all batches of a request have in common.
pub(super) struct Shared<'a, R: Runtime> {
    pub(super) frontend: &'a KafkaFrontend<R>,
    pub(super) broker: &'a Arc<Broker<R>>,
    pub(super) catalog: Arc<Catalog<R>>,
    pub(super) version: i16,
    pub(super) acks: Result<Acks, ResponseError>,
    pub(super) transactional: bool,
    /// Bytes of all batches of the request.
    pub(super) bytes: usize,
}

impl<R: Runtime> Shared<'_, R> {
    /// Decodes one batch outside the partition's lock and appends it. Adds to `work` how many bytes
    /// of records that took.
    pub(super) fn append(
        &self,
        topic: &TopicEntry<R>,
        index: i32,
        records: Option<Bytes>,
        work: &mut usize,
    ) -> Result<Appended, Refused> {
        let appended = self.append_at(topic, index, records.as_ref(), work);
        if let Err(why) = &appended
            && let Some(place) = records.as_ref().and_then(|wire| batch::place(wire))
        {
            self.frontend
                .postponed
                .note((topic.id, index), &place, why.error);
        }
        appended
    }

    fn append_at(
        &self,
        topic: &TopicEntry<R>,
        index: i32,
        records: Option<&Bytes>,
        work: &mut usize,
    ) -> Result<Appended, Refused> {
        let acks = self.acks?;
        if self.transactional {
            return Err(NO_TRANSACTIONS.into());
        }
        if topic.internal {
            return Err(ResponseError::InvalidTopicException.into());
        }
        let partition = usize::try_from(index)
            .ok()
            .and_then(|index| topic.partitions.get(index))
            .ok_or(ResponseError::UnknownTopicOrPartition)?;
        let partition = match partition {
            Place::Here(partition) => partition,
            Place::Missing => return Err(ResponseError::KafkaStorageError.into()),
            Place::Elsewhere => return Err(ResponseError::NotLeaderOrFollower.into()),
        };
        let wire = records.ok_or_else(|| {
            Refused::new(
                ResponseError::InvalidRecord,
                "the request has no batch".to_owned(),
            )
        })?;
        let appended = self.append_to(partition, topic, wire, acks, work);
        if appended.is_err()
            && let Some(place) = batch::place(wire)
        {
            partition.refuse(&place);
        }
        appended
    }

    fn append_to(
        &self,
        partition: &Arc<Partition<R>>,
        topic: &TopicEntry<R>,
        wire: &Bytes,
        acks: Acks,
        work: &mut usize,
    ) -> Result<Appended, Refused> {
        if self.broker.disk_is_full() {
            let why = "the disk is nearly full: free space or delete records".to_owned();
            return Err(Refused::new(ResponseError::KafkaStorageError, why));
        }
        let now_ms = self.broker.runtime().wall_ms();
        let limits = limits(self.version, &topic.settings, now_ms);
        let mut scratch = self.frontend.scratch.take();
        let decoded = batch::decode(wire, &limits, &mut scratch);
        self.frontend.scratch.put(scratch);
        // How far a bad batch was unpacked is not known: it may have been the whole.
        *work += match &decoded {
            Ok(decoded) => decoded.batch.len(),
            Err(_) => limits.inflated_bytes_max,
        };
        let mut decoded = decoded?;
        if decoded.is_transactional() {
            // Readers would see it as committed, though its transaction is never decided (kafka
            // item 12).
            return Err(NO_TRANSACTIONS.into());
        }
        let (bytes, segment_bytes) = (decoded.wire_len, topic.settings.segment_bytes);
        if bytes as u64 > segment_bytes {
            let why = format!("{bytes} bytes are more than segment.bytes ({segment_bytes})");
            return Err(Refused::new(ResponseError::RecordListTooLarge, why));
        }
        if decoded.batch.len() > STORED_BYTES_MAX {
            let why = format!(
                "its records take {} bytes here, and {STORED_BYTES_MAX} is the most: send fewer at once",
                decoded.batch.len()
            );
            return Err(Refused::new(ResponseError::MessageTooLarge, why));
        }
        if limits.timestamps == Timestamps::Append {
            decoded.batch.stamp_append_time(now_ms);
        }
        let original = (decoded.is_original && self.broker.keeps_tails()).then(|| {
            let wire = wire.slice(..decoded.wire_len);
            if wire.len() <= COPY_BYTES_MAX || wire.len() < self.bytes / 2 {
                Bytes::copy_from_slice(&wire)
            } else {
                wire
            }
        });
        match partition.append(&mut decoded.batch, original, acks, now_ms) {
            // Another broker may lead by now and have the producer's earlier batches. Producers
            // give up at this error, so it must not be sent.
            Err(ProduceError::Log(AppendError::Producer(_))) if self.broker.may_be_deposed() => {
                self.broker.runtime().mark("produce.may-be-deposed");
                Err(ResponseError::NotLeaderOrFollower.into())
            }
            Err(error) => Err(self.refusal(partition, wire, error)),
            Ok(appended) => Ok(appended),
        }
    }

    /// What the producer is told of `error`: to send the batch again, if one that was postponed
    /// here is missing before it.
    fn refusal(&self, partition: &Partition<R>, wire: &Bytes, error: ProduceError) -> Refused {
        let (topic, index) = partition.key();
        if let ProduceError::Log(AppendError::Producer(refusal)) = &error
            && let ProducerRefusal::OutOfOrder { expected, .. } = *refusal
            && let Some(place) = batch::place(wire)
            && let named = (topic, index.cast_signed())
            && let Some(later) = self.frontend.postponed.in_gap(named, expected, &place)
        {
            self.broker.runtime().mark("produce.postponed");
            return Refused::new(later, "an earlier batch has to be sent again".to_owned());
        }
        error.into()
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
    }
}
