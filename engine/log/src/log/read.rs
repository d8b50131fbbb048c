//! Reading: finds whole stored batches of one segment, from the one that holds the asked offset up
//! to a limit.

use std::future::Future;

use bytes::Bytes;
use highwater_record::StoredBatch;
use highwater_runtime::{DiskError, File, Runtime};
use highwater_types::{Offset, Position, SegmentNo};

use super::seek::Found;
use super::{FileOf, Log};
use crate::error::ReadError;
use crate::index::delta;
use crate::scan::Hops;
use crate::segment::{FIRST_AT, Segment};
use crate::verified::Verified;

/// A prefetch covers at most this many bytes behind an index entry, to find the batch. The next
/// entry is closer than that, except with large batches or damage.
const SEEK_BYTES_MAX: u64 = 1 << 20;

/// Whole stored batches that were found, and may have to be checked before they are served.
///
/// The check reads every byte, but needs no lock of the log.
#[derive(Debug)]
pub struct FoundSlice {
    slice: ReadSlice,
    /// `None`: this process has checked the bytes lately, or written them.
    unchecked: Option<Unchecked>,
}

/// What a check needs to know of the segment.
#[derive(Debug)]
struct Unchecked {
    path: String,
    verified: Verified,
}

/// Whole stored batches, back to back, with checksums that were seen to be right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadSlice {
    /// The frames of the batches. Must be dropped before the log is truncated below `end`.
    pub bytes: Bytes,
    /// The base offset of the first batch: at most the asked offset. The asked one when empty.
    pub base: Offset,
    /// The offset after the last batch; the asked one when empty.
    pub end: Offset,
    /// The segment that the bytes come from.
    pub segment: SegmentNo,
    /// Where they start in it.
    pub position: Position,
}

impl<R: Runtime> Log<R> {
    /// As [`Log::find`], with the batches checked.
    ///
    /// # Errors
    /// See [`ReadError`]. Damage is reported when `from` reaches it; batches before it are served.
    pub fn read(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadSlice, ReadError> {
        self.find(from, limit, max_bytes, at_least_one)?.checked()
    }

    /// At most `max_bytes` of whole batches of one segment; the first one holds `from` and may be
    /// larger if `at_least_one`. All their records are below `limit`.
    ///
    /// Empty when no whole batch fits: `from` is at the limit, or the first batch is too large.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn find(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<FoundSlice, ReadError> {
        self.find_from(self.start, from, limit, max_bytes, at_least_one)
    }

