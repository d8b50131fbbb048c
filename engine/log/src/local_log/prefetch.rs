//! Loads what a read needs before it starts, so that it does not wait for the disk under the log's
//! lock: the stored index entries, the segments' largest timestamps, and the batches (ADR 2).

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use highwater_runtime::{DiskError, FileBackend, Runtime};
use highwater_types::{Offset, SegmentNo};

use super::{LocalLog, PACKED_BYTES_MAX};
use crate::index::{PositionBounds, PositionIndex, delta};
use crate::packed::{ReadFormat, SegmentFile};
use crate::segment::{FIRST_BATCH_AT, Segment};

/// The maximum number of bytes after an index entry that a prefetch covers to find a batch. The
/// next entry is closer than this, except with large batches or corruption.
const SEEK_BYTES_MAX: u64 = 1 << 20;

/// The maximum number of bytes after the last stored index entry that are loaded with the index.
/// More follow only if the index store has lost entries.
const UNINDEXED_BYTES_MAX: u64 = 8 << 20;

/// The size of one read that only fills the page cache.
const STEP_BYTES: usize = 256 << 10;

/// A load that has already started. It does not need the log's lock.
pub type Prefetch = Pin<Box<dyn Future<Output = Result<(), DiskError>>>>;

/// The largest timestamps of sealed segments, as read from the index store.
#[derive(Debug)]
pub struct MaxTimestamps(Vec<Summary>);

#[derive(Debug)]
struct Summary {
    no: SegmentNo,
    /// The segment's `summary_tag` when the load began.
    tag: u64,
    max_timestamp: i64,
}

/// A read that a prefetch prepares.
#[derive(Clone, Copy)]
struct PlannedRead {
    /// The first offset, relative to the segment's start offset.
    offset_delta: u32,
    max_bytes: usize,
}

impl LocalLog {
    /// Loads the bytes that [`crate::Log::find`] would read at `from` into the page cache, or for a
    /// packed segment into the block cache. Returns `None` if they are already cached or there is
    /// nothing to read.
    pub fn prefetch(&self, rt: &Runtime, from: Offset, max_bytes: usize) -> Option<Prefetch> {
        if from < self.start || from >= self.end() {
            return None;
        }
        let segment = self.segments.containing(from);
        // The read itself will report any error.
        let file = segment.healthy_file().ok()?;
        if let Some(packed) = file.as_packed() {
            return packed.unpack_ahead(
                rt,
                from,
                max_bytes.min(PACKED_BYTES_MAX.get()),
                ReadFormat::Frames,
            );
        }
        let read = PlannedRead {
            offset_delta: delta(from, segment.start),
            max_bytes,
        };
        if let Some(load) = self.load_index(rt, segment, &file, Some(read)) {
            return Some(load);
        }
        self.ensure_index(segment, &file).ok()?;
        let range = read_range(segment.cache().index.as_ref()?, read, segment.len);
        let len = usize::try_from(range.end.checked_sub(range.start)?).ok()?;
        let fetching = file.prefetch(range.start, len)?;
        // The segment was evicted from the page cache. The bytes now read from disk, in this range
        // and in the read-ahead after it, may differ from those that were verified.
        segment.reset_verified();
        Some(Box::pin(fetching))
    }

    /// Reads the largest timestamps of the sealed segments that are not in memory, for
    /// [`LocalLog::set_max_timestamps`]. Returns `None` if there are none. The future does not need
    /// the log's lock.
    pub fn load_max_timestamps(
        &self,
        rt: &Runtime,
    ) -> Option<impl Future<Output = MaxTimestamps> + use<>> {
        let (kv, kv_index) = self.index_store.reader()?;
        let unknown = self.segments.iter();
        let unknown = unknown.filter(|segment| self.known_max_timestamp(segment).is_none());
        let unknown: Vec<_> = unknown
            .map(|segment| (segment.no, segment.summary_tag()))
            .collect();
        if unknown.is_empty() {
            return None;
        }
        let rt = rt.clone();
        let job = move || {
            let found = |(no, tag)| {
                let max_timestamp = kv_index.summary(&kv, no, tag)?;
                Some(Summary {
                    no,
                    tag,
                    max_timestamp,
                })
            };
            MaxTimestamps(unknown.into_iter().filter_map(found).collect())
        };
        Some(async move { rt.compute(job).await })
    }

