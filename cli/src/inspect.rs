//! Read-only access to the logs in a data directory, without a broker.
//!
//! A broker may be running on the directory; data appended after a file was opened is not seen.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use highwater_kafka_log::{Fault, FaultClass, FaultKind};
use highwater_log::{self as log, stored_crc_seed};
use highwater_real_runtime::disk::{OpenError, RealDisk};
use highwater_record::{BatchKind, Corrupt, CorruptReason, CrcSeed, SegmentHeader, StoredBatch};
use highwater_runtime::{Disk, DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Offset, Position};

/// The file name suffix of a segment.
const SEGMENT_SUFFIX: &str = ".msg";

/// The file that marks a directory as a data directory.
pub const META_FILE: &str = "highwater.meta";

/// One segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentFile {
    /// The name of the partition directory, such as `orders-0`.
    pub partition: String,
    /// The path, relative to the inspected directory.
    pub path: String,
    /// The segment number.
    pub number: u64,
    /// Whether a later segment exists. In a sealed segment, a torn batch before the segment's end
    /// counts as corruption.
    pub is_sealed: bool,
    /// The CRC seed of the partition: see [`stored_crc_seed`].
    pub seed: CrcSeed,
}

impl SegmentFile {
    /// A fault of class `corrupt` in this segment.
    #[must_use]
    pub fn fault(&self, at: Position, kind: FaultKind, detail: &str) -> Fault {
        Fault::new(self.name(), at.0, kind, detail)
    }

    /// The path relative to the data directory, such as `orders-0/0.msg`.
    #[must_use]
    pub fn name(&self) -> String {
        let file = self.path.rsplit('/').next().unwrap_or_default();
        format!("{}/{file}", self.partition)
    }

    fn corrupt(&self, corrupt: Corrupt) -> Fault {
        let kind = match corrupt.reason {
            CorruptReason::Lengths => FaultKind::Length,
            CorruptReason::Version(_) => FaultKind::Magic,
            CorruptReason::FrameCrc | CorruptReason::DataCrc | CorruptReason::Block => {
                FaultKind::Crc
            }
            _ => FaultKind::Records,
        };
        self.fault(corrupt.at, kind, &corrupt.to_string())
    }
}

/// The logs in an inspected directory.
pub struct Logs {
    disk: Disk,
    segments: Vec<SegmentFile>,
}

/// The directory cannot be read or contains no log.
#[derive(Debug, thiserror::Error)]
pub enum LogsError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory contains no segment.
    #[error("no segment file (NUMBER.msg) found in {} or its subdirectories. Specify a data \
        directory, or a partition directory such as highwater-data/orders-0.", directory.display())]
    NoLog {
        /// The directory.
        directory: PathBuf,
    },
}

impl Logs {
    /// Lists the logs in `dir`, which is a data directory or a partition directory.
    ///
    /// # Errors
    /// See [`LogsError`].
    pub fn open(dir: &Path) -> Result<Self, LogsError> {
        let disk = RealDisk::open_read_only(dir).map(Disk::new)?;
        let own = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        let own = own
            .file_name()
            .map(|name| name.to_string_lossy().into_owned());
        let mut segments = segments_of(&disk, "", &own.unwrap_or_default())?;
        for entry in disk.list("")?.into_iter().filter(|entry| entry.is_dir) {
            match segments_of(&disk, &entry.name, &entry.name) {
                // A running broker deleted the partition after the directory was listed.
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                found => segments.extend(found?),
            }
        }
        // A new data directory has no partition yet.
        if segments.is_empty() && !dir.join(META_FILE).is_file() {
            return Err(LogsError::NoLog {
                directory: dir.to_owned(),
            });
        }
        Ok(Self { disk, segments })
    }

    /// The inspected directory, read-only.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The segments, by partition and number.
    #[must_use]
    pub fn segments(&self) -> &[SegmentFile] {
        &self.segments
    }

    /// The start offset of the segment after `segment`, if one exists and has a readable header.
    /// Records of `segment` from that offset on were logically truncated and are never served.
    #[must_use]
    pub fn next_start(&self, segment: &SegmentFile) -> Option<Offset> {
        let at = self.segments.iter().position(|other| other == segment)?;
        let next = self.segments.get(at + 1)?;
        if next.partition != segment.partition {
            return None;
        }
        Some(self.header(next)?.start_offset)
    }

    /// The header of `segment`, if it is readable.
    #[must_use]
    pub fn header(&self, segment: &SegmentFile) -> Option<SegmentHeader> {
        read_header(&self.disk, &segment.path)
    }

    /// Opens `segment`, whether it is plain or packed.
    ///
    /// # Errors
    /// If the file cannot be opened or read.
    pub fn open_segment(&self, segment: &SegmentFile) -> Result<log::SegmentFile, DiskError> {
        log::SegmentFile::open(&self.disk, &segment.path)
    }

