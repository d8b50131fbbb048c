//! What partitions count for metrics, and a snapshot of one replica for a scrape.

use highwater_log::Log;
use highwater_metadata::PartitionState;
use highwater_record::{Flags, StagedBatch};
use highwater_runtime::metrics::{Counter, Histogram};
use highwater_types::{BrokerId, LeaderEpoch, Offset};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{Offsets, Partition};

/// Counters that all partitions of a broker share. None is written per append.
#[derive(Debug, Default)]
pub struct PartitionCounters {
    /// The duration of each group commit, including the wait for a thread.
    pub fsyncs: Histogram,
    /// Failed writes and fsyncs that took a partition offline.
    pub disk_failures: Counter,
    /// Offsets that followers truncated because they diverged from the leader.
    pub truncated_records: Counter,
    /// Replicas that left the ISR of a partition that this broker leads.
    pub isr_shrinks: Counter,
    /// Replicas that joined the ISR of a partition that this broker leads.
    pub isr_expansions: Counter,
    /// Clean elections that this broker won as the preferred replica.
    pub preferred_elections: Counter,
    /// Clean elections that this broker won as another replica.
    pub other_elections: Counter,
    /// Elections that this broker won from outside the ISR and the ELR.
    pub unclean_elections: Counter,
}

impl PartitionCounters {
    fn count_isr_change(&self, before: &[BrokerId], after: &[BrokerId]) {
        let missing = |from: &[BrokerId], of: &[BrokerId]| {
            of.iter().filter(|id| !from.contains(id)).count() as u64
        };
        self.isr_shrinks.add(missing(after, before));
        self.isr_expansions.add(missing(before, after));
    }

    fn count_election(&self, is_unclean: bool, is_preferred: bool) {
        match (is_unclean, is_preferred) {
            (true, _) => self.unclean_elections.add(1),
            (false, true) => self.preferred_elections.add(1),
            (false, false) => self.other_elections.add(1),
        }
    }
}

/// What clients have appended, without duplicates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendCounts {
    /// From Kafka clients.
    pub kafka: RecordCounts,
    /// From MQTT clients.
    pub mqtt: RecordCounts,
}

/// The number and the size of some records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordCounts {
    /// The number of records.
    pub records: u64,
    /// Their size in the log.
    pub bytes: u64,
}

impl AppendCounts {
    #[inline]
    pub(crate) fn count(&mut self, batch: &StagedBatch) {
        let first = batch.frames().next();
        let is_mqtt = first.is_some_and(|frame| frame.flags.has(Flags::ORIGIN_MQTT));
        let counts = if is_mqtt {
            &mut self.mqtt
        } else {
            &mut self.kafka
        };
        counts.records += u64::from(batch.facts().record_count);
        counts.bytes += batch.len() as u64;
    }

    /// Adds `other` to these counts.
    pub fn add(&mut self, other: &Self) {
        for (sum, added) in [(&mut self.kafka, other.kafka), (&mut self.mqtt, other.mqtt)] {
            sum.records += added.records;
            sum.bytes += added.bytes;
        }
    }
}

/// A consistent snapshot of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaSample {
    /// Whether a disk failure has taken the replica offline.
    pub is_offline: bool,
    /// The watermarks.
    pub offsets: Offsets,
    /// The size of the log.
    pub bytes: u64,
    /// If the topic is compacted, the share of the sealed bytes that the cleaner has not processed,
    /// from 0 to 1. Otherwise 0.
    pub dirty_ratio: f64,
    /// The appends since the previous sample.
    pub appended: AppendCounts,
    /// Present if this broker is the leader.
    pub leader: Option<LeaderSample>,
}

/// What only the leader knows about a partition.
#[derive(Clone, Debug)]
pub struct LeaderSample {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The size of the ISR.
    pub in_sync_count: usize,
    /// Whether the ISR is smaller than the replication factor.
    pub is_under_replicated: bool,
    /// Whether the ISR is smaller than `min.insync.replicas`.
    pub is_under_min_isr: bool,
    /// The lag of each follower.
    pub follower_lags: Vec<FollowerLag>,
}

/// How far a follower is behind the leader.
#[derive(Clone, Copy, Debug)]
pub struct FollowerLag {
    /// The follower.
    pub follower: BrokerId,
    /// By how many offsets its log ends before the leader's. A follower that has not fetched in this
    /// epoch is assumed to be where the epoch began.
    pub lag: u64,
}

/// Metrics.
impl Partition {
    /// Describes this replica, and resets its [`AppendCounts`]: the caller keeps their sum, which
    /// then does not decrease when a replica moves to another broker.
    pub fn take_sample(&self) -> ReplicaSample {
        let mut state = self.lock();
        let (log, offsets) = (&state.log, state.offsets);
        let leader = match &state.role {
            Role::Leading(leader) => {
                let isr = leader.isr_state();
                let lag = |id: &BrokerId| {
                    let end = leader.follower_offsets(*id).map(|follower| follower.end);
                    let end: Offset = end.unwrap_or(leader.epoch_start_offset());
                    FollowerLag {
                        follower: *id,
                        lag: offsets.end.0.saturating_sub(end.0),
                    }
                };
                let followers = isr.replicas.iter().filter(|id| **id != state.me);
                Some(LeaderSample {
                    epoch: state.epoch,
                    in_sync_count: isr.in_sync.len(),
                    is_under_replicated: isr.in_sync.len() < isr.original_replica_count,
                    is_under_min_isr: leader.is_under_min_isr(state.config.min_in_sync),
                    follower_lags: followers.map(lag).collect(),
                })
            }
            Role::Idle | Role::Following(_) | Role::Resigned { .. } => None,
        };
        ReplicaSample {
            is_offline: state.lifecycle.is_offline(),
            offsets,
            bytes: log.size(),
            dirty_ratio: dirty_ratio(log),
            leader,
            appended: std::mem::take(&mut state.append_counts),
        }
    }
}

impl ReplicaState {
    /// Counts the ISR change or the election that `metadata`, in which this broker leads, brings.
    pub(crate) fn count_leader_change(&self, metadata: &PartitionState, is_same_epoch: bool) {
        let counters = &self.config.counters;
        match &self.role {
            Role::Leading(leader) => {
                let before = leader.isr_state();
                if metadata.partition_epoch > before.epoch {
                    counters.count_isr_change(&before.in_sync, &metadata.in_sync);
                }
            }
            // The first leader of a partition is not elected.
            _ if is_same_epoch || metadata.leader_epoch == LeaderEpoch(0) => {}
            _ => {
                let is_preferred = metadata.replicas.first() == Some(&self.me);
                counters.count_election(
                    metadata.unclean_epoch == metadata.leader_epoch,
                    is_preferred,
                );
            }
        }
    }
}

fn dirty_ratio(log: &Log) -> f64 {
    if log.config().compaction.is_none() {
        return 0.0;
    }
    let (mut dirty_len, mut sealed_len) = (0, 0);
    for segment in log.segments().filter(|segment| segment.sealed) {
        sealed_len += segment.bytes;
        if segment.end > log.compaction().clean {
            dirty_len += segment.bytes;
        }
    }
    dirty_len as f64 / sealed_len.max(1) as f64
}
