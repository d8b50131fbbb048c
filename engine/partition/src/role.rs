//! Role transitions driven by the metadata (leader, follower, resigned).
//!
//! ```text
//!  Idle ---> Leading <-------> Following <--- Idle
//!             |   ^                ^
//!      resign |   | newer epoch    | newer epoch
//!             v   |                |
//!            Resigned -------------+
//! ```
//! Only a newer leader epoch, or a newer partition epoch within it, changes the role.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::Log;
use highwater_metadata::PartitionState;
use highwater_replication::{IsrState, LeaderState};
use highwater_runtime::{Runtime, error};
use highwater_types::{BrokerId, LeaderEpoch, ProducerId, Tier, plant};

use crate::replica_state::ReplicaState;
use crate::{AckError, Partition};

/// This broker's role for a partition.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "every append reads the state")]
pub(crate) enum Role {
    /// No partition state has been applied yet.
    Idle,
    /// This broker is the leader: it accepts appends and advances the high watermark.
    Leading(LeaderState),
    /// The metadata names this broker as leader, but it has resigned for this epoch, for example
    /// because its disk failed or lost records that other replicas may have. Only a newer leader
    /// epoch ends this state.
    Resigned {
        /// The partition epoch to send with the resignation.
        partition_epoch: u32,
        /// When to ask the controller to elect another leader. Reset to zero when the disk
        /// recovers.
        send_at: Duration,
    },
    /// This broker replicates from the given leader, if there is one.
    Following(Option<BrokerId>),
}

impl Role {
    pub(crate) fn is_leader(&self) -> bool {
        matches!(self, Self::Leading(_))
    }

    pub(crate) fn is_resigned(&self) -> bool {
        matches!(self, Self::Resigned { .. })
    }

    pub(crate) fn leader_state(&self) -> Option<&LeaderState> {
        match self {
            Self::Leading(leader) => Some(leader),
            Self::Idle | Self::Resigned { .. } | Self::Following(_) => None,
        }
    }

    /// The leader that this broker fetches from.
    pub(crate) fn followed_leader(&self) -> Option<BrokerId> {
        match self {
            Self::Following(leader) => *leader,
            Self::Idle | Self::Leading(_) | Self::Resigned { .. } => None,
        }
    }

    /// Whether the partition has replicas on other brokers.
    pub(crate) fn has_other_replicas(&self) -> bool {
        match self {
            Self::Leading(leader_state) => !leader_state.is_sole_replica(),
            Self::Following(_) | Self::Resigned { .. } => true,
            Self::Idle => false,
        }
    }

    /// Whether another ISR member could lead instead of this broker. Always true on a follower.
    pub(crate) fn has_other_isr_members(&self) -> bool {
        match self {
            Self::Leading(leader) => leader.isr_state().in_sync.len() > 1,
            Self::Following(_) => true,
            Self::Idle | Self::Resigned { .. } => false,
        }
    }
}

/// A replica's place in the replica set of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Whether the metadata lists this replica in the ISR.
    pub is_in_sync: bool,
    /// The leader that this broker fetches from; `None` if it is not a follower or there is no leader.
    pub followed_leader: Option<BrokerId>,
    /// Whether the partition has replicas on other brokers.
    pub has_other_replicas: bool,
    /// Whether another ISR member could lead instead of this broker. Always true on a follower.
    pub has_other_isr_members: bool,
}

/// The backoff before resigning again when the controller re-elected this broker although its disk
/// is still offline. No other replica was available, and every resignation bumps the leader epoch.
const RESIGN_AGAIN_PAUSE: Duration = Duration::from_secs(10);

/// What has preceded this replica's election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    /// The replica has not resigned.
    Regular,
    /// The replica has resigned, and the controller has elected it again.
    AfterResignation,
    /// The replica has resigned, and was elected after a period without a leader, in which the
    /// controller compared the logs of the replicas.
    AfterLogComparison,
}

/// Leader and follower transitions.
impl Partition {
    /// Applies the partition's committed `metadata`, becoming leader or follower as needed. A state
    /// with an older leader epoch is ignored. `tier` is the partition's tier, from the same metadata
    /// image or a newer one.
    pub fn apply_partition_state(&self, metadata: &PartitionState, tier: Option<&Arc<Tier>>) {
        self.apply_state_locked(&mut self.lock(), metadata, tier);
    }

