//! Maps the end offsets of recent appends to cumulative byte counts. Delayed fetches wait for
//! bytes, but the high watermark advances in offsets.

use std::collections::VecDeque;

use highwater_types::Offset;

/// Beyond this many entries the newest ones are merged, so a delayed fetch may wake slightly late.
const ENTRIES_MAX: usize = 1_024;

/// The end offset of each uncommitted append, with the total bytes appended up to it.
#[derive(Debug, Default)]
pub(crate) struct AppendSizes(VecDeque<(Offset, u64)>);

impl AppendSizes {
    pub(crate) fn push(&mut self, end: Offset, bytes: u64) {
        if self.0.len() >= ENTRIES_MAX {
            self.0.pop_back();
        }
        self.0.push_back((end, bytes));
    }

    /// Removes every entry up to offset `to` and returns the byte count of the last one removed.
    pub(crate) fn pop_through(&mut self, to: Offset) -> Option<u64> {
        let mut bytes = None;
        while let Some((_, passed)) = self.0.pop_front_if(|(end, _)| *end <= to) {
            bytes = Some(passed);
        }
        bytes
    }

    /// Whether every append since the log was opened has been committed.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Drops the entries above `end` after the log was truncated.
    pub(crate) fn truncate(&mut self, end: Offset) {
        while self.0.pop_back_if(|(mark, _)| *mark > end).is_some() {}
    }
}
