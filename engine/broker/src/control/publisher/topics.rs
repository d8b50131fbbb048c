//! Applies committed metadata to the local replicas: creates, reconfigures and deletes them, and
//! makes them leaders or followers. Kafka: ReplicaManager.applyDelta.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::Commit;
use highwater_metadata::settings::TopicSettings;
use highwater_metadata::state::{MetadataRecord, PartitionState, Topic};
use highwater_partition::Partition;
use highwater_runtime::error;
use highwater_types::{BrokerId, ProducerId, TopicId, TopicPartition, plant};

use crate::base::catalog::{HostedPartition, TopicEntry};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::logs::partition_name;

/// What a sequence of commits has changed. Kafka: MetadataDelta.
#[derive(Default)]
struct MetadataDelta {
    /// The topics that were created, changed or deleted.
    topics: BTreeSet<TopicId>,
    has_broker_settings: bool,
    /// A broker has registered or was unfenced. The leaders dropped the positions that it reported
    /// while it was fenced, and it does not report them again, so they must be reapplied.
    has_new_brokers: bool,
}

/// The changed topics, as of the current metadata.
struct TopicChanges {
    live: Vec<Arc<Topic>>,
    /// Deleted topics, and older topics whose name has been reused.
    deleted: BTreeSet<TopicId>,
}

/// The work that the topics of one call of [`MetadataPublisher::apply_topics`] share.
#[derive(Default)]
struct ReplicaChanges {
    /// The new replicas, which must be durable before they enter the catalog.
    created: Vec<Arc<Partition>>,
    /// The catalog entries to replace.
    entries: Vec<TopicEntry>,
    /// The directories of the replicas that were reassigned away.
    removed_dirs: Vec<(TopicPartition, TopicId)>,
}

