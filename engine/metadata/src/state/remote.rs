//! The tiers of the partitions, and the state of backups (ADR 43).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{
    BackupState, ClusterLevel, LeaderEpoch, ObjectWriter, StoreToken, Tier, TopicId,
    TopicIdPartition, Verification,
};

use super::{AlterConfigError, MetadataRecord, MetadataState, Topic};
use crate::settings::Layers;

/// So many deleted topics are remembered. The objects that an older one still has are kept and reported.
const RELEASED_TOPICS_MAX: usize = 10_000;

/// What the metadata knows about the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RemoteState {
    tiers: BTreeMap<TopicId, Arc<BTreeMap<u32, Arc<Tier>>>>,
    pub(super) backups: Arc<BackupState>,
    pub(super) verification: Option<Arc<Verification>>,
    pub(super) token: Option<TokenState>,
    released: Arc<Vec<TopicId>>,
}

/// The fields of the last [`MetadataRecord::StoreTokenChanged`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TokenState {
    pub token: StoreToken,
    pub is_taking_over: bool,
}

impl RemoteState {
    pub(super) fn set_tier(&mut self, key: TopicIdPartition, tier: &Arc<Tier>) {
        Arc::make_mut(self.tiers.entry(key.topic).or_default())
            .insert(key.partition, Arc::clone(tier));
    }

    /// Keeps the sequence numbers, so that an upload in progress cannot commit if tiering is enabled
    /// again.
    pub(super) fn clear_tiers(&mut self, topic: TopicId) {
        for tier in self
            .tiers
            .get_mut(&topic)
            .into_iter()
            .flat_map(|tiers| Arc::make_mut(tiers).values_mut())
        {
            *tier = Arc::new(Tier {
                sequence: tier.sequence.wrapping_add(1),
                ..Tier::default()
            });
        }
    }

    pub(super) fn remove_topic(&mut self, topic: &Topic) {
        let had_tiers = self.tiers.remove(&topic.id).is_some();
        if had_tiers || topic.is_tiered() {
            self.release(&[topic.id]);
        }
    }

    pub(super) fn release(&mut self, topics: &[TopicId]) {
        let released = Arc::make_mut(&mut self.released);
        released.extend(topics);
        released.drain(..released.len().saturating_sub(RELEASED_TOPICS_MAX));
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let tiers = self
            .tiers()
            .map(|(partition, tier)| MetadataRecord::TierChanged {
                partition,
                tier: Arc::clone(tier),
            });
        let backups =
            Some(Arc::clone(&self.backups)).filter(|backups| **backups != BackupState::default());
        let token = self.token.map(
            |TokenState {
                 token,
                 is_taking_over,
             }| MetadataRecord::StoreTokenChanged {
                token,
                is_taking_over,
            },
        );
        let released = Some(self.released.to_vec()).filter(|topics| !topics.is_empty());
        tiers
            .chain(backups.map(|backups| MetadataRecord::BackupsChanged { backups }))
            .chain(token)
            .chain(released.map(|topics| MetadataRecord::TiersReleased { topics }))
            .chain(
                self.verification
                    .clone()
                    .map(|verification| MetadataRecord::BackupVerified { verification }),
            )
    }

    fn tiers(&self) -> impl Iterator<Item = (TopicIdPartition, &Arc<Tier>)> {
        self.tiers.iter().flat_map(|(topic, tiers)| {
            tiers
                .iter()
                .map(|(index, tier)| (TopicIdPartition::new(*topic, *index), tier))
        })
    }
}

impl Topic {
    /// The value of `remote.storage.enable`.
    #[must_use]
    pub fn is_tiered(&self) -> bool {
        self.has_flag("remote.storage.enable")
    }

    /// Validates the settings of tiered storage after a change. Source: KIP-405, KIP-950.
    pub(crate) fn check_tiering(
        &self,
        was_tiered: bool,
        layers: Layers<'_>,
    ) -> Result<(), AlterConfigError> {
        let reject = |why| Err(AlterConfigError::Tiering { why });
        if !self.is_tiered() {
            if was_tiered && !self.has_flag("remote.log.delete.on.disable") {
                return reject(
                    "disabling it deletes the tiered records. Set remote.log.delete.on.disable=true to \
                    confirm that, or remote.log.copy.disable=true to keep them and stop uploading",
                );
            }
            return Ok(());
        }
        let settings = layers.topic_settings(self);
        let exceeds = |key: &str, total: Option<u64>| {
            let local = self
                .configs
                .get(key)
                .and_then(|value| value.parse::<i64>().ok());
            local
                .zip(total)
                .is_some_and(|(local, total)| local != -2 && local.cast_unsigned() > total)
        };
        if self.internal || settings.cleanup_policy.compact {
            reject("it is not available for compacted or internal topics")
        } else if !was_tiered && layers.remote_settings().store.is_none() {
            reject("no object store is configured. Set the broker setting remote.storage.url first")
        } else if exceeds("local.retention.ms", settings.retention_ms) {
            reject("local.retention.ms must not exceed retention.ms")
        } else if exceeds("local.retention.bytes", settings.retention_bytes) {
            reject("local.retention.bytes must not exceed retention.bytes")
        } else {
            Ok(())
        }
    }

    fn has_flag(&self, key: &str) -> bool {
        self.configs.get(key).is_some_and(|value| value == "true")
    }
}

