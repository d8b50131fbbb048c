//! Compares the sealed segments of a data directory with the lengths and checksums in the
//! directory's metadata.
//!
//! Needs no running broker. [`Sealed::compare`] is read-only; [`copy`] replaces individual files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_log::{
    Corruption, CorruptionKind, HeaderError, LogCheckpoint, OfflineLog, ReplaceError, Replacement,
    SegmentDigest, SegmentFile, SegmentVerifier, read_checkpoints, stored_is_compacted,
    stored_start,
};
use highwater_metadata::{MetadataState, read_state};
use highwater_real_runtime::disk::{OpenError, RealDisk};
use highwater_record::CrcSeed;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Offset, Position, SealedSegment, SegmentNo, TopicId, TopicIdPartition};

/// The read buffer size.
const PIECE_BYTES: usize = 1 << 20;

/// The sealed segments that a data directory should have.
pub struct Sealed {
    disk: Disk,
    state: Arc<MetadataState>,
    /// The metadata of another broker: see [`Sealed::with_records_of`].
    other: Option<Arc<MetadataState>>,
    log_starts: LogStarts,
}

/// The log start offsets of a directory's partitions, as stored next to their segments. If a
/// partition's first segment starts after its log start offset, the earlier segments were lost
/// rather than deleted.
pub struct LogStarts {
    disk: Disk,
    checkpoints: BTreeMap<TopicIdPartition, LogCheckpoint>,
}

/// One sealed segment and the result of its check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compared {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: u32,
    /// The partition's directory, such as `orders-0`.
    pub directory: String,
    /// The segment number. `None` if the records are missing and their segment is unknown.
    pub no: Option<SegmentNo>,
    /// The segment's start offset.
    pub start: Offset,
    /// The next segment's start offset.
    pub end: Offset,
    /// The segment's metadata record. `None` if the leader has not reported the segment yet, the
    /// partition has no other replica or is compacted, or this replica's segment has a different number, start or
    /// end; then only the segment's own checksums are verified. For a corrupt segment, the record
    /// may come from another broker's metadata.
    pub record: Option<SealedSegment>,
    /// `None` if the segment is intact.
    pub corruption: Option<Corruption>,
}

/// A directory whose segments cannot be compared.
#[derive(Debug, thiserror::Error)]
pub enum SealedError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The metadata cannot be read.
    #[error(transparent)]
    Metadata(#[from] highwater_metadata::ReadStateError),
    /// The directory contains no metadata.
    #[error("{} contains no metadata (quorum/*.raft). Specify a broker's data directory.", .0.display())]
    NoMetadata(PathBuf),
}

impl Sealed {
    /// Opens the data directory `dir` for reading; a broker may be running on it.
    ///
    /// # Errors
    /// See [`SealedError`].
    pub fn open(dir: &Path) -> Result<Self, SealedError> {
        Self::over(RealDisk::open_read_only(dir).map(Disk::new)?, dir)
    }

    /// Reads the metadata of the already opened data directory `disk`, whose path is `dir`.
    ///
    /// # Errors
    /// See [`SealedError`].
    pub fn over(disk: Disk, dir: &Path) -> Result<Self, SealedError> {
        let state = read_state(&disk)?;
        let state = state.ok_or_else(|| SealedError::NoMetadata(dir.to_owned()))?;
        Ok(Self {
            log_starts: LogStarts::read(&disk),
            disk,
            state,
            other: None,
        })
    }

    /// Falls back to the segment records in the metadata of the data directory `other`, which may
    /// be newer. Such a record is used only to replace a corrupt segment, never to declare one
    /// corrupt.
    #[must_use]
    pub fn with_records_of(mut self, other: &Disk) -> Self {
        // A copy of a directory may lack its metadata.
        self.other = read_state(other).ok().flatten();
        self
    }

    /// Whether the partition of `one` has another replica.
    #[must_use]
    pub fn is_replicated(&self, one: &Compared) -> bool {
        let topic = self.state.topic_by_id(one.topic);
        let partition = topic.and_then(|topic| topic.partitions.get(one.partition as usize));
        partition.is_some_and(|partition| partition.replicas.len() > 1)
    }