impl MetadataPublisher {
    /// Applies `commits` by reconciling each affected topic with the current metadata.
    ///
    /// Topics that change together share their disk waits. New partitions are durable when this
    /// returns, so a topic is ready as soon as CreateTopics has succeeded.
    ///
    /// A partition that cannot be created (a full disk) is logged and retried every few seconds;
    /// until then requests for it fail with KAFKA_STORAGE_ERROR.
    pub(super) async fn apply(&self, commits: &[Commit]) {
        let ctx = &self.ctx;
        ctx.reload_throttled_rebalance();
        let mut delta = MetadataDelta::default();
        for record in commits.iter().flat_map(|commit| commit.records.iter()) {
            self.log_change(record);
            self.replay_record(record, &mut delta);
        }
        if commits.iter().any(|commit| commit.is_snapshot) {
            self.replay_snapshot(&mut delta);
        }
        let state = ctx.metadata.state();
        delta.has_broker_settings |= *self.majority_defaults.lock() != *state.majority_defaults();
        drop(state);
        if delta.has_broker_settings {
            self.apply_broker_settings();
        }
        let TopicChanges { live, deleted } = self.split_live_and_deleted(&delta.topics);
        plant!("recreated-topic-keeps-log" => let deleted = self.reuse_old_logs(&live));
        self.delete_topics(deleted).await;
        self.apply_topics(live).await;
        self.fetchers.add_partitions();
        self.follower_sessions
            .reapply_positions(|topic| delta.has_new_brokers || delta.topics.contains(&topic));
        ctx.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Adds what `record` changes to `delta`. A change of a broker takes effect immediately.
    fn replay_record(&self, record: &MetadataRecord, delta: &mut MetadataDelta) {
        let ctx = &self.ctx;
        match record {
            MetadataRecord::TopicCreated { topic } => drop(delta.topics.insert(topic.id)),
            MetadataRecord::TopicDeleted { id }
            | MetadataRecord::PartitionsAdded { id, .. }
            | MetadataRecord::PartitionChanged { id, .. }
            | MetadataRecord::TopicConfigured { id, .. }
            | MetadataRecord::MirrorAdded { topic: id, .. } => drop(delta.topics.insert(*id)),
            // The metadata no longer says which topics the link has mirrored.
            MetadataRecord::LinkRemoved { .. } => {
                let catalog = ctx.catalog();
                let mirrored = catalog
                    .partitions()
                    .filter(|partition| partition.is_mirrored());
                delta
                    .topics
                    .extend(mirrored.map(|partition| partition.key().topic));
            }
            MetadataRecord::BrokerConfigured { .. } => delta.has_broker_settings = true,
            MetadataRecord::BrokerRegistered { broker } => {
                // The broker registers its own address, which replaces any that was known.
                if let Some(peers) = &ctx.peers
                    && broker.id != ctx.metadata.broker()
                    && !broker.address.is_empty()
                {
                    peers.set_address(broker.id, &broker.address);
                }
                self.forget_follower_if_fenced(broker.id);
                delta.has_new_brokers = true;
            }
            MetadataRecord::BrokerChanged { broker, fenced, .. } => {
                self.forget_follower_if_fenced(*broker);
                delta.has_new_brokers |= !fenced;
            }
            MetadataRecord::BrokerRemoved { broker } => self.forget_follower_if_fenced(*broker),
            MetadataRecord::Cluster { .. }
            | MetadataRecord::LevelChanged { .. }
            | MetadataRecord::ClusterRecovered { .. }
            | MetadataRecord::MockKeyGenerated { .. }
            | MetadataRecord::MappingChanged { .. }
            | MetadataRecord::RebalanceChanged { .. }
            | MetadataRecord::DecommissionChanged { .. }
            | MetadataRecord::DiskChanged { .. }
            | MetadataRecord::DeletionInputsReported { .. }
            | MetadataRecord::ClockStepped { .. }
            | MetadataRecord::ClockRestored { .. }
            | MetadataRecord::ClusterRan { .. }
            | MetadataRecord::FenceEpochChanged { .. }
            | MetadataRecord::UserRecreated { .. }
            | MetadataRecord::ReaderLossesChanged { .. }
            | MetadataRecord::LinkPaused { .. }
            | MetadataRecord::SitesChanged { .. }
            | MetadataRecord::LinkLimitsSent { .. }
            | MetadataRecord::AclChanged { .. }
            | MetadataRecord::CredentialChanged { .. }
            | MetadataRecord::UsersInitialized
            | MetadataRecord::UserDeleted { .. }
            | MetadataRecord::TestingMarker
            | MetadataRecord::GracePeriodGranted { .. }
            | MetadataRecord::GroupConfigured { .. }
            | MetadataRecord::DeadLetterAuthorChanged { .. }
            | MetadataRecord::QuotasChanged { .. }
            | MetadataRecord::ProducerIdsAllocated { .. }
            | MetadataRecord::SegmentsSealed { .. }
            | MetadataRecord::BackupVerified { .. }
            | MetadataRecord::TierChanged { .. }
            | MetadataRecord::StoreTokenChanged { .. }
            | MetadataRecord::ReplicationTargetsChanged { .. }
            | MetadataRecord::TiersReleased { .. }
            | MetadataRecord::LinkChanged { .. }
            | MetadataRecord::LinkProgressed { .. }
            | MetadataRecord::BackupsChanged { .. } => {}
        }
    }

    /// Adds everything to `delta`, because this node was behind and has installed a snapshot.
    fn replay_snapshot(&self, delta: &mut MetadataDelta) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        delta.topics.extend(state.topics().map(|topic| topic.id));
        delta
            .topics
            .extend(ctx.catalog().topics().map(|topic| topic.id));
        for broker in state.brokers() {
            self.forget_follower_if_fenced(broker.id);
        }
        ctx.learn_member_addresses();
        delta.has_broker_settings = true;
        delta.has_new_brokers = true;
    }

    /// Splits `changed` into the topics to apply and the topics to delete.
    fn split_live_and_deleted(&self, changed: &BTreeSet<TopicId>) -> TopicChanges {
        let (state, catalog) = (self.ctx.metadata.state(), self.ctx.catalog());
        let (mut live, mut deleted) = (Vec::new(), BTreeSet::new());
        for &id in changed {
            match state.topic_by_id(id) {
                Some(topic) => {
                    let same_name = catalog.named(&topic.name).map(|entry| entry.id);
                    deleted.extend(same_name.filter(|old_id| *old_id != id));
                    live.push(Arc::clone(topic));
                }
                None => drop(deleted.insert(id)),
            }
        }
        TopicChanges { live, deleted }
    }

