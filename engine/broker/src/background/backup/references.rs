//! Before a backup is complete, its store must have every object that it refers to (ADR 43).
//!
//! All manifests are read, and each chunk must be listed with its length. A chunk is
//! downloaded only by a full backup, or if the last verification found damage at its offsets.
//! A standalone backup gets the tiered objects that it lacks from the store of the tiers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_remote::ObjectId;
use highwater_runtime::task::Semaphore;
use highwater_types::{
    Extent, LogCopy, ObjectKind, ObjectName, ObjectWriter, RemoteLog, TopicIdPartition,
    Verification, plant,
};

use super::attempt::{Attempt, Copies, Stop};
use crate::background::remote::{Activity, RemoteError, StoreRole};

/// Each has one small request at a time. With 50 ms per request, that checks 560 partitions a second.
const CONCURRENT_PARTITIONS: usize = 56;

pub(super) struct ReferenceCheck<'a> {
    attempt: &'a Attempt<'a>,
    verified: Arc<Verification>,
    downloads_max: usize,
    /// Bounds the chunks in memory.
    downloads: Semaphore,
}

/// The objects that the backup's store has for one partition.
struct Listing {
    key: TopicIdPartition,
    lengths: BTreeMap<ObjectName, u64>,
}

impl<'a> ReferenceCheck<'a> {
    pub(super) fn new(attempt: &'a Attempt<'a>) -> Self {
        let ctx = &attempt.backups.ctx;
        let downloads_max = ctx.settings().remote.uploads_max;
        Self {
            attempt,
            verified: ctx
                .metadata
                .state()
                .verification()
                .cloned()
                .unwrap_or_default(),
            downloads_max,
            downloads: Semaphore::new(downloads_max),
        }
    }

    /// Returns the partitions that their leaders must copy again. Fails if tiered records are lost,
    /// because backups that cannot be restored would otherwise replace those that can.
    pub(super) async fn run(&self, copies: &Copies) -> Result<BTreeSet<TopicIdPartition>, Stop> {
        plant!("backup-skips-references" => return Ok(BTreeSet::new()));
        let mut checks = stream::iter(copies)
            .map(async |(key, copy)| Ok::<_, Stop>((*key, self.is_intact(*key, copy).await?)))
            .buffer_unordered(CONCURRENT_PARTITIONS);
        let mut damaged = BTreeSet::new();
        while let Some((key, is_intact)) = checks.try_next().await? {
            damaged.extend((!is_intact).then_some(key));
        }
        Ok(damaged)
    }

    async fn is_intact(&self, key: TopicIdPartition, copy: &LogCopy) -> Result<bool, Stop> {
        if copy.tiered.root.or(copy.log.root).is_none() {
            return Ok(true);
        }
        let backups = self.attempt.backups;
        let list = async || Ok(backups.store.open_backups()?.lengths(key).await?);
        let lengths = BTreeMap::from_iter(self.attempt.retry(list).await?);
        let listing = Listing { key, lengths };
        if let Some(lost) = self.last_damaged(&listing, &copy.tiered).await? {
            return Err(Stop::Failed(format!(
                "the tiered object {} is missing or corrupt. Put back a copy, or delete the records of {} \
                 before offset {} with `highwater topic delete-records`",
                ObjectId(key, lost.object).path(),
                backups.ctx.metadata.state().partition_name(key),
                lost.end
            )));
        }
        let Some(lost) = self.last_damaged(&listing, &copy.log).await? else {
            return Ok(true);
        };
        let path = ObjectId(key, lost.object).path();
        let why = format!("{path} is missing or corrupt, so earlier backups may be damaged");
        backups.store.report_for(Activity::Backup, key, why);
        Ok(false)
    }

    /// The last object of `log` that a restore would need and cannot get.
    async fn last_damaged(
        &self,
        listing: &Listing,
        log: &RemoteLog,
    ) -> Result<Option<Extent>, Stop> {
        let mut pending = Vec::from_iter(log.root);
        let mut last: Option<Extent> = None;
        while !pending.is_empty() {
            let mut checks = stream::iter(std::mem::take(&mut pending))
                .map(async |extent| {
                    let _permit = match extent.object.kind {
                        ObjectKind::Chunk => Some(self.downloads.acquire().await),
                        ObjectKind::Manifest => None,
                    };
                    let check = async || self.check_or_copy(listing, extent).await;
                    Ok::<_, Stop>((extent, self.attempt.retry(check).await?))
                })
                .buffer_unordered(self.downloads_max);
            while let Some((extent, listed)) = checks.try_next().await? {
                if listed.is_none() && extent.end > last.map_or(log.start, |extent| extent.end) {
                    last = Some(extent);
                }
                pending.extend(
                    listed
                        .into_iter()
                        .flatten()
                        .filter(|child| self.needs_read(listing, child)),
                );
            }
        }
        Ok(last)
    }

    fn needs_read(&self, listing: &Listing, extent: &Extent) -> bool {
        let running = self.attempt.running;
        let is_suspect =
            running.is_full || self.verified.suspects(listing.key, extent.base, extent.end);
        extent.object.kind == ObjectKind::Manifest
            || listing.lengths.get(&extent.object) != Some(&extent.stored_len)
            || is_suspect && extent.object.writer != ObjectWriter::Backup(running.id)
    }

    /// Returns the objects that `extent` lists; `None` if there is no intact copy of it.
    async fn check_or_copy(
        &self,
        listing: &Listing,
        extent: Extent,
    ) -> Result<Option<Vec<Extent>>, RemoteError> {
        let backups = self.attempt.backups;
        let store = backups.store.open_backups()?;
        let has_source =
            store.is_standalone() && matches!(extent.object.writer, ObjectWriter::Tier { .. });
        // A shared directory may list a new file late, so only a read shows that an object is lost.
        if listing.lengths.contains_key(&extent.object) || !has_source {
            let check = async || store.check_object(listing.key, extent).await;
            match store.retry(Duration::ZERO, check).await {
                Err(error) if error.is_damage() => {}
                listed => return Ok(Some(listed?)),
            }
        }
        if !has_source {
            return Ok(None);
        }
        let source = backups.store.open(StoreRole::Tier)?;
        let copy = async || source.copy_object(listing.key, extent, &store).await;
        let listed = match source.retry(Duration::ZERO, copy).await {
            Err(error) if error.is_damage() => return Ok(None),
            listed => listed?,
        };
        if extent.object.kind == ObjectKind::Chunk {
            backups.progress.lock().uploaded_len += extent.stored_len;
            backups.store.counters.uploaded_bytes.add(extent.stored_len);
            backups.ctx.runtime.mark("backup.tier-copied");
        }
        Ok(Some(listed))
    }
}