    /// Checks every byte of every sealed segment, by topic, partition and offset.
    ///
    /// # Errors
    /// If a directory cannot be listed, or another release wrote a file. A file that cannot be read
    /// is reported as corruption.
    pub fn compare(&self) -> Result<Vec<Compared>, DiskError> {
        let mut all = Vec::new();
        for topic in self.state.topics() {
            for number in 0..u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX) {
                let dir = format!("{}-{number}", topic.name);
                match self.compare_log(&dir, TopicIdPartition::new(topic.id, number)) {
                    Err(error) if error.kind == DiskErrorKind::NotFound => {}
                    compared => all.extend(compared?),
                }
            }
        }
        Ok(all)
    }

    fn compare_log(&self, dir: &str, of: TopicIdPartition) -> Result<Vec<Compared>, DiskError> {
        let starts = match self.starts(dir, of) {
            // The broker hosted the partition in its last run, so the directory was lost.
            Err(error)
                if error.kind == DiskErrorKind::NotFound
                    && self.log_starts.synced(of).is_some() =>
            {
                BTreeMap::new()
            }
            starts => starts?,
        };
        // Read the log start offset after listing the files, because a running broker advances it
        // before deleting files.
        let log_start = self.log_starts.of(dir, of)?;
        let synced = self.log_starts.synced(of);
        let own = self.state.sealed(of.topic, of.partition);
        let seed = CrcSeed::new(of.topic, of.partition);
        let mut all = Vec::new();
        // The metadata may still have records from before the log was compacted.
        let meta = self.disk.read(&format!("{dir}/partition.meta"));
        let is_compacted = meta.is_ok_and(|content| stored_is_compacted(&content));
        let known = if is_compacted {
            Vec::new()
        } else {
            self.known(of)
        };
        for (no, start, end, record) in ranges(&starts, &known, log_start, synced) {
            let expected = record.filter(|record| own.contains(record));
            let damage = self.check(dir, no, (start, end), expected, seed).err();
            if let Some(no) = no
                && damage.as_ref().is_some_and(Corruption::is_unknown_format)
            {
                return Err(DiskError::unknown_format(&format!("{dir}/{no}.msg")));
            }
            // The log start offset has moved past this segment, so it was deleted on purpose.
            if damage.is_some() && self.log_starts.of(dir, of)? >= Some(end) {
                continue;
            }
            // A running broker has compacted the log meanwhile.
            if damage.is_some() && is_compacted && self.starts(dir, of)? != starts {
                return self.compare_log(dir, of);
            }
            all.push(Compared {
                topic: of.topic,
                partition: of.partition,
                directory: dir.to_owned(),
                no,
                start,
                end,
                record: if damage.is_some() { record } else { expected },
                corruption: damage,
            });
        }
        Ok(all)
    }

    /// The metadata records of a partition's sealed segments, sorted by offset. Gaps are filled
    /// from the other broker's metadata.
    fn known(&self, TopicIdPartition { topic, partition }: TopicIdPartition) -> Vec<SealedSegment> {
        let own = self.state.sealed(topic, partition);
        let other = self.other.as_ref();
        let other = other.map_or(&[][..], |other| other.sealed(topic, partition));
        let is_new = |one: &&SealedSegment| !own.iter().any(|own| own.overlaps(one));
        let mut all: Vec<_> = own.iter().chain(other.iter().filter(is_new)).collect();
        all.sort_unstable_by_key(|one| one.start);
        all.into_iter().copied().collect()
    }

    /// The segment files of a partition, each with its start offset; `None` where the header is
    /// corrupt.
    fn starts(
        &self,
        dir: &str,
        of: TopicIdPartition,
    ) -> Result<BTreeMap<SegmentNo, Option<Offset>>, DiskError> {
        let log =
            OfflineLog::open_with_seed(&self.disk, dir, CrcSeed::new(of.topic, of.partition))?;
        let mut starts = BTreeMap::new();
        for segment in log.segments() {
            let header = match segment.header_result() {
                // Deleted by a running broker.
                Err(HeaderError::Disk(error)) if error.kind == DiskErrorKind::NotFound => continue,
                header => header.ok().flatten().filter(|it| it.topic_id == of.topic),
            };
            starts.insert(segment.no(), header.map(|header| header.start_offset));
        }
        Ok(starts)
    }

    fn check(
        &self,
        dir: &str,
        no: Option<SegmentNo>,
        (start, end): (Offset, Offset),
        record: Option<SealedSegment>,
        seed: CrcSeed,
    ) -> Result<SegmentDigest, Corruption> {
        let corruption = |reason| Corruption {
            from: start,
            at: Position(0),
            reason,
        };
        let rejected = |error: DiskError| match error.kind {
            DiskErrorKind::NotFound => corruption(CorruptionKind::Missing(end)),
            _ => corruption(CorruptionKind::Disk(error)),
        };
        let no = no.ok_or_else(|| corruption(CorruptionKind::Missing(end)))?;
        let file = SegmentFile::open(&self.disk, &format!("{dir}/{no}.msg")).map_err(rejected)?;
        file.verify_layout(start)?;
        let mut check = SegmentVerifier::new(start, end, seed);
        let (mut at, mut piece) = (0, vec![0; PIECE_BYTES]);
        while !check.is_done() {
            let found = file.read_at(at, &mut piece).map_err(rejected)?;
            check.add(&piece[..found]).map_err(|it| it.in_file(&file))?;
            at += found as u64;
            if found < piece.len() {
                break;
            }
        }
        let content = check.finish()?;
        match record {
            Some(record) if (content.bytes, content.crc) != (record.bytes, record.crc) => {
                Err(corruption(CorruptionKind::ChecksumMismatch {
                    expected: record.crc,
                    found: content.crc,
                }))
            }
            _ => Ok(content),
        }
    }
}