    /// Records that the cluster has allocated no producer id from `next` on. Call it before
    /// [`Partition::apply_partition_state`], with the same metadata image or a newer one.
    pub fn set_next_producer_id(&self, next: ProducerId) {
        self.lock().next_producer_id = next;
    }

    pub(crate) fn apply_state_locked(
        &self,
        state: &mut ReplicaState,
        metadata: &PartitionState,
        tier: Option<&Arc<Tier>>,
    ) {
        if state.lifecycle.is_deleted() {
            return;
        }
        let is_elected = metadata.leader == Some(state.me);
        let has_role = !matches!(state.role, Role::Idle);
        if has_role && metadata.leader_epoch < state.epoch {
            return;
        }
        let is_same_epoch = has_role && metadata.leader_epoch == state.epoch;
        state.unclean_epoch = metadata.unclean_epoch;
        state.is_in_sync = metadata.in_sync.contains(&state.me);
        if state.is_in_sync {
            state.packing.copy_time_ms = None;
        }
        if state.predates_unclean_election() {
            // Producers whose records were lost continue with their next sequence number, so accept
            // any sequence from an unknown producer that may exist by now (KAFKA-15591).
            let newest = ProducerId(state.next_producer_id.0 - 1);
            state.log.producers_mut().allow_unknown_up_to(newest);
        }
        if is_elected {
            state.count_leader_change(metadata, is_same_epoch);
        }
        match &mut state.role {
            Role::Leading(leader_state) if is_same_epoch => {
                let before = leader_state.isr_state().in_sync.clone();
                leader_state.update_isr_state(isr_state(metadata));
                mark_isr_change(&self.runtime, &before, &leader_state.isr_state().in_sync);
                state.advance_high_watermark();
                state.update_clean_offsets();
            }
            Role::Resigned {
                partition_epoch, ..
            } if is_same_epoch => *partition_epoch = metadata.partition_epoch,
            Role::Following(leader) if is_same_epoch && !is_elected => *leader = metadata.leader,
            _ if is_elected => match tier {
                Some(tier) if !state.continue_from_tier(tier, metadata) => {
                    state.decline_leadership(metadata)
                }
                Some(tier) if state.needs_producers_of(tier, metadata) => {
                    // Becomes the leader in `Partition::lead_with_producers`.
                    state.become_follower(metadata);
                    state.role = Role::Following(None);
                }
                _ => state.become_leader(metadata),
            },
            _ => state.become_follower(metadata),
        }
        state.notify_subscribers();
        state.check();
    }

    /// Resigns from leader epoch `epoch`, which the controller has ended although the local
    /// metadata does not show it yet.
    pub fn resign_from(&self, epoch: LeaderEpoch) {
        let mut state = self.lock();
        if state.epoch == epoch {
            state.resign(Duration::MAX);
            state.delayed_fetches.wake();
        }
    }

    /// A consistent snapshot of this replica's place in the replica set.
    pub fn membership(&self) -> Membership {
        let state = self.lock();
        Membership {
            is_in_sync: state.is_in_sync,
            followed_leader: state.role.followed_leader(),
            has_other_replicas: state.role.has_other_replicas(),
            has_other_isr_members: state.role.has_other_isr_members(),
        }
    }

    /// Runs `read` on the leader state under the partition lock; `None` if this broker is not the
    /// leader.
    pub fn with_leader_state<T>(&self, read: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        self.lock().role.leader_state().map(read)
    }

    /// Whether this broker leads the partition.
    pub fn is_leader(&self) -> bool {
        self.lock().role.is_leader()
    }
}

