//! Maps the end offsets of recent appends to cumulative byte counts. Delayed fetches wait for
//! bytes, but the high watermark advances in offsets.

use std::collections::VecDeque;

use highwater_types::{Knob, Offset};

/// Beyond this many entries the newest ones are merged, so a delayed fetch may wake slightly late.
const ENTRIES_MAX: Knob<usize> = Knob::new("partition.append.sizes", 1_024);

/// The sizes of the uncommitted appends. Byte counts start when the partition is created.
///
/// Invariant: `committed_bytes <= appended_bytes`.
#[derive(Debug, Default)]
pub(crate) struct AppendSizes {
    /// The uncommitted appends, oldest first.
    entries: VecDeque<Entry>,
    appended_bytes: u64,
    committed_bytes: u64,
}

#[derive(Debug)]
struct Entry {
    end: Offset,
    /// The total bytes appended up to `end`.
    appended_bytes: u64,
}

impl AppendSizes {
    /// Records an append of `len` bytes that ends at offset `end`.
    pub(crate) fn push(&mut self, end: Offset, len: u64) {
        if self.entries.len() >= ENTRIES_MAX.get() {
            self.entries.pop_back();
        }
        self.appended_bytes += len;
        self.entries.push_back(Entry {
            end,
            appended_bytes: self.appended_bytes,
        });
    }

    /// Commits the appends that end at or below `to`. Returns their size, or `None` if there is
    /// none.
    pub(crate) fn commit_to(&mut self, to: Offset) -> Option<u64> {
        let (before, mut gained) = (self.committed_bytes, None);
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.end <= to) {
            self.committed_bytes = entry.appended_bytes;
            gained = Some(entry.appended_bytes.saturating_sub(before));
        }
        self.check();
        gained
    }

    /// Whether every append since the log was opened has been committed.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The size of the uncommitted appends. After a truncation it is too high until the next commit.
    pub(crate) fn uncommitted_len(&self) -> u64 {
        let last = self.entries.back();
        last.map_or(0, |entry| entry.appended_bytes - self.committed_bytes)
    }

    /// Drops the entries above `end` after the log was truncated.
    pub(crate) fn truncate(&mut self, end: Offset) {
        while self.entries.pop_back_if(|entry| entry.end > end).is_some() {}
    }

    #[track_caller]
    fn check(&self) {
        let (committed, appended) = (self.committed_bytes, self.appended_bytes);
        assert!(
            committed <= appended,
            "{committed} of {appended} bytes are committed"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_returns_the_bytes_of_the_appends_that_it_completes() {
        let mut sizes = AppendSizes::default();
        for (end, len) in [(2, 10), (4, 20), (6, 40)] {
            sizes.push(Offset(end), len);
        }
        let gained = [1, 5, 5, 6].map(|to| sizes.commit_to(Offset(to)));
        assert_eq!(gained, [None, Some(30), None, Some(40)]);
    }
}
