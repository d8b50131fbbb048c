//! Opening the partitions at a start: each log is recovered, and the report says what was found.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_log::{Log, LogError, OpenOptions, RecoveryReport};
use highwater_metadata::Topic;
use highwater_partition::{Partition, Status};
use highwater_runtime::{Disk, DiskErrorKind, Runtime};
use highwater_types::{LeaderEpoch, ProducerId, TopicPartition};

use crate::Broker;
use crate::catalog::{Catalog, Place, TopicEntry};
use crate::lifecycle::start::StartReport;

/// How many recovered logs are synced at the same time: half of the disk's threads for syncs.
const RECOVERY_SYNCS: usize = 4;

/// Logs are opened for `OPEN_LIMIT`; then other tasks of this core run for `REST`.
const OPEN_LIMIT: Duration = Duration::from_millis(50);
const REST: Duration = Duration::from_millis(1);

impl<R: Runtime> Broker<R> {
    /// Opens every partition of which this broker has a replica.
    pub(crate) async fn open_topics(&self, report: &mut StartReport) {
        let mut rested = self.runtime.mono();
        let state = self.metadata.state();
        let mut catalog = Catalog::default();
        let mut made = Vec::new();
        for topic in state.topics() {
            let settings = self.metadata.topic_settings(topic);
            let mut entry = TopicEntry {
                name: Arc::clone(&topic.name),
                id: topic.id,
                internal: topic.internal,
                settings,
                partitions: Vec::with_capacity(topic.partitions.len()),
            };
            for (index, state) in topic.partitions.iter().enumerate() {
                if !state.replicas.contains(&self.metadata.broker()) {
                    entry.partitions.push(Place::Elsewhere);
                    continue;
                }
                let partition = self.open_partition(topic, &entry, index, report).await;
                if self.runtime.mono() >= rested + OPEN_LIMIT {
                    // The quorum runs on this core, too, and must not starve.
                    self.runtime.sleep(REST).await;
                    rested = self.runtime.mono();
                }
                made.extend(partition.clone());
                entry
                    .partitions
                    .push(partition.map_or(Place::Missing, Place::Here));
            }
            report.topics += 1;
            catalog.put(entry);
        }
        report.partitions = made.len();
        let is_whole = |partition: &Arc<Partition<R>>| partition.status() == Status::Online;
        if report.offline.is_empty() && made.iter().all(is_whole) {
            self.page_cache.vouch(self.runtime.disk());
        }
        *self.catalog.lock().expect("no panic holds this lock") = Arc::new(catalog);
        self.sync_recovered(made);
    }

    /// Syncs recovered logs in the background, a few at a time, so that the disk has time for new
    /// appends. Until its log is synced, a partition accepts records but may tell readers to retry.
    fn sync_recovered(&self, partitions: Vec<Arc<Partition<R>>>) {
        let waiting = Arc::new(Mutex::new(partitions.into_iter()));
        for _ in 0..RECOVERY_SYNCS {
            let waiting = Arc::clone(&waiting);
            let next = move || waiting.lock().expect("no panic holds this lock").next();
            self.runtime.spawn("recovery-sync", async move {
                while let Some(partition) = next() {
                    partition.sync_now().await;
                }
            });
        }
    }

    pub(crate) async fn open_partition(
        &self,
        topic: &Topic,
        entry: &TopicEntry<R>,
        index: usize,
        report: &mut StartReport,
    ) -> Option<Arc<Partition<R>>> {
        let number = u32::try_from(index).expect("partitions are counted in 32 bits");
        let name = TopicPartition {
            topic: Arc::clone(&topic.name),
            partition: number,
        };
        let config = self.partition_config(&entry.settings);
        let options = OpenOptions {
            topic_id: topic.id,
            config: config.log.clone(),
            clean: self.data_dir.was_clean(),
            checkpoint: self.data_dir.checkpoint_of(topic.id, number),
            page_cache_trusted: self.data_dir.trusts_page_cache() && self.page_cache.holds(),
        };
        match self.open_log(&name, options, report).await {
            Ok((mut log, found)) => {
                let forgot = !config.fsync && !self.kept_everything();
                let is_only_replica = topic.partitions[index].replicas.len() == 1;
                if topic.partitions[index].unclean > LeaderEpoch(0) || forgot && is_only_replica {
                    // Producers whose records were lost by an unclean election, or with what was only
                    // in memory, may not have written since. They continue their old sequence (kafka rule 77).
                    log.expect_old_producers(ProducerId(i64::MAX));
                }
                log.know_producers_below(self.metadata.state().next_producer_id());
                let me = self.metadata.broker();
                let (runtime, kv) = (&self.runtime, self.kv.as_ref());
                let partition = Partition::new(me, runtime, kv, log, config);
                if found.no_space {
                    partition.await_space();
                }
                partition.lacks(&found);
                partition.assume(&topic.partitions[index]);
                Some(partition)
            }
            Err(error) => {
                // Neither says anything about what is on the disk.
                let passes =
                    |kind| matches!(kind, &DiskErrorKind::Full | &DiskErrorKind::FileLimit);
                if !matches!(&error, LogError::Disk(error) if passes(&error.kind)) {
                    report.unread.push((topic.id, number));
                }
                report.offline.push((name, error.to_string()));
                None
            }
        }
    }
}

