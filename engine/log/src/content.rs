//! Streaming verification of a whole segment: checks every frame and computes one overall checksum.
//!
//! The verifier needs no file, so it serves both local reads and bytes from another replica.

use highwater_record::{Corrupt, CorruptReason, CrcSeed, SegmentHeader, StoredBatch};
use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_types::{Offset, Position};

use crate::segment::{FIRST_BATCH_AT, SEGMENT_BYTES_MAX};
use crate::{EpochEntry, SegmentFile};

/// The header, length and checksum of an intact segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentDigest {
    /// The segment header.
    pub header: SegmentHeader,
    /// The length in bytes, including the header.
    pub bytes: u32,
    /// The CRC-32C of those bytes.
    pub crc: u32,
}

/// The first corruption in a segment. The data before it is valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("corrupt from offset {from} on, byte {at}: {reason}")]
pub struct Corruption {
    /// The first offset that cannot be read.
    pub from: Offset,
    /// The file position of the corrupt frame.
    pub at: Position,
    /// The kind of corruption.
    pub reason: CorruptionKind,
}

impl Corruption {
    /// Whether the bytes are intact, but another release wrote them. They must not be repaired.
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        match &self.reason {
            CorruptionKind::Record(reason) => *reason == CorruptReason::UnknownFormat,
            CorruptionKind::Disk(error) => error.kind == DiskErrorKind::UnknownFormat,
            _ => false,
        }
    }

    /// Names the cause more exactly, given that the verified bytes were read from `file`.
    #[must_use]
    pub fn in_file(mut self, file: &SegmentFile) -> Self {
        if let CorruptionKind::Record(reason) = &mut self.reason {
            *reason = file.cause_of(*reason);
        }
        self
    }
}

/// The kind of corruption found in a segment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptionKind {
    /// A frame is invalid, or inconsistent with its neighbours.
    #[error("{0}")]
    Record(CorruptReason),
    /// The data ends before the segment's end offset.
    #[error("records are missing up to offset {0}")]
    Missing(Offset),
    /// An I/O error occurred while reading the segment.
    #[error("{0}")]
    Disk(DiskError),
    /// Every frame is valid, but the segment's checksum differs from the one in the cluster
    /// metadata.
    #[error("its checksum is {found:08x}, that of the leader's segment was {expected:08x}")]
    ChecksumMismatch {
        /// The checksum in the cluster metadata.
        expected: u32,
        /// The checksum of the local data.
        found: u32,
    },
}

/// Verifies the segment with offsets `[start, end)`, one chunk at a time.
#[derive(Clone, Debug)]
pub struct SegmentVerifier {
    end: Offset,
    seed: CrcSeed,
    header: Option<SegmentHeader>,
    /// The offset that the next batch must start with.
    next: Offset,
    /// The total length and the checksum of the frames verified so far.
    valid_len: u64,
    crc: u32,
    /// The buffered bytes of an incomplete batch.
    rest: Vec<u8>,
    epochs: Vec<EpochEntry>,
}

impl SegmentVerifier {
    /// Creates a verifier for the segment with offsets `[start, end)` in the partition of `seed`.
    #[must_use]
    pub fn new(start: Offset, end: Offset, seed: CrcSeed) -> Self {
        Self {
            seed,
            end,
            header: None,
            next: start,
            valid_len: 0,
            crc: 0,
            rest: Vec::new(),
            epochs: Vec::new(),
        }
    }

    /// The leader epochs of the verified batches, each with its first offset.
    #[must_use]
    pub fn epochs(&self) -> &[EpochEntry] {
        &self.epochs
    }

    /// Whether the segment is verified up to its end offset. Bytes that a truncation left after
    /// that offset are ignored.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.header.is_some() && self.next >= self.end
    }

    /// The offset that the next batch must start with.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.next
    }

    /// Verifies the next chunk of the segment.
    ///
    /// # Errors
    /// [`Corruption`] at the first corruption. The verifier must not be used afterwards.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), Corruption> {
        if self.is_done() {
            return Ok(());
        }
        let mut buffered = std::mem::take(&mut self.rest);
        let mut bytes = if buffered.is_empty() {
            chunk
        } else {
            buffered.extend_from_slice(chunk);
            &buffered
        };
        while !self.is_done() {
            let Some(len) = self.verify_next(bytes)? else {
                break;
            };
            self.crc = highwater_record::crc::append(self.crc, &bytes[..len]);
            self.valid_len += len as u64;
            bytes = &bytes[len..];
        }
        if self.valid_len + bytes.len() as u64 > SEGMENT_BYTES_MAX {
            return Err(self.corrupt_at_next(CorruptReason::Lengths));
        }
        if !self.is_done() {
            self.rest = bytes.to_vec();
        }
        Ok(())
    }

    /// Ends the input and returns the segment's header, length and checksum.
    ///
    /// # Errors
    /// [`Corruption`] if the data ended before the segment's end offset.
    pub fn finish(self) -> Result<SegmentDigest, Corruption> {
        match self.header {
            Some(header) if self.next >= self.end => Ok(SegmentDigest {
                header,
                bytes: u32::try_from(self.valid_len).expect("add bounds it"),
                crc: self.crc,
            }),
            _ => Err(Corruption {
                from: self.next,
                at: Position(self.valid_len),
                reason: CorruptionKind::Missing(self.end),
            }),
        }
    }

    /// Verifies the header or batch at the start of `bytes`. Returns its length, or `None` if it is
    /// incomplete.
    fn verify_next(&mut self, bytes: &[u8]) -> Result<Option<usize>, Corruption> {
        let at = Position(self.valid_len);
        if self.header.is_none() {
            if (bytes.len() as u64) < FIRST_BATCH_AT {
                return Ok(None);
            }
            let header = SegmentHeader::decode(bytes).map_err(|corrupt| self.corrupt(corrupt))?;
            let header = header.ok_or_else(|| self.corrupt_at_next(CorruptReason::BatchStart))?;
            if header.start_offset != self.next {
                return Err(self.corrupt_at_next(CorruptReason::Offsets));
            }
            self.header = Some(header);
            return Ok(Some(SegmentHeader::LEN));
        }
        let parsed =
            StoredBatch::parse(bytes, at, self.seed).map_err(|corrupt| self.corrupt(corrupt))?;
        let Some(batch) = parsed else {
            return Ok(None);
        };
        let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
        if base != self.next || end <= base || end > self.end {
            return Err(self.corrupt_at_next(CorruptReason::Offsets));
        }
        batch.verify().map_err(|corrupt| self.corrupt(corrupt))?;
        self.next = end;
        let epoch = batch.head.facts.leader_epoch;
        if self.epochs.last().is_none_or(|last| last.epoch != epoch) {
            self.epochs.push(EpochEntry { epoch, start: base });
        }
        Ok(Some(batch.bytes.len()))
    }

    fn corrupt(&self, corrupt: Corrupt) -> Corruption {
        Corruption {
            from: self.next,
            at: corrupt.at,
            reason: CorruptionKind::Record(corrupt.reason),
        }
    }

    fn corrupt_at_next(&self, reason: CorruptReason) -> Corruption {
        self.corrupt(Corrupt {
            at: Position(self.valid_len),
            reason,
        })
    }
}

#[cfg(test)]
mod tests;
