//! The state of one partition, and how it is created, reconfigured, deleted and closed.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_journal::Journal;
use highwater_log::{Log, LogCheckpoint, LogConfig, PageCacheTrust};
use highwater_replication::CommitOn;
use highwater_runtime::{Kv, Lock, Runtime};
use highwater_types::{BrokerId, LeaderEpoch, TopicId, TopicIdPartition, TopicPartition};

use crate::replica_state::ReplicaState;
use crate::{
    AckError, GroupCommit, Offsets, PackerSignal, PartitionCounters, ReadySet, Status, TailMemory,
};

/// The settings of a partition; changed at run time by [`Partition::reconfigure`].
#[derive(Clone, Debug)]
pub struct PartitionConfig {
    /// The log's settings.
    pub log: LogConfig,
    /// `true` if records are committed once fsynced (`durability=fsync`), `false` if they are
    /// committed once in the page cache of every ISR member (`durability=replicated`).
    pub fsync: bool,
    /// The minimum ISR size for acks=all (`min.insync.replicas`).
    pub min_in_sync: usize,
    /// How long a follower may lag before it is removed from the ISR (`replica.lag.time.max.ms`).
    pub lag_max: Duration,
    /// The tail cache's memory budget, shared by all partitions of this broker.
    pub tails: TailMemory,
    /// Notified when a sealed segment of this partition may be corrupt.
    pub corruption: Arc<ReadySet>,
    /// Set while the disk is too full to replicate records. The remaining space is reserved for
    /// metadata and deletions.
    pub disk_full: Arc<AtomicBool>,
    /// The link to the broker's packer.
    pub packer: Arc<PackerSignal>,
    /// Whether the next startup may trust the page cache, which requires that no log sync has
    /// failed on this broker.
    pub page_cache: Arc<PageCacheTrust>,
    /// The counters for metrics, shared by all partitions of this broker.
    pub counters: Arc<PartitionCounters>,
    /// The writer of the broker's journal; with `None`, every sync is an fsync. Must not change.
    pub group_commit: Option<Arc<GroupCommit>>,
}

impl PartitionConfig {
    pub(crate) fn commit_on(&self) -> CommitOn {
        if self.fsync {
            CommitOn::Fsync
        } else {
            CommitOn::Append
        }
    }

    /// The journal for new records. It is not worth a second write if nothing waits for the fsync.
    pub(crate) fn journal(&self) -> Option<&Journal> {
        self.group_commit
            .as_deref()
            .filter(|_| self.fsync)
            .map(GroupCommit::journal)
    }
}

/// This broker's replica of one topic partition. Shared by all cores.
///
/// # Methods by task
/// - **Open and close:** [`Self::new`], [`Self::reconfigure`], [`Self::close`], [`Self::delete`],
///   [`Self::await_deleted`]
/// - **Inspect:** [`Self::name`], [`Self::key`], [`Self::epoch`], [`Self::offsets`],
///   [`Self::status`], [`Self::is_leader`], [`Self::membership`], [`Self::with_log`],
///   [`Self::with_leader_state`], [`Self::subscribe`]
/// - **Produce:** [`Self::append`], [`Self::append_if`], [`Self::append_all`],
///   [`Self::record_rejection`], [`Self::expects_tail_reads`], [`Self::min_isr_error`],
///   [`Self::fail_delayed_produces`]
/// - **Transactions:** [`Self::begin_verification`], [`Self::append_marker`],
///   [`Self::aborted_transactions`]
/// - **Mirror another cluster:** [`Self::set_mirrored`], [`Self::is_mirrored`],
///   [`Self::append_mirrored`], [`Self::uncommitted_len`]
/// - **Fsync:** [`Self::flush`], [`Self::sync_now`], [`Self::await_synced`],
///   [`Self::retry_stalled_sync`]
/// - **Fetch:** [`Self::leader_reader`], [`Self::replica_reader`], [`Self::park`],
///   [`Self::preferred_read_replica`]
/// - **Change the leader:** [`Self::apply_partition_state`], [`Self::prepare_transfer`],
///   [`Self::resign_from`]
/// - **Shrink and expand the ISR:** [`Self::next_isr_change`], [`Self::on_alter_isr_outcome`],
///   [`Self::on_follower_disconnected`], [`Self::remove_follower`]
/// - **Replicate as the leader:** [`Self::update_follower`], [`Self::read_for_follower`],
///   [`Self::is_copying_packed_segment`]
/// - **Replicate as a follower:** [`Self::position`], [`Self::apply_fetch_result`],
///   [`Self::refetch_after`]
/// - **Roll and delete:** [`Self::roll_by_time`], [`Self::roll_at_size`], [`Self::delete_records`],
///   [`Self::delete_segments_before`], [`Self::free_deleted_segments`], [`Self::clean_up`]
/// - **Free memory:** [`Self::release_idle_caches`], [`Self::age_producers`],
///   [`Self::evict_producer`]
/// - **Compact:** [`Self::cleaning_priority`], [`Self::request_cleaning`], [`Self::clean`],
///   [`Self::pause_cleaning`]
/// - **Pack and measure:** [`Self::has_segment_to_pack`], [`Self::pack_segment`],
///   [`Self::has_partial_file_to_extend`], [`Self::extend_partial_file`],
///   [`Self::has_segment_to_measure`], [`Self::measure_segment`]
/// - **Wait for the packer:** [`Self::set_retention_pressure`], [`Self::set_space_short`],
///   [`Self::can_pack`], [`Self::awaits_packer`], [`Self::await_packed`]
/// - **Repair corruption:** [`Self::suspect_at`], [`Self::has_suspects`], [`Self::take_suspects`],
///   [`Self::segment`], [`Self::unreported_segments`], [`Self::unreplicable_offset`],
///   [`Self::read_for_compacted_repair`]
/// - **Handle disk faults:** [`Self::record_loss`], [`Self::data_loss`], [`Self::intact_end`],
///   [`Self::on_unknown_format`], [`Self::take_offline_for_space`]
/// - **Tiered storage:** [`Self::encoded_batches`], [`Self::awaits_tier_producers`],
///   [`Self::lead_with_producers`]
/// - **Metrics:** [`Self::take_sample`], [`Self::take_sync_latency`], [`Self::waiter_count`]
pub struct Partition {
    name: TopicPartition,
    topic_id: TopicId,
    pub(crate) runtime: Runtime,
    state: Lock<ReplicaState>,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.name)
    }
}

