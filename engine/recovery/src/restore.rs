//! Writes a backup into an empty data directory, as the only node of a new cluster (ADR 43).
//!
//! ```text
//!  contents --> plan --> local logs, with corrections --> copies of the tiers --> metadata
//! ```
//! The source cluster's objects are only read, so that cluster may still be running.

mod error;
mod plan;
mod transfer;

use std::time::Duration;

use highwater_metadata::{MetadataState, codec};
use highwater_remote::{
    BackupCatalog, BackupContents, CONTENTS_DIR, ClusterStore, FIRST_SALVAGE_ID, ObjectId,
};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{ObjectsConfig, Runtime};
use highwater_types::{BackupSummary, BrokerId, LevelRange, Offset, RemoteLog, TopicIdPartition};

pub use self::error::RestoreError;
use self::plan::RestorePlan;
use self::transfer::Transfer;
use crate::BulkLoader;

/// For how long a request is repeated while the store is unavailable.
const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// What to restore.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The store with the backup.
    pub store: ObjectsConfig,
    /// The store for the new cluster's tiered records. With `None`, those of a standalone backup are
    /// written to the disk, and those of another stay in its store.
    pub tier_store: Option<ObjectsConfig>,
    /// The cluster that took the backup; `None` if only one has backups in the store.
    pub cluster_id: Option<String>,
    /// The id of the backup; `None` for the newest.
    pub backup: Option<u64>,
    /// The topics to restore besides the internal ones; if empty, all.
    pub topics: Vec<String>,
    /// The id of the broker that will use the data directory.
    pub node_id: BrokerId,
    /// Whether to turn off MQTT bridges and scheduled backups.
    pub is_drill: bool,
    /// Whether a partition with damaged objects starts after the last of them.
    pub salvages: bool,
    /// Whether to check first that the logs fit on the disk.
    pub checks_space: bool,
    /// The cluster levels that the backup may have. The new cluster keeps its level, but gets at least
    /// [`highwater_types::ClusterLevel::UPTIME`].
    pub supported: LevelRange,
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The id of the new cluster.
    pub cluster_id: String,
    /// The id of the cluster that took the backup.
    pub source_cluster_id: String,
    /// The backup.
    pub backup: BackupSummary,
    /// Whether it is a standalone backup.
    pub is_standalone: bool,
    /// The metadata of the new cluster, without its id.
    pub metadata: MetadataState,
    /// For each broker of the original cluster, the startup settings that delete or protect data.
    pub source_settings: Vec<std::collections::BTreeMap<String, String>>,
    /// The size of the local logs, in bytes.
    pub local_len: u64,
    /// The topics whose oldest chunk is older than `retention.ms` by the clock, if no static setting
    /// changes that.
    pub expiring_topics: Vec<String>,
    /// The partitions that were salvaged, each with the offset before which its records are lost.
    pub salvaged: Vec<(String, Offset)>,
}

/// Lists the backups of `cluster_id`, or of the only cluster that has backups in the store.
/// Requests are repeated for `retry_limit`.
///
/// # Errors
/// [`RestoreError`], also if that cluster has no backup.
pub async fn open_backups(
    runtime: &Runtime,
    config: &ObjectsConfig,
    cluster_id: Option<&str>,
    retry_limit: Duration,
) -> Result<BackupCatalog, RestoreError> {
    let root = ClusterStore::open(runtime, config, "")?;
    let names = match cluster_id {
        Some(id) => vec![id.to_owned()],
        None => {
            let mut names = root
                .retry(retry_limit, async || root.objects().list("").await)
                .await?;
            // Other entries, such as `lost+found`, may be unreadable.
            names.retain(|it| it.len() == 22 && !it.contains('.'));
            names
        }
    };
    let mut found = Vec::new();
    for store in names.iter().map(|it| root.of_cluster(it)) {
        let catalog = store
            .retry(retry_limit, async || BackupCatalog::find(&store).await)
            .await?;
        found.extend(catalog.newest().is_some().then_some(catalog));
    }
    match &found[..] {
        [] => Err(RestoreError::NoBackups(config.url.clone())),
        [only] => Ok(only.clone()),
        several => {
            let mut clusters = Vec::new();
            for (newest, store) in several.iter().filter_map(BackupCatalog::newest) {
                clusters.push((
                    store.cluster_id().to_owned(),
                    store.backup_summary(newest).await.ok(),
                ));
            }
            Err(RestoreError::SeveralClusters(clusters))
        }
    }
}