    /// Makes the local replicas of `topics` match the metadata, and then updates the catalog.
    async fn apply_topics(&self, topics: Vec<Arc<Topic>>) {
        let catalog = self.ctx.catalog();
        let known = topics.iter().filter_map(|topic| {
            let entry = Arc::clone(catalog.with_id(topic.id)?);
            Some((entry, self.ctx.metadata.topic_settings(topic)))
        });
        let known = known.collect();
        drop(catalog);
        self.reconfigure(known);
        let mut changes = ReplicaChanges::default();
        for topic in topics {
            self.apply_topic(&topic, &mut changes).await;
        }
        // Starts all syncs before it waits for the first one.
        changes
            .created
            .iter()
            .for_each(|partition| partition.flush());
        for partition in &changes.created {
            partition.sync_now().await;
        }
        self.update_catalog(changes.entries);
        self.logs.delete_partition_dirs(&changes.removed_dirs).await;
    }

    /// Creates the replicas of `topic` that were assigned to this broker, closes those that were
    /// reassigned away, and makes the others leaders or followers.
    async fn apply_topic(&self, topic: &Topic, changes: &mut ReplicaChanges) {
        let ctx = &self.ctx;
        let mut entry = match ctx.catalog().with_id(topic.id) {
            Some(entry) => TopicEntry::clone(entry),
            None => TopicEntry::without_partitions(topic, ctx.metadata.topic_settings(topic)),
        };
        let mut is_changed = entry.partitions.len() != topic.partitions.len();
        entry
            .partitions
            .resize(topic.partitions.len(), HostedPartition::None);
        for (index, state) in topic.partitions.iter().enumerate() {
            let is_assigned = state.replicas.contains(&ctx.metadata.broker());
            match (&entry.partitions[index], is_assigned) {
                // Becomes the leader or a follower, or applies a new ISR.
                (HostedPartition::Online(partition), true) => {
                    self.logs.apply_state(partition, state)
                }
                (HostedPartition::None, true) => {
                    let hosted = self.create_partition(&entry, index, state).await;
                    changes.created.extend(hosted.online().cloned());
                    entry.partitions[index] = hosted;
                    is_changed = true;
                }
                // The directory of an offline replica is removed too. Otherwise it would still be
                // unreadable if the partition were reassigned back.
                (hosted @ (HostedPartition::Online(_) | HostedPartition::Offline), false) => {
                    if let Some(partition) = hosted.online() {
                        partition.delete();
                        partition.await_deleted().await;
                    }
                    changes
                        .removed_dirs
                        .push((partition_name(&topic.name, index), topic.id));
                    entry.partitions[index] = HostedPartition::None;
                    is_changed = true;
                }
                (HostedPartition::Offline, true) | (HostedPartition::None, false) => {}
            }
        }
        entry.check_assignment(topic, ctx.metadata.broker());
        if is_changed {
            changes.entries.push(entry);
        }
    }

    /// Creates this broker's replica of a partition. It is not durable yet.
    async fn create_partition(
        &self,
        entry: &TopicEntry,
        index: usize,
        state: &PartitionState,
    ) -> HostedPartition {
        let ctx = &self.ctx;
        let config = self.logs.partition_config(&entry.settings);
        let name = partition_name(&entry.name, index);
        match self
            .logs
            .create_log(&name, entry.id, config.log.clone())
            .await
        {
            Ok((mut log, recovery)) => {
                if self.deleted_names.lock().contains(&entry.name) {
                    // Producers of the deleted topic of this name may continue their sequences.
                    let next = ctx.metadata.state().next_producer_id();
                    log.producers_mut()
                        .allow_unknown_up_to(ProducerId(next.0 - 1));
                }
                let (runtime, kv, me) = (&ctx.runtime, ctx.kv.as_ref(), ctx.metadata.broker());
                let partition = Partition::new(me, runtime, kv, log, config);
                partition.record_loss(&recovery);
                self.logs.apply_state(&partition, state);
                HostedPartition::Online(partition)
            }
            Err(error) => {
                error!(
                    ctx.runtime,
                    topic = %name.topic,
                    partition = name.partition,
                    "cannot create partition {name}: {error}"
                );
                HostedPartition::Offline
            }
        }
    }