    /// The corruption in the block table of `segment`, if it is packed.
    #[must_use]
    pub fn layout_fault(&self, segment: &SegmentFile) -> Option<Fault> {
        let corrupt = self
            .open_segment(segment)
            .ok()?
            .layout_corruption()
            .ok()??;
        Some(segment.fault(corrupt.at, FaultKind::Crc, &corrupt.reason.to_string()))
    }

    /// The bytes of `segment`. A packed segment is unpacked into memory.
    ///
    /// # Errors
    /// If the file cannot be opened or read.
    pub fn read(&self, segment: &SegmentFile) -> Result<Bytes, DiskError> {
        let file = self.open_segment(segment)?;
        let len = usize::try_from(file.len()).expect("a segment fits into the address space");
        file.view(0, len)
    }
}

/// Returns the first data directory (by name) directly inside `dir`, unless `dir` is one
/// itself. The directory of a `--nodes` cluster contains one per broker.
#[must_use]
pub fn data_directory_in(dir: &Path) -> Option<PathBuf> {
    let is_data = |dir: &Path| dir.join(META_FILE).is_file();
    if is_data(dir) {
        return None;
    }
    let entries = fs::read_dir(dir).ok()?.flatten();
    let dirs = entries.map(|entry| dir.join(entry.file_name()));
    dirs.filter(|inner| is_data(inner)).min()
}

/// The segments in one directory, by number.
fn segments_of(disk: &Disk, dir: &str, partition: &str) -> Result<Vec<SegmentFile>, DiskError> {
    let mut numbers = Vec::new();
    for entry in disk.list(dir)? {
        let number = entry
            .name
            .strip_suffix(SEGMENT_SUFFIX)
            .map(str::parse::<u64>);
        if let Some(Ok(number)) = number {
            let slash = if dir.is_empty() { "" } else { "/" };
            numbers.push((number, format!("{dir}{slash}{}", entry.name)));
        }
    }
    numbers.sort();
    // The files that compaction has merged into an earlier one are removed later.
    let mut merged_to = None;
    numbers.retain(|(number, path)| {
        let is_live = Some(*number) > merged_to;
        if is_live {
            let header = read_header(disk, path).filter(|header| header.segment_no.0 == *number);
            merged_to = header.map(|header| header.last_no.0);
        }
        is_live
    });
    let last = numbers.last().map(|(number, _)| *number);
    let seed = stored_crc_seed(disk, dir)?;
    let segment = |(number, path)| SegmentFile {
        seed,
        partition: partition.to_owned(),
        path,
        number,
        is_sealed: Some(number) != last,
    };
    Ok(numbers.into_iter().map(segment).collect())
}

fn read_header(disk: &Disk, path: &str) -> Option<SegmentHeader> {
    let (file, mut header) = (
        log::SegmentFile::open(disk, path).ok()?,
        [0; SegmentHeader::LEN],
    );
    let len = file.read_at(0, &mut header).ok()?;
    SegmentHeader::decode(&header[..len]).ok()?
}

/// The number of records in `batch`. The frame of a placeholder is not one.
#[must_use]
pub fn record_count(batch: &StoredBatch<'_>) -> u64 {
    match batch.head.facts.kind {
        BatchKind::Placeholder => 0,
        _ => batch.head.facts.record_count.into(),
    }
}

/// An element found while scanning a segment.
#[derive(Debug)]
pub enum Part<'a> {
    /// The segment header.
    Header(SegmentHeader),
    /// A batch; its frames are not checked yet.
    Batch(StoredBatch<'a>),
    /// The `len` bytes after the last complete batch: a torn batch, or zeros.
    Tail {
        /// The position of the first byte.
        at: Position,
        /// The length in bytes.
        len: u64,
    },
    /// No valid header or batch starts here; the rest of the segment cannot be read, or in a packed
    /// segment the rest of the block.
    Corruption(Corrupt),
}

/// The parts of a segment's `bytes`, in order. Batches must belong to the partition of `seed`.
pub fn parts(bytes: &[u8], seed: CrcSeed) -> impl Iterator<Item = Part<'_>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let rest = bytes.get(at..).filter(|rest| !rest.is_empty())?;
        let here = Position(at as u64);
        let tail = Part::Tail {
            at: here,
            len: rest.len() as u64,
        };
        let (part, len) = if at == 0 {
            match SegmentHeader::decode(rest) {
                Ok(Some(header)) => (Part::Header(header), SegmentHeader::LEN),
                Ok(None) => (tail, rest.len()),
                Err(corrupt) => (Part::Corruption(corrupt), rest.len()),
            }
        } else {
            match StoredBatch::parse(rest, here, seed) {
                Ok(Some(batch)) => {
                    let len = batch.head.len();
                    (Part::Batch(batch), len)
                }
                Ok(None) => (tail, rest.len()),
                Err(corrupt) => match log::corrupt_blocks_len(rest) {
                    Some(len) => {
                        let reason = CorruptReason::Block;
                        (Part::Corruption(Corrupt { reason, ..corrupt }), len)
                    }
                    None => (Part::Corruption(corrupt), rest.len()),
                },
            }
        };
        at += len;
        Some(part)
    })
}

