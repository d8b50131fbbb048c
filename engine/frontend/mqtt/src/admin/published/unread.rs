//! Decides which offsets of one partition the topic tree reads next. It does no I/O.

use std::ops::Range;

/// Only this many of the newest offsets of a partition are read.
const DEPTH_MAX: u64 = 1_000_000;

/// The number of offsets that are read first.
const FIRST_WINDOW: u64 = 256;

/// With more ranges, the oldest two are joined. The offsets between them are then read again.
const RANGES_MAX: usize = 32;

/// The offsets that are not read yet. A log can only be read forwards, so the newest offsets are
/// taken in windows that have about the size of one read.
#[derive(Debug)]
pub(super) struct UnreadOffsets {
    /// The committed offsets on the leader's disk.
    stored: Range<u64>,
    /// Ascending, disjoint and not empty.
    ranges: Vec<Range<u64>>,
    window: u64,
    /// The offsets below this one may have been skipped because of [`DEPTH_MAX`].
    skipped_end: u64,
}

impl UnreadOffsets {
    pub(super) fn new() -> Self {
        Self {
            stored: 0..0,
            ranges: Vec::new(),
            window: FIRST_WINDOW,
            skipped_end: 0,
        }
    }

    pub(super) fn is_stored(&self, offset: u64) -> bool {
        self.stored.contains(&offset)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Whether the partition has records that will never be read.
    pub(super) fn has_skipped(&self) -> bool {
        self.skipped_end > self.stored.start
    }

    /// Notes the offsets that the partition has now. Returns whether it has lost some.
    pub(super) fn set_stored(&mut self, stored: Range<u64>) -> bool {
        let has_lost = stored.start > self.stored.start || stored.end < self.stored.end;
        self.ranges.push(self.stored.end..stored.end);
        self.ranges.retain(|range| !range.is_empty());
        let first = stored.start.max(stored.end.saturating_sub(DEPTH_MAX));
        if self.ranges.first().is_some_and(|range| range.start < first) {
            self.skipped_end = first;
        }
        self.ranges.retain_mut(|range| {
            *range = range.start.max(first)..range.end.min(stored.end);
            range.start < range.end
        });
        self.stored = stored;
        self.limit_ranges();
        has_lost
    }

    /// The newest window of unread offsets.
    pub(super) fn next_read(&self) -> Option<Range<u64>> {
        let newest = self.ranges.last()?;
        Some(newest.start.max(newest.end.saturating_sub(self.window))..newest.end)
    }

    /// Notes that the read of `window`, the result of [`UnreadOffsets::next_read`], ended at `end`.
    pub(super) fn on_read(&mut self, window: Range<u64>, end: u64) {
        assert!(end > window.start, "a read of {window:?} ended at {end}");
        let newest = self.ranges.pop().expect("the window is unread");
        self.ranges
            .extend([newest.start..window.start, end..window.end]);
        self.ranges.retain(|range| !range.is_empty());
        if end < window.end {
            self.window = end - window.start;
        } else if window.end - window.start == self.window {
            self.window = DEPTH_MAX.min(2 * self.window);
        }
        self.limit_ranges();
    }

    fn limit_ranges(&mut self) {
        if self.ranges.len() > RANGES_MAX {
            let oldest = self.ranges.remove(0);
            self.ranges[0].start = oldest.start;
        }
        self.check();
    }

    fn check(&self) {
        let ranges = &self.ranges;
        assert!(ranges.len() <= RANGES_MAX, "too many of {ranges:?}");
        let is_ascending = ranges.windows(2).all(|pair| pair[0].end <= pair[1].start);
        assert!(is_ascending, "{ranges:?} overlap");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads everything, at most `len` offsets at a time. Returns the offsets in the order of the reads.
    fn read_all(unread: &mut UnreadOffsets, len: u64) -> Vec<u64> {
        let mut offsets = Vec::new();
        while let Some(window) = unread.next_read() {
            offsets.extend(window.start..window.end.min(window.start + len));
            unread.on_read(window.clone(), window.start + len);
        }
        offsets
    }

    #[test]
    fn each_offset_is_read_once_and_the_newest_come_first() {
        for len in [1, 7, 256, 5_000] {
            let mut unread = UnreadOffsets::new();
            unread.set_stored(10..3_000);
            let mut offsets = read_all(&mut unread, len);
            assert!(offsets[..256].contains(&2_999), "reads of {len}");
            unread.set_stored(10..3_100);
            offsets.extend(read_all(&mut unread, len));
            offsets.sort_unstable();
            assert!(offsets.into_iter().eq(10..3_100), "reads of {len}");
            assert!(!unread.has_skipped());
        }
    }

    #[test]
    fn no_offset_is_missed_if_records_arrive_faster_than_they_are_read() {
        let (mut unread, mut offsets) = (UnreadOffsets::new(), Vec::new());
        for round in 1..=100 {
            unread.set_stored(0..100 * round);
            let window = unread.next_read().expect("there are new records");
            offsets.push(window.start);
            unread.on_read(window.clone(), window.start + 1);
        }
        offsets.extend(read_all(&mut unread, 50));
        offsets.sort_unstable();
        offsets.dedup();
        assert!(offsets.into_iter().eq(0..10_000));
    }

    #[test]
    fn only_the_newest_offsets_of_a_long_log_are_read() {
        let mut unread = UnreadOffsets::new();
        unread.set_stored(0..50 * DEPTH_MAX);
        assert_eq!(read_all(&mut unread, 4_000).len() as u64, DEPTH_MAX);
        assert!(unread.has_skipped());
    }

    #[test]
    fn offsets_that_are_written_again_after_a_truncation_are_read_again() {
        let mut unread = UnreadOffsets::new();
        unread.set_stored(0..10);
        read_all(&mut unread, 10);
        assert!(unread.set_stored(0..8));
        assert!(!unread.set_stored(0..11));
        assert_eq!(read_all(&mut unread, 10), [8, 9, 10]);
    }
}
