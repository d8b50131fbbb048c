//! Converts the batches of a Kafka partition to Highwater's stored batches.
//!
//! Stored batches cover every offset and have leader epochs that never decrease, while Kafka's have
//! gaps and may lack an epoch. Gaps become placeholders, split where an epoch starts.

use std::error::Error;

use bytes::BytesMut;
use highwater_protocol_kafka::batch::{attribute, varint};
use highwater_record::{
    BatchFacts, CrcSeed, NewRecord, Producer, SparseBuilder, SparseHeader, TransactionMarker,
};
use highwater_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::{Batch, EpochStart, TimestampType};

/// A chunk is passed on when it has this size: small enough to stay in the CPU's cache.
const CHUNK_BYTES: usize = 256 << 10;
/// A batch is split when it reaches this size in stored form, which is not compressed.
const BATCH_BYTES: usize = 8 << 20;
/// With the records before it in its batch, a larger record may not fit into a replica fetch.
const RECORD_BYTES_MAX: usize = 110 << 20;
/// The most offsets in a chunk before its last batch, and in a placeholder. A segment has at most
/// 2^31 before its last batch.
const SPAN_MAX: u64 = 1 << 30;
/// The most offsets in all gaps of a log. No checksum covers a base offset, and each 2^31 offsets
/// cost a segment.
const GAP_MAX: u64 = 1 << 40;

/// Consecutive stored batches.
pub struct Chunk<'a> {
    /// The base offset of the first batch: the end of the previous chunk, if there is one.
    pub base: Offset,
    /// The batches in their on-disk form.
    pub batches: &'a [u8],
    /// Whether Kafka's log has a segment boundary before the chunk.
    pub rolls: bool,
}

/// Takes the output of a [`Converter`].
pub type ChunkSink<'a> = dyn FnMut(Chunk<'_>) -> Result<(), Box<dyn Error>> + 'a;

/// Why a conversion stopped. Its output is incomplete and must be discarded.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The offsets jump too far. The partition cannot be converted.
    #[error("its offsets jump from {0} to {1}, which is too far for the gaps left by compaction")]
    Gap(Offset, Offset),
    /// The record at this offset has this many bytes. The partition cannot be converted.
    #[error(
        "the record at offset {0} is intact, but has {1} bytes, and at most {RECORD_BYTES_MAX} can \
         be stored; delete the records up to it in Kafka, and import again"
    )]
    RecordTooLarge(Offset, usize),
    /// The sink failed.
    #[error(transparent)]
    Sink(Box<dyn Error>),
}

/// What a conversion has seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Converted {
    /// No batch at or above this offset lacks records; 0 if none does.
    pub gaps_end: Offset,
    /// The newest leader epoch that was written; `None` if no batch has one.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The number of batches whose leader epoch was below an earlier one, and was raised to it.
    pub raised_epoch_count: u64,
    /// The newest coordinator epoch in a transaction marker.
    pub coordinator_epoch: i32,
    /// The smallest of the batches' largest timestamps, from the log start offset on.
    pub oldest_ms: Option<i64>,
}

/// Converts one partition, in offset order.
pub struct Converter {
    seed: CrcSeed,
    log_start: Offset,
    epochs: Vec<EpochStart>,
    /// The offset after the last batch; `None` before the first.
    end: Option<Offset>,
    /// The chunk that is being filled, its base offset, and whether it begins a segment.
    out: BytesMut,
    base: Offset,
    rolls: bool,
    /// The segment of the last batch.
    file: String,
    /// The number of offsets in the gaps so far.
    gap_len: u64,
    headers: BytesMut,
    converted: Converted,
}

impl Converter {
    /// Starts a log that has the log start offset `log_start` and the checkpointed `epochs`, for the
    /// partition of `seed`.
    #[must_use]
    pub fn new(seed: CrcSeed, log_start: Offset, epochs: Vec<EpochStart>) -> Self {
        Self {
            seed,
            log_start,
            epochs,
            end: None,
            out: BytesMut::new(),
            base: log_start,
            rolls: false,
            file: String::new(),
            gap_len: 0,
            headers: BytesMut::new(),
            converted: Converted::default(),
        }
    }

