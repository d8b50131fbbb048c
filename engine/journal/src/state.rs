//! The journal's decisions: what a commit may hold, whose file to fsync, and what to write next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_runtime::DiskError;
use highwater_runtime::task::oneshot;
use highwater_types::Knob;

use crate::files::Files;
use crate::manifest::Manifest;
use crate::runs::{RunId, Runs, Span};

/// A run of this age is reclaimed even if the journal has room, so that checkpoints advance.
const RUN_AGE_MAX: Knob<Duration> = Knob::new("journal.run.age.ms", Duration::from_secs(180));
/// After an I/O error, no journal file is created for this long.
const ERROR_PAUSE: Duration = Duration::from_secs(10);

/// The manifest records the end of the commits after this time and this many commits, so that their
/// loss is not taken for a torn write. A slow writer waits longer, to spare the device.
const RECORD_AFTER: [(Duration, u64); 2] =
    [(Duration::from_secs(2), 128), (Duration::from_secs(30), 1)];

/// Counts the changes to the manifest.
pub(crate) type Version = u64;
pub(crate) type Written = Result<(), DiskError>;

/// The next piece of background I/O.
#[derive(Debug)]
pub(crate) enum Step {
    WriteManifest(Manifest, Change),
    /// Remove the manifest and all files, which releases every run and needs no free space.
    Remove(Change),
    /// Continue to create a file of this length.
    Create(u64),
}

/// What holds once a step has succeeded.
#[derive(Debug)]
pub(crate) struct Change {
    version: Version,
    /// The files that replay no longer reads.
    unlisted: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) runs: Runs,
    pub(crate) files: Files,
    pub(crate) runs_max: usize,
    /// See [`Manifest::is_corrupt`].
    is_corrupt: bool,
    version: Version,
    durable: Version,
    /// The directories with runs that have ended, and the version that releases them.
    unreleased: BTreeMap<String, Version>,
    waiters: Vec<(Version, oneshot::Sender<Written>)>,
    /// Whether commits have asked for another file.
    wants_spare: bool,
    paused_until: Duration,
    /// The time of the first commit that the manifest may not record, and the number of them.
    unrecorded: Option<(Duration, u64)>,
    /// A version that must be written although nothing waits for it.
    due: Version,
}

impl State {
    /// The state after the replay at startup, which has ended all runs except `runs`.
    pub(crate) fn recovered(runs: Runs, files: Files, is_corrupt: bool) -> Self {
        Self {
            runs,
            files,
            is_corrupt,
            version: 1,
            ..Self::default()
        }
    }

    pub(crate) fn is_corrupt(&self) -> bool {
        self.is_corrupt
    }

    pub(crate) fn set_corrupt(&mut self, is_corrupt: bool) {
        self.version += u64::from(self.is_corrupt != is_corrupt);
        self.is_corrupt = is_corrupt;
    }

    /// Whether a commit of about `len` bytes should go to a spare file.
    pub(crate) fn should_roll(&self, len: u64) -> bool {
        let active = self.files.active();
        self.files.has_spare()
            && active.is_none_or(|it| it.address.position > 0 && it.replay_len + len > it.file.len)
    }

    pub(crate) fn roll(&mut self, salt: u64, now: Duration) {
        self.files.roll(salt, now);
        self.unrecorded = None;
        self.wants_spare = false;
        self.version += 1;
    }

    /// Asks for a spare if a commit of about `len` bytes brings the need near. Returns whether the
    /// request is new.
    pub(crate) fn request_spare(&mut self, len: u64, now: Duration) -> bool {
        let is_near = (self.files.active()).is_none_or(|it| it.replay_len + len > it.file.len / 4);
        let may_ask = self.files.file_len() > 0 && now >= self.paused_until;
        is_near && may_ask && !std::mem::replace(&mut self.wants_spare, true)
    }

    /// Returns the run of a new entry of `dir`, or `None` if the journal cannot take it.
    pub(crate) fn add_entry(&mut self, dir: &str, span: Span, now: Duration) -> Option<RunId> {
        let file = self.files.active()?.sequence;
        let has_room = self.runs.count() < self.runs_max;
        let extended = self.runs.extend(dir, file, span);
        extended.or_else(|| has_room.then(|| self.runs.begin(dir, file, span, now)))
    }

    /// Records a successful commit of `len` bytes, which restore `saved_len` more.
    pub(crate) fn on_commit(&mut self, len: u64, saved_len: u64, now: Duration) {
        self.files.advance(len, saved_len);
        self.unrecorded.get_or_insert((now, 0)).1 += 1;
    }

