//! Chooses the remote partition of a record.
//!
//! A placement numbers the remote partitions from 0. With the rules of the other cluster, these *slots* run
//! through all topics of the rules. Otherwise they are the partitions of the one remote topic.

use std::ops::Range;
use std::sync::Arc;

use highwater_metadata::mapping::{MESSAGES_TOPIC, Rules, partition_key};
use highwater_record::partition_for_key;
use highwater_types::{PlacementRules, RoutingEpoch};

/// How the records of one local partition are divided. The default has no slots, and places nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Placement {
    pub(super) slot_count: u32,
    /// `None` if the whole key is hashed.
    pub(super) rules: Option<Arc<ParsedRules>>,
}

/// [`PlacementRules`] that are valid.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ParsedRules {
    pub(super) stored: PlacementRules,
    rules: Rules,
    /// With a routing epoch: the slots of each rule, and then those of the catch-all rule.
    slots: Vec<Range<u32>>,
}

impl ParsedRules {
    /// The rules of this cluster. They choose only the part of a name that is hashed.
    pub(super) fn local(rules: &Rules) -> Arc<Self> {
        let stored = PlacementRules {
            text: rules.to_string(),
            routing_epoch: None,
            topics: Vec::new(),
        };
        let (rules, slots) = (rules.clone(), Vec::new());
        Arc::new(Self {
            stored,
            rules,
            slots,
        })
    }

    /// Returns `None` if this release does not know their syntax, or if a rule has no partition.
    pub(super) fn parse(stored: PlacementRules) -> Option<Arc<Self>> {
        let rules: Rules = stored.text.parse().ok()?;
        let mut counts = stored.topics.iter().map(|(_, count)| *count);
        counts.try_fold(0, u32::checked_add)?;
        let slots_of = |topic: &str| {
            let found = with_slots(&stored.topics).find(|(name, _)| *name == topic);
            found.map(|(_, slots)| slots).filter(|it| !it.is_empty())
        };
        let topics = rules.as_slice().iter().map(|rule| match rule.exposed_as() {
            Some(_) => MESSAGES_TOPIC,
            None => rule.topic(),
        });
        let slots = match stored.routing_epoch {
            Some(_) => (topics.chain([MESSAGES_TOPIC]).map(slots_of)).collect::<Option<_>>()?,
            None => Vec::new(),
        };
        Some(Arc::new(Self {
            stored,
            rules,
            slots,
        }))
    }

    /// The number of slots, if the rules are those of the other cluster.
    pub(super) fn slot_count(&self) -> Option<u32> {
        let counts = self.stored.topics.iter().map(|(_, count)| count);
        self.stored.routing_epoch.map(|_| counts.sum())
    }
}

impl Placement {
    /// A stored placement. Returns `None` if its rules are not valid.
    pub(super) fn load(slot_count: u32, rules: Option<&PlacementRules>) -> Option<Self> {
        let rules = match rules {
            Some(stored) => Some(ParsedRules::parse(stored.clone())?),
            None => None,
        };
        let own_count = rules.as_ref().and_then(|rules| rules.slot_count());
        (own_count.unwrap_or(slot_count) == slot_count).then_some(Self { slot_count, rules })
    }

    pub(super) fn stored_rules(&self) -> Option<PlacementRules> {
        self.rules.as_ref().map(|rules| rules.stored.clone())
    }

    /// The epoch in which the other cluster accepts this placement, if it has that cluster's rules.
    pub(super) fn routing_epoch(&self) -> Option<RoutingEpoch> {
        self.rules.as_ref()?.stored.routing_epoch
    }

    /// The slot of a record of the local `partition`. There must be slots. `buffer` is scratch space.
    #[inline]
    pub(super) fn slot_of(&self, key: Option<&[u8]>, partition: u32, buffer: &mut Vec<u8>) -> u32 {
        let (mut key, mut slots) = (key, 0..self.slot_count);
        if let Some(parsed) = &self.rules {
            let (all, name) = (
                parsed.rules.as_slice(),
                key.and_then(|it| str::from_utf8(it).ok()),
            );
            let index = name.and_then(|name| all.iter().position(|rule| rule.covers(name)));
            let rule = index.map(|index| &all[index]);
            key = name.map(|name| partition_key(rule, name, buffer)).or(key);
            let of_rule = parsed.slots.get(index.unwrap_or(all.len()));
            slots = of_rule.cloned().unwrap_or(slots);
        }
        let count = slots.end - slots.start;
        slots.start
            + key.map_or(partition % count, |key| {
                partition_for_key(key, count as usize)
            })
    }

    /// The remote topic and partition of `slot`. `None` stands for the link's name for the local topic.
    pub(super) fn partition_of(&self, slot: u32) -> (Option<&str>, u32) {
        let mut topics = self
            .rules
            .iter()
            .flat_map(|it| with_slots(&it.stored.topics));
        let found = topics.find(|(_, slots)| slots.contains(&slot));
        found.map_or((None, slot), |(name, slots)| {
            (Some(name), slot - slots.start)
        })
    }
}

fn with_slots(topics: &[(String, u32)]) -> impl Iterator<Item = (&str, Range<u32>)> {
    topics.iter().scan(0, |end, (name, count)| {
        let start = std::mem::replace(end, *end + count);
        Some((name.as_str(), start..*end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(text: &str, topics: &[(&str, u32)]) -> Option<Placement> {
        let rules = PlacementRules {
            text: text.to_owned(),
            routing_epoch: Some(RoutingEpoch(1)),
            topics: Vec::from_iter(
                topics
                    .iter()
                    .map(|(name, count)| ((*name).to_owned(), *count)),
            ),
        };
        Placement::load(
            topics.iter().fold(0, |sum, it| it.1.wrapping_add(sum)),
            Some(&rules),
        )
    }

    #[test]
    fn the_rules_of_the_other_cluster_choose_the_topic_and_the_hashed_levels() {
        let topics = [(MESSAGES_TOPIC, 5), ("t", 7)];
        let placement = remote("a/# -> t hash 2, k <- exposed", &topics).expect("it is valid");
        let place = |key| placement.partition_of(placement.slot_of(key, 6, &mut Vec::new()));
        let catch_all = |key| (Some(MESSAGES_TOPIC), partition_for_key(key, 5));
        assert_eq!(
            place(Some(b"a/pump/x")),
            (Some("t"), partition_for_key(b"pump", 7))
        );
        assert_eq!(place(Some(b"spBv1.0/g/DDATA/n/d")), catch_all(b"g/n"));
        for key in [&b"b"[..], b"k/exposed/1", b"a/\xff"] {
            assert_eq!(place(Some(key)), catch_all(key));
        }
        assert_eq!(place(None), (Some(MESSAGES_TOPIC), 1));
    }

    #[test]
    fn local_rules_choose_only_the_hashed_levels() {
        let placement = Placement {
            slot_count: 9,
            rules: Some(ParsedRules::local(
                &"a/# -> t hash 2".parse().expect("it is valid"),
            )),
        };
        let slot = placement.slot_of(Some(b"a/pump/x"), 0, &mut Vec::new());
        assert_eq!(
            placement.partition_of(slot),
            (None, partition_for_key(b"pump", 9))
        );
    }

    #[test]
    fn rules_without_partitions_or_with_too_many_are_not_used() {
        for topics in [
            &[("t", 1)][..],
            &[("t", 0), (MESSAGES_TOPIC, 1)],
            &[("t", u32::MAX), (MESSAGES_TOPIC, 1)],
        ] {
            assert_eq!(remote("a/# -> t", topics), None);
        }
    }
}
