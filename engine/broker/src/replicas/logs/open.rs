//! Opens the partitions at startup: recovers each log and records the findings in the
//! [`StartReport`].
//!
//! The broker has registered by now (`control/membership/registration.rs`). For each replica it
//!
//! 1. retries the journal entries that the replay in `DataDir::open` could not write,
//! 2. opens the log, which after a crash scans the bytes beyond the recovery point and truncates a
//!    torn tail,
//! 3. records any lost records, which `background/data_loss/` reports to the controller, and
//! 4. makes the replica a leader or a follower.
//!
//! A replica whose log cannot be opened is offline, and does not stop the startup.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Log, LogError, OpenOptions, RecoveryReport};
use highwater_metadata::{PartitionState, Topic};
use highwater_partition::{Partition, Status};
use highwater_runtime::{DiskErrorKind, Lock};
use highwater_types::{
    BrokerId, Knob, LeaderEpoch, ProducerId, TopicIdPartition, TopicPartition, plant,
};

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
        let mut yielded_at = ctx.runtime.mono();
        let state = ctx.metadata.state();
        let mut catalog = Catalog::default();
        let mut opened = Vec::new();
        for topic in state.topics() {
            let settings = ctx.metadata.topic_settings(topic);
            let mut entry = TopicEntry::without_partitions(topic, settings);
            for (index, state) in topic.partitions.iter().enumerate() {
                if !state.replicas.contains(&ctx.metadata.broker()) {
                    entry.partitions.push(HostedPartition::None);
                    continue;
                }
                let partition = self.open_partition(topic, &entry, index, report).await;
                if ctx.runtime.mono() >= yielded_at + OPEN_LIMIT {
                    // The quorum runs on this core, too, and must not starve.
                    ctx.runtime.sleep(YIELD_TIME).await;
                    yielded_at = ctx.runtime.mono();
                }
                opened.extend(partition.clone());
                entry
                    .partitions
                    .push(partition.map_or(HostedPartition::Offline, HostedPartition::Online));
            }
            entry.check_assignment(topic, ctx.metadata.broker());
            report.topics += 1;
            catalog.put(entry);
        }
        self.discard_incomplete_journal_entries(report);
        report.partitions = opened.len();
        let is_online = |partition: &Arc<Partition>| partition.status() == Status::Online;
        if report.offline.is_empty() && opened.iter().all(is_online) {
            self.page_cache.mark_trusted(ctx.runtime.disk());
        }
        ctx.change_catalog(|empty| *empty = catalog);
        self.sync_recovered(opened);
    }

    /// Discards the journal entries that could not be replayed, except those of offline replicas.
    /// The losses of the other replicas were recorded when they were opened.
    fn discard_incomplete_journal_entries(&self, report: &StartReport) {
        let journal = self.ctx.data_dir.journal();
        for dir in journal.incomplete_dirs() {
            let mut offline = report.offline.iter();
            if !offline.any(|partition| partition.name.to_string() == dir) {
                journal.discard(&dir);
            }
        }
    }

    /// Fsyncs recovered logs in the background, a few at a time, to leave disk bandwidth for new
    /// appends. Until its log is synced, a partition accepts records but may return a retriable
    /// error to readers.
    fn sync_recovered(&self, partitions: Vec<Arc<Partition>>) {
        let unsynced = Arc::new(Lock::new(partitions.into_iter()));
        for _ in 0..RECOVERY_SYNCS.get() {
            let unsynced = Arc::clone(&unsynced);
            let next = move || unsynced.lock().next();
            self.ctx.runtime.spawn("recovery-sync", async move {
                while let Some(partition) = next() {
                    partition.sync_now().await;
                }
            });
        }
    }

    /// Recovers this broker's replica of partition `index`, and gives it the role that `topic`
    /// names. Returns `None` if the replica is offline; `report` then has the reason.
    pub(crate) async fn open_partition(
        &self,
        topic: &Topic,
        entry: &TopicEntry,
        index: usize,
        report: &mut StartReport,
    ) -> Option<Arc<Partition>> {
        let ctx = &self.ctx;
        let name = partition_name(&topic.name, index);
        let state = &topic.partitions[index];
        let config = self.partition_config(&entry.settings);
        let options = OpenOptions {
            topic_id: topic.id,
            config: config.log.clone(),
            clean: ctx.data_dir.was_clean(),
            checkpoint: ctx.data_dir.checkpoint_of(topic.id, name.partition),
            page_cache_trusted: ctx.data_dir.trusts_page_cache()
                && self.page_cache.no_sync_failed(),
        };
        match self.open_log(&name, options, report).await {
            Ok((mut log, recovery)) => {
                let has_unsynced_acks = log.may_have_unsynced_acks();
                let may_have_lost_unsynced =
                    (has_unsynced_acks || !config.fsync) && !ctx.lost_no_data();
                let me = ctx.metadata.broker();
                if has_unsynced_acks && may_have_lost_unsynced && is_loss_unrecorded(state, me) {
                    ctx.runtime.mark("replica.lost-unsynced-acks");
                    ctx.data_dir
                        .record_possible_loss(topic.id, name.partition)
                        .await;
                }
                let is_only_replica = state.replicas.len() == 1;
                if state.unclean_epoch > LeaderEpoch(0) || may_have_lost_unsynced && is_only_replica
                {
                    // Producers whose records were lost in an unclean election, or with the page
                    // cache, may not have written since. They continue their old sequence
                    // (KAFKA-15591).
                    log.producers_mut()
                        .allow_unknown_up_to(ProducerId(i64::MAX));
                }
                log.producers_mut()
                    .set_next_producer_id(ctx.metadata.state().next_producer_id());
                let (runtime, kv) = (&ctx.runtime, ctx.kv.as_ref());
                let begins_unsynced_acks = !config.fsync && !has_unsynced_acks;
                let partition = Partition::new(me, runtime, kv, log, config);
                if recovery.no_space {
                    partition.take_offline_for_space();
                }
                plant!("lost-head-unreported" => let recovery = Default::default());
                partition.record_loss(&recovery);
                self.apply_state(&partition, state);
                if begins_unsynced_acks {
                    partition.sync_now().await;
                }
                Some(partition)
            }
            Err(error) => {
                report.add_offline(
                    TopicIdPartition::new(topic.id, name.partition),
                    name,
                    &error,
                );
                None
            }
        }
    }

    /// Gives `partition` the role that `state` names. A mirrored replica is read-only before it leads.
    pub(crate) fn apply_state(&self, partition: &Arc<Partition>, state: &PartitionState) {
        let (metadata, key) = (self.ctx.metadata.state(), partition.key());
        // A topic that was deleted meanwhile does not become writable.
        if metadata.topic_by_id(key.topic).is_some() {
            partition.set_mirrored(metadata.links().mirror(key.topic).is_some());
        }
        partition.set_next_producer_id(metadata.next_producer_id());
        partition.apply_partition_state(state, metadata.tier(key));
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
                    report.add_notable(name, &recovery);
                }
                Ok((log, recovery))
            }
            // The topic is in the metadata, but its directory is missing. Either the broker crashed
            // before creating it, or it was removed externally, in which case the checkpoint shows
            // fsynced records.
            Err(LogError::Disk(error)) if error.kind == DiskErrorKind::NotFound => {
                if had_records(&options) {
                    let (log, recovery) = self.recreate_lost_log(name, options)?;
                    report.add_notable(name, &recovery);
                    return Ok((log, recovery));
                }
                let (log, _) = self
                    .create_log(name, options.topic_id, options.config)
                    .await?;
                Ok((log, RecoveryReport::default()))
            }
            // A power loss restored the directory of a deleted topic of the same name, whose
            // producers may continue in the new topic. But if the new topic had fsynced records,
            // its directory was replaced externally, and an empty log must not be mistaken for a
            // complete one.
            Err(LogError::OtherTopic { .. }) if !had_records(&options) => {
                let (mut log, _) = self
                    .create_log(name, options.topic_id, options.config)
                    .await?;
                let next = ctx.metadata.state().next_producer_id();
                log.producers_mut()
                    .allow_unknown_up_to(ProducerId(next.0 - 1));
                Ok((log, RecoveryReport::default()))
            }
            Err(error) => Err(error),
        }
    }

    /// Recreates the log of a partition whose directory was removed externally although it had
    /// fsynced records. The new log continues after their offsets, and the report lists the missing
    /// range.
    fn recreate_lost_log(
        &self,
        name: &TopicPartition,
        options: OpenOptions,
    ) -> Result<(Log, RecoveryReport), LogError> {
        let ctx = &self.ctx;
        ctx.runtime.disk().create_dir(&name.to_string())?;
        let (kv, now_ms) = (ctx.kv.as_ref(), ctx.runtime.wall_ms());
        Log::open(&ctx.runtime, kv, name, options, now_ms)
    }
}

/// Whether `state` still says that the replica of the restarted broker `me` has all committed records.
///
/// The controller records a power loss at the registration only if the topic has
/// `durability=replicated` at that moment. The replica then leaves the ISR and ELR, or if it is their
/// only member, the current or the next leader epoch is unclean.
fn is_loss_unrecorded(state: &PartitionState, me: BrokerId) -> bool {
    plant!("lossy-replica-stays-in-isr" => return false);
    plant!("outage-loss-not-recorded" => return false);
    state.replicas.len() > 1
        && state.is_in_isr_or_elr(me)
        && (state.isr_and_elr().count() > 1 || state.unclean_epoch < state.leader_epoch)
}

/// Whether the checkpoint shows fsynced records for the log.
fn had_records(options: &OpenOptions) -> bool {
    options
        .checkpoint
        .is_some_and(|checkpoint| checkpoint.synced.0 > 0)
}
