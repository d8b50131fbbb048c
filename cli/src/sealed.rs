//! Compares the sealed segments of a data folder with the lengths and checksums in the folder's
//! metadata.
//!
//! Needs no running broker. [`Sealed::compare`] changes nothing, [`copy`] replaces single files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_log::{
    Content, ContentCheck, Damage, DamageReason, LogCheckpoint, ReplaceError, Replacement,
    read_checkpoints, stored_start,
};
use highwater_metadata::{MetadataState, read_state};
use highwater_record::SegmentHeader;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, File};
use highwater_types::{Offset, Position, SealedSegment, SegmentNo, TopicId};

use highwater_real_runtime::disk::{OpenError, RealDisk};

/// How much is read at once.
const PIECE_BYTES: usize = 1 << 20;

/// The sealed segments that a data folder should have.
pub struct Sealed {
    disk: RealDisk,
    state: Arc<MetadataState>,
    /// The metadata of another broker: see [`Sealed::with_records_of`].
    other: Option<Arc<MetadataState>>,
    log_starts: LogStarts,
}

/// The log starts of a folder's partitions, as stored beside their segments. If a partition's first
/// segment starts later than its log, the segments before it are lost and were not deleted on
/// purpose.
pub struct LogStarts {
    disk: RealDisk,
    checkpoints: BTreeMap<(TopicId, u32), LogCheckpoint>,
}

/// One sealed segment and the result of its check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compared {
    /// The topic.
    pub topic: TopicId,
    /// The partition's number.
    pub partition: u32,
    /// The partition's folder, such as `orders-0`.
    pub folder: String,
    /// The segment's number. `None`: the records are gone, and nothing says which segment held
    /// them.
    pub no: Option<SegmentNo>,
    /// The offset that it starts at.
    pub start: Offset,
    /// The offset that the next one starts at.
    pub end: Offset,
    /// What the metadata has on record of it. `None`: the leader has not reported it yet, no other
    /// broker has the partition, or this replica has the records in a segment with another number,
    /// start or end. Then only the checksums in the segment itself are checked. The record of a
    /// damaged segment may come from another broker's metadata.
    pub record: Option<SealedSegment>,
    /// `None`: it is good.
    pub damage: Option<Damage>,
}

/// A folder whose segments cannot be compared.
#[derive(Debug, thiserror::Error)]
pub enum SealedError {
    /// It cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk refuses.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Its metadata cannot be read.
    #[error(transparent)]
    Metadata(#[from] highwater_metadata::ReadStateError),
    /// It holds no metadata.
    #[error("{} holds no metadata (quorum/*.journal). Name a broker's data folder.", .0.display())]
    NoMetadata(PathBuf),
}

impl Sealed {
    /// Opens the data folder `folder` for reading; a broker may be running on it.
    ///
    /// # Errors
    /// See [`SealedError`].
    pub fn open(folder: &Path) -> Result<Self, SealedError> {
        Self::over(RealDisk::open_read_only(folder)?, folder)
    }

    /// The segments of the data folder `disk`, which is at `folder`.
    ///
    /// # Errors
    /// See [`SealedError`].
    pub fn over(disk: RealDisk, folder: &Path) -> Result<Self, SealedError> {
        let state = read_state(&disk)?;
        let state = state.ok_or_else(|| SealedError::NoMetadata(folder.to_owned()))?;
        Ok(Self {
            log_starts: LogStarts::read(&disk),
            disk,
            state,
            other: None,
        })
    }

    /// Also uses the records in the metadata of the data folder `other` where this folder's has
    /// none: `other` may be newer. Such a record says how to replace a damaged segment, never that
    /// a segment is damaged.
    #[must_use]
    pub fn with_records_of(mut self, other: &RealDisk) -> Self {
        // A copy of a folder may lack its metadata.
        self.other = read_state(other).ok().flatten();
        self
    }

    /// Whether another broker has the partition of `one`, too.
    #[must_use]
    pub fn is_replicated(&self, one: &Compared) -> bool {
        let topic = self.state.topic_by_id(one.topic);
        let partition = topic.and_then(|topic| topic.partitions.get(one.partition as usize));
        partition.is_some_and(|partition| partition.replicas.len() > 1)
    }

