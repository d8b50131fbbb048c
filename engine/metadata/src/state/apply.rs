//! Applying records: the only way that metadata changes.

use std::sync::Arc;

use highwater_types::{BrokerId, ClusterLevel, TopicId, TopicIdPartition, plant};
use thiserror::Error;

use super::MetadataState;
use super::names::folded;
use super::partition_counts::PartitionCounts;
use super::record::{ConfigChange, MetadataRecord, Topic};
use super::remote::TokenState;
use crate::links::Mirror;
use crate::settings::{Configs, SettingValue};

/// A record that is inconsistent with the state. A correct controller never writes one.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Inconsistent {
    /// A second cluster id.
    #[error("a second cluster id")]
    ClusterTwice,
    /// A cluster level below the current one.
    #[error("the cluster level is lowered")]
    LevelLowered,
    /// A topic whose name or id another one has.
    #[error("topic {name:?} is created, but its name or id is in use")]
    TopicTaken {
        /// Its name.
        name: Arc<str>,
    },
    /// A change of a topic that does not exist.
    #[error("topic {id} is changed, but does not exist")]
    UnknownTopic {
        /// Its id.
        id: TopicId,
    },
    /// New partitions that do not follow the old ones.
    #[error("topic {id} has {count} partitions but the new ones start at index {first}")]
    PartitionGap {
        /// The topic's id.
        id: TopicId,
        /// How many it has.
        count: usize,
        /// The number of the first new one.
        first: u32,
    },
    /// A change of a partition that does not exist or moves an epoch back.
    #[error("partition {partition} of topic {id} is changed to an older state")]
    PartitionBack {
        /// The topic's id.
        id: TopicId,
        /// The partition's number.
        partition: u32,
    },
    /// A change of a broker that never registered.
    #[error("broker {broker} is changed, but is not registered")]
    UnknownBroker {
        /// The broker.
        broker: BrokerId,
    },
    /// A change of a link that does not exist.
    #[error("a link is changed, but does not exist")]
    UnknownLink,
    /// Producer ids that were already allocated.
    #[error("producer ids from {first} are allocated twice")]
    ProducerIds {
        /// The first of them.
        first: i64,
    },
}

