//! The mapping between MQTT topic names and Kafka topics. The design is in ADR 21.
//!
//! The controller copies the setting `mqtt.mapping.rules` into the metadata, together with the log
//! end offsets of the topics that the change affects. So every broker maps a record by the rules
//! that applied when it was written, however late a subscriber reads it.
//!
//! ```text
//!  offsets of a partition   0 ............ 120 ............ 450 ............>
//!                             not mapped    |  version 1     |  version 2
//! ```

pub(crate) mod filter;
mod history;
mod layout;
mod routing;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::state::PRESENCE_TOPIC;
use crate::{MetadataState, Topic};
use history::PENDING;
pub use history::TopicHistory;
pub(crate) use history::Version;
pub use layout::Layout;
pub(crate) use layout::Moves;
pub(crate) use routing::Boundary;
pub use routing::Routing;
pub(crate) use rules::unescape;
pub use rules::{Rule, RuleError, Rules, escape, partition_key};

/// The topic of the catch-all rule.
pub const MESSAGES_TOPIC: &str = "mqtt.messages";

/// The first level of the topic names under which [`PRESENCE_TOPIC`] is exposed.
pub const PRESENCE_PREFIX: &str = "$presence";

/// The broker setting that holds the rules.
pub const RULES_SETTING: &str = "mqtt.mapping.rules";

/// The committed log end offsets of the partitions whose leaders have reported one.
pub type EndOffsets = BTreeMap<TopicIdPartition, Offset>;

/// The active rules, and the history of the topics that existed when the rules last changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    pub(crate) routing: Routing,
    pub(crate) topics: BTreeMap<TopicId, Arc<TopicHistory>>,
}

impl Mapping {
    /// The rules by which brokers route publishes.
    #[must_use]
    pub fn rules(&self) -> &Rules {
        &self.routing.layout.rules
    }

    /// The routing of publishes.
    #[must_use]
    pub fn routing(&self) -> &Routing {
        &self.routing
    }

    /// The history of `topic`; `None` if no rule has ever used it. A topic that was created after
    /// its rule is mapped from offset 0.
    #[must_use]
    pub fn history(&self, topic: &Topic) -> Option<Arc<TopicHistory>> {
        let created = || Arc::new(TopicHistory::new(&topic.name, self.rules(), Vec::new()));
        let stored = self.topics.get(&topic.id).cloned();
        stored.or_else(|| self.rules().uses(&topic.name).then(created))
    }

    /// [`TopicHistory::is_target`] of the topic with this `id` and `name`, without an allocation.
    #[must_use]
    pub fn is_target(&self, id: TopicId, name: &str) -> bool {
        let stored = self.topics.get(&id);
        stored.map_or_else(|| self.rules().stores_in(name), |history| history.is_target)
    }

    /// Lowers all offsets to the log end offsets `end_of`, after a loss of records.
    pub(crate) fn truncate_to(&mut self, end_of: &dyn Fn(TopicIdPartition) -> Offset) {
        for boundary in &mut self.routing.boundaries {
            boundary.ends.retain(|key, offset| {
                *offset = end_of(*key).min(*offset);
                *offset > Offset::ZERO
            });
        }
        for (id, history) in &mut self.topics {
            let versions = Arc::make_mut(history).versions.iter_mut();
            let starts = versions.flat_map(|version| version.starts.iter_mut().zip(0..));
            for (start, index) in starts.filter(|(start, _)| **start != PENDING) {
                *start = end_of(TopicIdPartition::new(*id, index)).min(*start);
            }
        }
    }
}

impl MetadataState {
    /// See [`Mapping::history`]; also `None` if no topic has this `id`.
    #[must_use]
    pub fn topic_history(&self, id: TopicId) -> Option<Arc<TopicHistory>> {
        self.mapping().history(self.topic_by_id(id)?)
    }

    /// The topics that have a [`TopicHistory`], ordered by id.
    #[must_use]
    pub fn mapped_topics(&self) -> Vec<(&Arc<Topic>, Arc<TopicHistory>)> {
        let topics = self.topics_of(self.mapping().rules()).into_values();
        let with_history = topics.filter_map(|topic| Some((topic, self.mapping().history(topic)?)));
        with_history.collect()
    }

    /// The partitions whose log end offsets [`MetadataState::mapping_with`] needs for `rules`.
    #[must_use]
    pub fn partitions_to_map(&self, rules: &Rules) -> Vec<TopicIdPartition> {
        let mut partitions = Vec::new();
        for (id, topic) in self.topics_of(rules) {
            let all = 0..topic.partitions.len() as u32;
            let history = self.mapping().history(topic);
            let has_grown = self.routing().layout.counts.contains_key(&id);
            match history.filter(|history| !history.is_changed_by(rules) && !has_grown) {
                Some(history) => partitions.extend(
                    history
                        .pending_partitions()
                        .map(|at| TopicIdPartition::new(id, at)),
                ),
                None => partitions.extend(all.map(|at| TopicIdPartition::new(id, at))),
            }
        }
        partitions
    }

    /// The mapping in which `rules` apply from `ends` on. In a partition without an end offset, the
    /// earlier rules keep applying to Kafka records until a later call has one.
    ///
    /// In a topic from which names move, they do so until [`MetadataState::mapping_with_fenced`]: its leaders
    /// still append what links have placed by them.
    #[must_use]
    pub fn mapping_with(&self, rules: &Rules, ends: &EndOffsets) -> Mapping {
        let (routing, unknown) = (self.routing_with(rules, ends), EndOffsets::new());
        let next = |topic: &Topic| {
            let is_target = self
                .mapping()
                .history(topic)
                .is_some_and(|history| history.is_target());
            let is_fenced = is_target && routing.is_moving_from(&topic.name);
            let ends = ends_of(topic, if is_fenced { &unknown } else { ends });
            let Some(history) = self.mapping().history(topic) else {
                // A mirrored topic holds the source's publishes, whether the rule or the link came first.
                let is_whole =
                    self.links().mirror(topic.id).is_some() && rules.stores_in(&topic.name);
                return TopicHistory::new(
                    &topic.name,
                    rules,
                    if is_whole { Vec::new() } else { ends },
                );
            };
            let mut history = Arc::unwrap_or_clone(history);
            history.resolve(&ends);
            if history.is_changed_by(rules) {
                history.push(rules, ends);
            }
            history
        };
        let topics = self.topics_of(rules).into_iter();
        let topics = topics
            .map(|(id, topic)| (id, Arc::new(next(topic))))
            .collect();
        Mapping { routing, topics }
    }

    /// The existing topics that have a history, or that `rules` use.
    fn topics_of(&self, rules: &Rules) -> BTreeMap<TopicId, &Arc<Topic>> {
        let mapping = self.mapping();
        let rules = rules.as_slice().iter().chain(mapping.rules().as_slice());
        let names = rules
            .map(|rule| &**rule.topic())
            .chain([MESSAGES_TOPIC, PRESENCE_TOPIC]);
        let stored = mapping.topics.keys().map(|id| self.topic_by_id(*id));
        let topics = names.map(|name| self.topic(name)).chain(stored).flatten();
        topics.map(|topic| (topic.id, topic)).collect()
    }
}

/// The offset in `ends` of each partition of `topic`, or else [`PENDING`].
fn ends_of(topic: &Topic, ends: &EndOffsets) -> Vec<Offset> {
    let end = |at| ends.get(&TopicIdPartition::new(topic.id, at)).copied();
    (0..topic.partitions.len() as u32)
        .map(|at| end(at).unwrap_or(PENDING))
        .collect()
}