    /// Converts the next batch of a [`crate::Reader`], with its records below the log start offset.
    ///
    /// # Errors
    /// [`ConvertError`].
    pub fn push(
        &mut self,
        batch: &Batch<'_>,
        sink: &mut ChunkSink<'_>,
    ) -> Result<(), ConvertError> {
        let own_epoch = LeaderEpoch::from_wire(batch.header.leader_epoch);
        let known_epoch = self.converted.leader_epoch;
        self.fill_gap(batch.base_offset(), own_epoch.max(known_epoch), sink)?;
        if self.file != batch.file {
            // Retention deletes whole segments, and so keeps the granularity that it had.
            self.flush(sink)?;
            self.rolls = !self.file.is_empty();
            batch.file.clone_into(&mut self.file);
        }
        let mut header = header_of(batch, own_epoch.max(known_epoch).unwrap_or_default());
        self.observe(batch, &header, own_epoch);
        let mut builder = SparseBuilder::new(self.seed, &header, &self.out);
        for record in batch.all_records() {
            let fields = [record.key, record.value, Some(record.headers.encoded())];
            let len = fields.into_iter().flatten().map(<[u8]>::len).sum();
            if len > RECORD_BYTES_MAX {
                if record.offset < self.log_start {
                    self.converted.gaps_end = batch.last_offset().plus(1);
                    continue;
                }
                return Err(ConvertError::RecordTooLarge(record.offset, len));
            }
            if self.out.len() >= CHUNK_BYTES + BATCH_BYTES {
                self.finish_batch(builder, record.offset, sink)?;
                if let Some(producer) = header.producer.as_mut().filter(|it| it.base_sequence >= 0)
                {
                    let skipped = record.offset.since(header.base) as i32;
                    producer.base_sequence =
                        producer.base_sequence.wrapping_add(skipped) & i32::MAX;
                }
                header.base = record.offset;
                builder = SparseBuilder::new(self.seed, &header, &self.out);
            }
            self.headers.clear();
            if record.headers.len() > 0 {
                varint::put(record.headers.len() as i64, &mut self.headers);
                self.headers.extend_from_slice(record.headers.encoded());
            }
            let new = NewRecord {
                timestamp: record.timestamp,
                key: record.key,
                value: record.value,
                headers: &self.headers,
            };
            builder.push(record.offset, &new, &mut self.out);
        }
        self.finish_batch(builder, batch.last_offset().plus(1), sink)
    }

    /// Ends the log at `log_end`, which may be above its last batch.
    ///
    /// # Errors
    /// [`ConvertError`].
    pub fn finish(
        &mut self,
        log_end: Offset,
        sink: &mut ChunkSink<'_>,
    ) -> Result<Converted, ConvertError> {
        self.fill_gap(log_end, Some(LeaderEpoch::MAX), sink)?;
        self.flush(sink)?;
        Ok(self.converted)
    }

    fn observe(&mut self, batch: &Batch<'_>, header: &SparseHeader, own: Option<LeaderEpoch>) {
        let (seen, end) = (&mut self.converted, batch.last_offset().plus(1));
        if let Some(own) = own {
            seen.raised_epoch_count += u64::from(own < header.leader_epoch);
            seen.leader_epoch = Some(header.leader_epoch);
        }
        if batch.header.record_count as u64 != end.since(header.base) {
            seen.gaps_end = end;
        }
        if let Some(marker) = header.marker {
            seen.coordinator_epoch = seen.coordinator_epoch.max(marker.coordinator_epoch);
        }
        let newest_ms = batch.header.max_timestamp;
        if newest_ms >= 0 && end > self.log_start {
            seen.oldest_ms = Some(seen.oldest_ms.map_or(newest_ms, |it| it.min(newest_ms)));
        }
    }

