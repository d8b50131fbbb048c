//! The records of a share partition that wait before their next delivery. Pure.
//!
//! The end of a backoff is not stored. After a load, every record that has failed waits once more.

use std::time::Duration;

use highwater_types::{Offset, plant};

use super::{LOCKS_MAX, SharePartition};
use crate::share::spans::RecordState::{self, Acquired, Available, Complete, Releasing, Waiting};
use crate::share::spans::count_of;

/// The offsets that count against `share.partition.max.record.locks`.
pub(super) struct Window {
    pub(super) start: Offset,
    pub(super) locks_max: u64,
}

impl SharePartition {
    /// Lets the records wait that have failed before the load.
    pub(in crate::share) fn restart_backoffs(&mut self, now: Duration) {
        plant!("share-group-load-skips-backoff" => return);
        self.replace(|this, state| match state {
            Available { count: count @ 1.. } => this
                .backoff_end(count, now)
                .map(|until| Waiting { count, until }),
            _ => None,
        });
    }

    /// Makes the records available whose backoff has ended. So does turning it off.
    pub(in crate::share) fn end_backoffs(&mut self, now: Duration) {
        self.replace(|this, state| match state {
            Waiting { count, until } if until <= now || this.config.backoff(count).is_zero() => {
                Some(Available { count })
            }
            _ => None,
        });
    }

    /// When a record is available again whose delivery number `count` is released at `now`.
    pub(super) fn backoff_end(&self, count: u16, now: Duration) -> Option<Duration> {
        plant!("share-group-skips-backoff" => return None);
        Some(now + self.config.backoff(count)).filter(|end| *end > now)
    }

    /// Without a backoff it begins at the start offset, as in Kafka. With one, it begins after the records that
    /// have failed, so that they hold up no others.
    pub(super) fn window(&self) -> Window {
        let (mut start, mut failed_count) = (self.spans.start(), 0);
        let has_backoff = !self.config.backoff(1).is_zero();
        for (offsets, state) in self.spans.iter().filter(|_| has_backoff) {
            match state {
                Complete => {}
                Available { count: 1.. }
                | Acquired { count: 2.., .. }
                | Releasing { .. }
                | Waiting { .. } => {
                    failed_count += count_of(&offsets);
                }
                _ => break,
            }
            start = offsets.end;
        }
        // Each of them may add two ranges to the stored state.
        let room = u64::from(LOCKS_MAX).saturating_sub(2 * failed_count);
        Window {
            start,
            locks_max: self.locks_max().min(room),
        }
    }

    fn replace(&mut self, next: impl Fn(&Self, RecordState) -> Option<RecordState>) {
        let changes = self
            .spans
            .iter()
            .filter_map(|(offsets, state)| Some((offsets, next(self, state)?)));
        let changes = Vec::from_iter(changes);
        if !changes.is_empty() {
            self.apply(changes);
        }
    }
}
