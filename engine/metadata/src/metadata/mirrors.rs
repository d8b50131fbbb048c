//! The command with which a pull link creates and changes its mirrored topics.

use highwater_types::{Link, TopicId};

use super::{CommitError, Metadata};
use crate::links::{LinkError, MirrorChange, MirrorError, link_principal};
use crate::state::{Capacity, ConfigOp, ConfigOpKind, PlacementRules};
use crate::state_machine::Draft;
use crate::{MetadataRecord, Topic};

impl Metadata {
    /// Makes `changes` for the pull link `link` in one commit, each completely or not at all. A topic
    /// is never writable between its creation and its mirroring.
    ///
    /// # Errors
    /// [`CommitError`], with [`LinkError::Changed`] if the link no longer is `link`.
    pub async fn change_mirrors(
        &self,
        link: &Link,
        changes: &[MirrorChange],
    ) -> Result<Vec<Result<(), MirrorError>>, CommitError<LinkError>> {
        assert!(!link.definition.is_push(), "a push link has no mirrors");
        let ids = Vec::from_iter(changes.iter().map(|_| self.fresh_topic_id()));
        let limits = self.host_limits();
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            if state.links().get(link.id).map(|stored| &**stored) != Some(link) {
                return Err(LinkError::Changed);
            }
            let settings = state
                .layers(self.broker(), self.statics())
                .broker_settings();
            let placement = self.placement_brokers(draft);
            let rules = self.rules(&settings, &placement);
            let mut capacity = Capacity::new(state, self.broker(), limits);
            let mut results = Vec::with_capacity(changes.len());
            for (change, id) in changes.iter().zip(&ids) {
                let records =
                    self.mirror_records(draft, (link, *id), change, &rules, &mut capacity);
                results.push(records.map(|records| draft.add_all(records)));
            }
            Ok(results)
        };
        self.run(command).await
    }

    /// The records of `change`. A new topic gets `new_id`.
    fn mirror_records(
        &self,
        draft: &Draft<'_>,
        (link, new_id): (&Link, TopicId),
        change: &MirrorChange,
        rules: &PlacementRules<'_>,
        capacity: &mut Capacity,
    ) -> Result<Vec<MetadataRecord>, MirrorError> {
        let state = draft.state();
        let mirror_added = |topic, source_id| MetadataRecord::MirrorAdded {
            link: link.id,
            topic,
            source_id,
        };
        match change {
            MirrorChange::Create { topic, source_id } => {
                let created = state.create_topic(topic, new_id, rules, capacity)?;
                let created = self.with_initial_elr(state, created);
                Ok(vec![created, mirror_added(new_id, *source_id)])
            }
            MirrorChange::Update {
                topic,
                adopts,
                partition_count,
                settings,
            } => {
                let old = state.topic_by_id(*topic).ok_or(MirrorError::Changed)?;
                let owner = state.links().mirror(old.id).map(|mirror| mirror.link);
                if owner != adopts.is_none().then_some(link.id)
                    || old.internal
                    || old.partitions.len() > *partition_count as usize
                {
                    return Err(MirrorError::Changed);
                }
                let mut records = Vec::from_iter(adopts.map(|source| mirror_added(old.id, source)));
                if !settings.is_empty() {
                    records.push(self.followed_settings(draft, old, settings, rules)?);
                }
                if old.partitions.len() < *partition_count as usize {
                    let count = i32::try_from(*partition_count).unwrap_or(i32::MAX);
                    let new = state.create_partitions(&old.name, count, None, rules)?;
                    new.check_capacity(capacity, &link_principal(), rules)
                        .map_err(|error| MirrorError::Partitions(error.into()))?;
                    records
                        .push(self.with_initial_elr(state, new.record(&link_principal(), rules)));
                }
                Ok(records)
            }
            MirrorChange::Delete(id) => match state.links().mirror(*id) {
                Some(mirror) if mirror.link == link.id => {
                    Ok(vec![state.delete_topic(*id).or(Err(MirrorError::Changed))?])
                }
                _ => Err(MirrorError::Changed),
            },
        }
    }

    fn followed_settings(
        &self,
        draft: &Draft<'_>,
        old: &Topic,
        settings: &[(String, Option<String>)],
        rules: &PlacementRules<'_>,
    ) -> Result<MetadataRecord, MirrorError> {
        let ops = Vec::from_iter(settings.iter().map(|(key, value)| {
            ConfigOp {
                key: key.clone(),
                kind: value
                    .as_ref()
                    .map_or(ConfigOpKind::Delete, |_| ConfigOpKind::Set),
                value: value.clone(),
            }
        }));
        let state = draft.state();
        let record =
            state.alter_topic_configs(&old.name, &ops, rules.settings, rules.durability_default)?;
        if let MetadataRecord::TopicConfigured { changes, .. } = &record {
            let mut new = old.clone();
            crate::state::configure(&mut new.configs, changes);
            new.check_tiering(old.is_tiered(), state.layers(self.broker(), self.statics()))?;
        }
        Ok(record)
    }
}
