//! A partition's watermarks and their ordering invariant.

use highwater_types::Offset;

/// A partition's watermarks. Invariant: `start <= last_stable <= high_watermark <= end`
/// (KAFKA-9491).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The log start offset: the first readable offset.
    pub start: Offset,
    /// The last stable offset, the limit for `read_committed` consumers. Equal to the high
    /// watermark while no transaction is open.
    pub last_stable: Offset,
    /// The high watermark. Records below it are committed at the topic's durability and visible to
    /// consumers.
    pub high_watermark: Offset,
    /// The log end offset: the offset of the next record appended.
    pub end: Offset,
}

impl Offsets {
    /// The watermarks of a log `[start, end)` in which everything is committed.
    #[must_use]
    pub fn at(start: Offset, end: Offset) -> Self {
        Self {
            start,
            last_stable: end,
            high_watermark: end,
            end,
        }
    }

    /// Moves the end forward after an append.
    pub fn advance_end(&mut self, end: Offset) {
        assert!(
            self.end <= end,
            "an append moved the end from {} back to {end}",
            self.end
        );
        self.end = end;
        self.check();
    }

    /// Advances the high watermark to `to`, never moving it back. Returns whether it moved.
    pub fn advance_high_watermark(&mut self, to: Offset) -> bool {
        assert!(
            to <= self.end,
            "commit up to {to} is past the end {}",
            self.end
        );
        let moved = to > self.high_watermark;
        if moved {
            self.high_watermark = to;
        }
        self.check();
        moved
    }

    /// Sets the last stable offset, given the first offset of the oldest undecided transaction.
    pub fn set_first_unstable(&mut self, first: Option<Offset>) {
        self.last_stable = first
            .unwrap_or(Offset::MAX)
            .clamp(self.start, self.high_watermark);
    }

    /// Sets the log range to `[start, end)` after a truncation, and clamps the watermarks to it.
    pub fn truncate(&mut self, start: Offset, end: Offset) {
        self.start = start;
        self.end = end;
        self.high_watermark = self.high_watermark.clamp(start, end);
        self.last_stable = self.last_stable.clamp(start, self.high_watermark);
        self.check();
    }

    /// Advances the log start offset after a deletion, raising the watermarks to it if needed.
    pub fn advance_start(&mut self, start: Offset) {
        assert!(
            start >= self.start,
            "the start moved from {} back to {start}",
            self.start
        );
        assert!(
            start <= self.end,
            "start {start} is past the end {}",
            self.end
        );
        self.start = start;
        self.high_watermark = self.high_watermark.max(start);
        self.last_stable = self.last_stable.max(start);
        self.check();
    }

    /// Asserted after each change; a violation stops the broker rather than serve wrong data.
    #[track_caller]
    pub fn check(&self) {
        let Self {
            start,
            last_stable,
            high_watermark,
            end,
        } = *self;
        assert!(
            start <= last_stable,
            "start {start} is past last stable offset {last_stable}"
        );
        assert!(
            last_stable <= high_watermark,
            "last stable offset {last_stable} is past high watermark {high_watermark}"
        );
        assert!(
            high_watermark <= end,
            "high watermark {high_watermark} is past end {end}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_never_moves_the_high_watermark_back() {
        let mut offsets = Offsets::at(Offset(0), Offset(0));
        offsets.advance_end(Offset(10));
        assert!(offsets.advance_high_watermark(Offset(7)));
        assert!(!offsets.advance_high_watermark(Offset(3)));
        assert_eq!(offsets.high_watermark, Offset(7));
    }

    #[test]
    fn advancing_the_log_start_past_the_high_watermark_raises_it() {
        let mut offsets = Offsets::at(Offset(0), Offset(0));
        offsets.advance_end(Offset(10));
        offsets.advance_start(Offset(6));
        assert_eq!(offsets.high_watermark, Offset(6));
        assert_eq!(offsets.last_stable, Offset(6));
    }
}
