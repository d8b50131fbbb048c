//! Reads for Fetch that copy v2 batches from encoded blocks, and the passes of the packer that write those
//! blocks as records are committed (ADR 29).

use std::ops::Range;
use std::sync::Arc;

use highwater_runtime::{File, Runtime};
use highwater_types::{Knob, Offset};

use super::read::PACKED_BYTES_MAX;
use super::{Log, Prefetch};
use crate::packed::{BlockRead, Goal, ReadFormat, Table};
use crate::segment::Segment;
use crate::{CleanError, EncodedLimits, SegmentPacker};

/// The packer extends the partial file of the active segment once this many plain bytes are new. Each pass ends a block.
const EXTEND_BYTES_MIN: Knob<u64> = Knob::new("log.pack.extend.bytes", 64 << 10);

impl Log {
    /// Finds the encoded blocks for a read of `offsets`, which are committed and start at or after the log
    /// start offset. Returns `None` if the first offset is in no such block; use [`Log::find`] then.
    #[must_use]
    pub fn find_encoded(&self, offsets: Range<Offset>, limits: EncodedLimits) -> Option<BlockRead> {
        if self.failed.is_some() || !(self.start..self.end()).contains(&offsets.start) {
            return None;
        }
        let segment = &self.segments[self.segment_at(offsets.start)];
        // The file may still have records that were truncated.
        let offsets = offsets.start..offsets.end.min(segment.end);
        let max_bytes = (limits.max_bytes).min(PACKED_BYTES_MAX.get().max(limits.min_bytes));
        let read = self.with_blocks(segment, |file, table| {
            BlockRead::find(file, table, offsets, max_bytes)
        });
        Some(read?.with_buffers(&self.config.packing.buffers))
    }

    /// Where a read of frames at `from` should end, so that the next read gets compressed batches: the base
    /// offset of the next encoded block, if that is within `limits`.
    #[must_use]
    pub fn next_encoded_offset(&self, from: Offset, limits: EncodedLimits) -> Option<Offset> {
        if self.failed.is_some() || !(self.start..self.end()).contains(&from) {
            return None;
        }
        let segment = &self.segments[self.segment_at(from)];
        let distance = limits.min_bytes as u64..limits.max_bytes as u64;
        self.with_blocks(segment, |_, table| table.next_encoded(from, distance))
    }

    /// Like [`Log::prefetch`], for a read that begins with [`Log::find_encoded`].
    pub fn prefetch_encoded(
        &self,
        rt: &Runtime,
        from: Offset,
        limits: EncodedLimits,
    ) -> Option<Prefetch> {
        if !(self.start..self.end()).contains(&from) {
            return None;
        }
        let segment = &self.segments[self.segment_at(from)];
        if segment.packed.is_some()
            && let Some(packed) = self.healthy_file(segment).ok()?.as_packed()
            && !packed.has_table()
        {
            let max_bytes = limits.max_bytes.min(PACKED_BYTES_MAX.get());
            return packed.unpack_ahead(rt, from, max_bytes, ReadFormat::Encoded);
        }
        let Some(read) = self.find_encoded(from..Offset::MAX, limits) else {
            return self.prefetch(rt, from, limits.max_bytes);
        };
        let cold = read.prefetch()?;
        Some(Box::pin(async move {
            // The read falls back to the frames, and reports any error of those.
            let _ = cold.await;
            Ok(())
        }))
    }

    /// Whether [`Log::begin_extending`] has work.
    #[must_use]
    pub fn has_partial_file_to_extend(&self, committed: Offset) -> bool {
        self.segment_to_extend(committed).is_some()
    }

    /// Starts a pass that adds the batches below `committed` to the partial file of the oldest segment that
    /// lacks some. Unless it ends with [`Log::pause_packing`], that file is not extended any more. At most
    /// one pass per log may be in progress, including those of [`Log::begin_packing`].
    ///
    /// # Errors
    /// [`CleanError::Read`].
    pub fn begin_extending(
        &mut self,
        committed: Offset,
    ) -> Result<Option<SegmentPacker>, CleanError> {
        let Some(at) = self.segment_to_extend(committed) else {
            return Ok(None);
        };
        let is_sealed = at + 1 < self.segments.len();
        let goal = Goal::Extend {
            committed,
            is_sealed,
        };
        self.new_packer(at, goal).map(Some)
    }

    /// Keeps the file of a pass that has caught up for the next one, unless its segment has changed.
    pub fn pause_packing(&mut self, packer: SegmentPacker) {
        if let Ok(at) = self.index_of_version(&packer.version) {
            self.segments[at].partial.put_back(packer.output);
        }
    }

    /// Removes the partial files. Call it before the directory can get another owner.
    pub fn discard_partial_files(&mut self) {
        (self.segments.iter_mut()).for_each(|it| it.partial.discard());
    }

    /// Removes the partial files that will not replace their plain ones.
    pub fn discard_unwanted_partial_files(&mut self) {
        for at in 0..self.segments.len() {
            if !self.awaits_packing(&self.segments[at]) {
                self.segments[at].partial.discard();
            }
        }
    }

    /// The index of the segment whose content is still that of `version`, apart from appends.
    pub(super) fn index_of_version(&self, version: &Arc<()>) -> Result<usize, CleanError> {
        let mut segments = self.segments.iter();
        let at = segments.rposition(|it| Arc::ptr_eq(&it.version, version));
        at.filter(|_| self.failed.is_none())
            .ok_or(CleanError::Changed)
    }

    /// Calls `read` with the packed file of `segment`, complete or partial, if there is one.
    fn with_blocks<T>(
        &self,
        segment: &Segment,
        read: impl FnOnce(&File, &Table) -> Option<T>,
    ) -> Option<T> {
        if segment.packed.is_none() {
            return segment.partial.with_blocks(read);
        }
        let file = self.healthy_file(segment).ok()?;
        let packed = file.as_packed()?;
        read(&packed.file, &*packed.table().ok()?)
    }

    fn segment_to_extend(&self, committed: Offset) -> Option<usize> {
        let active = self.last().no;
        let at = self.segments.iter().position(|it| {
            let len_min = if it.no == active {
                EXTEND_BYTES_MIN.get()
            } else {
                1
            };
            it.partial.is_behind(len_min, it.start, committed)
                && it.end > self.start
                && self.is_packed_by_settings(it)
        });
        at.filter(|_| self.failed.is_none())
    }
}
