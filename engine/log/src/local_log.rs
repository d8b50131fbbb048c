//! The segment files of one log, with their indexes. Kafka: `LocalLog`.
//!
//! This layer finds batches by offset and by timestamp, and decides when a segment rolls or is
//! packed. Leader epochs, producer state and durability belong to [`crate::Log`].

mod active;
mod caches;
mod describe;
mod encoded;
mod index_store;
mod measure;
mod packing;
mod prefetch;
mod rewrite;
mod roll_policy;
mod scrub;
mod seek;
mod timestamps;
mod truncate;
mod walk;

use std::sync::Arc;

use highwater_record::BatchHead;
use highwater_runtime::{DiskError, DiskErrorKind, Kv};
use highwater_types::{Knob, Offset, SegmentNo};

use crate::checkpoint::LogCheckpoint;
use crate::config::LogConfig;
use crate::index::{IndexEntry, KV_BYTES, KvIndex, PositionIndex, delta};
use crate::log::DirtyFiles;
use crate::packed::SegmentFile;
use crate::partition_dir::PartitionDir;
use crate::plain_file::PlainFile;
use crate::segment::{FIRST_BATCH_AT, Segment};
use crate::segment_size::STORE_INTERVAL_BYTES;
use crate::segments::Segments;
use crate::verified::VerifiedRanges;

use index_store::IndexStore;

pub use describe::{SegmentInfo, SegmentRange};
pub use packing::PackingPolicy;
pub use prefetch::{MaxTimestamps, Prefetch};
pub use scrub::SegmentScrub;
pub use timestamps::TimestampAndOffset;

pub(crate) use active::ActiveState;
pub(crate) use roll_policy::SEGMENT_OFFSETS_MAX;
pub(crate) use seek::LocatedBatch;
pub(crate) use timestamps::TimestampSearch;
pub(crate) use truncate::{NO_TIMESTAMPS, TruncationPoint};
pub(crate) use walk::Step;

/// A read from a packed segment returns at most this many bytes, or one batch. They are copied under
/// the log's lock, and must stay in the block cache between the prefetch and the read.
pub(crate) const PACKED_BYTES_MAX: Knob<usize> = Knob::new("log.packed.read.bytes", 2 << 20);

/// No log has this many segments, so a larger segment number is corrupt.
const SEGMENT_NO_MAX: u64 = 1 << 48;

/// The segment files of one log, as returned by [`crate::Log::local`]. Kafka: `LocalLog`.
///
/// The first segment starts at or before the log start offset, which never exceeds the log end
/// offset.
pub struct LocalLog {
    pub(crate) dir: Arc<PartitionDir>,
    pub(crate) config: LogConfig,
    pub(crate) segments: Segments,
    pub(crate) active: ActiveState,
    /// The log start offset.
    pub(crate) start: Offset,
    pub(crate) index_store: IndexStore,
    /// The I/O error that took the log offline.
    pub(crate) failed: Option<DiskError>,
}

impl LocalLog {
    /// Returns a log without segments. The caller must add one before using it.
    pub(crate) fn new(dir: Arc<PartitionDir>, config: LogConfig, kv: Option<&Kv>) -> Self {
        let keys = KvIndex {
            topic_id: dir.topic_id,
            partition: dir.name.partition,
        };
        Self {
            dir,
            config,
            segments: Segments::new(),
            active: ActiveState::empty(Offset::ZERO),
            start: Offset::ZERO,
            index_store: IndexStore::new(kv, keys),
            failed: None,
        }
    }

    /// Restores the state of the active segment from the checkpoint of a clean shutdown.
    pub(crate) fn restore_from_checkpoint(&mut self, checkpoint: &LogCheckpoint, now_ms: i64) {
        let segment = self.segments.active_mut();
        segment.end = checkpoint.synced;
        segment.cache_mut().verified = VerifiedRanges::from(segment.len);
        self.active = ActiveState {
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            first_append_ms: (!segment.is_empty()).then_some(segment.created_ms.min(now_ms)),
            stored_entry_due_at: segment.len,
            ..ActiveState::empty(checkpoint.synced)
        };
    }

    /// The log end offset.
    pub(crate) fn end(&self) -> Offset {
        self.segments
            .last()
            .map_or(self.start, |segment| segment.end)
    }

    /// Skips the segment numbers below `next`, which another replica has consumed, for example in a
    /// truncation. From the next roll on, all replicas then have identical files again.
    pub fn skip_segments(&mut self, next: SegmentNo) {
        if next.0 < SEGMENT_NO_MAX {
            self.segments.skip_to(next);
        }
    }

