//! Commands that change tiers and the state of backups.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_types::{
    BackupState, BrokerId, LeaderEpoch, StoreToken, Tier, TopicId, TopicIdPartition, Verification,
};

use super::{CommitError, ConfigsChange, Metadata};
use crate::settings::RemoteSettings;
use crate::state_machine::Draft;
use crate::{MetadataRecord, MetadataState};

impl Metadata {
    /// Replaces a tier if [`MetadataState::accepts_tier`], and returns whether it did.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn commit_tier(
        &self,
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        tier: Tier,
    ) -> Result<bool, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let is_accepted = draft
                .state()
                .accepts_tier(partition, leader_epoch, tier.sequence);
            if is_accepted {
                draft.add(MetadataRecord::TierChanged {
                    partition,
                    tier: Arc::new(tier.clone()),
                });
            }
            Ok(is_accepted)
        };
        self.run(command).await
    }

    /// Adds `record`, which changes settings of a topic or of brokers, and fences the uploads that it
    /// stops: see [`MetadataState::fence_uploads`].
    pub(super) fn add_settings(&self, draft: &mut Draft<'_>, record: MetadataRecord) {
        let (only, broker) = match &record {
            MetadataRecord::TopicConfigured { id, .. } => (Some(*id), None),
            MetadataRecord::BrokerConfigured { broker, .. } => (None, *broker),
            _ => (None, None),
        };
        let uploading = |state: &MetadataState| -> BTreeSet<TopicId> {
            let layers = state.layers(broker.unwrap_or(self.broker()), self.statics());
            let uploads = |topic| {
                layers
                    .topic_settings(topic)
                    .tiering
                    .is_some_and(|tiering| tiering.uploads)
            };
            let topics = match only {
                Some(id) => Vec::from_iter(state.topic_by_id(id).filter(|topic| topic.is_tiered())),
                None => state.topics().filter(|topic| topic.is_tiered()).collect(),
            };
            let topics = topics.into_iter().filter(|topic| uploads(topic));
            topics.map(|topic| topic.id).collect()
        };
        let before = uploading(draft.state());
        draft.add(record);
        let state = draft.state();
        let stopped = &before - &uploading(state);
        let topics = stopped.into_iter().filter_map(|id| state.topic_by_id(id));
        let fences: Vec<_> = topics
            .flat_map(|topic| state.fence_uploads(topic))
            .collect();
        draft.add_all(fences);
    }

    /// Commits `records`, which concern the object store, if the cluster's token is still `expected`.
    /// Returns whether it was.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn commit_with_token(
        &self,
        expected: StoreToken,
        records: Vec<MetadataRecord>,
    ) -> Result<bool, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let is_current = draft.state().store_token() == expected;
            if is_current {
                records.iter().for_each(|record| draft.add(record.clone()));
            }
            Ok(is_current)
        };
        self.run(command).await
    }

    /// Applies `change` to the latest state of backups, and returns its result.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_backups<T>(
        &self,
        change: impl FnOnce(&mut BackupState) -> T,
    ) -> Result<T, CommitError<Infallible>> {
        let mut change = Some(change);
        let command = |draft: &mut Draft<'_>| {
            let change = change
                .take()
                .expect("it deposes no leader, and so runs once");
            let mut backups = Arc::clone(draft.state().backups());
            let result = change(Arc::make_mut(&mut backups));
            if backups != *draft.state().backups() {
                draft.add(MetadataRecord::BackupsChanged { backups });
            }
            Ok(result)
        };
        self.run(command).await
    }

    /// Stores the result of a verification.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn record_verification(
        &self,
        verification: Verification,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let verification = Arc::new(verification.clone());
            draft.add(MetadataRecord::BackupVerified { verification });
            Ok(())
        };
        self.run(command).await
    }

    /// The object stores of `broker`, or of all with `None`, before and after `change`. Returns `None`
    /// if the change is invalid.
    #[must_use]
    pub fn stores_around(
        &self,
        broker: Option<BrokerId>,
        change: ConfigsChange<'_>,
    ) -> Option<[RemoteSettings; 2]> {
        let (before, statics) = (self.state(), self.statics());
        let record = match change {
            ConfigsChange::Ops(ops) => before.alter_broker_configs(broker, ops, statics),
            ConfigsChange::Replace(all) => before.replace_broker_configs(broker, all, statics),
        };
        let mut after = MetadataState::clone(&before);
        after.apply(&record.ok()?).ok()?;
        Some([&*before, &after].map(|state| {
            state
                .layers(broker.unwrap_or(self.broker()), statics)
                .remote_settings()
        }))
    }
}
