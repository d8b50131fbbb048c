//! Keeps the order of an MQTT topic name that moves to another partition. The design is in ADR 21.
//!
//! ```text
//!  stable --rules or partition counts change--> changing --all end offsets known--> stable,
//!                                               (moving names wait)                 with a boundary
//! ```
//! Each step increments the routing epoch, and leaders append only publishes of their own epoch. So
//! the old records of a name that moves are below the boundary, and its new records are not.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::{Offset, RoutingEpoch, TopicId, TopicIdPartition};

use super::{EndOffsets, Layout, Mapping, Moves, Rules, ends_of};
use crate::{MetadataState, Topic};

/// Beyond this many boundaries, the oldest is forgotten. Adding and deleting all rules takes half.
const BOUNDARIES_MAX: usize = 1_024;

/// How publishes are routed, and where that has changed in the logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    pub(crate) epoch: RoutingEpoch,
    pub(crate) layout: Layout,
    /// During a change: the last stable layout, and what moves from there to `layout`.
    pub(crate) change: Option<(Layout, Moves)>,
    /// Oldest first. The offsets of a partition never decrease, so some reader position can always
    /// advance.
    pub(crate) boundaries: Vec<Boundary>,
}

/// A completed change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Boundary {
    pub(crate) moves: Moves,
    /// The log end offsets during the change. A partition that is missing was empty.
    pub(crate) ends: EndOffsets,
}

impl Routing {
    /// The epoch that publishes must carry.
    #[must_use]
    pub fn epoch(&self) -> RoutingEpoch {
        self.epoch
    }

    /// The layout by which publishes are routed.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// During a change, the previous layout. A name that it routes differently must wait.
    #[must_use]
    pub fn previous(&self) -> Option<&Layout> {
        self.change.as_ref().map(|(layout, _)| layout)
    }

    /// Whether names wait to move to partitions of the Kafka `topic`.
    #[must_use]
    pub fn is_moving_to(&self, topic: &str) -> bool {
        self.change
            .as_ref()
            .is_some_and(|(_, moves)| moves.targets.contains(topic))
    }

    /// Whether names move from partitions of the Kafka `topic`.
    pub(super) fn is_moving_from(&self, topic: &str) -> bool {
        (self.change.as_ref()).is_some_and(|(_, moves)| moves.sources.contains(topic))
    }

    /// The offset of the last boundary in each partition that has records below one.
    #[must_use]
    pub fn last_boundaries(&self) -> EndOffsets {
        let mut last = EndOffsets::new();
        self.boundaries
            .iter()
            .for_each(|boundary| last.extend(&boundary.ends));
        last
    }

    /// Whether a reader of `partition` passes a boundary on its way from `from` to `end`.
    #[must_use]
    pub fn has_boundary(&self, partition: TopicIdPartition, from: Offset, end: Offset) -> bool {
        let mut offsets = self
            .boundaries
            .iter()
            .filter_map(|boundary| boundary.ends.get(&partition));
        offsets.any(|offset| from < *offset && *offset <= end)
    }

    /// Keeps routing to the first `count` partitions of a topic that has just got more.
    pub(crate) fn keep_partition_count(&mut self, (name, id): (&str, TopicId), count: u32) {
        let previous = self.change.as_mut().map(|(layout, _)| layout);
        for layout in previous.into_iter().chain([&mut self.layout]) {
            if layout.rules.stores_in(name) {
                layout.counts.entry(id).or_insert(count);
            }
        }
    }
}

impl MetadataState {
    /// The routing of MQTT publishes.
    #[must_use]
    pub fn routing(&self) -> &Routing {
        &self.mapping().routing
    }

