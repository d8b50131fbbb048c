//! The cluster level in the metadata, and the rules for raising it (ADR 45).

use std::collections::BTreeSet;

use highwater_types::{
    BrokerId, ClusterLevel, LinkProgress, NodeRelease, UpgradeBlocker, UpgradeStatus, plant,
};
use thiserror::Error;

use super::{ConfigChange, MetadataRecord, MetadataState};
use crate::settings::{Key, SettingError, broker_key, group_key, topic_key};

/// Why the cluster level was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FinalizeError {
    /// The cluster has this higher level.
    #[error("the cluster level is {0}, and cannot be lowered")]
    Downgrade(ClusterLevel),
    /// These nodes prevent the level. The operator must start, upgrade or remove them.
    #[error(
        "cannot finalize cluster level {}: {}",
        .0, Vec::from_iter(.1.iter().map(ToString::to_string)).join("; ")
    )]
    Blocked(ClusterLevel, Vec<UpgradeBlocker>),
}

impl MetadataState {
    /// The cluster level.
    #[must_use]
    pub fn level(&self) -> ClusterLevel {
        self.level
    }

    /// The level, and the releases of the registered brokers and of the quorum's `members`.
    #[must_use]
    pub fn upgrade_status(&self, members: &[BrokerId]) -> UpgradeStatus {
        let ids = BTreeSet::from_iter(self.brokers.keys().chain(members));
        let nodes = ids.into_iter().map(|&id| NodeRelease {
            id,
            release: self.broker(id).map(|broker| broker.release.clone()),
            is_fenced: !self.is_unfenced(id),
        });
        UpgradeStatus {
            level: self.level,
            nodes: nodes.collect(),
        }
    }

    /// The record that raises the cluster to `level`; `None` if it has that level.
    ///
    /// # Errors
    /// [`FinalizeError`]; nothing changes.
    pub fn finalize(
        &self,
        level: ClusterLevel,
        members: &[BrokerId],
    ) -> Result<Option<MetadataRecord>, FinalizeError> {
        if level < self.level {
            return Err(FinalizeError::Downgrade(self.level));
        }
        if level == self.level {
            return Ok(None);
        }
        let blockers = self.upgrade_status(members).blockers(level);
        if !blockers.is_empty() {
            return Err(FinalizeError::Blocked(level, blockers));
        }
        Ok(Some(MetadataRecord::LevelChanged { level }))
    }

    /// [`MetadataRecord::TestingMarker`], if the state lacks it and every node can apply it.
    /// Finalization and registrations add it, so that tests reach its gate at both levels.
    #[must_use]
    pub fn missing_testing_marker(&self) -> Option<MetadataRecord> {
        let record = MetadataRecord::TestingMarker;
        let is_allowed = record.level() <= self.level;
        plant!("record-not-gated" => let is_allowed = true);
        (is_allowed && !self.has_testing_marker).then_some(record)
    }
}

type FindKey = fn(&str) -> Result<&'static Key, SettingError>;

impl MetadataRecord {
    /// The lowest cluster level whose nodes can apply this record.
    #[must_use]
    pub fn level(&self) -> ClusterLevel {
        let of_value =
            |find: FindKey, key: &str, value: &str| Some((find(key).ok()?.level_of)(value));
        let of_changes = |find: FindKey, changes: &[ConfigChange]| {
            changes
                .iter()
                .filter_map(|change| of_value(find, &change.key, change.value.as_ref()?.expose()))
                .max()
        };
        let level = match self {
            Self::LevelChanged { level } => Some(*level),
            Self::ClusterRan { .. } => Some(ClusterLevel::UPTIME),
            Self::UserRecreated { .. } => Some(ClusterLevel::CHANGED_USERS),
            Self::FenceEpochChanged { .. } => Some(ClusterLevel::FENCED_CONNECTIONS),
            Self::ReaderLossesChanged { .. } => Some(ClusterLevel::KNOWN_READERS),
            Self::SitesChanged { .. } => Some(ClusterLevel::SITES),
            Self::LinkChanged { link } if !link.definition.down().is_empty() => {
                Some(ClusterLevel::SITES)
            }
            Self::LinkChanged { link } if link.definition.drops_oldest() => {
                Some(ClusterLevel::KNOWN_READERS)
            }
            Self::LinkPaused { .. } | Self::LinkLimitsSent { .. } => {
                Some(ClusterLevel::WHOLE_COPIES)
            }
            Self::LinkProgressed { partitions, .. } => partitions
                .iter()
                .any(|(_, stored)| match &stored.progress {
                    LinkProgress::Push(push) => push.needs_level_3(),
                    LinkProgress::Pull(pull) => pull.needs_level_3(),
                })
                .then_some(ClusterLevel::WHOLE_COPIES),
            Self::TestingMarker => Some(ClusterLevel::TESTING),
            Self::TopicCreated { topic } => topic
                .configs
                .iter()
                .filter_map(|(key, value)| of_value(topic_key, key, value))
                .max(),
            Self::TopicConfigured { changes, .. } => of_changes(topic_key, changes),
            Self::BrokerConfigured { changes, .. } => of_changes(broker_key, changes),
            Self::GroupConfigured { changes, .. } => of_changes(group_key, changes),
            _ => None,
        };
        level.unwrap_or(ClusterLevel::FIRST)
    }
}
