//! Deletes the records that the source has deleted, and the gap before its log start offset.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_broker::access;
use highwater_runtime::interval;
use highwater_types::{LinkDirection, Offset};

use super::Pull;
use super::partition::PulledPartition;
use crate::context::COMMIT_TIMEOUT;

/// How many partitions wait for their disk or the controller at once.
const CONCURRENT_MAX: usize = 16;

/// Advances the log start offsets once a second, which bounds the fsyncs for that. It also estimates the
/// lag of new leaders, the other work of a pull link that may wait for the disk.
pub(super) async fn run(pull: &Pull) {
    let runtime = pull.runtime();
    loop {
        runtime.sleep(interval::SLOW_TICK).await;
        let follows_deletions = pull.context.link().is_some_and(|link| {
            matches!(
                link.definition.direction,
                LinkDirection::Pull {
                    follows_deletions: true,
                    ..
                }
            )
        });
        let visit = |partition: Rc<PulledPartition>| async move {
            if let Some(start) = next_start(pull, &partition, follows_deletions) {
                delete_before(pull, &partition, start).await;
            }
            if partition.needs_lag_estimate(runtime.mono()) {
                partition.estimate_lag(runtime).await;
            }
        };
        stream::iter(pull.all_partitions())
            .for_each_concurrent(CONCURRENT_MAX, visit)
            .await;
    }
}

/// The offset to which the log start of `partition` can advance now, if any.
fn next_start(pull: &Pull, partition: &PulledPartition, follows_deletions: bool) -> Option<Offset> {
    let (broker, replica, state) = (
        &pull.context.broker,
        &partition.replica,
        partition.state.borrow(),
    );
    let wanted = state.cursor.wanted_start(follows_deletions);
    if wanted == Offset::ZERO || state.is_retired {
        return None;
    }
    let offsets = replica.offsets();
    let start = broker.tiers().log_start(replica.key(), offsets.start);
    let wanted = Some(wanted.min(offsets.high_watermark)).filter(|wanted| *wanted > start)?;
    let limit = access::retention_limit(broker, replica);
    if limit < wanted {
        pull.runtime().mark("link.pull-deletion-delayed");
        broker
            .retention_budget()
            .limit_awaited
            .notify(replica.key());
    }
    Some(wanted.min(limit)).filter(|next| *next > start)
}

/// Does what DeleteRecords does, without waiting for the followers. After a failure, or on the next
/// leader, the log start offset is still too low, so the deletion is repeated.
async fn delete_before(pull: &Pull, partition: &PulledPartition, start: Offset) {
    let (replica, deadline) = (&partition.replica, pull.runtime().mono() + COMMIT_TIMEOUT);
    pull.runtime().mark("link.pull-deleted");
    if let Ok(to) = pull
        .context
        .broker
        .tiers()
        .delete_records(replica, Some(start), deadline)
        .await
    {
        let _ = replica.delete_records(to, Duration::ZERO).await;
    }
}
