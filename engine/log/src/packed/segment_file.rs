//! A segment's file, plain or packed, read by the positions of the plain file.

use std::sync::Arc;

use bytes::Bytes;
use highwater_record::{Corrupt, CorruptReason};
use highwater_runtime::{Disk, DiskError, DiskErrorKind, DiskFuture, File, FileBackend};
use highwater_types::{Offset, Position};

use super::format::{PREAMBLE_BYTES, StoredBlock, decode_preamble, has_other_version, read};
use super::{BlockCache, EncodedBatch, PackedFile, Table, compressed_batches, is_packed};
use crate::plain_file::PlainFile;
use crate::{Corruption, CorruptionKind};

/// An open segment file. Clones refer to the same file.
///
/// A packed file is immutable: appending and truncating fail with `ReadOnly`. Reading it unpacks
/// the blocks that are not cached, about 1 ms each. A corrupt block reads as invalid frames.
#[derive(Clone)]
pub struct SegmentFile(Format);

#[derive(Clone)]
enum Format {
    Plain(Arc<PlainFile>),
    Packed(Arc<PackedFile>),
}

impl SegmentFile {
    /// Opens the segment at `path` for one sequential reader, which shares no cache.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(disk: &Disk, path: &str) -> Result<Self, DiskError> {
        Self::detect(disk.open(path)?, path, &BlockCache::default())
    }

    /// Reads the format from the first bytes of `file`.
    pub(crate) fn detect(file: File, path: &str, cache: &BlockCache) -> Result<Self, DiskError> {
        let preamble = read(&*file, 0, PREAMBLE_BYTES)?;
        if !is_packed(&preamble) {
            return Ok(Self::plain(file));
        }
        let plain_len = match decode_preamble(&preamble) {
            Some(len) => len,
            None if has_other_version(&preamble) => return Err(DiskError::unknown_format(path)),
            None => Table::load(&file)?.plain_end(),
        };
        Ok(Self::packed(file, path, plain_len, cache))
    }

    pub(crate) fn plain(file: File) -> Self {
        Self(Format::Plain(Arc::new(PlainFile::new(file))))
    }

    pub(crate) fn packed(file: File, path: &str, plain_len: u64, cache: &BlockCache) -> Self {
        let packed = PackedFile::new(file, path, plain_len, cache);
        Self(Format::Packed(Arc::new(packed)))
    }

    /// The same file for one sequential reader, whose blocks stay out of the shared cache.
    pub(crate) fn into_sequential(self) -> Self {
        match self.0 {
            plain @ Format::Plain(_) => Self(plain),
            Format::Packed(packed) => Self(Format::Packed(Arc::new(packed.with_own_cache()))),
        }
    }

    /// The length of the file on disk, in bytes, if it is packed.
    #[must_use]
    pub fn packed_len(&self) -> Option<u64> {
        self.as_packed().map(|packed| packed.file.len())
    }

    /// The end offset and the [`compressed_batches`] of the block that contains `offset`. Returns `None`
    /// if the file is plain, or that block cannot be read.
    #[must_use]
    pub fn compressed_batches_at(&self, offset: Offset) -> Option<(Offset, Vec<EncodedBatch>)> {
        let packed = self.as_packed()?;
        let table = packed.table().ok()?;
        let index = (table.blocks).partition_point(|block| block.entry.end <= offset);
        let StoredBlock { at, entry } = *table.blocks.get(index)?;
        if !entry.is_encoded {
            return Some((entry.end, Vec::new()));
        }
        let stored = read(&*packed.file, at, entry.len()).ok()?;
        let batches = compressed_batches(entry.verified(&stored)?, entry.plain_len as usize);
        Some((entry.end, batches))
    }

    /// Returns the corruption in the preamble or block table of a packed file. Its records may
    /// still be readable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn layout_corruption(&self) -> Result<Option<Corrupt>, DiskError> {
        self.as_packed()
            .map_or(Ok(None), |packed| packed.layout_corruption())
    }

    /// Like [`SegmentFile::layout_corruption`], for a scrub of the segment that starts at `start`.
    ///
    /// # Errors
    /// The file needs a repair.
    pub fn verify_layout(&self, start: Offset) -> Result<(), Corruption> {
        let reason = match self.layout_corruption() {
            Ok(None) => return Ok(()),
            Ok(Some(corrupt)) => CorruptionKind::Record(corrupt.reason),
            Err(error) => CorruptionKind::Disk(error),
        };
        let (from, at) = (start, Position(0));
        Err(Corruption { from, at, reason })
    }

    /// Names the cause of a frame that failed with `reason`: in a packed file, its block.
    #[must_use]
    pub fn cause_of(&self, reason: CorruptReason) -> CorruptReason {
        match (&self.0, reason) {
            (Format::Packed(_), CorruptReason::Lengths) => CorruptReason::Block,
            _ => reason,
        }
    }

    pub(crate) fn as_packed(&self) -> Option<&Arc<PackedFile>> {
        match &self.0 {
            Format::Plain(_) => None,
            Format::Packed(packed) => Some(packed),
        }
    }

    fn on_disk(&self) -> &File {
        match &self.0 {
            Format::Plain(plain) => &plain.file,
            Format::Packed(packed) => &packed.file,
        }
    }

    pub(crate) fn writable(&self, op: &'static str) -> Result<&PlainFile, DiskError> {
        match &self.0 {
            Format::Plain(file) => Ok(file),
            Format::Packed(packed) => Err(DiskError {
                op,
                path: packed.path.clone(),
                kind: DiskErrorKind::ReadOnly,
            }),
        }
    }
}

impl FileBackend for SegmentFile {
    fn len(&self) -> u64 {
        match &self.0 {
            Format::Plain(file) => file.len(),
            Format::Packed(packed) => packed.plain_len,
        }
    }

    fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError> {
        self.writable("append")?.append(parts)
    }

    fn rewrite(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        match &self.0 {
            Format::Plain(plain) => plain.file.rewrite(position, bytes),
            // It got its name only after a successful fsync.
            Format::Packed(_) => Ok(()),
        }
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.writable("write")?.file.write_at(position, bytes)
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let packed = match &self.0 {
            Format::Plain(file) => return file.read_at(position, into),
            Format::Packed(packed) => packed,
        };
        let left = packed.plain_len.saturating_sub(position);
        let bytes = packed.view(position..position + left.min(into.len() as u64))?;
        into[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    fn view(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        match &self.0 {
            Format::Plain(file) => file.view(position, len),
            Format::Packed(packed) => packed.view(position..position + len as u64),
        }
    }

    fn prefetch(&self, position: u64, len: usize) -> Option<DiskFuture> {
        let (position, len) = match &self.0 {
            Format::Plain(_) => (position, len),
            Format::Packed(packed) => packed.stored_range(position..position + len as u64)?,
        };
        self.on_disk().prefetch(position, len)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.writable("truncate")?.truncate(len)
    }

    fn sync(&self) -> DiskFuture {
        self.on_disk().sync()
    }

    fn seal(&self) -> Result<(), DiskError> {
        self.on_disk().seal()
    }
}
