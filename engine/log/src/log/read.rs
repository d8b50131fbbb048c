//! The read path: finds complete batches in one segment, from the batch that contains the requested
//! offset up to a limit.

use bytes::Bytes;
use highwater_record::{BatchKind, CrcSeed, StoredBatch};
use highwater_runtime::FileBackend;
use highwater_types::{Offset, Position, SegmentNo};

use super::Log;
use crate::error::ReadError;
use crate::index::delta;
use crate::local_log::{LocatedBatch, PACKED_BYTES_MAX};
use crate::scan::BatchScanner;
use crate::segment::{BatchBoundary, Segment};
use crate::verified::VerifiedRanges;

/// Complete batches that may still need checksum verification before they are served.
///
/// Verification reads every byte but does not need the log's lock.
#[derive(Debug)]
pub struct UnverifiedSlice {
    slice: ReadSlice,
    starts_with_gaps: bool,
    /// `None` if this process wrote the bytes or verified them recently.
    unchecked: Option<Unchecked>,
}

/// The segment state that verification needs.
#[derive(Debug)]
struct Unchecked {
    path: String,
    seed: CrcSeed,
    verified: VerifiedRanges,
}

/// Contiguous complete batches whose checksums are known to be valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadSlice {
    /// The frames of the batches. Must be dropped before the log is truncated below `end`.
    pub bytes: Bytes,
    /// The base offset of the first batch, at most the requested offset. Equals the requested
    /// offset if the slice is empty.
    pub base: Offset,
    /// The offset after the last batch, or the requested offset if the slice is empty.
    pub end: Offset,
    /// The segment that the bytes come from.
    pub segment: SegmentNo,
    /// The position of the first byte in the segment.
    pub position: Position,
}

/// Reading for consumers.
impl Log {
    /// Like [`Log::find`], but also verifies the batches.
    ///
    /// # Errors
    /// See [`ReadError`]. Corruption is reported when `from` reaches it; earlier batches are
    /// served.
    pub fn read(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadSlice, ReadError> {
        self.find(from, limit, max_bytes, at_least_one)?.verify()
    }

    /// Returns up to `max_bytes` of complete batches from one segment, all below `limit`. The first
    /// batch contains `from`, and may exceed `max_bytes` if `at_least_one` is set.
    ///
    /// The slice is empty if no batch fits: `from` is at the limit, or the first batch is too
    /// large.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn find(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<UnverifiedSlice, ReadError> {
        self.find_from(self.local.start, from, limit, max_bytes, at_least_one)
    }

    /// Like [`Log::find`], with `start` in place of the log start offset.
    pub(super) fn find_from(
        &self,
        start: Offset,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<UnverifiedSlice, ReadError> {
        let end = self.end();
        if from < start || from > end {
            return Err(ReadError::OutOfRange {
                requested: from,
                start,
                end,
            });
        }
        // An offline log serves only durable records.
        let end = if self.local.failed.is_some() {
            self.sync.point().offset
        } else {
            end
        };
        let segment = self.local.segments.containing(from);
        let limit = limit.min(end).min(segment.end);
        let empty = UnverifiedSlice {
            slice: ReadSlice {
                bytes: Bytes::new(),
                base: from,
                end: from,
                segment: segment.no,
                position: Position(segment.len),
            },
            starts_with_gaps: false,
            unchecked: None,
        };
        if from >= limit {
            return Ok(empty);
        }
        let first = self.local.seek(segment, from)?;
        let fits = at_least_one || first.head.len() <= max_bytes;
        let facts = &first.head.facts;
        let starts_with_gaps = facts.kind == BatchKind::Placeholder || facts.has_gaps();
        if !fits || first.head.end_offset() > limit {
            return Ok(UnverifiedSlice {
                starts_with_gaps,
                ..empty
            });
        }
        let (base, at) = (first.head.base_offset(), first.at);
        let max_bytes = match segment.packed {
            Some(_) => max_bytes.min(PACKED_BYTES_MAX.get()),
            None => max_bytes,
        };
        let BatchBoundary {
            position: end_at,
            offset: end,
        } = segment.end_of_read(&first, limit, max_bytes);
        let bytes = first.file.view(at, (end_at - at) as usize)?;
        let slice = ReadSlice {
            bytes,
            base,
            end,
            segment: segment.no,
            position: Position(at),
        };
        let verified = segment.cache().verified.clone();
        // Verify sealed segments on every read: any process may have reloaded the page cache with
        // different bytes from disk, and most consumers do not check CRCs.
        let is_trusted = self.local.segments.is_active(segment) && verified.covers(at, end_at);
        let unchecked = (!is_trusted).then(|| Unchecked {
            path: segment.path(),
            seed: self.local.dir.crc_seed,
            verified,
        });
        Ok(UnverifiedSlice {
            slice,
            starts_with_gaps,
            unchecked,
        })
    }
}

impl Segment {
    /// The end of the last batch from `first` on that fits into `max_bytes` and below `limit`.
    fn end_of_read(&self, first: &LocatedBatch, limit: Offset, max_bytes: usize) -> BatchBoundary {
        let target = first.at.saturating_add(max_bytes as u64);
        let mut fits = BatchBoundary::after(first.at, &first.head);
        // The next header may be in another packed block.
        if fits.position >= target {
            return fits;
        }
        let limit_delta = delta(limit, self.start);
        let entry = self
            .cache()
            .index
            .as_ref()
            .and_then(|index| index.floor_position(target, limit_delta));
        if let Some(entry) = entry
            && u64::from(entry.position) > fits.position
            && self.is_entry_valid(&first.file, entry) == Ok(true)
        {
            fits = BatchBoundary {
                position: u64::from(entry.position),
                offset: self.start.plus(entry.offset_delta.into()),
            };
        }
        let mut scanner =
            BatchScanner::new(&first.file, fits.position, self.len, self.dir.crc_seed)
                .until(self.end);
        // Corruption ends the slice here. The next read starts at it and reports it.
        while let Ok(Some((at, head))) = scanner.next() {
            let end = BatchBoundary::after(at, &head);
            if end.position > target || end.offset > limit {
                break;
            }
            fits = end;
        }
        fits
    }
}

impl UnverifiedSlice {
    /// The offset after the last batch.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.slice.end
    }

