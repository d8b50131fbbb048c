//! Chooses the partition of a publish by the active mapping rules.

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_metadata::MetadataState;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rule, Rules};
use highwater_record::partition_for_key;
use highwater_types::{Offset, TopicIdPartition};

/// The rules and their partitions, from one snapshot of the metadata. So a publish goes only to a
/// partition that every broker will read, even if this one has stale rules.
#[derive(Default)]
pub(crate) struct Routes {
    rules: Rules,
    has_exposure: bool,
    /// The result of [`partitions_of`] for each rule.
    of_rules: Vec<Vec<Option<TopicIdPartition>>>,
    catch_all: Vec<Option<TopicIdPartition>>,
    partition_key: Vec<u8>,
}

impl Routes {
    pub(crate) fn new(broker: &Broker) -> Self {
        let state = broker.metadata().state();
        let rules = state.mapping().rules().as_slice();
        let of_rule = |rule: &Rule| partitions_of(broker, &state, rule.topic());
        Self {
            rules: state.mapping().rules().clone(),
            has_exposure: rules.iter().any(|it| it.exposed_as().is_some()),
            of_rules: rules.iter().map(of_rule).collect(),
            catch_all: partitions_of(broker, &state, MESSAGES_TOPIC),
            partition_key: Vec::new(),
        }
    }

    /// Whether the topic `name` belongs to an exposed Kafka topic, to which clients cannot publish.
    #[inline]
    pub(crate) fn is_exposed(&self, name: &str) -> bool {
        self.has_exposure && self.rules.find(name).and_then(Rule::exposed_as).is_some()
    }

    /// The partition that stores the messages of the topic `name`. A will whose name has become
    /// exposed since its CONNECT goes to the catch-all topic.
    ///
    /// # Errors
    /// The Kafka topic, if it does not exist or cannot be written yet: see `topics::ensure_target`.
    #[inline]
    pub(crate) fn route(&mut self, name: &str) -> Result<TopicIdPartition, Arc<str>> {
        let mut rules = self.rules.as_slice().iter().zip(&self.of_rules);
        let found = rules.find(|(rule, _)| rule.covers(name));
        let found = found.filter(|(rule, _)| rule.exposed_as().is_none());
        let partitions = found.map_or(&self.catch_all, |(_, partitions)| partitions);
        let index = match (partitions.len(), found) {
            (0 | 1, _) => 0,
            (count, None) => partition_for_key(name.as_bytes(), count),
            (count, Some((rule, _))) => {
                partition_for_key(rule.partition_key(name, &mut self.partition_key), count)
            }
        };
        let topic =
            || found.map_or_else(|| MESSAGES_TOPIC.into(), |(it, _)| Arc::clone(it.topic()));
        let partition = partitions.get(index as usize).copied().flatten();
        partition.ok_or_else(topic)
    }
}

/// The partitions of the mapped topic `name`; none if this broker does not serve it. A partition is
/// `None` until its first mapped offset is known, because readers would start after a record that
/// is appended earlier.
pub(crate) fn partitions_of(
    broker: &Broker,
    state: &MetadataState,
    name: &str,
) -> Vec<Option<TopicIdPartition>> {
    let partitions = || {
        let id = state.topic(name)?.id;
        let count = broker.catalog().with_id(id)?.partitions.len() as u32;
        let history = state.topic_history(id)?;
        let key = |index| {
            history
                .next_mapped(index, Offset::ZERO)
                .map(|_| TopicIdPartition::new(id, index))
        };
        Some((0..count).map(key).collect())
    };
    partitions().unwrap_or_default()
}