    /// Writes placeholders up to `to`, with leader epochs of at most `epoch_max`.
    fn fill_gap(
        &mut self,
        to: Offset,
        epoch_max: Option<LeaderEpoch>,
        sink: &mut ChunkSink<'_>,
    ) -> Result<(), ConvertError> {
        if self.end.is_none() {
            self.base = self.log_start.min(to);
        }
        let mut from = *self.end.get_or_insert(self.base);
        self.gap_len += to.since(from);
        if self.gap_len > GAP_MAX {
            return Err(ConvertError::Gap(from, to));
        }
        while from < to {
            let started = self.epochs.partition_point(|it| it.start <= from);
            let listed = self.epochs[..started].last().map(|it| it.epoch);
            let epoch = listed.min(epoch_max).max(self.converted.leader_epoch);
            let next_start = self.epochs.get(started).map(|it| it.start);
            let end = next_start.filter(|it| *it > from).unwrap_or(to).min(to);
            let end = from.plus(end.since(from).min(SPAN_MAX));
            let header = SparseHeader {
                base: from,
                leader_epoch: epoch.unwrap_or_default(),
                attributes: u16::from(epoch.is_none()) * BatchFacts::NO_LEADER_EPOCH,
                producer: None,
                delete_horizon: None,
                marker: None,
            };
            self.finish_batch(SparseBuilder::new(self.seed, &header, &self.out), end, sink)?;
            (self.converted.leader_epoch, self.converted.gaps_end) = (epoch, end);
            from = end;
        }
        Ok(())
    }

    fn finish_batch(
        &mut self,
        builder: SparseBuilder,
        end: Offset,
        sink: &mut ChunkSink<'_>,
    ) -> Result<(), ConvertError> {
        builder.finish(end, &mut self.out);
        self.end = Some(end);
        if self.out.len() >= CHUNK_BYTES || end.since(self.base) >= SPAN_MAX {
            self.flush(sink)?;
        }
        Ok(())
    }

    fn flush(&mut self, sink: &mut ChunkSink<'_>) -> Result<(), ConvertError> {
        if let Some(end) = self.end.filter(|_| !self.out.is_empty()) {
            let chunk = Chunk {
                base: std::mem::replace(&mut self.base, end),
                batches: &self.out,
                rolls: std::mem::take(&mut self.rolls),
            };
            sink(chunk).map_err(ConvertError::Sink)?;
            self.out.clear();
        }
        Ok(())
    }
}

