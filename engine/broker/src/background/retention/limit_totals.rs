//! Sums up the limits in bytes of the local replicas, for health and for early rolls (ADR 53).

use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_metadata::TopicSettings;
use highwater_runtime::{LogLimiter, WriteClass, warn};

use super::budget;
use super::plan::fit;
use crate::base::catalog::Catalog;
use crate::base::context::BrokerContext;
use crate::base::limits::disk_space::RetentionUsage;
use crate::base::limits::retention_budget::RetentionBudget;

/// How often the replicas are measured while no topic changes.
const INTERVAL: Duration = Duration::from_secs(2);

/// The last measurement of the replicas that have a limit outside the retention budget.
#[derive(Default)]
pub(super) struct LimitTotals {
    due_at: Duration,
    catalog: Weak<Catalog>,
    log_count: u64,
    /// What their limits leave of the disk.
    spare_bytes: u64,
    removal_log: LogLimiter,
}

/// The limit on the local bytes of a replica, unless a budget applies to it.
pub(super) fn local_bytes_max(settings: &TopicSettings) -> Option<u64> {
    let limit = settings
        .tiering
        .and_then(|tiering| tiering.local_retention_bytes)
        .or(settings.retention_bytes);
    limit.filter(|_| !budget::applies_to(settings))
}

impl LimitTotals {
    /// Measures the replicas if that is due, and rolls the segments that have outgrown their share.
    pub(super) fn round(&mut self, ctx: &BrokerContext) {
        let (catalog, now) = (ctx.catalog(), ctx.runtime.mono());
        if now >= self.due_at || !self.catalog.ptr_eq(&Arc::downgrade(&catalog)) {
            (self.due_at, self.catalog) = (now + INTERVAL, Arc::downgrade(&catalog));
            self.measure(ctx, &catalog);
        }
        for topic in catalog
            .topics()
            .filter(|_| ctx.disk_space.allows_idle_rolls())
        {
            let Some(limit) = local_bytes_max(&topic.settings) else {
                continue;
            };
            let segment_bytes = fit::segment_bytes_max(limit, self.spare_bytes, self.log_count);
            if segment_bytes < topic.settings.segment_bytes {
                topic
                    .online_partitions()
                    .for_each(|partition| partition.roll_at_size(segment_bytes));
            }
        }
    }

    fn measure(&mut self, ctx: &BrokerContext, catalog: &Catalog) {
        let (mut usage, mut limits, mut log_count) = (RetentionUsage::default(), 0_u64, 0);
        let mut uses_budget = false;
        for topic in catalog.topics() {
            let limit = local_bytes_max(&topic.settings);
            for partition in topic.online_partitions() {
                let (has_failed_removal, has_records, segments) = partition.with_log(|log| {
                    let segments = limit.map(|_| Vec::from_iter(log.segments()));
                    (log.has_failed_removal(), log.start() < log.end(), segments)
                });
                usage.has_failed_removals |= has_failed_removal;
                if has_failed_removal && self.removal_log.allows(ctx.runtime.mono()) {
                    warn!(
                        ctx.runtime,
                        "cannot remove a deleted segment in {}, and will retry",
                        partition.name()
                    );
                }
                uses_budget |= has_records && topic.settings.is_in_budget;
                let Some((limit, segments)) = limit.zip(segments) else {
                    continue;
                };
                let needed = fit::disk_bytes_at_limit(&segments, limit);
                (limits, log_count) = (limits.saturating_add(needed), log_count + 1);
                usage.used_bytes += segments
                    .iter()
                    .map(|segment| segment.packed_bytes.unwrap_or(segment.bytes))
                    .sum::<u64>();
                // An unused topic is no reason for a warning.
                if has_records {
                    let needed = needed.saturating_add(fit::excess_bytes(&segments));
                    usage.limit_bytes = usage.limit_bytes.saturating_add(needed);
                }
            }
        }
        if uses_budget {
            usage.budget_bytes = RetentionBudget::bytes(&ctx.runtime, &ctx.settings()).unwrap_or(0);
        }
        let room = ctx.runtime.disk().volume().room(WriteClass::Records);
        self.spare_bytes = room.saturating_add(usage.used_bytes).saturating_sub(limits);
        self.log_count = log_count;
        ctx.disk_space.set_retention(usage);
    }
}
