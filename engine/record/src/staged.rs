//! A complete batch that gets its offsets and leader epoch under the log's lock.

use bytes::{BufMut, BytesMut};
use highwater_types::{LeaderEpoch, Offset, Position, ProducerEpoch, ProducerId};

use crate::builder::empty_facts;
use crate::frame::{self, at};
use crate::new_frame::NewFrame;
use crate::{
    BatchFacts, BatchKind, Corrupt, CorruptReason, CrcSeed, FIXED_BYTES, Flags, FrameView, Frames,
    Producer, StoredBatch, TransactionMarker, crc, wire_len,
};

/// A complete batch without offsets. Its frames are valid only after [`StagedBatch::assign`].
pub struct StagedBatch {
    frames: BytesMut,
    facts: BatchFacts,
    /// The seed of the last `assign`; `None` while the frame CRCs have no location mask.
    seed: Option<CrcSeed>,
}

impl std::fmt::Debug for StagedBatch {
    /// Prints only the batch facts, which include the length; the frames would be too long.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StagedBatch")
            .field("facts", &self.facts)
            .finish_non_exhaustive()
    }
}

impl StagedBatch {
    /// Wraps `frames`, whose CRCs have the location masks of `seed`, or none yet.
    pub(crate) fn new(frames: BytesMut, facts: BatchFacts, seed: Option<CrcSeed>) -> Self {
        Self {
            frames,
            facts,
            seed,
        }
    }

    /// Creates a placeholder for `count` offsets without records.
    ///
    /// # Panics
    /// Unless `count` is between 1 and 2^31.
    #[must_use]
    pub fn gap(count: u64) -> Self {
        assert!((1..=1 << 31).contains(&count), "a batch of {count} offsets");
        Self::placeholder(&BatchFacts {
            last_delta: (count - 1) as u32,
            ..empty_facts(BatchKind::Placeholder)
        })
    }

    /// Creates a placeholder batch: one frame that has no application record and occupies one
    /// offset.
    ///
    /// # Panics
    /// If `kind` is not [`BatchKind::Placeholder`]. Use [`BatchBuilder`] for records and
    /// [`crate::SegmentHeader`] for segment headers.
    #[must_use]
    pub fn marker(kind: BatchKind, timestamp: i64) -> Self {
        assert_eq!(
            kind,
            BatchKind::Placeholder,
            "a marker batch must be a placeholder"
        );
        Self::of_one_frame(
            BatchFacts {
                max_timestamp: timestamp,
                ..empty_facts(kind)
            },
            &[],
        )
    }

    /// Creates the control batch that ends the open transaction of a producer. `timestamp` is in ms
    /// since the Unix epoch. The frame has no key or value: the marker is in the batch facts.
    #[must_use]
    pub fn transaction_marker(
        id: ProducerId,
        epoch: ProducerEpoch,
        marker: TransactionMarker,
        timestamp: i64,
    ) -> Self {
        let facts = BatchFacts {
            attributes: BatchFacts::TRANSACTIONAL | BatchFacts::CONTROL,
            max_timestamp: timestamp,
            producer: Some(Producer {
                id,
                epoch,
                base_sequence: -1,
            }),
            marker: Some(marker),
            ..empty_facts(BatchKind::Control)
        };
        Self::of_one_frame(facts, &[])
    }

    /// Creates the placeholder that preserves `facts` after all records of their batch are removed.
    #[must_use]
    pub fn placeholder(facts: &BatchFacts) -> Self {
        let kind = BatchKind::Placeholder;
        // The frame gets the batch's last offset, which preserves the log end offset.
        let base_delta = facts.last_delta;
        Self::of_one_frame(
            BatchFacts {
                kind,
                base_delta,
                marker: None,
                compressed_len: None,
                records_crc: None,
                ..facts.clone()
            },
            &[],
        )
    }

