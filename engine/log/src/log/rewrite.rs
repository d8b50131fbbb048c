//! Rewrites the unsynced tail of a log in place during crash recovery.
//!
//! A failed fsync leaves pages that are marked clean but are not on disk, and a later fsync of the
//! same file succeeds without writing them. A new process that cannot rule this out trusts no byte
//! after the recovery point: it copies the bytes into memory, verifies them, and writes them back
//! at the same position. The pages are then dirty, so the next fsync makes them durable. The
//! verified copy is written because a page that was evicted in between may be reloaded from disk
//! with different content.
//!
//! If no fsync has failed (`no-failed-sync` exists in the data directory), the scan only verifies.
//!
//! Overwriting bytes with identical bytes is safe even if a power loss tears the write.

use highwater_record::{BatchHead, Corrupt, CorruptReason, CrcSeed, SegmentHeader, StoredBatch};
use highwater_runtime::{DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Knob, Position, plant};

use crate::packed::SegmentFile;
use crate::scan::{Probe, ScanError, probe};

/// The number of bytes read, verified and rewritten at once, unless a batch is larger.
const CHUNK_BYTES: Knob<u64> = Knob::new("log.rewrite.read.bytes", 1 << 20);

/// Verifies, and optionally rewrites, the batches in `[at, end)` of a file.
pub(super) struct Rewriter<'a> {
    file: &'a SegmentFile,
    end: u64,
    seed: CrcSeed,
    /// The file's bytes from `chunk_at` on.
    chunk: Vec<u8>,
    chunk_at: u64,
    /// The position after the last accepted batch.
    at: u64,
    /// The position up to which accepted batches have been rewritten.
    written: u64,
    /// A rewrite failed because the disk was full.
    no_space: bool,
    /// Whether accepted batches are rewritten.
    writes: bool,
}

impl<'a> Rewriter<'a> {
    pub(super) fn new(
        file: &'a SegmentFile,
        at: u64,
        end: u64,
        seed: CrcSeed,
        writes: bool,
    ) -> Self {
        Self {
            file,
            end,
            seed,
            chunk: Vec::new(),
            chunk_at: at,
            at,
            written: at,
            no_space: false,
            writes,
        }
    }

    /// The position of the next batch.
    pub(super) fn at(&self) -> u64 {
        self.at
    }

    /// Returns the header of the next complete batch, or `None` at the end or at a torn or zero
    /// tail.
    pub(super) fn next(&mut self) -> Result<Option<BatchHead>, ScanError> {
        let rest = self.end - self.at;
        let mut want = (BatchHead::PROBE_BYTES as u64).min(rest);
        while want > 0 {
            let (at, seed) = (self.at, self.seed);
            let bytes = self.bytes(want)?;
            if (bytes.len() as u64) < want {
                return Ok(None);
            }
            match probe(bytes, at, rest, seed)? {
                Probe::Batch(head) => return Ok(Some(head)),
                Probe::End => return Ok(None),
                Probe::More => want = (want * 8).min(rest),
            }
        }
        Ok(None)
    }

    /// Verifies every frame of the batch that [`Rewriter::next`] returned, and advances past it.
    pub(super) fn accept(&mut self, head: &BatchHead) -> Result<(), ScanError> {
        let (at, len) = (self.at, head.len() as u64);
        let seed = self.seed;
        match StoredBatch::parse(self.bytes(len)?, Position(at), seed)? {
            Some(batch) => {
                let verified = batch.verify();
                plant!("recovery-unchecked" => let verified = Ok(()));
                verified?;
            }
            None => {
                let reason = CorruptReason::Lengths;
                return Err(Corrupt {
                    at: Position(at),
                    reason,
                }
                .into());
            }
        }
        self.at += len;
        Ok(())
    }

    /// Rewrites the remaining accepted batches. Returns whether there was space for all rewrites.
    pub(super) fn finish(mut self) -> Result<bool, DiskError> {
        self.write()?;
        Ok(!self.no_space)
    }

    /// Returns at least `want` bytes from the current position, or fewer at the end of the file.
    fn bytes(&mut self, want: u64) -> Result<&[u8], DiskError> {
        let skip = self.at - self.chunk_at;
        if skip + want > self.chunk.len() as u64 {
            self.write()?;
            let len = want.max(CHUNK_BYTES.get()).min(self.end - self.at);
            self.chunk.resize(to_usize(len), 0);
            let found = self.file.read_at(self.at, &mut self.chunk)?;
            self.chunk.truncate(found);
            self.chunk_at = self.at;
            return Ok(&self.chunk);
        }
        Ok(&self.chunk[to_usize(skip)..])
    }

    fn write(&mut self) -> Result<(), DiskError> {
        if self.written < self.at && self.writes {
            let from = to_usize(self.written - self.chunk_at);
            let to = to_usize(self.at - self.chunk_at);
            self.no_space |= !rewrite(self.file, self.written, &self.chunk[from..to])?;
        }
        self.written = self.at;
        Ok(())
    }
}

/// Rewrites `bytes` in place. Returns false if the disk is full; only some file systems need free
/// space for this.
fn rewrite(file: &SegmentFile, at: u64, bytes: &[u8]) -> Result<bool, DiskError> {
    match file.rewrite(at, bytes) {
        Ok(()) => Ok(true),
        Err(error) if error.kind == DiskErrorKind::Full => Ok(false),
        Err(error) => Err(error),
    }
}

/// Rewrites the header of a segment file. Returns false if the disk is full. A corrupt header is
/// left for the next startup to handle.
pub(super) fn rewrite_header(file: &SegmentFile) -> Result<bool, DiskError> {
    let mut header = [0; SegmentHeader::LEN];
    let found = file.read_at(0, &mut header)?;
    match SegmentHeader::decode(&header[..found]) {
        Ok(Some(_)) => rewrite(file, 0, &header),
        Ok(None) | Err(_) => Ok(true),
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("a batch fits in memory")
}
