//! The handle through which all logs of a data directory use its journal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};

use highwater_runtime::task::Semaphore;
use highwater_runtime::{DiskError, Lock, LogLimiter, Runtime, warn};
use highwater_types::plant;

use crate::buffer::{BufferRoom, Buffers};
use crate::format::Decode;
use crate::manifest::RUNS_MAX;
use crate::restore::LastReplay;
use crate::runs::Runs;
use crate::state::State;
use crate::store::Store;

/// The journal takes at most this part of its file system.
const VOLUME_DIVISOR: u64 = 50;

/// The write-ahead journal of a data directory. Clones share it. It takes no entries until
/// [`Journal::set_limit`] is called, and creates its files when commits first need them.
#[derive(Clone)]
pub struct Journal(Arc<Shared>);

struct Shared {
    runtime: Runtime,
    is_enabled: AtomicBool,
    allows_encoded: AtomicBool,
    decode: Decode,
    buffers: Buffers,
    /// Allows one replay at a time.
    replays: Semaphore,
    inner: Lock<Inner>,
}

pub(crate) struct Inner {
    pub(crate) state: State,
    /// `None` while the background task has it.
    pub(crate) store: Option<Store>,
    pub(crate) counts: JournalSample,
    pub(crate) is_committing: bool,
    pub(crate) last_commit_len: u64,
    pub(crate) last_replay: LastReplay,
    error_log: LogLimiter,
}

/// The journal's metrics. The counts are since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalSample {
    /// The approximate size of the journal files.
    pub size_bytes: u64,
    /// Successful commits.
    pub commits: u64,
    /// Entries that were rejected because the journal was absent or full.
    pub rejected: u64,
    /// Failed writes of commits or of the manifest.
    pub errors: u64,
}

impl Journal {
    pub(crate) fn new(runtime: &Runtime, decode: Decode, state: State, store: Store) -> Self {
        Self(Arc::new(Shared {
            runtime: runtime.clone(),
            is_enabled: AtomicBool::new(false),
            allows_encoded: AtomicBool::new(false),
            decode,
            buffers: Buffers::new(),
            replays: Semaphore::new(1),
            inner: Lock::new(Inner {
                state,
                store: Some(store),
                counts: JournalSample::default(),
                is_committing: false,
                last_commit_len: 0,
                last_replay: LastReplay::default(),
                error_log: LogLimiter::default(),
            }),
        }))
    }

    /// Limits the files to `bytes` in total, and to 2 % of the file system. Less than 64 KiB turns
    /// the journal off. Call it periodically: it also starts background work that is due.
    pub fn set_limit(&self, bytes: u64) {
        let limits = self.runtime().limits();
        let volume = self.runtime().disk().volume();
        self.0.buffers.on_measured(&volume);
        let mut inner = self.lock();
        let state = &mut inner.state;
        // A file with entries has unsynced writes, so closing it would fsync it on a serving core.
        let files_max = limits.map_or(u64::MAX, |it| it.open_files_max / 2);
        state.runs_max = files_max.min(RUNS_MAX.get() as u64) as usize;
        // The size of some file systems varies with their use, so only its magnitude is taken.
        let share = volume.total_bytes.map_or(u64::MAX, |total| {
            1 << (total / VOLUME_DIVISOR).max(1).ilog2()
        });
        if state.files.set_limit(bytes.min(share)) {
            state.abandon_files();
        }
        state.on_tick(self.runtime().mono());
        (self.0.is_enabled).store(state.files.file_len() > 0, Ordering::Relaxed);
        self.start_store(inner);
    }

    /// Whether [`Journal::next_to_reclaim`] would return a directory.
    #[must_use]
    pub fn is_reclaim_due(&self) -> bool {
        self.lock().state.is_reclaim_due(self.runtime().mono())
    }

    /// The directory whose owner must fsync its file next, so that journal space can be reused.
    /// Each run is returned once. The journal does not fsync a file that is in use, because of two
    /// concurrent fsyncs only one would see an error.
    #[must_use]
    pub fn next_to_reclaim(&self) -> Option<String> {
        let state = &mut self.lock().state;
        let is_due = state.is_reclaim_due(self.runtime().mono());
        is_due.then(|| state.runs.pop_oldest()).flatten()
    }

    /// Records that the owner of `dir` is about to fsync its file. It may add entries meanwhile.
    pub fn begin_fsync(&self, dir: &str) {
        self.lock().state.runs.begin_fsync(dir);
        plant!("journal-reclaims-before-fsync" => self.finish_fsync(dir));
    }

    /// Records that the fsync succeeded, so that the entries before it are no longer needed.
    /// After a failed fsync the journal may hold their only copy: call [`Journal::restore`] instead.
    pub fn finish_fsync(&self, dir: &str) {
        self.end_runs(dir, Runs::finish_fsync);
    }