    /// Called when a broker registered, was fenced or unfenced, or was removed. If it is fenced or
    /// removed, partitions drop the follower positions that it reported.
    fn forget_follower_if_fenced(&self, id: BrokerId) {
        let state = self.ctx.metadata.state();
        if state.broker(id).is_none_or(|broker| broker.fenced) && !self.ctx.is_single_node() {
            let catalog = self.ctx.catalog();
            catalog
                .partitions()
                .for_each(|partition| partition.remove_follower(id));
        }
    }

    /// Removes topics from the catalog, closes their replicas, and deletes their directories.
    async fn delete_topics(&self, deleted: BTreeSet<TopicId>) {
        let ctx = &self.ctx;
        let mut removed = Vec::new();
        if !deleted.is_empty() {
            ctx.change_catalog(|catalog| {
                removed.extend(deleted.iter().filter_map(|id| catalog.take(*id)));
            });
        }
        if removed.is_empty() {
            return;
        }
        let mut dirs = Vec::new();
        for entry in &removed {
            self.deleted_names.lock().insert(&entry.name);
            ctx.frontends
                .notify(|frontend| frontend.topic_deleted(entry.id));
            entry
                .online_partitions()
                .for_each(|partition| partition.delete());
        }
        for partition in removed.iter().flat_map(|entry| entry.online_partitions()) {
            partition.await_deleted().await;
        }
        for entry in &removed {
            let partitions = entry.partitions.iter().enumerate();
            let local = partitions.filter(|(_, hosted)| !matches!(hosted, HostedPartition::None));
            dirs.extend(local.map(|(index, _)| (partition_name(&entry.name, index), entry.id)));
        }
        self.logs.delete_partition_dirs(&dirs).await;
    }

    /// Applies changed broker settings, which are the defaults of every topic, too.
    pub(super) fn apply_broker_settings(&self) {
        let ctx = &self.ctx;
        // Read first: a commit in between then causes another call.
        let state = ctx.metadata.state();
        *self.majority_defaults.lock() = state.majority_defaults().clone();
        ctx.reload_settings();
        let catalog = ctx.catalog();
        let entries = catalog.topics().filter_map(|entry| {
            let topic = state.topic_by_id(entry.id)?;
            Some((Arc::clone(entry), ctx.metadata.topic_settings(topic)))
        });
        self.reconfigure(entries.collect());
    }

    /// Applies new topic settings to the open partitions.
    fn reconfigure(&self, topics: Vec<(Arc<TopicEntry>, TopicSettings)>) {
        let mut changed = Vec::new();
        for (entry, settings) in topics {
            // Done for every topic: some broker settings act on partitions without being topic
            // settings.
            let config = self.logs.partition_config(&settings);
            for partition in entry.online_partitions() {
                partition.reconfigure(config.clone());
            }
            if entry.settings != settings {
                changed.push(TopicEntry {
                    settings,
                    ..TopicEntry::clone(&entry)
                });
            }
        }
        self.update_catalog(changed);
    }

    fn update_catalog(&self, entries: Vec<TopicEntry>) {
        if !entries.is_empty() {
            self.ctx
                .change_catalog(|catalog| entries.into_iter().for_each(|entry| catalog.put(entry)));
        }
    }

    /// The planted bug `recreated-topic-keeps-log`: gives each topic the replicas of the deleted
    /// topic of its name. Returns the topics to delete, which are none.
    #[cfg(debug_assertions)]
    fn reuse_old_logs(&self, live: &[Arc<Topic>]) -> BTreeSet<TopicId> {
        self.ctx.change_catalog(|catalog| {
            for topic in live {
                let old = catalog.named(&topic.name).map(|old| old.id);
                if let Some(old) = old.and_then(|old| catalog.take(old)) {
                    let (id, old) = (topic.id, TopicEntry::clone(&old));
                    catalog.put(TopicEntry { id, ..old });
                }
            }
        });
        BTreeSet::new()
    }
}
