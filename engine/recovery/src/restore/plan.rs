//! All decisions of a restore, as a pure function of the backup's contents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_metadata::bridges;
use highwater_metadata::settings::{BACKUP_STORE_KEYS, ENCRYPTION_REQUIRED, TIER_STORE_KEYS};
use highwater_metadata::state::{ConfigChange, SKIPPED_EPOCHS};
use highwater_metadata::{MetadataRecord, MetadataState, PartitionState, StaticSettings};
use highwater_remote::BackupContents;
use highwater_runtime::ObjectsConfig;
use highwater_types::{
    ClusterLevel, CompactionState, Extent, LeaderEpoch, LogCopy, Offset, RemoteLog, SCHEMAS_TOPIC,
    Tier, TopicIdPartition, TopicPartition, UptimePeriod,
};

use super::{RestoreError, RestoreOptions};

/// The state with which the new cluster starts.
pub(super) struct RestorePlan {
    /// It has the tiers, but no cluster id.
    pub(super) metadata: MetadataState,
    /// The partitions that ever had a record.
    pub(super) logs: BTreeMap<TopicIdPartition, PlannedLog>,
    /// See [`super::Restored::source_settings`].
    pub(super) source_settings: Vec<BTreeMap<String, String>>,
}

/// The local log of one partition.
pub(super) struct PlannedLog {
    pub(super) name: TopicPartition,
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// The manifests of its chunks, in order.
    pub(super) roots: Vec<Extent>,
    pub(super) compaction: CompactionState,
    /// No broker leads in this epoch, in which the restore appends.
    pub(super) epoch: LeaderEpoch,
    pub(super) settings: highwater_metadata::TopicSettings,
    /// When the oldest chunk exceeds `retention.ms`.
    expires_ms: Option<i64>,
}

impl RestorePlan {
    /// Returns `None` if `contents` are invalid. Without a `tier_store`, all records become local ones.
    pub(super) fn new(
        contents: BackupContents,
        started_ms: i64,
        options: &RestoreOptions,
        tier_store: Option<&ObjectsConfig>,
    ) -> Result<Option<Self>, RestoreError> {
        let Some(old) = MetadataState::from_snapshot(&contents.metadata) else {
            return Ok(None);
        };
        if let Some(name) = options.topics.iter().find(|it| old.topic(it).is_none()) {
            return Err(RestoreError::UnknownTopic(name.clone()));
        }
        let copies = BTreeMap::from_iter(contents.partitions);
        if !copies.values().all(is_valid) {
            return Ok(None);
        }
        let mut plan = Self {
            metadata: new_metadata(&old, &copies, options, tier_store),
            logs: BTreeMap::new(),
            source_settings: Vec::from_iter(
                old.brokers()
                    .filter_map(|broker| Some(old.deletion_inputs(broker.id)?.settings.clone())),
            ),
        };
        plan.end_uptime(started_ms);
        let statics = StaticSettings::default();
        for (key, mut copy) in copies
            .into_iter()
            .filter(|(_, it)| it.log.end > Offset::ZERO)
        {
            let state = &plan.metadata;
            let Some((topic, partition)) =
                state.topic_by_id(key.topic).zip(state.partition_by_id(key))
            else {
                continue;
            };
            let settings = state
                .layers(options.node_id, &statics)
                .topic_settings(topic);
            let retention_ms = settings
                .retention_ms
                .filter(|_| settings.cleanup_policy.delete && !topic.internal);
            let oldest = copy.tiered.oldest.or(copy.log.oldest);
            // If tiering was turned off during the backup, the tiered records become local ones.
            let tiered = if topic.is_tiered() && tier_store.is_some() {
                std::mem::take(&mut copy.tiered)
            } else {
                RemoteLog::default()
            };
            let log = PlannedLog {
                name: TopicPartition {
                    topic: Arc::clone(&topic.name),
                    partition: key.partition,
                },
                start: if copy.tiered.is_empty() {
                    copy.log.start
                } else {
                    copy.tiered.start
                },
                end: copy.log.end,
                roots: copy.tiered.root.into_iter().chain(copy.log.root).collect(),
                compaction: copy.compaction,
                epoch: partition.leader_epoch,
                settings: settings.clone(),
                expires_ms: oldest
                    .zip(retention_ms)
                    .map(|(it, ms)| it.max_timestamp.saturating_add_unsigned(ms)),
            };
            if !tiered.is_empty() {
                let tier = Arc::new(Tier {
                    sequence: 1,
                    extended_in: log.epoch,
                    log: tiered,
                });
                let applied = plan.metadata.apply(&MetadataRecord::TierChanged {
                    partition: key,
                    tier,
                });
                applied.expect("the partition exists");
            }
            plan.logs.insert(key, log);
        }
        Ok(Some(plan))
    }

