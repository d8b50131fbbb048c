//! The packer: writes packed files as records are committed, and replaces sealed segments with them when
//! they are due (ADR 29).

use std::sync::Arc;

use highwater_log::CleanError;
use highwater_partition::{Partition, ReadySet};
use highwater_runtime::{LogLimiter, debug, warn};

use super::{Attempt, Outcome, PartitionJob};
use crate::base::catalog::TopicEntry;
use crate::base::context::BrokerContext;
use crate::base::limits::disk_space::Demand;

/// The packer of one broker.
pub(crate) struct Packer {
    ctx: Arc<BrokerContext>,
    failure_log: LogLimiter,
}

impl Packer {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            failure_log: LogLimiter::default(),
        }
    }
}

impl PartitionJob for Packer {
    const TASK_NAME: &str = "pack";

    fn tasks_max(&self) -> usize {
        4
    }

    fn wakeup(&self) -> Arc<ReadySet> {
        Arc::clone(&self.ctx.disk_space.packer.wakeup)
    }

    /// Measures what the replicas need of the volume, and seals active segments whose space is needed.
    fn begin_check(&self) {
        let (catalog, space) = (self.ctx.catalog(), &self.ctx.disk_space);
        let (mut demand, mut with_backlog) = (Demand::default(), Vec::new());
        for partition in catalog.partitions() {
            partition.set_space_short(space.packs_all());
            let (backlog_bytes, pass_bytes) = partition.with_log(|log| {
                (
                    log.local().packing().backlog_bytes(),
                    log.local().packing().pass_bytes_max(),
                )
            });
            demand.replica_count += 1;
            demand.backlog_bytes += backlog_bytes;
            demand.pass_bytes = demand.pass_bytes.max(pass_bytes);
            with_backlog.extend((backlog_bytes > 0).then_some(partition));
        }
        space.set_demand(demand);
        if let Some(roll_bytes) = space.packed_roll_bytes(with_backlog.len()) {
            with_backlog
                .iter()
                .for_each(|partition| partition.roll_at_size(roll_bytes));
        }
    }

    fn priority(&self, _: &TopicEntry, partition: &Partition) -> Option<u32> {
        (partition.has_segment_to_pack() || partition.has_partial_file_to_extend()).then_some(0)
    }

    /// Packs one segment that is due, or else extends a partial file.
    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        let (runtime, name) = (&self.ctx.runtime, partition.name());
        let counters = &self.ctx.counters.packer;
        let packed = if partition.has_segment_to_pack() {
            partition.pack_segment().await
        } else {
            match partition.extend_partial_file().await {
                Ok(true) if partition.has_partial_file_to_extend() => return Outcome::Progress,
                extended => extended.map(|_| None),
            }
        };
        match packed {
            Ok(None) if partition.has_segment_to_pack() => Outcome::Progress,
            Ok(None) | Err(CleanError::Changed) => Outcome::Skipped,
            Ok(Some(sizes)) => {
                let (plain, packed) = (sizes.plain_len, sizes.packed_len);
                counters.read_bytes.add(plain);
                counters.written_bytes.add(packed);
                debug!(
                    runtime,
                    "packed a segment of {name}: {plain} to {packed} bytes"
                );
                Outcome::Progress
            }
            Err(error) => {
                runtime.mark("packed.failed");
                counters.failures.add(1);
                if self.failure_log.allows(runtime.mono()) {
                    warn!(
                        runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "cannot pack a segment of {name}, which stays uncompressed: {error}"
                    );
                }
                Outcome::Failed
            }
        }
    }
}
