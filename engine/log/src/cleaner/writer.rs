//! Writes the file that replaces one or more sealed segments.

use std::ops::Range;

use bytes::BytesMut;
use highwater_record::{
    BatchHead, BatchSizes, CrcSeed, SegmentHeader, StoredBatch, write_placeholder,
};
use highwater_runtime::{DiskError, File};
use highwater_types::{Knob, LeaderEpoch, Offset, Position, SegmentNo, plant};

use super::CleanError;
use crate::content::SegmentVerifier;
use crate::epochs::EpochEntry;
use crate::index::{IndexEntry, KV_BYTES, PositionIndex, delta};
use crate::log::{ReplaceError, TempFile};
use crate::segment::FIRST_BATCH_AT;

/// The suffix of the cleaner's file until it is swapped in.
pub(crate) const SUFFIX: &str = ".cleaned";

/// An fsync is due after this many bytes. One long fsync would delay those of producers.
pub(crate) const UNSYNCED_BYTES_MAX: Knob<u64> = Knob::new("log.rewrite.unsynced.bytes", 32 << 20);

/// The maximum number of offsets in one batch.
const BATCH_OFFSETS_MAX: u64 = 1 << 31;

/// Identifies one version of a sealed segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentId {
    /// The segment number.
    pub no: SegmentNo,
    /// How often the file was rewritten.
    pub generation: u32,
    /// The segment's start offset.
    pub start: Offset,
    /// The offset after its last batch.
    pub end: Offset,
    /// The length in bytes.
    pub len: u64,
}

/// A segment file that is being written under a temporary name. Dropping it removes the file.
pub struct SegmentWriter {
    segment: RewrittenSegment,
    file: File,
    seed: CrcSeed,
    /// Checks every byte before it is written, because the inputs are removed afterwards.
    verifier: SegmentVerifier,
    /// Whole batches that are not written yet.
    buffer: BytesMut,
    /// The removed batches that follow `buffer`.
    gap: Option<Gap>,
    synced_len: u64,
}

/// Consecutive removed batches of one leader epoch, which become one placeholder.
struct Gap {
    offsets: Range<Offset>,
    epoch: LeaderEpoch,
}

/// A complete segment file that has not been renamed yet. Dropping it removes the file.
#[must_use = "the inputs are replaced only by `Log::swap_segment`"]
pub struct RewrittenSegment {
    pub(crate) inputs: Vec<SegmentId>,
    pub(crate) header: SegmentHeader,
    pub(crate) temporary: TempFile,
    pub(crate) len: u64,
    pub(crate) sizes: BatchSizes,
    pub(crate) index: PositionIndex,
    /// `i64::MIN` while the file has no batch.
    pub(crate) max_timestamp: i64,
    pub(crate) epochs: Vec<EpochEntry>,
}

impl RewrittenSegment {
    /// The segment's offsets.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        let last = self.inputs.last().expect("a rewrite has an input");
        self.header.start_offset..last.end
    }

    /// The length of the file in bytes.
    #[must_use]
    pub fn file_len(&self) -> u64 {
        self.len
    }
}

impl SegmentWriter {
    pub(crate) fn new(
        temporary: TempFile,
        file: File,
        inputs: Vec<SegmentId>,
        header: SegmentHeader,
        seed: CrcSeed,
    ) -> Result<Self, DiskError> {
        let segment = RewrittenSegment {
            inputs,
            header,
            temporary,
            len: FIRST_BATCH_AT,
            sizes: BatchSizes::default(),
            index: PositionIndex::default(),
            max_timestamp: i64::MIN,
            epochs: Vec::new(),
        };
        let Range { start, end } = segment.offsets();
        let (mut verifier, header) = (SegmentVerifier::new(start, end, seed), header.encode());
        verifier
            .add(&header)
            .expect("the header has the start offset");
        file.append(&[&header])?;
        Ok(Self {
            segment,
            file,
            seed,
            verifier,
            buffer: BytesMut::new(),
            gap: None,
            synced_len: 0,
        })
    }

