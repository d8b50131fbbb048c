//! The state of a replica behind the partition lock.

use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_log::Log;
use highwater_replication::ReplicaOffsets;
use highwater_runtime::{Kv, Runtime};
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition, TopicPartition, strict_checks};

use crate::append_sizes::AppendSizes;
use crate::compaction::Cleaning;
use crate::delayed_fetch::DelayedFetches;
use crate::delayed_produce::DelayedProduces;
use crate::followers::Followers;
use crate::leader_transfer::LeaderTransfer;
use crate::lifecycle::Lifecycle;
use crate::lost_ranges::LostRanges;
use crate::packing_pressure::PackingState;
use crate::ready_set::Subscribers;
use crate::role::Role;
use crate::suspect_segments::SuspectSegments;
use crate::sync_state::SyncState;
use crate::tail::TailCache;
use crate::verification::Verifications;
use crate::{AppendCounts, Offsets, Partition, PartitionConfig};

/// The state behind the partition lock. Its methods are the steps that run while the lock is held,
/// so none of them awaits.
///
/// Invariants, asserted by [`ReplicaState::check`] after each change of the role or the status:
/// - The watermarks are ordered: see [`Offsets`].
/// - Only an online leader has delayed produces. Nothing else would ever complete them.
/// - A follower does not block reads for recovered records. Only a sole leader starts to.
pub(crate) struct ReplicaState {
    /// This broker.
    pub(crate) me: BrokerId,
    /// The incarnation of this broker process.
    pub(crate) incarnation: u64,
    pub(crate) key: TopicIdPartition,
    pub(crate) runtime: Runtime,
    /// The index store, for reopening the log.
    pub(crate) kv: Option<Kv>,
    /// The owner of this state, for the tasks that it starts.
    pub(crate) owner: Weak<Partition>,
    pub(crate) log: Log,
    pub(crate) config: PartitionConfig,
    /// The topic's setting. After a switch to `durability=replicated`, `config.fsync` follows it later.
    pub(crate) topic_needs_fsync: bool,
    pub(crate) lifecycle: Lifecycle,
    /// The latest leader epoch in the metadata.
    pub(crate) epoch: LeaderEpoch,
    /// The leader epoch of the latest unclean election ([`PartitionState::unclean`]).
    ///
    /// [`PartitionState::unclean`]: highwater_metadata::PartitionState
    pub(crate) unclean_epoch: LeaderEpoch,
    pub(crate) role: Role,
    /// Whether the metadata lists this replica in the ISR.
    pub(crate) is_in_sync: bool,
    /// Whether a link appends instead of the clients: see [`Partition::set_mirrored`].
    pub(crate) is_mirrored: bool,
    /// See [`Partition::set_next_producer_id`].
    pub(crate) next_producer_id: highwater_types::ProducerId,
    /// When the pending timer of [`ReplicaState::refetch_after`] fires.
    pub(crate) refetch_at: Option<Duration>,
    pub(crate) offsets: Offsets,
    pub(crate) delayed_produces: DelayedProduces,
    pub(crate) delayed_fetches: DelayedFetches,
    /// The ready sets to notify whenever this partition changes.
    pub(crate) subscribers: Subscribers,
    pub(crate) followers: Followers,
    pub(crate) transfer: LeaderTransfer,
    pub(crate) tail: TailCache,
    pub(crate) cleaning: Cleaning,
    pub(crate) packing: PackingState,
    pub(crate) verifications: Verifications,
    pub(crate) sync: SyncState,
    pub(crate) lost: LostRanges,
    pub(crate) suspects: SuspectSegments,
    pub(crate) append_sizes: AppendSizes,
    pub(crate) append_counts: AppendCounts,
}

impl ReplicaState {
    pub(crate) fn new(
        owner: &Weak<Partition>,
        me: BrokerId,
        runtime: &Runtime,
        kv: Option<&Kv>,
        mut log: Log,
        mut config: PartitionConfig,
    ) -> Self {
        // The high watermark is not persisted: it starts at the log start and replication advances
        // it.
        let mut offsets = Offsets::at(log.start(), log.start());
        offsets.advance_end(log.end());
        let mut suspects = SuspectSegments::default();
        suspects.on_open(log.segments());
        let topic_needs_fsync = config.fsync;
        if topic_needs_fsync {
            log.end_unsynced_acks();
        } else {
            // The caller's first sync makes a new file durable.
            log.allow_unsynced_acks();
            config.fsync = !log.may_have_unsynced_acks();
        }
        log.set_journal(config.journal());
        Self {
            me,
            incarnation: runtime.incarnation(),
            key: TopicIdPartition::new(log.topic_id(), log.name().partition),
            runtime: runtime.clone(),
            kv: kv.cloned(),
            owner: Weak::clone(owner),
            lifecycle: Lifecycle::default(),
            epoch: LeaderEpoch(0),
            unclean_epoch: LeaderEpoch(0),
            role: Role::Idle,
            is_in_sync: false,
            is_mirrored: false,
            next_producer_id: highwater_types::ProducerId(i64::MAX),
            refetch_at: None,
            offsets,
            delayed_produces: DelayedProduces::default(),
            delayed_fetches: DelayedFetches::default(),
            subscribers: Subscribers::default(),
            followers: Followers::default(),
            transfer: LeaderTransfer::default(),
            tail: TailCache::new(&config.tails),
            verifications: Verifications::default(),
            cleaning: Cleaning::default(),
            packing: PackingState::default(),
            sync: SyncState::default(),
            lost: LostRanges::default(),
            append_sizes: AppendSizes::default(),
            append_counts: AppendCounts::default(),
            suspects,
            config,
            topic_needs_fsync,
            log,
        }
    }

    pub(crate) fn name(&self) -> &TopicPartition {
        self.log.name()
    }

    /// A handle for a task that locks this state again later.
    pub(crate) fn partition(&self) -> Arc<Partition> {
        self.owner
            .upgrade()
            .expect("the caller has locked the partition")
    }

    /// The local log's start, end and synced offsets.
    pub(crate) fn local_offsets(&self) -> ReplicaOffsets {
        ReplicaOffsets {
            start: self.log.start(),
            end: self.log.end(),
            synced: self.log.synced(),
        }
    }

    #[track_caller]
    pub(crate) fn check(&self) {
        self.offsets.check();
        self.check_durability();
        let (name, role) = (self.name(), &self.role);
        let delayed = self.delayed_produces.len();
        assert!(
            delayed == 0 || role.is_leader(),
            "{name} has {delayed} delayed produces as {role:?}"
        );
        if strict_checks::are_enabled() {
            let status = self.lifecycle.status();
            assert!(
                delayed == 0 || self.lifecycle.is_online(),
                "{name} has {delayed} delayed produces while {status:?}"
            );
            let is_follower = matches!(role, Role::Following(_));
            assert!(
                !is_follower || !self.sync.blocks_reads(),
                "{name} blocks reads as {role:?}"
            );
        }
    }

    /// Tells the replica fetcher, the followers' fetch sessions and other subscribers that this
    /// partition has changed.
    pub(crate) fn notify_subscribers(&mut self) {
        self.subscribers.notify(self.key);
    }
}
