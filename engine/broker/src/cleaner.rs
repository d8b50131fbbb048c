//! The log cleaner's task: compacts one partition at a time, the dirtiest first (ADR 23). Kafka:
//! `LogCleaner` and `LogCleanerManager`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::CleanError;
use highwater_partition::{Partition, PartitionKey, PassReport};
use highwater_runtime::{info, warn};

use crate::context::BrokerContext;

/// The bounds of one sleep. The upper one lets a changed `log.cleaner.backoff.ms` take effect.
const SLEEP_MIN: Duration = Duration::from_millis(10);
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The initial and maximum time for which a partition is skipped after a failed pass.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The log cleaner of one broker.
pub(crate) struct LogCleaner {
    ctx: Arc<BrokerContext>,
    /// For each partition whose last pass failed: when to retry, and the current backoff.
    failed: BTreeMap<PartitionKey, (Duration, Duration)>,
}

impl LogCleaner {
    /// Cleans the logs until the broker stops.
    pub(crate) async fn run(ctx: Arc<BrokerContext>) {
        let runtime = ctx.runtime.clone();
        let failed = BTreeMap::new();
        let mut cleaner = Self { ctx, failed };
        let mut idle_since = runtime.mono();
        while !cleaner.ctx.is_stopping() {
            let settings = cleaner.ctx.settings().cleaner;
            let backoff = Duration::from_millis(settings.backoff_ms);
            let left = backoff.saturating_sub(runtime.mono() - idle_since);
            runtime.sleep(left.clamp(SLEEP_MIN, SLEEP_MAX)).await;
            if left <= SLEEP_MAX && !(settings.is_enabled && cleaner.clean_due().await) {
                idle_since = runtime.mono();
            }
        }
    }

    /// Runs one pass on each partition that is due. Returns whether any pass succeeded.
    async fn clean_due(&mut self) -> bool {
        let mut has_cleaned = false;
        for key in self.due_partitions() {
            let partition = self.ctx.catalog().with_key(key).cloned();
            if let Some(partition) = partition.filter(|_| !self.ctx.is_stopping()) {
                has_cleaned |= self.clean(&partition).await;
            }
        }
        has_cleaned
    }

    fn due_partitions(&mut self) -> Vec<PartitionKey> {
        let (catalog, now) = (self.ctx.catalog(), self.ctx.runtime.mono());
        self.failed
            .retain(|key, _| catalog.with_key(*key).is_some());
        let topics = catalog.topics();
        let mut due: Vec<_> = topics
            .filter(|topic| topic.settings.cleanup_policy.compact)
            .flat_map(|topic| topic.online_partitions())
            .filter(|it| self.failed.get(&it.key()).is_none_or(|(at, _)| *at <= now))
            .filter_map(|partition| {
                let keep_from = self.ctx.frontends.retention_limit(partition.key());
                Some((
                    Reverse(partition.cleaning_priority(keep_from)?),
                    partition.key(),
                ))
            })
            .collect();
        due.sort_unstable();
        due.into_iter().map(|(_, key)| key).collect()
    }

    async fn clean(&mut self, partition: &Arc<Partition>) -> bool {
        let (ctx, name) = (&self.ctx, partition.name());
        let (runtime, began) = (&ctx.runtime, ctx.runtime.mono());
        let keep_from = ctx.frontends.retention_limit(partition.key());
        let map_bytes_max = ctx.settings().cleaner.map_bytes_max;
        match partition.clean(keep_from, map_bytes_max).await {
            Ok(None) => false,
            Ok(Some(report)) => {
                self.failed.remove(&partition.key());
                let (counters, duration) = (&ctx.counters.cleaner, runtime.mono() - began);
                counters.passes.add(1);
                counters.read_bytes.add(report.bytes.0);
                counters.written_bytes.add(report.bytes.1);
                counters.busy_us.add(duration.as_micros() as u64);
                let what = describe(&report, duration);
                info!(runtime, topic = %name.topic, partition = name.partition, "compacted {name} {what}");
                true
            }
            Err(CleanError::Changed) => {
                runtime.mark("cleaner.pass-abandoned");
                false
            }
            Err(error) => {
                runtime.mark("cleaner.pass-failed");
                ctx.counters.cleaner.failures.add(1);
                let before = self.failed.get(&partition.key()).map(|(_, it)| *it);
                let backoff = before.map_or(RETRY_BACKOFF, |it| (it * 2).min(RETRY_BACKOFF_MAX));
                self.failed
                    .insert(partition.key(), (runtime.mono() + backoff, backoff));
                if before.is_none() {
                    warn!(
                        runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "cannot compact {name}, and will retry: {error}"
                    );
                }
                false
            }
        }
    }
}

/// The part of the log line after the partition's name.
fn describe(report: &PassReport, duration: Duration) -> String {
    let PassReport {
        dirty,
        segments,
        bytes,
        tally,
    } = report;
    format!(
        "up to offset {} in {} ms: {} to {} bytes, {} to {} records, {} to {} segments",
        dirty.end,
        duration.as_millis(),
        bytes.0,
        bytes.1,
        tally.records_before,
        tally.records_after,
        segments.0,
        segments.1
    )
}
