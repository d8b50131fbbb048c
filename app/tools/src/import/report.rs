//! What an import tells its user: progress, faults, notes, and the partitions that it left out.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use highwater_kafka_log::Faults;

use crate::{Observer, ToolError};

/// A note names at most this many topics or partitions.
const SUBJECTS_MAX: usize = 20;

/// The output of an import.
pub(super) struct Report {
    /// Whether the user accepts the loss of unreadable records.
    pub(super) salvage: bool,
    observer: Rc<dyn Observer>,
    /// The size of the partitions that are done, in bytes.
    done_len: Cell<u64>,
    /// Each note with the topics or partitions that it concerns.
    notes: RefCell<BTreeMap<String, BTreeSet<String>>>,
    left_out: RefCell<Vec<String>>,
}

impl Report {
    pub(super) fn new(observer: Rc<dyn Observer>, salvage: bool) -> Self {
        Self {
            salvage,
            observer,
            done_len: Cell::new(0),
            notes: RefCell::default(),
            left_out: RefCell::default(),
        }
    }

    /// Shows that `read_len` bytes of the partition `name` have been read.
    pub(super) fn progress(&self, name: &str, read_len: u64) {
        self.observer.progress(name, self.done_len.get() + read_len);
    }

    /// Counts a partition of `log_len` bytes as done.
    pub(super) fn partition_done(&self, log_len: u64) {
        self.done_len.set(self.done_len.get() + log_len);
    }

    pub(super) fn observer(&self) -> &dyn Observer {
        &*self.observer
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.observer.is_interrupted()
    }

    /// Reports the faults of a partition in the data directory `dir`, or those beside them.
    pub(super) fn faults(
        &self,
        dir: &Path,
        partition: Option<(&str, u32)>,
        faults: &Faults,
    ) -> Result<(), ToolError> {
        if faults.listed().is_empty() {
            return Ok(());
        }
        if let omitted @ 1.. = faults.omitted_count() {
            let name = partition.map(|(topic, index)| format!("{topic}-{index}"));
            let name = name.unwrap_or_else(|| dir.display().to_string());
            self.note(&name, &format!("{omitted} more faults are not listed"));
        }
        Ok(self.observer.faults(dir, partition, faults)?)
    }

    /// Adds a note about `subject`. Equal notes are printed once, with their subjects.
    pub(super) fn note(&self, subject: &str, text: &str) {
        let mut notes = self.notes.borrow_mut();
        let subjects = notes.entry(text.to_owned()).or_default();
        subjects.insert(subject.to_owned());
    }

    /// Records that `subject` is not imported, which fails the command.
    pub(super) fn leave_out(&self, subject: &str, why: &str) {
        self.left_out.borrow_mut().push(format!("{subject}: {why}"));
    }

    /// Like [`Report::leave_out`], for a loss that `--salvage` accepts.
    pub(super) fn lose(&self, subject: &str, why: &str) {
        if self.salvage {
            self.note(subject, &format!("left out: {why}"))
        } else {
            self.leave_out(subject, why)
        }
    }

    pub(super) fn send_notes(&self) {
        for (text, subjects) in &*self.notes.borrow() {
            let named: Vec<String> = subjects.iter().take(SUBJECTS_MAX).cloned().collect();
            let mut named = named.join(", ");
            if let more @ 1.. = subjects.len().saturating_sub(SUBJECTS_MAX) {
                named += &format!(" and {more} more");
            }
            self.observer.note(&format!("note: {named}: {text}"));
        }
    }

    /// The error message, if anything was left out.
    pub(super) fn left_out(&self) -> Option<String> {
        let left_out = self.left_out.borrow();
        let salvage = if self.salvage {
            ""
        } else {
            ", or with --salvage to import the records that are readable"
        };
        (!left_out.is_empty()).then(|| {
            format!(
                "the import is incomplete. Left out:\n  {}\n\
                 A topic that has none of its partitions is not created; in any other topic these \
                 partitions will be empty. Empty the data directory and import again with the \
                 directories of more brokers{salvage}.",
                left_out.join("\n  ")
            )
        })
    }
}
