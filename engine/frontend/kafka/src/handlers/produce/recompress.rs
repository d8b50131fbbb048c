//! Compresses a produced batch in the codec of its topic's `compression.type`, for the tail cache.
//!
//! Consumers at the tail then get that codec, as from Kafka, and the packer reuses the result (ADR 29). Without
//! such consumers only the packer compresses, so that the producer does not wait.

use bytes::Bytes;
use highwater_broker::{HostedPartition, TopicEntry};
use highwater_log::BatchCodec;
use highwater_metadata::settings::{Compression, TimestampType};
use highwater_partition::batch_codec_of;
use highwater_protocol_kafka::batch::{BatchHeader, Codec, Compressor, Scratch};
use highwater_protocol_kafka::message::messages::produce_request::PartitionProduceData;

use super::BatchAppender;

/// A batch with more bytes of records is left to the packer, which compresses it in pieces. This bounds the
/// memory and the duration of a job.
const RECORDS_BYTES_MAX: usize = 4 << 20;

/// A batch that has to be compressed before it is appended. It has not been validated yet.
pub(super) struct Recompression {
    wire: Bytes,
    compressor: Compressor,
}

impl BatchAppender<'_> {
    /// Returns the job for the batch in `data`, if consumers at the tail expect it in another codec.
    pub(super) fn recompression(
        &self,
        topic: &TopicEntry,
        data: &PartitionProduceData,
    ) -> Option<Recompression> {
        let BatchCodec::Topic(codec, level) = batch_codec_of(topic.settings.compression) else {
            return None;
        };
        let HostedPartition::Online(partition) = topic.partitions.get(data.index as usize)? else {
            return None;
        };
        let wire = data.records.as_ref()?;
        let is_cached = self.broker.has_tail_cache()
            && topic.settings.timestamp_type == TimestampType::CreateTime
            && partition.expects_tail_reads();
        let is_acceptable =
            !self.is_over_quota && wire.len() as u64 <= topic.settings.batch_bytes_max;
        let sent = BatchHeader::parse(wire).ok()?.codec().ok()?;
        (sent != codec && is_cached && is_acceptable).then(|| Recompression {
            wire: wire.clone(),
            compressor: Compressor::new(codec, level),
        })
    }

    /// Runs `job` on the compute pool, because a high level takes long. Returns `None` if the batch is
    /// malformed or too large.
    pub(super) async fn recompress(&self, job: Recompression) -> Option<Bytes> {
        let Recompression {
            wire,
            mut compressor,
        } = job;
        let job = move || compressor.recompress(&wire, RECORDS_BYTES_MAX, &mut Scratch::new());
        let recompressed = self.frontend.compute(self.context.principal(), job).await;
        self.broker.runtime().mark("produce.recompressed");
        recompressed.ok()
    }
}

/// The codec in which consumers receive the batches of a topic; `None` if it is the producer's.
pub(super) fn topic_codec(compression: Compression) -> Option<Codec> {
    match batch_codec_of(compression) {
        BatchCodec::None => Some(Codec::None),
        BatchCodec::Producer => None,
        BatchCodec::Topic(codec, _) => Some(codec),
    }
}
