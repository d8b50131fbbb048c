//! Builds a stored batch from records that already have offsets, which may have gaps.

use bytes::BytesMut;
use highwater_types::{LeaderEpoch, Offset};

use crate::builder::empty_facts;
use crate::frame::toggle_mask;
use crate::new_frame::NewFrame;
use crate::staged::seal_first_frame;
use crate::{
    BatchFacts, BatchKind, CrcSeed, Flags, NewRecord, Producer, StagedBatch, TransactionMarker,
    crc, wire_len,
};

/// The header fields of a batch from another log.
#[derive(Clone, Copy, Debug)]
pub struct SparseHeader {
    /// The base offset; the first record may be above it.
    pub base: Offset,
    /// The leader epoch, below 2^31.
    pub leader_epoch: LeaderEpoch,
    /// See [`BatchFacts::attributes`]. The flags of the frames are derived from them.
    pub attributes: u16,
    /// The producer, with the sequence number of `base`.
    pub producer: Option<Producer>,
    /// See [`BatchFacts::delete_horizon`].
    pub delete_horizon: Option<i64>,
    /// Set for a transaction marker, which needs a producer and one record at `base`.
    pub marker: Option<TransactionMarker>,
}

/// Appends one batch in its on-disk form to a buffer, for an import or a link. The buffer is valid
/// only after [`SparseBuilder::finish`], and nothing else may change it until then.
#[derive(Debug)]
pub struct SparseBuilder {
    seed: CrcSeed,
    base: Offset,
    facts: BatchFacts,
    flags: u16,
    /// Where the batch starts in the buffer.
    at: usize,
    /// The smallest offset that the next record may have.
    next: Offset,
    /// The timestamp that the deltas of a v2 batch refer to.
    base_timestamp: i64,
    wire_len: usize,
}

impl SparseBuilder {
    /// Starts a batch of the partition of `seed` at the end of `out`.
    #[must_use]
    pub fn new(seed: CrcSeed, header: &SparseHeader, out: &BytesMut) -> Self {
        let has = |bit| header.attributes & bit != 0;
        let flags = (u16::from(has(BatchFacts::APPEND_TIME)) * Flags::APPEND_TIME)
            | (u16::from(has(BatchFacts::TRANSACTIONAL)) * Flags::TRANSACTIONAL)
            | (u16::from(has(BatchFacts::CONTROL)) * Flags::CONTROL);
        let kind = if has(BatchFacts::CONTROL) {
            BatchKind::Control
        } else {
            BatchKind::Records
        };
        Self {
            seed,
            base: header.base,
            facts: BatchFacts {
                leader_epoch: header.leader_epoch,
                attributes: header.attributes,
                producer: header.producer,
                delete_horizon: header.delete_horizon,
                marker: header.marker,
                ..empty_facts(kind)
            },
            flags,
            at: out.len(),
            next: header.base,
            base_timestamp: -1,
            wire_len: wire_len::BATCH_HEADER_BYTES,
        }
    }

    /// Appends `record` at `offset`. The key and value of a marker's record are not stored.
    ///
    /// # Panics
    /// If offsets do not increase, or the record is larger than [`crate::SECTIONS_BYTES_MAX`].
    pub fn push(&mut self, offset: Offset, record: &NewRecord<'_>, out: &mut BytesMut) {
        assert!(offset >= self.next, "{offset} is below {}", self.next);
        self.next = offset.plus(1);
        let (delta, at) = (offset.since(self.base), out.len());
        let marker = self.facts.marker.map(TransactionMarker::key_and_value);
        let (stored, served) = match &marker {
            None => (*record, *record),
            Some((key, value)) => {
                let with = |key, value| NewRecord {
                    timestamp: record.timestamp,
                    key,
                    value,
                    headers: &[],
                };
                (with(None, None), with(Some(&key[..]), Some(&value[..])))
            }
        };
        let frame = NewFrame {
            offset,
            batch_flags: self.flags,
            timestamp: stored.timestamp,
            data_crc: crc::crc32c(stored.value.unwrap_or_default()),
            key: stored.key,
            headers: stored.headers,
            protocol_data: &[],
            value: stored.value,
        };
        if self.facts.record_count == 0 {
            self.facts.base_delta = delta as u32;
            self.base_timestamp = self.facts.delete_horizon.unwrap_or(record.timestamp);
            // Only reserves space: `finish` writes the final batch facts.
            let first = NewFrame {
                batch_flags: self.flags | Flags::FIRST_OF_BATCH,
                protocol_data: &self.facts.encoded(),
                ..frame
            };
            first.put(out);
        } else {
            frame.put(out);
            let mask = self.seed.mask(offset, Some(self.facts.leader_epoch));
            toggle_mask(&mut out[at..], mask);
        }
        self.wire_len += wire_len::of_record(&served, None, self.base_timestamp, delta);
        self.facts.record_count += 1;
        self.facts.max_timestamp = self.facts.max_timestamp.max(record.timestamp);
    }

