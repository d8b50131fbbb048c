//! Opens the partitions at startup: recovers each log and records the findings in the
//! [`StartReport`].

use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Log, LogError, OpenOptions, RecoveryReport};
use highwater_metadata::Topic;
use highwater_partition::{Partition, Status};
use highwater_runtime::{DiskErrorKind, Lock};
use highwater_types::{Knob, LeaderEpoch, ProducerId, TopicIdPartition, TopicPartition, plant};

use crate::base::catalog::{Catalog, HostedPartition, TopicEntry};
use crate::replicas::logs::start_report::StartReport;
use crate::replicas::logs::{LogManager, partition_name};

/// How many recovered logs are fsynced concurrently: half of the disk's sync threads.
const RECOVERY_SYNCS: Knob<usize> = Knob::new("log.recovery.syncs", 4);

/// After opening logs for `OPEN_LIMIT`, the task yields to other tasks of this core for
/// `YIELD_TIME`.
const OPEN_LIMIT: Duration = Duration::from_millis(50);
const YIELD_TIME: Duration = Duration::from_millis(1);

impl LogManager {
    /// Opens every partition of which this broker has a replica.
    pub(crate) async fn open_topics(&self, report: &mut StartReport) {
        let ctx = &self.ctx;
        self.maintain_journal();
        let mut rested = ctx.runtime.mono();
        let state = ctx.metadata.state();
        let mut catalog = Catalog::default();
        let mut created = Vec::new();
        for topic in state.topics() {
            let settings = ctx.metadata.topic_settings(topic);
            let mut entry = TopicEntry {
                name: Arc::clone(&topic.name),
                id: topic.id,
                internal: topic.internal,
                settings,
                partitions: Vec::with_capacity(topic.partitions.len()),
            };
            for (index, state) in topic.partitions.iter().enumerate() {
                if !state.replicas.contains(&ctx.metadata.broker()) {
                    entry.partitions.push(HostedPartition::None);
                    continue;
                }
                let partition = self.open_partition(topic, &entry, index, report).await;
                if ctx.runtime.mono() >= rested + OPEN_LIMIT {
                    // The quorum runs on this core, too, and must not starve.
                    ctx.runtime.sleep(YIELD_TIME).await;
                    rested = ctx.runtime.mono();
                }
                created.extend(partition.clone());
                entry
                    .partitions
                    .push(partition.map_or(HostedPartition::Offline, HostedPartition::Online));
            }
            report.topics += 1;
            catalog.put(entry);
        }
        // The losses of this broker's replicas were recorded when they were opened.
        let journal = ctx.data_dir.journal();
        for dir in journal.incomplete_dirs() {
            if !report
                .offline
                .iter()
                .any(|(name, _)| name.to_string() == dir)
            {
                journal.discard(&dir);
            }
        }
        report.partitions = created.len();
        let is_whole = |partition: &Arc<Partition>| partition.status() == Status::Online;
        if report.offline.is_empty() && created.iter().all(is_whole) {
            self.page_cache.mark_trusted(ctx.runtime.disk());
        }
        ctx.change_catalog(|empty| *empty = catalog);
        self.sync_recovered(created);
    }

    /// Fsyncs recovered logs in the background, a few at a time, to leave disk bandwidth for new
    /// appends. Until its log is synced, a partition accepts records but may return a retriable
    /// error to readers.
    fn sync_recovered(&self, partitions: Vec<Arc<Partition>>) {
        let waiting = Arc::new(Lock::new(partitions.into_iter()));
        for _ in 0..RECOVERY_SYNCS.get() {
            let waiting = Arc::clone(&waiting);
            let next = move || waiting.lock().next();
            self.ctx.runtime.spawn("recovery-sync", async move {
                while let Some(partition) = next() {
                    partition.sync_now().await;
                }
            });
        }
    }

