//! The index files of one partition, and the decisions which range to index and which files to merge.

use std::ops::Range;
use std::time::Duration;

use highwater_log::SegmentInfo;
use highwater_types::{Offset, SegmentNo};

use super::format::FileName;

/// A log gets its first file at this many intervals, so a slow publisher causes no index writes.
const FIRST_FILE_INTERVALS: u64 = 4;

/// A short tail is indexed once readers have scanned this many intervals for lack of an index.
const SCANNED_INTERVALS: u64 = 16;

/// A tail that is shorter than an interval divided by this is never indexed.
const TAIL_DIVISOR: u64 = 32;

/// The bounds on the inputs of a merge. Its output is built in memory.
const MERGE_FILES_MIN: usize = 4;
const MERGE_FILES_MAX: usize = 16;
const MERGE_BYTES_MAX: u64 = 16 << 20;

/// The files of one partition. Readers scan the gaps between them, and the tail after the last.
///
/// Invariants: the files belong to one partition, are ordered by offset, and do not overlap. Each
/// covers at least one offset.
#[derive(Debug, Default)]
pub(super) struct FileSet {
    files: Vec<IndexFile>,
    /// The bytes that readers have scanned since the tail was last indexed.
    pub(super) scanned_len: u64,
    /// Where the active segment ended when the current tail was first seen.
    tail_position: Option<SegmentPosition>,
    /// The ranges of the log that could not be read.
    unreadable: Vec<UnreadableRange>,
}

#[derive(Debug)]
struct IndexFile {
    name: FileName,
    len: u64,
}

#[derive(Debug)]
struct SegmentPosition {
    segment: SegmentNo,
    len: u64,
}

#[derive(Debug)]
struct UnreadableRange {
    offsets: Range<Offset>,
    retry_at: Duration,
}

impl FileSet {
    /// Adds a file, and returns the other files that overlap it, which the caller deletes.
    pub(super) fn insert(&mut self, name: FileName, len: u64) -> Vec<FileName> {
        if self
            .files
            .last()
            .is_none_or(|file| file.name.end < name.end)
        {
            (self.scanned_len, self.tail_position) = (0, None);
        }
        let mut replaced = self.remove_if(|other| other.start < name.end && name.start < other.end);
        replaced.retain(|other| *other != name);
        let at = self
            .files
            .partition_point(|file| file.name.start < name.start);
        self.files.insert(at, IndexFile { name, len });
        self.check();
        replaced
    }

    pub(super) fn remove_if(&mut self, is_removed: impl Fn(&FileName) -> bool) -> Vec<FileName> {
        self.files
            .extract_if(.., |file| is_removed(&file.name))
            .map(|file| file.name)
            .collect()
    }

    /// The files that end after `offset`.
    pub(super) fn after(&self, offset: Offset) -> impl Iterator<Item = FileName> {
        let at = self.files.partition_point(|file| file.name.end <= offset);
        self.files[at..].iter().map(|file| file.name)
    }

    pub(super) fn stored_len(&self) -> u64 {
        self.files.iter().map(|file| file.len).sum()
    }

    /// Excludes `offsets` from [`FileSet::first_gap`] until `retry_at`.
    pub(super) fn mark_unreadable(&mut self, offsets: Range<Offset>, retry_at: Duration) {
        self.unreadable.push(UnreadableRange { offsets, retry_at });
    }

    /// Forgets the unreadable ranges whose retry is due.
    pub(super) fn expire_unreadable(&mut self, now: Duration) {
        self.unreadable.retain(|range| now < range.retry_at);
    }

    /// The first range that has no file and is readable, from `from` on. The tail ends at
    /// [`Offset::MAX`]. `next_wanted` skips the offsets that need no index.
    pub(super) fn first_gap(
        &self,
        mut from: Offset,
        next_wanted: impl Fn(Offset) -> Option<Offset>,
    ) -> Option<Range<Offset>> {
        loop {
            from = next_wanted(from)?;
            let unreadable = self
                .unreadable
                .iter()
                .find(|range| range.offsets.contains(&from));
            match (self.after(from).next(), unreadable) {
                (Some(file), _) if file.start <= from => from = file.end,
                (_, Some(range)) => from = range.offsets.end,
                (next, None) => return Some(from..next.map_or(Offset::MAX, |file| file.start)),
            }
        }
    }

    /// Whether `tail` is worth a file, with `log.key.index.interval.bytes` set to `interval`.
    pub(super) fn is_tail_due(
        &mut self,
        tail: &Range<Offset>,
        segments: impl Iterator<Item = SegmentInfo>,
        interval: u64,
    ) -> bool {
        let (mut len, mut has_sealed) = (0, false);
        for segment in
            segments.filter(|segment| segment.end > tail.start && segment.start < tail.end)
        {
            let count = segment
                .end
                .min(tail.end)
                .since(segment.start.max(tail.start));
            len += segment.bytes.saturating_mul(count) / segment.end.since(segment.start).max(1);
            has_sealed |= segment.sealed;
            if !segment.sealed {
                // The mean record size underestimates a tail of larger records.
                self.tail_position
                    .take_if(|position| position.segment != segment.no);
                let position = self.tail_position.get_or_insert(SegmentPosition {
                    segment: segment.no,
                    len: segment.bytes,
                });
                len = len.max(segment.bytes.saturating_sub(position.len));
            }
        }
        let is_scanned_often = self.scanned_len >= SCANNED_INTERVALS * interval;
        if self.files.is_empty() && !is_scanned_often {
            len >= FIRST_FILE_INTERVALS * interval
        } else if has_sealed || is_scanned_often {
            // A sealed segment may be packed, which makes a scan several times slower.
            len >= interval / TAIL_DIVISOR
        } else {
            len >= interval
        }
    }

    /// Consecutive files to merge. None is larger than the others together, so an offset is
    /// rewritten a logarithmic number of times. A file that retention has reached does not grow.
    pub(super) fn next_merge(&self, log_start: Offset) -> Option<Vec<FileName>> {
        let first = self
            .files
            .partition_point(|file| file.name.start < log_start);
        (first..self.files.len()).find_map(|at| {
            let files = &self.files[at..];
            let mut end = files[0].name.start;
            let (mut total_len, mut largest_len) = (0, 0);
            let mut best_count = None;
            for (count, file) in (1..=MERGE_FILES_MAX).zip(files) {
                total_len += file.len;
                largest_len = largest_len.max(file.len);
                if file.name.start != end || total_len > MERGE_BYTES_MAX {
                    break;
                }
                end = file.name.end;
                if count >= MERGE_FILES_MIN && 2 * largest_len <= total_len {
                    best_count = Some(count);
                }
            }
            Some(files[..best_count?].iter().map(|file| file.name).collect())
        })
    }

    fn check(&self) {
        for IndexFile { name, .. } in &self.files {
            assert!(name.start < name.end, "{name:?} covers no offset");
            assert_eq!(
                name.partition, self.files[0].name.partition,
                "the files of two partitions are in one set"
            );
        }
        for pair in self.files.windows(2) {
            let (end, start) = (pair[0].name.end, pair[1].name.start);
            assert!(
                end <= start,
                "a file ends at {end}, and the next starts at {start}"
            );
        }
    }
}
