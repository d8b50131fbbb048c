//! Role transitions driven by the metadata (leader, follower, resigned).
//!
//! ```text
//!  Idle ------------+---> Leading { epoch } <---+
//!                   |          |  disk failed   |  newer epoch
//!                   |          v                |
//!                   |      Resigned ------------+
//!                   +---> Following { epoch, leader }
//! ```
//! Only a newer leader epoch, or a newer partition epoch within it, changes the role.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::Log;
use highwater_metadata::PartitionState;
use highwater_replication::{IsrState, LeaderState};
use highwater_runtime::{error, warn};
use highwater_types::{BrokerId, LeaderEpoch, Offset, ProducerId, Tier, plant};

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

impl Partition {
    /// Applies the partition state `metadata` from the metadata, becoming leader or follower as
    /// needed. A state with an older leader epoch is ignored. `tier` is the partition's tier, from
    /// metadata that is no older than `metadata`.
    pub fn apply_partition_state(&self, metadata: &PartitionState, tier: Option<&Arc<Tier>>) {
        let mut state = self.lock();
        if state.lifecycle.is_deleted() {
            return;
        }
        let leads = metadata.leader == Some(state.me);
        let known = !matches!(state.role, Role::Idle);
        if known && metadata.leader_epoch < state.epoch {
            return;
        }
        let same_epoch = known && metadata.leader_epoch == state.epoch;
        state.unclean_epoch = metadata.unclean;
        state.is_in_sync = metadata.in_sync.contains(&state.me);
        if state.is_in_sync {
            state.packing.copy_time_ms = None;
        }
        if state.follows_unclean_election() {
            // Producers whose records were lost continue with their next sequence number, so accept
            // any sequence from an unknown producer (KAFKA-15591).
            state.log.producers_mut().forget_up_to(ProducerId(i64::MAX));
        }
        if leads {
            state.count_leader_change(metadata, same_epoch);
        }
        match &mut state.role {
            Role::Leading(leader_state) if same_epoch => {
                let before = leader_state.isr_state().in_sync.clone();
                leader_state.update_isr_state(isr_state(metadata));
                self.mark_isr_change(&before, &leader_state.isr_state().in_sync);
                state.advance_high_watermark();
                state.update_clean_offsets();
            }
            Role::Resigned {
                partition_epoch, ..
            } if same_epoch => *partition_epoch = metadata.partition_epoch,
            Role::Following(leader) if same_epoch && !leads => *leader = metadata.leader,
            _ if leads => match tier {
                Some(tier) if !state.continue_from_tier(tier, metadata) => {
                    state.decline_leadership(metadata)
                }
                Some(tier) if state.needs_producers_of(tier, metadata) => {
                    state.become_follower(metadata);
                    state.role = Role::Following(None);
                }
                _ => state.become_leader(metadata),
            },
            _ => state.become_follower(metadata),
        }
        state.notify_subscribers();
    }

    /// Records a coverage mark when the ISR shrinks or expands while this broker is the leader.
    fn mark_isr_change(&self, before: &[BrokerId], now: &[BrokerId]) {
        let result =
            |one: &[BrokerId], other: &[BrokerId]| other.iter().any(|id| !one.contains(id));
        if result(now, before) {
            self.runtime.mark("isr.shrunk");
        }
        if result(before, now) {
            self.runtime.mark("isr.expanded");
        }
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
            followed_leader: match state.role {
                Role::Following(leader) => leader,
                Role::Idle | Role::Leading(_) | Role::Resigned { .. } => None,
            },
            has_other_replicas: state.has_other_replicas(),
            has_other_isr_members: match &state.role {
                Role::Leading(leader) => leader.isr_state().in_sync.len() > 1,
                Role::Following(_) => true,
                Role::Idle | Role::Resigned { .. } => false,
            },
        }
    }

    /// Runs `read` on the leader state under the partition lock; `None` if this broker is not the
    /// leader.
    pub fn with_leader_state<T>(&self, read: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        match &self.lock().role {
            Role::Leading(leader_state) => Some(read(leader_state)),
            Role::Idle | Role::Resigned { .. } | Role::Following(_) => None,
        }
    }

    /// Whether this broker leads the partition.
    pub fn is_leader(&self) -> bool {
        matches!(self.lock().role, Role::Leading(_))
    }
}

