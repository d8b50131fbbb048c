//! Scrubbing: rereads a sealed segment from disk to detect corruption.

use std::future::Future;

use highwater_runtime::{DiskError, File, FileBackend, Runtime};
use highwater_types::{Knob, Offset, Position, SegmentNo};

use super::LocalLog;
use super::describe::SegmentRange;
use crate::content::{Corruption, CorruptionKind, SegmentDigest, SegmentVerifier};
use crate::packed::{BlockCache, SegmentFile};
use crate::segment::Segment;

/// The chunk size for scrub reads and for sending a segment to another replica.
const CHUNK_BYTES: Knob<u64> = Knob::new("log.scrub.read.bytes", 1 << 20);

/// A scrub that verifies every byte of one sealed segment. It does not need the log's lock.
#[must_use = "a segment is verified only after every chunk has been read"]
pub struct SegmentScrub {
    runtime: Runtime,
    file: File,
    path: String,
    /// A cache of its own, so that every block of a packed file is read from the file.
    blocks: BlockCache,
    /// `file` in the format that its first bytes show, after the first step.
    detected: Option<SegmentFile>,
    start: Offset,
    len: u64,
    at: u64,
    verifier: SegmentVerifier,
    chunk: Vec<u8>,
}

impl LocalLog {
    /// Starts a scrub of the sealed segment `no`. Returns `None` if it does not exist or is active.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn begin_scrub(
        &self,
        rt: &Runtime,
        no: SegmentNo,
    ) -> Result<Option<SegmentScrub>, DiskError> {
        let Some(segment) = self.segments.find_sealed(no) else {
            return Ok(None);
        };
        Ok(Some(SegmentScrub {
            runtime: rt.clone(),
            file: self.dir.disk.open(&segment.path())?,
            path: segment.path(),
            blocks: BlockCache::default(),
            detected: None,
            start: segment.start,
            len: segment.len,
            at: 0,
            verifier: SegmentVerifier::new(segment.start, segment.end, self.dir.crc_seed),
            chunk: Vec::new(),
        }))
    }

    /// Reads up to 1 MiB of the sealed segment `no` from position `at`, for another replica's
    /// repair. The bytes are not verified: the receiver verifies the whole segment. Returns `None`
    /// if no segment has that number, start and end. The future does not need the log's lock.
    ///
    /// # Errors
    /// The file cannot be opened. The future fails if it cannot be read.
    #[allow(clippy::type_complexity, reason = "a future inside a result")]
    pub fn read_chunk(
        &self,
        rt: &Runtime,
        SegmentRange { no, start, end }: SegmentRange,
        at: u64,
    ) -> Result<Option<impl Future<Output = Result<Vec<u8>, DiskError>> + use<>>, DiskError> {
        let same = |segment: &&Segment| (segment.start, segment.end) == (start, end);
        let Some(segment) = self.segments.find_sealed(no).filter(same) else {
            return Ok(None);
        };
        let file = segment.file()?;
        let left = segment.len.min(file.len()).saturating_sub(at);
        let (rt, bytes) = (rt.clone(), vec![0; left.min(CHUNK_BYTES.get()) as usize]);
        Ok(Some(async move {
            prefetch_and_read(&rt, file, at, bytes).await
        }))
    }

    /// The expected header bytes of the sealed segment `no`, or `None` if it does not exist.
    #[must_use]
    pub fn header_of(&self, no: SegmentNo) -> Option<Vec<u8>> {
        let segment = self.segments.find_sealed(no)?;
        let header = self.dir.header(no, segment.start, segment.created_ms);
        Some(header.encode().to_vec())
    }
}

impl SegmentScrub {
    /// How many bytes it has read.
    #[must_use]
    pub fn read_len(&self) -> u64 {
        self.at
    }

    /// Reads and verifies the next MiB without blocking the executor on I/O. Returns `Some` after
    /// the last chunk if every frame is valid.
    ///
    /// # Errors
    /// [`Corruption`] on corruption or an I/O error.
    pub async fn step(&mut self) -> Result<Option<SegmentDigest>, Corruption> {
        let file = match self.detected.clone() {
            Some(file) => file,
            None => self.detect_format().await?,
        };
        let want = (self.len - self.at).min(CHUNK_BYTES.get()) as usize;
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.resize(want, 0);
        let found = prefetch_and_read(&self.runtime, file.clone(), self.at, chunk).await;
        self.chunk = found.map_err(|error| self.io_corruption(error))?;
        self.verifier
            .add(&self.chunk)
            .map_err(|corruption| corruption.in_file(&file))?;
        self.at += self.chunk.len() as u64;
        if self.verifier.is_done() || self.chunk.len() < want || self.at == self.len {
            return self.verifier.clone().finish().map(Some);
        }
        Ok(None)
    }

    /// Finds out whether the file is packed, and if so verifies its block table.
    async fn detect_format(&mut self) -> Result<SegmentFile, Corruption> {
        if let Some(cold) = self.file.prefetch(0, self.file.len().min(1) as usize) {
            cold.await.map_err(|error| self.io_corruption(error))?;
        }
        let file = SegmentFile::detect(self.file.clone(), &self.path, &self.blocks);
        let file = file.map_err(|error| self.io_corruption(error))?;
        self.len = self.len.min(file.len());
        if file.packed_len().is_some() {
            self.len = file.len();
            let (file, start) = (file.clone(), self.start);
            self.runtime
                .compute(move || file.verify_layout(start))
                .await?;
        }
        Ok(self.detected.insert(file).clone())
    }

    fn io_corruption(&self, error: DiskError) -> Corruption {
        Corruption {
            from: self.verifier.next(),
            at: Position(self.at),
            reason: CorruptionKind::Disk(error),
        }
    }
}

/// Fills `into` from `at` without blocking the executor on I/O or on unpacking. It is shortened at
/// the end of the file.
async fn prefetch_and_read(
    rt: &Runtime,
    file: SegmentFile,
    at: u64,
    mut into: Vec<u8>,
) -> Result<Vec<u8>, DiskError> {
    if let Some(fetched) = file.prefetch(at, into.len()) {
        fetched.await?;
    }
    let is_packed = file.packed_len().is_some();
    let read = move || {
        let found = file.read_at(at, &mut into)?;
        into.truncate(found);
        Ok(into)
    };
    if is_packed {
        rt.compute(read).await
    } else {
        read()
    }
}
