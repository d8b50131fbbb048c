//! Syncs, and recovery from disk failures. A partition has one sync at a time: a commit of the
//! journal (`group_commit`), or else a job with its own fsyncs. All batches appended during a sync
//! share the next one, and no append blocks on a sync.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Log, LogError, OpenOptions, SyncDone, SyncJob};
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{DiskError, error};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{AckError, Offsets, Partition, Status};

/// How long an offline partition waits before it first tries to recover from disk. The pause
/// doubles after each failed attempt, up to [`RECOVERY_PAUSE_MAX`].
const RECOVERY_PAUSE: Duration = Duration::from_millis(500);
const RECOVERY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// A sync that takes longer than this may still be in progress, and then fail, when the process is
/// killed. The next startup must then not trust the page cache.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Why an offline partition stays offline.
#[derive(Debug, thiserror::Error)]
enum ReopenError {
    #[error(transparent)]
    Log(#[from] LogError),
    /// Records after the last successful sync may never become durable unless they are rewritten,
    /// which must happen before any further append. The disk has no space for that.
    #[error("no space on the disk to rewrite the unsynced records")]
    NoSpace,
}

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
        if state.log.lacks_space_for_start() && state.check_writable().is_ok() {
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
        self.syncs_ended().await;
    }

    /// Waits until no sync or flush is running.
    async fn syncs_ended(&self) {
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
        self.syncs_ended().await;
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
                state.continue_sync();
            }
            Err(failure) => {
                state.sync.stop();
                state.sync_failed(failure);
            }
        }
    }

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

    /// Takes the partition offline because another release wrote one of its files. No recovery is
    /// started, and retention, compaction and repair stop.
    pub fn on_unknown_format(&self, error: &DiskError) {
        self.lock().on_unknown_format(error);
    }

    /// Keeps the partition offline until the disk has space. Used when startup found no space to
    /// rewrite unsynced records or to continue after a torn tail.
    ///
    /// With `durability=fsync` reads are not served either. A previous incarnation may have seen
    /// the sync of these records fail, so a power loss could drop them, and a high watermark below
    /// them could be lower than one that clients have seen.
    pub fn take_offline_for_space(&self) {
        self.runtime.mark("partition.awaits-space");
        let mut state = self.lock();
        state
            .lifecycle
            .set_offline(ReopenError::NoSpace.to_string());
        let partition = state.partition();
        drop(state);
        self.runtime.spawn(
            "partition-recovery",
            async move { partition.recover().await },
        );
    }

    /// Retries with backoff until the log is reopened. Batches that are not durable are rewritten.
    async fn recover(&self) {
        let mut pause = RECOVERY_PAUSE;
        loop {
            self.runtime.sleep(pause).await;
            pause = (pause * 2).min(RECOVERY_PAUSE_MAX);
            let group_commit = {
                let mut state = self.lock();
                if !state.lifecycle.is_offline() {
                    return;
                }
                if state.sync.is_running() {
                    continue;
                }
                // Keeps sync jobs, other recoveries and the removal of the directory away.
                state.sync.begin_flush(self.runtime.mono());
                state.config.group_commit.clone()
            };
            let mut restored = Ok(());
            if let Some(group_commit) = group_commit {
                // Records that a corrupt journal has lost are found missing when the log is opened.
                let dir = self.name().to_string();
                restored = group_commit
                    .journal()
                    .restore(&dir, Box::pin(async {}))
                    .await;
            }
            let mut state = self.lock();
            if state.sync.end_flush() {
                state.sync.stop();
            }
            if state.lifecycle.is_deleted() {
                return;
            }
            let restored = restored.map_err(|error| LogError::Disk(error).into());
            match restored.and_then(|()| state.reopen()) {
                Ok(()) => {
                    self.runtime.mark("partition.recovered");
                    state.lifecycle.set_online();
                    state.accept_producer_loss();
                    state.update_last_stable();
                    if let Role::Resigned { ask_at, .. } = &mut state.role {
                        *ask_at = Duration::ZERO;
                    }
                    // A sync that completed while the partition was offline did not advance the
                    // high watermark, and there may be no further sync.
                    state.advance_high_watermark();
                    state.tail.clear();
                    state.delayed_fetches.wake();
                    state.notify_subscribers();
                    state.start_sync();
                    state.repair_lost_range();
                    return;
                }
                Err(error) => state.lifecycle.set_offline(error.to_string()),
            }
        }
    }
}

impl ReplicaState {
    /// Starts syncing unless a sync is running, so that everything appended so far gets synced.
    pub(crate) fn start_sync(&mut self) {
        if self.sync.request() {
            self.continue_sync();
        }
    }

