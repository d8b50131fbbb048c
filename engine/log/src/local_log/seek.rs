//! Finds the batch that contains an offset: a floor lookup in the index, then a short scan.

use highwater_record::{BatchHead, BatchKind, CrcSeed, StoredBatch};
use highwater_runtime::FileBackend;
use highwater_types::{Offset, Position};

use super::LocalLog;
use crate::error::ReadError;
use crate::index::{IndexEntry, KV_BYTES, PositionIndex, delta};
use crate::packed::SegmentFile;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::{FIRST_BATCH_AT, Segment};

/// Timestamps are assumed to be at most this far ahead of the clock. Without this limit a corrupt
/// segment might never expire.
const AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// A batch header with its file and position.
pub(crate) struct LocatedBatch {
    pub(crate) file: SegmentFile,
    pub(crate) at: u64,
    pub(crate) head: BatchHead,
}

impl LocatedBatch {
    /// Whether the batch has a record or marker at or after `from`; true if it is unreadable.
    pub(crate) fn has_frame_from(&self, from: Offset, seed: CrcSeed) -> bool {
        let head = &self.head;
        if head.facts.kind == BatchKind::Placeholder {
            return false;
        }
        if head.first_offset >= from || !head.facts.has_gaps() {
            return true;
        }
        let Ok(bytes) = self.file.view(self.at, head.len()) else {
            return true;
        };
        let Ok(Some(batch)) = StoredBatch::parse(&bytes, Position(self.at), seed) else {
            return true;
        };
        let mut frames = batch.verified_frames();
        frames.any(|frame| frame.map_or(true, |frame| frame.offset >= from))
    }
}

impl LocalLog {
    /// The first batch of `segment` that ends after `offset`.
    pub(crate) fn seek(
        &self,
        segment: &Segment,
        offset: Offset,
    ) -> Result<LocatedBatch, ReadError> {
        let wanted = delta(offset, segment.start);
        let found = |index: &PositionIndex| index.floor_offset(wanted);
        let (mut scanner, _) = self.scanner_from(segment, found)?;
        loop {
            match scanner.next() {
                Ok(Some((at, head))) if head.end_offset() > offset => {
                    return Ok(LocatedBatch {
                        file: scanner.file().clone(),
                        at,
                        head,
                    });
                }
                Ok(Some(_)) => {}
                Ok(None) => return Err(segment.missing(scanner.at(), offset)),
                Err(error) => return Err(segment.to_read_error(error)),
            }
        }
    }

    /// Returns a scanner of `segment` that starts at the index entry selected by `select`, and that
    /// entry. Without an entry it starts at the first batch. If the entry does not point to its
    /// batch, the index is rebuilt first.
    pub(crate) fn scanner_from(
        &self,
        segment: &Segment,
        select: impl Fn(&PositionIndex) -> Option<IndexEntry>,
    ) -> Result<(BatchScanner, Option<IndexEntry>), ReadError> {
        let file = segment.healthy_file()?;
        match self.ensure_index(segment, &file) {
            // Batches before the unreadable sector can still be found.
            Err(ReadError::Disk(_)) if segment.cache().index.is_some() => {}
            done => done?,
        }
        let mut entry_found = segment.cache().index.as_ref().and_then(&select);
        // A packed file's index is its block table, which a corrupt block does not invalidate.
        if let Some(entry) = entry_found
            && segment.packed.is_none()
            && !segment.is_entry_valid(&file, entry)?
        {
            self.index_store.delete_now(segment.no);
            self.build_index(segment, &file, PositionIndex::default())?;
            entry_found = segment.cache().index.as_ref().and_then(&select);
        }
        Ok((
            scanner_at(segment, &file, entry_found, self.dir.crc_seed),
            entry_found,
        ))
    }

    /// Loads the segment's index into memory: valid entries come from the index store, the rest
    /// from a scan.
    ///
    /// # Errors
    /// `Disk` if a sector is unreadable. The index then covers the data before that sector.
    pub(crate) fn ensure_index(
        &self,
        segment: &Segment,
        file: &SegmentFile,
    ) -> Result<(), ReadError> {
        let (known, is_partial) = {
            let mut cache = segment.cache();
            match cache.is_partial {
                true => (cache.index.take(), true),
                false if cache.index.is_some() => return Ok(()),
                false => (None, false),
            }
        };
        if let Some(packed) = file.as_packed() {
            let table = packed.table()?;
            let (index, max_timestamp) = table.index(segment.start..segment.end);
            if table.end_offset() != Some(segment.end) {
                // The segment was truncated, or its last blocks are lost.
                return self.build_index(segment, file, index);
            }
            let mut cache = segment.cache();
            (cache.index, cache.is_partial) = (Some(index), false);
            cache.max_timestamp = Some(max_timestamp.max(-1));
            return Ok(());
        }
        let mut index = known.unwrap_or_default();
        let prefetched = std::mem::take(&mut segment.cache().stored_index);
        if let Some((kv, keys)) = self.index_store.reader().filter(|_| !is_partial) {
            let load = || keys.load(&kv, segment.no, segment.len);
            index = prefetched.get().cloned().unwrap_or_else(load);
            if let Some(last) = index.last()
                && !matches!(segment.is_entry_valid(file, last), Ok(true))
            {
                index = PositionIndex::default();
            }
        }
        self.build_index(segment, file, index)
    }

