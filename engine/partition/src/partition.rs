//! The state of one partition, and how it is created, reconfigured, deleted and closed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_log::{Log, LogCheckpoint, LogConfig, PageCacheTrust};
use highwater_runtime::Runtime;
use highwater_runtime::task::oneshot;
use highwater_types::{BrokerId, LeaderEpoch, Offset, SegmentNo, TopicId, TopicPartition};

use crate::append_sizes::Marks;
use crate::delayed_fetch::Waiters;
use crate::read_replica::Referral;
use crate::ready_set::{Bell, Bells};
use crate::role::Role;
use crate::tail::{TailBudget, TailCache};
use crate::{AckError, Offsets};

/// The settings of a partition; changed at run time by [`Partition::reconfigure`].
#[derive(Clone, Debug)]
pub struct PartitionConfig {
    /// The settings of its log.
    pub log: LogConfig,
    /// Whether records are acknowledged and shown once synced (`durability=fsync`), or once in the
    /// page cache of every in-sync replica (`durability=replicated`).
    pub fsync: bool,
    /// How many in-sync replicas acks=all needs (`min.insync.replicas`).
    pub min_in_sync: usize,
    /// How long a replica may lack records and stay in sync (`replica.lag.time.max.ms`).
    pub lag_max: Duration,
    /// The memory for producers' own batches, shared by all partitions of this broker.
    pub tails: Arc<TailBudget>,
    /// The partition rings this bell when a sealed segment may be damaged.
    pub damage: Arc<Bell>,
    /// The disk is too full to copy records from leaders: the rest is for metadata and deletion.
    pub no_room: Arc<AtomicBool>,
    /// Whether the next start may trust the page cache: no sync of this broker's logs has failed.
    pub page_cache: Arc<PageCacheTrust>,
}

/// What a partition does at present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// Serves reads and appends.
    Online,
    /// A write or sync failed: appends are refused until the partition has recovered from disk.
    Offline(String),
    /// Its topic was deleted; nothing is served any more.
    Deleted,
}

/// One partition of one topic, of which this broker has a replica. Shared by all cores.
pub struct Partition<R: Runtime> {
    /// This broker, and the number of its incarnation.
    pub(crate) me: (BrokerId, u64),
    name: TopicPartition,
    topic_id: TopicId,
    pub(crate) runtime: R,
    pub(crate) kv: Option<R::Kv>,
    state: Mutex<State<R>>,
}

/// Everything behind the partition's lock.
pub(crate) struct State<R: Runtime> {
    pub(crate) log: Log<R>,
    pub(crate) config: PartitionConfig,
    pub(crate) status: Status,
    /// The broker stops: nothing is appended or copied any more.
    pub(crate) is_closed: bool,
    /// The newest leader epoch that metadata names.
    pub(crate) epoch: LeaderEpoch,
    /// The newest leader epoch that may have begun without all committed records
    /// ([`PartitionState::unclean`]).
    ///
    /// [`PartitionState::unclean`]: highwater_metadata::PartitionState
    pub(crate) unclean: LeaderEpoch,
    pub(crate) role: Role,
    /// Whether metadata has this replica in the in-sync set.
    pub(crate) is_in_sync: bool,
    pub(crate) offsets: Offsets,
    /// acks=all batches that wait for the high watermark, in order of their ends.
    pub(crate) acks: VecDeque<(Offset, oneshot::Sender<Result<(), AckError>>)>,
    /// The log end at the last call of [`Partition::let_go`].
    pub(crate) end_at_let_go: Offset,
    /// The readers that were last sent to a replica near them.
    pub(crate) referred: VecDeque<Referral>,
    /// When this broker last became leader or last moved the log start.
    pub(crate) trimmed_at: Duration,
    /// [`Partition::let_go`] answered the producers of batches below this offset. Until those are
    /// committed, acks=all batches are refused.
    pub(crate) abandoned_below: Offset,
    /// acks=1 batches that wait for this broker alone.
    pub(crate) own_acks: VecDeque<(Offset, oneshot::Sender<Result<(), AckError>>)>,
    pub(crate) waiters: Waiters,
    /// The bells to ring at each news of this partition.
    pub(crate) bells: Bells,
    /// For each replica, the offset from which its records are being read from the device, and when
    /// that read began; `None` once they are in memory.
    pub(crate) fetched: BTreeMap<BrokerId, (Offset, Option<Duration>)>,
    /// The log start that each replica reported.
    pub(crate) starts: BTreeMap<BrokerId, Offset>,
    pub(crate) tail: TailCache,
    /// A task is syncing; it ends when nothing is left to sync.
    pub(crate) syncing: bool,
    /// When the sync that is under way began.
    pub(crate) sync_began: Option<Duration>,
    /// When `disk_stall` first found the disk slow.
    pub(crate) hang_seen: Option<Duration>,
    /// When a failure of the disk was last logged.
    pub(crate) failure_said: Option<Duration>,
    /// The last failure was not logged, because another one was shortly before.
    pub(crate) is_failure_unsaid: bool,
    /// Those who wait for the syncing task to end.
    pub(crate) sync_waiters: Vec<oneshot::Sender<()>>,
    /// Recovered records must be synced up to here before anything is served. An earlier run may
    /// have served them, and no client may see the high watermark move back.
    pub(crate) unsynced_recovery_end: Option<Offset>,
    /// The disk lost synced records from this offset on. A follower copies them again.
    pub(crate) lost_from: Option<Offset>,
    /// Where the disk also lost the end of the log, if it lost the front: becomes `lost_from` once
    /// it is settled what becomes of the front.
    pub(crate) lost_end_from: Option<Offset>,
    /// The log end before the disk lost its tail; `None` once the tail is copied again.
    pub(crate) end_before_loss: Option<Offset>,
    /// Bytes appended since the log was opened.
    pub(crate) appended_bytes: u64,
    /// How many of these bytes are committed.
    pub(crate) committed_bytes: u64,
    pub(crate) marks: Marks,
    /// A read met damage in the active segment.
    pub(crate) is_damaged_at_end: bool,
    /// Where the last failed read for a replica began; each such offset is logged once.
    pub(crate) said_unreadable: Option<Offset>,
    /// Sealed segments that may be damaged, until the broker's repair takes them.
    pub(crate) suspects: BTreeSet<SegmentNo>,
    /// Segments whose header the log could not read when it was opened. The next sweep adds them to
    /// `suspects`.
    pub(crate) broken: Vec<SegmentNo>,
}

