//! The packer: replaces sealed segments with packed files when they are due (ADR 29).

use std::sync::Arc;
use std::time::Duration;

use highwater_log::CleanError;
use highwater_partition::Partition;
use highwater_runtime::{LogLimiter, debug, warn};

use super::{Outcome, PartitionJob};
use crate::catalog::TopicEntry;
use crate::context::BrokerContext;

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
    const TASKS_MAX: usize = 4;
    const RETRY_BACKOFF: Duration = Duration::from_secs(10);
    const RETRY_BACKOFF_MAX: Duration = Self::RETRY_BACKOFF;

    fn interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn priority(&self, _: &TopicEntry, partition: &Partition) -> Option<u32> {
        partition.has_segment_to_pack().then_some(0)
    }

    /// Packs one segment.
    async fn run(&self, partition: &Arc<Partition>, _: bool) -> Outcome {
        let (runtime, name) = (&self.ctx.runtime, partition.name());
        let counters = &self.ctx.counters.packer;
        match partition.pack_segment().await {
            Ok(None) if partition.has_segment_to_pack() => Outcome::Progress,
            Ok(None) | Err(CleanError::Changed) => Outcome::Skipped,
            Ok(Some((plain, packed))) => {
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
