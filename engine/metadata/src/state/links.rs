//! Decides and applies the changes of links (ADR 57).

use std::sync::Arc;

use highwater_types::{
    Link, LinkDefinition, LinkId, LinkProgress, Offset, StoredProgress, TopicId, TopicIdPartition,
};

use super::{Inconsistent, MetadataRecord, MetadataState, Topic};
use crate::links::{
    LINKS_MAX, LinkError, Links, Mirror, RetainedGap, changed_link, check_definition,
};

impl MetadataState {
    /// The links to other clusters.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The sites that push to this cluster.
    #[must_use]
    pub fn sites(&self) -> &crate::sites::Sites {
        &self.sites
    }

    /// The local topics that `link` pushes or mirrors, sorted by name.
    pub fn linked_topics<'a>(&'a self, link: &'a Link) -> impl Iterator<Item = &'a Arc<Topic>> {
        self.topics().filter(|topic| self.is_linked(link, topic))
    }

    /// Whether `link` pushes or mirrors `topic`. A mirrored topic is never pushed, so that pull links
    /// and push links cannot form a loop together.
    #[must_use]
    pub fn is_linked(&self, link: &Link, topic: &Topic) -> bool {
        let definition = &link.definition;
        match self.links.mirror(topic.id) {
            Some(mirror) => mirror.link == link.id,
            None => {
                definition.is_push() && !topic.internal && definition.selects_topic(&topic.name)
            }
        }
    }

    /// Whether `retention.ms` and `retention.bytes` delete nothing from `topic` while it is mirrored.
    #[must_use]
    pub fn follows_source_retention(&self, topic: TopicId) -> bool {
        let link = (self.links.mirror(topic)).and_then(|mirror| self.links.get(mirror.link));
        link.is_some_and(|link| link.definition.follows_source_retention())
    }

    /// Whether a pull link would mirror a topic `name`. An empty topic of that name would block it.
    #[must_use]
    pub fn is_reserved_for_link(&self, name: &str) -> bool {
        let mut definitions = self.links.iter().map(|link| &link.definition);
        let stores_mqtt = || self.mapping().rules().stores_in(name);
        definitions.any(|link| link.would_mirror(name, stores_mqtt()))
    }

    /// The offsets of the mirrored MQTT partition `key` whose retained messages may be missing from its
    /// records; `None` if there are none. Partition 0 also stands for the messages of deleted topics.
    #[must_use]
    pub fn retained_gap(&self, key: TopicIdPartition) -> Option<RetainedGap> {
        let (mirror, topic) = (self.links.mirror(key.topic)?, self.topic_by_id(key.topic)?);
        let LinkProgress::Pull(progress) = &self.links.progress(mirror.link, key)?.progress else {
            return None;
        };
        let policy = topic.configs.get("cleanup.policy");
        let compacted_end = policy
            .filter(|policy| policy.contains("compact"))
            .map_or(Offset::ZERO, |_| progress.backlog_end);
        let gap = RetainedGap {
            mirror,
            deleted_end: progress.counted_end,
            end: progress.counted_end.max(compacted_end),
        };
        let is_relevant =
            progress.stop.is_none() && self.mapping().is_target(topic.id, &topic.name);
        (is_relevant && (gap.end > Offset::ZERO || key.partition == 0)).then_some(gap)
    }

    /// Whether `new` may be stored for `link`: it is from the current leader of the partition, and is
    /// later than what that leader has stored.
    #[must_use]
    pub fn accepts_progress(
        &self,
        link: LinkId,
        key: TopicIdPartition,
        new: &StoredProgress,
    ) -> bool {
        let (Some(link), Some((topic, partition))) =
            (self.links.get(link), self.topic_and_partition(key))
        else {
            return false;
        };
        let version = |stored: &StoredProgress| (stored.leader_epoch, stored.sequence);
        let old = self.links.progress(link.id, key);
        self.is_linked(link, topic)
            && link.definition.is_push() == matches!(new.progress, LinkProgress::Push(_))
            && new.leader_epoch == partition.leader_epoch
            && old.is_none_or(|old| version(old) < version(new))
    }

    /// The record of [`crate::Metadata::put_link`]. `new_id` is used if the name is new.
    pub(crate) fn put_link(
        &self,
        new_id: LinkId,
        definition: &LinkDefinition,
        remote_cluster_id: Option<&str>,
        replaces: bool,
    ) -> Result<MetadataRecord, LinkError> {
        check_definition(definition)?;
        crate::links::check_level(definition, self.level())?;
        if remote_cluster_id == Some(self.cluster_id()) {
            return Err(LinkError::OwnCluster);
        }
        let old = self.links.named(&definition.name);
        match old {
            Some(_) if !replaces => return Err(LinkError::Exists(definition.name.clone())),
            None if self.links.iter().count() >= LINKS_MAX => return Err(LinkError::TooMany),
            None if self.links.get(new_id).is_some() => return Err(LinkError::Changed),
            _ => {}
        }
        let link = changed_link(old.map(|old| &**old), new_id, definition, remote_cluster_id)?;
        Ok(MetadataRecord::LinkChanged {
            link: Arc::new(link),
        })
    }

    pub(super) fn apply_mirror(
        &mut self,
        topic: TopicId,
        mirror: Mirror,
    ) -> Result<(), Inconsistent> {
        self.check_linkable(mirror.link, topic)?;
        self.links.add_mirror(topic, mirror);
        Ok(())
    }

    pub(super) fn check_linkable(&self, link: LinkId, topic: TopicId) -> Result<(), Inconsistent> {
        self.links.get(link).ok_or(Inconsistent::UnknownLink)?;
        let known = self.topic_by_id(topic).map(drop);
        known.ok_or(Inconsistent::UnknownTopic { id: topic })
    }

    pub(super) fn apply_progress(
        &mut self,
        link: LinkId,
        partitions: &[(TopicIdPartition, StoredProgress)],
    ) -> Result<(), Inconsistent> {
        self.links.get(link).ok_or(Inconsistent::UnknownLink)?;
        for (key, _) in partitions {
            self.partition_by_id(*key)
                .ok_or(Inconsistent::UnknownTopic { id: key.topic })?;
        }
        for (key, stored) in partitions {
            self.links.set_progress(link, *key, stored);
        }
        Ok(())
    }
}
