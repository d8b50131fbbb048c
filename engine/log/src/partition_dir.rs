//! The directory of one partition: the names of its files, and the ids that their headers must have.

use std::sync::Arc;

use bytes::Bytes;
use highwater_record::{Corrupt, CorruptReason, CrcSeed, SegmentHeader};
use highwater_runtime::{DirEntry, Disk, DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Offset, Position, SegmentNo, TopicId, TopicPartition, plant};

use crate::epochs::EpochEntry;
use crate::error::LogError;
use crate::log::{dir_of, unsynced_acks};
use crate::meta::{MetaRead, PartitionMeta};
use crate::packed::{BlockCache, SegmentFile};
use crate::report::RecoveryReport;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::{FIRST_BATCH_AT, Segment, parse_name, read_header};
use crate::{cleaner, meta, packed};

/// The suffix of a producer snapshot.
pub(crate) const SNAPSHOT_SUFFIX: &str = ".producers";
/// The suffix of a segment file that a repair is still receiving.
pub(crate) const REPAIR_SUFFIX: &str = ".repair";

/// The directory of one partition. It never changes, and the log's segments share it.
pub(crate) struct PartitionDir {
    pub(crate) disk: Disk,
    pub(crate) name: TopicPartition,
    /// Relative to the data directory.
    pub(crate) path: String,
    pub(crate) topic_id: TopicId,
    /// From the topic id and partition in the cluster metadata, never from a segment.
    pub(crate) crc_seed: CrcSeed,
}

impl PartitionDir {
    pub(crate) fn new(disk: &Disk, name: &TopicPartition, topic_id: TopicId) -> Self {
        let partition = name.partition;
        plant!("crc-ignores-partition" => let partition = 0);
        Self {
            disk: disk.clone(),
            name: name.clone(),
            path: dir_of(name),
            topic_id,
            crc_seed: CrcSeed::new(topic_id, partition),
        }
    }

    pub(crate) fn segment_path(&self, no: SegmentNo) -> String {
        crate::segment::path(&self.path, no)
    }

    pub(crate) fn snapshot_path(&self, offset: Offset) -> String {
        format!("{}/{offset}{SNAPSHOT_SUFFIX}", self.path)
    }

    pub(crate) fn meta_path(&self) -> String {
        format!("{}/{}", self.path, meta::FILE)
    }

    /// Removes a file. Returns true if it no longer exists.
    pub(crate) fn try_remove(&self, path: &str) -> bool {
        self.remove(path).is_ok()
    }

