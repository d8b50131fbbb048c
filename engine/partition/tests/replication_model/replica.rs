//! One replica: the real [`LeaderState`], [`LeaderEpochCache`] and [`truncation_offset`] around a
//! list of records.
//!
//! It stands for `Partition`, whose files, lock and tasks cannot be cloned. Each method names the
//! function that it models, and must change when that function does.

use std::time::Duration;

use highwater_log::LeaderEpochCache;
use highwater_metadata::PartitionState;
use highwater_metadata::state::ElectionConfig;
use highwater_replication::{CommitOn, IsrState, LeaderState, ReplicaOffsets, truncation_offset};
use highwater_types::{BrokerId, EpochEnd, LeaderEpoch, Offset};

use crate::controller::FIRST_INCARNATION;

/// `replica.lag.time.max.ms`.
const LAG_MAX: Duration = Duration::from_secs(10);

/// The time at which a leader's clock starts. [`LeaderState`] takes zero for "never".
const ELECTED_AT: Duration = Duration::from_secs(1);

/// A record. An incarnation of a leader writes each offset once in an epoch, so equal values at
/// one offset are the same record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    pub epoch: LeaderEpoch,
    writer_incarnation: u64,
}

/// An AlterIsr request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AlterIsr {
    pub sender: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: u32,
    pub in_sync: Vec<(BrokerId, u64)>,
}

#[derive(Clone, Hash)]
struct Leadership {
    state: LeaderState,
    /// Advances only in [`Replica::let_lag_time_pass`].
    now: Duration,
}

#[derive(Clone, Hash)]
pub struct Replica {
    pub id: BrokerId,
    pub incarnation: u64,
    pub records: Vec<Record>,
    /// Records below this offset survive a power loss.
    pub synced: Offset,
    /// Whether the disk has ever lost an fsynced record.
    pub has_bad_disk: bool,
    pub high_watermark: Offset,
    pub epochs: LeaderEpochCache,
    /// The leader epoch of the applied metadata.
    pub epoch: LeaderEpoch,
    /// The leader in the applied metadata.
    pub leader: Option<BrokerId>,
    leadership: Option<Leadership>,
}

impl Replica {
    /// An empty replica that has applied no metadata.
    pub fn new(id: BrokerId) -> Self {
        Self {
            id,
            incarnation: FIRST_INCARNATION,
            records: Vec::new(),
            synced: Offset::ZERO,
            has_bad_disk: false,
            high_watermark: Offset::ZERO,
            epochs: LeaderEpochCache::default(),
            epoch: LeaderEpoch::default(),
            leader: None,
            leadership: None,
        }
    }

    pub fn is_leader(&self) -> bool {
        self.leadership.is_some()
    }

    pub fn end(&self) -> Offset {
        Offset(self.records.len() as u64)
    }

    pub fn records_below(&self, end: Offset) -> &[Record] {
        &self.records[..end.0 as usize]
    }

    /// `ReplicaState::local_offsets`.
    fn offsets(&self) -> ReplicaOffsets {
        ReplicaOffsets {
            start: Offset::ZERO,
            end: self.end(),
            synced: self.synced,
        }
    }

    /// Whether [`Self::apply_partition_state`] would change anything.
    pub fn is_behind(&self, metadata: &PartitionState) -> bool {
        let has_older_isr =
            |own: &Leadership| own.state.isr_state().epoch < metadata.partition_epoch;
        (self.epoch, self.leader) != (metadata.leader_epoch, metadata.leader)
            || self.leadership.as_ref().is_some_and(has_older_isr)
    }

    /// `Partition::apply_partition_state`.
    pub fn apply_partition_state(&mut self, metadata: &PartitionState) {
        let isr_state = IsrState {
            epoch: metadata.partition_epoch,
            replicas: metadata.replicas.clone(),
            original_replica_count: metadata.original_replica_count(),
            in_sync: metadata.in_sync.clone(),
            eligible: metadata.eligible.clone(),
        };
        let (end, now) = (self.end(), ELECTED_AT);
        match &mut self.leadership {
            Some(own) if self.epoch == metadata.leader_epoch => {
                own.state.update_isr_state(isr_state)
            }
            _ if metadata.leader == Some(self.id) => {
                self.epochs.assign(metadata.leader_epoch, end);
                let state = LeaderState::new(self.id, self.incarnation, isr_state, end, now);
                self.leadership = Some(Leadership { state, now });
            }
            _ => self.leadership = None,
        }
        self.epoch = metadata.leader_epoch;
        self.leader = metadata.leader;
    }