fn header_of(batch: &Batch<'_>, leader_epoch: LeaderEpoch) -> SparseHeader {
    let wire = &batch.header;
    let kept =
        attribute::CODEC | attribute::APPEND_TIME | attribute::TRANSACTIONAL | attribute::CONTROL;
    let has_no_timestamps = batch.timestamp_type() == TimestampType::None;
    let producer = (wire.producer_id >= 0).then_some(Producer {
        id: ProducerId(wire.producer_id),
        epoch: ProducerEpoch(wire.producer_epoch),
        base_sequence: wire.base_sequence,
    });
    let may_be_marker = producer.is_some() && wire.last_offset_delta == 0;
    let marker = batch.marker().filter(|_| may_be_marker);
    SparseHeader {
        base: batch.base_offset(),
        leader_epoch,
        attributes: (wire.attributes & kept)
            | (u16::from(wire.leader_epoch < 0) * BatchFacts::NO_LEADER_EPOCH)
            | (u16::from(has_no_timestamps) * BatchFacts::NO_TIMESTAMP_TYPE),
        producer,
        delete_horizon: batch.delete_horizon(),
        marker: marker.map(|it| TransactionMarker {
            outcome: it.outcome,
            coordinator_epoch: it.coordinator_epoch,
        }),
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol_kafka::batch::{BatchHeader, Codec};
    use highwater_record::StoredBatch;
    use highwater_types::{Position, TopicId};

    use super::*;

    /// Converts batches, each a base offset, a leader epoch and the value sizes of its records.
    /// Returns the base offset, end offset, leader epoch and base sequence of each stored batch.
    fn converted(
        batches: &[(i64, i32, &[usize])],
        epochs: &[(u32, u64)],
        log_end: u64,
    ) -> Result<Vec<(u64, u64, u32, Option<i32>)>, ConvertError> {
        let (seed, mut found) = (CrcSeed::new(TopicId([1; 16]), 0), Vec::new());
        let sink: &mut ChunkSink<'_> = &mut |mut chunk| {
            while let Some(batch) = StoredBatch::parse(chunk.batches, Position(0), seed)? {
                batch.verify()?;
                let (head, facts) = (&batch.head, &batch.head.facts);
                let (base, end) = (head.base_offset().0, head.end_offset().0);
                let sequence = facts.producer.map(|it| it.base_sequence);
                found.push((base, end, facts.leader_epoch.0, sequence));
                chunk.batches = &chunk.batches[batch.bytes.len()..];
            }
            Ok(())
        };
        let epochs = epochs.iter().map(|&(epoch, start)| EpochStart {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
        });
        let mut converter = Converter::new(seed, Offset(0), epochs.collect());
        for &(base_offset, leader_epoch, lens) in batches {
            let mut payload = BytesMut::new();
            for (delta, len) in (0..).zip(lens) {
                let mut body = BytesMut::from(&[0, 0, 2 * delta, 1][..]);
                varint::put(*len as i64, &mut body);
                body.resize(body.len() + len + 1, 0);
                varint::put(body.len() as i64, &mut payload);
                payload.extend_from_slice(&body);
            }
            let header = BatchHeader {
                base_offset,
                batch_len: 0,
                leader_epoch,
                crc: 0,
                attributes: 0,
                last_offset_delta: lens.len() as i32 - 1,
                base_timestamp: 0,
                max_timestamp: 0,
                producer_id: 1,
                producer_epoch: 0,
                base_sequence: i32::MAX,
                record_count: lens.len() as i32,
            };
            let batch = Batch {
                file: "a",
                position: Position(0),
                raw: &[],
                magic: 2,
                codec: Codec::None,
                header,
                payload: &payload,
                from: Offset(0),
                has_timestamps: true,
                inner_base: 0,
            };
            converter.push(&batch, sink)?;
        }
        converter.finish(Offset(log_end), sink)?;
        Ok(found)
    }

    const DATA: Option<i32> = Some(i32::MAX);

    #[test]
    fn gaps_are_split_where_an_epoch_starts() {
        let found = converted(&[(5, 3, &[1])], &[(1, 0), (2, 2), (3, 5), (4, 7)], 9);
        let gaps = [
            (0, 2, 1, None),
            (2, 5, 2, None),
            (6, 7, 3, None),
            (7, 9, 4, None),
        ];
        let expected = [gaps[0], gaps[1], (5, 6, 3, DATA), gaps[2], gaps[3]];
        assert_eq!(found.expect("it converts"), expected);
    }

    #[test]
    fn leader_epochs_never_decrease() {
        let found = converted(&[(0, 4, &[1]), (1, 2, &[1]), (2, -1, &[1])], &[], 3);
        let expected = [(0, 1, 4, DATA), (1, 2, 4, DATA), (2, 3, 4, DATA)];
        assert_eq!(found.expect("it converts"), expected);
    }

    #[test]
    fn a_large_batch_is_split_and_its_sequence_continues() {
        let found = converted(&[(0, 0, &[5 << 20; 3])], &[], 3);
        let expected = [(0, 2, 0, DATA), (2, 3, 0, Some(1))];
        assert_eq!(found.expect("it converts"), expected);
    }

    #[test]
    fn a_gap_has_a_limit() {
        let found = converted(&[(1 << 32, 0, &[1])], &[], (1 << 32) + 1);
        assert_eq!(found.expect("it converts").len(), 5);
        let found = converted(&[(1 << 62, 0, &[1])], &[], 0);
        assert!(matches!(found, Err(ConvertError::Gap(..))));
        let found = converted(&[(1 << 40, 0, &[1]), (2 << 40, 0, &[1])], &[], 0);
        assert!(matches!(found, Err(ConvertError::Gap(..))));
    }
}
