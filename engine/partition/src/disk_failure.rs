//! Takes a partition offline after a failed write or sync, and recovers it by reopening its log.
//!
//! The failed operation is never retried, because the state of the file is unknown. A leader that
//! has other replicas resigns meanwhile.

use std::time::Duration;

use highwater_log::{Log, LogError, OpenOptions};
use highwater_runtime::{Backoff, DiskError, error};
use highwater_types::Offset;

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{AckError, Offsets, Partition};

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

/// Disk failures.
impl Partition {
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
        state.spawn_recovery();
    }

    /// Retries with backoff until the log is reopened. Batches that are not durable are rewritten.
    async fn recover(&self) {
        let mut backoff = Backoff::OUTAGE;
        loop {
            backoff.wait(&self.runtime).await;
            let group_commit = {
                let mut state = self.lock();
                if !state.lifecycle.is_offline() {
                    return;
                }
                if state.sync.is_running() {
                    continue;
                }
                // Excludes sync jobs, other recoveries and the removal of the directory.
                state.sync.begin_background_fsync(self.runtime.mono());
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
            if state.sync.end_background_fsync() {
                state.sync.stop();
            }
            if state.lifecycle.is_deleted() {
                return;
            }
            let restored = restored.map_err(|error| LogError::Disk(error).into());
            match restored.and_then(|()| state.reopen()) {
                Ok(()) => return state.go_online(),
                Err(error) => state.lifecycle.set_offline(error.to_string()),
            }
        }
    }
}

impl ReplicaState {
    pub(crate) fn on_sync_failure(&mut self, failure: DiskError) {
        self.log.fail(failure.clone());
        self.on_disk_failure(failure);
    }

    /// Takes the partition offline after a failed write or sync, fails its delayed requests and
    /// starts recovery from disk. The failed operation is never retried on the same file.
    pub(crate) fn on_disk_failure(&mut self, failure: DiskError) {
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
        self.spawn_recovery();
    }

    fn spawn_recovery(&self) {
        let partition = self.partition();
        let recovery = async move { partition.recover().await };
        self.runtime.spawn("partition-recovery", recovery);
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
        self.check();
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

    /// Resumes appends and replication after the log was reopened.
    fn go_online(&mut self) {
        self.runtime.mark("partition.recovered");
        self.lifecycle.set_online();
        self.accept_producer_loss();
        self.update_last_stable();
        if let Role::Resigned { send_at, .. } = &mut self.role {
            *send_at = Duration::ZERO;
        }
        // A sync that completed while the partition was offline did not advance the
        // high watermark, and there may be no further sync.
        self.advance_high_watermark();
        self.tail.clear();
        self.delayed_fetches.wake();
        self.notify_subscribers();
        self.start_sync();
        self.repair_lost_range();
        self.check();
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
        let old_end = self.log.end();
        // If the disk has lost the file `unsynced-acks`, the next sync restores it.
        self.config.fsync |= !log.may_have_unsynced_acks();
        log.set_journal(self.config.journal());
        log.inherit_from(&self.log);
        self.log = log;
        self.suspects.on_open(self.log.segments());
        if self.role.is_leader()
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
        self.adopt_recovered_offsets(old_end);
        Ok(())
    }

    /// Updates the watermarks after the log, which ended at `old_end`, was reopened.
    fn adopt_recovered_offsets(&mut self, old_end: Offset) {
        let (start, end) = (self.log.start(), self.log.end());
        let committed = self.offsets.high_watermark;
        if !self.role.is_leader() || self.role.has_other_replicas() {
            // Other replicas have whatever this one lost. Adopt the recovered offsets and refetch
            // the rest.
            self.lost.refetch_to(old_end);
            self.offsets.truncate(start, end);
            self.append_sizes.truncate(end);
            return;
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
            let may_be_committed = self.sync.blocks_reads() && committed < end;
            self.sync.block_reads_until(may_be_committed.then_some(end));
        }
        self.offsets.check();
    }
}