    /// Begins the next sync, or stops syncing if none is due.
    pub(crate) fn continue_sync(&mut self) {
        if let Some(group_commit) = &self.config.group_commit
            && self.lifecycle.is_online()
            && self.log.may_commit()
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
        if self.sync.defer_during_flush() {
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
            self.disk_failed(failure);
        }
        job
    }

    pub(crate) fn on_synced(&mut self) {
        if self.lifecycle.is_online() {
            self.advance_high_watermark();
            // A follower reports its new synced offset to its leader.
            self.notify_subscribers();
        }
    }

    pub(crate) fn sync_failed(&mut self, failure: DiskError) {
        self.log.fail(failure.clone());
        self.disk_failed(failure);
    }

    /// Takes the partition offline after a failed write or sync, fails its delayed requests and
    /// starts recovery from disk. The failed operation is never retried on the same file.
    pub(crate) fn disk_failed(&mut self, failure: DiskError) {
        let why = failure.to_string();
        // Do this first: the next incarnation must not trust the page cache.
        self.config.page_cache.sync_failed(self.runtime.disk());
        self.runtime.mark("partition.offline");
        if self.lifecycle.is_deleted() {
            return;
        }
        if self.lifecycle.is_online() {
            self.config.counters.disk_failures.add(1);
            self.log_failure(&why);
        }
        self.take_offline(why);
        let partition = self.partition();
        self.runtime.spawn(
            "partition-recovery",
            async move { partition.recover().await },
        );
    }

    pub(crate) fn on_unknown_format(&mut self, error: &DiskError) {
        if self.lifecycle.is_online() {
            let name = self.name();
            error!(self.runtime, topic = %name.topic, partition = name.partition, "partition {name} is offline: {error}");
            self.take_offline(error.to_string());
        }
    }

    fn take_offline(&mut self, why: String) {
        self.lifecycle.set_offline(why.clone());
        self.delayed_produces.fail_all(&AckError::Storage(why));
        self.resign(Duration::ZERO);
        self.delayed_fetches.wake();
    }

    /// Logs why the partition goes offline, unless another failure was logged recently.
    fn log_failure(&mut self, why: &str) {
        if self.lifecycle.try_log_failure(self.runtime.mono()) {
            log_replica!(
                error,
                self,
                "partition {} is offline until it recovers: {why}; further failures within a \
                 minute are not logged",
                self.name()
            );
        }
    }

    /// Reopens the log. Recovery starts from the last position known to be durable.
    fn reopen(&mut self) -> Result<(), ReopenError> {
        let options = OpenOptions {
            topic_id: self.key.topic,
            config: self.config.log.clone(),
            clean: false,
            checkpoint: Some(self.log.checkpoint()),
            page_cache_trusted: false,
        };
        let now_ms = self.runtime.wall_ms();
        let (mut log, report) = Log::open(
            &self.runtime,
            self.kv.as_ref(),
            self.name(),
            options,
            now_ms,
        )?;
        if self.lifecycle.logs_recovery() {
            let name = self.name();
            log_replica!(info, self, "partition {name} recovered: {report}");
        }
        if report.no_space {
            return Err(ReopenError::NoSpace);
        }
        let (start, end, had) = (log.start(), log.end(), self.log.end());
        log.set_journal(self.config.journal());
        log.inherit_from(&self.log);
        self.log = log;
        self.suspects.on_open(self.log.segments());
        if matches!(self.role, Role::Leading(_))
            && let Err(error) = self.log.become_leader(self.epoch)
        {
            // Only records from a newer leader could cause this, and a sole replica has none.
            log_replica!(
                error,
                self,
                "{}: cannot record the leader epoch: {error}",
                self.name()
            );
        }
        self.lost.record(&report);
        let committed = self.offsets.high_watermark;
        if !matches!(&self.role, Role::Leading(leader_state) if leader_state.is_sole_replica()) {
            // Other replicas have whatever this one lost. Adopt the recovered offsets and refetch
            // the rest.
            self.lost.refetch_to(had);
            self.offsets.truncate(start, end);
            self.append_sizes.truncate(end);
            return Ok(());
        }
        // The log start offset that clients have seen may not have been durable, so restore it.
        let start = self.log.delete_before(self.offsets.start.min(end));
        let start = start.expect("the offset is at most the log end");
        self.append_sizes.truncate(end);
        if end < committed {
            // The records were committed with `durability=replicated`, or the journal is corrupt.
            self.report_unsynced_loss(end);
            self.offsets = Offsets::at(start, end);
            self.sync.block_reads_until(None);
        } else {
            self.offsets.end = end;
            let is_unproven = self.sync.blocks_reads() && committed < end;
            self.sync.block_reads_until(is_unproven.then_some(end));
        }
        self.offsets.check();
        Ok(())
    }
}
