//! The live runs: the entries that must be kept because their files have not been fsynced.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Identifies a run. Later runs have higher ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunId(pub(crate) u64);

/// The consecutive entries of one file since one of its fsyncs began.
#[derive(Debug)]
struct Run {
    id: RunId,
    /// The sequence numbers of the journal files that hold the entries.
    files: RangeInclusive<u64>,
    status: Status,
}

/// ```text
///  Open --begin_fsync--> Fsyncing --finish_fsync--> ended
///  Replacing --end_replacement--> ended
///  any status --fail--> Failed --end_all--> ended
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    /// The next entry must begin at this position.
    Open {
        end: u64,
    },
    Fsyncing,
    /// Each entry has the whole content of a second file.
    Replacing,
    /// No fsync counts until the entries have been replayed.
    Failed,
}

/// The part of its file that an entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Span {
    Appended { start: u64, end: u64 },
    Whole,
}

impl From<Span> for Status {
    fn from(last: Span) -> Self {
        match last {
            Span::Appended { end, .. } => Self::Open { end },
            Span::Whole => Self::Replacing,
        }
    }
}

/// An open run whose owner has not been asked to fsync yet.
#[derive(Debug)]
struct Queued {
    dir: String,
    first_file: u64,
    began: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// Oldest first, and never empty.
    by_dir: BTreeMap<String, Vec<Run>>,
    queue: BTreeMap<RunId, Queued>,
    count: usize,
    next: RunId,
}

