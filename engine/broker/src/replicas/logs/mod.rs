//! The log manager: opens, creates, configures, checkpoints and deletes the local logs. Kafka:
//! LogManager.

mod deleted;
pub(crate) mod dirs;
mod open;
pub(crate) mod start_report;

use std::sync::Arc;
use std::time::Duration;

use highwater_log::{
    BlockCache, CompactionConfig, LogCheckpoint, LogConfig, PackingConfig, PageCacheTrust,
};
use highwater_metadata::settings::{Durability, TopicSettings};
use highwater_partition::{
    GroupCommit, PartitionConfig, ReadySet, TailMemory, batch_codec, segment_compression,
};
use highwater_runtime::task::{Semaphore, oneshot};
use highwater_runtime::{BufferPool, Gauge, Lock, warn};
use highwater_types::{MemoryKind, TopicId, TopicPartition};

use crate::base::catalog::Catalog;
use crate::base::context::BrokerContext;

/// How many logs are closed concurrently at shutdown, so that their fsyncs overlap.
const CLOSES_MAX: usize = 16;

/// The resources that all logs of a broker share.
pub(crate) struct LogManager {
    ctx: Arc<BrokerContext>,
    tails: TailMemory,
    blocks: BlockCache,
    pub(crate) buffers: BufferPool,
    journal_gauge: Gauge,
    page_cache: Arc<PageCacheTrust>,
    group_commit: Arc<GroupCommit>,
    /// Notified by partitions with a sealed segment that may be corrupt.
    corruption: Arc<ReadySet>,
    failed_removals: Lock<deleted::FailedRemovals>,
}

