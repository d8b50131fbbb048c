//! Scrubbing: reads a sealed segment again from the disk, to find damage.

use std::future::Future;

use highwater_runtime::{DiskError, File, Runtime};
use highwater_types::{Offset, Position, SegmentNo};

use super::{FileOf, Log};
use crate::content::{Content, ContentCheck, Damage, DamageReason};
use crate::segment::Segment;
use crate::verified::Verified;

/// How much is read at once, and how much of a segment is sent to another replica at once.
const PIECE_BYTES: u64 = 1 << 20;

/// A check of every byte of one sealed segment. It needs no lock of the log.
#[must_use = "a segment is good when every piece was read"]
pub struct SegmentReading<R: Runtime> {
    file: FileOf<R>,
    len: u64,
    at: u64,
    check: ContentCheck,
    piece: Vec<u8>,
}

impl<R: Runtime> Log<R> {
    /// Begins to check the sealed segment `no`. `None`: there is no such segment, or it is still
    /// appended to.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn reading(&self, no: SegmentNo) -> Result<Option<SegmentReading<R>>, DiskError> {
        let Some(segment) = self.sealed(no) else {
            return Ok(None);
        };
        let file = segment.file(&self.disk, &self.folder)?;
        Ok(Some(SegmentReading {
            len: segment.len.min(file.len()),
            file,
            at: 0,
            check: ContentCheck::new(segment.start, segment.end),
            piece: Vec::new(),
        }))
    }

    /// Damage was found in segment `no`: none of its bytes is served without a check from now on.
    pub fn distrust(&mut self, no: SegmentNo) {
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.no == no) {
            let cache = segment.cache_mut();
            cache.verified = Verified::default();
            // The index may end early because of the damage, or have been built before it.
            cache.index = None;
        }
    }

    /// Bytes of the sealed segment `no` from position `at` on, at most 1 MiB, for a replica that
    /// lost them. They are not checked: the receiver checks the whole segment. `None`: there is no
    /// such segment with that start and end. The future needs no lock of the log.
    ///
    /// # Errors
    /// The file cannot be opened; or, later, read.
    #[allow(clippy::type_complexity, reason = "a future inside a result")]
    pub fn piece(
        &self,
        (no, start, end): (SegmentNo, Offset, Offset),
        at: u64,
    ) -> Result<Option<impl Future<Output = Result<Vec<u8>, DiskError>> + use<R>>, DiskError> {
        let same = |segment: &&Segment<FileOf<R>>| (segment.start, segment.end) == (start, end);
        let Some(segment) = self.sealed(no).filter(same) else {
            return Ok(None);
        };
        let file = segment.file(&self.disk, &self.folder)?;
        let left = segment.len.min(file.len()).saturating_sub(at);
        Ok(Some(async move {
            let mut bytes = vec![0; left.min(PIECE_BYTES) as usize];
            read_patiently(&file, at, &mut bytes).await?;
            Ok(bytes)
        }))
    }

    /// The header of the sealed segment `no`, as it must stand in its file. `None`: there is no
    /// such segment.
    #[must_use]
    pub fn header_of(&self, no: SegmentNo) -> Option<Vec<u8>> {
        let segment = self.sealed(no)?;
        let header = self.header(no, segment.start, segment.created_ms);
        Some(header.encode().to_vec())
    }

    /// A segment that takes no records any more.
    pub(super) fn sealed(&self, no: SegmentNo) -> Option<&Segment<FileOf<R>>> {
        let (_, sealed) = self.segments.split_last()?;
        sealed.iter().find(|segment| segment.no == no)
    }
}

impl<R: Runtime> SegmentReading<R> {
    /// Reads and checks the next MiB; does not block this core while the device works. `Some`: that
    /// was the last one, and every frame is good.
    ///
    /// # Errors
    /// [`Damage`]; also when the device cannot give the bytes.
    pub async fn step(&mut self) -> Result<Option<Content>, Damage> {
        let want = (self.len - self.at).min(PIECE_BYTES) as usize;
        self.piece.resize(want, 0);
        let found = read_patiently(&self.file, self.at, &mut self.piece).await;
        let found = found.map_err(|error| self.refused(error))?;
        self.check.add(&self.piece[..found])?;
        self.at += found as u64;
        if self.check.is_done() || found < want || self.at == self.len {
            return self.check.clone().finish().map(Some);
        }
        Ok(None)
    }

    fn refused(&self, error: DiskError) -> Damage {
        Damage {
            from: self.check.next(),
            at: Position(self.at),
            reason: DamageReason::Disk(error),
        }
    }
}

/// Reads from `at` on without blocking this core while the device works; answers how many bytes
/// there were.
async fn read_patiently<F: File>(file: &F, at: u64, into: &mut [u8]) -> Result<usize, DiskError> {
    if let Some(fetched) = file.prefetch(at, into.len()) {
        fetched.await?;
    }
    file.read_at(at, into)
}
