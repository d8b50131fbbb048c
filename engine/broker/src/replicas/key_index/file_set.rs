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
#[derive(Debug, Default)]
pub(super) struct FileSet {
    /// With their lengths, ordered by offset. Their ranges do not overlap.
    files: Vec<(FileName, u64)>,
    /// The bytes that readers have scanned since the tail was last indexed.
    pub(super) scanned_len: u64,
    /// The active segment and its length when the current tail was first seen.
    tail_position: Option<(SegmentNo, u64)>,
    /// The ranges that could not be read, each with the time of the next attempt.
    pub(super) unreadable: Vec<(Range<Offset>, Duration)>,
}

impl FileSet {
    /// Adds a file, and returns the other files that overlap it, which the caller deletes.
    pub(super) fn insert(&mut self, name: FileName, len: u64) -> Vec<FileName> {
        if self.files.last().is_none_or(|(it, _)| it.end < name.end) {
            (self.scanned_len, self.tail_position) = (0, None);
        }
        let mut replaced = self.remove_if(|it| it.start < name.end && name.start < it.end);
        replaced.retain(|it| *it != name);
        let at = self.files.partition_point(|(it, _)| it.start < name.start);
        self.files.insert(at, (name, len));
        self.check();
        replaced
    }

    pub(super) fn remove_if(&mut self, is_removed: impl Fn(&FileName) -> bool) -> Vec<FileName> {
        self.files
            .extract_if(.., |(it, _)| is_removed(it))
            .map(|(it, _)| it)
            .collect()
    }

    /// The files that end after `offset`.
    pub(super) fn after(&self, offset: Offset) -> impl Iterator<Item = FileName> {
        let at = self.files.partition_point(|(it, _)| it.end <= offset);
        self.files[at..].iter().map(|(it, _)| *it)
    }

    pub(super) fn stored_len(&self) -> u64 {
        self.files.iter().map(|(_, len)| len).sum()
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
            let unreadable = self.unreadable.iter().find(|(it, _)| it.contains(&from));
            match (self.after(from).next(), unreadable) {
                (Some(file), _) if file.start <= from => from = file.end,
                (_, Some((range, _))) => from = range.end,
                (next, None) => return Some(from..next.map_or(Offset::MAX, |it| it.start)),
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
        for segment in segments.filter(|it| it.end > tail.start && it.start < tail.end) {
            let count = segment
                .end
                .min(tail.end)
                .since(segment.start.max(tail.start));
            len += segment.bytes.saturating_mul(count) / segment.end.since(segment.start).max(1);
            has_sealed |= segment.sealed;
            if !segment.sealed {
                // The mean record size underestimates a tail of larger records.
                self.tail_position.take_if(|(no, _)| *no != segment.no);
                let (_, position) = self
                    .tail_position
                    .get_or_insert((segment.no, segment.bytes));
                len = len.max(segment.bytes.saturating_sub(*position));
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
        let first = self.files.partition_point(|(it, _)| it.start < log_start);
        (first..self.files.len()).find_map(|at| {
            let files = &self.files[at..];
            let (mut end, mut total, mut largest, mut best) = (files[0].0.start, 0, 0, None);
            for (count, (name, len)) in (1..=MERGE_FILES_MAX).zip(files) {
                (total, largest) = (total + len, largest.max(*len));
                if std::mem::replace(&mut end, name.end) != name.start || total > MERGE_BYTES_MAX {
                    break;
                }
                if count >= MERGE_FILES_MIN && 2 * largest <= total {
                    best = Some(count);
                }
            }
            Some(files[..best?].iter().map(|(it, _)| *it).collect())
        })
    }

    fn check(&self) {
        for pair in self.files.windows(2) {
            let (end, start) = (pair[0].0.end, pair[1].0.start);
            assert!(
                end <= start,
                "a file ends at {end}, and the next starts at {start}"
            );
        }
    }
}
