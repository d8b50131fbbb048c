//! Read-only, record-by-record comparison of two replicas of a partition.
//!
//! Where either log is compacted, the records that both have are compared without their batch
//! headers, and a record that one lacks must be superseded, a tombstone, or transactional.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_record::{BatchKind, CrcSeed, Flags, FrameView, StoredBatch};
use highwater_runtime::{Disk, DiskError, FileBackend};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::{path_in, stored_crc_seed};
use crate::log::Files;
use crate::meta::{self, MetaRead, PartitionMeta};
use crate::packed::SegmentFile;
use crate::scan::{BatchScanner, ScanError};
use crate::segment::{FIRST_BATCH_AT, name, read_header};

/// One of the two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The first log.
    Left,
    /// The second log.
    Right,
}

/// The result of comparing two logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The larger log start offset. Records below it were not compared.
    pub start: Offset,
    /// The smaller log end offset. Records from this offset on were not compared.
    pub end: Offset,
    /// The first record that differs; `None` if all compared records are equal.
    pub difference: Option<Difference>,
    /// Offsets in `(start, end]` at which a segment starts in only one of the logs, except
    /// where they are compacted.
    pub boundaries: Vec<(Offset, Side)>,
}

/// A record that differs between two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The record's offset.
    pub offset: Offset,
    /// The kind of difference.
    pub kind: DifferenceKind,
}

/// How two logs differ at one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The records have different leader epochs.
    Epoch {
        /// The epoch in the first log.
        left: LeaderEpoch,
        /// The epoch in the second log.
        right: LeaderEpoch,
    },
    /// The records have the same epoch but different bytes.
    Bytes,
    /// The record is missing or unreadable in this log.
    Missing(Side),
}

/// Compares the logs in the same partition directory on the disks `left` and `right`, from the
/// larger log start offset to the smaller log end offset.
///
/// # Errors
/// An I/O error on either disk.
pub fn diff(left: &Disk, right: &Disk, dir: &str) -> Result<Comparison, DiskError> {
    let (left, right) = (Replica::open(left, dir)?, Replica::open(right, dir)?);
    let start = left.start.max(right.start);
    let end = left.end.min(right.end);
    let compacted = [left.compacted_end, right.compacted_end];
    let compacted_end = compacted[0].max(compacted[1]);
    let original = start.max(compacted_end);
    let borders = boundaries(
        &left.boundaries(original, end),
        &right.boundaries(original, end),
    );
    let left = left.records(start, end, compacted_end);
    let difference = first_difference(left, right.records(start, end, compacted_end), compacted)?;
    Ok(Comparison {
        start,
        end,
        difference,
        boundaries: borders,
    })
}

/// `compacted` has the offset up to which each log may lack records.
fn first_difference(
    mut left: Records,
    mut right: Records,
    compacted: [Offset; 2],
) -> Result<Option<Difference>, DiskError> {
    // By key, the records that one log lacks and that are not superseded so far.
    let mut unexplained: BTreeMap<Vec<u8>, Difference> = BTreeMap::new();
    let (mut next_left, mut next_right) = (left.next()?, right.next()?);
    loop {
        let offsets = [&next_left, &next_right].into_iter().flatten();
        let Some(offset) = offsets.map(|record| record.offset).min() else {
            return Ok(unexplained.into_values().min_by_key(|it| it.offset));
        };
        let is_next = |record: &mut Record| record.offset == offset;
        let (record, kind) = match (next_left.take_if(is_next), next_right.take_if(is_next)) {
            (Some(left), Some(right)) if left.epoch != right.epoch => {
                let kind = DifferenceKind::Epoch {
                    left: left.epoch,
                    right: right.epoch,
                };
                (left, Some(kind))
            }
            (Some(left), Some(right)) => {
                let is_same = left.bytes == right.bytes
                    || (offset < compacted[0].max(compacted[1]) && left.has_content_of(&right));
                (left, (!is_same).then_some(DifferenceKind::Bytes))
            }
            (Some(left), None) => (left, Some(DifferenceKind::Missing(Side::Right))),
            (None, Some(right)) => (right, Some(DifferenceKind::Missing(Side::Left))),
            (None, None) => unreachable!("one of them has the smallest offset"),
        };
        let frame = record.frame();
        frame.key.and_then(|key| unexplained.remove(key));
        match kind {
            Some(kind @ DifferenceKind::Missing(side)) if offset < compacted[side as usize] => {
                // The record that supersedes this one may lie beyond the compared range.
                let is_checked = compacted[side as usize] <= left.end
                    && frame.value.is_some()
                    && !frame.flags.has(Flags::TRANSACTIONAL);
                if let Some(key) = frame.key.filter(|_| is_checked) {
                    unexplained.insert(key.to_vec(), Difference { offset, kind });
                }
            }
            Some(kind) => return Ok(Some(Difference { offset, kind })),
            None => {}
        }
        if next_left.is_none() {
            next_left = left.next()?;
        }
        if next_right.is_none() {
            next_right = right.next()?;
        }
    }
}