    /// Removes a file, unless it is missing already.
    pub(crate) fn remove(&self, path: &str) -> Result<(), DiskError> {
        match self.disk.remove(path) {
            Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Opens the file of segment `no`, whichever format it has.
    pub(crate) fn open_segment_file(
        &self,
        no: SegmentNo,
        blocks: &BlockCache,
    ) -> Result<SegmentFile, DiskError> {
        let path = self.segment_path(no);
        SegmentFile::detect(self.disk.open(&path)?, &path, blocks)
    }

    /// Builds the header for a segment of this log.
    pub(crate) fn header(
        &self,
        segment_no: SegmentNo,
        start_offset: Offset,
        created_ms: i64,
    ) -> SegmentHeader {
        SegmentHeader {
            topic_id: self.topic_id,
            partition: self.name.partition,
            segment_no,
            start_offset,
            created_ms,
            generation: 0,
            last_no: segment_no,
        }
    }

    /// Opens one segment file. The inner `Err` means that it has no valid header for this segment.
    pub(crate) fn load_segment(
        self: &Arc<Self>,
        no: SegmentNo,
        len: u64,
        blocks: &BlockCache,
    ) -> Result<Result<Segment, Corrupt>, LogError> {
        let path = self.segment_path(no);
        let file = self.open_segment_file(no, blocks)?;
        let len = file.packed_len().map_or(len, |_| file.len());
        let corrupt = |reason| {
            Ok(Err(Corrupt {
                at: Position(0),
                reason,
            }))
        };
        let header = match read_header(&file, len).map_err(|error| error.in_file(&path)) {
            Ok(Some(header)) => header,
            Ok(None) => return corrupt(CorruptReason::Lengths),
            Err(ScanError::Disk(error)) => return Err(error.into()),
            Err(ScanError::Corrupt(corrupt)) => return Ok(Err(corrupt)),
        };
        if header.topic_id != self.topic_id {
            return Err(self.other_topic(header.topic_id));
        }
        // Do not treat this as header corruption: recovery would truncate another partition's log.
        if header.partition != self.name.partition {
            let (file, found) = (path, header.partition);
            return Err(LogError::OtherPartition { file, found });
        }
        if header.segment_no != no {
            return corrupt(CorruptReason::Facts);
        }
        let (start, created_ms) = (header.start_offset, header.created_ms);
        let mut segment = Segment::new(self, no, start, created_ms, len, file);
        (segment.generation, segment.last_no) = (header.generation, header.last_no);
        // Set later to the start of the next segment, or to the log end.
        segment.end = Offset::MAX;
        Ok(Ok(segment))
    }

    pub(crate) fn other_topic(&self, found: TopicId) -> LogError {
        LogError::OtherTopic {
            dir: self.path.clone(),
            found,
            expected: self.topic_id,
        }
    }

    /// The epochs in the first `len` bytes of segment `no`, which ends at `end`, each with its
    /// first offset there.
    pub(crate) fn epochs_of(
        &self,
        no: SegmentNo,
        len: u64,
        end: Offset,
        blocks: &BlockCache,
    ) -> Vec<EpochEntry> {
        let mut epochs: Vec<EpochEntry> = Vec::new();
        if let Ok(file) = self.open_segment_file(no, blocks) {
            let mut scanner =
                BatchScanner::new(&file, FIRST_BATCH_AT, len, self.crc_seed).until(end);
            while let Ok(Some((_, head))) = scanner.next() {
                let epoch = head.facts.leader_epoch;
                if epochs.last().is_none_or(|last| last.epoch != epoch) {
                    epochs.push(EpochEntry {
                        epoch,
                        start: head.base_offset(),
                    });
                }
            }
        }
        epochs
    }

    /// Reads `partition.meta`. A corrupt or unreadable file is treated as missing and rebuilt, so
    /// that it cannot keep the partition offline permanently.
    pub(crate) fn read_meta(
        self: &Arc<Self>,
        files: &Files,
        blocks: &BlockCache,
        report: &mut RecoveryReport,
    ) -> Result<Option<PartitionMeta>, LogError> {
        if !files.meta {
            return Ok(None);
        }
        let path = self.meta_path();
        let mut read = self.disk.read(&path);
        if read.is_err() {
            // The device may fail all reads temporarily, and this file may hold the only copy of
            // the log start offset. Treat it as lost only if it fails again after another file was
            // read.
            if let Some((no, len)) = files.segments.first() {
                drop(self.load_segment(*no, *len, blocks)?);
            }
            read = self.disk.read(&path);
        }
        let content = match read {
            Err(DiskError {
                kind: DiskErrorKind::Failed(_),
                ..
            }) => Bytes::new(),
            read => read?,
        };
        match PartitionMeta::decode(&content) {
            MetaRead::Good(meta) if meta.topic_id != self.topic_id => {
                Err(self.other_topic(meta.topic_id))
            }
            MetaRead::Good(meta) if meta.partition != self.name.partition => {
                let (file, found) = (path, meta.partition);
                Err(LogError::OtherPartition { file, found })
            }
            MetaRead::Good(meta) => Ok(Some(meta)),
            MetaRead::OtherVersion(_) => Err(DiskError::unknown_format(&path).into()),
            MetaRead::Corrupt => {
                report.meta_rebuilt = true;
                Ok(None)
            }
        }
    }
}

/// The files in a partition directory, grouped by kind and sorted by number.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) segments: Vec<(SegmentNo, u64)>,
    pub(crate) snapshots: Vec<Offset>,
    pub(crate) meta: bool,
    pub(crate) unsynced_acks: bool,
    /// Temporary files of repairs, cleaning passes and packing that a crash interrupted.
    pub(crate) temporaries: Vec<String>,
}

impl Files {
    pub(crate) fn of(entries: &[DirEntry]) -> Self {
        let mut files = Self::default();
        for entry in entries {
            let name = entry.name.as_str();
            if let Some(no) = parse_name(name, ".msg") {
                files.segments.push((SegmentNo(no), entry.len));
            } else if let Some(offset) = parse_name(name, SNAPSHOT_SUFFIX) {
                files.snapshots.push(Offset(offset));
            } else if name == meta::FILE {
                files.meta = true;
            } else if name == unsynced_acks::FILE {
                files.unsynced_acks = true;
            } else if [REPAIR_SUFFIX, cleaner::SUFFIX, packed::SUFFIX]
                .iter()
                .any(|suffix| parse_name(name, suffix).is_some())
            {
                files.temporaries.push(name.to_owned());
            }
        }
        files.segments.sort_unstable();
        files.snapshots.sort_unstable();
        files
    }

    /// The number after that of the newest segment file.
    pub(crate) fn next_segment(&self) -> SegmentNo {
        SegmentNo(self.segments.last().map_or(0, |(no, _)| no.0 + 1))
    }
}