impl MetadataState {
    /// Applies one record.
    ///
    /// # Errors
    /// [`Inconsistent`] if the record contradicts the state, which is left unchanged. For a record
    /// from a command this is a bug; for one read from disk it is corruption.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), Inconsistent> {
        match record {
            MetadataRecord::Cluster { id } => {
                if self.cluster_id.is_some() {
                    return Err(Inconsistent::ClusterTwice);
                }
                self.cluster_id = Some(Arc::clone(id));
            }
            // The Raft log of a cluster that was upgraded from level 1 may still begin there.
            MetadataRecord::LevelChanged { level } if *level < ClusterLevel::FIRST => {}
            MetadataRecord::LevelChanged { level } if *level < self.level => {
                return Err(Inconsistent::LevelLowered);
            }
            MetadataRecord::LevelChanged { level } => self.level = *level,
            MetadataRecord::TestingMarker => self.has_testing_marker = true,
            MetadataRecord::ClusterRecovered { id } => self.recovery_id = *id,
            MetadataRecord::TopicCreated { topic } => self.insert_topic(topic)?,
            MetadataRecord::TopicDeleted { id } => self.remove_topic(*id)?,
            MetadataRecord::PartitionsAdded {
                id,
                first,
                partitions,
                creator,
            } => {
                let (topic, counts) = self.topic_mut(*id)?;
                let count = topic.partitions.len();
                if count != *first as usize {
                    return Err(Inconsistent::PartitionGap {
                        id: *id,
                        count,
                        first: *first,
                    });
                }
                counts.remove_topic(topic);
                topic.partitions.extend(partitions.iter().cloned());
                if topic.creators.values().next_back() != Some(creator) {
                    topic.creators.insert(*first, creator.clone());
                }
                counts.add_topic(topic);
                let name = Arc::clone(&topic.name);
                if self.topic_history(*id).is_some() {
                    let routing = &mut Arc::make_mut(&mut self.mapping).routing;
                    routing.keep_partition_count((&name, *id), *first);
                }
                self.partition_count += partitions.len() as u64;
            }
            MetadataRecord::PartitionChanged {
                id,
                partition,
                state,
            } => {
                let (topic, counts) = self.topic_mut(*id)?;
                let current = topic.partitions.get(*partition as usize).filter(|old| {
                    old.leader_epoch <= state.leader_epoch
                        && old.partition_epoch < state.partition_epoch
                });
                let (id, partition) = (*id, *partition);
                let current = current.ok_or(Inconsistent::PartitionBack { id, partition })?;
                let is_unclean_election = current.unclean_epoch < state.unclean_epoch;
                counts.remove_partition(topic, partition as usize);
                topic.partitions[partition as usize] = state.clone();
                counts.add_partition(topic, partition as usize);
                if is_unclean_election {
                    // The new leader may lack these segments, and reports the ones that it has.
                    self.sealed
                        .remove_partition(TopicIdPartition::new(id, partition));
                }
            }
            MetadataRecord::TopicConfigured {
                id,
                changes,
                default_durability,
            } => {
                let (topic, _) = self.topic_mut(*id)?;
                configure(&mut topic.configs, changes);
                topic.default_durability = *default_durability;
                if !topic.is_tiered() {
                    self.remote.clear_tiers(*id);
                }
            }
            MetadataRecord::GroupConfigured {
                group,
                changes,
                creator,
            } => {
                Arc::make_mut(&mut self.group_configs).configure(group, changes, creator);
            }
            MetadataRecord::DeadLetterAuthorChanged { group, author } => {
                Arc::make_mut(&mut self.group_configs).set_author(group, author);
            }
            MetadataRecord::QuotasChanged { entity, values } => {
                Arc::make_mut(&mut self.quotas).set(entity, values);
            }
            MetadataRecord::BrokerConfigured { broker, changes } => {
                self.configure_broker(*broker, changes);
            }
            MetadataRecord::MappingChanged { mapping } => self.mapping = Arc::clone(mapping),
            MetadataRecord::AclChanged { acl, is_present } => {
                Arc::make_mut(&mut self.acls).set(acl, *is_present);
            }
            MetadataRecord::CredentialChanged { change } => {
                Arc::make_mut(self.users.get_or_insert_default()).apply(change);
                Arc::make_mut(&mut self.grace_periods).end(&change.user);
            }
            MetadataRecord::UserDeleted { user, count } => {
                let users = Arc::make_mut(self.users.get_or_insert_default());
                users.deletion_counts.insert(Arc::clone(user), *count);
            }
            MetadataRecord::UserRecreated { user, at_ms } => {
                let users = Arc::make_mut(self.users.get_or_insert_default());
                users.recreated_ms.insert(Arc::clone(user), *at_ms);
            }
            MetadataRecord::GracePeriodGranted { period } => {
                Arc::make_mut(&mut self.grace_periods).add(period);
            }
            MetadataRecord::MockKeyGenerated { key } => self.mock_key = Some(*key),
            MetadataRecord::UsersInitialized => {
                self.users.get_or_insert_default();
            }
            MetadataRecord::ProducerIdsAllocated { first, end } => {
                if *first < self.next_producer_id || end < first {
                    return Err(Inconsistent::ProducerIds { first: *first });
                }
                self.next_producer_id = *end;
            }
            MetadataRecord::BrokerRegistered { broker } => {
                self.brokers.insert(broker.id, Arc::clone(broker));
            }
            MetadataRecord::ClockRestored { broker, clock } => {
                Arc::make_mut(&mut self.clock_history).restore(*broker, clock.clone());
            }
            MetadataRecord::FenceEpochChanged { broker, epoch } => {
                self.fence_epochs.set(*broker, *epoch);
            }
            MetadataRecord::ClusterRan { period } => Arc::make_mut(&mut self.uptime).add(*period),
            MetadataRecord::ReaderLossesChanged { losses } => {
                self.reader_losses = Arc::clone(losses)
            }
            MetadataRecord::ClockStepped { broker, step } => {
                Arc::make_mut(&mut self.clock_history).add(*broker, *step);
            }
            MetadataRecord::DeletionInputsReported { broker, inputs } => {
                self.deletion_reports.set(*broker, Some(inputs));
            }
            MetadataRecord::BrokerChanged {
                broker: id,
                fenced,
                leaving,
            } => {
                let unknown = Inconsistent::UnknownBroker { broker: *id };
                let broker = Arc::make_mut(self.brokers.get_mut(id).ok_or(unknown)?);
                (broker.fenced, broker.leaving) = (*fenced, *leaving);
            }
            MetadataRecord::DiskChanged { broker, problem } => {
                match problem {
                    Some(problem) => self.disk_problems.insert(*broker, *problem),
                    None => self.disk_problems.remove(broker),
                };
            }
            MetadataRecord::RebalanceChanged { rebalance } => {
                self.rebalance = Some(Arc::clone(rebalance))
            }
            MetadataRecord::ReplicationTargetsChanged { factors, shortages } => {
                let mut known = Vec::from_iter(factors.clone());
                known.retain(|(key, _)| self.partition_by_id(*key).is_some());
                Arc::make_mut(&mut self.replication_targets).set(&known, shortages);
            }
            MetadataRecord::DecommissionChanged {
                broker,
                is_decommissioned,
            } => {
                if *is_decommissioned {
                    self.decommissioned.insert(*broker);
                } else {
                    self.decommissioned.remove(broker);
                }
            }
            MetadataRecord::TierChanged { partition, tier } => {
                self.partition_by_id(*partition)
                    .ok_or(Inconsistent::UnknownTopic {
                        id: partition.topic,
                    })?;
                self.remote.set_tier(*partition, tier);
            }
            MetadataRecord::BackupsChanged { backups } => self.remote.backups = Arc::clone(backups),
            MetadataRecord::BackupVerified { verification } => {
                self.remote.verification = Some(Arc::clone(verification))
            }
            MetadataRecord::StoreTokenChanged {
                token,
                is_taking_over,
            } => {
                self.remote.token = Some(TokenState {
                    token: *token,
                    is_taking_over: *is_taking_over,
                })
            }
            MetadataRecord::TiersReleased { topics } => self.remote.release(topics),
            MetadataRecord::LinkChanged { link } => self.links.set(link),
            MetadataRecord::LinkRemoved { id } => self.links.remove(*id),
            &MetadataRecord::MirrorAdded {
                link,
                topic,
                source_id,
            } => {
                self.apply_mirror(topic, Mirror { link, source_id })?;
            }
            MetadataRecord::LinkProgressed { link, partitions } => {
                self.apply_progress(*link, partitions)?;
            }
            MetadataRecord::SitesChanged { changes } => self.sites.apply(changes),
            MetadataRecord::LinkPaused { id } => {
                self.links.get(*id).ok_or(Inconsistent::UnknownLink)?;
                self.links.pause(*id);
            }
            MetadataRecord::LinkLimitsSent {
                link,
                topic,
                limits,
            } => {
                self.check_linkable(*link, *topic)?;
                self.links.set_sent_limits(*link, *topic, limits);
            }
            MetadataRecord::BrokerRemoved { broker } => {
                let unknown = Inconsistent::UnknownBroker { broker: *broker };
                self.brokers.remove(broker).ok_or(unknown)?;
                self.disk_problems.remove(broker);
                self.deletion_reports.set(*broker, None);
            }
            MetadataRecord::SegmentsSealed {
                id,
                partition,
                start,
                segments,
            } => {
                let topic = self.topic_by_id(*id);
                let topic = topic.ok_or(Inconsistent::UnknownTopic { id: *id })?;
                if topic.partitions.len() <= *partition as usize {
                    let (id, partition) = (*id, *partition);
                    return Err(Inconsistent::PartitionBack { id, partition });
                }
                self.sealed
                    .merge(TopicIdPartition::new(*id, *partition), *start, segments);
            }
        }
        Ok(())
    }

    /// The records that build this state from an empty one: the contents of a snapshot.
    #[must_use]
    pub fn records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        records.extend(
            self.cluster_id
                .clone()
                .map(|id| MetadataRecord::Cluster { id }),
        );
        records.extend(
            self.mock_key
                .map(|key| MetadataRecord::MockKeyGenerated { key }),
        );
        records.push(MetadataRecord::LevelChanged { level: self.level });
        plant!("snapshot-omits-level" => records.pop());
        records.extend(
            self.has_testing_marker
                .then_some(MetadataRecord::TestingMarker),
        );
        if self.recovery_id.count > 0 {
            let id = self.recovery_id;
            records.push(MetadataRecord::ClusterRecovered { id });
        }
        if self.next_producer_id > 0 {
            let end = self.next_producer_id;
            records.push(MetadataRecord::ProducerIdsAllocated { first: 0, end });
        }
        records.extend(self.brokers.values().map(|broker| {
            let broker = Arc::clone(broker);
            MetadataRecord::BrokerRegistered { broker }
        }));
        records.extend(self.fence_epochs.records());
        records.extend(self.deletion_reports.records());
        for (broker, clock) in self.clock_history.clocks() {
            let clock = clock.clone();
            records.push(MetadataRecord::ClockRestored { broker, clock });
        }
        let periods = self.uptime.periods().iter();
        records.extend(periods.map(|&period| MetadataRecord::ClusterRan { period }));
        if self.reader_losses != Arc::default() {
            let losses = Arc::clone(&self.reader_losses);
            records.push(MetadataRecord::ReaderLossesChanged { losses });
        }
        records.extend(self.disk_problems.iter().map(|(&broker, &problem)| {
            let problem = Some(problem);
            MetadataRecord::DiskChanged { broker, problem }
        }));
        let scopes = std::iter::once((None, &self.cluster_configs)).chain(
            self.broker_configs
                .iter()
                .map(|(broker, configs)| (Some(*broker), configs)),
        );
        for (broker, configs) in scopes.filter(|(_, configs)| !configs.is_empty()) {
            let change = |(key, value): (&String, &SettingValue)| ConfigChange {
                key: key.clone(),
                value: Some(value.clone()),
            };
            let changes = configs.iter().map(change).collect();
            records.push(MetadataRecord::BrokerConfigured { broker, changes });
        }
        records.extend(
            self.topics
                .values()
                .map(|topic| MetadataRecord::TopicCreated {
                    topic: topic.clone(),
                }),
        );
        records.extend(self.group_configs.records());
        records.extend(self.quotas.records());
        records.extend(self.sealed.records());
        records.extend(self.remote.records());
        records.extend(self.links.records());
        records.extend(self.sites.record());
        records.extend(
            self.rebalance
                .clone()
                .map(|rebalance| MetadataRecord::RebalanceChanged { rebalance }),
        );
        records.extend(self.replication_targets.record());
        records.extend(self.decommissioned.iter().map(|&broker| {
            MetadataRecord::DecommissionChanged {
                broker,
                is_decommissioned: true,
            }
        }));
        records.extend(self.acls.iter().map(|acl| MetadataRecord::AclChanged {
            acl: Arc::clone(acl),
            is_present: true,
        }));
        if let Some(users) = &self.users {
            records.push(MetadataRecord::UsersInitialized);
            let changes = users.changes();
            records.extend(changes.map(|change| MetadataRecord::CredentialChanged { change }));
            let deleted = users.deletion_counts.clone().into_iter();
            records
                .extend(deleted.map(|(user, count)| MetadataRecord::UserDeleted { user, count }));
            let recreated = users.recreated_ms.clone().into_iter();
            records.extend(
                recreated.map(|(user, at_ms)| MetadataRecord::UserRecreated { user, at_ms }),
            );
        }
        let periods = self.grace_periods.iter().cloned();
        records.extend(periods.map(|period| MetadataRecord::GracePeriodGranted { period }));
        if self.mapping != Arc::default() {
            let mapping = Arc::clone(&self.mapping);
            records.push(MetadataRecord::MappingChanged { mapping });
        }
        records
    }

    pub(super) fn configure_broker(&mut self, broker: Option<BrokerId>, changes: &[ConfigChange]) {
        let configs = match broker {
            Some(broker) => self.broker_configs.entry(broker).or_default(),
            None => &mut self.cluster_configs,
        };
        for ConfigChange { key, value } in changes {
            match value {
                Some(_) if crate::settings::is_replaced_by_memory_limit(key) => None,
                Some(value) => configs.insert(key.clone(), value.clone()),
                None => configs.remove(key),
            };
        }
        self.broker_configs.retain(|_, configs| !configs.is_empty());
    }

    fn insert_topic(&mut self, topic: &Arc<Topic>) -> Result<(), Inconsistent> {
        let name = Arc::clone(&topic.name);
        if self.topics.contains_key(&name) || self.names.contains_key(&topic.id) {
            return Err(Inconsistent::TopicTaken { name });
        }
        if let Some(folded) = folded(&name) {
            let names = self.folded.entry(folded).or_default();
            names.push(Arc::clone(&name));
            names.sort();
        }
        self.names.insert(topic.id, Arc::clone(&name));
        self.partition_count += topic.partitions.len() as u64;
        self.partition_counts.add_topic(topic);
        self.topics.insert(name, Arc::clone(topic));
        Ok(())
    }

    fn remove_topic(&mut self, id: TopicId) -> Result<(), Inconsistent> {
        let name = self
            .names
            .remove(&id)
            .ok_or(Inconsistent::UnknownTopic { id })?;
        let topic = self
            .topics
            .remove(&name)
            .expect("a topic with an id has a name");
        if let Some(folded) = folded(&name)
            && let Some(names) = self.folded.get_mut(&folded)
        {
            names.retain(|other| *other != name);
            if names.is_empty() {
                self.folded.remove(&folded);
            }
        }
        self.partition_count -= topic.partitions.len() as u64;
        self.partition_counts.remove_topic(&topic);
        Arc::make_mut(&mut self.replication_targets).remove_topic(id);
        self.sealed.remove_topic(id);
        self.remote.remove_topic(&topic);
        self.links.remove_topic(id);
        Ok(())
    }

    /// The caller updates the counts if it changes partitions.
    fn topic_mut(
        &mut self,
        id: TopicId,
    ) -> Result<(&mut Topic, &mut PartitionCounts), Inconsistent> {
        let unknown = Inconsistent::UnknownTopic { id };
        let name = self.names.get(&id).ok_or(unknown)?;
        let topic = self
            .topics
            .get_mut(name)
            .expect("a topic with an id has a name");
        Ok((Arc::make_mut(topic), &mut self.partition_counts))
    }
}

/// The changes that build `configs` from nothing.
pub(super) fn as_changes(configs: &Configs) -> Vec<ConfigChange> {
    let change = |(key, value): (&String, &String)| ConfigChange::new(key, Some(value.clone()));
    configs.iter().map(change).collect()
}

/// Applies `changes` to the settings of a topic or a group, which have no secrets.
pub(crate) fn configure(configs: &mut Configs, changes: &[ConfigChange]) {
    for ConfigChange { key, value } in changes {
        match value {
            Some(value) => configs.insert(key.clone(), value.shown().to_owned()),
            None => configs.remove(key),
        };
    }
}
