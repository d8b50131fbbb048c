//! Which rules apply to which offsets of one Kafka topic.

use std::sync::Arc;

use highwater_types::Offset;

use super::Rules;

/// The start of a version in a partition whose leader has not reported its log end offset.
pub(super) const PENDING: Offset = Offset::MAX;

/// Beyond this many versions, the records of the oldest are mapped by the rules of the next. Those of
/// `mqtt.messages`, which accepts only the keys that it stores, are mapped without rules.
const VERSIONS_MAX: usize = 64;

/// The rules that apply to a topic from given offsets on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) rules: Rules,
    /// By partition. A partition that was added later starts at 0.
    pub(crate) starts: Vec<Offset>,
}

impl Version {
    fn start(&self, partition: u32) -> Offset {
        let start = self.starts.get(partition as usize);
        start.copied().unwrap_or(Offset::ZERO)
    }
}

/// A Kafka topic that a rule uses, or has used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicHistory {
    pub(crate) name: Arc<str>,
    pub(crate) is_target: bool,
    /// Oldest first; not empty.
    pub(crate) versions: Vec<Version>,
}

impl TopicHistory {
    /// The history of a topic that `rules` use from `starts` on.
    pub(super) fn new(name: &Arc<str>, rules: &Rules, starts: Vec<Offset>) -> Self {
        let mut history = Self {
            name: Arc::clone(name),
            is_target: false,
            versions: Vec::new(),
        };
        history.push(rules, starts);
        history
    }

    /// The topic's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether a rule stores MQTT messages in the topic, or has done so. Such a topic is read until it
    /// is deleted.
    #[must_use]
    pub fn is_target(&self) -> bool {
        self.is_target
    }

    /// Whether a rule stores the messages of the MQTT topic `name` in the topic, or has done so.
    #[must_use]
    pub fn is_target_of(&self, name: &str) -> bool {
        let mut all = self.versions.iter().map(|version| &version.rules);
        all.any(|rules| rules.topic_of(name) == self.name() && rules.stores_in(&self.name))
    }

    /// Whether a rule exposes the topic, or has done so.
    #[must_use]
    pub fn has_exposure(&self) -> bool {
        self.exposed_prefixes().next().is_some()
    }

    /// The prefixes under which rules expose the topic, or have done so. They may repeat.
    pub fn exposed_prefixes(&self) -> impl Iterator<Item = &str> {
        self.versions
            .iter()
            .filter_map(|version| version.rules.exposed_as(&self.name))
    }

    /// The rules that map a Kafka producer's record at `offset`; `None` if the topic was not mapped
    /// when it was written.
    #[must_use]
    #[inline]
    pub fn rules_at(&self, partition: u32, offset: Offset) -> Option<&Rules> {
        let mut versions = self.versions.iter().rev();
        let rules = &versions
            .find(|version| version.start(partition) <= offset)?
            .rules;
        rules.uses(&self.name).then_some(rules)
    }

    /// The lowest offset, from `from` on, that can hold a message; `None` if there is none unless
    /// the mapping changes.
    #[must_use]
    pub fn next_mapped(&self, partition: u32, from: Offset) -> Option<Offset> {
        if self.rules_at(partition, from).is_some() {
            return Some(from);
        }
        let mapped = self
            .versions
            .iter()
            .filter(|version| version.rules.uses(&self.name));
        let next = if self.is_target {
            Some(self.versions[0].start(partition).max(from))
        } else {
            mapped
                .map(|version| version.start(partition))
                .find(|start| *start > from)
        };
        next.filter(|next| *next != PENDING)
    }

    /// Whether the topic may hold, now or from earlier rules, a message that `filter` matches.
    #[must_use]
    pub fn may_match(&self, filter: &str) -> bool {
        let may_map = |version: &Version| version.rules.may_map(filter, &self.name);
        self.versions.len() == VERSIONS_MAX || self.versions.iter().any(may_map)
    }

    /// The partitions in which a version waits for its start offset.
    pub fn pending_partitions(&self) -> impl Iterator<Item = u32> {
        let starts = (0..).zip(&self.latest().starts);
        starts.filter_map(|(partition, start)| (*start == PENDING).then_some(partition))
    }

    /// Whether `rules` map the topic differently than its latest version.
    pub(super) fn is_changed_by(&self, rules: &Rules) -> bool {
        self.latest().rules.deciding(&self.name) != rules.deciding(&self.name)
    }

    /// Starts the pending versions at `ends`, the log end offsets by partition.
    pub(super) fn resolve(&mut self, ends: &[Offset]) {
        let starts = self.versions.iter_mut();
        for (start, end) in starts.flat_map(|version| version.starts.iter_mut().zip(ends)) {
            if *start == PENDING {
                *start = *end;
            }
        }
    }

    /// Adds a version, and removes the previous one if no record was written under it.
    pub(super) fn push(&mut self, rules: &Rules, starts: Vec<Offset>) {
        self.is_target |= rules.stores_in(&self.name);
        let is_empty = |version: &Version| {
            (0..)
                .zip(&starts)
                .all(|(at, end)| version.start(at) == *end)
        };
        // Publishes are routed by the previous rules until these are committed, so after `starts` too.
        if self
            .versions
            .last()
            .is_some_and(|version| is_empty(version) && !version.rules.stores_in(&self.name))
        {
            self.versions.pop();
        }
        let rules = rules.clone();
        self.versions.push(Version { rules, starts });
        if self.versions.len() > VERSIONS_MAX {
            let oldest = self.versions.remove(0);
            self.versions[0].starts = oldest.starts;
            if *self.name == *super::MESSAGES_TOPIC {
                self.versions[0].rules = Rules::default();
            }
        }
    }

    fn latest(&self) -> &Version {
        self.versions.last().expect("a history has a version")
    }
}
