//! Reads a partition directory without recovering or modifying it, for the offline tools.
//!
//! A directory can hold files and records that the broker does not serve: segments that the log
//! cleaner has merged into an earlier one, and records that a truncation has superseded.
//! [`OfflineLog`] identifies them from the segment headers, as recovery does.

mod diff;
mod dump;
mod reader;
mod segment;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use highwater_record::CrcSeed;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Offset, SegmentNo, TopicId};

use crate::meta::{self, MetaRead, PartitionMeta};
use crate::packed::SegmentFile;
use crate::partition_dir::Files;
use crate::segment::{name, read_header};

pub use diff::{Comparison, Difference, DifferenceKind, Side, diff};
pub use dump::{Finding, dump, verify};
pub use reader::{Part, SegmentReader, Tail};
pub use segment::{HeaderError, OfflineSegment};

/// The files of one partition directory, as listed when it was opened. A broker may be running on
/// the directory, and may delete a segment before it is read.
pub struct OfflineLog {
    disk: Disk,
    dir: String,
    /// Sorted by number, without the merged segments.
    segments: Vec<OfflineSegment>,
    /// The number and file length of each segment that was merged into an earlier one.
    merged: Vec<(SegmentNo, u64)>,
    snapshots: Vec<Offset>,
    has_meta: bool,
}

impl OfflineLog {
    /// Lists `dir` and reads its segment headers. The empty string is the disk's root directory.
    /// Batches are verified with the seed of [`stored_crc_seed`].
    ///
    /// # Errors
    /// The directory cannot be listed, or another release wrote a file. For a file that cannot be
    /// read, see [`OfflineSegment::header_result`].
    pub fn open(disk: &Disk, dir: &str) -> Result<Self, DiskError> {
        Self::open_with_seed(disk, dir, stored_crc_seed(disk, dir)?)
    }

    /// Like [`OfflineLog::open`], for a caller that knows the partition from the cluster metadata.
    ///
    /// # Errors
    /// As [`OfflineLog::open`].
    pub fn open_with_seed(disk: &Disk, dir: &str, seed: CrcSeed) -> Result<Self, DiskError> {
        let files = Files::of(&disk.list(dir)?);
        let (mut segments, mut merged) = (Vec::<OfflineSegment>::new(), Vec::new());
        for (no, len) in files.segments {
            if segments.last().is_some_and(|last| last.covers(no)) {
                merged.push((no, len));
            } else {
                let path = path_in(dir, &name(no));
                segments.push(OfflineSegment::read(disk, path, no, seed));
            }
        }
        for index in (1..segments.len()).rev() {
            let (earlier, later) = segments.split_at_mut(index);
            earlier[index - 1].precede(&later[0]);
        }
        let log = Self {
            disk: disk.clone(),
            dir: dir.to_owned(),
            segments,
            merged,
            snapshots: files.snapshots,
            has_meta: files.meta,
        };
        log.check();
        log.check_formats()?;
        Ok(log)
    }

    /// The directory, relative to the disk's root.
    #[must_use]
    pub fn dir(&self) -> &str {
        &self.dir
    }

    /// The segment files by number, except those that were merged into an earlier one.
    #[must_use]
    pub fn segments(&self) -> &[OfflineSegment] {
        &self.segments
    }

    /// The segments that [are live](OfflineSegment::is_live). Their offset ranges are ascending
    /// and do not overlap.
    pub fn live_segments(&self) -> impl DoubleEndedIterator<Item = &OfflineSegment> {
        self.segments.iter().filter(|segment| segment.is_live())
    }

    /// Reads `partition.meta`; `None` if the log has none.
    fn meta(&self) -> Result<Option<MetaRead>, DiskError> {
        let content = self.has_meta.then(|| self.read(meta::FILE)).transpose()?;
        Ok(content.map(|content| PartitionMeta::decode(&content)))
    }

    fn read(&self, file: &str) -> Result<Bytes, DiskError> {
        self.disk.read(&path_in(&self.dir, file))
    }

    /// Fails if a segment header, `partition.meta` or the newest producer snapshot has another version.
    fn check_formats(&self) -> Result<(), DiskError> {
        for segment in &self.segments {
            if let Err(HeaderError::Disk(error)) = segment.header_result()
                && error.kind == DiskErrorKind::UnknownFormat
            {
                return Err(error);
            }
        }
        if let Ok(Some(MetaRead::OtherVersion(_))) = self.meta() {
            return Err(DiskError::unknown_format(&path_in(&self.dir, meta::FILE)));
        }
        self.snapshots.last().map_or(Ok(()), |offset| {
            let path = path_in(&self.dir, &format!("{offset}.producers"));
            crate::producer_state::check_version(&path, &self.disk.read(&path).unwrap_or_default())
        })
    }

    /// Holds for any files, because each end is derived from the later start offsets.
    fn check(&self) {
        for (segment, next) in self.live_segments().zip(self.live_segments().skip(1)) {
            let (end, start) = (segment.end(), next.start());
            assert_eq!(
                Some(end),
                start,
                "segment {} ends at its successor",
                segment.no()
            );
        }
    }
}

/// Returns the CRC seed of the log in `dir`, for tools that run without the cluster metadata.
///
/// The seed comes from `partition.meta`, which exists from the second segment on. Without a valid
/// one it comes from the first readable segment header. Then misdirected batches are still
/// detected, but a whole segment of another partition is not.
///
/// # Errors
/// The directory cannot be listed. Files that cannot be read are skipped.
pub fn stored_crc_seed(disk: &Disk, dir: &str) -> Result<CrcSeed, DiskError> {
    // If no file identifies the partition, no batch can be verified.
    let (topic_id, partition) = stored_partition(disk, dir)?.unwrap_or((TopicId::NONE, 0));
    Ok(CrcSeed::new(topic_id, partition))
}

/// Returns the topic id and partition index that the files in `dir` record, if any.
///
/// # Errors
/// As [`stored_crc_seed`].
pub fn stored_partition(disk: &Disk, dir: &str) -> Result<Option<(TopicId, u32)>, DiskError> {
    let content = disk.read(&path_in(dir, meta::FILE)).unwrap_or_default();
    if let MetaRead::Good(meta) = PartitionMeta::decode(&content) {
        return Ok(Some((meta.topic_id, meta.partition)));
    }
    let segments = Files::of(&disk.list(dir)?).segments;
    let header = segments.iter().find_map(|(no, _)| {
        let file = SegmentFile::open(disk, &path_in(dir, &name(*no))).ok()?;
        read_header(&file, file.len()).ok()?
    });
    Ok(header.map(|header| (header.topic_id, header.partition)))
}

/// The path of `file` in a directory. The empty string is the disk's root directory.
fn path_in(dir: &str, file: &str) -> String {
    match dir {
        "" => file.to_owned(),
        _ => format!("{dir}/{file}"),
    }
}
