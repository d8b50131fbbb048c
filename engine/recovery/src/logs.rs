//! Opens, appends to and fsyncs the logs of a stopped broker, one at a time.

use highwater_log::{
    DataDir, DataDirOptions, Log, LogConfig, OpenOptions, PageCacheTrust, read_checkpoints,
    stored_partition,
};
use highwater_record::StagedBatch;
use highwater_runtime::{DiskError, DiskErrorKind, Kv, Runtime};
use highwater_types::{
    BrokerId, LeaderEpoch, LevelRange, Offset, TopicIdPartition, TopicPartition,
};

use crate::corrections::{open_transactions, pending_commits};
use crate::error::ReadLogError;
use crate::{RecoveryError, ReplicaLog};

/// An open data directory. The checkpoint never advances, so the next broker sees any changes as
/// those of a process that crashed soon after its startup.
pub(crate) struct Logs<'a> {
    runtime: &'a Runtime,
    kv: Option<&'a Kv>,
    pub(crate) data_dir: DataDir,
}

impl<'a> Logs<'a> {
    /// Opens the data directory, and replays its journal.
    pub(crate) async fn open(
        runtime: &'a Runtime,
        kv: Option<&'a Kv>,
        node_id: BrokerId,
        supported: LevelRange,
    ) -> Result<Self, RecoveryError> {
        let options = DataDirOptions {
            node_id,
            supported,
            ignored: Vec::new(),
        };
        let data_dir = DataDir::open(runtime, options).await?;
        Ok(Self {
            runtime,
            kv,
            data_dir,
        })
    }

    /// Describes all logs, and closes the directory.
    pub(crate) async fn describe_all(self) -> Result<Vec<ReplicaLog>, RecoveryError> {
        let (disk, data_dir) = (self.runtime.disk(), &self.data_dir);
        let (mut names, mut logs) = (data_dir.partitions()?, Vec::new());
        names.sort();
        for name in names {
            if let Some((topic_id, _)) = stored_partition(disk, &name.to_string())? {
                let key = TopicIdPartition::new(topic_id, name.partition);
                logs.push(self.describe(&name, key).await?);
            }
        }
        let losses = data_dir.possible_losses();
        for log in &mut logs {
            log.is_damaged |= losses.contains(&log.key);
        }
        // The operator may decide against the recovery, so a clean shutdown must stay one.
        if data_dir.was_fully_synced() && losses.is_empty() {
            let checkpoints = read_checkpoints(disk)?.by_partition.into_iter();
            data_dir
                .close(checkpoints.map(|(key, it)| (key.topic, key.partition, it)))
                .await?;
        } else {
            data_dir.journal().close().await?;
        }
        disk.sync_dir("").await?;
        Ok(logs)
    }

    async fn describe(
        &self,
        name: &TopicPartition,
        key: TopicIdPartition,
    ) -> Result<ReplicaLog, RecoveryError> {
        let log = self.open_log(name, key).await?;
        let last = log.end().0.checked_sub(1).map(Offset);
        Ok(ReplicaLog {
            topic: name.topic.to_string(),
            key,
            end: log.end(),
            // Retention may have deleted the last record.
            last_epoch: last.and_then(|last| log.epochs().epoch_at(last).or(log.epochs().newest())),
            newest_epoch: log.epochs().newest(),
            is_damaged: log.segments().any(|it| it.broken),
            open_transactions: open_transactions(&log).map(|(it, _)| it).collect(),
            commits: pending_commits(&log, &name.topic, key).map_err(|error| error.of(name))?,
        })
    }

    /// Runs the crash recovery of a log as a broker would, and makes the result durable.
    pub(crate) async fn open_log(
        &self,
        name: &TopicPartition,
        key: TopicIdPartition,
    ) -> Result<Log, RecoveryError> {
        let (runtime, data_dir) = (self.runtime, &self.data_dir);
        let record_loss = || data_dir.record_possible_loss(key.topic, key.partition);
        data_dir.record_journal_loss(key);
        let restored = data_dir
            .journal()
            .restore(&name.to_string(), Box::pin(record_loss()))
            .await;
        restored.inspect_err(|_| self.invalidate_page_cache())?;
        let options = OpenOptions {
            topic_id: key.topic,
            config: LogConfig::default(),
            clean: data_dir.was_clean(),
            checkpoint: data_dir.checkpoint_of(key.topic, key.partition),
            page_cache_trusted: data_dir.trusts_page_cache(),
        };
        let opened = Log::open(runtime, self.kv, name, options, runtime.wall_ms());
        let (mut log, report) = opened.map_err(|error| ReadLogError::from(error).of(name))?;
        if data_dir.is_possible_loss(&report) {
            record_loss().await;
        }
        if report.no_space {
            return Err(disk_full(name).into());
        }
        self.sync(&mut log, name).await?;
        Ok(log)
    }

    /// Removes the checkpoints of partitions that restart at offset 0. A broker would otherwise
    /// continue after the offsets of a missing directory.
    pub(crate) async fn remove_checkpoints(
        &self,
        is_empty: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<(), RecoveryError> {
        let checkpoints = read_checkpoints(self.runtime.disk())?.by_partition;
        if checkpoints.keys().any(&is_empty) {
            let kept = checkpoints.into_iter().filter(|(key, _)| !is_empty(key));
            let kept = kept.map(|(key, it)| (key.topic, key.partition, it));
            self.data_dir.publish_checkpoint(kept).await?;
        }
        Ok(())
    }

    /// Durably appends `batches` as the leader of `epoch`.
    pub(crate) async fn append(
        &self,
        (log, name): (&mut Log, &TopicPartition),
        epoch: LeaderEpoch,
        batches: Vec<StagedBatch>,
    ) -> Result<(), RecoveryError> {
        if batches.is_empty() {
            return Ok(());
        }
        log.become_leader(epoch)?;
        for mut batch in batches {
            log.append(&mut batch, epoch, self.runtime.wall_ms())?;
        }
        Ok(self.sync(log, name).await?)
    }

    async fn sync(&self, log: &mut Log, name: &TopicPartition) -> Result<(), DiskError> {
        while let Some(job) = log.begin_sync() {
            log.finish_sync(
                job.run()
                    .await
                    .inspect_err(|_| self.invalidate_page_cache())?,
            );
        }
        if log.needs_sync() {
            return Err(log.failure().cloned().unwrap_or_else(|| disk_full(name)));
        }
        Ok(())
    }

    fn invalidate_page_cache(&self) {
        PageCacheTrust::default().sync_failed(self.runtime.disk());
    }
}

pub(crate) fn disk_full(name: &TopicPartition) -> DiskError {
    DiskError {
        op: "sync",
        path: name.to_string(),
        kind: DiskErrorKind::Full,
    }
}
