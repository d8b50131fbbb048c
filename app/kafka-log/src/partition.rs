//! The files of one partition directory, with an interrupted log cleaning resolved.
//!
//! The log cleaner writes `.cleaned` files, renames them to `.swap`, deletes the segments that they
//! replace, and then drops the suffix. Like Kafka at startup, but without touching a file:
//!
//! - `.deleted` and `.cleaned` files are ignored;
//! - so is a `.swap` file at or above the lowest `.cleaned` one, whose renaming did not finish;
//! - any other `.log.swap` replaces the segments based between its own base and last offset.

mod end;

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use highwater_types::{LeaderEpoch, Offset, TopicId};

use crate::checkpoint::{self, Content};
use crate::data_dir::for_each_name;
use crate::file_name::{self, FileKind, FileName, Stage};
use crate::index::{Index, IndexKind};
use crate::segment_reader::{Entry, SegmentReader};
use crate::{
    Compaction, EpochStart, Fault, FaultKind, Faults, PartitionDir, ReadError, Reader, Start,
};
pub use end::LogEnd;
use end::end_of;

const FILES_MAX: usize = 1_000_000;

/// The log of one partition.
#[derive(Clone, Debug)]
pub struct Partition {
    /// The directory.
    pub path: PathBuf,
    /// The id in `partition.metadata`, which brokers before 2.8 did not write.
    pub topic_id: Option<TopicId>,
    /// The first offset that consumers can read: the start of the first segment, or the
    /// checkpointed log start offset if that is greater.
    pub log_start: Offset,
    /// The segments, by base offset.
    pub segments: Vec<Segment>,
    /// The end offset (exclusive) and path of the latest KRaft snapshot, in `__cluster_metadata-0`.
    /// [`Partition::of_file`] reads it.
    pub metadata_snapshot: Option<(Offset, PathBuf)>,
    /// The name of the directory.
    name: String,
    pub(crate) is_clean_shutdown: bool,
    /// The greater of the checkpointed recovery point and high watermark; 0 without them.
    pub(crate) checkpointed_end: Offset,
    pub(crate) compaction: Compaction,
    /// The base offsets of the indexes that have no segment, ascending.
    orphans: Vec<Offset>,
    /// Whether indexes and checkpoints are expected beside the segments.
    pub(crate) has_auxiliary_files: bool,
    pub(crate) producer_snapshots: Vec<FileName>,
    /// The faults that the names of the files show.
    pub(crate) faults: Faults,
}

/// A segment of the log.
#[derive(Clone, Debug)]
pub struct Segment {
    /// The offset in the name: the lowest that the segment may hold.
    pub base_offset: Offset,
    /// The file name, which ends in `.log` or `.log.swap`.
    pub name: String,
    /// The size of the file, in bytes.
    pub len: u64,
    /// The suffix of the offset index and of the time index; `None` if the file is missing.
    indexes: [Option<Stage>; 2],
}

impl Segment {
    pub(crate) fn index_name(&self, kind: IndexKind) -> String {
        let suffix = self.indexes[kind as usize].map_or("", Stage::suffix);
        format!("{:020}.{}{suffix}", self.base_offset.0, kind.extension())
    }
}

impl Partition {
    /// Treats one file of batches as a log that starts at offset 0 and was shut down cleanly: a
    /// KRaft snapshot, or `bootstrap.checkpoint`.
    ///
    /// # Errors
    /// [`ReadError::Io`].
    pub fn of_file(path: &Path) -> Result<Self, ReadError> {
        let mut partition = Self::empty(path.parent().unwrap_or(path), true);
        partition.has_auxiliary_files = false;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        partition.add_segment(Offset(0), name.into_owned(), [None; 2])?;
        Ok(partition)
    }

    /// The size of all segments, in bytes.
    #[must_use]
    pub fn log_len(&self) -> u64 {
        let lens = self.segments.iter().map(|segment| segment.len);
        lens.fold(0, u64::saturating_add)
    }

