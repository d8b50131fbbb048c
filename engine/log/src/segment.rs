//! One segment file: its offset range, cached file handle and index. Kafka: `LogSegment`.

use std::sync::{Arc, MutexGuard, OnceLock};

use highwater_record::{BatchHead, Corrupt, SegmentHeader};
use highwater_runtime::{DiskError, FileBackend, Lock};
use highwater_types::{Offset, SegmentBoundary, SegmentNo};

use crate::cleaner::SegmentId;
use crate::error::ReadError;
use crate::index::{IndexEntry, PositionIndex};
use crate::log::SegmentAborts;
use crate::packed::{BlockCache, PartialState, SegmentFile};
use crate::partition_dir::PartitionDir;
use crate::plain_file::{Buffering, PlainFile};
use crate::scan::{BatchScanner, ScanError};
use crate::segment_size::SegmentSize;
use crate::verified::VerifiedRanges;

/// The position of the first batch in every segment, just after the header.
pub(crate) const FIRST_BATCH_AT: u64 = SegmentHeader::LEN as u64;

/// The maximum segment size, because positions are stored in 32 bits.
pub(crate) const SEGMENT_BYTES_MAX: u64 = u32::MAX as u64;

/// One segment of a log. The last one of a log is active, the others are sealed.
pub(crate) struct Segment {
    pub(crate) dir: Arc<PartitionDir>,
    pub(crate) no: SegmentNo,
    /// The segment's start offset; no record in it has a lower offset.
    pub(crate) start: Offset,
    /// The start of the next segment; the log end for the active one.
    pub(crate) end: Offset,
    /// The length of the header and all complete batches. The file may be longer.
    pub(crate) len: u64,
    /// The creation time, by the broker's wall clock.
    pub(crate) created_ms: i64,
    /// How often the file was rewritten. Such a file is durable, and is never appended to.
    pub(crate) generation: u32,
    /// The file replaces the segments from `no` up to this number.
    pub(crate) last_no: SegmentNo,
    /// Set if the header is unreadable, in which case the segment is not served.
    pub(crate) broken: Option<Corrupt>,
    /// Set if the file is packed. It is then durable, and is never appended to or shortened.
    pub(crate) packed: Option<Packed>,
    pub(crate) size: SegmentSize,
    /// Whether its batches arrived compressed; `None` if that is unknown, or the segment is active.
    pub(crate) arrived_compressed: Option<bool>,
    /// This process wrote the plain file and expected it to be packed. Writers may have to wait for
    /// such a segment, but not for older ones that a changed setting makes due.
    pub(crate) is_backlog: bool,
    /// Packing was tried, and is not worthwhile or not possible.
    pub(crate) stays_plain: bool,
    /// The partial packed file.
    pub(crate) partial: PartialState,
    /// Replaced together with the file, so that a packed copy of the old file is not swapped in.
    pub(crate) version: Arc<()>,
    cache: Lock<Cache>,
}

/// The place in a segment at which one batch ends and the next one starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchBoundary {
    pub(crate) position: u64,
    pub(crate) offset: Offset,
}

impl BatchBoundary {
    /// The end of the batch `head`, which starts at position `at`.
    pub(crate) fn after(at: u64, head: &BatchHead) -> Self {
        Self {
            position: at + head.len() as u64,
            offset: head.end_offset(),
        }
    }
}

/// What is needed to open a packed file again without reading it.
pub(crate) struct Packed {
    stored_len: u64,
    plain_len: u64,
    blocks: BlockCache,
}

/// A segment's cached state. For a sealed segment it can be dropped at any time.
pub(crate) struct Cache {
    /// The open file; always present for the active segment.
    pub(crate) file: Option<SegmentFile>,
    /// The position index, complete up to the segment's length unless it `is_partial`.
    pub(crate) index: Option<PositionIndex>,
    /// The entries of the index store, once a prefetch has loaded them. Replaced whenever they
    /// become stale, so that the result of a load in progress is discarded.
    pub(crate) stored_index: Arc<OnceLock<PositionIndex>>,
    /// An unreadable sector ended the index early; the next search tries to complete it.
    pub(crate) is_partial: bool,
    /// The largest timestamp of a sealed segment; -1 for none.
    pub(crate) max_timestamp: Option<i64>,
    /// The aborted transactions of a sealed segment, once a read has needed them.
    pub(crate) aborts: Option<Arc<SegmentAborts>>,
    /// The byte ranges that need no further checksum verification.
    pub(crate) verified: VerifiedRanges,
    /// Whether the segment was used since the last `release_idle` call.
    pub(crate) used: bool,
}

impl Cache {
    /// Drops the index, so that the next search loads it again.
    pub(crate) fn drop_index(&mut self) {
        (self.index, self.stored_index) = (None, Arc::default());
    }