    /// Keeps the timestamps of those segments that have not changed since they were loaded.
    pub fn set_max_timestamps(&self, loaded: MaxTimestamps) {
        let sealed = self.segments.sealed();
        for Summary {
            no,
            tag,
            max_timestamp,
        } in loaded.0
        {
            if let Ok(at) = sealed.binary_search_by_key(&no, |segment| segment.no)
                && sealed[at].summary_tag() == tag
            {
                sealed[at]
                    .cache()
                    .max_timestamp
                    .get_or_insert(max_timestamp);
            }
        }
    }

    /// Like [`LocalLog::prefetch`], for [`crate::Log::offset_for_time`] with `timestamp`, or for
    /// [`crate::Log::max_timestamp`] without. The first call may load only the segment's index; a
    /// second one then loads the batches.
    pub fn prefetch_time(&self, rt: &Runtime, timestamp: Option<i64>) -> Option<Prefetch> {
        let live = self.segments.iter();
        let mut live = live.filter(|segment| segment.end > self.start && !segment.is_empty());
        let largest = || {
            (live
                .clone()
                .filter_map(|segment| self.known_max_timestamp(segment)))
            .max()
        };
        let timestamp = timestamp.or_else(largest)?;
        let segment = live.find(|segment| {
            let max = self.known_max_timestamp(segment);
            max.is_none_or(|max| max >= timestamp)
        })?;
        let file = segment.healthy_file().ok()?;
        let load = match file.as_packed() {
            // No block contains this offset, so only the block table is loaded.
            Some(packed) => packed.unpack_ahead(rt, Offset::MAX, 0, ReadFormat::Frames),
            None => self.load_index(rt, segment, &file, None),
        };
        if load.is_some() {
            return load;
        }
        if let Some(block) = self.encoded_block_since(segment, timestamp) {
            return block.prefetch();
        }
        if let Some(block) = self.column_block_since(segment, timestamp) {
            return block.prefetch();
        }
        self.ensure_index(segment, &file).ok()?;
        let entry = segment.cache().index.as_ref()?.floor_time(timestamp);
        let offset_delta = entry.map_or(0, |entry| entry.offset_delta);
        let from = segment.start.plus(offset_delta.into());
        self.prefetch(rt, from.max(self.start), 0)
    }

    fn known_max_timestamp(&self, segment: &Segment) -> Option<i64> {
        if self.segments.is_active(segment) {
            Some(self.active.max_timestamp)
        } else {
            segment.cache().max_timestamp
        }
    }

    /// Loads on the compute pool what [`LocalLog::ensure_index`] reads: the stored entries, and the
    /// batches after the last one. Also loads the batches of `read`.
    /// Returns `None` if the entries are in memory.
    fn load_index(
        &self,
        rt: &Runtime,
        segment: &Segment,
        file: &SegmentFile,
        read: Option<PlannedRead>,
    ) -> Option<Prefetch> {
        let slot = {
            let cache = segment.cache();
            if cache.index.is_some() || cache.stored_index.get().is_some() {
                return None;
            }
            Arc::clone(&cache.stored_index)
        };
        rt.mark("log.index-prefetched");
        segment.reset_verified();
        let (reader, file) = (self.index_store.reader(), file.clone());
        let (no, len) = (segment.no, segment.len);
        let done = rt.compute(move || {
            let index = reader.map(|(kv, keys)| keys.load(&kv, no, len));
            let index = index.unwrap_or_default();
            let last = index.last().map_or(0, |entry| u64::from(entry.position));
            fill_page_cache(&file, last..len.min(last + UNINDEXED_BYTES_MAX));
            if let Some(read) = read {
                fill_page_cache(&file, read_range(&index, read, len));
            }
            // Another reader may have loaded the same entries.
            let _ = slot.set(index);
        });
        Some(Box::pin(async move {
            done.await;
            Ok(())
        }))
    }
}

/// The positions that `read` may touch in a segment of `len` bytes.
fn read_range(index: &PositionIndex, read: PlannedRead, len: u64) -> Range<u64> {
    let PositionBounds { floor: at, next } = index.position_bounds(read.offset_delta);
    let at = at.unwrap_or(FIRST_BATCH_AT);
    let next = next.unwrap_or(len).min(at + SEEK_BYTES_MAX);
    at..next.saturating_add(read.max_bytes as u64).min(len)
}

/// Reads `range` and discards the bytes. Unlike a view, this is safe while the file is truncated.
/// It stops at an error, which the read that follows reports.
fn fill_page_cache(file: &SegmentFile, range: Range<u64>) {
    let len = range.end.saturating_sub(range.start);
    let mut buffer = vec![0; len.min(STEP_BYTES as u64) as usize];
    for at in range.step_by(STEP_BYTES) {
        if file.read_at(at, &mut buffer).is_err() {
            return;
        }
    }
}
