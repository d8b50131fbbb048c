//! Scans a segment file by batch headers, without reading the records.

use bytes::Bytes;
use highwater_record::{BatchHead, Corrupt, CorruptReason, CrcSeed, FIXED_BYTES};
use highwater_runtime::{DiskError, FileBackend};
use highwater_types::{Offset, Position};

use crate::SegmentFile;

/// The number of bytes viewed at once, unless a batch header is larger.
const WINDOW_BYTES: u64 = 4096;

/// The reason why a scan stopped early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScanError {
    Disk(DiskError),
    Corrupt(Corrupt),
}

impl ScanError {
    /// Converts a frame of an unknown format into a disk error about `path`, so that the caller fails
    /// instead of skipping or truncating it.
    pub(crate) fn in_file(self, path: &str) -> Self {
        match self {
            Self::Corrupt(corrupt) if corrupt.is_unknown_format() => {
                DiskError::unknown_format(path).into()
            }
            other => other,
        }
    }
}

impl From<DiskError> for ScanError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl From<Corrupt> for ScanError {
    fn from(corrupt: Corrupt) -> Self {
        Self::Corrupt(corrupt)
    }
}

/// Iterates over the headers of the batches in `[at, end)` of a file.
pub(crate) struct BatchScanner {
    file: SegmentFile,
    seed: CrcSeed,
    at: u64,
    end: u64,
    window: Bytes,
    window_at: u64,
    /// The scan ends before this offset. Later records are in the next segment, and later batches
    /// in this file were truncated.
    until: Offset,
    /// The end offset of the previous batch. The next batch cannot start before it.
    from: Offset,
    /// The scan has reached the last batch before `until`.
    ended: bool,
}

impl BatchScanner {
    pub(crate) fn new(file: &SegmentFile, at: u64, end: u64, seed: CrcSeed) -> Self {
        Self {
            seed,
            file: file.clone(),
            at,
            // A file that lost even its header is shorter than where its batches would start.
            end: end.max(at),
            window: Bytes::new(),
            window_at: at,
            until: Offset::MAX,
            from: Offset::ZERO,
            ended: false,
        }
    }

    /// Ends the scan before the first batch at or after offset `end`.
    pub(crate) fn until(mut self, end: Offset) -> Self {
        self.until = end;
        self
    }

    /// Declares that the scan starts at the batch with offset `at`. The scan is empty if `at` is
    /// past its end.
    pub(crate) fn starting(mut self, at: Offset) -> Self {
        (self.from, self.ended) = (at, at >= self.until);
        self
    }

    /// Whether the scan has reached the offset set by [`BatchScanner::until`]. A scan that ends
    /// earlier has hit corruption: torn or misplaced bytes.
    pub(crate) fn reached_end(&self) -> bool {
        self.ended
    }

    /// The position after the last complete batch scanned.
    pub(crate) fn at(&self) -> u64 {
        self.at
    }

    /// The file being scanned.
    pub(crate) fn file(&self) -> &SegmentFile {
        &self.file
    }

    /// Returns the position and header of the next complete batch, or `None` at the end or at a
    /// torn or zero tail.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, BatchHead)>, ScanError> {
        if self.ended {
            return Ok(None);
        }
        let rest = self.end - self.at;
        let mut wanted_len = (BatchHead::PROBE_BYTES as u64).min(rest);
        while wanted_len > 0 {
            let (at, seed) = (self.at, self.seed);
            match probe(self.bytes(wanted_len)?, at, rest, seed)? {
                Probe::Batch(head) if !(self.from..self.until).contains(&head.base_offset()) => {
                    return Ok(None);
                }
                Probe::Batch(head) => {
                    self.from = head.end_offset();
                    self.ended = head.end_offset() >= self.until;
                    self.at += head.len() as u64;
                    return Ok(Some((at, head)));
                }
                Probe::End => return Ok(None),
                Probe::More => wanted_len = (wanted_len * 8).min(rest),
            }
        }
        Ok(None)
    }

    /// Returns at least `wanted_len` bytes from the current position. The caller must stay within `end`.
    fn bytes(&mut self, wanted_len: u64) -> Result<&[u8], DiskError> {
        let skip = self.at - self.window_at;
        if skip + wanted_len > self.window.len() as u64 {
            let len = wanted_len.max(WINDOW_BYTES).min(self.end - self.at);
            self.window = self.file.view(self.at, len as usize)?;
            self.window_at = self.at;
            return Ok(&self.window);
        }
        Ok(&self.window[skip as usize..])
    }
}

/// The result of probing a buffer for a batch header.
pub(crate) enum Probe {
    /// A batch that ends within the file.
    Batch(BatchHead),
    /// No batch: the end of the file, or a torn or zero tail.
    End,
    /// More bytes are needed to parse the header.
    More,
}

/// Probes `bytes`, read at position `at`, for a batch header. `rest` bytes remain in the file.
pub(crate) fn probe(bytes: &[u8], at: u64, rest: u64, seed: CrcSeed) -> Result<Probe, Corrupt> {
    if let Some(head) = BatchHead::parse(bytes, Position(at), seed)? {
        if head.len() < FIXED_BYTES {
            return Err(Corrupt {
                at: Position(at),
                reason: CorruptReason::Facts,
            });
        }
        return Ok(if head.len() as u64 > rest {
            Probe::End
        } else {
            Probe::Batch(head)
        });
    }
    let is_end = bytes.len() as u64 >= rest || is_zero_tail(bytes);
    Ok(if is_end { Probe::End } else { Probe::More })
}

/// Whether `bytes` starts with an all-zero frame, which a power loss can leave.
pub(crate) fn is_zero_tail(bytes: &[u8]) -> bool {
    bytes.len() >= FIXED_BYTES && bytes[..FIXED_BYTES].iter().all(|byte| *byte == 0)
}

/// Whether a complete batch starts at `at` in a file of `len` bytes.
pub(crate) fn has_batch_at(file: &SegmentFile, at: u64, len: u64, seed: CrcSeed) -> bool {
    matches!(BatchScanner::new(file, at, len, seed).next(), Ok(Some(_)))
}

/// Returns a fingerprint of the first batch in `batch`. It covers the offset, lengths and checksums
/// of the first frame, so equal fingerprints identify the same batch.
pub(crate) fn fingerprint(batch: &[u8]) -> u32 {
    highwater_record::crc::crc32c(&batch[..batch.len().min(64)])
}
