//! The links to other clusters, their mirrored topics and their progress (ADR 57).

mod definition;
mod mirrored_topic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{
    Link, LinkId, LinkProgress, Offset, StoredProgress, TopicId, TopicIdPartition,
};

use crate::MetadataRecord;

pub(crate) use definition::{LINKS_MAX, changed_link};
pub use definition::{LinkError, check_definition, check_level};
pub use mirrored_topic::{FOLLOWED_SETTINGS, MirrorChange, MirrorError, link_principal};

/// A topic that a pull link fills. It is read-only for clients until the link is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// The link.
    pub link: LinkId,
    /// The topic's id at the source; [`TopicId::NONE`] if the source has no topic ids.
    pub source_id: TopicId,
}

/// The offsets of a mirrored MQTT partition in which the source may have had records that were not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetainedGap {
    /// How the topic is mirrored.
    pub mirror: Mirror,
    /// The source has deleted all records below this offset.
    pub deleted_end: Offset,
    /// Its compaction may have removed some from there to this one.
    pub end: Offset,
}

/// By topic, so that a commit copies only the topics that it changes.
type Progress = BTreeMap<TopicId, Arc<BTreeMap<u32, StoredProgress>>>;

/// The settings of a pushed topic with which a higher value keeps or accepts more records, by key.
pub type SentLimits = BTreeMap<String, u64>;

/// All links of the cluster. Cheap to clone.
///
/// # Invariants
/// Every mirror, progress and set of limits belongs to an existing link and an existing topic, and every
/// paused link exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    links: BTreeMap<LinkId, Arc<Link>>,
    mirrors: Arc<BTreeMap<TopicId, Mirror>>,
    progress: BTreeMap<LinkId, Arc<Progress>>,
    paused: BTreeSet<LinkId>,
    sent_limits: Arc<BTreeMap<(TopicId, LinkId), SentLimits>>,
}

