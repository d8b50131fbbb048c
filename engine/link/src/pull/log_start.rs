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

/// Delays the deletions of a source, so that an operator can notice a mistake. A new leader waits again.
#[derive(Debug, Default)]
pub(super) struct DelayedDeletions {
    due: Offset,
    /// The next log start offset, and the monotonic time at which it was seen.
    waiting: Option<(Offset, Duration)>,
}

impl DelayedDeletions {
    /// The offset below which the source, whose log starts at `start`, has had nothing for `delay`.
    fn due(&mut self, start: Offset, now: Duration, delay: Duration) -> Offset {
        // A source that has lost a deletion gets the whole delay for the next one.
        self.due = self.due.min(start);
        self.waiting.take_if(|(offset, _)| *offset > start);
        if start > self.due {
            let (offset, since) = *self.waiting.get_or_insert((start, now));
            if now - since >= delay {
                (self.due, self.waiting) = (offset, None);
            }
        }
        let next = self.waiting.map(|(offset, _)| offset);
        debug_assert!(next.is_none_or(|next| self.due < next && next <= start));
        self.due
    }
}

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
        &mut *partition.state.borrow_mut(),
    );
    let delay = if broker.disk_space().is_short() {
        Duration::ZERO
    } else {
        Duration::from_millis(broker.settings().link_deletion_delay_ms)
    };
    let source_start = state.cursor.wanted_start(follows_deletions);
    let due = (state.deletions).due(source_start, pull.runtime().mono(), delay);
    let wanted = due.max(state.cursor.wanted_start(false));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_due_after_the_delay_and_within_twice_that() {
        let mut deletions = DelayedDeletions::default();
        let steps = [
            (0, 0),
            (5, 100),
            (7, 109),
            (7, 110),
            (7, 111),
            (9, 121),
            (3, 122),
            (9, 123),
        ];
        let due = steps.map(|(start, at)| {
            let (now, delay) = (Duration::from_secs(at), Duration::from_secs(10));
            deletions.due(Offset(start), now, delay).0
        });
        assert_eq!(due, [0, 0, 0, 5, 5, 7, 3, 3]);
    }
}
