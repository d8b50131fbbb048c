//! Tells the operator which records only downtime keeps from `retention.ms`, and for how long (ADR 52).

use std::cell::Cell;
use std::collections::BTreeSet;

use highwater_partition::Partition;
use highwater_runtime::warn;
use highwater_types::{Offset, TopicIdPartition, UPTIME_INTERVAL_MS_MAX};

use super::age_limit::AgeLimit;
use super::plan::Input;
use crate::base::context::BrokerContext;

/// The partitions that were reported, and still have such records.
#[derive(Default)]
pub(super) struct DowntimeLog(BTreeSet<TopicIdPartition>);

impl DowntimeLog {
    /// Logs once that `partition` keeps records that the clock alone would delete.
    pub(super) fn report(
        &mut self,
        ctx: &BrokerContext,
        partition: &Partition,
        limit: &AgeLimit,
        input: &Input,
    ) {
        let Some((end, remaining_ms)) = kept_records(ctx, partition, limit, input) else {
            self.0.remove(&partition.key());
            return;
        };
        if !self.0.insert(partition.key()) {
            return;
        }
        let catalog = ctx.catalog();
        self.0.retain(|key| catalog.with_id(key.topic).is_some());
        ctx.runtime.mark("retention.downtime-ignored");
        let (name, hours) = (partition.name(), remaining_ms.div_ceil(3_600_000).max(1));
        let (topic, index) = (&name.topic, name.partition);
        warn!(
            ctx.runtime, topic = %topic, partition = index,
            "{name}: the records before offset {end} are older than retention.ms only because the \
             cluster was stopped or its clock was set. They keep the age that they had, and deletion \
             begins within {hours} h. To delete them now, run `highwater topic delete-records {topic} \
             -p {index} --before {end}`"
        );
    }
}

/// The end of such records, and the ms until the first of them is deleted.
fn kept_records(
    ctx: &BrokerContext,
    partition: &Partition,
    limit: &AgeLimit,
    input: &Input,
) -> Option<(Offset, u64)> {
    if limit.uptime.downtime_ms(limit.current, limit.retention_ms) <= UPTIME_INTERVAL_MS_MAX {
        return None;
    }
    let state = ctx.metadata.state();
    let chunk = state.tier(partition.key()).and_then(|tier| tier.log.oldest);
    let tiered = chunk
        .filter(|chunk| limit.is_chunk_old(chunk.max_timestamp))
        .and_then(|chunk| Some((chunk.end, limit.remaining_ms(chunk.max_timestamp)?)));
    let (is_old, first_ms) = (limit.by_clock(&input.segments), Cell::new(None));
    let end = partition.with_log(|log| {
        log.local().end_of_expired_segments(|end, max_timestamp| {
            let is_old = is_old(end, max_timestamp);
            if is_old && first_ms.get().is_none() {
                first_ms.set(limit.remaining_ms(max_timestamp));
            }
            is_old
        })
    });
    // An empty segment has nothing to keep.
    let local = first_ms
        .get()
        .filter(|_| end > input.start.max(input.expired_end));
    match (tiered, local) {
        (Some((_, remaining_ms)), Some(_)) | (None, Some(remaining_ms)) => {
            Some((end, remaining_ms))
        }
        (tiered, None) => tiered,
    }
}
