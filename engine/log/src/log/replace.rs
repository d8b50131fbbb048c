//! Segment repair: replaces the file of a corrupt sealed segment with a healthy replica's copy.
//!
//! ```text
//!  {no}.repair   received, verified, fsynced --rename--> {no}.msg, then the directory is fsynced
//! ```
//! A crash at any point leaves either the complete old file or the complete new one; the next
//! startup removes an unfinished file. Readers that have the old file open or mapped can keep using
//! it.

use highwater_record::CrcSeed;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, File};
use highwater_types::{Offset, SealedSegment, SegmentNo, TopicId, TopicIdPartition};

use super::Log;
use crate::content::{Corruption, SegmentVerifier};
use crate::epochs::EpochEntry;
use crate::local_log::LocalLog;
use crate::partition_dir::REPAIR_SUFFIX;
use crate::segment::Segment;

/// The reason why a segment was not replaced. The old file is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplaceError {
    /// An I/O error. Retry later, or when there is space.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The received copy is also corrupt. Try another replica.
    #[error("the copy is {0}")]
    Corrupt(#[from] Corruption),
    /// The received copy is of another segment, or does not match the cluster metadata. Try another
    /// replica.
    #[error("the copy does not match the metadata: {bytes} bytes with checksum {crc:08x}")]
    Mismatch {
        /// The number of bytes received.
        bytes: u64,
        /// Their checksum.
        crc: u32,
    },
    /// The segment is no longer in the log, or cannot be replaced now. Check its state again.
    #[error("segment {0} changed during the repair")]
    Changed(SegmentNo),
}

/// A replacement segment file that is being received. Dropping it removes the file.
pub struct Replacement {
    topic_id: TopicId,
    partition: u32,
    expected: SealedSegment,
    verifier: SegmentVerifier,
    temporary: TempFile,
    file: File,
}

/// A complete, fsynced replacement file that has not been renamed yet.
#[must_use = "the corrupt file is replaced only when this file is renamed"]
pub struct SyncedReplacement {
    expected: SealedSegment,
    epochs: Vec<EpochEntry>,
    temporary: TempFile,
}

/// The name of a file that is to replace segment `no`. Dropping it removes the file.
pub(crate) struct TempFile {
    disk: Disk,
    dir: String,
    no: SegmentNo,
    suffix: &'static str,
    exists: bool,
}

impl Replacement {
    /// Creates a temporary file in the partition's directory for the segment `expected`. Its batches
    /// are verified with `seed`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn new(
        disk: &Disk,
        dir: &str,
        TopicIdPartition {
            topic: topic_id,
            partition,
        }: TopicIdPartition,
        expected: SealedSegment,
        seed: CrcSeed,
    ) -> Result<Self, DiskError> {
        let (temporary, file) = TempFile::create(disk, dir, expected.no, REPAIR_SUFFIX)?;
        Ok(Self {
            topic_id,
            partition,
            expected,
            verifier: SegmentVerifier::new(expected.start, expected.end, seed),
            temporary,
            file,
        })
    }

    /// The number of bytes received, which is the position to request next.
    #[must_use]
    pub fn at(&self) -> u64 {
        self.file.len()
    }

    /// The offset that the next batch must start with.
    #[must_use]
    pub fn next(&self) -> Offset {
        self.verifier.next()
    }

    /// Whether all bytes have been received.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.at() >= u64::from(self.expected.bytes)
    }

    /// Verifies and appends the next chunk. Bytes after the segment's end are ignored.
    ///
    /// # Errors
    /// [`ReplaceError`]: start again with another replica.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), ReplaceError> {
        let left = u64::from(self.expected.bytes).saturating_sub(self.at());
        let bytes = &bytes[..bytes.len().min(left as usize)];
        self.verifier.add(bytes)?;
        self.file.append(&[bytes])?;
        Ok(())
    }

    /// Checks the file against the length and checksum in the cluster metadata, and fsyncs it.
    ///
    /// # Errors
    /// [`ReplaceError`]: start again with another replica.
    pub async fn finish(self) -> Result<SyncedReplacement, ReplaceError> {
        let bytes = self.at();
        let epochs = self.verifier.epochs().to_vec();
        let content = self.verifier.finish()?;
        let header = content.header;
        let is_same = (header.topic_id, header.partition, header.segment_no)
            == (self.topic_id, self.partition, self.expected.no);
        let sum = (u64::from(content.bytes), content.crc);
        if !is_same || bytes != sum.0 || sum != (self.expected.bytes.into(), self.expected.crc) {
            let crc = content.crc;
            return Err(ReplaceError::Mismatch { bytes, crc });
        }
        self.file.seal()?;
        self.file.sync().await?;
        Ok(SyncedReplacement {
            expected: self.expected,
            epochs,
            temporary: self.temporary,
        })
    }
}

impl SyncedReplacement {
    /// Renames the file to the segment's name. Durable once the directory is fsynced.
    ///
    /// # Errors
    /// An I/O error. Either the old or the new file has the name.
    pub fn publish(mut self) -> Result<(), DiskError> {
        self.temporary.rename()
    }
}

