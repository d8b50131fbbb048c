//! Commands that change topics, partitions and settings.

use std::convert::Infallible;
use std::sync::Arc;

use highwater_types::{BrokerId, Principal, SCHEMAS_TOPIC, TopicId};

use super::{Applied, CommitError, Metadata};
use crate::acl::Identity;
use crate::mapping::Mapping;
use crate::settings::{BrokerSettings, Key, privileged_key};
use crate::state::{
    AlterConfigError, BrokerStatus, BudgetAccess, Capacity, ConfigOp, CreatePartitionsError,
    CreateTopicError, DeleteTopicError, HostLimits, MetadataRecord, MetadataState, NewTopic,
    PlacementRules, Topic,
};
use crate::state_machine::Draft;

/// A request to change settings. It has no `Debug`, because a value may be a secret.
#[derive(Clone, Copy)]
pub enum ConfigsChange<'a> {
    /// Applies individual operations (IncrementalAlterConfigs).
    Ops(&'a [ConfigOp]),
    /// Replaces all settings (AlterConfigs).
    Replace(&'a [(String, Option<String>)]),
}

impl ConfigsChange<'_> {
    /// A privileged setting that this change of `broker`, or of all brokers, names or would delete.
    #[must_use]
    pub fn privileged_key(
        self,
        state: &MetadataState,
        broker: Option<BrokerId>,
    ) -> Option<&'static Key> {
        match self {
            Self::Ops(ops) => privileged_key(ops.iter().map(|op| op.key.as_str())),
            Self::Replace(configs) => {
                let named = configs.iter().map(|(key, _)| key);
                let present = state.dynamic_configs(broker);
                privileged_key(named.chain(present.keys()).map(String::as_str))
            }
        }
    }
}

