//! Reads and verifies the batches of one replica's log, without recovering or modifying it.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use highwater_log::{self as log, LogCheckpoint};
use highwater_record::{Corrupt, CrcSeed, FIXED_BYTES, SegmentHeader, StoredBatch};
use highwater_runtime::{Disk, DiskError, FileBackend};
use highwater_types::{LeaderEpoch, Offset, Position, TopicId};

use crate::command::failure::{Failure, exit};
use crate::command::interrupt;
use crate::inspect::SegmentFile;

/// The size of a read, unless a batch is larger.
const READ_BYTES: usize = 1 << 20;

/// Receives a verified batch, and whether it is the first of its segment.
pub(super) type Visitor<'a> = dyn FnMut(&StoredBatch<'_>, bool) -> Result<(), Failure> + 'a;

/// The last leader epoch and the end offset of a log. The greater one wins an election.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tip {
    pub(super) epoch: Option<LeaderEpoch>,
    pub(super) end: Offset,
}

impl Tip {
    pub(super) const MAX: Self = Self {
        epoch: Some(LeaderEpoch(u32::MAX)),
        end: Offset::MAX,
    };
}

/// The segment files of one replica.
pub(super) struct LogFiles {
    disk: Disk,
    name: String,
    dir: PathBuf,
    seed: CrcSeed,
    start: Offset,
    /// The segments that are neither deleted nor truncated away, by start offset.
    segments: Vec<Segment>,
    checkpoint: Option<LogCheckpoint>,
    /// Batches past this offset or epoch are uncommitted.
    limit: Tip,
}

struct Segment {
    path: PathBuf,
    /// The path relative to the data directory.
    name: String,
    /// The length in bytes, after unpacking.
    len: u64,
    start: Offset,
}

/// Where a scan ended.
pub(super) struct Scanned {
    tip: Tip,
    /// An uncommitted batch follows.
    is_limited: bool,
    /// An incomplete batch follows.
    is_torn: bool,
}

impl LogFiles {
    /// Reads the headers of `files`, the segments of the partition `of` in `data_dir`, by number.
    /// `start` is the log start offset, if a file records it.
    pub(super) fn open(
        (data_dir, disk): (&Path, &Disk),
        name: &str,
        of: (TopicId, u32),
        files: &[SegmentFile],
        start: Option<Offset>,
        checkpoint: Option<LogCheckpoint>,
    ) -> Result<Self, Failure> {
        let dir = data_dir.join(name);
        let Some(start) = start else {
            let why = "the file is corrupt, so the log start offset is unknown";
            return Err(corrupt(&dir.join("partition.meta"), &why));
        };
        let mut segments: Vec<Segment> = Vec::new();
        // From the newest: a segment supersedes the records from its start offset on.
        for file in files.iter().rev() {
            let path = data_dir.join(&file.path);
            let next_start = segments.last().map(|next| next.start);
            if next_start.is_some_and(|next_start| next_start <= start) {
                break;
            }
            let (bytes, len) =
                read_header(disk, &file.path).map_err(|error| unreadable(&path, &error))?;
            let header = match SegmentHeader::decode(&bytes) {
                Ok(Some(header)) if (header.topic_id, header.partition) == of => header,
                Ok(Some(_)) => return Err(corrupt(&path, &"it belongs to another partition")),
                // A crash during a roll. If records were lost instead, the scan finds the gap.
                Ok(None) => continue,
                Err(error) => return Err(corrupt(&path, &error)),
            };
            let start = header.start_offset;
            if next_start.is_none_or(|next_start| start < next_start) {
                segments.push(Segment {
                    path,
                    name: file.path.clone(),
                    len,
                    start,
                });
            }
        }
        segments.reverse();
        if let Some(first) = segments.first().filter(|first| start < first.start) {
            return Err(missing(&dir, start, first.start));
        }
        Ok(Self {
            disk: disk.clone(),
            name: name.to_owned(),
            dir,
            seed: CrcSeed::new(of.0, of.1),
            start,
            segments,
            checkpoint,
            limit: Tip::MAX,
        })
    }

    /// The name of the partition, such as `orders-0`.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The log start offset.
    pub(super) fn start(&self) -> Offset {
        self.start
    }

