//! How many bytes were appended up to the end of each recent append. Readers wait for bytes, but
//! commits are told as offsets.

use std::collections::VecDeque;

use highwater_types::Offset;

/// With more marks, neighbours are merged: a reader may then be woken a little late.
const MARKS_MAX: usize = 1_024;

/// The ends of uncommitted appends, each with the bytes appended up to there.
#[derive(Debug, Default)]
pub(crate) struct Marks(VecDeque<(Offset, u64)>);

impl Marks {
    pub(crate) fn push(&mut self, end: Offset, bytes: u64) {
        if self.0.len() >= MARKS_MAX {
            self.0.pop_back();
        }
        self.0.push_back((end, bytes));
    }

    /// Removes every mark up to `to`; answers the bytes at the last of them.
    pub(crate) fn pass(&mut self, to: Offset) -> Option<u64> {
        let mut bytes = None;
        while let Some((_, passed)) = self.0.pop_front_if(|(end, _)| *end <= to) {
            bytes = Some(passed);
        }
        bytes
    }

    /// Whether no append since the log was opened waits to be committed.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The log ends at `end` now.
    pub(crate) fn cut(&mut self, end: Offset) {
        while self.0.pop_back_if(|(mark, _)| *mark > end).is_some() {}
    }
}