    /// Creates the empty active segment `no` with start offset `start` and creation time `now_ms`.
    ///
    /// # Errors
    /// An I/O error. The log is unchanged, but the segment number may be consumed.
    pub(crate) fn add_segment(
        &mut self,
        no: SegmentNo,
        start: Offset,
        now_ms: i64,
        dirty: &mut DirtyFiles,
    ) -> Result<(), DiskError> {
        // Only the active segment has a write buffer.
        self.buffered_file().map_or(Ok(()), PlainFile::flush)?;
        let file = self.create_segment_file(no, start, now_ms)?;
        if let Some(sealed) = self.buffered_file() {
            sealed.release();
        }
        let mut segment = Segment::new(&self.dir, no, start, now_ms, FIRST_BATCH_AT, file);
        let cache = segment.cache_mut();
        cache.index = Some(PositionIndex::default());
        // This process writes every byte of the segment, so none needs verification.
        cache.verified = VerifiedRanges::from(0);
        self.segments.push(segment);
        self.active = ActiveState {
            last_fingerprint: self.active.last_fingerprint,
            ..ActiveState::empty(start)
        };
        dirty.mark_dir();
        Ok(())
    }

    /// The only file that may have a write buffer.
    pub(crate) fn buffered_file(&mut self) -> Option<&PlainFile> {
        self.segments.last_mut()?.plain_file()
    }

    /// Creates a segment file that contains only its header.
    fn create_segment_file(
        &mut self,
        no: SegmentNo,
        start: Offset,
        now_ms: i64,
    ) -> Result<SegmentFile, DiskError> {
        let path = self.dir.segment_path(no);
        let file = self.dir.disk.create(&path)?;
        // The file now exists, so its number is never reused, even if the next step fails.
        self.segments.skip_to(SegmentNo(no.0 + 1));
        let header = self.dir.header(no, start, now_ms);
        if let Err(error) = file.append(&[&header.encode()]) {
            // If the removal also fails, recovery removes the file because it has no header.
            let _ = self.dir.disk.remove(&path);
            return Err(error);
        }
        Ok(SegmentFile::plain(file))
    }

    /// Updates the active segment and its index after the batch `head` was written at `position`.
    #[inline]
    pub(crate) fn on_appended(&mut self, head: &BatchHead, position: u64, now_ms: i64) {
        let (interval_bytes, start) = (self.config.index_bytes, self.segments.active().start);
        let entry = IndexEntry {
            offset_delta: delta(head.base_offset(), start),
            position: u32::try_from(position).expect("rolling keeps segments below 4 GiB"),
            max_before: if self.segments.active().is_empty() {
                i64::MIN
            } else {
                self.active.max_timestamp
            },
        };
        let no = self.segments.active().no;
        if position >= self.active.stored_entry_due_at {
            self.active.stored_entry_due_at = position + KV_BYTES.get();
            self.index_store.put(no, entry);
        }
        let active = &mut self.active;
        if active.first_append_ms.is_none() {
            active.first_append_ms = Some(now_ms);
            active.first_timestamp = head.facts.max_timestamp;
        }
        active.max_timestamp = active.max_timestamp.max(head.facts.max_timestamp);
        let is_encoded = self.config.packing.batch_codec.of(&head.facts).is_some();
        let segment = self.segments.active_mut();
        if let Some(index) = &mut segment.cache_mut().index {
            index.maybe_append(entry, interval_bytes);
        }
        segment.len = position + head.len() as u64;
        segment.end = head.end_offset();
        segment.size.on_append(head);
        if is_encoded {
            segment.partial.wanted_len = segment.len;
        }
        if segment.len / STORE_INTERVAL_BYTES.get() != position / STORE_INTERVAL_BYTES.get() {
            self.store_size(self.segments.len() - 1);
        }
    }

    /// Builds the `Full` error for an operation `op` that must wait for space or for a sync job.
    pub(crate) fn no_space(&self, op: &'static str) -> DiskError {
        DiskError {
            op,
            path: self.segments.active().path(),
            kind: DiskErrorKind::Full,
        }
    }

    #[track_caller]
    pub(crate) fn check(&self) {
        let (start, end) = (self.start, self.end());
        assert!(start <= end, "log start {start} is past log end {end}");
        let first = self.segments[0].start;
        assert!(
            first <= start,
            "the first segment starts at {first}, past log start {start}"
        );
        self.segments.check();
    }
}