    /// Whether the batch at the requested offset has offsets without records: see
    /// [`Log::skip_removed`].
    #[must_use]
    pub fn starts_with_gaps(&self) -> bool {
        self.starts_with_gaps
    }

    /// Returns the bytes without verifying them. The caller must verify every frame that it serves,
    /// and that each batch starts where the previous one ends.
    #[must_use]
    pub fn into_unverified(self) -> Bytes {
        self.slice.bytes
    }

    /// Copies the bytes, so that the file may be truncated immediately. Verification uses the copy.
    pub(super) fn copied(mut self) -> Self {
        self.slice.bytes = Bytes::copy_from_slice(&self.slice.bytes);
        self
    }

    /// Makes [`UnverifiedSlice::verify`] verify all bytes, even those already verified in
    /// `segment`.
    pub(super) fn force_verification(mut self, segment: &Segment) -> Self {
        if !self.slice.bytes.is_empty() {
            self.unchecked = Some(Unchecked {
                path: segment.path(),
                seed: segment.dir.crc_seed,
                verified: segment.cache().verified.clone(),
            });
        }
        self
    }

    /// Verifies every frame that this process has neither written nor verified recently. Returns
    /// the slice up to the first corrupt batch.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] or [`ReadError::Missing`] if the first batch is corrupt.
    pub fn verify(self) -> Result<ReadSlice, ReadError> {
        let Self {
            mut slice,
            unchecked,
            ..
        } = self;
        let Some(Unchecked {
            path,
            seed,
            verified,
        }) = unchecked
        else {
            return Ok(slice);
        };
        let at = slice.position.0;
        let mut valid_len = 0;
        let mut end = slice.base;
        while valid_len < slice.bytes.len() {
            let batch_at = Position(at + valid_len as u64);
            let checked = match StoredBatch::parse(&slice.bytes[valid_len..], batch_at, seed) {
                Ok(Some(batch)) => batch.verify().map(|()| Some(batch.head)),
                other => other.map(|_| None),
            };
            match checked {
                // The batch is valid, but its offset is not contiguous with the previous batch.
                Ok(Some(head)) if valid_len > 0 && head.base_offset() != end => break,
                Ok(Some(head)) => {
                    valid_len += head.len();
                    end = head.end_offset();
                }
                Ok(None) if valid_len == 0 => {
                    return Err(ReadError::Missing {
                        segment: slice.segment,
                        file: path,
                        at,
                        offset: slice.base,
                    });
                }
                Err(corrupt) if valid_len == 0 => {
                    return Err(ReadError::of_frame(slice.segment, path, corrupt));
                }
                Ok(None) | Err(_) => break,
            }
        }
        slice.bytes.truncate(valid_len);
        slice.end = end;
        verified.add(at, at + valid_len as u64);
        Ok(slice)
    }
}