impl Runs {
    pub(crate) fn starting_at(next: RunId) -> Self {
        Self {
            next,
            ..Self::default()
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn next_id(&self) -> RunId {
        self.next
    }

    pub(crate) fn ids(&self) -> BTreeSet<RunId> {
        self.by_dir.values().flatten().map(|run| run.id).collect()
    }

    pub(crate) fn has(&self, dir: &str) -> bool {
        self.by_dir.contains_key(dir)
    }

    /// The failed runs, each with its directory.
    pub(crate) fn failed(&self) -> impl Iterator<Item = (String, RunId)> {
        let all = self
            .by_dir
            .iter()
            .flat_map(|(dir, runs)| runs.iter().map(move |run| (dir, run)));
        all.filter(|(_, run)| run.status == Status::Failed)
            .map(|(dir, run)| (dir.clone(), run.id))
    }

    /// Whether journal file `file` holds entries of a live run.
    pub(crate) fn needs(&self, file: u64) -> bool {
        self.by_dir
            .values()
            .flatten()
            .any(|run| run.files.contains(&file))
    }

    /// Whether journal file `file` holds entries of a failed run, which may be kept for long.
    pub(crate) fn pins(&self, file: u64) -> bool {
        let mut runs = self.by_dir.values().flatten();
        runs.any(|run| run.status == Status::Failed && run.files.contains(&file))
    }

    /// Adds an entry in journal file `file` to the run of `dir` that it continues, if there is one.
    pub(crate) fn extend(&mut self, dir: &str, file: u64, span: Span) -> Option<RunId> {
        let mut runs = self.by_dir.get_mut(dir)?.iter_mut().rev();
        let run = runs.find(|run| (run.status == Status::Replacing) == (span == Span::Whole))?;
        if run.status == Status::Fsyncing {
            return None;
        }
        if let Span::Appended { start, .. } = span {
            assert_eq!(
                run.status,
                Status::Open { end: start },
                "a gap in the entries of {dir}"
            );
        }
        run.status = span.into();
        run.files = *run.files.start()..=file;
        Some(run.id)
    }

    /// Begins a run with an entry in journal file `file`.
    pub(crate) fn begin(&mut self, dir: &str, file: u64, span: Span, now: Duration) -> RunId {
        let id = self.next;
        self.next.0 += 1;
        self.queue.insert(
            id,
            Queued {
                dir: dir.to_owned(),
                first_file: file,
                began: now,
            },
        );
        self.insert(
            dir,
            Run {
                id,
                files: file..=file,
                status: span.into(),
            },
        );
        id
    }

    /// Adds a run that startup could not replay.
    pub(crate) fn insert_failed(&mut self, dir: &str, id: RunId, files: RangeInclusive<u64>) {
        self.insert(
            dir,
            Run {
                id,
                files,
                status: Status::Failed,
            },
        );
    }

    fn insert(&mut self, dir: &str, run: Run) {
        assert!(
            run.id < self.next,
            "{:?} would be reused: next is {:?}",
            run.id,
            self.next
        );
        self.by_dir.entry(dir.to_owned()).or_default().push(run);
        self.count += 1;
        self.check();
    }

    /// The first journal file and the start time of the oldest run that is still queued.
    pub(crate) fn oldest(&self) -> Option<(u64, Duration)> {
        self.queue
            .values()
            .next()
            .map(|run| (run.first_file, run.began))
    }

    /// Takes that run off the queue, and returns its directory.
    pub(crate) fn pop_oldest(&mut self) -> Option<String> {
        self.queue.pop_first().map(|(_, run)| run.dir)
    }

    pub(crate) fn begin_fsync(&mut self, dir: &str) {
        self.set_status(dir, Status::Fsyncing, |old| {
            matches!(old, Status::Open { .. })
        });
    }

    pub(crate) fn fail(&mut self, dir: &str) {
        self.set_status(dir, Status::Failed, |_| true);
    }

    fn set_status(&mut self, dir: &str, status: Status, changes: fn(Status) -> bool) {
        let runs = self.by_dir.get_mut(dir).into_iter().flatten();
        for run in runs.filter(|run| changes(run.status)) {
            self.queue.remove(&run.id);
            run.status = status;
        }
    }

    /// Ends the run that replaces a file. Returns whether there was one.
    pub(crate) fn end_replacement(&mut self, dir: &str) -> bool {
        self.end(dir, |run| run.status == Status::Replacing)
    }

    /// Ends the runs that the fsync covered. Returns whether there were any.
    pub(crate) fn finish_fsync(&mut self, dir: &str) -> bool {
        self.end(dir, |run| run.status == Status::Fsyncing)
    }

    /// Ends all runs of `dir`. Returns whether there were any.
    pub(crate) fn end_all(&mut self, dir: &str) -> bool {
        self.end(dir, |_| true)
    }

    fn end(&mut self, dir: &str, ends: fn(&mut Run) -> bool) -> bool {
        let (Some(runs), before) = (self.by_dir.get_mut(dir), self.count) else {
            return false;
        };
        for run in runs.extract_if(.., ends) {
            self.queue.remove(&run.id);
            self.count -= 1;
        }
        if runs.is_empty() {
            self.by_dir.remove(dir);
        }
        self.check();
        self.count < before
    }

    #[track_caller]
    fn check(&self) {
        let (queued, dirs, count) = (self.queue.len(), self.by_dir.len(), self.count);
        assert!(
            queued <= 2 * dirs,
            "{dirs} directories have {queued} open runs"
        );
        assert!(dirs <= count, "{dirs} directories have {count} runs");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn appended(start: u64, end: u64) -> Span {
        Span::Appended { start, end }
    }

    #[test]
    fn a_replacement_and_the_appends_of_one_directory_end_separately() {
        let mut runs = Runs::default();
        let appends = runs.begin("a", 0, appended(0, 10), Duration::ZERO);
        assert_eq!(runs.extend("a", 0, Span::Whole), None);
        let whole = runs.begin("a", 0, Span::Whole, Duration::ZERO);
        assert_eq!(runs.extend("a", 0, appended(10, 20)), Some(appends));
        runs.begin_fsync("a");
        assert!(runs.finish_fsync("a"));
        assert_eq!(runs.extend("a", 1, Span::Whole), Some(whole));
        assert!(runs.end_replacement("a") && !runs.has("a"));
    }

    #[test]
    fn an_fsync_does_not_cover_entries_that_were_added_after_it_began() {
        let mut runs = Runs::default();
        runs.begin("a", 0, appended(0, 10), Duration::ZERO);
        runs.begin_fsync("a");
        assert_eq!(runs.extend("a", 1, appended(10, 20)), None);
        let later = runs.begin("a", 1, appended(10, 20), Duration::ZERO);
        assert!(runs.finish_fsync("a"));
        assert_eq!(
            (runs.ids(), runs.needs(0), runs.needs(1)),
            ([later].into(), false, true)
        );
    }

    #[test]
    fn no_fsync_ends_a_failed_run() {
        let mut runs = Runs::default();
        runs.begin("a", 0, appended(0, 10), Duration::ZERO);
        runs.fail("a");
        runs.begin_fsync("a");
        assert!(!runs.finish_fsync("a") && runs.pins(0));
    }
}
