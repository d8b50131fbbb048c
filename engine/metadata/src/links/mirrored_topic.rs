//! What a pull link changes in its mirrored topics, and what clients therefore must not change.

use highwater_types::{LinkDirection, Principal, TopicId};

use crate::state::{AlterConfigError, CreatePartitionsError, CreateTopicError};
use crate::{MetadataState, NewTopic, Topic};

/// The topic settings that a pull link copies. Replication and storage settings are this cluster's own.
pub const FOLLOWED_SETTINGS: [&str; 15] = [
    "cleanup.policy",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.budget.enable",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The party to whom the topics and group offsets of all pull links are charged.
#[must_use]
pub fn link_principal() -> Principal {
    Principal::user("(links)")
}

/// A change of one topic by a pull link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorChange {
    /// Creates a mirrored topic.
    Create {
        /// The topic.
        topic: NewTopic,
        /// See [`super::Mirror::source_id`].
        source_id: TopicId,
    },
    /// Changes a topic that the link mirrors, or begins to mirror an existing topic.
    Update {
        /// The local topic.
        topic: TopicId,
        /// To begin mirroring, [`super::Mirror::source_id`]. The caller has found the topic empty.
        adopts: Option<TopicId>,
        /// Partitions are added up to this count.
        partition_count: u32,
        /// The overrides to set, or with `None` to delete.
        settings: Vec<(String, Option<String>)>,
    },
    /// Deletes a mirrored topic, so that the link copies it again.
    Delete(TopicId),
}

/// Why a [`MirrorChange`] has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// The topic cannot be created.
    #[error(transparent)]
    Create(#[from] CreateTopicError),
    /// The partitions cannot be added.
    #[error(transparent)]
    Partitions(#[from] CreatePartitionsError),
    /// The settings are invalid here.
    #[error(transparent)]
    Settings(#[from] AlterConfigError),
    /// The topic was changed after the caller looked at it. Look again.
    #[error("the topic has changed meanwhile")]
    Changed,
}

impl MetadataState {
    /// Rejects a client's request to add partitions to the topic `name`, if that is mirrored.
    pub(crate) fn check_client_growth(&self, name: &str) -> Result<(), CreatePartitionsError> {
        let mirror = self
            .topic(name)
            .and_then(|topic| self.links().mirror(topic.id));
        match mirror.and_then(|mirror| self.links().get(mirror.link)) {
            Some(link) => Err(CreatePartitionsError::Mirrored {
                link: link.definition.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Rejects a client's change of a setting that a link follows.
    pub(crate) fn check_client_settings(
        &self,
        old: &Topic,
        new: &Topic,
    ) -> Result<(), AlterConfigError> {
        let mirror = self.links().mirror(old.id);
        let is_changed = |key: &&str| old.configs.get(*key) != new.configs.get(*key);
        if let Some(link) = mirror.and_then(|mirror| self.links().get(mirror.link))
            && let LinkDirection::Pull {
                follows_settings: true,
                ..
            } = link.definition.direction
            && let Some(key) = FOLLOWED_SETTINGS.into_iter().find(is_changed)
        {
            let link = link.definition.name.clone();
            return Err(AlterConfigError::Mirrored { key, link });
        }
        Ok(())
    }
}