async fn select_backup(
    runtime: &Runtime,
    options: &RestoreOptions,
) -> Result<(ClusterStore, BackupSummary), RestoreError> {
    let cluster_id = options.cluster_id.as_deref();
    let catalog = open_backups(runtime, &options.store, cluster_id, RETRY_LIMIT).await?;
    let newest = catalog
        .newest()
        .map(|it| it.0)
        .filter(|id| *id < FIRST_SALVAGE_ID);
    let id = options
        .backup
        .or(newest)
        .ok_or_else(|| RestoreError::NoBackups(options.store.url.clone()))?;
    let store = catalog
        .store_of(id)
        .ok_or(RestoreError::UnknownBackup(id))?;
    let summary = store.retry(RETRY_LIMIT, async || store.backup_summary(id).await);
    let summary = summary.await?;
    if options.backup.is_none() && !store.is_encrypted() {
        let encrypted = store.retry(RETRY_LIMIT, async || store.find_encrypted().await);
        if encrypted.await?.is_some() {
            return Err(RestoreError::PlainBesideEncrypted(id));
        }
    }
    Ok((store.clone(), summary))
}

/// With `options.salvages`, starts each damaged partition after its damage, and returns those offsets.
async fn skip_damage(
    source: &ClusterStore,
    contents: &mut BackupContents,
    options: &RestoreOptions,
) -> Result<Vec<(TopicIdPartition, Offset)>, RestoreError> {
    let mut salvaged = Vec::new();
    for (key, copy) in contents.partitions.iter_mut().filter(|_| options.salvages) {
        if let Some(start) = source.damage_end(*key, &copy.log, RETRY_LIMIT).await? {
            copy.tiered = RemoteLog::default();
            copy.log.advance_start(start);
            salvaged.push((*key, start));
        } else if let Some(start) = source.damage_end(*key, &copy.tiered, RETRY_LIMIT).await? {
            copy.tiered.advance_start(start);
            salvaged.push((*key, start));
        }
    }
    Ok(salvaged)
}

/// Restores a backup to the empty disk of `runtime`. `progress` gets the length of the chunks that
/// are done and of all chunks, and returns whether to continue.
///
/// # Errors
/// [`RestoreError`]. As after a crash, the caller must discard what was written to the disk.
pub fn restore<'a>(
    runtime: &'a Runtime,
    options: &'a RestoreOptions,
    progress: &'a dyn Fn(u64, u64) -> bool,
) -> LocalBoxFuture<'a, Result<Restored, RestoreError>> {
    Box::pin(async move {
        let (source, backup) = select_backup(runtime, options).await?;
        let mut contents = source
            .retry(RETRY_LIMIT, async || source.backup_contents(&backup).await)
            .await?;
        codec::check_level(&contents.metadata, options.supported)?;
        // The store of standalone backups must get neither unencrypted records nor a tier.
        let same_store = (!source.is_standalone()).then_some(&options.store);
        let tier_store = options.tier_store.as_ref().or(same_store);
        let tiers = match &options.tier_store {
            Some(config) => ClusterStore::open(runtime, config, source.cluster_id())?,
            None => source.for_tiers(),
        };
        // Wrong settings must not show only after the downloads.
        tiers
            .retry(RETRY_LIMIT, async || tiers.token_names().await)
            .await?;
        let salvaged = skip_damage(&source, &mut contents, options).await?;
        let plan = RestorePlan::new(contents, backup.started_ms, options, tier_store)?
            .ok_or_else(|| source.corrupt(ObjectId(CONTENTS_DIR, backup.contents)))?;

        let transfer = Transfer::new(runtime, &source, &plan, progress);
        if options.checks_space {
            transfer.check_space().await?;
        }
        let mut loader = BulkLoader::create(runtime.clone(), options.node_id).await?;
        let target = tiers.of_cluster(loader.cluster_id());
        let local_len = transfer.write_logs(&mut loader).await?;
        let finish = async {
            transfer.copy_tiers(&target).await?;
            Ok(loader.finish(plan.metadata.clone()).await?)
        };
        if let Err(error) = finish.await {
            // No cluster would ever delete the copies. The first error is the one to report.
            let _ = transfer.delete_tiers(&target).await;
            return Err(error);
        }
        Ok(Restored {
            cluster_id: target.cluster_id().to_owned(),
            source_cluster_id: source.cluster_id().to_owned(),
            backup,
            is_standalone: source.is_standalone(),
            local_len,
            expiring_topics: plan.expiring_topics(runtime.wall_ms()),
            salvaged: salvaged
                .into_iter()
                .filter(|it| plan.logs.contains_key(&it.0))
                .map(|(key, start)| (plan.metadata.partition_name(key), start))
                .collect(),
            metadata: plan.metadata,
            source_settings: plan.source_settings,
        })
    })
}