    /// As [`Log::find`], with `start` in place of the log start.
    pub(super) fn find_from(
        &self,
        start: Offset,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<FoundSlice, ReadError> {
        let end = self.end();
        if from < start || from > end {
            return Err(ReadError::OutOfRange {
                asked: from,
                start,
                end,
            });
        }
        // Of an offline log only what is certainly on the platter is served.
        let end = if self.failed.is_some() {
            self.synced.offset
        } else {
            end
        };
        let segment = &self.segments[self.segment_at(from)];
        let limit = limit.min(end).min(segment.end);
        let empty = FoundSlice {
            slice: ReadSlice {
                bytes: Bytes::new(),
                base: from,
                end: from,
                segment: segment.no,
                position: Position(segment.len),
            },
            unchecked: None,
        };
        if from >= limit {
            return Ok(empty);
        }
        let first = self.seek(segment, from)?;
        let fits = at_least_one || first.head.len() <= max_bytes;
        if !fits || first.head.end_offset() > limit {
            return Ok(empty);
        }
        let (base, at) = (first.head.base_offset(), first.at);
        let (end_at, end) = self.extent(segment, &first, limit, max_bytes);
        let bytes = first.file.view(at, (end_at - at) as usize)?;
        let slice = ReadSlice {
            bytes,
            base,
            end,
            segment: segment.no,
            position: Position(at),
        };
        let verified = segment.cache().verified.clone();
        // A sealed segment is checked at every read: any process may have brought other bytes from
        // the platter into the page cache, and most consumers check no CRC.
        let is_trusted = segment.no == self.last().no && verified.covers(at, end_at);
        let unchecked = (!is_trusted).then(|| Unchecked {
            path: segment.path(&self.folder),
            verified,
        });
        Ok(FoundSlice { slice, unchecked })
    }

    /// Brings the bytes into memory that [`Log::find`] from `from` would touch. `None`: they are
    /// there, or there is nothing to find. The future needs no lock of the log.
    pub fn prefetch(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Option<impl Future<Output = Result<(), DiskError>> + 'static + use<R>> {
        if from < self.start || from >= self.end() {
            return None;
        }
        let segment = &self.segments[self.segment_at(from)];
        // The read itself will report any error.
        let file = self.healthy_file(segment).ok()?;
        self.ensure_index(segment, &file).ok()?;
        let wanted = delta(from, segment.start);
        let (at, next) = segment.cache().index.as_ref()?.around(wanted);
        let at = at.unwrap_or(FIRST_AT);
        let next = next.unwrap_or(segment.len).min(at + SEEK_BYTES_MAX);
        let end = next.saturating_add(max_bytes as u64).min(segment.len);
        let len = usize::try_from(end.checked_sub(at)?).ok()?;
        let fetching = file.prefetch(at, len);
        if fetching.is_some() {
            // The segment has left the page cache. The bytes that now come from the platter, in
            // this range and in the read-ahead behind it, may differ from those that were checked.
            segment.forget_checks();
        }
        fetching
    }

    /// The end of the last batch from `first` on that fits, as position and offset.
    fn extent(
        &self,
        segment: &Segment<FileOf<R>>,
        first: &Found<FileOf<R>>,
        limit: Offset,
        max_bytes: usize,
    ) -> (u64, Offset) {
        let target = first.at.saturating_add(max_bytes as u64);
        let mut fits = (first.at + first.head.len() as u64, first.head.end_offset());
        let limit_delta = delta(limit, segment.start);
        let entry = segment
            .cache()
            .index
            .as_ref()
            .and_then(|i| i.floor_place(target, limit_delta));
        if let Some(entry) = entry
            && u64::from(entry.position) > fits.0
            && self.entry_hits(segment, &first.file, entry) == Ok(true)
        {
            fits = (
                u64::from(entry.position),
                segment.start.plus(entry.offset_delta.into()),
            );
        }
        let mut hops = Hops::new(&first.file, fits.0, segment.len).until(segment.end);
        // Damage ends the slice here; the next read, which starts at it, reports it.
        while let Ok(Some((at, head))) = hops.next() {
            let end_at = at + head.len() as u64;
            if end_at > target || head.end_offset() > limit {
                break;
            }
            fits = (end_at, head.end_offset());
        }
        fits
    }
}

impl FoundSlice {
    /// Copies the bytes to memory, so that the file may be truncated at once. The copy is what gets
    /// checked.
    pub(super) fn copied(mut self) -> Self {
        self.slice.bytes = Bytes::copy_from_slice(&self.slice.bytes);
        self
    }

    /// Has [`FoundSlice::checked`] check all bytes, even those of `segment` that were checked
    /// before.
    pub(super) fn doubted<F: File>(mut self, segment: &Segment<F>, folder: &str) -> Self {
        if !self.slice.bytes.is_empty() {
            self.unchecked = Some(Unchecked {
                path: segment.path(folder),
                verified: segment.cache().verified.clone(),
            });
        }
        self
    }

    /// The slice with every frame checked that this process neither wrote nor checked lately, cut
    /// before the first damaged batch.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] or [`ReadError::Missing`] when the first batch is damaged.
    pub fn checked(self) -> Result<ReadSlice, ReadError> {
        let Self {
            mut slice,
            unchecked,
        } = self;
        let Some(Unchecked { path, verified }) = unchecked else {
            return Ok(slice);
        };
        let at = slice.position.0;
        let mut good = 0;
        let mut end = slice.base;
        while good < slice.bytes.len() {
            let batch_at = Position(at + good as u64);
            let checked = match StoredBatch::parse(&slice.bytes[good..], batch_at) {
                Ok(Some(batch)) => batch.verify().map(|()| Some(batch.head)),
                other => other.map(|_| None),
            };
            match checked {
                // A whole batch, but one that does not follow here.
                Ok(Some(head)) if good > 0 && head.base_offset() != end => break,
                Ok(Some(head)) => {
                    good += head.len();
                    end = head.end_offset();
                }
                Ok(None) if good == 0 => {
                    return Err(ReadError::Missing {
                        segment: slice.segment,
                        file: path,
                        at,
                        offset: slice.base,
                    });
                }
                Err(corrupt) if good == 0 => {
                    return Err(ReadError::Corrupt {
                        segment: slice.segment,
                        file: path,
                        corrupt,
                    });
                }
                Ok(None) | Err(_) => break,
            }
        }
        slice.bytes.truncate(good);
        slice.end = end;
        verified.add(at, at + good as u64);
        Ok(slice)
    }
}
