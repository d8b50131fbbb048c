//! Makes appended records durable.
//!
//! ```text
//!  start_sync --> begin_next_sync --+--> journal commit (`group_commit`) --+--> on_synced
//!                      ^            +--> sync job with its own fsyncs -----+        |
//!                      +------------------- more to sync ---------------------------+
//! ```
//! A partition runs one sync at a time. All batches appended during a sync share the next one, and
//! no append blocks on a sync.
//!
//! A *sync* is either of the two. A journal commit only makes records durable on this broker; they
//! are committed in Kafka's sense once the high watermark passes them. A *background fsync* later
//! makes them durable in their segment, so that their space in the journal can be reused.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::{SyncDone, SyncJob};
use highwater_runtime::DiskError;
use highwater_runtime::task::{Either, select_biased};

use crate::replica_state::ReplicaState;
use crate::{Partition, Status};

/// A sync that takes longer than this may still be in progress, and then fail, when the process is
/// killed. The next startup must then not trust the page cache.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Fsyncs.
impl Partition {
    /// Starts a sync of everything appended so far, even with `durability=replicated`.
    pub fn flush(&self) {
        let mut state = self.lock();
        if state.lifecycle.is_online() {
            state.start_sync();
        }
    }

    /// Writes `partition.meta` again if the last sync job had no space for it, and the disk is no
    /// longer full. An idle partition has no later sync that would, and compaction waits for it.
    pub fn retry_stalled_sync(&self) {
        let mut state = self.lock();
        if state.log.lacks_space_for_start() && state.check_may_rewrite().is_ok() {
            self.runtime.mark("partition.meta-retried");
            state.log.publish_start();
            state.start_sync();
        }
    }

    /// How long the sync in progress, or the last one since the previous call, has taken at `now`.
    pub fn take_sync_latency(&self, now: Duration) -> Duration {
        self.lock().sync.take_latency(now)
    }

    /// Waits until everything appended so far is durable, or the disk failed.
    pub async fn sync_now(&self) {
        self.flush();
        self.await_sync_idle().await;
    }

    /// Waits until no sync or background fsync is running.
    async fn await_sync_idle(&self) {
        let Some(ended) = self.lock().sync.wait() else {
            return;
        };
        // A dropped sender also means that the task is gone.
        let _ = ended.await;
    }

    /// Waits until all writes to this deleted partition have finished. Only then may its directory
    /// be removed and its name reused.
    pub async fn await_deleted(&self) {
        assert_eq!(
            self.status(),
            Status::Deleted,
            "{} is not deleted",
            self.name()
        );
        if self.lock().sync.is_running() {
            self.runtime.mark("partition.deletion-waited");
        }
        self.await_sync_idle().await;
    }

    /// Runs one sync job, if one is due.
    async fn run_sync(self: Arc<Self>) {
        let Some(job) = self.lock().begin_job() else {
            return;
        };
        let result = self.run_job(job).await;
        let state = &mut *self.lock();
        let duration = state.sync.end_job(self.runtime.mono());
        state.config.counters.fsyncs.observe(duration);
        match result {
            _ if state.lifecycle.is_deleted() => state.sync.stop(),
            Ok(done) => {
                state.log.finish_sync(done);
                state.on_synced();
                state.begin_next_sync();
            }
            Err(failure) => {
                state.sync.stop();
                state.on_sync_failure(failure);
            }
        }
    }

    /// Runs `job`. While it is slow, and if it then fails, `PageCacheTrust` tells the next startup not
    /// to trust the page cache.
    pub(crate) async fn run_job(&self, job: SyncJob) -> Result<SyncDone, DiskError> {
        let mut run = pin!(job.run());
        if let Either::First(result) =
            select_biased(run.as_mut(), self.runtime.sleep(SLOW_SYNC)).await
        {
            return result;
        }
        let (trust, disk) = (
            Arc::clone(&self.lock().config.page_cache),
            self.runtime.disk(),
        );
        trust.slow_sync_started(disk);
        let result = run.await;
        if result.is_ok() {
            trust.slow_sync_finished(disk);
        }
        result
    }
}

impl ReplicaState {
    /// Starts syncing unless a sync is running, so that everything appended so far gets synced.
    pub(crate) fn start_sync(&mut self) {
        if self.sync.request() {
            self.begin_next_sync();
        }
    }

    /// Begins the next sync, or stops syncing if none is due.
    pub(crate) fn begin_next_sync(&mut self) {
        if let Some(group_commit) = &self.config.group_commit
            && self.lifecycle.is_online()
            && self.log.can_sync_via_journal()
        {
            self.sync.begin_job(self.runtime.mono());
            group_commit.enqueue(&self.owner);
        } else if self.log.needs_sync() || self.log.failure().is_some() {
            self.runtime
                .spawn("partition-sync", self.partition().run_sync());
        } else {
            self.sync.stop();
        }
    }

    fn begin_job(&mut self) -> Option<SyncJob> {
        if self.sync.defer_during_background_fsync() {
            return None;
        }
        // With `durability=replicated`, records appended during a sync wait for the next flush
        // interval. Otherwise a busy partition would fsync without pause.
        let is_due =
            self.sync.take_request() || self.config.fsync || self.log.has_unsynced_structure();
        // The directory of a deleted partition may soon belong to a new topic with the same name.
        let is_due = is_due && !self.lifecycle.is_deleted();
        let job = is_due.then(|| self.log.begin_sync()).flatten();
        match job {
            Some(_) => self.sync.begin_job(self.runtime.mono()),
            None => self.sync.stop(),
        }
        if self.lifecycle.is_online()
            && let Some(failure) = self.log.failure().cloned()
        {
            self.on_disk_failure(failure);
        }
        job
    }

    /// Called after a journal commit or a sync job, which may have advanced the fsynced offset.
    pub(crate) fn on_synced(&mut self) {
        if self.lifecycle.is_online() {
            self.update_durability();
            self.advance_high_watermark();
            // A follower reports its new synced offset to its leader.
            self.notify_subscribers();
        }
    }
}
