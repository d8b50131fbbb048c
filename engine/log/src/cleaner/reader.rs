//! Reads the batches of a sealed segment through a buffer, without the log's lock.

use highwater_record::{BatchHead, Corrupt, CorruptReason, CrcSeed, StoredBatch};
use highwater_runtime::FileBackend;
use highwater_types::{Knob, Offset, Position};

use super::SegmentId;
use crate::scan::is_zero_tail;
use crate::segment::FIRST_BATCH_AT;
use crate::{ReadError, SegmentFile};

/// How much is read at once, unless a batch is larger.
const CHUNK_BYTES: Knob<usize> = Knob::new("log.cleaner.read.bytes", 1 << 20);

/// A sequential reader that checks that the batches cover the segment's offsets without gaps.
pub(crate) struct SegmentReader {
    file: SegmentFile,
    path: String,
    pub(super) segment: SegmentId,
    seed: CrcSeed,
    buffer: Vec<u8>,
    /// The file position of the next batch.
    at: u64,
    /// The offset that the next batch must start with.
    next: Offset,
    /// How many bytes at the start of `buffer` were already returned.
    consumed: usize,
    /// How many bytes from `at` on the next read must return.
    wanted: usize,
}

impl SegmentReader {
    pub(crate) fn new(file: SegmentFile, path: String, segment: SegmentId, seed: CrcSeed) -> Self {
        Self {
            // A pass over a whole log would fill the block cache, and evict the blocks of consumers.
            file: file.into_sequential(),
            path,
            segment,
            seed,
            buffer: Vec::new(),
            at: FIRST_BATCH_AT,
            next: segment.start,
            consumed: 0,
            wanted: CHUNK_BYTES.get(),
        }
    }

    /// Begins with the batch at `position`, whose base offset is `offset`. Call it before the first read.
    pub(crate) fn skip_to(&mut self, position: u64, offset: Offset) {
        self.at = position;
        self.next = offset;
    }

    /// Whether all batches were read.
    pub(crate) fn is_done(&self) -> bool {
        self.next >= self.segment.end
    }

    /// The most bytes that the next read holds.
    pub(crate) fn next_read_len(&self) -> usize {
        self.wanted
    }

    /// Frees the batches that were returned, if one was larger than a chunk.
    pub(crate) fn release_large_buffer(&mut self) {
        if self.buffer.len() > CHUNK_BYTES.get() {
            self.buffer = self.buffer.split_off(std::mem::take(&mut self.consumed));
        }
    }

    /// Reads a chunk and calls `visit` for each whole batch in it, of which only the first frame is
    /// verified. The reader must not be used after an error.
    pub(crate) fn read<'a>(
        &'a mut self,
        mut visit: impl FnMut(&StoredBatch<'a>) -> Result<(), Corrupt>,
    ) -> Result<(), ReadError> {
        let is_at_end = self.fill()?;
        let (no, path) = (self.segment.no, &self.path);
        let corrupt = |corrupt| ReadError::of_frame(no, path.clone(), corrupt);
        let mut rest: &'a [u8] = &self.buffer;
        while self.next < self.segment.end {
            let at = Position(self.at);
            let Some(batch) = StoredBatch::parse(rest, at, self.seed).map_err(corrupt)? else {
                if is_at_end || is_zero_tail(rest) {
                    return Err(ReadError::Missing {
                        segment: no,
                        file: path.clone(),
                        at: self.at,
                        offset: self.next,
                    });
                }
                let head = BatchHead::parse(rest, at, self.seed).map_err(corrupt)?;
                let needed = head.map_or(2 * rest.len(), |head| head.len());
                self.wanted = needed.max(CHUNK_BYTES.get());
                break;
            };
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            if base != self.next || end <= base || end > self.segment.end {
                let reason = CorruptReason::Offsets;
                return Err(corrupt(Corrupt { at, reason }));
            }
            visit(&batch).map_err(corrupt)?;
            rest = &rest[batch.bytes.len()..];
            self.consumed += batch.bytes.len();
            (self.at, self.next) = (self.at + batch.bytes.len() as u64, end);
        }
        Ok(())
    }

    /// Makes `buffer` start at the next batch. Returns whether it reaches the end of the segment.
    fn fill(&mut self) -> Result<bool, ReadError> {
        let consumed = std::mem::take(&mut self.consumed);
        self.buffer.copy_within(consumed.., 0);
        let kept = self.buffer.len() - consumed;
        let left = self.segment.len.saturating_sub(self.at);
        let len = (left.min(self.wanted as u64) as usize).max(kept);
        self.buffer.resize(len, 0);
        let into = &mut self.buffer[kept..];
        let filled = kept + self.file.read_at(self.at + kept as u64, into)?;
        self.buffer.truncate(filled);
        Ok(filled < len || filled as u64 >= left)
    }
}