impl Links {
    /// Every link, in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.values()
    }

    /// The link with this id.
    #[must_use]
    pub fn get(&self, id: LinkId) -> Option<&Arc<Link>> {
        self.links.get(&id)
    }

    /// The link with this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Arc<Link>> {
        self.iter().find(|link| link.definition.name == name)
    }

    /// How `topic` is mirrored; `None` for a writable topic.
    #[must_use]
    pub fn mirror(&self, topic: TopicId) -> Option<Mirror> {
        self.mirrors.get(&topic).copied()
    }

    /// The topics that `link` mirrors.
    pub fn mirrors_of(&self, link: LinkId) -> impl Iterator<Item = (TopicId, Mirror)> {
        let all = self.mirrors.iter().map(|(topic, mirror)| (*topic, *mirror));
        all.filter(move |(_, mirror)| mirror.link == link)
    }

    /// What a leader of `partition` has last stored for `link`.
    #[must_use]
    pub fn progress(&self, link: LinkId, partition: TopicIdPartition) -> Option<&StoredProgress> {
        let topic = self.progress.get(&link)?.get(&partition.topic)?;
        topic.get(&partition.partition)
    }

    /// Whether `link` was restored from a backup, and waits for an operator.
    #[must_use]
    pub fn is_paused(&self, link: LinkId) -> bool {
        self.paused.contains(&link)
    }

    /// The limits of `topic` that the push link `link` has last dealt with.
    #[must_use]
    pub fn sent_limits(&self, link: LinkId, topic: TopicId) -> Option<&SentLimits> {
        self.sent_limits.get(&(topic, link))
    }

    pub(crate) fn set(&mut self, link: &Arc<Link>) {
        self.links.insert(link.id, Arc::clone(link));
        self.paused.remove(&link.id);
    }

    pub(crate) fn pause(&mut self, link: LinkId) {
        self.paused.insert(link);
    }

    pub(crate) fn set_sent_limits(&mut self, link: LinkId, topic: TopicId, limits: &SentLimits) {
        Arc::make_mut(&mut self.sent_limits).insert((topic, link), limits.clone());
    }

    /// The links for a backup: without secrets, and paused, because the original may still be running.
    pub(crate) fn for_backup(&self) -> Self {
        let mut links = self.clone();
        for link in links.links.values_mut() {
            Arc::make_mut(link).definition = link.definition.without_secrets();
        }
        links.paused = self.links.keys().copied().collect();
        links
    }

    pub(crate) fn remove(&mut self, id: LinkId) {
        self.links.remove(&id);
        self.paused.remove(&id);
        Arc::make_mut(&mut self.sent_limits).retain(|(_, link), _| *link != id);
        self.progress.remove(&id);
        Arc::make_mut(&mut self.mirrors).retain(|_, mirror| mirror.link != id);
    }

    /// Also drops what a push link has stored for the topic, which is not pushed while it is mirrored.
    pub(crate) fn add_mirror(&mut self, topic: TopicId, mirror: Mirror) {
        self.remove_topic(topic);
        Arc::make_mut(&mut self.mirrors).insert(topic, mirror);
    }

    pub(crate) fn set_progress(
        &mut self,
        link: LinkId,
        key: TopicIdPartition,
        new: &StoredProgress,
    ) {
        let topics = Arc::make_mut(self.progress.entry(link).or_default());
        Arc::make_mut(topics.entry(key.topic).or_default()).insert(key.partition, new.clone());
    }

    pub(crate) fn remove_topic(&mut self, topic: TopicId) {
        if self.mirrors.contains_key(&topic) {
            Arc::make_mut(&mut self.mirrors).remove(&topic);
        }
        for link in self.links.keys() {
            if self.sent_limits.contains_key(&(topic, *link)) {
                Arc::make_mut(&mut self.sent_limits).remove(&(topic, *link));
            }
        }
        for topics in self.progress.values_mut() {
            if topics.contains_key(&topic) {
                Arc::make_mut(topics).remove(&topic);
            }
        }
        self.progress.retain(|_, topics| !topics.is_empty());
    }

    /// Lowers the positions of push links to the log end offsets `end_of`, after a loss of records, so
    /// that the records that reuse those offsets are sent. The position of a pull link is its log end.
    pub(crate) fn truncate_to(&mut self, end_of: &dyn Fn(TopicIdPartition) -> Offset) {
        let topics = self
            .progress
            .values_mut()
            .flat_map(|topics| Arc::make_mut(topics).iter_mut());
        for (topic, partitions) in topics {
            for (index, stored) in Arc::make_mut(partitions) {
                let LinkProgress::Push(push) = &mut stored.progress else {
                    continue;
                };
                let end = end_of(TopicIdPartition::new(*topic, *index));
                push.last_epoch.take_if(|_| push.position > end);
                push.truncate_to(end);
            }
        }
    }

    /// The number of partitions with stored progress and of topics with stored limits, over all links.
    pub(crate) fn progress_count(&self) -> usize {
        let topics = self.progress.values().flat_map(|topics| topics.values());
        self.sent_limits.len() + topics.map(|partitions| partitions.len()).sum::<usize>()
    }

    /// The records for a snapshot. They follow those of the topics.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let links = self.iter().cloned();
        let links = links.map(|link| MetadataRecord::LinkChanged { link });
        let mirrors = self
            .mirrors
            .iter()
            .map(|(topic, mirror)| MetadataRecord::MirrorAdded {
                link: mirror.link,
                topic: *topic,
                source_id: mirror.source_id,
            });
        let progress = self.progress.iter().map(|(link, topics)| {
            let partitions = topics.iter().flat_map(|(topic, partitions)| {
                let key = |index| TopicIdPartition::new(*topic, index);
                partitions
                    .iter()
                    .map(move |(index, stored)| (key(*index), stored.clone()))
            });
            MetadataRecord::LinkProgressed {
                link: *link,
                partitions: partitions.collect(),
            }
        });
        let paused = self.paused.iter();
        let paused = paused.map(|id| MetadataRecord::LinkPaused { id: *id });
        let limits = self.sent_limits.iter();
        let limits = limits.map(|((topic, link), limits)| MetadataRecord::LinkLimitsSent {
            link: *link,
            topic: *topic,
            limits: limits.clone(),
        });
        (links.chain(mirrors).chain(progress))
            .chain(paused)
            .chain(limits)
    }
}