    /// Checks every byte of every sealed segment, by topic, partition and offset.
    ///
    /// # Errors
    /// The disk refuses to list a folder; what it refuses to read is damage.
    pub fn compare(&self) -> Result<Vec<Compared>, DiskError> {
        let mut all = Vec::new();
        for topic in self.state.topics() {
            for number in 0..u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX) {
                let folder = format!("{}-{number}", topic.name);
                match self.compare_log(&folder, (topic.id, number)) {
                    Err(error) if error.kind == DiskErrorKind::NotFound => {}
                    compared => all.extend(compared?),
                }
            }
        }
        Ok(all)
    }

    fn compare_log(&self, folder: &str, of: (TopicId, u32)) -> Result<Vec<Compared>, DiskError> {
        let starts = match self.starts(folder, of.0) {
            // The broker had the partition when it ran last, so its folder is lost.
            Err(error)
                if error.kind == DiskErrorKind::NotFound
                    && self.log_starts.synced(of).is_some() =>
            {
                BTreeMap::new()
            }
            starts => starts?,
        };
        // The log start is read after the file names, because a running broker moves it before it
        // deletes files.
        let log_start = self.log_starts.of(folder, of)?;
        let synced = self.log_starts.synced(of);
        let own = self.state.sealed(of.0, of.1);
        let mut all = Vec::new();
        for (no, start, end, record) in ranges(&starts, &self.known(of), log_start, synced) {
            let expected = record.filter(|record| own.contains(record));
            let damage = self.check(folder, no, (start, end), expected).err();
            // The log starts behind this segment by now: it was deleted on purpose.
            if damage.is_some() && self.log_starts.of(folder, of)? >= Some(end) {
                continue;
            }
            all.push(Compared {
                topic: of.0,
                partition: of.1,
                folder: folder.to_owned(),
                no,
                start,
                end,
                record: if damage.is_some() { record } else { expected },
                damage,
            });
        }
        Ok(all)
    }

    /// The records of a partition's sealed segments, by offset. The other metadata fills in where
    /// this folder's has none.
    fn known(&self, (topic, partition): (TopicId, u32)) -> Vec<SealedSegment> {
        let own = self.state.sealed(topic, partition);
        let other = self.other.as_ref();
        let other = other.map_or(&[][..], |other| other.sealed(topic, partition));
        let is_new = |one: &&SealedSegment| !own.iter().any(|own| own.overlaps(one));
        let mut all: Vec<_> = own.iter().chain(other.iter().filter(is_new)).collect();
        all.sort_unstable_by_key(|one| one.start);
        all.into_iter().copied().collect()
    }

    /// The segment files of a partition, each with its start offset; `None` where the header is
    /// damaged.
    fn starts(
        &self,
        folder: &str,
        topic: TopicId,
    ) -> Result<BTreeMap<SegmentNo, Option<Offset>>, DiskError> {
        let mut starts = BTreeMap::new();
        for entry in self.disk.list(folder)? {
            let digits = entry.name.strip_suffix(".msg");
            let Some(no) = digits.and_then(|digits| digits.parse().ok()) else {
                continue;
            };
            let mut header = [0; SegmentHeader::LEN];
            let found = match self.disk.open(&format!("{folder}/{}", entry.name)) {
                // Deleted by a running broker.
                Err(error) if error.kind == DiskErrorKind::NotFound => continue,
                file => file.and_then(|file| file.read_at(0, &mut header)),
            };
            let header = found
                .ok()
                .and_then(|len| SegmentHeader::decode(&header[..len]).ok());
            let start = header.flatten().filter(|header| header.topic_id == topic);
            starts.insert(SegmentNo(no), start.map(|header| header.start_offset));
        }
        Ok(starts)
    }

    fn check(
        &self,
        folder: &str,
        no: Option<SegmentNo>,
        (start, end): (Offset, Offset),
        record: Option<SealedSegment>,
    ) -> Result<Content, Damage> {
        let damage = |reason| Damage {
            from: start,
            at: Position(0),
            reason,
        };
        let refused = |error: DiskError| match error.kind {
            DiskErrorKind::NotFound => damage(DamageReason::Missing(end)),
            _ => damage(DamageReason::Disk(error)),
        };
        let no = no.ok_or_else(|| damage(DamageReason::Missing(end)))?;
        let file = self
            .disk
            .open(&format!("{folder}/{no}.msg"))
            .map_err(refused)?;
        let mut check = ContentCheck::new(start, end);
        let (mut at, mut piece) = (0, vec![0; PIECE_BYTES]);
        while !check.is_done() {
            let found = file.read_at(at, &mut piece).map_err(refused)?;
            check.add(&piece[..found])?;
            at += found as u64;
            if found < piece.len() {
                break;
            }
        }
        let content = check.finish()?;
        match record {
            Some(record) if (content.bytes, content.crc) != (record.bytes, record.crc) => {
                Err(damage(DamageReason::Differs {
                    expected: record.crc,
                    found: content.crc,
                }))
            }
            _ => Ok(content),
        }
    }
}