    /// The size of the segment files, after unpacking.
    pub(super) fn file_len(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len).sum()
    }

    /// Ends scans before the first batch that is past the offset or the epoch of `limit`.
    pub(super) fn limit_to(&mut self, limit: Tip) {
        self.limit = limit;
    }

    /// Where the log ends. After a crash this reads the last segment that has a batch.
    pub(super) fn tip(&self) -> Result<Tip, Failure> {
        if let Some(checkpoint) = self.checkpoint.filter(|checkpoint| checkpoint.clean) {
            return Ok(Tip {
                epoch: checkpoint.epoch_newest,
                end: checkpoint.synced,
            });
        }
        let mut first = self.segments.len().saturating_sub(1);
        loop {
            let tip = self.scan_from(first, &mut |_, _| Ok(()))?.tip;
            if tip.epoch.is_some() || first == 0 {
                return Ok(tip);
            }
            first -= 1;
        }
    }

    /// Calls `visit` with each batch that ends after the log start offset, in order.
    ///
    /// # Errors
    /// If a record is corrupt or missing, `visit` fails, or a signal has arrived.
    pub(super) fn scan(&self, visit: &mut Visitor<'_>) -> Result<Scanned, Failure> {
        self.scan_from(0, visit)
    }

    fn scan_from(&self, first: usize, visit: &mut Visitor<'_>) -> Result<Scanned, Failure> {
        let mut scanned = Scanned {
            tip: Tip {
                epoch: None,
                end: self.start,
            },
            is_limited: false,
            is_torn: false,
        };
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            let next_start = self.segments.get(index + 1).map(|next| next.start);
            self.scan_segment(segment, next_start, &mut scanned, visit)?;
            if scanned.is_limited {
                return Ok(scanned);
            }
            if let Some(next_start) = next_start.filter(|next| *next != scanned.tip.end) {
                return Err(missing(&segment.path, scanned.tip.end, next_start));
            }
        }
        scanned.tip.end = scanned.tip.end.max(self.start);
        match self.checkpoint.map(|checkpoint| checkpoint.synced) {
            Some(synced) if scanned.tip.end < synced => {
                Err(missing(&self.dir, scanned.tip.end, synced))
            }
            _ => Ok(scanned),
        }
    }

    fn scan_segment(
        &self,
        segment: &Segment,
        next_start: Option<Offset>,
        scanned: &mut Scanned,
        visit: &mut Visitor<'_>,
    ) -> Result<(), Failure> {
        let path = &segment.path;
        let mut window =
            Window::open(&self.disk, &segment.name).map_err(|error| unreadable(path, &error))?;
        let file = window.file.clone();
        let is_corrupt = |mut error: Corrupt| {
            error.reason = file.cause_of(error.reason);
            corrupt(path, &error)
        };
        scanned.tip.end = segment.start;
        while next_start.is_none_or(|next_start| scanned.tip.end < next_start) {
            if interrupt::is_requested() {
                return Err(Failure::failed("interrupted."));
            }
            let (bytes, at) = (window.unread(), window.at);
            let Some(batch) = StoredBatch::parse(bytes, at, self.seed).map_err(is_corrupt)? else {
                let front = &bytes[..bytes.len().min(FIXED_BYTES)];
                scanned.is_torn = front.iter().any(|byte| *byte != 0);
                let is_zero = !scanned.is_torn && front.len() == FIXED_BYTES;
                if is_zero || !window.fill().map_err(|error| unreadable(path, &error))? {
                    return Ok(());
                }
                continue;
            };
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            if base != scanned.tip.end {
                let expected = scanned.tip.end;
                let why = format!("the batch at byte {at} has offset {base} instead of {expected}");
                return Err(corrupt(path, &why));
            }
            let epoch = Some(batch.head.facts.leader_epoch);
            if base >= self.limit.end || epoch > self.limit.epoch {
                scanned.is_limited = true;
                return Ok(());
            }
            if end > self.start {
                batch.verify().map_err(is_corrupt)?;
                visit(&batch, base == segment.start)?;
            }
            (scanned.tip, scanned.is_torn) = (Tip { epoch, end }, false);
            window.consume(batch.bytes.len());
        }
        Ok(())
    }
}

impl Scanned {
    /// Describes what the scan of `log` has left out.
    pub(super) fn note(&self, log: &LogFiles) -> Option<String> {
        let (name, end) = (&log.name, self.tip.end);
        let what = match (self.is_limited, self.is_torn) {
            (true, _) => "uncommitted records",
            (false, true) => "an incomplete batch",
            (false, false) => return None,
        };
        Some(format!("{name}: left out {what} from offset {end} on"))
    }
}

/// A buffered part of a segment file.
struct Window {
    file: log::SegmentFile,
    buffer: Vec<u8>,
    /// The number of bytes at the front of `buffer` that were consumed.
    consumed: usize,
    /// The position of the first byte that was not consumed.
    at: Position,
}

impl Window {
    /// Opens the segment `path` at its first batch.
    fn open(disk: &Disk, path: &str) -> Result<Self, DiskError> {
        Ok(Self {
            file: log::SegmentFile::open(disk, path)?,
            buffer: Vec::new(),
            consumed: 0,
            at: Position(SegmentHeader::LEN as u64),
        })
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    fn consume(&mut self, len: usize) {
        self.consumed += len;
        self.at.0 += len as u64;
    }

    /// Reads more bytes. Returns false at the end of the file.
    fn fill(&mut self) -> Result<bool, DiskError> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let (kept, at) = (self.buffer.len(), self.at.0 + self.buffer.len() as u64);
        let wanted = self.file.len().saturating_sub(at).min(READ_BYTES as u64);
        self.buffer.resize(kept + wanted as usize, 0);
        let found = self.file.read_at(at, &mut self.buffer[kept..])?;
        self.buffer.truncate(kept + found);
        Ok(found > 0)
    }
}

/// Returns the bytes of the header of the segment `path`, and the size of the file.
fn read_header(disk: &Disk, path: &str) -> Result<(Vec<u8>, u64), DiskError> {
    let (file, mut bytes) = (log::SegmentFile::open(disk, path)?, [0; SegmentHeader::LEN]);
    let found = file.read_at(0, &mut bytes)?;
    Ok((bytes[..found].to_vec(), file.len()))
}

fn unreadable(path: &Path, error: &DiskError) -> Failure {
    Failure::failed(format!("cannot read {}: {}.", path.display(), error.kind))
}

fn missing(path: &Path, from: Offset, to: Offset) -> Failure {
    corrupt(path, &format!("the records [{from}, {to}) are missing"))
}

fn corrupt(path: &Path, why: &dyn Display) -> Failure {
    Failure {
        code: exit::CORRUPT,
        message: format!(
            "{}: {why}. `highwater log verify` lists all corruption. If the broker crashed, start \
             and stop it once so that it recovers. Otherwise repair the log (`highwater log \
             repair`), or leave out its topic with --topic.",
            path.display()
        ),
    }
}
