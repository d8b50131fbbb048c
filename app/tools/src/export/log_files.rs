//! Reads and verifies the batches of one replica's log, without recovering or modifying it.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use highwater_log::{EncodedBatch, HeaderError, LogCheckpoint, OfflineLog, OfflineSegment, Part};
use highwater_record::{Corrupt, CrcSeed, StoredBatch};
use highwater_runtime::{Disk, DiskError, DiskErrorKind};
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::{Observer, ToolError, ToolErrorKind};

/// Receives each batch of a scan.
pub(super) type Visitor<'a> = dyn FnMut(Visited<'_>) -> Result<(), ToolError> + 'a;

/// A verified batch.
pub(super) struct Visited<'a> {
    pub(super) stored: &'a StoredBatch<'a>,
    pub(super) starts_segment: bool,
    /// The compressed batches of the block from which it was unpacked.
    pub(super) compressed: &'a [EncodedBatch],
}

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
    name: String,
    dir: PathBuf,
    start: Offset,
    /// The segments that are neither deleted nor truncated away, by start offset.
    segments: Vec<Segment>,
    checkpoint: Option<LogCheckpoint>,
    /// Batches past this offset or epoch are uncommitted.
    limit: Tip,
    observer: Rc<dyn Observer>,
}

struct Segment {
    path: PathBuf,
    file: OfflineSegment,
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
    /// Reads the segment headers of the partition `of`, whose directory in `data_dir` is `name`.
    /// `start` is the log start offset, if a file records it.
    pub(super) fn open(
        (data_dir, disk): (&Path, &Disk),
        name: &str,
        of: TopicIdPartition,

        start: Option<Offset>,
        checkpoint: Option<LogCheckpoint>,
        observer: Rc<dyn Observer>,
    ) -> Result<Self, ToolError> {
        let dir = data_dir.join(name);
        let Some(start) = start else {
            let why = "the file is corrupt, so the log start offset is unknown";
            return Err(corrupt(&dir.join("partition.meta"), &why));
        };
        let log = match OfflineLog::open_with_seed(disk, name, CrcSeed::new(of.topic, of.partition))
        {
            Err(error) if error.kind == DiskErrorKind::NotFound => None,
            opened => Some(opened.map_err(|error| unreadable(&dir, &error))?),
        };
        let files = log.iter().flat_map(OfflineLog::segments);
        let mut segments = Vec::new();
        for file in files.rev().take_while(|file| file.end() > start) {
            let path = data_dir.join(file.path());
            let start = match file.header_result() {
                Ok(Some(header))
                    if TopicIdPartition::new(header.topic_id, header.partition) == of =>
                {
                    header.start_offset
                }
                Ok(Some(_)) => return Err(corrupt(&path, &"it belongs to another partition")),
                // A crash during a roll. If records were lost instead, the scan finds the gap.
                Ok(None) => continue,
                Err(HeaderError::Corrupt(error)) => return Err(corrupt(&path, &error)),
                Err(HeaderError::Disk(error)) => return Err(unreadable(&path, &error)),
            };
            if file.is_live() {
                let file = file.clone();
                segments.push(Segment { path, file, start });
            }
        }
        segments.reverse();
        if let Some(first) = segments.first().filter(|first| start < first.start) {
            return Err(missing(&dir, start, first.start));
        }
        Ok(Self {
            name: name.to_owned(),
            dir,

            start,
            segments,
            checkpoint,
            limit: Tip::MAX,
            observer,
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
        self.segments.iter().map(|it| it.file.plain_len()).sum()
    }

    /// Ends scans before the first batch that is past the offset or the epoch of `limit`.
    pub(super) fn limit_to(&mut self, limit: Tip) {
        self.limit = limit;
    }

    /// Where the log ends. After a crash this reads the last segment that has a batch.
    pub(super) fn tip(&self) -> Result<Tip, ToolError> {
        if let Some(checkpoint) = self.checkpoint.filter(|checkpoint| checkpoint.clean) {
            return Ok(Tip {
                epoch: checkpoint.epoch_newest,
                end: checkpoint.synced,
            });
        }
        let mut first = self.segments.len().saturating_sub(1);
        loop {
            let tip = self.scan_from(first, &mut |_| Ok(()))?.tip;
            if tip.epoch.is_some() || first == 0 {
                return Ok(tip);
            }
            first -= 1;
        }
    }

    /// Calls `visit` with each batch that ends after the log start offset, in order.
    ///
    /// # Errors
    /// If a record is corrupt or missing, `visit` fails, or the export is interrupted.
    pub(super) fn scan(&self, visit: &mut Visitor<'_>) -> Result<Scanned, ToolError> {
        self.scan_from(0, visit)
    }

    fn scan_from(&self, first: usize, visit: &mut Visitor<'_>) -> Result<Scanned, ToolError> {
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
    ) -> Result<(), ToolError> {
        let path = &segment.path;
        let failed = |error| unreadable(path, &error);
        let mut batches = segment.file.batches().map_err(failed)?;
        let file = batches.file().clone();
        let is_corrupt = |mut error: Corrupt| {
            error.reason = file.cause_of(error.reason);
            if error.is_unknown_format() {
                return ToolError::failed(format!("{}: {error}.", path.display()));
            }
            corrupt(path, &error)
        };
        scanned.tip.end = segment.start;
        let (mut block_end, mut compressed) = (Offset::ZERO, Vec::new());
        while next_start.is_none_or(|next_start| scanned.tip.end < next_start) {
            if self.observer.is_interrupted() {
                return Err(ToolError::failed("interrupted."));
            }
            let batch = match batches.next_part().map_err(failed)? {
                Some(Part::Batch(batch)) => batch,
                Some(Part::Corruption(error)) => return Err(is_corrupt(error)),
                end => {
                    scanned.is_torn = matches!(end, Some(Part::Tail(it)) if !it.starts_with_zeros);
                    return Ok(());
                }
            };
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            if base != scanned.tip.end {
                let (at, expected) = (batch.at, scanned.tip.end);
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
                if base >= block_end {
                    (block_end, compressed) = file.compressed_batches_at(base).unwrap_or_default();
                }
                visit(Visited {
                    stored: &batch,
                    starts_segment: base == segment.start,
                    compressed: &compressed,
                })?;
            }
            (scanned.tip, scanned.is_torn) = (Tip { epoch, end }, false);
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

fn unreadable(path: &Path, error: &DiskError) -> ToolError {
    ToolError::failed(format!("cannot read {}: {}.", path.display(), error.kind))
}

fn missing(path: &Path, from: Offset, to: Offset) -> ToolError {
    corrupt(path, &format!("the records [{from}, {to}) are missing"))
}

fn corrupt(path: &Path, why: &dyn Display) -> ToolError {
    ToolError {
        kind: ToolErrorKind::Corrupt,
        message: format!(
            "{}: {why}. `highwater log verify` lists all corruption. If the broker crashed, start \
             and stop it once so that it recovers. Otherwise repair the log (`highwater log \
             repair`), or leave out its topic with --topic.",
            path.display()
        ),
    }
}