/// Whether a cluster may change its objects (ADR 43).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreOwner {
    /// It may.
    This,
    /// It was recovered or told to take the store over, and its controller has not finished that.
    TakingOver,
    /// A copy of this cluster has used the store since, or this metadata is not current.
    Other,
}

impl MetadataState {
    /// The cluster's token. Until the first one is stored, it only tells the recoveries apart.
    #[must_use]
    pub fn store_token(&self) -> StoreToken {
        let unstored = StoreToken {
            generation: self.recovery_id.count.into(),
            nonce: self.recovery_id.checksum.into(),
        };
        self.remote.token.map_or(unstored, |state| state.token)
    }

    /// The token with which the cluster has last claimed the store; `None` before the first, and during a
    /// takeover.
    #[must_use]
    pub fn claimed_token(&self) -> Option<StoreToken> {
        let claimed = self.remote.token.filter(|state| !state.is_taking_over);
        claimed.map(|state| state.token)
    }

    /// Whether the cluster has ever used an object store, or is about to take one over.
    #[must_use]
    pub fn has_store_token(&self) -> bool {
        self.remote.token.is_some()
    }

    /// Who owns a store whose greatest token is `stored`, the default if it has none.
    #[must_use]
    pub fn store_owner(&self, stored: StoreToken) -> StoreOwner {
        let own = self.store_token();
        match self.remote.token {
            Some(state) if state.is_taking_over => StoreOwner::TakingOver,
            None if stored < own => StoreOwner::TakingOver,
            _ if stored > own => StoreOwner::Other,
            _ => StoreOwner::This,
        }
    }

    /// The tiered topics that were deleted.
    #[must_use]
    pub fn released_tiers(&self) -> &[TopicId] {
        &self.remote.released
    }

    /// The tier of a partition, which may be empty; `None` before its first change.
    #[must_use]
    pub fn tier(&self, key: TopicIdPartition) -> Option<&Arc<Tier>> {
        self.remote.tiers.get(&key.topic)?.get(&key.partition)
    }

    /// All tiers.
    pub fn tiers(&self) -> impl Iterator<Item = (TopicIdPartition, &Arc<Tier>)> {
        self.remote.tiers()
    }

    /// The running backup and the last one.
    #[must_use]
    pub fn backups(&self) -> &Arc<BackupState> {
        &self.remote.backups
    }

    /// The last verification of a backup.
    #[must_use]
    pub fn verification(&self) -> Option<&Arc<Verification>> {
        self.remote.verification.as_ref()
    }

    /// Whether the leader of `leader_epoch` may commit a tier with the number `sequence`.
    #[must_use]
    pub fn accepts_tier(
        &self,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        sequence: u64,
    ) -> bool {
        self.topic_by_id(key.topic)
            .is_some_and(|topic| topic.is_tiered())
            && self
                .partition_by_id(key)
                .is_some_and(|partition| partition.leader_epoch == leader_epoch)
            && self
                .tier(key)
                .map_or(0, |tier| tier.sequence)
                .wrapping_add(1)
                == sequence
    }

    /// Returns the records that keep the uploads in progress from committing to the empty tiers of
    /// `topic`, whose uploads are being stopped. Retention ignores such a tier from then on, so a late
    /// upload could leave a gap before the local log.
    #[must_use]
    pub fn fence_uploads(&self, topic: &Topic) -> Vec<MetadataRecord> {
        let keys =
            (0..topic.partitions.len() as u32).map(|index| TopicIdPartition::new(topic.id, index));
        keys.filter_map(|partition| {
            let mut tier = self.tier(partition).cloned().unwrap_or_default();
            Arc::make_mut(&mut tier).sequence = tier.sequence.wrapping_add(1);
            (tier.log.is_empty()).then_some(MetadataRecord::TierChanged { partition, tier })
        })
        .collect()
    }

    /// Whether `writer` can no longer commit anything for `key`. This state must be recent enough to
    /// have had the partition.
    #[must_use]
    pub fn is_writer_finished(&self, key: TopicIdPartition, writer: ObjectWriter) -> bool {
        match writer {
            ObjectWriter::Tier {
                leader_epoch,
                sequence,
            } => {
                self.partition_by_id(key)
                    .is_none_or(|partition| partition.leader_epoch > leader_epoch)
                    || self.tier(key).is_some_and(|tier| tier.sequence >= sequence)
            }
            ObjectWriter::Backup(id) => {
                id <= self.backups().last_id
                    && self
                        .backups()
                        .running
                        .as_ref()
                        .is_none_or(|backup| backup.id != id)
            }
        }
    }

    /// The snapshot for a backup: without secrets, tiers, backups and sealed segments. A release that knows
    /// only level 2 could not pause the links, so at that level it has none.
    #[must_use]
    pub fn to_backup_snapshot(&self) -> Bytes {
        let mut state = Self {
            remote: RemoteState::default(),
            sealed: super::Sealed::default(),
            links: if self.level() >= ClusterLevel::WHOLE_COPIES {
                self.links.for_backup()
            } else {
                super::Links::default()
            },
            ..self.clone()
        };
        for configs in state
            .broker_configs
            .values_mut()
            .chain([&mut state.cluster_configs])
        {
            configs.retain(|_, value| value.secret().is_none());
        }
        state.to_snapshot()
    }
}