impl Metadata {
    /// Replaces the MQTT mapping by the result of `change` for the latest state.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn change_mapping(
        &self,
        change: impl Fn(&MetadataState) -> Mapping,
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let mapping = Arc::new(change(draft.state()));
            if mapping != *draft.state().mapping() {
                draft.add(MetadataRecord::MappingChanged { mapping });
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Creates topics, each independently. With `validate_only`, returns the results without
    /// creating anything.
    ///
    /// # Errors
    /// [`CommitError`]: no topic was created, or the outcome is unknown.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<(Vec<Result<Arc<Topic>, CreateTopicError>>, Applied), CommitError<Infallible>> {
        let ids: Vec<TopicId> = topics.iter().map(|_| self.fresh_topic_id()).collect();
        let limits = self.host_limits();
        let command = |draft: &mut Draft<'_>| {
            let settings = draft
                .state()
                .layers(self.broker(), self.statics())
                .broker_settings();
            let placement = self.placement_brokers(draft);
            let rules = self.rules(&settings, &placement);
            let mut capacity = Capacity::new(draft.state(), self.broker(), limits);
            let mut responses = Vec::with_capacity(topics.len());
            for (new, id) in topics.iter().zip(&ids) {
                let record = draft.state().create_topic(new, *id, &rules, &mut capacity);
                responses.push(record.and_then(|record| {
                    let record = self.with_initial_elr(draft.state(), record);
                    let MetadataRecord::TopicCreated { topic } = &record else {
                        unreachable!("creating a topic gives no other record")
                    };
                    let was_tiered = false;
                    topic.check_tiering(
                        was_tiered,
                        draft.state().layers(self.broker(), self.statics()),
                    )?;
                    let topic = Arc::clone(topic);
                    draft.add(record);
                    Ok(topic)
                }));
            }
            Ok(responses)
        };
        let completed = self.run_or_validate(command, validate_only).await?;
        Ok((completed.response, completed.records))
    }

    /// Deletes topics by id, each independently.
    ///
    /// # Errors
    /// [`CommitError`]: no topic was deleted, or the outcome is unknown.
    pub async fn delete_topics(
        &self,
        ids: &[TopicId],
    ) -> Result<Vec<Result<(), DeleteTopicError>>, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let layers = draft.state().layers(self.broker(), self.statics());
            if !layers.broker_settings().delete_topic {
                return Ok(vec![Err(DeleteTopicError::Disabled); ids.len()]);
            }
            let schemas = draft.state().topic(SCHEMAS_TOPIC);
            let schemas =
                schemas.filter(|topic| !layers.topic_settings(topic).cleanup_policy.delete);
            let protected = schemas.map(|topic| topic.id);
            let mut responses = Vec::with_capacity(ids.len());
            for id in ids {
                if Some(*id) == protected {
                    responses.push(Err(DeleteTopicError::Schemas));
                    continue;
                }
                let record = draft.state().delete_topic(*id);
                responses.push(record.map(|record| draft.add(record)));
            }
            Ok(responses)
        };
        self.run(command).await
    }

    /// Increases the partition count of topic `name` to `count`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn create_partitions(
        &self,
        name: &str,
        count: i32,
        assignments: Option<&[Vec<i32>]>,
        by: &Principal,
        budget: BudgetAccess,
        validate_only: bool,
    ) -> Result<Applied, CommitError<CreatePartitionsError>> {
        let limits = self.host_limits();
        let command = |draft: &mut Draft<'_>| {
            let settings = draft
                .state()
                .layers(self.broker(), self.statics())
                .broker_settings();
            let placement = self.placement_brokers(draft);
            let rules = self.rules(&settings, &placement);
            draft.state().check_client_growth(name)?;
            let new = draft
                .state()
                .create_partitions(name, count, assignments, &rules)?;
            budget.check_growth(draft.state().topic(name).expect("the topic exists"))?;
            new.check_capacity(
                &mut Capacity::new(draft.state(), self.broker(), limits),
                by,
                &rules,
            )?;
            if !validate_only {
                draft.add(self.with_initial_elr(draft.state(), new.record(by, &rules)));
            }
            Ok(())
        };
        Ok(self.run_or_validate(command, validate_only).await?.records)
    }

    /// Initializes the ELR of the partitions that `record` creates.
    pub(super) fn with_initial_elr(
        &self,
        state: &crate::MetadataState,
        mut record: MetadataRecord,
    ) -> MetadataRecord {
        let layers = state.layers(self.broker(), self.statics());
        let min_of = |topic: &Topic| layers.topic_settings(topic).min_insync_replicas as usize;
        let (min, partitions) = match &mut record {
            MetadataRecord::TopicCreated { topic } => {
                (min_of(topic), &mut Arc::make_mut(topic).partitions)
            }
            MetadataRecord::PartitionsAdded { id, partitions, .. } => (
                min_of(state.topic_by_id(*id).expect("the topic exists")),
                partitions,
            ),
            other => unreachable!("{other:?} creates no partition"),
        };
        partitions
            .iter_mut()
            .for_each(|partition| partition.initialize_elr(min));
        record
    }

    /// Changes settings of the topic `name`. They take effect on this broker once the caller has
    /// applied the waiting changes ([`Metadata::changes`]).
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_topic_configs(
        &self,
        name: &str,
        change: ConfigsChange<'_>,
        budget: BudgetAccess,
        validate_only: bool,
    ) -> Result<Applied, CommitError<AlterConfigError>> {
        self.alter_topic_configs_if(name, change, budget, validate_only, &|_| true)
            .await
    }

    /// [`Self::alter_topic_configs`], if the topic to which the change applies `is_expected`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_topic_configs_if(
        &self,
        name: &str,
        change: ConfigsChange<'_>,
        budget: BudgetAccess,
        validate_only: bool,
        is_expected: &dyn Fn(&Topic) -> bool,
    ) -> Result<Applied, CommitError<AlterConfigError>> {
        let limits = self.statics().limits();
        let command = |draft: &mut Draft<'_>| {
            if (draft.state().topic(name)).is_some_and(|topic| !is_expected(topic)) {
                return Err(AlterConfigError::Changed);
            }
            let layers = draft.state().layers(self.broker(), self.statics());
            let default = layers.durability_default();
            let record = match change {
                ConfigsChange::Ops(ops) => draft
                    .state()
                    .alter_topic_configs(name, ops, limits, default)?,
                ConfigsChange::Replace(configs) => draft
                    .state()
                    .replace_topic_configs(name, configs, limits, default)?,
            };
            if let (Some(old), MetadataRecord::TopicConfigured { changes, .. }) =
                (draft.state().topic(name), &record)
            {
                let mut new = Topic::clone(old);
                crate::state::configure(&mut new.configs, changes);
                draft.state().check_client_settings(old, &new)?;
                new.check_tiering(old.is_tiered(), layers)?;
                budget.check_change(old, &new, layers)?;
            }
            let acks_before_fsync = |draft: &Draft<'_>| {
                let topic = draft.state().topic(name);
                topic.is_some_and(|topic| {
                    self.election_config(draft.state(), topic).acks_before_fsync
                })
            };
            let acked_before_fsync = acks_before_fsync(draft);
            self.add_settings(draft, record);
            // `min.insync.replicas` affects the ELR.
            self.add_leader_and_isr_updates_of(draft, name);
            if acked_before_fsync && !acks_before_fsync(draft) {
                let records = draft.state().switch_to_fsync(name);
                draft.add_all(records);
            }
            Ok(())
        };
        Ok(self.run_or_validate(command, validate_only).await?.records)
    }

    /// Changes dynamic settings of one broker, or of all with `None`. They take effect on this
    /// broker once the caller has applied the waiting changes ([`Metadata::changes`]).
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_broker_configs(
        &self,
        broker: Option<BrokerId>,
        change: ConfigsChange<'_>,
        validate_only: bool,
    ) -> Result<Applied, CommitError<AlterConfigError>> {
        self.alter_broker_configs_if(broker, change, validate_only, &|_| Ok(()))
            .await
    }

    /// [`Self::alter_broker_configs`], if `authorize` accepts the state to which the change applies.
    /// That state includes earlier changes that are not committed yet.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_broker_configs_if(
        &self,
        broker: Option<BrokerId>,
        change: ConfigsChange<'_>,
        validate_only: bool,
        authorize: &dyn Fn(&MetadataState) -> Result<(), AlterConfigError>,
    ) -> Result<Applied, CommitError<AlterConfigError>> {
        let statics = self.statics();
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            authorize(state)?;
            let known = |broker| broker == self.broker() || state.broker(broker).is_some();
            if let Some(broker) = broker.filter(|broker| !known(*broker)) {
                return Err(AlterConfigError::UnknownBroker { broker });
            }
            let record = match change {
                ConfigsChange::Ops(ops) => state.alter_broker_configs(broker, ops, statics)?,
                ConfigsChange::Replace(configs) => {
                    state.replace_broker_configs(broker, configs, statics)?
                }
            };
            self.add_settings(draft, record);
            self.add_leader_and_isr_updates(draft, None);
            Ok(())
        };
        Ok(self.run_or_validate(command, validate_only).await?.records)
    }

    /// Changes the setting overrides of `group`, which need not exist. They are validated against
    /// this broker's bounds, and take effect with the next heartbeat of each member.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn alter_group_configs(
        &self,
        group: &str,
        change: ConfigsChange<'_>,
        by: &Identity,
        validate_only: bool,
    ) -> Result<Applied, CommitError<AlterConfigError>> {
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            let layers = state.layers(self.broker(), self.statics());
            for record in state.alter_group_configs(group, change, by, &layers)? {
                draft.add(record);
            }
            Ok(())
        };
        Ok(self.run_or_validate(command, validate_only).await?.records)
    }

    /// The brokers that can host replicas, interleaved by rack.
    pub(super) fn placement_brokers(&self, draft: &Draft<'_>) -> PlacementBrokers {
        let state = draft.state();
        let mut racks: std::collections::BTreeMap<Option<&str>, Vec<BrokerId>> = Default::default();
        for broker in state
            .brokers()
            .filter(|broker| !state.decommissioning().contains(&broker.id))
        {
            racks
                .entry(broker.rack.as_deref())
                .or_default()
                .push(broker.id);
        }
        let longest = racks.values().map(Vec::len).max().unwrap_or(0);
        let rounds =
            (0..longest).flat_map(|nth| racks.values().filter_map(move |rack| rack.get(nth)));
        let mut brokers: Vec<BrokerId> = rounds.copied().collect();
        if brokers.is_empty() {
            // Before the first registration this broker is the only one.
            brokers.push(self.broker());
            return PlacementBrokers {
                live: brokers.clone(),
                drained: Vec::new(),
                brokers,
            };
        }
        let with_status = |wanted| {
            let has_status = |id: &BrokerId| state.broker_status(*id, draft.responsive()) == wanted;
            brokers.iter().copied().filter(has_status).collect()
        };
        PlacementBrokers {
            live: with_status(BrokerStatus::Live),
            drained: [BrokerStatus::Degraded, BrokerStatus::Drained]
                .map(with_status)
                .concat(),
            brokers,
        }
    }

    pub(super) fn host_limits(&self) -> Option<HostLimits> {
        let runtime = &self.shared.runtime;
        Some(HostLimits {
            process: runtime.limits()?,
            volume: runtime.disk().volume(),
        })
    }

    pub(super) fn rules<'a>(
        &self,
        settings: &BrokerSettings,
        placement: &'a PlacementBrokers,
    ) -> PlacementRules<'a> {
        PlacementRules {
            limits: self.shared.limits,
            settings: self.statics().limits(),
            brokers: &placement.brokers,
            live: &placement.live,
            drained: &placement.drained,
            partitions_default: settings.partitions_default,
            replication_default: settings.default_replication_factor,
            offsets_topic_partitions: settings.offsets_topic.partitions,
            transactions_topic_partitions: settings.transactions.topic.partitions,
            durability_default: settings.durability_default,
        }
    }

    /// Generates an unused topic id. It is random and mixed with the incarnation, so that two
    /// incarnations with the same random stream generate different ids.
    pub(super) fn fresh_topic_id(&self) -> TopicId {
        let runtime = &self.shared.runtime;
        let state = self.state();
        loop {
            let low = runtime.draw("metadata.topic-id");
            let high = runtime.draw("metadata.topic-id") ^ runtime.incarnation();
            let id = TopicId(((u128::from(high) << 64) | u128::from(low)).to_be_bytes());
            // As text, ids that start with '-' look like flags to command lines (KIP-516).
            let dashed = id.0[0] >> 2 == 62;
            if id != TopicId::NONE && !dashed && state.topic_by_id(id).is_none() {
                return id;
            }
        }
    }
}

/// The brokers available for new partitions, and which of them are live or drained.
pub(super) struct PlacementBrokers {
    brokers: Vec<BrokerId>,
    live: Vec<BrokerId>,
    drained: Vec<BrokerId>,
}