impl<R: Runtime> Broker<R> {
    /// Opens the log of the partition `name`, or makes it if its folder is missing or another
    /// topic's. Returns what recovery found, too: nothing for a log that was made.
    async fn open_log(
        &self,
        name: &TopicPartition,
        options: OpenOptions,
        report: &mut StartReport,
    ) -> Result<(Log<R>, RecoveryReport), LogError> {
        let (runtime, kv) = (&self.runtime, self.kv.as_ref());
        let now_ms = runtime.wall_ms();
        match Log::open(runtime, kv, name, options.clone(), now_ms) {
            Ok((log, recovery)) => {
                report.scanned_bytes += recovery.scanned_bytes;
                report.cut_bytes += recovery.cut_bytes;
                // The log may have lost synced records: a power loss is not the cause of the
                // damage, or the checkpoint cannot tell how far the log was synced.
                let is_damaged = recovery.cut_at.is_some() || recovery.cut_segments > 0;
                if recovery.cut_bytes > 0 && self.data_dir.checkpoint_was_damaged()
                    || is_damaged && self.data_dir.same_boot()
                    || recovery.missing.is_some()
                {
                    self.data_dir.doubt(options.topic_id, name.partition).await;
                }
                if recovery.is_notable() {
                    report.notable.push((name.clone(), recovery.clone()));
                }
                Ok((log, recovery))
            }
            // The topic is in the metadata, but the folder is missing. Either a crash came before
            // the folder was made, or somebody removed it: then its log had synced records.
            Err(LogError::Disk(error)) if error.kind == DiskErrorKind::NotFound => {
                match self.lost_log(name, options.clone()) {
                    Some(Ok((log, recovery))) => {
                        report.notable.push((name.clone(), recovery.clone()));
                        Ok((log, recovery))
                    }
                    Some(Err(error)) => Err(error),
                    None => {
                        let made = self.create_log(name, options.topic_id, options.config);
                        made.await.map(|(log, _)| (log, RecoveryReport::default()))
                    }
                }
            }
            // A power loss brought back the folder of a deleted topic of the same name. That
            // topic's producers may go on in the new one. But if the new one had synced records,
            // somebody replaced its folder, and an empty log must not pass for a complete one.
            Err(LogError::OtherTopic { .. }) if !had_records(&options) => {
                let made = self.create_log(name, options.topic_id, options.config);
                made.await.map(|(mut log, _)| {
                    let next = self.metadata.state().next_producer_id();
                    log.expect_old_producers(ProducerId(next.0 - 1));
                    (log, RecoveryReport::default())
                })
            }
            Err(error) => Err(error),
        }
    }

    /// Makes the log of a partition whose folder was removed from outside, although it had synced
    /// records. The new log continues after their offsets, and the report names the missing ones.
    /// `None` if nothing was synced.
    fn lost_log(
        &self,
        name: &TopicPartition,
        options: OpenOptions,
    ) -> Option<Result<(Log<R>, RecoveryReport), LogError>> {
        if !had_records(&options) {
            return None;
        }
        let disk = self.runtime.disk();
        Some(match disk.create_dir(&name.to_string()) {
            Ok(()) => {
                let (kv, now_ms) = (self.kv.as_ref(), self.runtime.wall_ms());
                Log::open(&self.runtime, kv, name, options, now_ms)
            }
            Err(error) => Err(error.into()),
        })
    }
}

/// Whether the checkpoint knows of synced records of the log.
fn had_records(options: &OpenOptions) -> bool {
    options.checkpoint.is_some_and(|point| point.synced.0 > 0)
}
