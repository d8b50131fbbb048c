//! Measures the records that wait for push links and bridges, and holds their writers back before the volume is full.

use std::time::Duration;

use highwater_partition::Partition;
use highwater_runtime::{LogLimiter, WriteClass, warn};
use highwater_types::Offset;

use super::budget::round_interval;
use super::plan::backlog::{BacklogPlanner, LinkedReplica, Space};
use crate::base::context::BrokerContext;
use crate::base::known_readers::unlimited_from;
use crate::base::limits::link_backlog::LinkBacklog;

/// Carries out the [`BacklogPlanner`]'s plan.
#[derive(Default)]
pub(super) struct BacklogEnforcer {
    planner: BacklogPlanner,
    log: LogLimiter,
    /// A round visits every replica, so it runs only as often as the volume could fill.
    due_at: Duration,
}

impl BacklogEnforcer {
    pub(super) fn round(&mut self, ctx: &BrokerContext) {
        let state = ctx.metadata.state();
        let for_bridges = ctx.pending_deletions.kept_for_bridges();
        if for_bridges.is_empty() && !state.links().iter().any(|link| link.definition.is_push()) {
            self.planner = BacklogPlanner::default();
            ctx.link_backlog.set(LinkBacklog::default());
            return;
        }
        if ctx.runtime.mono() < self.due_at {
            return;
        }
        let mut replicas = Vec::new();
        for topic in ctx.catalog().topics() {
            for partition in topic.online_partitions() {
                let key = partition.key();
                let position =
                    unlimited_from(ctx, key, &topic.settings, for_bridges.get(&key).copied());
                if position < Offset::MAX {
                    // A writer can fill a small volume between two ticks.
                    partition.subscribe(&ctx.budget.changed);
                    replicas.push(measure(partition, position, for_bridges.contains_key(&key)));
                }
            }
        }
        let (now, volume) = (ctx.runtime.mono(), ctx.disk_space.volume());
        let space = Space {
            room_bytes: volume.room(WriteClass::Records),
            total_bytes: volume.total_bytes.unwrap_or(u64::MAX),
        };
        self.due_at = now + round_interval(space.room_bytes);
        let backlog = self.planner.plan(now, space, &replicas);
        let (holds_back, mib) = (!backlog.held_back.is_empty(), backlog.bytes >> 20);
        if !ctx.link_backlog.set(backlog) && holds_back && self.log.allows(now) {
            ctx.runtime.mark("link.writers-held-back");
            warn!(
                ctx.runtime,
                "{mib} MiB of records wait for push links or bridges, and the volume is nearly full. \
                 Writers to their topics wait until more is sent: see `highwater cluster status`"
            );
        }
    }
}

fn measure(partition: &Partition, position: Offset, is_late: bool) -> LinkedReplica {
    let offsets = partition.offsets();
    let position = position.max(offsets.start);
    let bytes = partition.with_log(|log| {
        let unsent = log.segments().filter(|segment| segment.end > position);
        let sizes = unsent.map(|segment| {
            let bytes = u128::from(segment.packed_bytes.unwrap_or(segment.bytes));
            let unsent_count = segment.end.since(position.max(segment.start));
            bytes * u128::from(unsent_count) / u128::from(segment.end.since(segment.start).max(1))
        });
        sizes.sum::<u128>() as u64
    });
    LinkedReplica {
        is_late,
        key: partition.key(),
        position,
        end: offsets.high_watermark,
        bytes,
    }
}
