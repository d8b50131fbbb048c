//! The segment header: the first frame of every segment file, which identifies the partition and
//! the start offset.
//!
//! It is a batch of kind `SegmentHeader` with one frame, which carries the segment's start offset
//! but does not occupy an offset in the log. After the batch facts, its protocol data holds
//!
//! ```text
//! header_version u8 (1) | topic_id [16] | partition u32 | segment_no u64 | created_ms i64
//!   | generation u32 | last_no u64
//! ```
//!
//! Specified in `docs/format/record.md`.

use bytes::{Buf, BufMut, BytesMut};
use highwater_types::{LeaderEpoch, Offset, Position, SegmentNo, TopicId};

use crate::facts::FACTS_FIXED_BYTES;
use crate::frame::METADATA_FIXED_BYTES;
use crate::{
    BatchFacts, BatchHead, BatchKind, Corrupt, CorruptReason, CrcSeed, FIXED_BYTES, StagedBatch,
};

/// The version of the header that this build writes and reads.
const HEADER_VERSION: u8 = 1;

/// The size of the header fields that follow the batch facts, in bytes.
const EXTRA_BYTES: usize = 49;

/// The decoded header of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The topic that the segment belongs to.
    pub topic_id: TopicId,
    /// The partition that the segment belongs to.
    pub partition: u32,
    /// The segment number.
    pub segment_no: SegmentNo,
    /// The offset assigned to the first record of the segment.
    pub start_offset: Offset,
    /// When the segment was created, in wall-clock ms.
    pub created_ms: i64,
    /// How often the file of this segment number was rewritten; 0 for a file written by appends.
    pub generation: u32,
    /// The file replaces the segments from `segment_no` to `last_no`, inclusive. Equal to
    /// `segment_no` unless segments were merged, and never lower.
    pub last_no: SegmentNo,
}

impl SegmentHeader {
    /// The encoded size of the header in bytes; the first batch follows it.
    pub const LEN: usize = FIXED_BYTES + METADATA_FIXED_BYTES + FACTS_FIXED_BYTES + EXTRA_BYTES;

    /// The maximum size of the header in any later version, in bytes.
    pub const LEN_MAX: usize = 512;

    /// Encodes the header in its on-disk form.
    #[must_use]
    pub fn encode(&self) -> BytesMut {
        let mut extra = BytesMut::with_capacity(EXTRA_BYTES);
        extra.put_u8(HEADER_VERSION);
        extra.put_slice(&self.topic_id.0);
        extra.put_u32(self.partition);
        extra.put_u64(self.segment_no.0);
        extra.put_i64(self.created_ms);
        extra.put_u32(self.generation);
        extra.put_u64(self.last_no.0);
        let facts = BatchFacts {
            kind: BatchKind::SegmentHeader,
            base_delta: 0,
            last_delta: 0,
            record_count: 1,
            frames_len: Self::LEN as u32,
            wire_len: 0,
            leader_epoch: LeaderEpoch(0),
            attributes: 0,
            max_timestamp: self.created_ms,
            producer: None,
            delete_horizon: None,
            marker: None,
            compressed_len: None,
            records_crc: None,
        };
        let mut staged = StagedBatch::of_one_frame(facts, &extra);
        staged.assign(CrcSeed::SEGMENT_HEADER, self.start_offset, LeaderEpoch(0));
        assert_eq!(staged.len(), Self::LEN);
        staged.into_bytes()
    }

    /// Decodes the header at the start of a segment file and verifies its CRC.
    ///
    /// Returns `Ok(None)` if `input` ends inside the header or starts with zeros: the file was
    /// created but its header never reached the disk, so it holds no records.
    ///
    /// # Errors
    /// [`Corrupt`] if the file is not a segment, or has a version that this build does not support.
    pub fn decode(input: &[u8]) -> Result<Option<Self>, Corrupt> {
        let at = Position(0);
        let corrupt = |reason| Err(Corrupt { at, reason });
        let Some((head, extra)) = BatchHead::parse_with_extra(input, at, CrcSeed::SEGMENT_HEADER)?
        else {
            return Ok(None);
        };
        if head.facts.kind != BatchKind::SegmentHeader {
            return corrupt(CorruptReason::BatchStart);
        }
        match extra.first() {
            Some(&HEADER_VERSION) => {}
            Some(_) => return corrupt(CorruptReason::UnknownFormat),
            None => return corrupt(CorruptReason::Facts),
        }
        if extra.len() != EXTRA_BYTES {
            return corrupt(CorruptReason::Facts);
        }
        let mut rest = &extra[1..];
        let mut topic_id = TopicId::NONE;
        rest.copy_to_slice(&mut topic_id.0);
        let header = Self {
            topic_id,
            partition: rest.get_u32(),
            segment_no: SegmentNo(rest.get_u64()),
            start_offset: head.first_offset,
            created_ms: rest.get_i64(),
            generation: rest.get_u32(),
            last_no: SegmentNo(rest.get_u64()),
        };
        if header.last_no < header.segment_no {
            return corrupt(CorruptReason::Facts);
        }
        Ok(Some(header))
    }
}