    /// Loses the records from `surviving_end` on and all state in memory, and starts again.
    pub fn restart(&mut self, surviving_end: Offset) {
        self.epochs.clamp_end(surviving_end);
        *self = Self {
            incarnation: self.incarnation + 1,
            records: self.records_below(surviving_end).to_vec(),
            synced: surviving_end,
            has_bad_disk: self.has_bad_disk,
            epochs: self.epochs.clone(),
            ..Self::new(self.id)
        };
    }

    /// `Log::on_appended`.
    fn push(&mut self, record: Record) {
        self.epochs.assign(record.epoch, self.end());
        self.records.push(record);
    }
}

/// The leader's side.
impl Replica {
    pub fn append(&mut self) {
        self.push(Record {
            epoch: self.epoch,
            writer_incarnation: self.incarnation,
        });
    }

    /// `ReplicaState::detect_divergence`, and `has_matching_log` beside it.
    pub fn detect_divergence(&self, follower: &Self) -> Option<EpochEnd> {
        let last = follower.epochs.newest()?;
        let ours = self.epochs.end_offset_for(last, self.end());
        let ours = ours.expect("no follower has a newer epoch than its leader");
        (ours.epoch != last || ours.end_offset < follower.end()).then_some(ours)
    }

    /// `Partition::update_follower`.
    pub fn update_follower(&mut self, follower: &Self) {
        let (end, reached) = (self.end(), follower.offsets());
        if let Some(Leadership { state, now }) = &mut self.leadership {
            state.update_follower(follower.id, follower.incarnation, reached, end, *now);
        }
    }

    /// `Partition::remove_follower`.
    pub fn remove_follower(&mut self, broker: BrokerId) {
        if let Some(own) = &mut self.leadership {
            own.state.remove_follower(broker);
        }
    }

    /// `ReplicaState::advance_high_watermark`.
    pub fn advance_high_watermark(&mut self, config: ElectionConfig) {
        let Some(Leadership { state, now }) = &self.leadership else {
            return;
        };
        let (own, commit_on) = (self.offsets(), commit_on(config));
        let committed = state.compute_high_watermark(own, commit_on, config.min_isr, LAG_MAX, *now);
        self.high_watermark = self.high_watermark.max(committed.unwrap_or_default());
    }

    /// Advances the clock beyond `replica.lag.time.max.ms` and every backoff.
    pub fn let_lag_time_pass(&mut self) {
        if let Some(own) = &mut self.leadership {
            own.now += 2 * LAG_MAX;
        }
    }

    /// `Partition::next_isr_change`.
    pub fn next_isr_change(&mut self, config: ElectionConfig) -> Option<AlterIsr> {
        let (own, committed, commit_on) = (self.offsets(), self.high_watermark, commit_on(config));
        let Leadership { state, now } = self.leadership.as_mut()?;
        let in_sync = state.propose_isr(own, committed, commit_on, LAG_MAX, *now, |_| true)?;
        Some(AlterIsr {
            sender: self.id,
            leader_epoch: self.epoch,
            partition_epoch: state.isr_state().epoch,
            in_sync,
        })
    }

    /// `Partition::on_alter_isr_outcome`, which calls the method `handle` of the leader's state.
    pub fn on_alter_isr_outcome(
        &mut self,
        request: &AlterIsr,
        handle: fn(&mut LeaderState, Duration),
    ) {
        if let Some(Leadership { state, now }) = &mut self.leadership
            && self.epoch == request.leader_epoch
            && state.isr_state().epoch == request.partition_epoch
        {
            handle(state, *now);
        }
    }
}

/// The follower's side.
impl Replica {
    /// `ReplicaState::handle_divergence`. The truncation is durable at once, because a real follower
    /// sends no position until it is.
    pub fn handle_divergence(&mut self, leader: EpochEnd) {
        let own = self.epochs.end_offset_for(leader.epoch, self.end());
        let to = truncation_offset(leader, own, self.end());
        self.records.truncate(to.0 as usize);
        self.epochs.truncate_end(to);
        self.synced = self.synced.min(to);
        self.high_watermark = self.high_watermark.min(to);
    }

    /// `Partition::apply_fetch_result`, for a response with at most one record.
    pub fn append_from(&mut self, leader: &Self) {
        if let Some(record) = leader.records.get(self.records.len()) {
            self.push(*record);
        }
        let adopted = leader.high_watermark.min(self.end());
        self.high_watermark = self.high_watermark.max(adopted);
    }
}

fn commit_on(config: ElectionConfig) -> CommitOn {
    if config.acks_before_fsync {
        CommitOn::Append
    } else {
        CommitOn::Fsync
    }
}
