//! What an import does with each line of mosquitto's configuration.

use std::fmt;

/// What happens to a line, from the best outcome to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Highwater needs no equivalent.
    NoEffect,
    /// Highwater does the same.
    Kept,
    /// Highwater behaves differently, or lacks a limit on load or on a protocol feature. Nobody
    /// gains a login or a topic.
    NotKept,
    /// The import cannot run until the operator has acted.
    Stops,
}

/// One line of a file, or one remark about the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `FILE:LINE`, or `FILE`.
    pub place: String,
    /// The line, with its secrets masked; empty if it is not shown.
    pub text: String,
    /// `None` only while the plan is made.
    pub(crate) outcome: Option<Outcome>,
    /// What it becomes, or why not.
    pub explanation: String,
}

/// The entries of the configuration's lines in the order of reading, and then those of other files.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub(crate) entries: Vec<Entry>,
}

impl Entry {
    /// What happens to it.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.outcome.expect("every line was classified")
    }
}

impl Report {
    /// All entries.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The number of entries with `outcome`.
    #[must_use]
    pub fn count(&self, outcome: Outcome) -> usize {
        let entries = self.entries.iter();
        entries
            .filter(|entry| entry.outcome == Some(outcome))
            .count()
    }

    /// Sets the outcome of the entry `index`, unless it has one that is as bad.
    pub(crate) fn set(&mut self, index: usize, outcome: Outcome, explanation: String) {
        let entry = &mut self.entries[index];
        if entry.outcome < Some(outcome) {
            (entry.outcome, entry.explanation) = (Some(outcome), explanation);
        }
    }

    /// Adds an entry that quotes nothing.
    pub(crate) fn add(&mut self, place: &str, outcome: Outcome, explanation: String) {
        self.entries.push(Entry {
            place: place.to_owned(),
            text: String::new(),
            outcome: Some(outcome),
            explanation,
        });
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.outcome() {
            Outcome::NoEffect => "no effect",
            Outcome::Kept => "becomes",
            Outcome::NotKept => "not kept",
            Outcome::Stops => "STOPS THE IMPORT",
        };
        let head = format!("{}: {}", self.place, self.text);
        writeln!(f, "{}\n    {label}: {}", head.trim_end(), self.explanation)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.iter().try_for_each(|entry| entry.fmt(f))
    }
}