    pub(crate) async fn open_partition(
        &self,
        topic: &Topic,
        entry: &TopicEntry,
        index: usize,
        report: &mut StartReport,
    ) -> Option<Arc<Partition>> {
        let ctx = &self.ctx;
        let name = partition_name(&topic.name, index);
        let number = name.partition;
        let config = self.partition_config(&entry.settings);
        let options = OpenOptions {
            topic_id: topic.id,
            config: config.log.clone(),
            clean: ctx.data_dir.was_clean(),
            checkpoint: ctx.data_dir.checkpoint_of(topic.id, number),
            page_cache_trusted: ctx.data_dir.trusts_page_cache()
                && self.page_cache.no_sync_failed(),
        };
        match self.open_log(&name, options, report).await {
            Ok((mut log, found)) => {
                let forgot = !config.fsync && !ctx.lost_no_data();
                let is_only_replica = topic.partitions[index].replicas.len() == 1;
                if topic.partitions[index].unclean > LeaderEpoch(0) || forgot && is_only_replica {
                    // Producers whose records were lost in an unclean election, or with the page
                    // cache, may not have written since. They continue their old sequence
                    // (KAFKA-15591).
                    log.producers_mut().forget_up_to(ProducerId(i64::MAX));
                }
                log.producers_mut()
                    .set_next_producer_id(ctx.metadata.state().next_producer_id());
                let me = ctx.metadata.broker();
                let (runtime, kv) = (&ctx.runtime, ctx.kv.as_ref());
                let partition = Partition::new(me, runtime, kv, log, config);
                if found.no_space {
                    partition.await_space();
                }
                plant!("lost-head-unreported" => let found = Default::default());
                partition.record_loss(&found);
                partition.apply_partition_state(
                    &topic.partitions[index],
                    self.ctx.metadata.state().tier(partition.key()),
                );
                Some(partition)
            }
            Err(error) => {
                // Neither error implies that the data on disk is unreadable.
                let passes =
                    |kind| matches!(kind, &DiskErrorKind::Full | &DiskErrorKind::FileLimit);
                if !matches!(&error, LogError::Disk(error) if passes(&error.kind)) {
                    report
                        .unreadable
                        .push(TopicIdPartition::new(topic.id, number));
                }
                report.has_unknown_format |=
                    matches!(&error, LogError::Disk(it) if it.kind == DiskErrorKind::UnknownFormat);
                report.offline.push((name, error.to_string()));
                None
            }
        }
    }

    /// Opens the log of the partition `name`, or creates it if its directory is missing or belongs
    /// to another topic. Also returns the recovery report, which is empty for a new log.
    async fn open_log(
        &self,
        name: &TopicPartition,
        options: OpenOptions,
        report: &mut StartReport,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let ctx = &self.ctx;
        let (runtime, kv) = (&ctx.runtime, ctx.kv.as_ref());
        let key = TopicIdPartition::new(options.topic_id, name.partition);
        ctx.data_dir.record_journal_loss(key);
        self.restore_from_journal(name, options.topic_id).await?;
        let now_ms = runtime.wall_ms();
        match Log::open(runtime, kv, name, options.clone(), now_ms) {
            Ok((log, recovery)) => {
                report.scanned_bytes += recovery.scanned_bytes;
                report.truncated_bytes += recovery.truncated_bytes;
                if ctx.data_dir.is_possible_loss(&recovery) {
                    ctx.data_dir
                        .record_possible_loss(options.topic_id, name.partition)
                        .await;
                }
                if recovery.is_notable() {
                    report.notable.push((name.clone(), recovery.clone()));
                }
                Ok((log, recovery))
            }
            // The topic is in the metadata, but its directory is missing. Either the broker crashed
            // before creating it, or it was removed externally, in which case the checkpoint shows
            // fsynced records.
            Err(LogError::Disk(error)) if error.kind == DiskErrorKind::NotFound => {
                match self.recreate_lost_log(name, options.clone()) {
                    Some(Ok((log, recovery))) => {
                        report.notable.push((name.clone(), recovery.clone()));
                        Ok((log, recovery))
                    }
                    Some(Err(error)) => Err(error),
                    None => {
                        let created = self.create_log(name, options.topic_id, options.config);
                        created
                            .await
                            .map(|(log, _)| (log, RecoveryReport::default()))
                    }
                }
            }
            // A power loss restored the directory of a deleted topic of the same name, whose
            // producers may continue in the new topic. But if the new topic had fsynced records,
            // its directory was replaced externally, and an empty log must not be mistaken for a
            // complete one.
            Err(LogError::OtherTopic { .. }) if !had_records(&options) => {
                let created = self.create_log(name, options.topic_id, options.config);
                created.await.map(|(mut log, _)| {
                    let next = ctx.metadata.state().next_producer_id();
                    log.producers_mut().forget_up_to(ProducerId(next.0 - 1));
                    (log, RecoveryReport::default())
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Recreates the log of a partition whose directory was removed externally although it had
    /// fsynced records. The new log continues after their offsets, and the report lists the missing
    /// range. Returns `None` if nothing was synced.
    fn recreate_lost_log(
        &self,
        name: &TopicPartition,
        options: OpenOptions,
    ) -> Option<Result<(Log, RecoveryReport), LogError>> {
        let ctx = &self.ctx;
        if !had_records(&options) {
            return None;
        }
        let disk = ctx.runtime.disk();
        Some(match disk.create_dir(&name.to_string()) {
            Ok(()) => {
                let (kv, now_ms) = (ctx.kv.as_ref(), ctx.runtime.wall_ms());
                Log::open(&ctx.runtime, kv, name, options, now_ms)
            }
            Err(error) => Err(error.into()),
        })
    }
}

/// Whether the checkpoint shows fsynced records for the log.
fn had_records(options: &OpenOptions) -> bool {
    options.checkpoint.is_some_and(|point| point.synced.0 > 0)
}
