//! The explanation of partitions without a leader, for the log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use highwater_types::BrokerId;

use super::MetadataState;

/// The maximum number of broker sets that the text names.
const SETS_MAX: usize = 5;

/// Partitions without a leader, by the brokers for which they wait. Displays as sentences that name
/// those brokers and the command that ends the wait, or as nothing if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderlessPartitions(BTreeMap<BTreeSet<BrokerId>, Waiting>);

/// The first of the partitions that wait for the same brokers, and the number of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Waiting {
    topic: String,
    partition: u32,
    other_count: usize,
}

impl LeaderlessPartitions {
    /// The partitions that have no leader in `state`.
    #[must_use]
    pub fn of(state: &MetadataState) -> Self {
        let mut leaderless = Self::default();
        for topic in state.topics() {
            for (state, partition) in topic.partitions.iter().zip(0..) {
                leaderless.add(&topic.name, partition, state.awaited_brokers().collect());
            }
        }
        leaderless
    }

    /// Adds a partition, unless `awaited` is empty.
    fn add(&mut self, topic: &str, partition: u32, awaited: BTreeSet<BrokerId>) {
        if awaited.is_empty() {
            return;
        }
        let entry = self
            .0
            .entry(awaited)
            .and_modify(|waiting| waiting.other_count += 1);
        entry.or_insert_with(|| Waiting {
            topic: topic.to_owned(),
            partition,
            other_count: 0,
        });
    }

    /// Whether no partition waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for LeaderlessPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.0.values().next() else {
            return Ok(());
        };
        for (brokers, waiting) in self.0.iter().take(SETS_MAX) {
            write!(f, "{}-{} ", waiting.topic, waiting.partition)?;
            match waiting.other_count {
                0 => write!(f, "waits")?,
                count => write!(f, "and {count} more wait")?,
            }
            let ids: Vec<String> = brokers.iter().map(BrokerId::to_string).collect();
            write!(f, " for broker {}. ", ids.join(" or "))?;
        }
        write!(
            f,
            "No live replica is known to have all acknowledged records. Start these brokers with their \
             previous data directories; if they are permanently lost, `highwater cluster elect {}:{} --unclean` elects a live \
             replica, if there is one, and may lose records.",
            first.topic, first.partition
        )
    }
}
