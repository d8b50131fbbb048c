//! Commands that change links and their progress.

use std::convert::Infallible;
use std::sync::Arc;

use highwater_types::{Link, LinkDefinition, LinkId, StoredProgress, TopicId, TopicIdPartition};

use super::{CommitError, Metadata};
use crate::links::{LinkError, SentLimits};
use crate::settings::Configs;
use crate::sites::SiteChanges;
use crate::state_machine::Draft;
use crate::{MetadataRecord, MetadataState};

impl Metadata {
    /// Adds a link, or with `replaces` changes the link of that name if there is one.
    /// `remote_cluster_id` is that of the cluster at its address, if that was reachable.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn put_link(
        &self,
        definition: &LinkDefinition,
        remote_cluster_id: Option<&str>,
        replaces: bool,
    ) -> Result<(), CommitError<LinkError>> {
        let runtime = &self.shared.runtime;
        let id = LinkId(runtime.draw("metadata.link-id") ^ runtime.incarnation());
        let command = |draft: &mut Draft<'_>| {
            let record = draft
                .state()
                .put_link(id, definition, remote_cluster_id, replaces)?;
            draft.add(record);
            Ok(())
        };
        self.run(command).await
    }

    /// Stores the id of the cluster that a broker has reached with the definition `link`, unless the
    /// link has changed or has one.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn identify_link(
        &self,
        link: &Link,
        remote_cluster_id: &str,
    ) -> Result<(), CommitError<LinkError>> {
        let command = |draft: &mut Draft<'_>| {
            if **draft.state().cluster_id() == *remote_cluster_id {
                return Err(LinkError::OwnCluster);
            }
            let stored = draft.state().links().get(link.id);
            if link.remote_cluster_id.is_none() && stored.is_some_and(|stored| **stored == *link) {
                let link = Arc::new(Link {
                    remote_cluster_id: Some(remote_cluster_id.to_owned()),
                    ..link.clone()
                });
                draft.add(MetadataRecord::LinkChanged { link });
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Removes a link with its credentials and its progress, if `check` accepts the state to which
    /// that applies. Its mirrored topics become writable.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn remove_link(
        &self,
        id: LinkId,
        check: &dyn Fn(&MetadataState) -> Result<(), LinkError>,
    ) -> Result<(), CommitError<LinkError>> {
        let command = |draft: &mut Draft<'_>| {
            draft.state().links().get(id).ok_or(LinkError::Changed)?;
            check(draft.state())?;
            draft.add(MetadataRecord::LinkRemoved { id });
            Ok(())
        };
        self.run(command).await
    }

    /// Stores the limits of those `topics` that still exist, unless the link is gone.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn store_sent_limits(
        &self,
        link: LinkId,
        topics: &[(TopicId, SentLimits)],
    ) -> Result<(), CommitError<LinkError>> {
        let command = |draft: &mut Draft<'_>| {
            draft.state().links().get(link).ok_or(LinkError::Changed)?;
            for (topic, limits) in topics.iter().cloned() {
                if draft.state().topic_by_id(topic).is_some() {
                    draft.add(MetadataRecord::LinkLimitsSent {
                        link,
                        topic,
                        limits,
                    });
                }
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Gives each of `groups` the settings that the pull link `link` has read at its source, as far as
    /// [`MetadataState::copy_group_configs`] allows.
    ///
    /// # Errors
    /// [`CommitError`], with [`LinkError::Changed`] if the link no longer is `link`.
    pub async fn copy_group_configs(
        &self,
        link: &Link,
        groups: &[(String, Configs)],
    ) -> Result<(), CommitError<LinkError>> {
        let command = |draft: &mut Draft<'_>| {
            if draft.state().links().get(link.id).map(|stored| &**stored) != Some(link) {
                return Err(LinkError::Changed);
            }
            for (group, configs) in groups {
                let state = draft.state();
                let layers = state.layers(self.broker(), self.statics());
                let records = state.copy_group_configs(group, configs, &layers).records;
                draft.add_all(records);
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Stores the reports of sites, and forgets sites. A new site is left out if there is no room.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_sites(&self, changes: &SiteChanges) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let changes = draft.state().sites().effective(changes);
            if !changes.is_empty() {
                draft.add(MetadataRecord::SitesChanged { changes });
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Stores each of `partitions` for which [`MetadataState::accepts_progress`] holds.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn store_link_progress(
        &self,
        link: LinkId,
        partitions: &[(TopicIdPartition, StoredProgress)],
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            let accepted = partitions
                .iter()
                .filter(|(key, new)| state.accepts_progress(link, *key, new));
            let partitions = Vec::from_iter(accepted.cloned());
            if !partitions.is_empty() {
                draft.add(MetadataRecord::LinkProgressed { link, partitions });
            }
            Ok(())
        };
        self.run(command).await
    }
}
