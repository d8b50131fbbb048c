//! The log cleaner: compacts one partition at a time, the dirtiest first (ADR 23). Kafka:
//! `LogCleaner` and `LogCleanerManager`.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::CleanError;
use highwater_partition::{CleaningHold, Partition, PassReport, ReadySet};
use highwater_runtime::{Backoff, info, warn};

use super::{Attempt, Outcome, PartitionJob};
use crate::base::catalog::TopicEntry;
use crate::base::context::BrokerContext;
use crate::base::known_readers::tombstones_kept_from;

/// The log cleaner of one broker.
pub(crate) struct LogCleaner {
    ctx: Arc<BrokerContext>,
}

impl LogCleaner {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
        }
    }
}

impl PartitionJob for LogCleaner {
    const TASK_NAME: &str = "clean";
    const BACKOFF: Backoff = Backoff::BACKGROUND;

    fn interval(&self) -> Duration {
        Duration::from_millis(self.ctx.settings().cleaner.backoff_ms)
    }

    fn wakeup(&self) -> Arc<ReadySet> {
        Arc::clone(&self.ctx.budget.cleaning_due)
    }

    fn priority(&self, topic: &TopicEntry, partition: &Partition) -> Option<u32> {
        if !topic.settings.cleanup_policy.compact || !self.ctx.settings().cleaner.is_enabled {
            return None;
        }
        partition.cleaning_priority(cleaning_hold(&self.ctx, partition))
    }

    /// Runs one pass.
    async fn run(&self, partition: &Arc<Partition>, attempt: Attempt) -> Outcome {
        let (ctx, name) = (&self.ctx, partition.name());
        let (runtime, began) = (&ctx.runtime, ctx.runtime.mono());
        let hold = cleaning_hold(ctx, partition);
        let map_bytes_max = ctx.settings().cleaner.map_bytes_max;
        match partition.clean(hold, map_bytes_max).await {
            Ok(None) => Outcome::Skipped,
            Ok(Some(report)) => {
                let (counters, duration) = (&ctx.counters.cleaner, runtime.mono() - began);
                counters.passes.add(1);
                counters.read_bytes.add(report.before.len);
                counters.written_bytes.add(report.after.len);
                counters.busy_us.add(duration.as_micros() as u64);
                let summary = describe(&report, duration);
                info!(runtime, topic = %name.topic, partition = name.partition, "compacted {name} {summary}");
                Outcome::Progress
            }
            Err(CleanError::Changed) => {
                runtime.mark("cleaner.pass-abandoned");
                Outcome::Skipped
            }
            Err(error) => {
                runtime.mark("cleaner.pass-failed");
                ctx.counters.cleaner.failures.add(1);
                if attempt == Attempt::First {
                    warn!(
                        runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "cannot compact {name}, and will retry: {error}"
                    );
                }
                Outcome::Failed
            }
        }
    }
}

/// What the readers of `partition` keep from its compaction.
pub(crate) fn cleaning_hold(ctx: &BrokerContext, partition: &Partition) -> CleaningHold {
    let compaction = partition.with_log(|log| log.config().compaction);
    let retention_ms = compaction.map_or(0, |config| config.delete_retention_ms);
    CleaningHold {
        first_uncleanable: ctx.frontends.retention_limit(partition.key()),
        first_uncopied: tombstones_kept_from(ctx, partition.key()),
        downtime_ms: ctx.peer_clocks.downtime_ms(retention_ms),
    }
}

/// The part of the log line after the partition's name.
fn describe(report: &PassReport, duration: Duration) -> String {
    let PassReport {
        dirty,
        before,
        after,
        stats,
    } = report;
    format!(
        "up to offset {} in {} ms: {} to {} bytes, {} to {} records, {} to {} segments",
        dirty.end,
        duration.as_millis(),
        before.len,
        after.len,
        stats.records_before,
        stats.records_after,
        before.count,
        after.count
    )
}
