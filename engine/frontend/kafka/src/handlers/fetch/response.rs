//! Builds the Fetch response: watermarks, errors, and records as v2 batches.

use bytes::{Bytes, BytesMut};
use highwater_partition::{Isolation, Readable, TailBatch};
use highwater_protocol_kafka::batch::{self, HEADER_BYTES};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use highwater_protocol_kafka::message::messages::{BrokerId, FetchResponse, ProducerId, TopicName};
use highwater_record::{Corrupt, CrcSeed, Flags, StoredBatch};
use highwater_runtime::Runtime;
use highwater_types::{Offset, Position};

use super::compress::{self, Uncompressed};
use super::{Fetch, FetchTarget, ReadResult};
use crate::fetch_session::{FetchContext, Key, SentOffsets, SessionError};
use crate::metrics::record_count;

impl<R: Runtime> Fetch<'_, R> {
    /// Builds the response, and records in the fetch session which offsets were sent (KIP-227;
    /// kafka rule 68).
    pub(super) async fn build_response(
        &self,
        begin: FetchContext,
        found: Vec<ReadResult>,
    ) -> Result<(FetchResponse, Vec<Vec<Bytes>>), SessionError> {
        let reported = self.update_session(begin, &found)?;
        let session_id = if self.version >= 7 { begin.id() } else { 0 };
        let mut response = FetchResponse::default().with_session_id(session_id);
        let mut records = Vec::new();
        let mut uncompressed = Vec::new();
        for ((planned, found), reported) in self.plan.iter().zip(found).zip(reported) {
            if reported {
                if let Some(codec_and_level) = planned.codec_and_level
                    && let Some(Readable::Stored { .. }) = found.readable
                    && found.len > 0
                {
                    uncompressed.push(Uncompressed {
                        at: records.len(),
                        target: planned,
                        codec_and_level,
                    });
                }
                let (data, bytes) = self.partition_data(planned, found);
                push(&mut response, &planned.key, data);
                records.push(bytes);
            }
        }
        if !uncompressed.is_empty() {
            Box::pin(self.compress(uncompressed, &mut response, &mut records)).await;
        }
        crate::leader_hints::add_fetch_leader_hints(
            self.broker,
            self.listener,
            self.version,
            &mut response,
        );
        Ok((response, records))
    }

    /// Updates the fetch session and returns, for each partition, whether the response includes it.
    /// A full fetch includes all partitions; an incremental fetch only those that changed.
    fn update_session(
        &self,
        begin: FetchContext,
        found: &[ReadResult],
    ) -> Result<Vec<bool>, SessionError> {
        let mut sessions = self.frontend.sessions();
        let Some(session) = sessions.session(begin)? else {
            return Ok(vec![true; found.len()]);
        };
        let is_incremental = matches!(begin, FetchContext::Incremental { .. });
        if is_incremental {
            self.broker.runtime().mark("fetch.session");
        }
        let reported = self.plan.iter().zip(found).map(|(planned, found)| {
            let sent = found.offsets.map(|offsets| SentOffsets {
                high_watermark: offsets.high_watermark.wire(),
                last_stable: offsets.last_stable.wire(),
                log_start: offsets.start.wire(),
            });
            let update = found.len > 0
                || found.error.is_some()
                || found.diverging.is_some()
                || found.preferred.is_some()
                || sent.is_none_or(|sent| session.has_changed(&planned.key, sent));
            if update || !is_incremental {
                let sent = sent.filter(|_| found.error.is_none());
                session.record_sent(&planned.key, sent, found.len > 0);
            }
            update || !is_incremental
        });
        Ok(reported.collect())
    }

    fn partition_data(
        &self,
        planned: &FetchTarget<R>,
        found: ReadResult,
    ) -> (PartitionData, Vec<Bytes>) {
        let mut data = PartitionData::default()
            .with_partition_index(planned.key.partition)
            .with_high_watermark(-1)
            .with_last_stable_offset(-1)
            .with_log_start_offset(-1);
        data.aborted_transactions = match self.isolation {
            Isolation::ReadCommitted if found.error.is_none() => Some(
                found
                    .readable
                    .iter()
                    .flat_map(aborted_transactions)
                    .collect(),
            ),
            Isolation::ReadCommitted | Isolation::ReadUncommitted => None,
        };
        if let Some(offsets) = found.offsets {
            data.high_watermark = offsets.high_watermark.wire();
            data.last_stable_offset = offsets.last_stable.wire();
            data.log_start_offset = offsets.start.wire();
        }
        if let Some(error) = found.error {
            data.error_code = error.code();
        }
        if let Some(replica) = found.preferred {
            data.preferred_read_replica = BrokerId(replica.0.cast_signed());
        }
        if let Some((epoch, end)) = found.diverging {
            data.diverging_epoch.epoch = epoch.wire();
            data.diverging_epoch.end_offset = end.wire();
        }
        let from = Offset::from_wire(planned.params.fetch_offset).unwrap_or(Offset::ZERO);
        let max_bytes = match planned.codec_and_level {
            Some(_) => planned
                .params
                .max_bytes
                .min(compress::READ_BYTES_MAX as i32),
            None => planned.params.max_bytes,
        };
        match found
            .readable
            .map(|readable| self.encode_records(readable, from, max_bytes))
        {
            None => (data, Vec::new()),
            Some(Ok(bytes)) => (data, bytes),
            Some(Err(error)) => {
                self.broker.log_corrupt(&planned.label(), &error);
                planned.request_scrub();
                data.error_code = planned.corruption_error().code();
                (data, Vec::new())
            }
        }
    }

    /// Converts the records that were read to v2 batches.
    fn encode_records(
        &self,
        readable: Readable,
        from: Offset,
        max_bytes: i32,
    ) -> Result<Vec<Bytes>, Corrupt> {
        match readable {
            Readable::Stored { bytes, .. } if bytes.is_empty() => Ok(Vec::new()),
            Readable::Stored { bytes, seed, .. } => {
                // If the first batch exceeds the response size limit, only part of it is sent.
                let max_bytes = usize::try_from(max_bytes).unwrap_or(0);
                let max_bytes = max_bytes.min(self.broker.response_memory().room());
                let len = bytes.len().min(max_bytes + batch::PIECE_BYTES_MAX);
                let mut out = self.frontend.buffers.take(len);
                let from_mqtt = reframe(&bytes, seed, from, max_bytes, &mut out)?;
                self.counters.mqtt_records_out.add(from_mqtt);
                Ok(vec![out.freeze()])
            }
            Readable::Tail { batches, .. } => Ok(batches.iter().flat_map(original_parts).collect()),
        }
    }
}