    /// Makes a write of the manifest due if it lags too far behind the commits.
    pub(crate) fn on_tick(&mut self, now: Duration) {
        if let Some((since, count)) = self.unrecorded
            && RECORD_AFTER
                .iter()
                .any(|(age, least)| now >= since + *age && count >= *least)
        {
            self.version += 1;
            (self.unrecorded, self.due) = (None, self.version);
        }
    }

    /// Whether the owner of the oldest run should fsync its file.
    pub(crate) fn is_reclaim_due(&self, now: Duration) -> bool {
        let oldest = self.runs.oldest();
        oldest.is_some_and(|(file, began)| {
            self.files.is_old(file) || now >= began + RUN_AGE_MAX.get()
        })
    }

    /// Records that runs of `dir` have ended.
    pub(crate) fn on_runs_ended(&mut self, dir: &str) {
        self.version += 1;
        self.unreleased.insert(dir.to_owned(), self.version);
    }

    /// Whether replay could still apply a run of `dir` that has ended.
    pub(crate) fn is_unreleased(&self, dir: &str) -> bool {
        self.unreleased.contains_key(dir)
    }

    /// Returns a channel that completes when all changes so far are durable; `None` if they are.
    pub(crate) fn wait(&mut self) -> Option<oneshot::Receiver<Written>> {
        (self.durable < self.version).then(|| {
            let (sender, receiver) = oneshot::channel();
            self.waiters.push((self.version, sender));
            receiver
        })
    }

    /// Stops using the existing files. All runs are then due, and the journal is removed once they
    /// have ended, unless a new file exists by then.
    pub(crate) fn abandon_files(&mut self) {
        self.files.abandon();
        self.wants_spare = false;
    }

    /// Creates no file for a while.
    pub(crate) fn pause(&mut self, now: Duration) {
        self.wants_spare = false;
        self.paused_until = now + ERROR_PAUSE;
    }

    /// Turns the journal off, so that [`State::wait`] waits for its removal.
    pub(crate) fn close(&mut self) {
        self.files.set_limit(0);
        self.abandon_files();
        self.version += 1;
    }

    /// Chooses the next step. `exists` is set if any file of the journal may be on disk.
    pub(crate) fn next_step(&self, exists: bool) -> Option<Step> {
        let unlisted = Vec::from_iter(self.files.inactive().filter(|it| !self.runs.needs(*it)));
        let is_due = !self.waiters.is_empty() || !unlisted.is_empty() || self.durable < self.due;
        let change = Change {
            version: self.version,
            unlisted,
        };
        let is_needed = self.runs.count() > 0
            || self.is_corrupt
            || self.files.active().is_some()
            || self.files.has_spare();
        if is_due && is_needed {
            Some(Step::WriteManifest(self.manifest(&change.unlisted), change))
        } else if !is_needed && (is_due || exists && !self.wants_spare) {
            Some(Step::Remove(change))
        } else {
            let creates = self.wants_spare && self.files.may_create(|file| self.runs.pins(file));
            creates.then(|| Step::Create(self.files.file_len()))
        }
    }

    fn manifest(&self, unlisted: &[u64]) -> Manifest {
        let files = self.files.listed().iter();
        Manifest {
            is_corrupt: self.is_corrupt,
            files: files
                .filter(|(at, _)| !unlisted.contains(at))
                .map(|(_, file)| *file)
                .collect(),
            next_run: self.runs.next_id(),
            runs: self.runs.ids(),
        }
    }

    /// The directories with failed runs, and a manifest with only those runs.
    pub(crate) fn failed_runs(&self) -> (BTreeSet<String>, Manifest) {
        let (dirs, runs) = self.runs.failed().unzip();
        let mut files = self.files.listed().clone();
        if let Some(active) = self.files.active() {
            // Commits of other owners continue after this position.
            let file = files.get_mut(&active.sequence).expect("it is listed");
            file.len = file.committed;
        }
        files.retain(|at, _| self.runs.pins(*at));
        let (files, next_run) = (files.into_values().collect(), RunId(u64::MAX));
        (
            dirs,
            Manifest {
                is_corrupt: false,
                files,
                next_run,
                runs,
            },
        )
    }

    /// Records that `change` is durable.
    pub(crate) fn finish_step(&mut self, Change { version, unlisted }: Change) {
        assert!(
            self.durable <= version,
            "version {version} follows {}",
            self.durable
        );
        self.durable = version;
        unlisted.into_iter().for_each(|file| self.files.free(file));
        self.unreleased.retain(|_, needed| *needed > version);
        for (_, waiter) in self
            .waiters
            .extract_if(.., |(needed, _)| *needed <= version)
        {
            let _ = waiter.send(Ok(()));
        }
    }

    pub(crate) fn fail_waiters(&mut self, error: &DiskError) {
        for (_, waiter) in self.waiters.drain(..) {
            let _ = waiter.send(Err(error.clone()));
        }
    }
}