impl LogStarts {
    /// Reads the log start offsets from `disk`, a data directory or a partition directory.
    #[must_use]
    pub fn read(disk: &Disk) -> Self {
        // If the checkpoints cannot be read, `partition.meta` is the only source.
        let checkpoints = read_checkpoints(disk).map(|stored| stored.by_partition);
        Self {
            disk: disk.clone(),
            checkpoints: checkpoints.unwrap_or_default(),
        }
    }

    /// The directory that the offsets are read from.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The log start offset that the broker will use at its next startup, for the partition `of` in
    /// `dir`. `None` if no readable file records it.
    ///
    /// # Errors
    /// If a disk read fails.
    pub fn of(&self, dir: &str, of: TopicIdPartition) -> Result<Option<Offset>, DiskError> {
        let checkpoint = self.checkpoints.get(&of).map(|point| point.log_start);
        let slash = if dir.is_empty() { "" } else { "/" };
        match self.disk.read(&format!("{dir}{slash}partition.meta")) {
            // `partition.meta` does not exist yet: the log starts at 0 if there is no checkpoint.
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                Ok(checkpoint.or(Some(Offset::ZERO)))
            }
            content => Ok(stored_start(&content?, of.topic).or(checkpoint)),
        }
    }

    /// The offset up to which a partition's log is known to be durable.
    fn synced(&self, of: TopicIdPartition) -> Option<Offset> {
        let point = self.checkpoints.get(&of);
        let point = point.filter(|point| point.position > 0);
        point.map(|point| point.synced)
    }
}

/// Number, start, end and record of a sealed segment.
type Range = (Option<SegmentNo>, Offset, Offset, Option<SealedSegment>);

