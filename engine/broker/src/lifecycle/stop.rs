//! A clean stop: makes everything durable, writes a checkpoint of every log, and the marker last.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_log::LogCheckpoint;
use highwater_partition::Partition;
use highwater_runtime::{DiskError, Runtime};
use highwater_types::TopicId;

use crate::Broker;
use crate::catalog::Catalog;

impl<R: Runtime> Broker<R> {
    /// Stops serving, makes everything durable and marks the folder clean, so that the next
    /// start scans nothing. Connections still open are not answered any more.
    ///
    /// # Errors
    /// The marker was not written: nothing acknowledged is lost, but the next start recovers.
    pub async fn stop(self: &Arc<Self>) -> Result<(), DiskError> {
        self.leave().await;
        self.stopping.store(true, Ordering::SeqCst);
        self.end_sweep().await;
        self.frontends.notify(|frontend| frontend.close());
        let _turn = self.metadata.changes().await;
        let catalog = self.catalog();
        catalog.partitions().for_each(Partition::flush);
        let mut checkpoints = self.checkpoints_of_missing(&catalog);
        for partition in catalog.partitions() {
            let checkpoint = partition.close().await;
            checkpoints.push((partition.topic_id(), partition.name().partition, checkpoint));
        }
        if let Some(kv) = &self.kv {
            // A key store that does not sync is rebuilt from the log.
            let _ = highwater_runtime::Kv::sync(kv).await;
        }
        self.metadata.quorum().stop().await;
        self.data_dir.close(checkpoints).await
    }

    /// Writes down up to where every log is durable, so that recovery scans only what came after.
    pub(crate) async fn write_checkpoint(&self) {
        if self.runtime.buggify("checkpoint.left-out") {
            // Simulates that the newest checkpoint is old when the broker starts again.
            return;
        }
        let catalog = self.catalog();
        let mut checkpoints = self.checkpoints_of_missing(&catalog);
        checkpoints.extend(catalog.partitions().map(|partition| {
            let checkpoint = partition.with_log(|log| log.checkpoint());
            (partition.topic_id(), partition.name().partition, checkpoint)
        }));
        if let Err(error) = self.data_dir.publish_checkpoint(checkpoints).await {
            self.runtime.log(format_args!(
                "recovery will scan more than it needs: {error}"
            ));
        }
    }

    /// The last run's checkpoints of the logs that this run could not open.
    fn checkpoints_of_missing(&self, catalog: &Catalog<R>) -> Vec<(TopicId, u32, LogCheckpoint)> {
        let missing = catalog.topics().flat_map(|topic| {
            let numbers = (0..).zip(&topic.partitions);
            numbers
                .filter(|(_, place)| place.is_missing())
                .map(|(number, _)| (topic.id, number))
        });
        missing
            .filter_map(|(id, number)| Some((id, number, self.data_dir.checkpoint_of(id, number)?)))
            .collect()
    }
}
