//! Read-only, record-by-record comparison of two replicas of a partition.
//!
//! Where either log is compacted, the records that both have are compared without their batch
//! headers, and a record that one lacks must be superseded, a tombstone, or transactional.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use highwater_record::{BatchKind, Flags, FrameView, StoredBatch};
use highwater_runtime::{Disk, DiskError};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::{HeaderError, OfflineLog, OfflineSegment, Part, SegmentReader};
use crate::meta::MetaRead;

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
    let boundaries = unmatched_boundaries(
        &left.boundaries(original, end),
        &right.boundaries(original, end),
    );
    let left = left.records(start, end, compacted_end);
    let difference = first_difference(left, right.records(start, end, compacted_end), compacted)?;
    Ok(Comparison {
        start,
        end,
        difference,
        boundaries,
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
            return Ok(unexplained
                .into_values()
                .min_by_key(|difference| difference.offset));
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

fn unmatched_boundaries(left: &BTreeSet<Offset>, right: &BTreeSet<Offset>) -> Vec<(Offset, Side)> {
    let only_left = left.difference(right).map(|at| (*at, Side::Left));
    let only_right = right.difference(left).map(|at| (*at, Side::Right));
    let mut all: Vec<_> = only_left.chain(only_right).collect();
    all.sort_unstable();
    all
}

/// One of the two logs, with its offset range.
struct Replica {
    log: OfflineLog,
    start: Offset,
    end: Offset,
    /// The log may lack records below this offset.
    compacted_end: Offset,
}

impl Replica {
    fn open(disk: &Disk, dir: &str) -> Result<Self, DiskError> {
        let log = OfflineLog::open(disk, dir)?;
        // A segment with a corrupt header counts as missing, but an I/O error proves nothing.
        for segment in log.segments() {
            if let Err(HeaderError::Disk(error)) = segment.header_result() {
                return Err(error);
            }
        }
        let first = log.live_segments().find_map(OfflineSegment::start);
        let (mut start, mut compacted_end) = (first.unwrap_or(Offset::ZERO), Offset::ZERO);
        if let Some(MetaRead::Good(meta)) = log.meta()? {
            start = start.max(meta.log_start);
            compacted_end = meta.compaction.end();
        }
        let mut end = start;
        if let Some(last) = log.live_segments().next_back() {
            let mut batches = Batches::of(last)?;
            while batches.next()?.is_some() {}
            end = end.max(batches.from).max(last.start().unwrap_or(end));
        }
        Ok(Self {
            log,
            start,
            end,
            compacted_end,
        })
    }

    fn boundaries(&self, start: Offset, end: Offset) -> BTreeSet<Offset> {
        let starts = self.log.live_segments().filter_map(OfflineSegment::start);
        starts.filter(|at| *at > start && *at <= end).collect()
    }

    fn records(self, start: Offset, end: Offset, compacted_end: Offset) -> Records {
        let segments = self.log.live_segments();
        let segments =
            segments.filter(|segment| segment.end() > start && segment.start() < Some(end));
        Records {
            start,
            end,
            compacted_end,
            segments: segments.cloned().collect::<Vec<_>>().into_iter(),
            batches: None,
            frames: Vec::new().into_iter(),
        }
    }
}

/// The batches of one segment, up to the first that is unreadable, out of order or truncated.
struct Batches {
    reader: SegmentReader,
    /// The end offset of the previous batch.
    from: Offset,
    end: Offset,
}

impl Batches {
    fn of(segment: &OfflineSegment) -> Result<Self, DiskError> {
        Ok(Self {
            reader: segment.batches()?,
            from: Offset::ZERO,
            end: segment.end(),
        })
    }

    fn next(&mut self) -> Result<Option<StoredBatch<'_>>, DiskError> {
        match self.reader.next_part()? {
            Some(Part::Batch(batch))
                if (self.from..self.end).contains(&batch.head.base_offset()) =>
            {
                self.from = batch.head.end_offset();
                Ok(Some(batch))
            }
            _ => Ok(None),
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
    start: Offset,
    end: Offset,
    /// Placeholders below this offset are skipped.
    compacted_end: Offset,
    segments: std::vec::IntoIter<OfflineSegment>,
    batches: Option<Batches>,
    frames: std::vec::IntoIter<Record>,
}

impl Records {
    fn next(&mut self) -> Result<Option<Record>, DiskError> {
        loop {
            if let Some(record) = self.frames.next() {
                return Ok(Some(record));
            }
            let Some(batches) = &mut self.batches else {
                let Some(segment) = self.segments.next() else {
                    return Ok(None);
                };
                self.batches = Some(Batches::of(&segment)?);
                continue;
            };
            match batches.next()? {
                Some(batch) if batch.head.end_offset() <= self.start => {}
                Some(batch)
                    if batch.head.facts.kind == BatchKind::Placeholder
                        && batch.head.base_offset() < self.compacted_end => {}
                Some(batch) => self.frames = records_of(&batch, self.start..self.end).into_iter(),
                None => self.batches = None,
            }
        }
    }
}

/// The records of `batch` within `offsets`, up to its first corrupt frame.
fn records_of(batch: &StoredBatch<'_>, offsets: Range<Offset>) -> Vec<Record> {
    let (mut rest, mut records) = (Bytes::copy_from_slice(batch.bytes), Vec::new());
    let epoch = batch.head.facts.leader_epoch;
    for frame in batch.verified_frames().map_while(Result::ok) {
        let (offset, bytes) = (frame.offset, rest.split_to(frame.frame_len));
        if offsets.contains(&offset) {
            records.push(Record {
                offset,
                epoch,
                bytes,
            });
        }
    }
    records
}
