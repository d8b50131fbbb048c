//! The backups of a cluster in several stores or directories, whose ids form one sequence.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use highwater_runtime::{ObjectError, ObjectErrorKind};

use crate::backup::order_of;
use crate::{ClusterStore, ListedBackup};

const CONCURRENT_READS: usize = 32;

/// Says where each backup is.
///
/// # Errors
/// All requests fail with [`ObjectError`], whose kind says who acts next.
#[derive(Clone, Debug, Default)]
pub struct BackupCatalog(BTreeMap<(bool, u64), ClusterStore>);

impl BackupCatalog {
    /// Lists all backups of the cluster at the URL of `store`, including those that need another key.
    pub async fn find(store: &ClusterStore) -> Result<Self, ObjectError> {
        let mut stores = store.directories().await?;
        stores.sort_by_key(|it| it.check_key("").is_err());
        let mut catalog = Self::default();
        for store in &stores {
            catalog.add(store).await?;
        }
        Ok(catalog)
    }

    /// Adds the backups of `store`, except for the ids that are already listed.
    pub async fn add(&mut self, store: &ClusterStore) -> Result<(), ObjectError> {
        for id in store.backup_ids().await? {
            self.0.entry(order_of(id)).or_insert_with(|| store.clone());
        }
        Ok(())
    }

    /// Adds those backups of `store` that precede all listed ones. Whoever can write to that store
    /// then cannot make a listed backup look outdated.
    pub async fn add_older(&mut self, store: &ClusterStore) -> Result<(), ObjectError> {
        let oldest = self.0.keys().next().copied();
        let all = store.backup_ids().await?.into_iter().map(order_of);
        let older = all.filter(|it| oldest.is_none_or(|oldest| *it < oldest));
        self.0.extend(older.map(|it| (it, store.clone())));
        Ok(())
    }

    /// The store that has the backup `id`.
    #[must_use]
    pub fn store_of(&self, id: u64) -> Option<&ClusterStore> {
        self.0.get(&order_of(id))
    }

    /// The newest backup. It is a salvage backup only if there is no other.
    #[must_use]
    pub fn newest(&self) -> Option<(u64, &ClusterStore)> {
        self.0.last_key_value().map(|((_, id), store)| (*id, store))
    }

    /// Reads the summaries, in the order of [`ClusterStore::backup_ids`].
    pub async fn summaries(&self) -> Result<Vec<ListedBackup>, ObjectError> {
        let mut reads = stream::iter(&self.0)
            .map(async |((_, id), store)| (*id, store.backup_summary(*id).await))
            .buffered(CONCURRENT_READS);
        let mut all = Vec::new();
        while let Some((id, summary)) = reads.next().await {
            match summary {
                Err(error) if error.kind == ObjectErrorKind::NotFound => {}
                Err(error) if matches!(error.kind, ObjectErrorKind::Unavailable(_)) => {
                    return Err(error);
                }
                summary => all.push((id, summary.map_err(|it| it.to_string()))),
            }
        }
        Ok(all)
    }

    /// Fails if there are backups, and the encryption key, or its absence, fits none of them.
    pub fn check_key(&self) -> Result<(), ObjectError> {
        let checks = self.0.values().rev().map(|it| it.check_key("backups"));
        checks.min_by_key(Result::is_err).unwrap_or(Ok(()))
    }
}