/// Creation, configuration, status and shutdown.
impl Partition {
    /// Creates the replica of broker `me` on top of `log`. No request is served until
    /// [`Partition::apply_partition_state`] assigns a role. With `durability=fsync`, records that
    /// recovery could not prove durable are committed only after another sync: call
    /// [`Partition::sync_now`]. With `durability=replicated`, await that call before requests are
    /// served, unless [`Log::may_have_unsynced_acks`] was true already.
    pub fn new(
        me: BrokerId,
        runtime: &Runtime,
        kv: Option<&Kv>,
        log: Log,
        config: PartitionConfig,
    ) -> Arc<Self> {
        let group_commit = config.group_commit.clone();
        let partition = Arc::new_cyclic(|partition| Self {
            name: log.name().clone(),
            topic_id: log.topic_id(),
            runtime: runtime.clone(),
            state: Lock::new(ReplicaState::new(partition, me, runtime, kv, log, config)),
        });
        if let Some(group_commit) = group_commit {
            group_commit.register(&partition);
        }
        partition
    }

    /// The topic name and partition index.
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic id and partition index.
    pub fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.name.partition)
    }

    /// Subscribes `ready_set` to changes of this partition until the caller drops it. Returns
    /// `false` if it was already subscribed.
    pub fn subscribe(&self, ready_set: &Arc<ReadySet>) -> bool {
        self.lock().subscribers.subscribe(ready_set)
    }

    /// A consistent snapshot of the watermarks.
    pub fn offsets(&self) -> Offsets {
        self.lock().offsets
    }

    /// The latest leader epoch in the metadata.
    pub fn epoch(&self) -> LeaderEpoch {
        self.lock().epoch
    }

    /// Whether the partition is online, offline or deleted.
    pub fn status(&self) -> Status {
        self.lock().lifecycle.status().clone()
    }

    /// The number of delayed fetches and delayed produces on this partition.
    pub fn waiter_count(&self) -> usize {
        let state = self.lock();
        state.delayed_fetches.len() + state.delayed_produces.len()
    }

    /// Runs `read` on the log under the partition lock, for example to describe or checkpoint it.
    pub fn with_log<T>(&self, read: impl FnOnce(&Log) -> T) -> T {
        read(&self.lock().log)
    }

    /// Applies changed settings.
    pub fn reconfigure(&self, config: PartitionConfig) {
        let mut state = self.lock();
        state.log.reconfigure(config.log.clone());
        let is_switch = config.fsync != state.topic_needs_fsync;
        state.topic_needs_fsync = config.fsync;
        let fsync = config.fsync || state.config.fsync;
        let config = PartitionConfig { fsync, ..config };
        state.log.set_journal(config.journal());
        state.config = config;
        if is_switch {
            state.update_durability();
            // After a switch to `fsync`, this fsyncs the records that are already acknowledged. After
            // a switch to `replicated`, it makes the new file `unsynced-acks` durable.
            state.start_sync();
        }
        state.advance_high_watermark();
    }

    /// Marks the partition deleted, wakes its delayed fetches and fails its delayed produces.
    pub fn delete(&self) {
        let mut state = self.lock();
        state.lifecycle.delete();
        if let Some(group_commit) = &state.config.group_commit {
            group_commit.unregister(self);
        }
        state.delayed_fetches.wake();
        state.delayed_produces.fail_all(&AckError::Deleted);
        state.tail.clear();
        state.log.local_mut().discard_partial_files();
        state.notify_subscribers();
        state.check();
    }

    /// Syncs and closes the log for a clean shutdown. Later appends and replication are rejected,
    /// because the next startup trusts the returned checkpoint to cover the whole log.
    ///
    /// The checkpoint is not marked clean if the disk lost records that have not been refetched.
    /// They may have been acknowledged, and the next startup would not know that they had existed.
    ///
    /// On a nearly full disk no producer snapshot is written; the next startup replays the log.
    pub async fn close(&self) -> LogCheckpoint {
        self.lock().log.set_journal(None);
        self.sync_now().await;
        // The last free space is reserved for the clean-shutdown marker, the next startup and offset
        // commits.
        let has_space = self
            .runtime
            .disk()
            .volume()
            .admits(highwater_runtime::WriteClass::Sessions, 0);
        {
            let mut state = self.lock();
            state.lifecycle.close();
            if has_space {
                state.log.close();
            }
        }
        self.sync_now().await;
        let state = self.lock();
        let mut checkpoint = state.log.checkpoint();
        checkpoint.clean &= !state.has_lost_records();
        checkpoint
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ReplicaState> {
        self.state.lock()
    }
}
