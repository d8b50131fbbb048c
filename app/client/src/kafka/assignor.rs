//! The partition assignment strategies that the leader of a consumer group applies.

use std::collections::{BTreeMap, BTreeSet};

use super::consumer_protocol::Assignment;

/// A `partition.assignment.strategy`.
#[derive(Clone, Copy)]
pub(super) enum Assignor {
    /// Divides each topic into consecutive ranges; the first subscribers get the longer ones.
    Range,
    /// Deals out the partitions of all topics to the members in turn.
    RoundRobin,
}

impl Assignor {
    /// In order of preference.
    pub(super) const ALL: [Self; 2] = [Self::Range, Self::RoundRobin];

    /// The protocol name in JoinGroup.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    /// Returns one assignment for each of `subscriptions`. `partition_counts` has the topics that
    /// exist.
    pub(super) fn assign(
        self,
        subscriptions: &[BTreeSet<String>],
        partition_counts: &BTreeMap<String, usize>,
    ) -> Vec<Assignment> {
        let mut assignments = vec![Assignment::new(); subscriptions.len()];
        let mut turn = 0;
        for (topic, &count) in partition_counts {
            let members = 0..subscriptions.len();
            let subscribers: Vec<_> = members
                .filter(|it| subscriptions[*it].contains(topic))
                .collect();
            let Some(&first) = subscribers.first() else {
                continue;
            };
            let owners: Vec<usize> = match self {
                Self::Range => {
                    let (each, extra) = (count / subscribers.len(), count % subscribers.len());
                    let range = |(rank, member)| vec![member; each + usize::from(rank < extra)];
                    subscribers
                        .into_iter()
                        .enumerate()
                        .flat_map(range)
                        .collect()
                }
                Self::RoundRobin => {
                    let next = |_| {
                        let later = subscribers.iter().find(|member| **member >= turn);
                        let member = later.copied().unwrap_or(first);
                        turn = member + 1;
                        member
                    };
                    (0..count).map(next).collect()
                }
            };
            for (partition, owner) in (0..).zip(owners) {
                assignments[owner]
                    .entry(topic.clone())
                    .or_default()
                    .push(partition);
            }
        }
        assignments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Assigns the topics `a` with 3 partitions and `b` with 4. Each letter of a member is a topic.
    fn assign(assignor: Assignor, members: &[&str]) -> Vec<String> {
        let topics = |member: &&str| member.chars().map(String::from).collect();
        let subscriptions: Vec<_> = members.iter().map(topics).collect();
        let counts = [("a".to_owned(), 3), ("b".to_owned(), 4)].into();
        let assignments = assignor.assign(&subscriptions, &counts);
        let text = |one: &Assignment| one.iter().map(|(t, p)| format!("{t}{p:?}")).collect();
        assignments.iter().map(text).collect()
    }

    #[test]
    fn range_divides_each_topic_among_its_subscribers() {
        let assigned = assign(Assignor::Range, &["ab", "ab", "bx", "x"]);
        assert_eq!(assigned, ["a[0, 1]b[0, 1]", "a[2]b[2]", "b[3]", ""]);
        let assigned = assign(Assignor::Range, &["a"; 4]);
        assert_eq!(assigned, ["a[0]", "a[1]", "a[2]", ""]);
    }

    #[test]
    fn round_robin_continues_across_topics_and_skips_other_members() {
        let assigned = assign(Assignor::RoundRobin, &["ab", "ab", "bx", "x"]);
        assert_eq!(assigned, ["a[0, 2]b[2]", "a[1]b[0, 3]", "b[1]", ""]);
    }
}