    /// Records the largest timestamp of a segment that is no longer appended to.
    pub(crate) fn on_sealed(&mut self, max_timestamp: i64) {
        self.max_timestamp = Some(max_timestamp);
        if let Some(index) = &mut self.index {
            index.shrink();
        }
    }

    /// Drops the index entries at or after `position`.
    pub(crate) fn truncate_index(&mut self, position: u64) {
        self.stored_index = Arc::default();
        if let Some(index) = &mut self.index {
            index.truncate(position);
        }
    }
}

impl Segment {
    /// A segment of `len` plain bytes in the open file `file`.
    pub(crate) fn new(
        dir: &Arc<PartitionDir>,
        no: SegmentNo,
        start: Offset,
        created_ms: i64,
        len: u64,
        file: SegmentFile,
    ) -> Self {
        let cache = Cache {
            file: None,
            index: None,
            stored_index: Arc::default(),
            is_partial: false,
            max_timestamp: None,
            aborts: None,
            verified: VerifiedRanges::default(),
            used: true,
        };
        let mut segment = Self {
            dir: Arc::clone(dir),
            no,
            start,
            end: start,
            len,
            created_ms,
            generation: 0,
            last_no: no,
            broken: None,
            packed: None,
            size: SegmentSize::default(),
            arrived_compressed: None,
            is_backlog: false,
            stays_plain: false,
            partial: PartialState::default(),
            version: Arc::default(),
            cache: Lock::new(cache),
        };
        segment.set_file(file);
        segment
    }

    /// Makes `file` the segment's file.
    pub(crate) fn set_file(&mut self, file: SegmentFile) {
        self.packed = file.as_packed().map(|packed| Packed {
            stored_len: packed.file.len(),
            plain_len: file.len(),
            blocks: packed.cache.clone(),
        });
        self.cache_mut().file = Some(file);
    }

    /// Returns the segment's file, opening it if necessary.
    pub(crate) fn file(&self) -> Result<SegmentFile, DiskError> {
        let mut cache = self.cache();
        if let Some(file) = &cache.file {
            return Ok(file.clone());
        }
        let path = self.path();
        let file = match (self.dir.disk.open(&path)?, &self.packed) {
            (file, Some(it)) => SegmentFile::packed(file, &path, it.plain_len, &it.blocks),
            (file, None) => SegmentFile::plain(file),
        };
        cache.file = Some(file.clone());
        Ok(file)
    }

    /// Appends complete batches to the file of the active segment, and returns their position. The
    /// caller then advances `len` and `end`. With `buffering`, they stay in the write buffer.
    #[inline]
    pub(crate) fn append(
        &mut self,
        bytes: &[u8],
        buffering: Option<Buffering<'_>>,
    ) -> Result<u64, DiskError> {
        let file = self.active_file().writable("append")?;
        let position = match buffering {
            Some(how) => file.append_buffered(bytes, how)?,
            None => file.append(&[bytes])?,
        };
        assert_eq!(
            position,
            self.len,
            "{} was modified outside this log",
            self.name()
        );
        Ok(position)
    }

    /// The file of this segment if it is plain and open, as that of an active segment with appends is.
    pub(crate) fn plain_file(&mut self) -> Option<&PlainFile> {
        self.cache_mut().file.as_ref()?.writable("append").ok()
    }

    /// The file of the active segment, which is always open.
    pub(crate) fn active_file(&mut self) -> &SegmentFile {
        let file = self.cache_mut().file.as_ref();
        file.expect("the active segment keeps its file open")
    }

    /// Truncates the file to `len` if it is longer, and returns whether it did. A packed file cannot
    /// be shortened: its tail stays, as after `Log::truncate_keeping_files`.
    pub(crate) fn try_shorten(&self, len: u64) -> bool {
        self.file()
            .is_ok_and(|file| file.len() > len && file.truncate(len).is_ok())
    }

    /// The length of the file, including leftover bytes; 0 if the file is not open.
    pub(crate) fn file_len(&mut self) -> u64 {
        self.cache_mut().file.as_ref().map_or(0, SegmentFile::len)
    }

    /// Returns the segment's file, or an error if its header is corrupt.
    pub(crate) fn healthy_file(&self) -> Result<SegmentFile, ReadError> {
        if let Some(corrupt) = self.broken {
            return Err(ReadError::of_frame(self.no, self.path(), corrupt));
        }
        Ok(self.file()?)
    }

    /// Whether a batch with the entry's offset starts at its position.
    pub(crate) fn is_entry_valid(
        &self,
        file: &SegmentFile,
        entry: IndexEntry,
    ) -> Result<bool, DiskError> {
        let position = u64::from(entry.position);
        if position < FIRST_BATCH_AT || position >= self.len {
            return Ok(false);
        }
        let expected = self.start.0 + u64::from(entry.offset_delta);
        match BatchScanner::new(file, position, self.len, self.dir.crc_seed).next() {
            Ok(Some((_, head))) => Ok(head.base_offset().0 == expected),
            Ok(None) | Err(ScanError::Corrupt(_)) => Ok(false),
            Err(ScanError::Disk(error)) => Err(error),
        }
    }

