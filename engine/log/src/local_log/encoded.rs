//! Reads for Fetch and ListOffsets that use the blocks of a packed file without unpacking them (ADR 29).

use std::ops::Range;

use highwater_batch::{BatchHeader, original};
use highwater_runtime::{File, Runtime};
use highwater_types::Offset;

use super::prefetch::Prefetch;
use super::{LocalLog, PACKED_BYTES_MAX, TimestampAndOffset};
use crate::EncodedLimits;
use crate::packed::{BlockRead, ColumnSearch, ReadFormat, Table};
use crate::segment::Segment;

/// A larger block is unpacked on the compute pool for a lookup by timestamp.
const SEARCHED_BYTES_MAX: usize = 1 << 20;

const WHOLE_BLOCK: EncodedLimits = EncodedLimits {
    max_bytes: usize::MAX,
    at_least_one: true,
    min_bytes: 0,
    allows_zstd: true,
};

impl LocalLog {
    /// Finds the encoded blocks for a read of `offsets`, which are committed and start at or after
    /// the log start offset. Returns `None` if the first offset is in no such block; use
    /// [`crate::Log::find`] then.
    #[must_use]
    pub fn find_encoded(&self, offsets: Range<Offset>, limits: EncodedLimits) -> Option<BlockRead> {
        if self.failed.is_some() || !(self.start..self.end()).contains(&offsets.start) {
            return None;
        }
        let segment = self.segments.containing(offsets.start);
        // The file may still have records that were truncated.
        let offsets = offsets.start..offsets.end.min(segment.end);
        let max_bytes = (limits.max_bytes).min(PACKED_BYTES_MAX.get().max(limits.min_bytes));
        let read = self.with_blocks(segment, |file, table| {
            BlockRead::find(file, table, offsets, max_bytes)
        });
        Some(read?.with_buffers(&self.config.packing.buffers))
    }

    /// Where a read of frames at `from` should end, so that the next read gets compressed batches:
    /// the base offset of the next encoded block, if that is within `limits`.
    #[must_use]
    pub fn next_encoded_offset(&self, from: Offset, limits: EncodedLimits) -> Option<Offset> {
        if self.failed.is_some() || !(self.start..self.end()).contains(&from) {
            return None;
        }
        let segment = self.segments.containing(from);
        let distance = limits.min_bytes as u64..limits.max_bytes as u64;
        self.with_blocks(segment, |_, table| table.next_encoded(from, distance))
    }

    /// Like [`LocalLog::prefetch`], for a read that begins with [`LocalLog::find_encoded`].
    pub fn prefetch_encoded(
        &self,
        rt: &Runtime,
        from: Offset,
        limits: EncodedLimits,
    ) -> Option<Prefetch> {
        if !(self.start..self.end()).contains(&from) {
            return None;
        }
        let segment = self.segments.containing(from);
        if segment.packed.is_some()
            && let Some(packed) = segment.healthy_file().ok()?.as_packed()
            && !packed.has_table()
        {
            let max_bytes = limits.max_bytes.min(PACKED_BYTES_MAX.get());
            return packed.unpack_ahead(rt, from, max_bytes, ReadFormat::Encoded);
        }
        let Some(read) = self.find_encoded(from..Offset::MAX, limits) else {
            return self.prefetch(rt, from, limits.max_bytes);
        };
        read.prefetch()
    }

    /// The first block of the packed `segment` that may have a record since `timestamp`, if it is encoded and
    /// small enough to be searched under the log's lock.
    pub(super) fn encoded_block_since(
        &self,
        segment: &Segment,
        timestamp: i64,
    ) -> Option<BlockRead> {
        segment.packed.as_ref()?;
        let (offsets, plain_len) =
            self.with_blocks(segment, |_, table| table.block_since(timestamp, self.start))?;
        let is_searched = plain_len <= SEARCHED_BYTES_MAX
            && (segment.start..segment.end).contains(&offsets.start);
        is_searched.then(|| self.find_encoded(offsets, WHOLE_BLOCK))?
    }

    /// Like [`LocalLog::encoded_block_since`], for a column block.
    pub(super) fn column_block_since(
        &self,
        segment: &Segment,
        timestamp: i64,
    ) -> Option<ColumnSearch> {
        segment.packed.as_ref()?;
        self.with_blocks(segment, |file, table| {
            ColumnSearch::find(file, table, timestamp, self.start, SEARCHED_BYTES_MAX)
        })
    }

    /// Finds the first record since `timestamp` in that block, and decompresses only its batch or its
    /// timestamps. After `None`, the frames must be searched, which also reports any corruption.
    pub(super) fn search_block(
        &self,
        segment: &Segment,
        timestamp: i64,
    ) -> Option<TimestampAndOffset> {
        if let Some(search) = self.column_block_since(segment, timestamp) {
            // The file may still have records that were truncated.
            return search.run().filter(|found| found.offset < segment.end);
        }
        let block = self.encoded_block_since(segment, timestamp)?;
        for batch in block.read(self.dir.crc_seed, WHOLE_BLOCK)? {
            if BatchHeader::parse(&batch.wire).ok()?.max_timestamp < timestamp {
                continue;
            }
            let mut records = original::timestamps(&batch.wire, SEARCHED_BYTES_MAX)?.into_iter();
            let found = records.find(|(offset, at)| *offset >= self.start && *at >= timestamp);
            if let Some((offset, timestamp)) = found {
                return Some(TimestampAndOffset {
                    offset,
                    timestamp,
                    epoch: batch.epoch,
                });
            }
        }
        None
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
        let file = segment.healthy_file().ok()?;
        let packed = file.as_packed()?;
        read(&packed.file, &*packed.table().ok()?)
    }
}
