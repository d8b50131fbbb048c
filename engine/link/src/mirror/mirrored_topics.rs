//! The topics that a link mirrors, and whether the source still has them.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_kafka_client::{self as client, Cluster};
use highwater_metadata::{MetadataState, Topic};
use highwater_types::{LinkId, LinkProgress, PullProgress, PullStop, TopicId, TopicIdPartition};
use kafka_protocol::ResponseError;

use super::source::{OMITTED, error_text};

/// The mirrored topics of one link, as of one state of the metadata.
#[derive(Debug, Default)]
pub(super) struct MirroredTopics {
    by_name: BTreeMap<Arc<str>, MirroredTopic>,
}

#[derive(Debug)]
pub(super) struct MirroredTopic {
    pub(super) local: Arc<Topic>,
    pub(super) source_id: TopicId,
    /// Whether a leader has found that the source's topic was created again.
    is_recreated: bool,
    /// Whether a leader has stopped with [`PullStop::MissedTombstones`], and none for another reason.
    pub(super) lacks_tombstones: bool,
}

/// Why the source's topic of some name cannot be copied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TopicFault {
    #[error("the source has no such topic")]
    Missing,
    #[error(
        "the source denies access to the topic. Grant the link's user DESCRIBE, DESCRIBE_CONFIGS and \
         READ on it"
    )]
    Denied,
    #[error(
        "the source's topic was deleted and created again. Delete the topic here to copy the new one, \
         or keep it with `highwater link promote --force`"
    )]
    Recreated,
    #[error("{0}")]
    Unavailable(String),
}

impl MirroredTopics {
    pub(super) fn of(state: &MetadataState, link: LinkId) -> Self {
        let topics = state.links().mirrors_of(link).filter_map(|(id, mirror)| {
            let local = Arc::clone(state.topic_by_id(id)?);
            let stop_of = |key| pull_progress(state, link, key)?.stop;
            let is_recreated = keys_of(&local).any(|key| stop_of(key) == Some(PullStop::Recreated));
            let mut stops = keys_of(&local).filter_map(stop_of).peekable();
            let lacks_tombstones =
                stops.peek().is_some() && stops.all(|stop| stop == PullStop::MissedTombstones);
            let topic = MirroredTopic {
                lacks_tombstones,
                local,
                source_id: mirror.source_id,
                is_recreated,
            };
            Some((Arc::clone(&topic.local.name), topic))
        });
        Self {
            by_name: topics.collect(),
        }
    }

    /// Sorted by name.
    pub(super) fn iter(&self) -> impl Iterator<Item = &MirroredTopic> {
        self.by_name.values()
    }

    pub(super) fn get(&self, name: &str) -> Option<&MirroredTopic> {
        self.by_name.get(name)
    }

    /// The local partition for the source's partition `index` of the topic `name`.
    pub(super) fn key(&self, name: &str, index: i32) -> Option<TopicIdPartition> {
        let (local, index) = (&self.get(name)?.local, u32::try_from(index).ok()?);
        ((index as usize) < local.partitions.len()).then(|| TopicIdPartition::new(local.id, index))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.iter().flat_map(|topic| keys_of(&topic.local))
    }
}

impl MirroredTopic {
    /// The topic in `cluster`, if it is still the one that is mirrored. It has at least the local
    /// partitions.
    pub(super) fn source<'a>(&self, cluster: &'a Cluster) -> Result<&'a client::Topic, TopicFault> {
        let source = source_topic(cluster, &self.local.name)?;
        let id = TopicId::from_uuid(source.id);
        let has_ids = id != TopicId::NONE && self.source_id != TopicId::NONE;
        if self.is_recreated || has_ids && id != self.source_id {
            return Err(TopicFault::Recreated);
        }
        if source.partitions.len() < self.local.partitions.len() {
            // With equal ids, the broker's metadata is merely stale.
            return Err(if has_ids {
                TopicFault::Unavailable("the source reports fewer partitions than before".into())
            } else {
                TopicFault::Recreated
            });
        }
        Ok(source)
    }
}

/// The topic `name` in `cluster`, which was asked for it.
pub(super) fn source_topic<'a>(
    cluster: &'a Cluster,
    name: &str,
) -> Result<&'a client::Topic, TopicFault> {
    let omitted = || TopicFault::Unavailable(OMITTED.to_owned());
    let topic = cluster.topics.get(name).ok_or_else(omitted)?;
    match ResponseError::try_from_code(topic.error) {
        None if !topic.partitions.is_empty() => Ok(topic),
        Some(ResponseError::UnknownTopicOrPartition) => Err(TopicFault::Missing),
        Some(ResponseError::TopicAuthorizationFailed) => Err(TopicFault::Denied),
        _ => Err(TopicFault::Unavailable(error_text(topic.error))),
    }
}

pub(super) fn keys_of(topic: &Topic) -> impl Iterator<Item = TopicIdPartition> + use<> {
    let id = topic.id;
    (0..topic.partitions.len() as u32).map(move |index| TopicIdPartition::new(id, index))
}

/// What the leaders of the mirrored partition `key` have stored.
pub(super) fn pull_progress(
    state: &MetadataState,
    link: LinkId,
    key: TopicIdPartition,
) -> Option<&PullProgress> {
    match &state.links().progress(link, key)?.progress {
        LinkProgress::Pull(progress) => Some(progress),
        LinkProgress::Push(_) => None,
    }
}