    /// Completes `index` by scanning from its last entry. The index ends at the first corruption:
    /// later batches are not found, and reads that reach the corruption report its position.
    fn build_index(
        &self,
        segment: &Segment,
        file: &SegmentFile,
        mut index: PositionIndex,
    ) -> Result<(), ReadError> {
        let is_active = self.segments.is_active(segment);
        let interval_bytes = if is_active {
            self.config.index_bytes
        } else {
            KV_BYTES.get()
        };
        let last = index.last();
        let mut max = last.map_or(i64::MIN, |entry| entry.max_before);
        let mut scanner = scanner_at(segment, file, last, self.dir.crc_seed);
        let mut failed = None;
        loop {
            let (at, head) = match scanner.next() {
                Ok(Some(found)) => found,
                Err(ScanError::Disk(error)) => {
                    failed = Some(error);
                    break;
                }
                Ok(None) if scanner.reached_end() => break,
                // The timestamps after the corruption are unknown, so use the upper bound.
                Err(ScanError::Corrupt(_)) | Ok(None) => {
                    max = max.max(self.newest_possible_ms(segment));
                    break;
                }
            };
            index.maybe_append(
                IndexEntry {
                    offset_delta: delta(head.base_offset(), segment.start),
                    position: u32::try_from(at).unwrap_or(u32::MAX),
                    max_before: max,
                },
                interval_bytes,
            );
            max = max.max(head.facts.max_timestamp);
        }
        let mut cache = segment.cache();
        cache.index = Some(index);
        cache.is_partial = failed.is_some();
        if let Some(error) = failed {
            return Err(error.into());
        }
        if !is_active {
            cache.max_timestamp = Some(max.max(-1));
        }
        Ok(())
    }

    /// An upper bound for the timestamps in `segment`. The records of a sealed segment arrived
    /// before the next segment was created, and their timestamps were checked against the clock
    /// then.
    pub(crate) fn newest_possible_ms(&self, segment: &Segment) -> i64 {
        if self.segments.is_active(segment) {
            return self.active.max_timestamp;
        }
        let ahead = self.config.timestamp_after_max_ms.min(AHEAD_MS_MAX);
        self.segments
            .sealed_ms(segment)
            .saturating_add(ahead.cast_signed())
    }

    /// The largest timestamp in `segment`, -1 for none.
    pub(crate) fn max_timestamp_of(&self, segment: &Segment) -> Result<i64, ReadError> {
        if self.segments.is_active(segment) {
            return Ok(self.active.max_timestamp);
        }
        if let Some(max) = segment.cache().max_timestamp {
            return Ok(max);
        }
        if let Some(max) = self.index_store.summary(segment.no, segment.summary_tag()) {
            segment.cache().max_timestamp = Some(max);
            return Ok(max);
        }
        let file = segment.healthy_file()?;
        self.ensure_index(segment, &file)?;
        if let Some(max) = segment.cache().max_timestamp {
            return Ok(max);
        }
        // The index was built while the segment was active: scan from its last entry.
        let index = segment.cache().index.take().unwrap_or_default();
        self.build_index(segment, &file, index)?;
        Ok(segment.cache().max_timestamp.unwrap_or(-1))
    }
}

/// Returns a scanner of `segment` that starts at the batch of `entry`, or at the first batch.
fn scanner_at(
    segment: &Segment,
    file: &SegmentFile,
    entry: Option<IndexEntry>,
    seed: CrcSeed,
) -> BatchScanner {
    let Some(entry) = entry else {
        return BatchScanner::new(file, FIRST_BATCH_AT, segment.len, seed).until(segment.end);
    };
    let offset = segment.start.plus(entry.offset_delta.into());
    let scanner = BatchScanner::new(file, u64::from(entry.position), segment.len, seed);
    scanner.until(segment.end).starting(offset)
}