    /// Makes the time since the start of the backup count as downtime, so that its records keep their age.
    fn end_uptime(&mut self, started_ms: i64) {
        let level = self.metadata.level().max(ClusterLevel::UPTIME);
        let period = UptimePeriod::at(started_ms);
        for record in [
            MetadataRecord::LevelChanged { level },
            MetadataRecord::ClusterRan { period },
        ] {
            self.metadata
                .apply(&record)
                .expect("the level does not fall");
        }
    }

    /// The root of each tier.
    pub(super) fn tier_roots(&self) -> impl Iterator<Item = (TopicIdPartition, Extent)> {
        self.metadata
            .tiers()
            .filter_map(|(key, it)| Some((key, it.log.root?)))
    }

    /// The roots of the local logs, in order.
    pub(super) fn local_roots(&self) -> impl Iterator<Item = (TopicIdPartition, Extent)> {
        self.logs
            .iter()
            .flat_map(|(key, log)| log.roots.iter().map(|it| (*key, *it)))
    }

    pub(super) fn expiring_topics(&self, now_ms: i64) -> Vec<String> {
        let expiring = self
            .logs
            .values()
            .filter(|log| log.expires_ms.is_some_and(|it| it < now_ms));
        Vec::from_iter(BTreeSet::from_iter(
            expiring.map(|it| it.name.topic.to_string()),
        ))
    }
}

fn is_valid(
    LogCopy {
        tiered,
        log,
        compaction,
        ..
    }: &LogCopy,
) -> bool {
    let is_covered = |log: &RemoteLog| match log.root {
        Some(root) => root.base <= log.start && log.start < log.end && root.end == log.end,
        None => log.start == log.end,
    };
    is_covered(tiered)
        && is_covered(log)
        && (tiered.is_empty() || tiered.end == log.start)
        && compaction.is_valid()
        && compaction.end() <= log.end
}

