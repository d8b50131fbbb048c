//! Rewrites a stored batch with some of its records removed, for log compaction.
//!
//! Offsets are preserved, so the batch may have gaps. The first remaining frame carries the batch
//! facts. A batch with no records left becomes a placeholder, which preserves the producer's
//! sequence number and the log end offset.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use highwater_types::{LeaderEpoch, Offset};

use crate::builder::empty_facts;
use crate::frame::toggle_mask;
use crate::new_frame::NewFrame;
use crate::{
    BatchFacts, BatchHead, BatchKind, Corrupt, CrcSeed, Flags, FrameView, Producer, StagedBatch,
    StoredBatch, wire_len,
};

/// The batch facts that compaction changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchEdit {
    /// The producer fields. A transaction marker must keep its own.
    pub producer: Option<Producer>,
    /// When the batch's tombstones or marker may be removed, in ms since the Unix epoch.
    pub delete_horizon: Option<i64>,
    /// Clears the transactional flag of committed records, so that they no longer need a marker.
    pub is_committed: bool,
}

impl BatchEdit {
    /// The edit that changes nothing in a batch with `facts`.
    #[must_use]
    pub fn unchanged(facts: &BatchFacts) -> Self {
        Self {
            producer: facts.producer,
            delete_horizon: facts.delete_horizon,
            is_committed: false,
        }
    }
}

/// Writes compacted batches. Holds a buffer, so that a record costs no allocation.
#[derive(Debug, Default)]
pub struct BatchRewriter {
    protocol_data: Vec<u8>,
}

impl BatchRewriter {
    /// Appends `batch` to `out` with only the frames `survivors`, which must be verified frames of
    /// it, in order: value CRCs are copied, not recomputed. Without any, appends a placeholder that
    /// has no attributes and no timestamp.
    pub fn write(
        &mut self,
        batch: &StoredBatch<'_>,
        survivors: &[FrameView<'_>],
        edit: BatchEdit,
        out: &mut BytesMut,
    ) {
        let (head, seed) = (&batch.head, batch.seed);
        let (base, epoch) = (head.base_offset(), head.facts.leader_epoch);
        let Some((first, later)) = survivors.split_first() else {
            return write_placeholder(seed, base..head.end_offset(), epoch, edit.producer, out);
        };
        let timestamps = survivors.iter().map(|frame| frame.timestamp);
        let mut facts = BatchFacts {
            record_count: survivors.len() as u32,
            base_delta: first.offset.since(base) as u32,
            max_timestamp: timestamps.fold(-1, i64::max),
            producer: edit.producer,
            delete_horizon: edit.delete_horizon,
            ..head.facts.clone()
        };
        let mut flags = first.flags.0 & Flags::OF_BATCH;
        if edit.is_committed {
            facts.attributes &= !BatchFacts::TRANSACTIONAL;
            flags &= !Flags::TRANSACTIONAL;
        }
        facts.wire_len = wire_len::of_batch(&facts, base, survivors.iter().copied());
        if facts.record_count < head.facts.record_count {
            // The survivors may compress far better than the removed records.
            facts.compressed_len = None;
            facts.records_crc = None;
        }

        // The facts hold the total length, which includes their own.
        self.protocol_data.clear();
        facts.put(&mut self.protocol_data);
        let without_facts = |frame: &FrameView<'_>| {
            frame.frame_len - frame.protocol_data.len() + frame.own_protocol_data().len()
        };
        let len = self.protocol_data.len() + survivors.iter().map(without_facts).sum::<usize>();
        facts.frames_len = u32::try_from(len).expect("validation limits a batch to under 4 GiB");
        self.protocol_data.clear();
        facts.put(&mut self.protocol_data);
        self.protocol_data.put_slice(first.own_protocol_data());

        let start = out.len();
        let (first_flags, mask) = (flags | Flags::FIRST_OF_BATCH, seed.mask(first.offset, None));
        put_frame(first, first_flags, &self.protocol_data, mask, out);
        for frame in later {
            let mask = seed.mask(frame.offset, Some(epoch));
            put_frame(frame, flags, frame.own_protocol_data(), mask, out);
        }
        assert_eq!(out.len() - start, len, "the length in the batch facts");
    }
}

/// Appends to `out` a placeholder that covers `offsets` in the partition of `seed`.
///
/// # Panics
/// Unless the range has between 1 and 2^31 offsets.
pub fn write_placeholder(
    seed: CrcSeed,
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
    producer: Option<Producer>,
    out: &mut BytesMut,
) {
    let count = offsets.end.since(offsets.start);
    assert!((1..=1 << 31).contains(&count), "a batch of {count} offsets");
    let mut placeholder = StagedBatch::placeholder(&BatchFacts {
        last_delta: (count - 1) as u32,
        producer,
        ..empty_facts(BatchKind::Placeholder)
    });
    placeholder.assign(seed, offsets.start, epoch);
    out.put_slice(placeholder.bytes());
}

impl BatchHead {
    /// Whether this is a placeholder without a producer. It may stand for several batches, so it
    /// may be split at any offset, and joined with its neighbours.
    #[must_use]
    pub fn is_gap(&self) -> bool {
        self.facts.kind == BatchKind::Placeholder && self.facts.producer.is_none()
    }
}

impl StoredBatch<'_> {
    /// Returns the on-disk form of the batch with only the frames for which `keep` returns true.
    ///
    /// # Errors
    /// [`Corrupt`] if the batch does not pass [`StoredBatch::verify`].
    pub fn retain(
        &self,
        delete_horizon: Option<i64>,
        mut keep: impl FnMut(&FrameView<'_>) -> bool,
    ) -> Result<BytesMut, Corrupt> {
        let mut survivors = Vec::new();
        for frame in self.verified_frames() {
            let frame = frame?;
            if self.head.facts.kind != BatchKind::Placeholder && keep(&frame) {
                survivors.push(frame);
            }
        }
        let edit = BatchEdit {
            delete_horizon,
            ..BatchEdit::unchanged(&self.head.facts)
        };
        let mut out = BytesMut::new();
        BatchRewriter::default().write(self, &survivors, edit, &mut out);
        Ok(out)
    }
}

fn put_frame(
    frame: &FrameView<'_>,
    flags: u16,
    protocol_data: &[u8],
    mask: u32,
    out: &mut BytesMut,
) {
    let start = out.len();
    let new = NewFrame {
        offset: frame.offset,
        batch_flags: flags,
        timestamp: frame.timestamp,
        data_crc: frame.data_crc,
        key: frame.key,
        headers: frame.headers,
        protocol_data,
        value: frame.value,
    };
    new.put(out);
    toggle_mask(&mut out[start..], mask);
}
