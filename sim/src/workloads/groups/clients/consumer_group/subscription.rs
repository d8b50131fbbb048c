//! The subscriptions from which the members choose. A topic that a run does not have is ignored.

use std::collections::BTreeSet;

use crate::run::Run;
use crate::workloads::groups::history::PartitionId;

/// Topics by name and by regular expression.
pub(super) struct Subscription {
    /// Topics that exist for the whole run, or not at all.
    pub names: &'static [&'static str],
    /// The regular expression; empty if there is none.
    pub regex: &'static str,
    /// The topics that `regex` matches, of all that a run can have.
    matches: &'static [&'static str],
}

const fn named(names: &'static [&'static str]) -> Subscription {
    Subscription {
        names,
        regex: "",
        matches: &[],
    }
}

/// The topics without transactions and compaction.
pub(super) const PLAIN_TOPICS: Subscription = named(&["mqtt.messages", "t0", "t1"]);

pub(super) static SUBSCRIPTIONS: [Subscription; 7] = [
    named(&["jobs", "t0"]),
    named(&["jobs"]),
    PLAIN_TOPICS,
    named(&["jobs", "k0", "t1"]),
    Subscription {
        names: &[],
        regex: "jobs|t[01]",
        matches: &["jobs", "t0", "t1"],
    },
    // Other clients create, delete and extend these topics.
    Subscription {
        names: &["jobs"],
        regex: "c[0-2]|inspector",
        matches: &["c0", "c1", "c2", "inspector"],
    },
    // An expression must match the whole name, so `t` matches nothing.
    Subscription {
        names: &[],
        regex: "j.*|again|t",
        matches: &["again", "jobs"],
    },
];

impl Subscription {
    /// The subscribed partitions that exist now.
    pub fn partitions(&self, run: &Run) -> BTreeSet<PartitionId> {
        let names = self.names.iter().chain(self.matches);
        names.flat_map(|it| partitions_of(run, it)).collect()
    }
}

/// The partitions of the topic `name` in the newest metadata.
pub(super) fn partitions_of(run: &Run, name: &str) -> Vec<PartitionId> {
    let state = run.cluster.latest_metadata();
    let Some(topic) = state.as_ref().and_then(|state| state.topic(name)) else {
        return Vec::new();
    };
    let indices = 0..topic.partitions.len() as i32;
    indices.map(|index| (topic.id, index)).collect()
}