    /// Records that the owner of `dir` has durably replaced the file of [`crate::Commit::replace`], and
    /// waits until no replay can put older content back.
    ///
    /// # Errors
    /// As [`Journal::release`].
    pub async fn release_replacement(&self, dir: &str) -> Result<(), DiskError> {
        self.end_runs(dir, Runs::end_replacement);
        self.release(dir).await
    }

    /// Ends the runs of `dir` without an fsync, because its files are no longer needed.
    pub fn discard(&self, dir: &str) {
        self.end_runs(dir, Runs::end_all);
    }

    fn end_runs(&self, dir: &str, end: fn(&mut Runs, &str) -> bool) {
        let mut inner = self.lock();
        if end(&mut inner.state.runs, dir) {
            inner.last_replay.unrestored.remove(dir);
            inner.state.on_runs_ended(dir);
            self.start_store(inner);
        }
    }

    /// Waits until no replay can apply the runs of `dir` that have ended.
    ///
    /// # Errors
    /// The disk has failed repeatedly. The files in `dir` must not change until a retry succeeds.
    pub async fn release(&self, dir: &str) -> Result<(), DiskError> {
        let is_unreleased = self.lock().state.is_unreleased(dir);
        if is_unreleased {
            self.write_manifest().await
        } else {
            Ok(())
        }
    }

    /// Whether entries were lost, in this or an earlier run of the broker. Any log may then lack
    /// acknowledged records.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.lock().state.is_corrupt()
    }

    /// Durably clears [`Journal::is_corrupt`], once the loss has been reported.
    ///
    /// # Errors
    /// The disk has failed repeatedly; retry.
    pub async fn clear_corrupt(&self) -> Result<(), DiskError> {
        self.lock().state.set_corrupt(false);
        self.write_manifest().await
    }

    /// Turns the journal off, and removes it unless a run is still live.
    ///
    /// # Errors
    /// The disk has failed repeatedly. The next startup replays the journal.
    pub async fn close(&self) -> Result<(), DiskError> {
        self.0.is_enabled.store(false, Ordering::Relaxed);
        self.lock().state.close();
        if self.lock().store.as_ref().is_some_and(|it| !it.exists()) {
            return Ok(());
        }
        self.write_manifest().await
    }

    /// The account of the owners' buffers.
    #[must_use]
    pub fn buffers(&self) -> &Buffers {
        &self.0.buffers
    }

    /// What an owner may do with the bytes of its next append.
    #[must_use]
    pub fn buffer_room(&self) -> BufferRoom {
        if self.0.is_enabled.load(Ordering::Relaxed) {
            self.0.buffers.room()
        } else {
            BufferRoom::None
        }
    }

    /// Allows [`crate::Content::Encoded`] and [`crate::Commit::replace`], once no release that cannot
    /// replay them opens the directory.
    pub fn allow_encoded(&self) {
        self.0.allows_encoded.store(true, Ordering::Relaxed);
    }

    /// Whether [`Journal::allow_encoded`] was called.
    #[must_use]
    pub fn allows_encoded(&self) -> bool {
        self.0.allows_encoded.load(Ordering::Relaxed)
    }

    /// The current metrics.
    #[must_use]
    pub fn sample(&self) -> JournalSample {
        let inner = self.lock();
        JournalSample {
            size_bytes: inner.state.files.bytes(),
            ..inner.counts
        }
    }

    /// Waits until the manifest has all changes so far, or is durably removed.
    pub(crate) async fn write_manifest(&self) -> Result<(), DiskError> {
        let Some(written) = self.lock().state.wait() else {
            return Ok(());
        };
        self.start_store(self.lock());
        written
            .await
            .expect("the state keeps the sender until it responds")
    }

    /// Starts the background task if it has work and is not running.
    pub(crate) fn start_store(&self, mut inner: MutexGuard<'_, Inner>) {
        let Inner { state, store, .. } = &mut *inner;
        let store = store.take_if(|store| state.next_step(store.exists()).is_some());
        drop(inner);
        if let Some(store) = store {
            self.runtime()
                .spawn("journal-store", store.run(self.clone()));
        }
    }

    /// Gives up the current files after a failed write. Logs use their own fsyncs for a while.
    pub(crate) fn on_write_error(&self, error: &DiskError) {
        let (runtime, mut inner) = (self.runtime(), self.lock());
        inner.state.abandon_files();
        inner.state.pause(runtime.mono());
        inner.counts.errors += 1;
        let is_logged = inner
            .error_log
            .try_log(runtime.mono(), LogLimiter::INTERVAL)
            .is_some();
        self.start_store(inner);
        runtime.mark("journal.write-failed");
        if is_logged {
            warn!(
                runtime,
                "{error}. No records are lost: each partition is fsynced separately until a new \
                 journal exists. Check the disk"
            );
        }
    }

    pub(crate) fn replays(&self) -> &Semaphore {
        &self.0.replays
    }

    pub(crate) fn decode(&self) -> Decode {
        self.0.decode
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.inner.lock()
    }
}