    /// Creates a batch of one frame without key or value; `extra` is the kind-specific data after
    /// the batch facts.
    pub(crate) fn of_one_frame(facts: BatchFacts, extra: &[u8]) -> Self {
        let mut protocol_data = facts.encoded();
        protocol_data.put_slice(extra);
        let transactional = u16::from(facts.marker.is_some()) * Flags::TRANSACTIONAL;
        let frame = NewFrame {
            offset: Offset::ZERO,
            batch_flags: Flags::FIRST_OF_BATCH | Flags::CONTROL | transactional,
            timestamp: facts.max_timestamp,
            data_crc: crc::crc32c(&[]),
            key: None,
            headers: &[],
            protocol_data: &protocol_data,
            value: None,
        };
        let mut frames = BytesMut::new();
        frame.put(&mut frames);
        let frames_len = frames.len() as u32;
        let facts = BatchFacts {
            record_count: 1,
            frames_len,
            ..facts
        };
        let mut staged = Self {
            frames,
            facts,
            seed: None,
        };
        staged.facts.wire_len = staged.compute_wire_len();
        staged
    }

    /// Copies a batch that another broker staged and assigned with `seed`.
    ///
    /// # Errors
    /// [`Corrupt`] unless `bytes` are exactly one valid batch of records without gaps.
    pub fn from_bytes(bytes: &[u8], seed: CrcSeed) -> Result<Self, Corrupt> {
        let at = Position(0);
        let corrupt = |reason| Corrupt { at, reason };
        let batch = StoredBatch::parse(bytes, at, seed)?;
        let batch = batch.filter(|batch| batch.bytes.len() == bytes.len());
        let batch = batch.ok_or(corrupt(CorruptReason::Lengths))?;
        batch.verify()?;
        let facts = batch.head.facts;
        if facts.kind != BatchKind::Records || facts.has_gaps() {
            return Err(corrupt(CorruptReason::Facts));
        }
        Ok(Self {
            frames: BytesMut::from(bytes),
            facts,
            seed: Some(seed),
        })
    }

    /// Replaces the producer fields, with effect from the next [`StagedBatch::assign`].
    ///
    /// # Panics
    /// If the batch was built without a producer: its first frame has no space for one.
    pub fn set_producer(&mut self, producer: Producer) {
        let old = self.facts.producer.replace(producer);
        assert!(old.is_some(), "the batch was built without a producer");
    }

    /// Returns the batch facts; `leader_epoch` is 0 until [`StagedBatch::assign`] is called.
    #[must_use]
    pub fn facts(&self) -> &BatchFacts {
        &self.facts
    }