impl TempFile {
    /// Creates the empty file `{no}{suffix}`, in place of any that an earlier attempt left.
    pub(crate) fn create(
        disk: &Disk,
        dir: &str,
        no: SegmentNo,
        suffix: &'static str,
    ) -> Result<(Self, File), DiskError> {
        let mut temporary = Self {
            disk: disk.clone(),
            dir: dir.to_owned(),
            no,
            suffix,
            exists: false,
        };
        let name = temporary.path();
        match disk.remove(&name) {
            Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = disk.create(&name)?;
        temporary.exists = true;
        Ok((temporary, file))
    }

    /// Gives the file the segment's name.
    pub(crate) fn rename(&mut self) -> Result<(), DiskError> {
        self.disk
            .rename(&self.path(), &crate::segment::path(&self.dir, self.no))?;
        self.exists = false;
        Ok(())
    }

    fn path(&self) -> String {
        format!("{}/{}{}", self.dir, self.no, self.suffix)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if self.exists {
            // If this fails, the next startup removes the file.
            let _ = self.disk.remove(&self.path());
        }
    }
}

/// Segment repair.
impl Log {
    /// Starts a replacement file for the corrupt segment that the metadata describes as `expected`.
    ///
    /// # Errors
    /// [`ReplaceError::Changed`], [`ReplaceError::Disk`].
    pub fn replacement(&self, expected: SealedSegment) -> Result<Replacement, ReplaceError> {
        if !self.may_replace_file(&expected) {
            return Err(ReplaceError::Changed(expected.no));
        }
        let partition =
            TopicIdPartition::new(self.local.dir.topic_id, self.local.dir.name.partition);
        Ok(Replacement::new(
            &self.local.dir.disk,
            &self.local.dir.path,
            partition,
            expected,
            self.local.dir.crc_seed,
        )?)
    }

    /// Replaces the corrupt segment file with `new`. Readers that have the old file open keep it;
    /// all later reads use the new one. Durable after the next sync job.
    ///
    /// # Errors
    /// [`ReplaceError::Changed`], [`ReplaceError::Disk`].
    pub fn replace(&mut self, new: SyncedReplacement) -> Result<(), ReplaceError> {
        let expected = new.expected;
        if !self.may_replace_file(&expected) {
            return Err(ReplaceError::Changed(expected.no));
        }
        self.dirty.mark_dir();
        // If `partition.meta` was also lost, the epoch cache was rebuilt without the corrupt
        // records.
        self.merge_epochs(&new.epochs, expected.no, expected.start, expected.end);
        let published = new.publish();
        let len = published.is_ok().then_some(expected.bytes.into());
        self.local.reload_segment(expected.no, len);
        self.check_structure();
        Ok(published?)
    }

    /// Records that the sealed segment `no` is fully verified. If it was not served because its
    /// header was unreadable, it is served from now on.
    pub fn segment_verified(&mut self, no: SegmentNo) {
        let local = &self.local;
        let file = local
            .dir
            .open_segment_file(no, &local.config.packing.blocks);
        let is_packed = file.map(|file| file.packed_len().is_some());
        // After I/O errors during a swap or a repair, the format may have been mistaken.
        let needs_reload = |segment: &&Segment| {
            segment.broken.is_some() || is_packed == Ok(segment.packed.is_none())
        };
        if let Some(&Segment {
            len, start, end, ..
        }) = local.segments.find(no).filter(needs_reload)
        {
            self.local.reload_segment(no, Some(len));
            self.check_structure();
            let LocalLog {
                dir,
                segments,
                config,
                ..
            } = &self.local;
            let len = segments.find_sealed(no).map_or(len, |segment| segment.len);
            // The epoch cache was loaded without this segment.
            let epochs = dir.epochs_of(no, len, end, &config.packing.blocks);
            self.merge_epochs(&epochs, no, start, end);
        }
        // Corruption that stopped packing or shortened the block table was only a bad read.
        if let Some(segment) = self.local.segments.find_mut(no) {
            segment.stays_plain = false;
            if segment.packed.is_some() {
                let cache = segment.cache_mut();
                (cache.file, cache.index) = (None, None);
            }
        }
        self.rebuild_transactions(no);
    }

    /// Merges the epochs of segment `no`, `[start, end)`, into the epoch cache. A sync job writes
    /// the cache after it fsyncs the directory, so after a crash the cache never has the epochs of
    /// a lost replacement file.
    pub(super) fn merge_epochs(
        &mut self,
        found: &[EpochEntry],
        no: SegmentNo,
        start: Offset,
        end: Offset,
    ) {
        let mut changed = self.epochs.merge_segment(found, start, end)
            || end == self.end() && self.epochs.fill_if_empty(found);
        self.meta.mark_dirty_if(changed);
        let at = self
            .local
            .segments
            .iter()
            .position(|segment| segment.no == no);
        let mut before = at.unwrap_or(0);
        // The epochs of a previously repaired earlier segment may fit only now.
        while changed && before > 0 && self.local.segments[before - 1].broken.is_none() {
            before -= 1;
            let segment = &self.local.segments[before];
            let found = self.local.dir.epochs_of(
                segment.no,
                segment.len,
                segment.end,
                &self.local.config.packing.blocks,
            );
            changed = self
                .epochs
                .merge_segment(&found, segment.start, segment.end);
        }
        self.epochs.truncate_start(self.local.start);
    }

    /// Whether `expected` is a sealed segment of this log that recovery will not scan again and that
    /// has no pending truncation. A compacted log is repaired through [`Log::swap_segment`].
    fn may_replace_file(&self, expected: &SealedSegment) -> bool {
        let same = self
            .local
            .segments
            .find_sealed(expected.no)
            .is_some_and(|segment| expected.is(segment.no, segment.start, segment.end));
        let is_settled = !self.removals.has_leftovers() && !self.dirty.has_truncated(expected.no);
        let is_original = self.compaction.state.basis.is_none();
        same && is_settled
            && is_original
            && self.local.failed.is_none()
            && expected.no < self.sync.point().segment
    }
}
