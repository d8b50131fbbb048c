//! One segment file of an offline log: its header, and the offsets for which it is live.

use highwater_record::{Corrupt, CrcSeed, SegmentHeader};
use highwater_runtime::{Disk, DiskError, FileBackend};
use highwater_types::{Offset, SegmentNo};

use super::SegmentReader;
use crate::packed::SegmentFile;
use crate::scan::ScanError;
use crate::segment::read_header;

/// A segment file, plain or packed. It holds no file descriptor.
#[derive(Clone)]
pub struct OfflineSegment {
    disk: Disk,
    path: String,
    no: SegmentNo,
    seed: CrcSeed,
    plain_len: u64,
    header: Result<Option<SegmentHeader>, HeaderError>,
    end: Offset,
    is_sealed: bool,
}

/// Why a segment header cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderError {
    /// An I/O error; `NotFound` if a running broker has deleted the segment.
    Disk(DiskError),
    /// The file does not start with a valid header.
    Corrupt(Corrupt),
}

impl OfflineSegment {
    /// Reads the header of the file `path`, which counts as the last segment so far.
    pub(super) fn read(disk: &Disk, path: String, no: SegmentNo, seed: CrcSeed) -> Self {
        let file = SegmentFile::open(disk, &path).map_err(ScanError::Disk);
        let plain_len = file.as_ref().map_or(0, SegmentFile::len);
        let header = file.and_then(|file| read_header(&file, plain_len));
        let header = header.map_err(|error| match error.in_file(&path) {
            ScanError::Disk(error) => HeaderError::Disk(error),
            ScanError::Corrupt(corrupt) => HeaderError::Corrupt(corrupt),
        });
        Self {
            disk: disk.clone(),
            path,
            no,
            seed,
            plain_len,
            header,
            end: Offset::MAX,
            is_sealed: false,
        }
    }

    /// Whether the later segment `no` was merged into this one. A misplaced file covers nothing.
    pub(super) fn covers(&self, no: SegmentNo) -> bool {
        self.header().is_some_and(|header| {
            header.segment_no == self.no
                && CrcSeed::new(header.topic_id, header.partition) == self.seed
                && no <= header.last_no
        })
    }

    /// Records that `next` follows this segment. The successors of `next` must be recorded already.
    pub(super) fn precede(&mut self, next: &Self) {
        self.end = next.start().map_or(next.end, |start| start.min(next.end));
        self.is_sealed = true;
    }

    /// The number in the file name.
    #[must_use]
    pub fn no(&self) -> SegmentNo {
        self.no
    }

    /// The path, relative to the disk's root.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The length in bytes, after unpacking; 0 if the file could not be opened.
    #[must_use]
    pub fn plain_len(&self) -> u64 {
        self.plain_len
    }

    /// The header, if it is valid.
    #[must_use]
    pub fn header(&self) -> Option<SegmentHeader> {
        *self.header.as_ref().ok()?
    }

    /// The header; `None` if the file ends inside it, as after a crash during a roll.
    ///
    /// # Errors
    /// See [`HeaderError`].
    pub fn header_result(&self) -> Result<Option<SegmentHeader>, HeaderError> {
        self.header.clone()
    }

    /// The start offset; `None` if the header cannot be read.
    #[must_use]
    pub fn start(&self) -> Option<Offset> {
        self.header().map(|header| header.start_offset)
    }

    /// The lowest start offset of the later segments, or [`Offset::MAX`]. The records of this file
    /// from that offset on were truncated and are never served.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Whether the header is readable, and no later segment supersedes the whole segment.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.start().is_some_and(|start| start < self.end)
    }

    /// Whether a later segment file exists.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// Opens the file.
    ///
    /// # Errors
    /// An I/O error; `NotFound` if a running broker has deleted the segment.
    pub fn open(&self) -> Result<SegmentFile, DiskError> {
        SegmentFile::open(&self.disk, &self.path)
    }

    /// Reads everything in the file: the header, batches and faults. After a corrupt block of a
    /// packed segment, reading continues with the next intact one.
    ///
    /// # Errors
    /// As [`OfflineSegment::open`].
    pub fn parts(&self) -> Result<SegmentReader, DiskError> {
        Ok(SegmentReader::whole(self.open()?, self.seed))
    }

    /// Reads the batches after the header, up to and including the first fault.
    ///
    /// # Errors
    /// As [`OfflineSegment::open`].
    pub fn batches(&self) -> Result<SegmentReader, DiskError> {
        Ok(SegmentReader::until_fault(self.open()?, self.seed))
    }
}
