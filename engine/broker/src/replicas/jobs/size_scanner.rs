//! Measures the segments whose size `retention.bytes` needs, mostly after a restart (ADR 48).

use std::sync::Arc;

use highwater_partition::Partition;

use super::{Attempt, Outcome, PartitionJob};
use crate::base::catalog::TopicEntry;

/// Followers measure too, so that retention continues at once after a failover.
pub(crate) struct SizeScanner;

impl PartitionJob for SizeScanner {
    const TASK_NAME: &str = "measure";

    fn tasks_max(&self) -> usize {
        4
    }

    fn priority(&self, _: &TopicEntry, partition: &Partition) -> Option<u32> {
        partition
            .has_segment_to_measure()
            .then(|| partition.is_leader().into())
    }

    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        while partition.measure_segment().await {}
        Outcome::Skipped
    }
}
