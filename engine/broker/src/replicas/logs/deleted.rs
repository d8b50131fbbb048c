//! Removes the directories of deleted replicas, and retries the removals that fail.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_runtime::task::yield_now;
use highwater_runtime::{DiskError, LogLimiter, warn};
use highwater_types::{TopicId, TopicPartition};

use super::LogManager;
use crate::base::catalog::HostedPartition;

/// The files of deleted replicas that could not be removed. They only take space: no partition of
/// this broker uses them.
#[derive(Default)]
pub(super) struct FailedRemovals {
    /// The directories that still have the name of their partition.
    named: BTreeMap<TopicPartition, TopicId>,
    /// Whether renamed directories remain.
    has_renamed: bool,
    /// Whether the disk could not free files that it had accepted for removal.
    has_unfreed: bool,
    log: LogLimiter,
}

impl LogManager {
    /// Removes the files and index entries of replicas that are closed.
    pub(crate) async fn delete_partition_dirs(
        self: &Arc<Self>,
        dirs: &[(TopicPartition, TopicId)],
    ) {
        let ctx = &self.ctx;
        if dirs.is_empty() {
            return;
        }
        if let Some(kv) = &ctx.kv {
            // Leftover entries take space but are never used.
            let partitions = dirs.iter().map(|(name, topic)| (*topic, name.partition));
            let _ = highwater_log::delete_partition_indexes(kv, partitions);
        }
        let failed = BTreeMap::from_iter(ctx.data_dir.delete_partitions(dirs).await);
        let named = dirs.iter().filter(|(name, _)| failed.contains_key(name));
        self.failed_removals.lock().named.extend(named.cloned());
        failed
            .values()
            .for_each(|error| self.log_failed_removal(error));
        self.remove_in_background(dirs.to_vec());
        // These replicas must be removed from the checkpoint. If one is reassigned back and this
        // broker crashes, its new log would otherwise appear to have lost the old one's records.
        // The id of a deleted topic never returns.
        let may_return =
            |(_, topic): &(_, TopicId)| ctx.metadata.state().topic_by_id(*topic).is_some();
        if dirs.iter().any(may_return) {
            self.write_checkpoint().await;
        }
    }

    /// The names of `dirs` are free again, so no request waits for this. After a stop, the next start
    /// removes the rest.
    fn remove_in_background(self: &Arc<Self>, dirs: Vec<(TopicPartition, TopicId)>) {
        let this = Arc::clone(self);
        self.ctx.runtime.spawn("remove-partitions", async move {
            for (name, topic) in dirs {
                yield_now().await;
                if this.ctx.is_stopping() {
                    return;
                }
                if let Err(error) = this.ctx.data_dir.remove_deleted_partition(&name, topic) {
                    this.failed_removals.lock().has_renamed = true;
                    this.log_failed_removal(&error);
                }
            }
        });
    }

    /// Removes the directories that were renamed for their removal, also by an earlier run.
    pub(crate) fn remove_renamed_dirs(&self) {
        let removed = self.ctx.data_dir.remove_deleted();
        self.failed_removals.lock().has_renamed = removed.is_err();
        if let Err(error) = removed {
            self.log_failed_removal(&error);
        }
    }

    /// Whether files of deleted replicas could not be removed.
    pub(crate) fn has_failed_removals(&self) -> bool {
        let failed = self.failed_removals.lock();
        failed.has_renamed || failed.has_unfreed || !failed.named.is_empty()
    }

    /// Repeats the removals that have failed.
    pub(crate) async fn retry_removals(self: &Arc<Self>) {
        self.failed_removals.lock().has_unfreed = self.ctx.runtime.disk().retry_removals();
        if !self.has_failed_removals() {
            return;
        }
        // The guard blocks the creation of replicas. A replica that was created since the failure
        // has taken over the directory, which must then be kept.
        let _guard = self.ctx.metadata.changes().await;
        let catalog = self.ctx.catalog();
        let is_unused = |name: &TopicPartition| {
            let hosted = catalog
                .named(&name.topic)
                .and_then(|entry| entry.partitions.get(name.partition as usize));
            hosted.is_none_or(|hosted| matches!(hosted, HostedPartition::None))
        };
        let mut dirs = Vec::from_iter(std::mem::take(&mut self.failed_removals.lock().named));
        dirs.retain(|(name, _)| is_unused(name));
        self.delete_partition_dirs(&dirs).await;
        self.remove_renamed_dirs();
    }

    fn log_failed_removal(&self, error: &DiskError) {
        let runtime = &self.ctx.runtime;
        runtime.mark("partition.removal-failed");
        if self.failed_removals.lock().log.allows(runtime.mono()) {
            warn!(
                runtime,
                "cannot remove the files of a deleted partition, and will retry: {error}"
            );
        }
    }
}