/// Raises the epochs and producer ids as a recovery does, moves all partitions to one node, and
/// leaves out the identity and the brokers of the old cluster.
fn new_metadata(
    old: &MetadataState,
    copies: &BTreeMap<TopicIdPartition, LogCopy>,
    options: &RestoreOptions,
    tier_store: Option<&ObjectsConfig>,
) -> MetadataState {
    let state_of = |key| {
        let epoch = old.partition_by_id(key).map_or(0, |it| it.leader_epoch.0);
        PartitionState {
            leader_epoch: LeaderEpoch(epoch.saturating_add(SKIPPED_EPOCHS)).min(LeaderEpoch::MAX),
            ..PartitionState::new(vec![options.node_id], &[])
        }
    };
    let end_of = |key| copies.get(&key).map_or(Offset::ZERO, |it| it.log.end);
    let is_named = |name: &str| options.topics.iter().any(|topic| topic == name);
    // Records are unreadable without their schemas, whose ids would be given out again.
    let is_selected =
        |name: &str| options.topics.is_empty() || is_named(name) || name == SCHEMAS_TOPIC;
    let is_restored = |id| old.topic_by_id(id).is_some_and(|it| is_selected(&it.name));
    let overrides = setting_overrides(old, options, tier_store);
    let mut records = old.clone().recovered(0, &[], &state_of, &end_of).records();
    records.retain_mut(|record| match record {
        MetadataRecord::Cluster { .. }
        | MetadataRecord::ClusterRecovered { .. }
        | MetadataRecord::MockKeyGenerated { .. }
        | MetadataRecord::BrokerRegistered { .. }
        | MetadataRecord::FenceEpochChanged { .. }
        | MetadataRecord::DecommissionChanged { .. }
        | MetadataRecord::DiskChanged { .. }
        | MetadataRecord::GracePeriodGranted { .. }
        | MetadataRecord::BackupVerified { .. }
        | MetadataRecord::TierChanged { .. }
        | MetadataRecord::StoreTokenChanged { .. }
        | MetadataRecord::TiersReleased { .. }
        | MetadataRecord::BackupsChanged { .. } => false,
        MetadataRecord::TopicCreated { topic } => topic.internal || is_selected(&topic.name),
        MetadataRecord::MirrorAdded { topic, .. }
        | MetadataRecord::LinkLimitsSent { topic, .. } => is_restored(*topic),
        MetadataRecord::LinkProgressed { partitions, .. } => {
            partitions.retain(|(key, _)| is_restored(key.topic));
            !partitions.is_empty()
        }
        MetadataRecord::BrokerConfigured { changes, .. } => {
            changes.retain(|change| overrides.iter().all(|it| it.key != change.key));
            true
        }
        _ => true,
    });
    records.push(MetadataRecord::BrokerConfigured {
        broker: None,
        changes: overrides,
    });
    let mut state = MetadataState::default();
    for record in &records {
        state.apply(record).expect("no record needs an omitted one");
    }
    state.initialize_replication_targets(|key| old.intended_replication(key));
    highwater_types::plant!("restore-keeps-one-replica" => state.initialize_replication_targets(|_| 1));
    state
}

/// The dynamic settings that replace those of the backup, on all brokers. None is a secret: a stored
/// one would override the settings file, also after the operator has replaced it there.
fn setting_overrides(
    old: &MetadataState,
    options: &RestoreOptions,
    tier_store: Option<&ObjectsConfig>,
) -> Vec<ConfigChange> {
    let (mut settings, store) = (vec![("broker.drained", None)], &options.store);
    let is_dynamic = |key: &str| {
        old.cluster_configs().contains_key(key)
            || old.broker_configs(options.node_id).contains_key(key)
    };
    // The backup may have been moved.
    let needs_tier_store = options.tier_store.is_some()
        || old.topics().any(|it| it.is_tiered())
        || is_dynamic(TIER_STORE_KEYS.url());
    match tier_store {
        Some(tiers) if needs_tier_store => settings.extend(TIER_STORE_KEYS.location(tiers)),
        None if options.is_drill => settings.push((TIER_STORE_KEYS.url(), None)),
        None if old
            .cluster_configs()
            .get(TIER_STORE_KEYS.url())
            .is_some_and(|it| it.shown() == store.url)
            && !is_dynamic(BACKUP_STORE_KEYS.url()) =>
        {
            settings.extend(TIER_STORE_KEYS.location(store));
        }
        _ => {}
    }
    if options.is_drill && is_dynamic(BACKUP_STORE_KEYS.url()) {
        settings.push((BACKUP_STORE_KEYS.url(), None));
    } else if is_dynamic(BACKUP_STORE_KEYS.url()) {
        settings.extend(BACKUP_STORE_KEYS.location(store));
    }
    // The default client id of a bridge has the cluster id, and its remote session has that client id.
    let bridges = old.cluster_configs().get("mqtt.bridges");
    let bridges = bridges.map(|text| bridges::with_client_ids(text.shown(), old.cluster_id()));
    if let Some(text) = bridges
        .as_deref()
        .filter(|text| bridges::parse(text).is_ok() && !options.is_drill)
    {
        settings.push(("mqtt.bridges", Some(text)));
    }
    // Otherwise the schedule would continue without encryption.
    if store.encryption_key.is_some() {
        settings.push((ENCRYPTION_REQUIRED, Some("true")));
    }
    if options.is_drill {
        settings.extend([
            ("mqtt.bridges", Some("")),
            ("backup.interval.ms", Some("0")),
        ]);
    }
    settings
        .into_iter()
        .map(|(key, value)| ConfigChange::new(key, value.map(str::to_owned)))
        .collect()
}