    pub(crate) fn missing(&self, at: u64, offset: Offset) -> ReadError {
        ReadError::Missing {
            segment: self.no,
            file: self.path(),
            at,
            offset,
        }
    }

    pub(crate) fn to_read_error(&self, error: ScanError) -> ReadError {
        match error {
            ScanError::Disk(error) => error.into(),
            ScanError::Corrupt(corrupt) => self.corrupt(corrupt),
        }
    }

    pub(crate) fn corrupt(&self, mut corrupt: Corrupt) -> ReadError {
        if let Some(file) = &self.cache().file {
            corrupt.reason = file.cause_of(corrupt.reason);
        }
        ReadError::of_frame(self.no, self.path(), corrupt)
    }

    /// The end of the batches that [`Segment::size`] lacks, if there are any.
    pub(crate) fn unmeasured_end(&self) -> Option<Offset> {
        Some(self.size.from.unwrap_or(self.end)).filter(|end| *end > self.start)
    }

    /// The bytes that the segment takes on disk.
    pub(crate) fn stored_len(&self) -> u64 {
        self.packed
            .as_ref()
            .map_or(self.len, |packed| packed.stored_len)
    }

    /// Forgets what was derived from the batches, after they have changed.
    pub(crate) fn forget_content(&mut self) {
        self.version = Arc::default();
        self.size = SegmentSize::default();
        self.stays_plain = false;
        self.partial = PartialState::default();
    }

    pub(crate) fn path(&self) -> String {
        self.dir.segment_path(self.no)
    }

    /// The segment's number, start offset and creation time.
    pub(crate) fn boundary(&self) -> SegmentBoundary {
        SegmentBoundary {
            no: self.no,
            start: self.start,
            created_ms: self.created_ms,
        }
    }

    pub(crate) fn id(&self) -> SegmentId {
        SegmentId {
            no: self.no,
            generation: self.generation,
            start: self.start,
            end: self.end,
            len: self.len,
        }
    }

    /// Ties a summary in the index store to this version of the file.
    pub(crate) fn summary_tag(&self) -> u64 {
        u64::from(self.generation) << 32 | self.len
    }

    /// The file name, without its directory.
    pub(crate) fn name(&self) -> String {
        name(self.no)
    }

    /// Whether the segment has no batches.
    pub(crate) fn is_empty(&self) -> bool {
        self.len <= FIRST_BATCH_AT
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        let mut cache = self.cache.lock();
        cache.used = true;
        cache
    }

    pub(crate) fn cache_mut(&mut self) -> &mut Cache {
        self.cache.get_mut()
    }

    /// Marks the current content as unverified, so that the next read verifies it again.
    pub(crate) fn reset_verified(&self) {
        self.cache().verified = VerifiedRanges::from(self.len);
    }

    /// Closes the file and drops the index of a sealed segment that was unused since the last call.
    pub(crate) fn release_idle(&mut self) -> bool {
        let cache = self.cache_mut();
        if std::mem::take(&mut cache.used) {
            return false;
        }
        cache.drop_index();
        cache.aborts = None;
        cache.file.take().is_some()
    }

    /// The memory used by the index, in bytes.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        let cache = self.cache.lock();
        cache.index.as_ref().map_or(0, PositionIndex::memory_bytes)
    }
}

/// Reads the header of a file of `len` bytes. Returns `None` if it is incomplete or all zeros.
pub(crate) fn read_header(
    file: &SegmentFile,
    len: u64,
) -> Result<Option<SegmentHeader>, ScanError> {
    let view = |len_max: usize| file.view(0, len.min(len_max as u64) as usize);
    let header = SegmentHeader::decode(&view(SegmentHeader::LEN)?)?;
    // The header of a later version may be longer, and must not be mistaken for a torn one.
    if header.is_none()
        && len > FIRST_BATCH_AT
        && let Err(error) = SegmentHeader::decode(&view(SegmentHeader::LEN_MAX)?)
        && error.is_unknown_format()
    {
        return Err(error.into());
    }
    Ok(header)
}

pub(crate) fn name(no: SegmentNo) -> String {
    format!("{no}.msg")
}

pub(crate) fn path(dir: &str, no: SegmentNo) -> String {
    format!("{dir}/{}", name(no))
}

/// The number in a name such as `12.msg`; `None` for other names, also for `012.msg`.
pub(crate) fn parse_name(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    let number: u64 = digits.parse().ok()?;
    (number.to_string() == digits && number < 1 << 63).then_some(number)
}