/// The result of verifying one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of complete batches.
    pub batches: u64,
    /// The number of records in those batches.
    pub records: u64,
    /// Bytes that were checked.
    pub bytes: u64,
    /// Bytes after the segment's logical end: torn, zeros, or truncated earlier. They are either
    /// removed at the next startup or never read.
    pub torn_bytes: u64,
    /// The corruption found.
    pub corruption: Vec<Fault>,
    /// The torn or zero-filled end of the last segment.
    pub tail: Option<Fault>,
    /// The offset at which the next segment must start.
    pub end: Option<Offset>,
}

/// Verifies every frame of a segment: both checksums, the lengths, and that offsets are contiguous.
/// `start` is the end offset of the previous segment and `next` the start offset of the following
/// one, if they exist.
#[must_use]
pub fn verify(
    segment: &SegmentFile,
    bytes: &[u8],
    start: Option<Offset>,
    next: Option<Offset>,
) -> Verdict {
    let mut verdict = Verdict {
        bytes: bytes.len() as u64,
        end: start,
        ..Verdict::default()
    };
    for part in parts(bytes, segment.seed) {
        let is_past = |end: Option<Offset>| next.is_some() && end >= next;
        match part {
            Part::Batch(StoredBatch { at, .. })
            | Part::Tail { at, .. }
            | Part::Corruption(Corrupt { at, .. })
                if is_past(verdict.end) =>
            {
                verdict.torn_bytes = bytes.len() as u64 - at.0;
                break;
            }
            Part::Batch(batch) if is_past(Some(batch.head.base_offset())) => {
                verdict.torn_bytes = bytes.len() as u64 - batch.at.0;
                break;
            }
            Part::Header(header) => {
                let wrong = verdict.end.filter(|end| *end != header.start_offset);
                if let Some(end) = wrong {
                    let start = header.start_offset;
                    let detail = match end < start {
                        true => format!(
                            "the records [{end}, {start}) before this file are missing: an earlier \
                             segment is missing or too short"
                        ),
                        false => format!(
                            "the segment starts at offset {start}, but the previous \
                            one ends at {end}"
                        ),
                    };
                    verdict
                        .corruption
                        .push(segment.fault(Position(0), FaultKind::Order, &detail));
                }
                if header.segment_no.0 != segment.number {
                    let detail = format!("the header has segment number {}", header.segment_no);
                    verdict
                        .corruption
                        .push(segment.fault(Position(0), FaultKind::Name, &detail));
                }
                verdict.end = Some(header.start_offset);
            }
            Part::Batch(batch) => {
                let base = batch.head.base_offset();
                if let Some(end) = verdict.end.filter(|end| *end != base) {
                    let detail = format!(
                        "the batch at byte {} starts at offset {base}, but the previous one ends \
                         at {end}",
                        batch.at
                    );
                    verdict
                        .corruption
                        .push(segment.fault(batch.at, FaultKind::Order, &detail));
                }
                if let Err(corrupt) = batch.verify() {
                    verdict.corruption.push(segment.corrupt(corrupt));
                }
                verdict.batches += 1;
                verdict.records += record_count(&batch);
                verdict.end = Some(batch.head.end_offset());
            }
            Part::Tail { at, len } => {
                let is_zero = bytes[at.0 as usize..].iter().all(|byte| *byte == 0);
                let kind = if is_zero {
                    FaultKind::Zeros
                } else {
                    FaultKind::Torn
                };
                let detail = format!("incomplete batch of {len} bytes at byte {at}");
                let fault = segment.fault(at, kind, &detail);
                if segment.is_sealed {
                    verdict.corruption.push(fault);
                } else {
                    let class = FaultClass::Tail;
                    (verdict.torn_bytes, verdict.tail) = (len, Some(Fault { class, ..fault }));
                }
            }
            Part::Corruption(corrupt) => verdict.corruption.push(segment.corrupt(corrupt)),
        }
    }
    if bytes.is_empty() && segment.is_sealed {
        verdict
            .corruption
            .push(segment.fault(Position(0), FaultKind::Torn, "the file is empty"));
    }
    verdict
}
