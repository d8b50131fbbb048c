//! Finds the batch that contains an offset: a floor lookup in the index, then a short scan.

use highwater_record::{BatchHead, Corrupt, CrcSeed};
use highwater_runtime::DiskError;
use highwater_types::Offset;

use super::Log;
use crate::SegmentFile;
use crate::error::ReadError;
use crate::index::{IndexEntry, KV_BYTES, PositionIndex, delta};
use crate::scan::{BatchScanner, ScanError};
use crate::segment::{FIRST_BATCH_AT, Segment};

/// Timestamps are assumed to be at most this far ahead of the clock. Without this limit a corrupt
/// segment might never expire.
const AHEAD_MS_MAX: u64 = 24 * 3_600_000;

/// A batch header with its file and position.
pub(super) struct LocatedBatch {
    pub(super) file: SegmentFile,
    pub(super) at: u64,
    pub(super) head: BatchHead,
}

impl Log {
    /// The first batch of `segment` that ends after `offset`.
    pub(super) fn seek(
        &self,
        segment: &Segment,
        offset: Offset,
    ) -> Result<LocatedBatch, ReadError> {
        let wanted = delta(offset, segment.start);
        let found = |index: &PositionIndex| index.floor_offset(wanted);
        let (mut hops, _) = self.scanner_from(segment, found)?;
        loop {
            match hops.next() {
                Ok(Some((at, head))) if head.end_offset() > offset => {
                    return Ok(LocatedBatch {
                        file: hops.file().clone(),
                        at,
                        head,
                    });
                }
                Ok(Some(_)) => {}
                Ok(None) => return Err(self.missing(segment, hops.at(), offset)),
                Err(error) => return Err(self.read_error(segment, error)),
            }
        }
    }

    /// Returns a scanner of `segment` that starts at the index entry selected by `pick`, and that
    /// entry. Without an entry it starts at the first batch. If the entry does not point to its
    /// batch, the index is rebuilt first.
    pub(super) fn scanner_from(
        &self,
        segment: &Segment,
        pick: impl Fn(&PositionIndex) -> Option<IndexEntry>,
    ) -> Result<(BatchScanner, Option<IndexEntry>), ReadError> {
        let file = self.healthy_file(segment)?;
        match self.ensure_index(segment, &file) {
            // Batches before the unreadable sector can still be found.
            Err(ReadError::Disk(_)) if segment.cache().index.is_some() => {}
            done => done?,
        }
        let mut picked = segment.cache().index.as_ref().and_then(&pick);
        // A packed file's index is its block table, which a corrupt block does not invalidate.
        if let Some(entry) = picked
            && segment.packed.is_none()
            && !self.entry_is_valid(segment, &file, entry)?
        {
            self.index_store.delete_now(segment.no);
            self.build_index(segment, &file, PositionIndex::default())?;
            picked = segment.cache().index.as_ref().and_then(&pick);
        }
        Ok((walk(segment, &file, picked, self.crc_seed), picked))
    }

    /// Returns the segment's file, or an error if its header is corrupt.
    pub(super) fn healthy_file(&self, segment: &Segment) -> Result<SegmentFile, ReadError> {
        if let Some(corrupt) = segment.broken {
            return Err(ReadError::of_frame(
                segment.no,
                segment.path(&self.dir),
                corrupt,
            ));
        }
        Ok(segment.file(&self.disk, &self.dir)?)
    }

    /// Whether a batch with the entry's offset starts at its position.
    pub(super) fn entry_is_valid(
        &self,
        segment: &Segment,
        file: &SegmentFile,
        entry: IndexEntry,
    ) -> Result<bool, DiskError> {
        let position = u64::from(entry.position);
        if position < FIRST_BATCH_AT || position >= segment.len {
            return Ok(false);
        }
        let expected = segment.start.0 + u64::from(entry.offset_delta);
        match BatchScanner::new(file, position, segment.len, self.crc_seed).next() {
            Ok(Some((_, head))) => Ok(head.base_offset().0 == expected),
            Ok(None) | Err(ScanError::Corrupt(_)) => Ok(false),
            Err(ScanError::Disk(error)) => Err(error),
        }
    }