fn boundaries(left: &BTreeSet<Offset>, right: &BTreeSet<Offset>) -> Vec<(Offset, Side)> {
    let only_left = left.difference(right).map(|at| (*at, Side::Left));
    let only_right = right.difference(left).map(|at| (*at, Side::Right));
    let mut all: Vec<_> = only_left.chain(only_right).collect();
    all.sort_unstable();
    all
}

/// The live segments of one log.
struct Replica {
    seed: CrcSeed,
    start: Offset,
    end: Offset,
    /// The log may lack records below this offset.
    compacted_end: Offset,
    segments: Vec<Part>,
}

/// One segment, with the offsets `[start, end)`.
struct Part {
    file: SegmentFile,
    start: Offset,
    end: Offset,
}

impl Replica {
    fn open(disk: &Disk, dir: &str) -> Result<Self, DiskError> {
        let files = Files::of(&disk.list(dir)?);
        let seed = stored_crc_seed(disk, dir)?;
        let mut segments: Vec<Part> = Vec::new();
        let mut merged_to = None;
        for (no, _) in &files.segments {
            if Some(*no) <= merged_to {
                continue;
            }
            let file = SegmentFile::open(disk, &path_in(dir, &name(*no)))?;
            let start = match read_header(&file, file.len()) {
                Ok(Some(header)) => {
                    merged_to = Some(header.last_no);
                    header.start_offset
                }
                Err(ScanError::Disk(error)) => return Err(error),
                // A segment without a readable header counts as missing.
                Ok(None) | Err(ScanError::Corrupt(_)) => continue,
            };
            // A segment with a higher number was written later and supersedes those it overlaps.
            while segments.last().is_some_and(|last| last.start >= start) {
                segments.pop();
            }
            if let Some(last) = segments.last_mut() {
                last.end = start;
            }
            let end = Offset::MAX;
            segments.push(Part { file, start, end });
        }
        let mut start = segments.first().map_or(Offset::ZERO, |first| first.start);
        let mut compacted_end = Offset::ZERO;
        if files.meta
            && let MetaRead::Good(meta) =
                PartitionMeta::decode(&disk.read(&path_in(dir, meta::FILE))?)
        {
            start = start.max(meta.log_start);
            compacted_end = meta.compaction.end();
        }
        let end = match segments.last() {
            Some(last) => end_of(last, seed)?.max(start),
            None => start,
        };
        Ok(Self {
            seed,
            start,
            end,
            compacted_end,
            segments,
        })
    }

    fn boundaries(&self, start: Offset, end: Offset) -> BTreeSet<Offset> {
        let starts = self.segments.iter().map(|segment| segment.start);
        starts.filter(|at| *at > start && *at <= end).collect()
    }

