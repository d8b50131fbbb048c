//! Computes the offset to which a follower truncates when its log has diverged from the leader's.

use highwater_types::{EpochEnd, Offset};

/// Returns the offset to which a follower with log end offset `log_end` must truncate.
///
/// `leader` is the leader's largest epoch at or below the follower's latest one, with its end
/// offset on the leader. `own` is the follower's largest epoch at or below that, with its end
/// offset on the follower; `None` if the follower's log has no epoch.
///
/// The result is at most `log_end`. The follower then fetches again with its latest remaining
/// epoch. Each round leaves it with an older epoch, so the process terminates.
///
/// Source: KIP-101, KIP-279.
#[must_use]
pub fn truncation_offset(leader: EpochEnd, own: Option<EpochEnd>, log_end: Offset) -> Offset {
    match own {
        // Both logs have the epoch, so they agree up to the smaller end offset.
        Some(own) if own.epoch == leader.epoch => {
            own.end_offset.min(leader.end_offset).min(log_end)
        }
        // The follower lacks the leader's epoch, so nothing after its own older epoch is in the
        // leader's log.
        Some(own) => own.end_offset.min(log_end),
        None => leader.end_offset.min(log_end),
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::LeaderEpoch;

    use super::*;

    /// A log as runs of (epoch, records).
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Model(Vec<(u32, u64)>);

    impl Model {
        fn end(&self) -> Offset {
            Offset(self.0.iter().map(|(_, count)| count).sum())
        }

        /// Like OffsetForLeaderEpoch (KIP-279): an epoch older than all records is returned
        /// unchanged.
        fn end_for(&self, requested: LeaderEpoch) -> Option<EpochEnd> {
            let newest = self.0.last()?.0;
            let known: Vec<_> = self.0.iter().filter(|run| run.0 <= requested.0).collect();
            let epoch = known.last().map_or(requested, |run| LeaderEpoch(run.0));
            let end = Offset(known.iter().map(|run| run.1).sum());
            (requested.0 <= newest).then_some(EpochEnd {
                epoch,
                end_offset: end,
            })
        }

        fn truncate(&mut self, to: Offset) {
            let mut left = to.0;
            for (_, count) in &mut self.0 {
                *count = left.min(*count);
                left -= *count;
            }
            self.0.retain(|(_, count)| *count > 0);
        }

        fn epochs(&self) -> Vec<u32> {
            let run = |(epoch, count): &(u32, u64)| vec![*epoch; *count as usize];
            self.0.iter().flat_map(run).collect()
        }
    }

    /// Every log with up to two records in each of the epochs 1, 2 and 4.
    fn logs() -> Vec<Model> {
        let counts = 0..3u64;
        let mut logs = Vec::new();
        for one in counts.clone() {
            for two in counts.clone() {
                for three in counts.clone() {
                    let runs = [(1, one), (2, two), (4, three)];
                    logs.push(Model(runs.into_iter().filter(|run| run.1 > 0).collect()));
                }
            }
        }
        logs
    }

    /// Whether the two logs can be replicas of one partition: if they share an epoch, they must be
    /// equal up to its start.
    fn related(left: &Model, right: &Model) -> bool {
        let before = |log: &Model, epoch| -> Vec<(u32, u64)> {
            let earlier = log.0.iter().take_while(|run| run.0 != epoch);
            earlier.copied().collect()
        };
        let mut shared = left.0.iter().map(|run| run.0);
        shared.all(|epoch| {
            let has = right.0.iter().any(|run| run.0 == epoch);
            !has || before(left, epoch) == before(right, epoch)
        })
    }

    #[test]
    fn repeated_truncation_ends_with_a_prefix_of_the_leaders_log() {
        for leader in logs() {
            for follower in logs().into_iter().filter(|log| related(&leader, log)) {
                let mut log = follower.clone();
                for round in 0.. {
                    assert!(round <= 4, "{leader:?} and {follower:?} do not converge");
                    let Some((newest, _)) = log.0.last().copied() else {
                        break;
                    };
                    let requested = LeaderEpoch(newest);
                    // A real leader's current epoch is newer than any in a follower's log. It
                    // responds with the latest epoch of its records, which ends at its log end.
                    let newest = leader.0.last().map_or(0, |run| run.0);
                    let reported = leader.end_for(requested).unwrap_or(EpochEnd {
                        epoch: LeaderEpoch(newest),
                        end_offset: leader.end(),
                    });
                    if reported.epoch == requested && reported.end_offset >= log.end() {
                        break;
                    }
                    let to = truncation_offset(reported, log.end_for(reported.epoch), log.end());
                    assert!(to < log.end(), "each round must truncate");
                    log.truncate(to);
                }
                assert!(
                    leader.epochs().starts_with(&log.epochs()),
                    "{follower:?} became {log:?}, not a prefix of {leader:?}"
                );
            }
        }
    }
}