    /// Returns the total size of the frames in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.frames.len()
    }

    /// Always false: a batch has at least one frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Overwrites the timestamps of the batch and all its records with `now_ms` and sets the
    /// append-time bits (`message.timestamp.type=LogAppendTime`). Recomputes the frame CRCs.
    pub fn stamp_append_time(&mut self, now_ms: i64) {
        self.facts.max_timestamp = now_ms;
        self.facts.attributes |= BatchFacts::APPEND_TIME;
        self.stamp(Flags::APPEND_TIME, Some(now_ms));
    }

    /// Sets [`Flags::BACKLOG`] on all frames.
    pub fn mark_backlog(&mut self) {
        self.stamp(Flags::BACKLOG, None);
    }

    /// Adds `flag` to all frames, and gives them `timestamp` if there is one.
    fn stamp(&mut self, flag: u16, timestamp: Option<i64>) {
        let mut start = 0;
        while start < self.frames.len() {
            let frame = &mut self.frames[start..];
            let flags = u16::from_be_bytes([frame[at::FLAGS], frame[at::FLAGS + 1]]);
            let flags = flags | flag;
            frame[at::FLAGS..at::TIMESTAMP].copy_from_slice(&flags.to_be_bytes());
            if let Some(timestamp) = timestamp {
                frame[at::TIMESTAMP..at::DATA_CRC].copy_from_slice(&timestamp.to_be_bytes());
            }
            let (frame_len, data_at) = frame_lens(frame);
            let frame_crc = frame::frame_crc(&frame[..data_at]);
            frame[at::FRAME_CRC..at::KEY_LEN].copy_from_slice(&frame_crc.to_be_bytes());
            start += frame_len;
        }
        if timestamp.is_some() {
            // All timestamp deltas are now 0.
            self.facts.wire_len = self.compute_wire_len();
        }
        if let Some(seed) = self.seed.take() {
            let base = Offset(offset_of(&self.frames).0 - u64::from(self.facts.base_delta));
            self.assign(seed, base, self.facts.leader_epoch);
        }
    }

    /// Assigns offsets starting at `base` and the leader epoch, and binds the frame CRCs to them
    /// and to the partition of `seed`. May be called again after a failed append; the last call
    /// wins. The gaps between the records are preserved.
    pub fn assign(&mut self, seed: CrcSeed, base: Offset, epoch: LeaderEpoch) {
        let old_seed = self.seed.replace(seed);
        let old_epoch = std::mem::replace(&mut self.facts.leader_epoch, epoch);
        let first = base.plus(u64::from(self.facts.base_delta));
        let old_first = self.facts.has_gaps().then(|| offset_of(&self.frames));
        let mut start = seal_first_frame(&mut self.frames, &self.facts, seed, first);
        let mut count = 1;
        while start < self.frames.len() {
            let frame = &mut self.frames[start..];
            let offset = first.0 + old_first.map_or(count, |old| offset_of(frame).since(old));
            let mut mask = seed.mask(Offset(offset), Some(epoch));
            if let Some(old_seed) = old_seed {
                mask ^= old_seed.mask(offset_of(frame), Some(old_epoch));
            }
            frame[..at::TOTAL_LEN].copy_from_slice(&offset.to_be_bytes());
            frame::toggle_mask(frame, mask);
            start += FIXED_BYTES + read_u32(frame, at::TOTAL_LEN) as usize;
            count += 1;
        }
        assert_eq!(
            count,
            u64::from(self.facts.record_count),
            "one offset per record"
        );
    }

    /// Returns the frames in their on-disk form.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.frames
    }

    /// Consumes the batch and returns the frames in their on-disk form.
    #[must_use]
    pub fn into_bytes(self) -> BytesMut {
        self.frames
    }

    /// Iterates over the frames. Their offsets are meaningful only after [`StagedBatch::assign`].
    pub fn frames(&self) -> impl Iterator<Item = FrameView<'_>> {
        let frames = Frames {
            rest: &self.frames,
            at: Position(0),
        };
        frames.map(|frame| frame.expect("this module wrote complete frames"))
    }

    /// Computes `wire_len` from the frames, whose offsets need not be assigned yet.
    fn compute_wire_len(&self) -> u32 {
        let frames = self.frames().zip(0..).map(|(mut frame, delta)| {
            frame.offset = Offset(delta);
            frame
        });
        wire_len::of_batch(&self.facts, Offset::ZERO, frames)
    }
}

/// Writes `offset` and `facts` into the first of `frames`, and recomputes that frame's CRC. Returns
/// the frame's length.
pub(crate) fn seal_first_frame(
    frames: &mut [u8],
    facts: &BatchFacts,
    seed: CrcSeed,
    offset: Offset,
) -> usize {
    frames[..at::TOTAL_LEN].copy_from_slice(&offset.0.to_be_bytes());
    let facts_at = at::METADATA + read_u32(frames, at::METADATA_LEN) as usize + 4;
    facts.put(&mut &mut frames[facts_at..]);
    let (frame_len, data_at) = frame_lens(frames);
    let frame_crc = frame::frame_crc(&frames[..data_at]) ^ seed.mask(offset, None);
    frames[at::FRAME_CRC..at::KEY_LEN].copy_from_slice(&frame_crc.to_be_bytes());
    frame_len
}

/// Returns the length of the first frame in `frames`, with and without its data. This module wrote
/// the frame, so its length fields are trusted.
fn frame_lens(frames: &[u8]) -> (usize, usize) {
    let frame_len = FIXED_BYTES + read_u32(frames, at::TOTAL_LEN) as usize;
    let protocol_data_at = at::METADATA + read_u32(frames, at::METADATA_LEN) as usize;
    let protocol_data_len = read_u32(frames, protocol_data_at) as usize;
    (frame_len, protocol_data_at + 4 + protocol_data_len + 4)
}

fn offset_of(frame: &[u8]) -> Offset {
    let field = frame
        .first_chunk()
        .expect("this module wrote complete frames");
    Offset(u64::from_be_bytes(*field))
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    let field = bytes[at..]
        .first_chunk()
        .expect("this module wrote complete frames");
    u32::from_be_bytes(*field)
}