impl LogStarts {
    /// Reads the log starts from `disk`: a data folder, or the folder of one partition.
    #[must_use]
    pub fn read(disk: &RealDisk) -> Self {
        // If the checkpoints cannot be read, `partition.meta` is the only source.
        let checkpoints = read_checkpoints(disk).map(|(all, _)| all);
        Self {
            disk: disk.clone(),
            checkpoints: checkpoints.unwrap_or_default(),
        }
    }

    /// The log start that the broker will use when it starts next, for the partition `of` in
    /// `folder`. `None`: no readable file says it.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn of(&self, folder: &str, of: (TopicId, u32)) -> Result<Option<Offset>, DiskError> {
        let checkpoint = self.checkpoints.get(&of).map(|point| point.log_start);
        let slash = if folder.is_empty() { "" } else { "/" };
        match self.disk.read(&format!("{folder}{slash}partition.meta")) {
            // `partition.meta` does not exist yet: the log starts at 0 if there is no checkpoint.
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                Ok(checkpoint.or(Some(Offset::ZERO)))
            }
            content => Ok(stored_start(&content?, of.0).or(checkpoint)),
        }
    }

    /// Up to where the log of a partition was certainly on the platter.
    fn synced(&self, of: (TopicId, u32)) -> Option<Offset> {
        let point = self.checkpoints.get(&of);
        let point = point.filter(|point| point.position > 0);
        point.map(|point| point.synced)
    }
}

/// Number, start, end and record of a sealed segment.
type Range = (Option<SegmentNo>, Offset, Offset, Option<SealedSegment>);

/// Every sealed segment that a partition's folder should have: those that are there, and those lost
/// between and before them. The log starts at `log_start`; if no file is left, it reached up to
/// `synced`.
fn ranges(
    starts: &BTreeMap<SegmentNo, Option<Offset>>,
    known: &[SealedSegment],
    log_start: Option<Offset>,
    synced: Option<Offset>,
) -> Vec<Range> {
    let files = files(starts, known, log_start);
    let (mut all, mut before, mut at) = (Vec::new(), None, log_start);
    for (index, (no, start)) in files.iter().copied().enumerate() {
        all.extend(gone(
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
        all.extend(gone(known, (None, None), (start, synced)));
    }
    all
}

/// The segment files, each with its start offset. If a header is damaged, the offset comes from the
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

/// What is missing in `[from, to)`, between the files `before` and `next`: segments on record, and
/// offsets of which nothing says in which segment they were.
fn gone(
    known: &[SealedSegment],
    (before, next): (Option<SegmentNo>, Option<SegmentNo>),
    (from, to): (Offset, Offset),
) -> Vec<Range> {
    // A number that a file has, or one out of order, would put the copy in another segment's place.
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

/// Copies the segment `of` from the data folder `from` to `to`. Nothing changes unless the copy
/// matches `record`; a crash leaves the old file or the new one.
///
/// # Errors
/// [`ReplaceError`]: the old file is there still.
pub async fn copy(
    from: &RealDisk,
    to: &RealDisk,
    of: &Compared,
    record: SealedSegment,
) -> Result<(), ReplaceError> {
    let file = from.open(&format!("{}/{}.msg", of.folder, record.no))?;
    match to.create_dir(&of.folder) {
        Err(error) if error.kind != DiskErrorKind::Exists => return Err(error.into()),
        _ => to.sync_dir("").await?,
    }
    let mut new = Replacement::new(to, &of.folder, (of.topic, of.partition), record)?;
    let mut piece = vec![0; PIECE_BYTES];
    while !new.is_whole() {
        let found = file.read_at(new.at(), &mut piece)?;
        if found == 0 {
            break;
        }
        new.add(&piece[..found])?;
    }
    new.finish().await?.publish()?;
    to.sync_dir(&of.folder).await?;
    Ok(())
}