    fn records(self, start: Offset, end: Offset, compacted_end: Offset) -> Records {
        let segments = self.segments.into_iter();
        let segments = segments.filter(|segment| segment.end > start && segment.start < end);
        Records {
            seed: self.seed,
            start,
            end,
            compacted_end,
            segments: segments.collect::<Vec<_>>().into_iter(),
            scanner: None,
            frames: Vec::new().into_iter(),
        }
    }
}

/// The end offset of the last complete batch in `segment`.
fn end_of(segment: &Part, seed: CrcSeed) -> Result<Offset, DiskError> {
    let mut hops = BatchScanner::new(&segment.file, FIRST_BATCH_AT, segment.file.len(), seed);
    let mut end = segment.start;
    loop {
        match hops.next() {
            Ok(Some((_, head))) => end = head.end_offset(),
            Ok(None) | Err(ScanError::Corrupt(_)) => return Ok(end),
            Err(ScanError::Disk(error)) => return Err(error),
        }
    }
}

/// One record in its on-disk form.
struct Record {
    offset: Offset,
    epoch: LeaderEpoch,
    bytes: Bytes,
}

impl Record {
    fn frame(&self) -> FrameView<'_> {
        let frame = FrameView::decode(&self.bytes, Position(0)).ok().flatten();
        frame.expect("the frame was verified")
    }

    /// Whether the records are equal apart from what compaction changes.
    fn has_content_of(&self, other: &Self) -> bool {
        let (own, other) = (self.frame(), other.frame());
        (own.timestamp, own.key, own.value) == (other.timestamp, other.key, other.value)
            && (own.headers, own.mqtt()) == (other.headers, other.mqtt())
    }
}

/// Iterates in order over the records in `[start, end)`, skipping corrupt ones.
struct Records {
    seed: CrcSeed,
    start: Offset,
    end: Offset,
    /// Placeholders below this offset are skipped.
    compacted_end: Offset,
    segments: std::vec::IntoIter<Part>,
    scanner: Option<BatchScanner>,
    frames: std::vec::IntoIter<Record>,
}

impl Records {
    fn next(&mut self) -> Result<Option<Record>, DiskError> {
        loop {
            if let Some(record) = self.frames.next() {
                return Ok(Some(record));
            }
            let Some(hops) = &mut self.scanner else {
                let Some(Part { file, end, .. }) = self.segments.next() else {
                    return Ok(None);
                };
                self.scanner = Some(
                    BatchScanner::new(&file, FIRST_BATCH_AT, file.len(), self.seed).until(end),
                );
                continue;
            };
            match hops.next() {
                Ok(Some((_, head))) if head.end_offset() <= self.start => {}
                Ok(Some((_, head)))
                    if head.facts.kind == BatchKind::Placeholder
                        && head.base_offset() < self.compacted_end => {}
                Ok(Some((at, head))) => {
                    let bytes = hops.file().view(at, head.len())?;
                    let epoch = head.facts.leader_epoch;
                    self.frames = self.frames_of(&bytes, epoch).into_iter();
                }
                Err(ScanError::Disk(error)) => return Err(error),
                Ok(None) | Err(ScanError::Corrupt(_)) => self.scanner = None,
            }
        }
    }

    fn frames_of(&self, bytes: &Bytes, epoch: LeaderEpoch) -> Vec<Record> {
        let mut records = Vec::new();
        let batch = StoredBatch::parse(bytes, Position(0), self.seed)
            .ok()
            .flatten();
        let mut at = 0;
        for frame in batch.iter().flat_map(StoredBatch::verified_frames) {
            let Ok(FrameView {
                offset, frame_len, ..
            }) = frame
            else {
                break;
            };
            if (self.start..self.end).contains(&offset) {
                let bytes = bytes.slice(at..at + frame_len);
                records.push(Record {
                    offset,
                    epoch,
                    bytes,
                });
            }
            at += frame_len;
        }
        records
    }
}