impl ReplicaState {
    /// Starts the new leader epoch at the log end offset. The log is not truncated: records above
    /// the high watermark are committed once the ISR has them. Kafka: `makeLeader`.
    fn become_leader(&mut self, metadata: &PartitionState) {
        let (epoch, end) = (metadata.leader_epoch, self.log.end());
        // Read first, because recording the epoch changes both of these.
        let is_unclean = self.predates_unclean_election();
        let lacks_compacted_records = end < self.log.compaction().end();
        if !self.record_epoch(metadata, is_unclean) {
            return self.decline_leadership(metadata);
        }
        if is_unclean {
            self.report_unclean_election(metadata, lacks_compacted_records);
        }
        self.epoch = epoch;
        self.delayed_produces.forget_failed();
        self.cleaning.reset();
        self.verifications.clear();
        self.followers.on_election(self.runtime.mono());
        let was_log_compared = std::mem::take(&mut self.lost.awaits_log_comparison);
        let election = if self.role.is_resigned() {
            Election::AfterResignation
        } else if was_log_compared {
            Election::AfterLogComparison
        } else {
            Election::Regular
        };
        let now = self.runtime.mono();
        let epoch_start = end;
        plant!("isr-expands-too-early" => let epoch_start = highwater_types::Offset::ZERO);
        let leader_state = LeaderState::new(
            self.me,
            self.incarnation,
            isr_state(metadata),
            epoch_start,
            now,
        );
        if leader_state.is_sole_replica() {
            self.commit_as_sole_replica();
        } else {
            self.sync.block_reads_until(None);
            self.runtime.mark(match self.role {
                Role::Following(Some(_)) => "partition.follower-elected",
                // This broker knows of no immediately preceding leader.
                _ => "partition.leads",
            });
            if self.offsets.high_watermark < end {
                // These records may already be committed: a follower's high watermark lags the
                // leader's.
                self.runtime.mark("partition.leads-uncommitted");
            }
        }
        self.role = Role::Leading(leader_state);
        self.resign_if_unfit(metadata, election, now);
        self.accept_producer_loss();
        self.repair_lost_range();
        self.tail.clear();
        self.delayed_fetches.wake();
        if self.lifecycle.is_online() {
            self.start_sync();
        }
        self.advance_high_watermark();
    }

    /// Starts the leader epoch of `metadata` in the log. Returns false if the log has a newer one.
    fn record_epoch(&mut self, metadata: &PartitionState, is_unclean: bool) -> bool {
        let epoch = metadata.leader_epoch;
        // The epoch of an unclean election must survive a restart: see `predates_unclean_election`.
        let record_epoch = if metadata.replicas.len() == 1 && !is_unclean {
            Log::become_sole_leader
        } else {
            Log::become_leader
        };
        plant!("epoch-not-recorded" => let record_epoch = |_: &mut Log, _| Ok(()));
        if let Err(error) = record_epoch(&mut self.log, epoch) {
            // The log has records from a newer epoch than the metadata, so the metadata was
            // restored from a backup. This broker must not lead in this epoch. Each resignation
            // bumps the leader epoch, until it is high enough.
            error!(
                self.runtime,
                topic = %self.name().topic,
                partition = self.name().partition,
                epoch = epoch.0,
                "partition {}: cannot become leader: {error}",
                self.name()
            );
            return false;
        }
        true
    }

    /// Sets the high watermark of a new leader that has no followers to wait for.
    fn commit_as_sole_replica(&mut self) {
        let end = self.log.end();
        let committed = if self.config.fsync {
            self.log.synced().max(self.log.start())
        } else {
            end
        };
        // This also completes delayed produces that waited for replicas since removed.
        self.set_high_watermark(committed.min(end));
        // Recovered records must be synced before any read is served, because a previous
        // incarnation may have served them.
        let has_unsynced = self.offsets.high_watermark < end;
        self.sync
            .block_reads_until((self.config.fsync && has_unsynced).then_some(end));
    }

