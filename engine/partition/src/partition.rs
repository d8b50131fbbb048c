//! The state of one partition, and how it is created, reconfigured, deleted and closed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_log::{Log, LogCheckpoint, LogConfig, PageCacheTrust};
use highwater_runtime::task::oneshot;
use highwater_runtime::{Kv, LogLimiter, Runtime};
use highwater_types::{BrokerId, LeaderEpoch, Offset, SegmentNo, TopicId, TopicPartition};

use crate::append_sizes::AppendSizes;
use crate::compaction::Cleaning;
use crate::delayed_fetch::DelayedFetches;
use crate::delayed_produce::DelayedProduces;
use crate::read_replica::Redirect;
use crate::ready_set::{ReadySet, Subscribers};
use crate::role::Role;
use crate::tail::{TailBudget, TailCache};
use crate::verification::Verifications;
use crate::{AckError, AppendCounts, Offsets, PartitionCounters};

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
    pub tails: Arc<TailBudget>,
    /// Notified when a sealed segment of this partition may be corrupt.
    pub corruption: Arc<ReadySet>,
    /// Set while the disk is too full to replicate records. The remaining space is reserved for
    /// metadata and deletions.
    pub disk_full: Arc<AtomicBool>,
    /// Whether the next startup may trust the page cache, which requires that no log sync has
    /// failed on this broker.
    pub page_cache: Arc<PageCacheTrust>,
    /// The counters for metrics, shared by all partitions of this broker.
    pub counters: Arc<PartitionCounters>,
}

/// Whether a partition is online, offline or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Serves reads and appends.
    Online,
    /// A write or sync failed. Appends are rejected until the partition has recovered from disk.
    Offline(String),
    /// The topic was deleted. No more requests are served.
    Deleted,
}

/// This broker's replica of one topic partition. Shared by all cores.
pub struct Partition {
    /// This broker's id and incarnation.
    pub(crate) me: (BrokerId, u64),
    name: TopicPartition,
    topic_id: TopicId,
    pub(crate) runtime: Runtime,
    pub(crate) kv: Option<Kv>,
    state: Mutex<State>,
}

/// The state protected by the partition lock.
pub(crate) struct State {
    pub(crate) log: Log,
    pub(crate) config: PartitionConfig,
    pub(crate) status: Status,
    /// Set at shutdown. No more records are appended or replicated.
    pub(crate) is_closed: bool,
    /// The latest leader epoch in the metadata.
    pub(crate) epoch: LeaderEpoch,
    /// The leader epoch of the latest unclean election ([`PartitionState::unclean`]).
    ///
    /// [`PartitionState::unclean`]: highwater_metadata::PartitionState
    pub(crate) unclean: LeaderEpoch,
    pub(crate) role: Role,
    /// Whether the metadata lists this replica in the ISR.
    pub(crate) is_in_sync: bool,
    pub(crate) offsets: Offsets,
    /// The log end offset at the last call of [`Partition::fail_delayed_produces`].
    pub(crate) end_at_last_fail: Offset,
    /// The consumers most recently redirected to a preferred read replica.
    pub(crate) redirects: VecDeque<Redirect>,
    /// When this broker last became leader or advanced the log start offset.
    pub(crate) start_advanced_at: Duration,
    /// [`Partition::fail_delayed_produces`] failed the delayed produces below this offset. New
    /// acks=all batches are rejected until the high watermark reaches it.
    pub(crate) abandoned_below: Offset,
    pub(crate) delayed_produces: DelayedProduces,
    pub(crate) delayed_fetches: DelayedFetches,
    /// The ready sets to notify whenever this partition changes.
    pub(crate) subscribers: Subscribers,
    /// Per follower, the offset being prefetched from disk and when the read began. The time is
    /// `None` once the records are in the page cache.
    pub(crate) prefetches: BTreeMap<BrokerId, (Offset, Option<Duration>)>,
    /// The log start offset that each follower last reported.
    pub(crate) follower_starts: BTreeMap<BrokerId, Offset>,
    pub(crate) tail: TailCache,
    pub(crate) cleaning: Cleaning,
    pub(crate) verifications: Verifications,
    /// Whether the sync task is running. It exits when no further sync is due.
    pub(crate) syncing: bool,
    /// Whether a sync was requested after the one in progress began.
    pub(crate) sync_requested: bool,
    /// When the sync in progress began.
    pub(crate) sync_began: Option<Duration>,
    /// When `disk_stall` first found the disk slow.
    pub(crate) hang_seen: Option<Duration>,
    /// Limits the log events about disk failures.
    pub(crate) failure_log: LogLimiter,
    /// Whether logging of the last failure was suppressed because it closely followed another.
    pub(crate) is_failure_suppressed: bool,
    /// Callers waiting for the sync task to exit.
    pub(crate) sync_waiters: Vec<oneshot::Sender<()>>,
    /// Recovered records must be synced up to this offset before any read is served. A previous
    /// incarnation may have served them, and clients must never see the high watermark move back.
    pub(crate) unsynced_recovery_end: Option<Offset>,
    /// First offset of the synced records that the disk lost. A follower refetches them.
    pub(crate) lost_from: Option<Offset>,
    /// First offset of a lost tail, when the head of the log was lost too. Moves to `lost_from`
    /// once the leader's log start offset shows that the head need not be refetched.
    pub(crate) lost_end_from: Option<Offset>,
    /// The log end offset before the disk lost the tail; `None` once the tail has been refetched.
    pub(crate) end_before_loss: Option<Offset>,
    /// Bytes appended since the log was opened.
    pub(crate) appended_bytes: u64,
    /// How many of these bytes are committed.
    pub(crate) committed_bytes: u64,
    pub(crate) append_sizes: AppendSizes,
    pub(crate) append_counts: AppendCounts,
    /// Whether a read found corruption in the active segment.
    pub(crate) is_active_segment_corrupt: bool,
    /// The offset of the last failed read for a follower, so that each such offset is logged once.
    pub(crate) unreadable_at: Option<Offset>,
    /// Sealed segments that may be corrupt, queued for the broker's repair task.
    pub(crate) suspects: BTreeSet<SegmentNo>,
    /// Segments whose header was unreadable when the log was opened. The next
    /// [`Partition::roll_by_time`] moves them to `suspects`.
    pub(crate) broken: Vec<SegmentNo>,
}