    /// Loads the segment's index into memory: valid entries come from the index store, the rest
    /// from a scan.
    ///
    /// # Errors
    /// `Disk` if a sector is unreadable. The index then covers the data before that sector.
    pub(super) fn ensure_index(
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
                && !matches!(self.entry_is_valid(segment, file, last), Ok(true))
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
        let is_active = segment.no == self.last().no;
        let every = if is_active {
            self.config.index_bytes
        } else {
            KV_BYTES.get()
        };
        let last = index.last();
        let mut max = last.map_or(i64::MIN, |entry| entry.max_before);
        let mut hops = walk(segment, file, last, self.crc_seed);
        let mut failed = None;
        loop {
            let (at, head) = match hops.next() {
                Ok(Some(found)) => found,
                Err(ScanError::Disk(error)) => {
                    failed = Some(error);
                    break;
                }
                Ok(None) if hops.reached_end() => break,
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
                every,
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

    /// The time at which `segment` was sealed: the creation time of the next segment.
    pub(super) fn sealed_ms(&self, segment: &Segment) -> i64 {
        let next = self.segments.iter().find(|next| next.no > segment.no);
        next.map_or(segment.created_ms, |next| next.created_ms)
    }

    /// An upper bound for the timestamps in `segment`. The records of a sealed segment arrived
    /// before the next segment was created, and their timestamps were checked against the clock
    /// then.
    pub(super) fn newest_possible_ms(&self, segment: &Segment) -> i64 {
        if segment.no == self.last().no {
            return self.active.max_timestamp;
        }
        let ahead = self.config.timestamp_after_max_ms.min(AHEAD_MS_MAX);
        self.sealed_ms(segment).saturating_add(ahead.cast_signed())
    }

    /// The largest timestamp in `segment`, -1 for none.
    pub(super) fn max_timestamp_of(&self, segment: &Segment) -> Result<i64, ReadError> {
        if segment.no == self.last().no {
            return Ok(self.active.max_timestamp);
        }
        if let Some(max) = segment.cache().max_timestamp {
            return Ok(max);
        }
        if let Some(max) = self.index_store.summary(segment.no, segment.summary_tag()) {
            segment.cache().max_timestamp = Some(max);
            return Ok(max);
        }
        let file = self.healthy_file(segment)?;
        self.ensure_index(segment, &file)?;
        if let Some(max) = segment.cache().max_timestamp {
            return Ok(max);
        }
        // The index was built while the segment was active: scan from its last entry.
        let index = segment.cache().index.take().unwrap_or_default();
        self.build_index(segment, &file, index)?;
        Ok(segment.cache().max_timestamp.unwrap_or(-1))
    }

    pub(super) fn missing(&self, segment: &Segment, at: u64, offset: Offset) -> ReadError {
        ReadError::Missing {
            segment: segment.no,
            file: segment.path(&self.dir),
            at,
            offset,
        }
    }

    pub(super) fn read_error(&self, segment: &Segment, error: ScanError) -> ReadError {
        match error {
            ScanError::Disk(error) => error.into(),
            ScanError::Corrupt(corrupt) => self.corrupt(segment, corrupt),
        }
    }

    pub(super) fn corrupt(&self, segment: &Segment, mut corrupt: Corrupt) -> ReadError {
        if let Some(file) = &segment.cache().file {
            corrupt.reason = file.cause_of(corrupt.reason);
        }
        ReadError::of_frame(segment.no, segment.path(&self.dir), corrupt)
    }
}

/// Returns a scanner of `segment` that starts at the batch of `entry`, or at the first batch.
fn walk(
    segment: &Segment,
    file: &SegmentFile,
    entry: Option<IndexEntry>,
    seed: CrcSeed,
) -> BatchScanner {
    let Some(entry) = entry else {
        return BatchScanner::new(file, FIRST_BATCH_AT, segment.len, seed).until(segment.end);
    };
    let offset = segment.start.plus(entry.offset_delta.into());
    let hops = BatchScanner::new(file, u64::from(entry.position), segment.len, seed);
    hops.until(segment.end).starting(offset)
}