impl LogManager {
    /// `tail_bytes` is the size of the tail cache, over all partitions.
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        tail_bytes: usize,
        corruption: &Arc<ReadySet>,
    ) -> Arc<Self> {
        let memory = ctx.limit_monitor.memory();
        let (block_bytes, block_gauge) = memory.cache(MemoryKind::BlockCache);
        let (buffer_bytes, buffer_gauge) = memory.cache(MemoryKind::BufferCache);
        ctx.data_dir
            .journal()
            .buffers()
            .set_limit(memory.budget().size_max(MemoryKind::Journal));
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            tails: TailMemory {
                bytes_max: tail_bytes,
                gauge: memory.gauge(MemoryKind::TailCache),
            },
            blocks: BlockCache::with_gauge(block_bytes, block_gauge),
            buffers: BufferPool::new(buffer_bytes, buffer_gauge),
            journal_gauge: memory.gauge(MemoryKind::Journal),
            page_cache: Arc::default(),
            group_commit: GroupCommit::new(&ctx.runtime, ctx.data_dir.journal()),
            corruption: Arc::clone(corruption),
            failed_removals: Lock::default(),
        })
    }

    pub(crate) fn has_tail_cache(&self) -> bool {
        self.tails.bytes_max > 0
    }

    /// Releases the cached tails, blocks and buffers that were not used since the previous call.
    pub(crate) fn release_idle(&self) {
        for partition in self.ctx.catalog().partitions() {
            partition.release_idle_caches();
        }
        self.blocks.release_idle();
        self.buffers.release_idle();
    }

    /// Updates the gauge of the journal's buffer, whose size changes with every append.
    pub(crate) fn update_gauges(&self) {
        self.journal_gauge
            .set(self.ctx.data_dir.journal().buffers().bytes());
    }

    /// Applies `journal.bytes`, and starts the writes and fsyncs that reclaim buffers and old entries.
    pub(crate) fn maintain_journal(&self) {
        self.ctx
            .data_dir
            .journal()
            .set_limit(self.ctx.settings().journal_bytes);
        self.group_commit.maintain();
    }

    pub(crate) fn partition_config(&self, settings: &TopicSettings) -> PartitionConfig {
        let ctx = &self.ctx;
        let compaction = settings.cleanup_policy.compact.then_some(CompactionConfig {
            delete_retention_ms: settings.delete_retention_ms,
            lag_ms_min: settings.compaction_lag_ms_min,
            lag_ms_max: settings.compaction_lag_ms_max,
            dirty_ppm_min: settings.dirty_ppm_min,
        });
        // Only sealed segments are cleaned, so `max.compaction.lag.ms` also rolls them (KIP-354).
        let lag_ms_max = compaction.and_then(|compaction| compaction.lag_ms_max);
        PartitionConfig {
            log: LogConfig {
                segment_bytes: settings.segment_bytes,
                segment_ms: settings.segment_ms.min(lag_ms_max.unwrap_or(u64::MAX)),
                retention_ms: settings.retention_ms,
                measured_above_bytes: match settings.tiering {
                    // The tier takes an unknown part of `retention.bytes`.
                    Some(_) if settings.retention_bytes.is_some() => Some(0),
                    Some(tiering) => tiering.local_retention_bytes,
                    None => settings.retention_bytes,
                },
                index_bytes: settings.index_interval_bytes,
                timestamp_after_max_ms: settings.timestamp_after_max_ms,
                producer_expiry_ms: ctx.settings().producer_id_expiration_ms,
                file_delete_delay_ms: settings.file_delete_delay_ms,
                compaction,
                packing: PackingConfig {
                    compression: segment_compression(settings),
                    batch_codec: batch_codec(settings),
                    delay_ms: settings.segment_compression_delay_ms,
                    is_space_short: ctx.disk_space.packs_all(),
                    blocks: self.blocks.clone(),
                    buffers: self.buffers.clone(),
                },
            },
            fsync: settings.durability == Durability::Fsync,
            min_in_sync: usize::try_from(settings.min_insync_replicas).unwrap_or(usize::MAX),
            lag_max: Duration::from_millis(ctx.settings().replica_lag_ms_max),
            tails: self.tails.clone(),
            corruption: Arc::clone(&self.corruption),
            packer: Arc::clone(&ctx.disk_space.packer),
            disk_full: Arc::clone(&ctx.disk_space.critical),
            page_cache: Arc::clone(&self.page_cache),
            counters: Arc::clone(&ctx.counters.partitions),
            group_commit: Some(Arc::clone(&self.group_commit)),
        }
    }

    /// Checkpoints the durable end of every log, so that recovery scans only later data.
    pub(crate) async fn write_checkpoint(&self) {
        let ctx = &self.ctx;
        if ctx.runtime.buggify("checkpoint.skipped") {
            // Simulates a stale checkpoint at the next startup.
            return;
        }
        let catalog = ctx.catalog();
        let mut checkpoints = self.offline_checkpoints(&catalog);
        checkpoints.extend(catalog.partitions().map(|partition| {
            let checkpoint = partition.with_log(|log| log.checkpoint());
            (
                partition.key().topic,
                partition.name().partition,
                checkpoint,
            )
        }));
        if let Err(error) = ctx.data_dir.publish_checkpoint(checkpoints).await {
            warn!(
                ctx.runtime,
                "cannot write the checkpoint, so recovery will take longer: {error}"
            );
        }
    }

    /// Fsyncs and closes every log, and returns their final checkpoints.
    pub(crate) async fn close(&self) -> Vec<(TopicId, u32, LogCheckpoint)> {
        let catalog = self.ctx.catalog();
        let mut checkpoints = self.offline_checkpoints(&catalog);
        let permits = Arc::new(Semaphore::new(CLOSES_MAX));
        let closes = catalog.partitions().cloned().map(|partition| {
            let (permits, (sender, closed)) = (Arc::clone(&permits), oneshot::channel());
            self.ctx.runtime.spawn("partition-close", async move {
                let _permit = permits.acquire().await;
                let checkpoint = partition.close().await;
                let _ = sender.send((
                    partition.key().topic,
                    partition.name().partition,
                    checkpoint,
                ));
            });
            closed
        });
        for closed in Vec::from_iter(closes) {
            checkpoints.push(closed.await.expect("the task runs on this core"));
        }
        if let Some(kv) = &self.ctx.kv {
            // If the sync fails, the index store is rebuilt from the log.
            let _ = kv.sync().await;
        }
        checkpoints
    }

    /// The previous run's checkpoints for the logs that this run could not open.
    fn offline_checkpoints(&self, catalog: &Catalog) -> Vec<(TopicId, u32, LogCheckpoint)> {
        let offline = catalog.topics().flat_map(|topic| {
            let indexed = (0..).zip(&topic.partitions);
            indexed
                .filter(|(_, hosted)| hosted.is_offline())
                .map(|(index, _)| (topic.id, index))
        });
        offline
            .filter_map(|(id, index)| {
                Some((id, index, self.ctx.data_dir.checkpoint_of(id, index)?))
            })
            .collect()
    }
}

pub(crate) fn partition_name(topic: &Arc<str>, index: usize) -> TopicPartition {
    let partition = u32::try_from(index).expect("partitions are counted in 32 bits");
    TopicPartition {
        topic: Arc::clone(topic),
        partition,
    }
}