    /// Makes a new leader resign if its disk is offline, or if another replica may have data that it
    /// has lost.
    fn resign_if_unfit(&mut self, metadata: &PartitionState, election: Election, now: Duration) {
        if self.lifecycle.is_offline() {
            // The disk is still offline: another replica must lead, or this one in a newer epoch.
            let is_last_member = metadata.in_sync.len() == 1 && metadata.eligible.is_empty();
            let send_at = if is_last_member {
                Duration::MAX
            } else if election == Election::AfterResignation {
                now + RESIGN_AGAIN_PAUSE
            } else {
                now
            };
            self.resign(send_at);
        } else if self.has_loss_to_report() && metadata.isr_and_elr().count() > 1 {
            // The broker reports this replica's loss: see `DataLoss`. The resignation is sent
            // only if the other members have left in the meantime.
            self.resign(now + RESIGN_AGAIN_PAUSE);
        } else if self.has_lost_records()
            && metadata.in_sync.len() + metadata.eligible.len() > 1
            && (election == Election::Regular || !self.topic_needs_fsync)
        {
            // Another replica has the records that this disk lost, so it should lead and this
            // broker should fetch from it. If this broker had resigned and was re-elected, either
            // no replica with a longer log was available or a reassignment bumped the epoch. With
            // `durability=replicated`, acknowledged records may then be missing only here. The
            // controller does not re-elect such a broker while another ISR or ELR member may
            // return.
            self.resign(now);
        } else if self.may_have_lost_unsynced_acks() {
            self.report_unsynced_loss(self.log.end());
        }
    }

    /// Asks the controller for another election, without having led in this epoch.
    pub(crate) fn decline_leadership(&mut self, metadata: &PartitionState) {
        self.become_follower(metadata);
        self.role = Role::Resigned {
            partition_epoch: metadata.partition_epoch,
            send_at: self.runtime.mono(),
        };
    }

    /// Keeps the log as it is: the leader's first fetch response tells whether to truncate. Kafka:
    /// `makeFollower`.
    fn become_follower(&mut self, metadata: &PartitionState) {
        if self.role.is_leader() {
            self.runtime.mark("partition.deposed");
        }
        self.lost.awaits_log_comparison |=
            self.role.is_resigned() && metadata.awaits_log_end_of(self.me, self.incarnation);
        self.lost.awaits_log_comparison &= metadata.leader.is_none();
        self.epoch = metadata.leader_epoch;
        self.role = Role::Following(metadata.leader);
        self.cleaning.reset();
        self.sync.block_reads_until(None);
        self.verifications.clear();
        self.tail.clear();
        self.delayed_produces.fail_all(&AckError::NotLeader);
        self.delayed_fetches.wake();
        self.repair_lost_range();
        if self.lifecycle.is_online() && self.log.has_unsynced_truncation() {
            // The replica fetcher waits for the fsync of a truncation that log recovery has found.
            self.start_sync();
        }
        plant!("truncates-to-high-watermark" => self.truncate(self.offsets.high_watermark));
    }

    /// Resigns leadership, unless this is the only replica. Other replicas may have records that
    /// this disk lost, and the leader must not write different records at those offsets. From
    /// `send_at` on, [`Partition::next_isr_change`] asks the controller to elect another leader;
    /// with `Duration::MAX` it does not ask.
    pub(crate) fn resign(&mut self, send_at: Duration) {
        if let Role::Leading(leader_state) = &self.role
            && !leader_state.is_sole_replica()
        {
            self.runtime.mark("partition.resigned");
            self.role = Role::Resigned {
                partition_epoch: leader_state.isr_state().epoch,
                send_at,
            };
            // The batches will be committed if the next leader has them. Producers retry there.
            self.delayed_produces.fail_all(&AckError::NotLeader);
            self.notify_subscribers();
            self.check();
        }
    }
}

fn isr_state(state: &PartitionState) -> IsrState {
    let eligible = state.eligible.clone();
    plant!("min-isr-ignored" => let eligible = Vec::new());
    IsrState {
        epoch: state.partition_epoch,
        replicas: state.replicas.clone(),
        original_replica_count: state.original_replica_count(),
        in_sync: state.in_sync.clone(),
        eligible,
    }
}

/// Records a coverage mark if the ISR has shrunk or expanded.
fn mark_isr_change(runtime: &Runtime, before: &[BrokerId], after: &[BrokerId]) {
    if before.iter().any(|broker| !after.contains(broker)) {
        runtime.mark("isr.shrunk");
    }
    if after.iter().any(|broker| !before.contains(broker)) {
        runtime.mark("isr.expanded");
    }
}