    /// The offset after the last batch that was added.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.gap
            .as_ref()
            .map_or(self.verifier.next(), |gap| gap.offsets.end)
    }

    /// Adds another replica's `batches` for a repair. A placeholder is cut to the missing range, and
    /// batches past the segment's end are ignored. Offsets below `log_start` may be absent.
    ///
    /// # Errors
    /// [`ReplaceError`]: start again with another replica.
    pub fn add_copied(&mut self, batches: &[u8], log_start: Offset) -> Result<(), ReplaceError> {
        let (mut next, end, mut rest) = (self.next(), self.segment.offsets().end, batches);
        while next < end
            && let Ok(Some(batch)) = StoredBatch::parse(rest, Position(0), self.seed)
        {
            let (head, epoch) = (&batch.head, batch.head.facts.leader_epoch);
            let base = head.base_offset().min(end);
            if next < base && base <= log_start {
                self.extend_gap(next..base, epoch);
                next = base;
            } else if head.is_gap() && base <= next && next < head.end_offset() {
                self.extend_gap(next..head.end_offset().min(end), epoch);
                (next, rest) = (head.end_offset(), &rest[head.len()..]);
            } else {
                // The verifier rejects a batch that does not fit.
                self.buffer().extend_from_slice(batch.bytes);
                (next, rest) = (head.end_offset(), &rest[head.len()..]);
            }
        }
        self.verifier.add(&self.buffer)?;
        Ok(self.write_verified()?)
    }

    /// Fsyncs the file if much was written since the last fsync.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    pub async fn sync_if_due(&mut self) -> Result<(), CleanError> {
        if self.segment.len - self.synced_len >= UNSYNCED_BYTES_MAX.get() {
            self.synced_len = self.segment.len;
            self.file.sync().await.map_err(CleanError::Write)?;
        }
        Ok(())
    }

    /// Completes the file and fsyncs it.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    ///
    /// # Panics
    /// If the batches do not reach the end of the last input.
    pub async fn finish(mut self) -> Result<RewrittenSegment, CleanError> {
        self.end_gap();
        self.flush()?;
        assert!(self.verifier.is_done(), "the file ends at {}", self.next());
        self.segment.epochs = self.verifier.epochs().to_vec();
        self.file.seal().map_err(CleanError::Write)?;
        plant!("swap-without-fsync" => return Ok(self.segment));
        self.file.sync().await.map_err(CleanError::Write)?;
        Ok(self.segment)
    }

    /// Covers the offsets of `head` with a placeholder, which is joined with its neighbours.
    pub(super) fn push_gap(&mut self, head: &BatchHead) {
        let offsets = head.base_offset()..head.end_offset();
        self.extend_gap(offsets, head.facts.leader_epoch);
    }

    fn extend_gap(&mut self, offsets: Range<Offset>, epoch: LeaderEpoch) {
        match &mut self.gap {
            // Followers learn where an epoch starts from the batches.
            Some(gap)
                if gap.epoch == epoch
                    && offsets.end.since(gap.offsets.start) <= BATCH_OFFSETS_MAX =>
            {
                gap.offsets.end = offsets.end;
            }
            _ => {
                self.end_gap();
                self.gap = Some(Gap { offsets, epoch });
            }
        }
    }

    /// Returns the buffer to which the next batch is appended, after the current placeholder.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        self.end_gap();
        &mut self.buffer
    }

    /// Appends the placeholder for the current gap, if there is one, to the buffer.
    fn end_gap(&mut self) {
        if let Some(Gap { offsets, epoch }) = self.gap.take() {
            write_placeholder(self.seed, offsets, epoch, None, &mut self.buffer);
        }
    }

    /// Writes the buffered batches, which this process has built.
    pub(super) fn flush(&mut self) -> Result<(), CleanError> {
        let verified = self.verifier.add(&self.buffer);
        verified.expect("the cleaner writes valid, contiguous batches");
        self.write_verified().map_err(CleanError::Write)
    }

    fn write_verified(&mut self) -> Result<(), DiskError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.file.append(&[&self.buffer])?;
        let (segment, mut rest) = (&mut self.segment, &self.buffer[..]);
        while let Ok(Some(head)) = BatchHead::parse(rest, Position(segment.len), self.seed) {
            let entry = IndexEntry {
                offset_delta: delta(head.base_offset(), segment.header.start_offset),
                position: u32::try_from(segment.len).expect("the verifier bounds the length"),
                max_before: segment.max_timestamp,
            };
            segment.index.maybe_append(entry, KV_BYTES.get());
            segment.max_timestamp = segment.max_timestamp.max(head.facts.max_timestamp);
            segment.sizes.add(&head.facts);
            segment.len += head.len() as u64;
            rest = &rest[head.len()..];
        }
        self.buffer.clear();
        Ok(())
    }
}
