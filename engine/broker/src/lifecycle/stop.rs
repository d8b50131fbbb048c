//! Clean shutdown: makes all data durable, checkpoints every log, and writes the clean marker last.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_log::LogCheckpoint;
use highwater_partition::Partition;
use highwater_runtime::{DiskError, warn};
use highwater_types::TopicId;

use crate::Broker;
use crate::catalog::Catalog;

impl Broker {
    /// Stops serving, makes all data durable and marks the data directory clean, so that the next
    /// startup scans nothing. Connections that are still open get no more responses.
    ///
    /// # Errors
    /// The marker was not written. No acknowledged data is lost, but the next startup runs
    /// recovery.
    pub async fn stop(self: &Arc<Self>) -> Result<(), DiskError> {
        self.controlled_shutdown().await;
        self.stopping.store(true, Ordering::SeqCst);
        self.await_scheduler_idle().await;
        self.frontends.notify(|frontend| frontend.close());
        let _turn = self.metadata.changes().await;
        let catalog = self.catalog();
        catalog.partitions().for_each(Partition::flush);
        let mut checkpoints = self.offline_checkpoints(&catalog);
        for partition in catalog.partitions() {
            let checkpoint = partition.close().await;
            checkpoints.push((partition.topic_id(), partition.name().partition, checkpoint));
        }
        if let Some(kv) = &self.kv {
            // If the sync fails, the index store is rebuilt from the log.
            let _ = kv.sync().await;
        }
        self.metadata.quorum().stop().await;
        self.data_dir.close(checkpoints).await
    }

    /// Checkpoints the durable end of every log, so that recovery scans only later data.
    pub(crate) async fn write_checkpoint(&self) {
        if self.runtime.buggify("checkpoint.skipped") {
            // Simulates a stale checkpoint at the next startup.
            return;
        }
        let catalog = self.catalog();
        let mut checkpoints = self.offline_checkpoints(&catalog);
        checkpoints.extend(catalog.partitions().map(|partition| {
            let checkpoint = partition.with_log(|log| log.checkpoint());
            (partition.topic_id(), partition.name().partition, checkpoint)
        }));
        if let Err(error) = self.data_dir.publish_checkpoint(checkpoints).await {
            warn!(
                self.runtime,
                "cannot write the checkpoint, so recovery will take longer: {error}"
            );
        }
    }

    /// The previous run's checkpoints for the logs that this run could not open.
    fn offline_checkpoints(&self, catalog: &Catalog) -> Vec<(TopicId, u32, LogCheckpoint)> {
        let missing = catalog.topics().flat_map(|topic| {
            let numbers = (0..).zip(&topic.partitions);
            numbers
                .filter(|(_, place)| place.is_offline())
                .map(|(number, _)| (topic.id, number))
        });
        missing
            .filter_map(|(id, number)| Some((id, number, self.data_dir.checkpoint_of(id, number)?)))
            .collect()
    }
}