/// Lists every sealed segment that a partition directory should contain: the existing ones, and
/// those lost before or between them. The log starts at `log_start`; if no file is left, it
/// extended to `synced`.
fn ranges(
    starts: &BTreeMap<SegmentNo, Option<Offset>>,
    known: &[SealedSegment],
    log_start: Option<Offset>,
    synced: Option<Offset>,
) -> Vec<Range> {
    let files = files(starts, known, log_start);
    let (mut all, mut before, mut at) = (Vec::new(), None, log_start);
    for (index, (no, start)) in files.iter().copied().enumerate() {
        all.extend(missing_ranges(
            known,
            (before, Some(no)),
            (at.unwrap_or(start), start),
        ));
        let Some((_, next)) = files.get(index + 1).copied() else {
            return all;
        };
        let is_same = |one: &&SealedSegment| (one.start, one.no) == (start, no) && one.end <= next;
        let record = known.iter().find(is_same).copied();
        let end = record.map_or(next, |record| record.end);
        if start < end {
            all.push((Some(no), start, end, record));
        }
        (before, at) = (Some(no), log_start.max(Some(end)));
    }
    if let (Some(start), Some(synced)) = (log_start, synced) {
        all.extend(missing_ranges(known, (None, None), (start, synced)));
    }
    all
}

/// The segment files, each with its start offset. If a header is corrupt, the offset comes from the
/// segment's record, the end of the previous segment's record, or the log start.
fn files(
    starts: &BTreeMap<SegmentNo, Option<Offset>>,
    known: &[SealedSegment],
    log_start: Option<Offset>,
) -> Vec<(SegmentNo, Offset)> {
    let (mut all, mut end) = (Vec::new(), log_start);
    for (no, start) in starts {
        let record = known.iter().find(|one| one.no == *no);
        let start = start.or(record.map(|one| one.start)).or(end);
        all.extend(start.map(|start| (*no, start)));
        end = record.map(|one| one.end);
    }
    all
}

/// The ranges missing in `[from, to)`, between the files `before` and `next`: segments recorded in
/// the metadata, and offset ranges whose segment is unknown.
fn missing_ranges(
    known: &[SealedSegment],
    (before, next): (Option<SegmentNo>, Option<SegmentNo>),
    (from, to): (Offset, Offset),
) -> Vec<Range> {
    // A segment number that is in use or out of order would make the copy replace another segment.
    let is_free = |no| Some(no) > before && next.is_none_or(|next| no < next);
    let fits = |one: &&SealedSegment| is_free(one.no) && from < one.end && one.end <= to;
    let (mut all, mut at) = (Vec::new(), from);
    for one in known.iter().filter(fits) {
        if at < one.start {
            all.push((None, at, one.start, None));
        }
        all.push((Some(one.no), one.start, one.end, Some(*one)));
        at = one.end;
    }
    if at < to {
        all.push((None, at, to, None));
    }
    all
}

/// Copies the segment `of` from the data directory `from` to `to`. Nothing changes unless the copy
/// matches `record`; a crash leaves the old file or the new one.
///
/// # Errors
/// [`ReplaceError`]; the old file is still in place.
pub async fn copy(
    from: &Disk,
    to: &Disk,
    of: &Compared,
    record: SealedSegment,
) -> Result<(), ReplaceError> {
    let path = format!("{}/{}.msg", of.directory, record.no);
    let file = SegmentFile::open(from, &path)?;
    match to.create_dir(&of.directory) {
        Err(error) if error.kind != DiskErrorKind::Exists => return Err(error.into()),
        _ => to.sync_dir("").await?,
    }
    let mut new = Replacement::new(
        to,
        &of.directory,
        TopicIdPartition::new(of.topic, of.partition),
        record,
        CrcSeed::new(of.topic, of.partition),
    )?;
    let mut piece = vec![0; PIECE_BYTES];
    while !new.is_complete() {
        let found = file.read_at(new.at(), &mut piece)?;
        if found == 0 {
            break;
        }
        new.add(&piece[..found])?;
    }
    let verified = new.finish().await?;
    if file.packed_len().is_some() && file.layout_corruption()?.is_none() {
        // Otherwise a repaired log would take the space of its uncompressed records.
        drop(verified);
        return Ok(to.publish(&path, from.read(&path)?).await?);
    }
    verified.publish()?;
    to.sync_dir(&of.directory).await?;
    Ok(())
}
