//! Chooses the log with which a partition continues, and its new replicas and epochs.

use highwater_metadata::PartitionState;
use highwater_metadata::state::SKIPPED_EPOCHS;
use highwater_types::{BrokerId, LeaderEpoch, Offset, plant};

use crate::ReplicaLog;

/// What is known about the log with which a partition continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The replica is in the ISR or ELR according to the newest surviving metadata.
    InSync,
    /// The replica may lack committed records.
    OutOfSync,
    /// No replica survives, and the partition restarts at offset 0.
    Empty,
}

/// The decision for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// The only ISR member, which leads as soon as its broker is unfenced.
    pub leader: BrokerId,
    /// The log of `leader`, if it has one.
    pub log: Option<ReplicaLog>,
    /// What is known about that log.
    pub source: Source,
    /// The new state. No broker leads in its leader epoch, in which the recovery appends.
    pub state: PartitionState,
}

impl Election {
    /// Elects one of the surviving `logs` of a partition whose last known state is `old`. Without
    /// a log or a replica among the `survivors`, the partition moves to `fallback`.
    pub(crate) fn new(
        old: &PartitionState,
        logs: &[(BrokerId, &ReplicaLog)],
        survivors: &[BrokerId],
        fallback: BrokerId,
    ) -> Self {
        let best = best_log(old, logs);
        plant!("recover-elects-any-replica" => let best = logs.first().copied());
        let assigned = old
            .replicas
            .iter()
            .copied()
            .find(|id| survivors.contains(id));
        let leader = best.map(|(id, _)| id).or(assigned).unwrap_or(fallback);

        let mut replicas = old.replicas.clone();
        replicas.retain(|id| !old.removing.contains(id));
        let mut removing = Vec::new();
        if !replicas.contains(&leader) {
            match replicas.iter_mut().rfind(|id| !survivors.contains(id)) {
                Some(lost) => *lost = leader,
                None => removing.push(leader),
            }
            replicas.extend(&removing);
        }
        // Replicas that a reassignment adds do not count for `min.insync.replicas` until it
        // completes, which it does once the lost brokers are replaced.
        let has_log = |id: &BrokerId| logs.iter().any(|(node, _)| node == id);
        let mut adding = replicas.clone();
        adding.retain(|id| *id != leader && (!has_log(id) || old.adding.contains(id)));

        let epochs = logs.iter().filter_map(|(_, log)| log.newest_epoch);
        let newest = epochs.fold(old.leader_epoch, Ord::max);
        let leader_epoch =
            LeaderEpoch(newest.0.saturating_add(SKIPPED_EPOCHS)).min(LeaderEpoch::MAX);
        plant!("recover-reuses-epochs" => let leader_epoch = newest.next());
        Self {
            leader,
            log: best.map(|(_, log)| log.clone()),
            source: match best {
                Some(best) if is_in_sync(old, best) => Source::InSync,
                Some(_) => Source::OutOfSync,
                None => Source::Empty,
            },
            state: PartitionState {
                leader_epoch,
                partition_epoch: old.partition_epoch.saturating_add(SKIPPED_EPOCHS),
                replicas,
                in_sync: vec![leader],
                adding,
                removing,
                // The ISR may have changed after the last surviving metadata.
                unclean_epoch: leader_epoch.next(),
                ..PartitionState::default()
            },
        }
    }

    /// The log end offset before the recovery appends anything.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.log.as_ref().map_or(Offset::ZERO, |log| log.end)
    }
}

/// The log with the newest last record (KIP-966). An in-sync replica loses only to an intact log
/// that is as new as the metadata: an older one may end with the records of a deposed leader.
fn best_log<'a>(
    old: &PartitionState,
    logs: &[(BrokerId, &'a ReplicaLog)],
) -> Option<(BrokerId, &'a ReplicaLog)> {
    let has_in_sync = logs.iter().any(|it| is_in_sync(old, *it));
    let is_current = |log: &ReplicaLog| !log.is_damaged && log.last_epoch >= Some(old.leader_epoch);
    logs.iter()
        .copied()
        .filter(|it| !has_in_sync || is_in_sync(old, *it) || is_current(it.1))
        .max_by_key(|&(id, log)| {
            (
                log.last_epoch,
                log.end,
                is_in_sync(old, (id, log)),
                !log.is_damaged,
            )
        })
}

fn is_in_sync(old: &PartitionState, (id, log): (BrokerId, &ReplicaLog)) -> bool {
    old.is_in_isr_or_elr(id) && !log.is_damaged
}

#[cfg(test)]
mod tests {
    use highwater_types::{TopicId, TopicIdPartition};

    use super::*;

    fn ids(ids: &[u32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn log(epoch: u32, end: u64) -> ReplicaLog {
        ReplicaLog {
            topic: "t".to_owned(),
            key: TopicIdPartition::new(TopicId([1; 16]), 0),
            end: Offset(end),
            last_epoch: Some(LeaderEpoch(epoch)),
            newest_epoch: Some(LeaderEpoch(epoch)),
            is_damaged: false,
            open_transactions: Vec::new(),
            commits: Vec::new(),
        }
    }

    /// Brokers 1 and 2 survive with `logs`, and the metadata has the leader epoch 5.
    fn elect(replicas: &[u32], in_sync: &[u32], logs: &[ReplicaLog]) -> Election {
        let mut old = PartitionState::new(ids(replicas), &ids(in_sync));
        old.leader_epoch = LeaderEpoch(5);
        let survivors = ids(&[1, 2]);
        let logs = Vec::from_iter(survivors.iter().copied().zip(logs));
        Election::new(&old, &logs, &survivors, BrokerId(2))
    }

    #[test]
    fn the_log_with_the_most_committed_records_is_elected() {
        let damaged = ReplicaLog {
            is_damaged: true,
            ..log(5, 20)
        };
        for (why, in_sync, logs, leader, source) in [
            ("longer", 3, [log(4, 11), log(4, 10)], 1, Source::OutOfSync),
            ("newer", 3, [log(4, 5), log(3, 10)], 1, Source::OutOfSync),
            ("deposed", 1, [log(3, 10), log(4, 12)], 1, Source::InSync),
            (
                "rejoined",
                1,
                [log(5, 10), log(5, 12)],
                2,
                Source::OutOfSync,
            ),
            ("damaged", 1, [log(5, 10), damaged], 1, Source::InSync),
        ] {
            let elected = elect(&[1, 2, 3], &[in_sync], &logs);
            assert_eq!(
                (elected.leader.0, elected.source),
                (leader, source),
                "{why}"
            );
            assert_eq!(elected.state.adding, ids(&[3]), "{why}");
        }
    }

    #[test]
    fn a_log_that_is_newer_than_the_metadata_determines_epoch_and_replicas() {
        let state = elect(&[3, 4, 5], &[3], &[log(3_000_000, 7)]).state;
        assert_eq!(state.leader_epoch, LeaderEpoch(4_000_000));
        assert_eq!(
            (state.replicas, state.adding),
            (ids(&[3, 4, 1]), ids(&[3, 4]))
        );
    }

    #[test]
    fn a_partition_without_a_log_restarts_on_a_survivor() {
        let elected = elect(&[3], &[3], &[]);
        assert_eq!(
            (elected.source, elected.state.replicas),
            (Source::Empty, ids(&[2]))
        );
    }
}
