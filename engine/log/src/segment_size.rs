//! The size of a segment for `retention.bytes`, and the scan that finds it after a restart (ADR 48).
//!
//! Appends sum up the sizes of their batches. The index store caches the sums, so a scan reads only the
//! batches that its entry does not cover.

use std::sync::Arc;

use bytes::Bytes;
use highwater_codec::Input;
use highwater_record::{BatchHead, BatchSizes};
use highwater_runtime::{Kv, KvOp};
use highwater_types::{Knob, Offset, Position};

use crate::cleaner::{SegmentId, SegmentReader};
use crate::segment::FIRST_BATCH_AT;
use crate::{BlockEncoder, ReadError, SegmentFile};

/// The sums of the active segment are stored at this interval, which bounds a scan after a restart.
pub(crate) const STORE_INTERVAL_BYTES: Knob<u64> = Knob::new("log.size.store.bytes", 4 << 20);

/// What is known about the batches of one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentSize {
    /// `batches` covers the segment from this offset on; `None` if it covers nothing.
    pub(crate) from: Option<Offset>,
    pub(crate) batches: BatchSizes,
    /// The length that the plain file would have if it were packed.
    pub(crate) packed_estimate: Option<u64>,
}

impl SegmentSize {
    pub(crate) fn complete(batches: BatchSizes) -> Self {
        Self {
            from: Some(Offset::ZERO),
            batches,
            packed_estimate: None,
        }
    }

    pub(crate) fn on_append(&mut self, head: &BatchHead) {
        self.from.get_or_insert(head.base_offset());
        self.batches.add(&head.facts);
    }
}

/// An entry of the index store: the sums over a segment's batches below `end`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredSize {
    pub(crate) generation: u32,
    pub(crate) end: Offset,
    pub(crate) batches: BatchSizes,
    pub(crate) packed_estimate: Option<u64>,
}

impl StoredSize {
    pub(crate) fn put(&self, key: Bytes) -> KvOp {
        let sums = &self.batches;
        let fields = [
            self.generation.into(),
            self.end.0,
            sums.uncompressed_frames,
            sums.uncompressed_sent,
            sums.compressed_frames,
            sums.compressed_sent,
            sums.unknown_frames,
        ];
        let fields = fields.into_iter().chain(self.packed_estimate);
        KvOp::Put {
            key,
            value: fields.flat_map(u64::to_be_bytes).collect(),
        }
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let mut input = Input::new(value);
        let generation = input.u64().ok()?.try_into().ok()?;
        let end = input.offset().ok()?;
        let mut len = || input.u64().ok().filter(|len| u32::try_from(*len).is_ok());
        Some(Self {
            generation,
            end,
            batches: BatchSizes {
                uncompressed_frames: len()?,
                uncompressed_sent: len()?,
                compressed_frames: len()?,
                compressed_sent: len()?,
                unknown_frames: len()?,
            },
            packed_estimate: len(),
        })
    }
}

/// Measures the first batches of a segment without the log's lock. Pass it to
/// [`crate::LocalLog::finish_measuring`].
pub struct SizeScan {
    /// The segment, with the end offset of the scan.
    pub(crate) id: SegmentId,
    pub(crate) version: Arc<()>,
    pub(crate) file: SegmentFile,
    pub(crate) reader: SegmentReader,
    pub(crate) encoder: BlockEncoder,
    /// The index store and the key of the entry.
    pub(crate) store: Option<(Kv, Bytes)>,
    /// The sums so far. The scan compresses the batches if it has a `packed_estimate`.
    pub(crate) found: StoredSize,
}

impl SizeScan {
    /// Reads about 1 MiB, and returns whether the scan is complete. It belongs on a thread pool.
    ///
    /// # Errors
    /// The segment is corrupt or unreadable. The sums so far are a lower bound.
    pub fn step(&mut self) -> Result<bool, ReadError> {
        let is_first = self.found.end == self.id.start;
        if is_first && let Some(stored) = self.stored() {
            self.reader
                .skip_to(FIRST_BATCH_AT + stored.batches.frames(), stored.end);
            self.found = stored;
            return Ok(stored.end == self.id.end);
        }
        let found = &mut self.found;
        let mut frames = Vec::new();
        self.reader.read(|batch| {
            found.batches.add(&batch.head.facts);
            found.end = batch.head.end_offset();
            if found.packed_estimate.is_some() {
                frames.extend_from_slice(batch.bytes);
            }
            Ok(())
        })?;
        if let Some(len) = &mut found.packed_estimate
            && let Ok(block) = self.encoder.encode(&frames, Position(0))
        {
            *len += block.len() as u64;
        }
        let lacks_sizes = found.end > self.id.start && found.batches.compressed_frames == 0;
        if lacks_sizes && found.end < self.id.end && self.file.packed_len().is_some() {
            // Such a segment counts as its file does, so an upgrade need not unpack all segments.
            found.batches.unknown_frames += self.id.len - FIRST_BATCH_AT - found.batches.frames();
            found.end = self.id.end;
        }
        let is_done = found.end == self.id.end;
        if let Some((kv, key)) = self.store.as_ref().filter(|_| is_done) {
            // Without the entry, the next process scans again.
            let _ = kv.write(&[found.put(key.clone())]);
        }
        Ok(is_done)
    }

    /// The entry of the index store, if it fits this version of the segment.
    fn stored(&self) -> Option<StoredSize> {
        let (kv, key) = self.store.as_ref()?;
        StoredSize::decode(&kv.get(key).ok()??).filter(|stored| {
            stored.generation == self.id.generation
                && self.id.start < stored.end
                && stored.end <= self.id.end
                && FIRST_BATCH_AT + stored.batches.frames() <= self.id.len
                && (stored.packed_estimate.is_some() || self.found.packed_estimate.is_none())
        })
    }
}
