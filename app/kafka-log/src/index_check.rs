//! Compares an index with the batches of its segment, while these are read.
//!
//! Brokers of different versions index different offsets of a batch or of an appended set, so only
//! what a lookup relies on is checked. An index with fewer entries than it could have is right.

use crate::decoder::Decoded;
use crate::index::{Index, IndexEntry, IndexKind};
use crate::{Fault, FaultKind, Partition, ReadError, Segment};

/// Finds the first wrong entry of one index.
pub(crate) struct IndexCheck {
    kind: IndexKind,
    file: String,
    base_offset: i64,
    /// `None` if the file is missing.
    index: Option<Index>,
    /// The next entry to compare; `None` when the check is over.
    pending: Option<IndexEntry>,
    pending_number: u64,
    /// Why the entry `pending_number` is wrong.
    wrong: Option<&'static str>,
    /// The largest timestamp of the batches so far.
    max_timestamp: i64,
}

impl IndexCheck {
    pub(crate) fn open(
        partition: &Partition,
        segment: &Segment,
        kind: IndexKind,
    ) -> Result<Self, ReadError> {
        let mut index = partition.open_index(segment, kind)?;
        let pending = match &mut index {
            Some(index) => index.entry(0)?,
            None => None,
        };
        Ok(Self {
            kind,
            file: partition.relative(&segment.index_name(kind)),
            base_offset: segment.base_offset.0 as i64,
            index,
            pending,
            pending_number: 0,
            wrong: None,
            max_timestamp: -1,
        })
    }

    /// Compares the entries that point at or before the valid batch at `position`.
    pub(crate) fn on_batch(&mut self, position: u64, batch: &Decoded) -> Result<(), ReadError> {
        self.max_timestamp = self.max_timestamp.max(batch.header.max_timestamp);
        while let Some(IndexEntry { key, value }) = self.pending {
            let wrong = match self.kind {
                IndexKind::Offset if u64::from(value) > position => break,
                IndexKind::Offset if u64::from(value) < position => Some(NO_BATCH),
                IndexKind::Offset => (batch.header.base_offset - self.base_offset > key)
                    .then_some("the batch at the entry's position starts above its offset"),
                IndexKind::Time if batch.last_offset() - self.base_offset < value.into() => break,
                IndexKind::Time => (key != self.max_timestamp)
                    .then_some("the entry's timestamp is not the largest up to its offset"),
            };
            match wrong {
                Some(why) => self.fail(why),
                None => self.advance(key, value)?,
            }
        }
        Ok(())
    }

    /// The offset that the offset index has for the batch at `position`, which comes next.
    pub(crate) fn offset_at(&self, position: u64) -> Option<i64> {
        let entry = self.pending.filter(|_| self.kind == IndexKind::Offset)?;
        (u64::from(entry.value) == position).then(|| self.base_offset.saturating_add(entry.key))
    }

    /// The offset of the first entry that no batch has reached.
    pub(crate) fn pending_offset(&self) -> Option<i64> {
        let relative = self.pending.map(|entry| match self.kind {
            IndexKind::Offset => entry.key,
            IndexKind::Time => entry.value.into(),
        });
        self.base_offset.checked_add(relative?)
    }

    /// Ends the comparison at a fault of the log, which says nothing about the later entries.
    pub(crate) fn on_fault(&mut self) {
        self.pending = None;
    }

    /// The fault of the index, after the last batch of the segment.
    pub(crate) fn finish(mut self) -> Option<Fault> {
        if self.pending.is_some() {
            self.fail(match self.kind {
                IndexKind::Offset => NO_BATCH,
                IndexKind::Time => "the entry's offset is beyond the segment",
            });
        }
        let (position, detail) = match (&self.index, self.wrong) {
            // Brokers that wrote format v0 had no time index.
            (None, _) if self.kind == IndexKind::Time && self.max_timestamp < 0 => return None,
            (None, _) => (0, "the file is missing"),
            (Some(_), Some(why)) => (self.pending_number * self.kind.entry_len(), why),
            (Some(index), None) => (index.incomplete_entry()?, "the file ends inside an entry"),
        };
        Some(Fault::new(self.file, position, FaultKind::Index, detail))
    }

    /// Moves on from the entry with `key` and `value`.
    fn advance(&mut self, key: i64, value: u32) -> Result<(), ReadError> {
        let index = self.index.as_mut().expect("an entry was read from it");
        self.pending_number += 1;
        self.pending = index.entry(self.pending_number)?;
        let may_repeat = self.kind == IndexKind::Time;
        let ascends = |next: IndexEntry| {
            next.key > key && (next.value > value || (may_repeat && next.value == value))
        };
        if !self.pending.is_none_or(ascends) {
            self.fail("the entries do not ascend");
        }
        Ok(())
    }

    fn fail(&mut self, why: &'static str) {
        (self.pending, self.wrong) = (None, Some(why));
    }
}

const NO_BATCH: &str = "no batch starts at the entry's position";