impl<R: Runtime> fmt::Debug for Partition<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Partition({})", self.name)
    }
}

impl<R: Runtime> Partition<R> {
    /// The replica of broker `me`, with its `log`. Nothing is served before [`Partition::assume`]
    /// says who leads. With `durability=fsync`, records that recovery could not prove to be on the
    /// platter count only after another sync: call [`Partition::sync_now`].
    pub fn new(
        me: BrokerId,
        runtime: &R,
        kv: Option<&R::Kv>,
        log: Log<R>,
        config: PartitionConfig,
    ) -> Arc<Self> {
        // Only the log start is known to be committed; the replicas tell the rest.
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
            acks: VecDeque::new(),
            end_at_let_go: Offset::ZERO,
            referred: VecDeque::new(),
            trimmed_at: Duration::ZERO,
            abandoned_below: Offset::ZERO,
            own_acks: VecDeque::new(),
            waiters: Waiters::default(),
            bells: Bells::default(),
            starts: BTreeMap::new(),
            fetched: BTreeMap::new(),
            tail: TailCache::new(&config.tails),
            syncing: false,
            sync_began: None,
            failure_said: None,
            is_failure_unsaid: false,
            hang_seen: None,
            is_damaged_at_end: false,
            said_unreadable: None,
            sync_waiters: Vec::new(),
            unsynced_recovery_end: None,
            lost_from: None,
            lost_end_from: None,
            end_before_loss: None,
            appended_bytes: 0,
            committed_bytes: 0,
            marks: Marks::default(),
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

    /// The topic's name and the partition's number.
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic's identity.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The watermarks, all from one moment.
    pub fn offsets(&self) -> Offsets {
        self.lock().offsets
    }

    /// The newest leader epoch that metadata names.
    pub fn epoch(&self) -> LeaderEpoch {
        self.lock().epoch
    }

    /// What the partition does at present.
    pub fn status(&self) -> Status {
        self.lock().status.clone()
    }

    /// How many requests wait here for records or for an acknowledgement.
    pub fn waiter_count(&self) -> usize {
        let state = self.lock();
        state.waiters.len() + state.acks.len() + state.own_acks.len()
    }

    /// Looks at the log under the lock: for descriptions and checkpoints.
    pub fn with_log<T>(&self, look: impl FnOnce(&Log<R>) -> T) -> T {
        look(&self.lock().log)
    }

    /// Acts on changed settings from now on.
    pub fn reconfigure(self: &Arc<Self>, config: PartitionConfig) {
        let mut state = self.lock();
        state.log.reconfigure(config.log.clone());
        let is_promoted = config.fsync && !state.config.fsync;
        state.config = config;
        if is_promoted {
            // Records that were acknowledged from memory must now be synced to count.
            self.start_sync(&mut state);
        }
        self.advance(&mut state);
    }

    /// Ends the partition: wakes or fails all who wait. Nothing is served any more.
    pub fn delete(&self) {
        let mut state = self.lock();
        state.status = Status::Deleted;
        state.waiters.wake();
        state.fail_acks(&AckError::Deleted);
        state.tail.clear();
        state.bells.ring(self.key());
    }

    /// Makes everything durable for a clean stop. Afterwards nothing is appended or copied: the
    /// next start trusts the returned checkpoint to cover the whole log.
    ///
    /// The checkpoint is not clean if the disk lost records that are not copied again yet. They may
    /// be acknowledged, and the next start would not know that they were ever there.
    pub async fn close(self: &Arc<Self>) -> LogCheckpoint {
        self.sync_now().await;
        {
            let mut state = self.lock();
            state.is_closed = true;
            state.log.close();
        }
        self.sync_now().await;
        let state = self.lock();
        let mut checkpoint = state.log.checkpoint();
        checkpoint.clean &= !state.lacks_any();
        checkpoint
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State<R>> {
        self.state
            .lock()
            .expect("a panic under this lock stops the broker")
    }
}

/// The segments whose header could not be read when `log` was opened: they are not served.
pub(crate) fn broken_segments<R: Runtime>(log: &Log<R>) -> Vec<SegmentNo> {
    let broken = log.segments().filter(|segment| segment.broken);
    broken.map(|segment| segment.no).collect()
}