impl ReplicaState {
    fn become_leader(&mut self, metadata: &PartitionState) {
        let (epoch, end) = (metadata.leader_epoch, self.log.end());
        let lacks_committed = self.follows_unclean_election();
        let is_copying = end < self.log.compaction().end();
        // The epoch of an unclean election must survive a restart: see `follows_unclean_election`.
        let record_epoch = if metadata.replicas.len() == 1 && !lacks_committed {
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
            return self.decline_leadership(metadata);
        }
        if lacks_committed {
            // Above the high watermark, this log may have other records than those that were committed.
            let committed_end = self.offsets.high_watermark.min(end);
            self.report_unclean_election(metadata, committed_end, is_copying);
        }
        self.epoch = epoch;
        self.delayed_produces.forget_failed();
        self.cleaning.reset();
        self.verifications.clear();
        self.followers.on_election(self.runtime.mono());
        let had_resigned = matches!(self.role, Role::Resigned { .. });
        let is_reelected = std::mem::take(&mut self.lost.awaits_log_comparison) || had_resigned;
        let now = self.runtime.mono();
        let began_at = end;
        plant!("isr-expands-too-early" => let began_at = Offset::ZERO);
        let leader_state = LeaderState::new(
            (self.me, self.incarnation),
            isr_state(metadata),
            began_at,
            now,
        );
        if leader_state.is_sole_replica() {
            let committed = if self.config.fsync {
                self.log.synced().max(self.log.start())
            } else {
                end
            };
            // This also completes delayed produces that waited for replicas since removed.
            self.set_high_watermark(committed.min(end));
            // Recovered records must be synced before any read is served, because a previous
            // incarnation may have served them.
            let behind = self.offsets.high_watermark < end;
            self.sync
                .block_reads_until((self.config.fsync && behind).then_some(end));
        } else {
            self.sync.block_reads_until(None);
            self.runtime.mark(match self.role {
                Role::Following(Some(_)) => "partition.taken-over",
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
        if self.lifecycle.is_offline() {
            // The disk is still offline: another replica must lead, or this one in a newer epoch.
            let is_last = metadata.in_sync.len() == 1 && metadata.eligible.is_empty();
            let send_at = match had_resigned {
                _ if is_last => Duration::MAX,
                true => now + RESIGN_AGAIN_PAUSE,
                false => now,
            };
            self.resign(send_at);
        } else if self.log.producers().missing_from().is_some()
            && metadata.isr_and_elr().count() > 1
        {
            // The broker reports this replica's loss: see `must_leave_isr`. The resignation is sent
            // only if the other members have left in the meantime.
            self.resign(now + RESIGN_AGAIN_PAUSE);
        } else if self.has_lost_records()
            && metadata.in_sync.len() + metadata.eligible.len() > 1
            && (!is_reelected || !self.config.fsync)
        {
            // Another replica has the records that this disk lost, so it should lead and this
            // broker should fetch from it. If this broker had resigned and was re-elected, either
            // no replica with a longer log was available or a reassignment bumped the epoch. With
            // `durability=replicated`, acknowledged records may then be missing only here. The
            // controller does not re-elect such a broker while another ISR or ELR member may
            // return.
            self.resign(now);
        } else if self.has_lost_records() && !self.config.fsync {
            self.report_unsynced_loss(end);
        }
        self.accept_producer_loss();
        self.repair_lost_range();
        self.tail.clear();
        self.delayed_fetches.wake();
        if self.lifecycle.is_online() {
            self.start_sync();
        }
        self.advance_high_watermark();
    }

    /// Asks the controller for another election, without having led in this epoch.
    fn decline_leadership(&mut self, metadata: &PartitionState) {
        self.become_follower(metadata);
        self.role = Role::Resigned {
            partition_epoch: metadata.partition_epoch,
            send_at: self.runtime.mono(),
        };
    }

    /// Logs what an unclean election loses, if the log is known to be committed up to `end`.
    /// `is_copying` is set if the log holds compacted batches whose newer values it had not fetched yet.
    fn report_unclean_election(&self, metadata: &PartitionState, end: Offset, is_copying: bool) {
        self.runtime.mark("partition.leads-uncleanly");
        let earlier = if is_copying {
            ", and so may all earlier values of their keys, which compaction had removed"
        } else {
            ""
        };
        let (epoch, unclean) = (metadata.leader_epoch, metadata.unclean);
        if unclean < epoch {
            return warn!(
                self.runtime,
                topic = %self.name().topic,
                partition = self.name().partition,
                epoch = epoch.0,
                "partition {}: became leader in epoch {epoch}; the earlier unclean leader election \
                 in epoch {unclean} may have lost acknowledged records from offset {end} on",
                self.name()
            );
        }
        error!(
            self.runtime,
            topic = %self.name().topic,
            partition = self.name().partition,
            epoch = epoch.0,
            "partition {}: became leader in epoch {epoch} with no ISR or ELR member available \
             (unclean leader election): acknowledged records from offset {end} on may be \
             lost{earlier}",
            self.name()
        );
    }

    /// Logs that this leader has lost records that were acknowledged before an fsync, and lets
    /// their producers continue with their next sequence number (KAFKA-15591).
    pub(crate) fn report_unsynced_loss(&mut self, end: Offset) {
        self.log.producers_mut().forget_up_to(ProducerId(i64::MAX));
        log_replica!(
            error,
            self,
            "partition {}: lost records from offset {end} on that were acknowledged from memory",
            self.name()
        );
    }

    fn become_follower(&mut self, metadata: &PartitionState) {
        if matches!(self.role, Role::Leading(_)) {
            self.runtime.mark("partition.deposed");
        }
        self.lost.awaits_log_comparison |= matches!(self.role, Role::Resigned { .. })
            && metadata.awaits_log_end_of(self.me, self.incarnation);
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
    /// `send_at` on, [`Partition::next_isr_change`] asks the controller to elect another leader.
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
        }
    }

    /// Whether the newest unclean leader election came after the newest epoch in this log.
    pub(crate) fn follows_unclean_election(&self) -> bool {
        self.unclean_epoch > self.log.epochs().newest().unwrap_or_default()
    }

    /// Whether the partition has replicas on other brokers.
    pub(crate) fn has_other_replicas(&self) -> bool {
        match &self.role {
            Role::Leading(leader_state) => !leader_state.is_sole_replica(),
            Role::Following(_) | Role::Resigned { .. } => true,
            Role::Idle => false,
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