    /// Reads every file from its beginning and verifies it, returning the batches from `start` on.
    /// [`Reader::finish`] then has the summary of the whole log.
    #[must_use]
    pub fn read(&self, start: Start) -> Reader<'_> {
        Reader::new(self, start, false)
    }

    /// Returns the batches from `start` on, which it finds through the segments' names and sparse
    /// indexes. They are those of [`Partition::read`], also if indexes are missing, stale or
    /// garbled, unless the part of the log that is skipped is itself corrupt.
    ///
    /// The reader reports only the faults that it meets, and has no summary.
    #[must_use]
    pub fn seek(&self, start: Start) -> Reader<'_> {
        Reader::new(self, start, true)
    }

    /// The entries of `leader-epoch-checkpoint` as they are in the file; `None` if it is missing or
    /// unreadable. [`crate::Summary::epochs`] has them trimmed to the log.
    ///
    /// # Errors
    /// [`ReadError::Io`].
    pub fn checkpointed_epochs(&self) -> Result<Option<Vec<EpochStart>>, ReadError> {
        let path = self.path.join(file_name::EPOCHS);
        match checkpoint::read(&path, &mut checkpoint::parse_epochs)? {
            Content::Valid(epochs) => Ok(Some(epochs)),
            Content::Missing | Content::Invalid => Ok(None),
        }
    }

    /// Whether indexes remain of a segment in `gap`. A crash can leave those of a deleted segment,
    /// but Kafka removes them when it starts.
    pub(crate) fn has_lost_segment(&self, gap: &Range<Offset>) -> bool {
        let at = self.orphans.partition_point(|base| *base < gap.start);
        self.is_clean_shutdown && self.orphans.get(at).is_some_and(|base| *base < gap.end)
    }

    pub(crate) fn open(dir: &PartitionDir) -> Result<Self, ReadError> {
        let mut partition = Self::empty(&dir.path, dir.is_clean_shutdown);
        partition.checkpointed_end = dir
            .recovery_point
            .max(dir.high_watermark)
            .unwrap_or_default();
        partition.compaction = dir.compaction;
        let mut files = BTreeSet::new();
        for_each_name(&dir.path, &mut |name| {
            files.extend(partition.add_entry(name));
            if files.len() > FILES_MAX {
                Err(ReadError::too_many(&dir.path, "files", FILES_MAX))
            } else {
                Ok(())
            }
        })?;
        partition.add_segments(&files)?;
        // The cleaner writes its checkpoint after the swap.
        let mut pairs = partition.segments.windows(2);
        if let Some(pair) = pairs.rfind(|pair| pair[0].name.ends_with(Stage::Swap.suffix())) {
            partition.compaction = Compaction::Below(pair[1].base_offset);
        }
        partition.add_auxiliary_files(&files)?;
        partition.log_start = partition.first_offset()?;
        partition.log_start = partition.log_start.max(dir.log_start.unwrap_or(Offset(0)));
        partition.faults.sort_by_file();
        Ok(partition)
    }

    /// The path of one of the partition's files, relative to the data directory.
    pub(crate) fn relative(&self, name: &str) -> String {
        format!("{}/{name}", self.name)
    }

    pub(crate) fn open_index(
        &self,
        segment: &Segment,
        kind: IndexKind,
    ) -> Result<Option<Index>, ReadError> {
        let open = |_| Index::open(&self.path.join(segment.index_name(kind)), kind);
        segment.indexes[kind as usize].map(open).transpose()
    }

    fn empty(path: &Path, is_clean_shutdown: bool) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Self {
            path: path.to_owned(),
            topic_id: None,
            log_start: Offset(0),
            segments: Vec::new(),
            metadata_snapshot: None,
            name: name.into_owned(),
            is_clean_shutdown,
            checkpointed_end: Offset::ZERO,
            compaction: Compaction::Unknown,
            orphans: Vec::new(),
            has_auxiliary_files: true,
            producer_snapshots: Vec::new(),
            faults: Faults::default(),
        }
    }

    /// Classifies one entry of the directory, and returns it if it is named by an offset.
    fn add_entry(&mut self, name: &str) -> Option<FileName> {
        let path = self.path.join(name);
        let file = FileName::parse(name);
        let is_file = match fs::metadata(&path) {
            Ok(found) => found.is_file(),
            // A segment behind a broken link must fail the read rather than be left out.
            Err(_) => file.is_some_and(|file| file.kind == FileKind::Log),
        };
        let (_, stage) = Stage::split(name);
        let is_partial_snapshot = name.ends_with(".checkpoint.part");
        if !is_file {
            self.faults.push(Fault::foreign(self.relative(name)));
            return None;
        } else if stage != Stage::Live || is_partial_snapshot {
            let detail = match stage {
                Stage::Deleted => "was about to be deleted; ignored",
                Stage::Swap => "left by a log cleaning; used if the cleaning had finished",
                Stage::Cleaned | Stage::Live => "was still being written; ignored",
            };
            self.add_fault(name, FaultKind::Leftover, detail);
        } else if let Some((end, _)) = file_name::metadata_snapshot(name) {
            self.metadata_snapshot = self.metadata_snapshot.take().max(Some((end, path)));
        } else if file.is_none() && !file_name::is_auxiliary(name) {
            self.faults.push(Fault::foreign(self.relative(name)));
        }
        file
    }

    fn add_segments(&mut self, files: &BTreeSet<FileName>) -> Result<(), ReadError> {
        let cleaned = files.iter().find(|file| file.stage == Stage::Cleaned);
        let exists = |offset, kind, stage| {
            let is_unfinished = stage == Stage::Swap && cleaned.is_some_and(|c| c.offset <= offset);
            !is_unfinished
                && files.contains(&FileName {
                    offset,
                    kind,
                    stage,
                })
        };
        let mut replaced_end = 0;
        for log in files.iter().filter(|file| file.kind == FileKind::Log) {
            let has_swap = exists(log.offset, FileKind::Log, Stage::Swap);
            let index_stages: &[Stage] = match log.stage {
                _ if log.offset.0 < replaced_end => continue,
                Stage::Swap if has_swap => {
                    let swap = SegmentReader::open(&self.path.join(log.name()))?;
                    replaced_end = end_of(swap, log.offset, true)?
                        .0
                        .map_or(0, |(end, _)| end.0);
                    &[Stage::Swap]
                }
                // The log file loses its suffix before the indexes do.
                Stage::Live if !has_swap => &[Stage::Live, Stage::Swap],
                _ => continue,
            };
            let indexes = [FileKind::Index, FileKind::TimeIndex].map(|kind| {
                let mut stages = index_stages.iter().copied();
                stages.find(|stage| exists(log.offset, kind, *stage))
            });
            self.add_segment(log.offset, log.name(), indexes)?;
        }
        Ok(())
    }

    fn add_segment(
        &mut self,
        base_offset: Offset,
        name: String,
        indexes: [Option<Stage>; 2],
    ) -> Result<(), ReadError> {
        let path = self.path.join(&name);
        let found = fs::metadata(&path).map_err(|error| ReadError::io(&path, error))?;
        self.segments.push(Segment {
            base_offset,
            name,
            len: found.len(),
            indexes,
        });
        Ok(())
    }

    fn add_auxiliary_files(&mut self, files: &BTreeSet<FileName>) -> Result<(), ReadError> {
        for file in files.iter().filter(|file| file.stage == Stage::Live) {
            let has_log = [Stage::Live, Stage::Swap].into_iter().any(|stage| {
                let (offset, kind) = (file.offset, FileKind::Log);
                files.contains(&FileName {
                    offset,
                    kind,
                    stage,
                })
            });
            if file.kind == FileKind::ProducerSnapshot {
                self.producer_snapshots.push(*file);
            } else if !has_log {
                self.orphans.push(file.offset);
                self.add_fault(&file.name(), FaultKind::Index, "the index has no segment");
            }
        }
        let name = file_name::PARTITION_METADATA;
        match checkpoint::read(&self.path.join(name), &mut checkpoint::parse_topic_id)? {
            Content::Valid(id) => self.topic_id = Some(id),
            Content::Invalid => {
                self.add_fault(name, FaultKind::Index, "the topic id is unreadable")
            }
            Content::Missing => {}
        }
        Ok(())
    }

    fn add_fault(&mut self, name: &str, kind: FaultKind, detail: &str) {
        let fault = Fault::new(self.relative(name), 0, kind, detail);
        self.faults.push(fault);
    }

    /// The base offset of the first segment, or its first offset if its name is too great.
    fn first_offset(&self) -> Result<Offset, ReadError> {
        let Some(segment) = self.segments.first() else {
            return Ok(Offset(0));
        };
        let first = match SegmentReader::open(&self.path.join(&segment.name))?.next_entry()? {
            Entry::Batch(batch) => batch.header.base_offset.try_into().ok().map(Offset),
            _ => None,
        };
        Ok(first.map_or(segment.base_offset, |first| first.min(segment.base_offset)))
    }
}

/// The epoch that `epochs` have for `offset`.
pub(crate) fn epoch_at(epochs: &[EpochStart], offset: Offset) -> Option<LeaderEpoch> {
    let started = epochs.partition_point(|entry| entry.start <= offset);
    epochs[..started].last().map(|entry| entry.epoch)
}
