//! Where a follower cuts its log when its leader says that the two logs differ.

use highwater_types::{LeaderEpoch, Offset};

/// Where the records of an epoch end in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end: Offset,
}

/// The new end of a log whose end is `log_end`.
///
/// `leader` is the largest epoch in the leader's log at or below this log's newest one, and where
/// it ends there. `own` is the largest epoch in this log at or below that epoch, and where it ends
/// here; `None` when this log has no epoch.
///
/// The answer is at or below `log_end`. The follower then asks again with its newest remaining
/// epoch. Each round leaves it with an older one, so the rounds end.
///
/// Source: KIP-101, KIP-279; kafka rule 36.
#[must_use]
pub fn cut_after(leader: EpochEnd, own: Option<EpochEnd>, log_end: Offset) -> Offset {
    match own {
        // Both logs have the epoch: they agree up to where it ends first.
        Some(own) if own.epoch == leader.epoch => own.end.min(leader.end).min(log_end),
        // This log lacks the leader's epoch: everything behind its older one is not in the leader's
        // log.
        Some(own) => own.end.min(log_end),
        None => leader.end.min(log_end),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log as runs of (epoch, records).
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Model(Vec<(u32, u64)>);

    impl Model {
        fn end(&self) -> Offset {
            Offset(self.0.iter().map(|(_, count)| count).sum())
        }

        /// Answers as a log does (kafka rule 31): an epoch older than all records is answered with
        /// itself.
        fn end_for(&self, asked: LeaderEpoch) -> Option<EpochEnd> {
            let newest = self.0.last()?.0;
            let known: Vec<_> = self.0.iter().filter(|run| run.0 <= asked.0).collect();
            let epoch = known.last().map_or(asked, |run| LeaderEpoch(run.0));
            let end = Offset(known.iter().map(|run| run.1).sum());
            (asked.0 <= newest).then_some(EpochEnd { epoch, end })
        }

        fn cut(&mut self, to: Offset) {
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

    /// Whether both can be replicas of one partition. A replica with a record of some epoch has the
    /// log that the leader of that epoch had before: so two such replicas are equal up to there.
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
    fn rounds_of_cuts_end_with_a_prefix_of_the_leaders_log() {
        for leader in logs() {
            for follower in logs().into_iter().filter(|log| related(&leader, log)) {
                let mut log = follower.clone();
                for round in 0.. {
                    assert!(round <= 4, "{leader:?} and {follower:?} do not end");
                    let Some((newest, _)) = log.0.last().copied() else {
                        break;
                    };
                    let asked = LeaderEpoch(newest);
                    // A real leader's own epoch is newer than any in a follower's log: it answers
                    // with the newest epoch of its records, which ends at its log end.
                    let newest = leader.0.last().map_or(0, |run| run.0);
                    let told = leader.end_for(asked).unwrap_or(EpochEnd {
                        epoch: LeaderEpoch(newest),
                        end: leader.end(),
                    });
                    if told.epoch == asked && told.end >= log.end() {
                        break;
                    }
                    let to = cut_after(told, log.end_for(told.epoch), log.end());
                    assert!(to < log.end(), "a round must cut");
                    log.cut(to);
                }
                assert!(
                    leader.epochs().starts_with(&log.epochs()),
                    "{follower:?} became {log:?}, not a prefix of {leader:?}"
                );
            }
        }
    }
}
