//! What an import tells its user: progress, faults, notes, and the partitions that it left out.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;

use highwater_kafka_log::Faults;
use highwater_kafka_log::json::JsonLines;
use indicatif::{ProgressBar, ProgressStyle};

use super::{Failure, Output};
use crate::command::output;

/// A note names at most this many topics or partitions.
const SUBJECTS_MAX: usize = 20;

/// The output of an import.
pub(super) struct Report {
    /// Whether the user accepts the loss of unreadable records.
    pub(super) salvage: bool,
    output: Output,
    /// Counts bytes of Kafka's logs; drawn only if standard error is a terminal.
    bar: ProgressBar,
    /// The size of the partitions that are done, in bytes.
    done_len: Cell<u64>,
    /// Each note with the topics or partitions that it concerns.
    notes: RefCell<BTreeMap<String, BTreeSet<String>>>,
    left_out: RefCell<Vec<String>>,
}

impl Report {
    pub(super) fn new(output: Output, salvage: bool, total_len: u64) -> Self {
        let template = "[{bar:24}] {percent:>3}%  {bytes_per_sec}, {eta} left  {wide_msg}";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        Self {
            salvage,
            output,
            bar: ProgressBar::new(total_len).with_style(style.progress_chars("=> ")),
            done_len: Cell::new(0),
            notes: RefCell::default(),
            left_out: RefCell::default(),
        }
    }

    /// Shows that `read_len` bytes of the partition `name` have been read.
    pub(super) fn progress(&self, name: &str, read_len: u64) {
        if !self.bar.is_hidden() {
            self.bar.set_position(self.done_len.get() + read_len);
            self.bar.set_message(name.to_owned());
        }
    }

    /// Counts a partition of `log_len` bytes as done.
    pub(super) fn partition_done(&self, log_len: u64) {
        self.done_len.set(self.done_len.get() + log_len);
    }

    pub(super) fn end_progress(&self) {
        self.bar.finish_and_clear();
    }

    /// Prints the faults of a partition in the data directory `dir`, or those beside them.
    pub(super) fn faults(
        &self,
        dir: &Path,
        partition: Option<(&str, u32)>,
        faults: &Faults,
    ) -> Result<(), Failure> {
        if faults.listed().is_empty() {
            return Ok(());
        }
        let (mut lines, json) = (Vec::new(), JsonLines::new(partition));
        for fault in faults.listed() {
            match self.output {
                Output::Json => json.fault(&mut lines, fault)?,
                Output::Table => writeln!(lines, "{}: {fault}", dir.display())?,
            }
        }
        if let omitted @ 1.. = faults.omitted_count() {
            let name = partition.map(|(topic, index)| format!("{topic}-{index}"));
            let name = name.unwrap_or_else(|| dir.display().to_string());
            self.note(&name, &format!("{omitted} more faults are not listed"));
        }
        Ok(self.bar.suspend(|| io::stdout().write_all(&lines))?)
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
        match self.salvage {
            true => self.note(subject, &format!("left out: {why}")),
            false => self.leave_out(subject, why),
        }
    }

    pub(super) fn print_notes(&self) {
        for (text, subjects) in &*self.notes.borrow() {
            let named: Vec<String> = subjects.iter().take(SUBJECTS_MAX).cloned().collect();
            let mut named = named.join(", ");
            if let more @ 1.. = subjects.len().saturating_sub(SUBJECTS_MAX) {
                named += &format!(" and {more} more");
            }
            output::note(&format!("note: {named}: {text}"));
        }
    }

    /// The error message, if anything was left out.
    pub(super) fn left_out(&self) -> Option<String> {
        let left_out = self.left_out.borrow();
        let salvage = match self.salvage {
            true => "",
            false => ", or with --salvage to import the records that are readable",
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
