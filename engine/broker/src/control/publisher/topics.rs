//! Applies committed metadata to partitions: creates, reconfigures and deletes them.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::Commit;
use highwater_metadata::settings::TopicSettings;
use highwater_metadata::state::{MetadataRecord, PartitionState, Topic};
use highwater_partition::Partition;
use highwater_runtime::error;
use highwater_types::{BrokerId, ProducerId, TopicId, plant};

use crate::base::catalog::{HostedPartition, TopicEntry};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::logs::partition_name;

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
        let mut changed: BTreeSet<TopicId> = BTreeSet::new();
        let (mut settings_changed, mut brokers_came) = (false, false);
        for record in commits.iter().flat_map(|commit| commit.records.iter()) {
            self.log_change(record);
            match record {
                MetadataRecord::TopicCreated { topic } => drop(changed.insert(topic.id)),
                MetadataRecord::TopicDeleted { id }
                | MetadataRecord::PartitionsAdded { id, .. }
                | MetadataRecord::PartitionChanged { id, .. }
                | MetadataRecord::TopicConfigured { id, .. } => drop(changed.insert(*id)),
                MetadataRecord::BrokerConfigured { .. } => settings_changed = true,
                MetadataRecord::BrokerRegistered { broker } => {
                    // The broker registers its own address, which replaces any that was known.
                    if let Some(peers) = &ctx.peers
                        && broker.id != ctx.metadata.broker()
                        && !broker.address.is_empty()
                    {
                        peers.set_address(broker.id, &broker.address);
                    }
                    self.broker_changed(broker.id);
                    brokers_came = true;
                }
                MetadataRecord::BrokerChanged { broker, fenced, .. } => {
                    self.broker_changed(*broker);
                    // Partitions dropped the positions that this broker reported while it was
                    // fenced. It does not report them again, so they are reapplied below.
                    brokers_came |= !fenced;
                }
                MetadataRecord::BrokerRemoved { broker } => self.broker_changed(*broker),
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
                | MetadataRecord::BackupsChanged { .. } => {}
            }
        }
        if commits.iter().any(|commit| commit.is_snapshot) {
            // This node was behind and installed a snapshot: anything may have changed.
            let state = ctx.metadata.state();
            changed.extend(state.topics().map(|topic| topic.id));
            changed.extend(ctx.catalog().topics().map(|topic| topic.id));
            state
                .brokers()
                .for_each(|broker| self.broker_changed(broker.id));
            ctx.learn_member_addresses();
            (settings_changed, brokers_came) = (true, true);
        }
        let state = ctx.metadata.state();
        settings_changed |= *self.majority_defaults.lock() != *state.majority_defaults();
        drop(state);
        if settings_changed {
            self.broker_configured();
        }
        let (live, gone) = self.split_live_and_deleted(changed.clone());
        plant!("recreated-topic-keeps-log" => let gone = {
            ctx.change_catalog(|catalog| {
                for topic in &live {
                    let old = catalog.named(&topic.name).map(|old| old.id);
                    if let Some(old) = old.and_then(|old| catalog.take(old)) {
                        let (id, old) = (topic.id, TopicEntry::clone(&old));
                        catalog.put(TopicEntry { id, ..old });
                    }
                }
            });
            Default::default()
        });
        self.delete_topics(gone).await;
        self.reconcile_topics(live).await;
        self.fetchers.start();
        self.follower_sessions
            .reapply_positions(|topic| brokers_came || changed.contains(&topic));
        ctx.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Splits `changed` into topics that exist in the metadata and topics to delete: deleted ones,
    /// and older topics whose name has been reused.
    fn split_live_and_deleted(
        &self,
        changed: BTreeSet<TopicId>,
    ) -> (Vec<Arc<Topic>>, BTreeSet<TopicId>) {
        let (state, catalog) = (self.ctx.metadata.state(), self.ctx.catalog());
        let (mut live, mut gone) = (Vec::new(), BTreeSet::new());
        for id in changed {
            match state.topic_by_id(id) {
                Some(topic) => {
                    let named = catalog.named(&topic.name).map(|other| other.id);
                    gone.extend(named.filter(|named| *named != id));
                    live.push(Arc::clone(topic));
                }
                None => drop(gone.insert(id)),
            }
        }
        (live, gone)
    }

    async fn reconcile_topics(&self, topics: Vec<Arc<Topic>>) {
        let ctx = &self.ctx;
        let (mut changed, mut created, mut moved) = (Vec::new(), Vec::new(), Vec::new());
        for topic in topics {
            let settings = ctx.metadata.topic_settings(&topic);
            if let Some(entry) = ctx.catalog().with_id(topic.id) {
                self.reconfigure(vec![(Arc::clone(entry), settings.clone())]);
            }
            let mut entry = match ctx.catalog().with_id(topic.id) {
                Some(entry) => TopicEntry::clone(entry),
                None => TopicEntry {
                    name: Arc::clone(&topic.name),
                    id: topic.id,
                    internal: topic.internal,
                    settings,
                    partitions: Vec::new(),
                },
            };
            let before = entry.partitions.len();
            entry
                .partitions
                .resize(topic.partitions.len(), HostedPartition::None);
            let mut differs = before != entry.partitions.len();
            for (index, state) in topic.partitions.iter().enumerate() {
                let wanted = state.replicas.contains(&ctx.metadata.broker());
                match (&entry.partitions[index], wanted) {
                    (HostedPartition::Online(partition), true) => partition
                        .apply_partition_state(state, ctx.metadata.state().tier(partition.key())),
                    (HostedPartition::None, true) => {
                        let hosted = self.create_partition(&entry, index, state).await;
                        created.extend(hosted.online().cloned());
                        entry.partitions[index] = hosted;
                        differs = true;
                    }
                    (HostedPartition::Online(partition), false) => {
                        partition.delete();
                        partition.await_deleted().await;
                        moved.push((partition_name(&topic.name, index), topic.id));
                        entry.partitions[index] = HostedPartition::None;
                        differs = true;
                    }
                    (HostedPartition::Offline, false) => {
                        // Otherwise the unreadable directory would still exist if the partition
                        // were reassigned back.
                        moved.push((partition_name(&topic.name, index), topic.id));
                        entry.partitions[index] = HostedPartition::None;
                        differs = true;
                    }
                    (HostedPartition::Offline, true) | (HostedPartition::None, false) => {}
                }
            }
            if differs {
                changed.push(entry);
            }
        }
        // Starts all syncs before it waits for the first one.
        created.iter().for_each(Partition::flush);
        for partition in &created {
            partition.sync_now().await;
        }
        if !changed.is_empty() {
            ctx.change_catalog(|catalog| changed.into_iter().for_each(|entry| catalog.put(entry)));
        }
        self.logs.delete_partition_dirs(&moved).await;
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
                let deleted = self.deleted.lock();
                if deleted.contains(&entry.name) {
                    let next = ctx.metadata.state().next_producer_id();
                    log.producers_mut().forget_up_to(ProducerId(next.0 - 1));
                }
                drop(deleted);
                let (runtime, kv, me) = (&ctx.runtime, ctx.kv.as_ref(), ctx.metadata.broker());
                let partition = Partition::new(me, runtime, kv, log, config);
                partition.record_loss(&recovery);
                partition.apply_partition_state(state, ctx.metadata.state().tier(partition.key()));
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
    fn broker_changed(&self, id: BrokerId) {
        let state = self.ctx.metadata.state();
        if state.broker(id).is_none_or(|broker| broker.fenced) && !self.ctx.is_single_node() {
            let catalog = self.ctx.catalog();
            catalog
                .partitions()
                .for_each(|partition| partition.forget_replica(id));
        }
    }

    async fn delete_topics(&self, gone: BTreeSet<TopicId>) {
        let ctx = &self.ctx;
        let mut taken = Vec::new();
        if !gone.is_empty() {
            ctx.change_catalog(|catalog| {
                taken.extend(gone.iter().filter_map(|id| catalog.take(*id)));
            });
        }
        if taken.is_empty() {
            return;
        }
        let mut dirs = Vec::new();
        for entry in &taken {
            self.deleted.lock().insert(&entry.name);
            ctx.frontends
                .notify(|frontend| frontend.topic_deleted(entry.id));
            entry
                .online_partitions()
                .for_each(|partition| partition.delete());
        }
        for partition in taken.iter().flat_map(|entry| entry.online_partitions()) {
            partition.await_deleted().await;
        }
        for entry in &taken {
            let partitions = entry.partitions.iter().enumerate();
            let here = partitions.filter(|(_, hosted)| !matches!(hosted, HostedPartition::None));
            dirs.extend(here.map(|(index, _)| (partition_name(&entry.name, index), entry.id)));
        }
        self.logs.delete_partition_dirs(&dirs).await;
    }

    /// Applies changed broker settings, which are the defaults of every topic, too.
    pub(super) fn broker_configured(&self) {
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
        if !changed.is_empty() {
            self.ctx
                .change_catalog(|catalog| changed.into_iter().for_each(|entry| catalog.put(entry)));
        }
    }
}
