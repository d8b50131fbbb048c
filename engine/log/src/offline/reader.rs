//! Reads a segment file sequentially, and yields its header, its batches and its faults.

use highwater_record::{Corrupt, CorruptReason, CrcSeed, FIXED_BYTES, SegmentHeader, StoredBatch};
use highwater_runtime::{DiskError, FileBackend};
use highwater_types::{Knob, Position};

use crate::packed::{SegmentFile, corrupt_blocks_len};
use crate::scan::is_zero_tail;
use crate::segment::FIRST_BATCH_AT;

/// The size of a read. A larger batch takes several.
const READ_BYTES: Knob<u64> = Knob::new("log.offline.read.bytes", 1 << 20);

/// An element of a segment file.
#[derive(Debug)]
pub enum Part<'a> {
    /// The segment header.
    Header(SegmentHeader),
    /// A batch of this partition. The caller verifies its frames, with [`StoredBatch::verify`].
    Batch(StoredBatch<'a>),
    /// The bytes after the last complete batch.
    Tail(Tail),
    /// No valid header or batch starts here.
    Corruption(Corrupt),
}

/// The end of a file that is not a complete batch: a torn batch, or zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The position of the first byte.
    pub at: Position,
    /// The length in bytes.
    pub len: u64,
    /// No batch was begun here: the fixed fields of a frame are zero, as far as they exist.
    pub starts_with_zeros: bool,
    /// Every byte is zero.
    pub is_zero: bool,
}

/// A buffered reader of one segment. Data appended after the file was opened is not seen.
pub struct SegmentReader {
    file: SegmentFile,
    seed: CrcSeed,
    len: u64,
    skips_corrupt_blocks: bool,
    /// The position of the next part, which is `buffer[consumed]`.
    at: u64,
    buffer: Vec<u8>,
    consumed: usize,
}

impl SegmentReader {
    pub(super) fn whole(file: SegmentFile, seed: CrcSeed) -> Self {
        Self {
            len: file.len(),
            file,
            seed,
            skips_corrupt_blocks: true,
            at: 0,
            buffer: Vec::new(),
            consumed: 0,
        }
    }

    pub(super) fn until_fault(file: SegmentFile, seed: CrcSeed) -> Self {
        Self {
            skips_corrupt_blocks: false,
            at: FIRST_BATCH_AT,
            ..Self::whole(file, seed)
        }
    }

    /// The file being read.
    #[must_use]
    pub fn file(&self) -> &SegmentFile {
        &self.file
    }

    /// The length of the file when it was opened, in bytes, after unpacking.
    #[must_use]
    pub fn plain_len(&self) -> u64 {
        self.len
    }

    /// Returns the next part, or `None` at the end.
    ///
    /// # Errors
    /// An I/O error.
    pub fn next_part(&mut self) -> Result<Option<Part<'_>>, DiskError> {
        if self.at >= self.len {
            return Ok(None);
        }
        let at = Position(self.at);
        if at.0 == 0 {
            return self.header().map(Some);
        }
        let len = loop {
            match StoredBatch::parse(self.unread(), at, self.seed) {
                Ok(Some(batch)) => break batch.bytes.len(),
                Ok(None) => {}
                Err(corrupt) => return self.corruption(corrupt).map(Some),
            }
            if is_zero_tail(self.unread()) || !self.fill()? {
                return self.tail().map(Some);
            }
        };
        self.consume(len);
        // Parsed again, because a borrow that is returned cannot begin inside the loop.
        let bytes = &self.buffer[self.consumed - len..self.consumed];
        let batch = StoredBatch::parse(bytes, at, self.seed).ok().flatten();
        Ok(Some(Part::Batch(batch.expect("it was parsed above"))))
    }

    fn header(&mut self) -> Result<Part<'static>, DiskError> {
        self.fill()?;
        match SegmentHeader::decode(self.unread()) {
            Ok(Some(header)) => {
                self.consume(SegmentHeader::LEN);
                Ok(Part::Header(header))
            }
            Ok(None) => self.tail(),
            Err(corrupt) => {
                self.at = self.len;
                Ok(Part::Corruption(corrupt))
            }
        }
    }

    fn tail(&mut self) -> Result<Part<'static>, DiskError> {
        let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        let mut tail = Tail {
            at: Position(self.at),
            len: self.len - self.at,
            starts_with_zeros: is_zero(&self.unread()[..self.unread().len().min(FIXED_BYTES)]),
            is_zero: false,
        };
        while !tail.is_zero && is_zero(self.unread()) {
            self.consume(self.unread().len());
            tail.is_zero = !self.fill()?;
        }
        self.at = self.len;
        Ok(Part::Tail(tail))
    }

    fn corruption(&mut self, mut corrupt: Corrupt) -> Result<Part<'static>, DiskError> {
        let mut blocks_len = None;
        while self.skips_corrupt_blocks {
            blocks_len = corrupt_blocks_len(self.unread());
            if blocks_len != Some(self.unread().len()) || !self.fill()? {
                break;
            }
        }
        match blocks_len {
            Some(len) => {
                corrupt.reason = CorruptReason::Block;
                self.consume(len);
            }
            None => self.at = self.len,
        }
        Ok(Part::Corruption(corrupt))
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    fn consume(&mut self, len: usize) {
        self.consumed += len;
        self.at += len as u64;
    }

    /// Reads more bytes. Returns false at the end of the file.
    fn fill(&mut self) -> Result<bool, DiskError> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let kept = self.buffer.len();
        let at = self.at + kept as u64;
        let wanted = self.len.saturating_sub(at).min(READ_BYTES.get());
        self.buffer.resize(kept + wanted as usize, 0);
        let found = self.file.read_at(at, &mut self.buffer[kept..]);
        self.buffer.truncate(kept + found.as_ref().unwrap_or(&0));
        Ok(found? > 0)
    }
}