    /// The offset below which a reader may deliver the records of `partition` without reordering
    /// an MQTT topic name; [`Offset::MAX`] if there is no limit. It may be below the reader's
    /// position. Use metadata that is at least as new as the read.
    ///
    /// `position` returns the reader's next offset in a partition, or `None` if it does not read it.
    #[must_use]
    pub fn delivery_limit(
        &self,
        partition: TopicIdPartition,
        position: impl Fn(TopicIdPartition) -> Option<Offset>,
    ) -> Offset {
        let is_in = |key: &TopicIdPartition, names: &BTreeSet<Arc<str>>| {
            self.topic_by_id(key.topic)
                .is_some_and(|topic| names.contains(&topic.name))
        };
        // A name can move through a topic without leaving a record there.
        let mut waiting = BTreeSet::new();
        for Boundary { moves, ends } in &self.routing().boundaries {
            let is_unread = |(key, end): (&TopicIdPartition, &Offset)| {
                position(*key).is_some_and(|offset| offset < *end) && is_in(key, &moves.sources)
            };
            if ends.iter().any(is_unread)
                || moves.sources.iter().any(|source| waiting.contains(source))
            {
                if is_in(&partition, &moves.targets) {
                    return ends.get(&partition).copied().unwrap_or(Offset::ZERO);
                }
                waiting.extend(&moves.targets);
            }
        }
        Offset::MAX
    }

    /// The partitions whose end offsets complete the change in progress.
    #[must_use]
    pub fn partitions_to_fence(&self) -> Vec<TopicIdPartition> {
        let moves = self.routing().change.iter().map(|(_, moves)| moves);
        let names = moves.flat_map(|moved| moved.sources.union(&moved.targets));
        let topics = names.filter_map(|name| self.topic(name));
        let read = topics.filter(|topic| {
            self.mapping()
                .history(topic)
                .is_some_and(|history| history.is_target())
        });
        read.flat_map(|topic| partitions_of(topic)).collect()
    }

    /// The mapping after leaders that knew the routing `epoch` have reported `ends`. These complete
    /// the change in progress if none is missing, and lower the boundaries of partitions that have
    /// lost records, which readers could never reach. The rules that wait for an end offset start there.
    #[must_use]
    pub fn mapping_with_fenced(&self, epoch: RoutingEpoch, ends: &EndOffsets) -> Mapping {
        let mut mapping = Mapping::clone(self.mapping());
        let routing = &mut mapping.routing;
        if routing.epoch != epoch {
            return mapping;
        }
        for (id, history) in &mut mapping.topics {
            if history.pending_partitions().next().is_some()
                && let Some(topic) = self.topic_by_id(*id)
            {
                Arc::make_mut(history).resolve(&ends_of(topic, ends));
            }
        }
        let needed = self.partitions_to_fence().into_iter();
        if let Some(ends) = needed
            .map(|key| Some((key, *ends.get(&key)?)))
            .collect::<Option<EndOffsets>>()
            && let Some((_, moves)) = routing.change.take()
        {
            routing.epoch.0 += 1;
            routing.boundaries.push(Boundary { moves, ends });
        }
        if routing.boundaries.len() > BOUNDARIES_MAX {
            routing.boundaries.remove(0);
        }
        for boundary in &mut routing.boundaries {
            boundary.ends.retain(|key, offset| {
                *offset = ends.get(key).copied().unwrap_or(Offset::MAX).min(*offset);
                *offset > Offset::ZERO && self.topic_by_id(key.topic).is_some()
            });
        }
        mapping
    }

    /// The routing that changes to `rules`. A topic's added partitions are included only if all its
    /// partitions are in `available`, because most of its names would wait for a missing one.
    pub(super) fn routing_with(&self, rules: &Rules, available: &EndOffsets) -> Routing {
        let mut routing = self.routing().clone();
        routing.layout.rules = rules.clone();
        routing.layout.counts.retain(|id, _| {
            let topic = self
                .topic_by_id(*id)
                .filter(|topic| rules.stores_in(&topic.name));
            topic.is_some_and(|topic| partitions_of(topic).any(|key| !available.contains_key(&key)))
        });
        let old = self.routing();
        if routing.layout != old.layout {
            let stable = old.previous().unwrap_or(&old.layout);
            let moves = stable.moves_to(&routing.layout, self);
            let may_have_records =
                |name: &Arc<str>| self.topic(name).is_some() || !old.boundaries.is_empty();
            let is_needed = moves.sources.iter().any(may_have_records);
            routing.change = is_needed.then(|| (stable.clone(), moves));
            routing.epoch.0 += u32::from(is_needed || old.change.is_some());
        }
        routing
    }
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = TopicIdPartition> {
    (0..topic.partitions.len() as u32).map(|index| TopicIdPartition::new(topic.id, index))
}
