//! Chooses the partition of a publish by the active mapping rules.

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_metadata::MetadataState;
use highwater_metadata::mapping::{
    Layout, MESSAGES_TOPIC, PRESENCE_PREFIX, Rule, Rules, partition_key,
};
use highwater_protocol_mqtt::ReasonCode;
use highwater_record::partition_for_key;
use highwater_types::{Offset, RoutingEpoch, TopicIdPartition};

/// The routing of one snapshot of the metadata.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) epoch: RoutingEpoch,
    table: Table,
    /// The previous routes, while a change is in progress.
    previous: Option<Table>,
    has_exposure: bool,
    /// The Kafka topics of the rules that a link mirrors.
    mirrored: Vec<Arc<str>>,
}

/// The rejection of a publish or a will for which [`Routes::is_mirrored`] holds. NOT_AUTHORIZED would be
/// acknowledged with `mqtt.drop.denied.publishes`.
pub(crate) const MIRRORED: (ReasonCode, &str) = (
    ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR,
    "its Kafka topic is read-only, because a link mirrors it from another cluster; publish there, or \
     make it writable with `highwater link promote`",
);

/// The partitions of each rule of one [`Layout`].
#[derive(Default)]
struct Table {
    rules: Rules,
    /// The result of [`partitions_of`] for each rule.
    of_rules: Vec<Vec<Option<TopicIdPartition>>>,
    catch_all: Vec<Option<TopicIdPartition>>,
    partition_key: Vec<u8>,
}

impl Routes {
    pub(crate) fn new(broker: &Broker) -> Self {
        let state = broker.metadata().state();
        let rules = state.mapping().rules().as_slice();
        let table = |layout: &Layout| Table::new(broker, &state, layout);
        let names = rules
            .iter()
            .map(|rule| &**rule.topic())
            .chain([MESSAGES_TOPIC]);
        let topics = names.filter_map(|name| state.topic(name));
        let mirrored = topics.filter(|topic| state.links().mirror(topic.id).is_some());
        Self {
            mirrored: mirrored.map(|topic| Arc::clone(&topic.name)).collect(),
            epoch: state.routing().epoch(),
            table: table(state.routing().layout()),
            previous: state.routing().previous().map(table),
            has_exposure: rules.iter().any(|it| it.exposed_as().is_some()),
        }
    }

    /// Whether the topic `name` belongs to an exposed Kafka topic, to which clients cannot publish.
    #[inline]
    pub(crate) fn is_exposed(&self, name: &str) -> bool {
        (self.has_exposure || name.starts_with(PRESENCE_PREFIX))
            && self
                .table
                .rules
                .find(name)
                .and_then(Rule::exposed_as)
                .is_some()
    }

    /// Whether the topic `name` maps to a Kafka topic that is read-only, because a link mirrors it.
    #[inline]
    pub(crate) fn is_mirrored(&self, name: &str) -> bool {
        !self.mirrored.is_empty() && {
            let topic = self.table.rules.topic_of(name);
            self.mirrored.iter().any(|mirrored| **mirrored == *topic)
        }
    }

    /// The partition that stores the messages of the topic `name`. A will whose name has become
    /// exposed since its CONNECT goes to the catch-all topic.
    ///
    /// # Errors
    /// The Kafka topic, if it does not exist or cannot be written yet, or if `name` is moving there: see
    /// `topics::ensure_target`.
    #[inline]
    pub(crate) fn route(&mut self, name: &str) -> Result<TopicIdPartition, Arc<str>> {
        let (partition, rule) = self.table.route(name);
        let is_moving = self
            .previous
            .as_mut()
            .is_some_and(|it| it.route(name).0 != partition);
        let topic = || rule.map_or_else(|| MESSAGES_TOPIC.into(), |it| Arc::clone(it.topic()));
        partition.filter(|_| !is_moving).ok_or_else(topic)
    }
}

impl Table {
    fn new(broker: &Broker, state: &MetadataState, layout: &Layout) -> Self {
        let partitions = |name: &str| {
            let mut partitions = partitions_of(broker, state, name);
            let count = state.topic(name).map_or(0, |it| layout.partition_count(it));
            partitions.truncate(count as usize);
            partitions
        };
        let rules = layout.rules().clone();
        Self {
            of_rules: rules
                .as_slice()
                .iter()
                .map(|it| partitions(it.topic()))
                .collect(),
            catch_all: partitions(MESSAGES_TOPIC),
            rules,
            partition_key: Vec::new(),
        }
    }

    #[inline]
    fn route(&mut self, name: &str) -> (Option<TopicIdPartition>, Option<&Rule>) {
        let mut rules = self.rules.as_slice().iter().zip(&self.of_rules);
        let found = rules.find(|(rule, _)| rule.covers(name));
        let (rule, partitions) = found
            .filter(|(rule, _)| rule.exposed_as().is_none())
            .unzip();
        let partitions = partitions.unwrap_or(&self.catch_all);
        let index = match partitions.len() {
            0 | 1 => 0,
            count => partition_for_key(partition_key(rule, name, &mut self.partition_key), count),
        };
        (partitions.get(index as usize).copied().flatten(), rule)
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
        let topic = state.topic(name)?;
        let id = broker.catalog().with_id(topic.id)?.id;
        let count = topic.partitions.len() as u32;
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