/// The aborted transactions among the batches of `readable`, which the consumer skips (kafka rule
/// 65).
fn aborted_transactions(readable: &Readable) -> impl Iterator<Item = AbortedTransaction> {
    let (Readable::Stored { aborted, .. } | Readable::Tail { aborted, .. }) = readable;
    aborted.iter().map(|aborted| {
        AbortedTransaction::default()
            .with_producer_id(ProducerId(aborted.producer.0))
            .with_first_offset(aborted.first_offset.wire())
    })
}

/// Encodes stored batches as v2 batches until `max_bytes` are written. Writes at least one batch.
/// Returns how many of the records MQTT clients have published.
fn reframe(
    stored: &[u8],
    seed: CrcSeed,
    from: Offset,
    max_bytes: usize,
    out: &mut BytesMut,
) -> Result<u64, Corrupt> {
    let (mut at, mut from_mqtt) = (0, 0);
    while let Some(batch) = StoredBatch::parse(&stored[at..], Position(at as u64), seed)? {
        let left = max_bytes.saturating_sub(out.len());
        if left == 0 && !out.is_empty() {
            break;
        }
        let start = out.len();
        let encoded = batch::encode(&batch, from, left, out)?;
        if let Some(Ok(first)) = batch.frames().next()
            && first.flags.has(Flags::ORIGIN_MQTT)
        {
            from_mqtt += record_count(&[&out[start..]]);
        }
        if !encoded.is_whole {
            break;
        }
        at += batch.bytes.len();
    }
    Ok(from_mqtt)
}

/// Returns a batch from the tail cache in two parts: a copy of its header, patched with the base
/// offset and leader epoch from the log, and the producer's unchanged records.
fn original_parts(kept: &TailBatch) -> [Bytes; 2] {
    let mut header = BytesMut::from(&kept.wire[..HEADER_BYTES]);
    batch::original::patch(&mut header, kept.base_offset, kept.epoch);
    [header.freeze(), kept.wire.slice(HEADER_BYTES..)]
}

/// Adds a partition to the response, reusing the last topic entry if it is for the same topic.
fn push(response: &mut FetchResponse, key: &Key, data: PartitionData) {
    let same = |topic: &FetchableTopicResponse| {
        *topic.topic.0 == *key.name && topic.topic_id == key.id.uuid()
    };
    match response.responses.last_mut() {
        Some(topic) if same(topic) => topic.partitions.push(data),
        Some(_) | None => response.responses.push(
            FetchableTopicResponse::default()
                .with_topic(TopicName(StrBytes::from_string(key.name.to_string())))
                .with_topic_id(key.id.uuid())
                .with_partitions(vec![data]),
        ),
    }
}