    /// Ends the batch before the offset `end`. Without records it becomes a placeholder, which
    /// keeps the producer and no attributes other than [`BatchFacts::NO_LEADER_EPOCH`].
    ///
    /// # Panics
    /// Unless the batch has between 1 and 2^31 offsets, which include those of all its records.
    pub fn finish(mut self, end: Offset, out: &mut BytesMut) {
        self.seal(end, out);
    }

    /// Like [`SparseBuilder::finish`], but returns a batch that a leader can append.
    ///
    /// # Panics
    /// Also if the batch has no records.
    #[must_use]
    pub fn into_staged(mut self, end: Offset, mut out: BytesMut) -> StagedBatch {
        assert!(self.facts.record_count > 0, "the batch has no records");
        self.seal(end, &mut out);
        StagedBatch::new(out.split_off(self.at), self.facts, Some(self.seed))
    }

    fn seal(&mut self, end: Offset, out: &mut BytesMut) {
        let count = end.since(self.base);
        assert!((1..=1 << 31).contains(&count), "a batch of {count} offsets");
        assert!(end >= self.next, "{end} is below {}", self.next);
        self.facts.last_delta = (count - 1) as u32;
        if self.facts.record_count == 0 {
            let mut placeholder = StagedBatch::placeholder(&BatchFacts {
                attributes: self.facts.attributes & BatchFacts::NO_LEADER_EPOCH,
                delete_horizon: None,
                ..self.facts.clone()
            });
            placeholder.assign(self.seed, self.base, self.facts.leader_epoch);
            return out.extend_from_slice(placeholder.bytes());
        }
        let frames = &mut out[self.at..];
        self.facts.frames_len = u32::try_from(frames.len()).expect("a batch is below 4 GiB");
        self.facts.wire_len = wire_len::narrow(self.wire_len);
        let first = self.base.plus(u64::from(self.facts.base_delta));
        seal_first_frame(frames, &self.facts, self.seed, first);
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{Position, ProducerEpoch, ProducerId, TopicId};

    use super::*;
    use crate::{BatchBuilder, StoredBatch, TransactionOutcome};

    const RECORD: NewRecord<'static> = NewRecord {
        timestamp: 1_000,
        key: Some(b"key"),
        value: Some(b"value"),
        headers: &[],
    };
    const PRODUCER: Producer = Producer {
        id: ProducerId(9),
        epoch: ProducerEpoch(1),
        base_sequence: 5,
    };
    const HEADER: SparseHeader = SparseHeader {
        base: Offset(10),
        leader_epoch: LeaderEpoch(3),
        attributes: 0,
        producer: Some(PRODUCER),
        delete_horizon: None,
        marker: None,
    };

    fn seed() -> CrcSeed {
        CrcSeed::new(TopicId([7; 16]), 2)
    }

    fn built(header: &SparseHeader, offsets: &[u64], end: u64) -> BytesMut {
        let mut out = BytesMut::from(&b"earlier"[..]);
        let mut builder = SparseBuilder::new(seed(), header, &out);
        for offset in offsets {
            builder.push(Offset(*offset), &RECORD, &mut out);
        }
        builder.finish(Offset(end), &mut out);
        out.split_off(7)
    }

    #[test]
    fn a_batch_equals_the_one_that_produce_and_compaction_leave() {
        let mut builder = BatchBuilder::new(Flags(0), 0, Some(PRODUCER), 0);
        (0..5).for_each(|_| _ = builder.push(&RECORD));
        let mut staged = builder.finish();
        staged.assign(seed(), HEADER.base, HEADER.leader_epoch);
        let whole = StoredBatch::parse(staged.bytes(), Position(0), seed());
        let whole = whole.expect("it is valid").expect("it is complete");
        for offsets in [&[10, 11, 12, 13, 14][..], &[11, 13], &[14], &[]] {
            let kept = whole.retain(None, |frame| offsets.contains(&frame.offset.0));
            assert_eq!(Ok(built(&HEADER, offsets, 15)), kept, "{offsets:?}");
        }
    }

    #[test]
    fn a_marker_equals_the_one_that_the_coordinator_writes() {
        let marker = TransactionMarker {
            outcome: TransactionOutcome::Commit,
            coordinator_epoch: 4,
        };
        let mut staged =
            StagedBatch::transaction_marker(PRODUCER.id, PRODUCER.epoch, marker, RECORD.timestamp);
        staged.assign(seed(), HEADER.base, HEADER.leader_epoch);
        let header = SparseHeader {
            attributes: BatchFacts::TRANSACTIONAL | BatchFacts::CONTROL,
            producer: staged.facts().producer,
            marker: Some(marker),
            ..HEADER
        };
        assert_eq!(built(&header, &[10], 11), staged.bytes());
    }
}