impl fmt::Debug for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.name)
    }
}

impl Partition {
    /// Creates the replica of broker `me` on top of `log`. No request is served until
    /// [`Partition::apply_partition_state`] assigns a role. With `durability=fsync`, records that
    /// recovery could not prove durable are committed only after another sync: call
    /// [`Partition::sync_now`].
    pub fn new(
        me: BrokerId,
        runtime: &Runtime,
        kv: Option<&Kv>,
        log: Log,
        config: PartitionConfig,
    ) -> Arc<Self> {
        // The high watermark is not persisted: it starts at the log start and replication advances
        // it.
        let mut offsets = Offsets::at(log.start(), log.start());
        offsets.appended(log.end());
        let (name, topic_id) = (log.name().clone(), log.topic_id());
        let broken = broken_segments(&log);
        let state = State {
            status: Status::Online,
            is_closed: false,
            epoch: LeaderEpoch(0),
            unclean: LeaderEpoch(0),
            role: Role::Idle,
            is_in_sync: false,
            offsets,
            delayed_produces: DelayedProduces::default(),
            end_at_last_fail: Offset::ZERO,
            redirects: VecDeque::new(),
            start_advanced_at: Duration::ZERO,
            abandoned_below: Offset::ZERO,
            delayed_fetches: DelayedFetches::default(),
            subscribers: Subscribers::default(),
            follower_starts: BTreeMap::new(),
            prefetches: BTreeMap::new(),
            tail: TailCache::new(&config.tails),
            verifications: Verifications::default(),
            cleaning: Cleaning::default(),
            syncing: false,
            sync_requested: false,
            sync_began: None,
            failure_log: LogLimiter::default(),
            is_failure_suppressed: false,
            hang_seen: None,
            is_active_segment_corrupt: false,
            unreadable_at: None,
            sync_waiters: Vec::new(),
            unsynced_recovery_end: None,
            lost_from: None,
            lost_end_from: None,
            end_before_loss: None,
            appended_bytes: 0,
            committed_bytes: 0,
            append_sizes: AppendSizes::default(),
            append_counts: AppendCounts::default(),
            suspects: BTreeSet::new(),
            broken,
            config,
            log,
        };
        let (runtime, kv) = (runtime.clone(), kv.cloned());
        Arc::new(Self {
            me: (me, runtime.incarnation()),
            name,
            topic_id,
            runtime,
            kv,
            state: Mutex::new(state),
        })
    }

    /// The topic name and partition index.
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic id.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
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
        self.lock().status.clone()
    }

    /// The number of delayed fetches and delayed produces on this partition.
    pub fn waiter_count(&self) -> usize {
        let state = self.lock();
        state.delayed_fetches.len() + state.delayed_produces.len()
    }

    /// Runs `look` on the log under the partition lock, for example to describe or checkpoint it.
    pub fn with_log<T>(&self, look: impl FnOnce(&Log) -> T) -> T {
        look(&self.lock().log)
    }

    /// Applies changed settings.
    pub fn reconfigure(self: &Arc<Self>, config: PartitionConfig) {
        let mut state = self.lock();
        state.log.reconfigure(config.log.clone());
        let is_promoted = config.fsync && !state.config.fsync;
        state.config = config;
        if is_promoted {
            // Records acknowledged under `durability=replicated` must now be fsynced.
            self.start_sync(&mut state);
        }
        self.advance_high_watermark(&mut state);
    }

    /// Marks the partition deleted, wakes its delayed fetches and fails its delayed produces.
    pub fn delete(&self) {
        let mut state = self.lock();
        state.status = Status::Deleted;
        state.delayed_fetches.wake();
        state.delayed_produces.fail_all(&AckError::Deleted);
        state.tail.clear();
        state.subscribers.notify(self.key());
    }

    /// Syncs and closes the log for a clean shutdown. Later appends and replication are rejected,
    /// because the next startup trusts the returned checkpoint to cover the whole log.
    ///
    /// The checkpoint is not marked clean if the disk lost records that have not been refetched.
    /// They may have been acknowledged, and the next startup would not know that they had existed.
    ///
    /// On a nearly full disk no producer snapshot is written; the next startup replays the log.
    pub async fn close(self: &Arc<Self>) -> LogCheckpoint {
        /// The free MiB and inodes that the snapshots of many partitions must not use up: the clean
        /// shutdown marker, the next startup and offset commits need them.
        const RESERVE: u64 = 48;

        self.sync_now().await;
        let limits = self.runtime.limits();
        let has_space = limits.is_none_or(|it| it.free_inodes.min(it.free_bytes >> 20) > RESERVE);
        {
            let mut state = self.lock();
            state.is_closed = true;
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

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state
            .lock()
            .expect("a panic under this lock stops the broker")
    }
}

/// The segments whose header was unreadable when `log` was opened. They are not served.
pub(crate) fn broken_segments(log: &Log) -> Vec<SegmentNo> {
    let broken = log.segments().filter(|segment| segment.broken);
    broken.map(|segment| segment.no).collect()
}
