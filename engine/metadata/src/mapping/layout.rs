//! What decides the partition of each MQTT topic name, and which names move when that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::TopicId;

use super::{MESSAGES_TOPIC, Rule, Rules};
use crate::{MetadataState, Topic};

/// The rules and the partition counts by which publishes are routed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    pub(crate) rules: Rules,
    /// The former partition counts of the topics whose added partitions get no publishes yet.
    pub(crate) counts: BTreeMap<TopicId, u32>,
}

/// The Kafka topics between whose partitions MQTT topic names move. They need not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moves {
    pub(crate) sources: BTreeSet<Arc<str>>,
    pub(crate) targets: BTreeSet<Arc<str>>,
}

impl Layout {
    /// The rules.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The number of partitions of `topic` over which names are hashed.
    #[must_use]
    pub fn partition_count(&self, topic: &Topic) -> u32 {
        let former = self.counts.get(&topic.id).copied();
        former.unwrap_or(topic.partitions.len() as u32)
    }

    /// What moves if `next` replaces this layout. Errs towards more topics.
    pub(super) fn moves_to(&self, next: &Self, state: &MetadataState) -> Moves {
        let mut moves = Moves::default();
        for [from, to] in self.rules.transitions(&next.rules) {
            let (source, target) = (self.placement(from, state), next.placement(to, state));
            if source != target {
                moves.sources.insert(source.0.into());
                moves.targets.insert(target.0.into());
            }
        }
        moves
    }

    /// The topic, the partition count and the hashed levels of the names of `rule`.
    fn placement<'a>(
        &self,
        rule: Option<&'a Rule>,
        state: &MetadataState,
    ) -> (&'a str, Option<u32>, Vec<u32>) {
        let rule = rule.filter(|rule| rule.exposed_as().is_none());
        let name = rule.map_or(MESSAGES_TOPIC, |rule| rule.topic());
        let count = state.topic(name).map(|topic| self.partition_count(topic));
        (
            name,
            count,
            rule.into_iter().flat_map(Rule::hashed_levels).collect(),
        )
    }
}
