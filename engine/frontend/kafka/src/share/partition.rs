//! Decides which records of one partition the members of a share group get. Pure.

mod archiving;
mod backoff;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use highwater_metadata::settings::ShareGroupConfig;
use highwater_types::{
    DeliveryFailure, DeliveryState, LeaderEpoch, Offset, ShareRange, ShareState, plant,
};

use super::ShareTotals;
use super::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use super::spans::RecordState::{self, Archiving, Available, Complete, Releasing, Waiting};
use super::spans::{NEW, Owner, Span, Spans, count_of};

/// By how many records `share.partition.max.record.locks` may be exceeded to complete a batch.
const OVERSHOOT_MAX: u64 = 4_096;

/// Kafka's upper bound for that setting. The stored state has up to one range for each lock.
const LOCKS_MAX: u32 = 10_000;

/// What a read has found in the log.
#[derive(Debug)]
pub(crate) struct LogRead {
    /// The offsets that were read. Those in no run have nothing to deliver, and are archived.
    pub(crate) offsets: Range<Offset>,
    /// Ascending, disjoint, and within `offsets`.
    pub(crate) runs: Vec<RecordRun>,
}

/// Consecutive offsets of one batch, each with a record to deliver.
#[derive(Debug)]
pub(crate) struct RecordRun {
    pub(crate) offsets: Range<Offset>,
    /// Equal for the runs of one batch.
    pub(crate) batch: usize,
}

/// How many records a request wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcquireLimits {
    pub(crate) records_max: u64,
    /// An acquired range of this many records ends at the next batch boundary.
    pub(crate) batch_size: u64,
    /// Whether `records_max` also applies inside a batch (`record_limit`, KIP-1206).
    pub(crate) is_strict: bool,
}

/// Records that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acquired {
    pub(crate) offsets: Range<Offset>,
    pub(crate) delivery_count: u16,
}

/// ```text
///  Available --acquire--> Acquired --accept, reject--> Complete
///      ^                     | release, lock timeout       ^
///      +--write is durable-- Releasing   (or, at the delivery limit)
/// ```
/// A record that its member has released is `Waiting` for its backoff before it is available.
/// With a dead-letter topic, a rejection and the delivery limit lead to `Archiving` first.
/// A change is never rolled back: if its write fails, the whole value is discarded.
#[derive(Debug)]
pub(super) struct SharePartition {
    pub(super) config: ShareGroupConfig,
    /// What has happened since the caller last took these.
    pub(super) totals: ShareTotals,
    /// How many records have reached the delivery limit since the caller last took this, and a
    /// range that contains them.
    pub(super) at_delivery_limit: Option<(u64, Range<Offset>)>,
    epoch: LeaderEpoch,
    spans: Spans,
    /// The sequence of the last write that has begun.
    sequence: u64,
    durable_sequence: u64,
    /// Whether there is a change to store that no write includes.
    is_dirty: bool,
}

impl SharePartition {
    /// A share partition without stored state. It has a write pending.
    pub(super) fn new(config: ShareGroupConfig, epoch: LeaderEpoch, start: Offset) -> Self {
        Self {
            config,
            totals: ShareTotals::default(),
            at_delivery_limit: None,
            epoch,
            spans: Spans::new(start),
            sequence: 0,
            durable_sequence: 0,
            is_dirty: true,
        }
    }

    /// Restores the valid state `stored` below `end`. From that offset on, the log does not have the
    /// records that the state refers to.
    pub(super) fn load(
        config: ShareGroupConfig,
        epoch: LeaderEpoch,
        stored: &ShareState,
        end: Offset,
    ) -> Self {
        let mut this = Self::new(config, epoch, stored.start.min(end));
        this.is_dirty = stored.ranges.last().map_or(stored.start, |it| it.end) > end;
        this.apply(stored.ranges.iter().filter(|it| it.start < end).map(|it| {
            let state = match it.state {
                DeliveryState::Available { delivery_count } => Available {
                    count: delivery_count,
                },
                DeliveryState::Complete => Complete,
                DeliveryState::Archiving(failure) => Archiving {
                    failure,
                    sequence: None,
                },
            };
            (it.start..it.end.min(end), state)
        }));
        plant!("share-group-load-drops-dead-letters" => this.archive(&this.dead_letters(), Offset::MAX));
        plant!("share-group-skips-gaps" => this.replace_state(NEW, Complete));
        this
    }

    /// Where to read next, and how many records at most. `None` if nothing can be acquired.
    pub(super) fn next_read(&self) -> Option<(Offset, u64)> {
        let again = self.spans.iter().find_map(|(offsets, state)| match state {
            Available { count } if self.is_delivered_alone(count) => Some((offsets.start, 1)),
            Available { .. } => Some((offsets.start, self.locks_max())),
            _ => None,
        });
        again.or_else(|| {
            let window = self.window();
            let room = window
                .locks_max
                .saturating_sub(self.spans.end().since(window.start));
            (room > 0).then_some((self.spans.end(), room))
        })
    }

    /// Locks available records of `read` for `owner`, in offset order. The read must start at an
    /// offset that [`SharePartition::next_read`] has returned at some time.
    pub(super) fn acquire(
        &mut self,
        owner: Owner,
        read: &LogRead,
        limits: AcquireLimits,
        now: Duration,
    ) -> Vec<Acquired> {
        let deadline = now + self.lock_duration();
        let (mut changes, mut acquired) = (Vec::new(), Vec::<Acquired>::new());
        let window = self.window();
        let (mut start, mut taken, mut last_batch) = (window.start, 0, None);
        for (offsets, count, batch) in available(&self.spans, read) {
            if batch.is_none() {
                if offsets.start == start {
                    start = offsets.end;
                }
                changes.push((offsets, Complete));
                self.is_dirty = true;
                continue;
            }
            let is_new = offsets.start >= self.spans.end();
            let room = |excess: u64| {
                if is_new {
                    (window.locks_max + excess).saturating_sub(offsets.start.since(start))
                } else {
                    self.locks_max() + excess
                }
            };
            let mut wanted = limits.records_max.saturating_sub(taken).min(room(0));
            let is_alone = self.is_delivered_alone(count);
            if is_alone {
                wanted = wanted.min(u64::from(taken == 0));
            } else if !limits.is_strict && (wanted > 0 || batch == last_batch) {
                wanted = room(OVERSHOOT_MAX);
            }
            if wanted == 0 {
                break;
            }
            let locked = offsets.start..offsets.start.plus(wanted.min(count_of(&offsets)));
            let count = count.saturating_add(1);
            changes.push((
                locked.clone(),
                RecordState::Acquired {
                    count,
                    owner,
                    deadline,
                },
            ));
            let continues = |last: &&mut Acquired| {
                let is_full = batch != last_batch && count_of(&last.offsets) >= limits.batch_size;
                (last.offsets.end, last.delivery_count) == (locked.start, count)
                    && (limits.is_strict || !is_full)
            };
            match acquired.last_mut().filter(continues) {
                Some(last) => last.offsets.end = locked.end,
                None => acquired.push(Acquired {
                    offsets: locked.clone(),
                    delivery_count: count,
                }),
            }
            (taken, last_batch) = (taken + count_of(&locked), batch);
            if is_alone || locked != offsets {
                break;
            }
        }
        self.apply(changes);
        acquired
    }

    /// Applies all of `acks`, or none. As in Kafka, offsets below the start offset are ignored. The
    /// response must wait for [`SharePartition::pending_sequence`].
    pub(super) fn acknowledge(
        &mut self,
        member: Owner,
        acks: &Acknowledgements,
        now: Duration,
    ) -> Result<(), AcknowledgeError> {
        let mut held = Vec::with_capacity(acks.0.len());
        for (offsets, kind) in &acks.0 {
            if *kind == AcknowledgeType::Renew && !self.config.may_renew {
                return Err(AcknowledgeError::RenewDisabled);
            }
            if offsets.end > self.spans.end() && self.spans.start() < self.spans.end() {
                return Err(AcknowledgeError::NotDelivered);
            }
            for (offsets, state) in self.spans.within(offsets.clone()) {
                let RecordState::Acquired {
                    count,
                    owner,
                    deadline,
                } = state
                else {
                    return Err(AcknowledgeError::NotAcquired);
                };
                plant!("share-group-ignores-owner" => let owner = member);
                plant!("share-group-accepts-expired-lock" => let deadline = Duration::MAX);
                // Expired locks are not released while a write is in flight.
                if owner != member || deadline <= now {
                    return Err(AcknowledgeError::NotAcquired);
                }
                held.push((offsets, count, *kind));
            }
        }
        let (owner, deadline) = (member, now + self.lock_duration());
        plant!("share-group-renewal-ends-lock" => let deadline = now);
        let changes = Vec::from_iter(held.into_iter().map(|(offsets, count, kind)| {
            self.is_dirty |= kind != AcknowledgeType::Renew;
            let (state, total) = match kind {
                AcknowledgeType::Gap => return (offsets, Complete),
                AcknowledgeType::Accept => (Complete, &mut self.totals.accepted),
                AcknowledgeType::Reject => (
                    self.fail(DeliveryFailure::Rejected(count)),
                    &mut self.totals.rejected,
                ),
                AcknowledgeType::Release => {
                    let backoff_end = self.backoff_end(count, now);
                    (
                        self.release(&offsets, count, backoff_end),
                        &mut self.totals.released,
                    )
                }
                AcknowledgeType::Renew => (
                    RecordState::Acquired {
                        count,
                        owner,
                        deadline,
                    },
                    &mut self.totals.renewed,
                ),
            };
            *total += count_of(&offsets);
            (offsets, state)
        }));
        self.apply(changes);
        Ok(())
    }

    /// Releases the records that `member` has acquired.
    pub(super) fn release_all(&mut self, member: Owner) {
        self.totals.released += self.release_if(|owner, _| owner == member);
    }

    /// Releases the records whose locks have timed out. Returns whether there were any.
    pub(super) fn expire_locks(&mut self, now: Duration) -> bool {
        let count = self.release_if(|_, deadline| deadline <= now);
        self.totals.lock_timeouts += count;
        plant!("share-group-late-lock-timeout" =>
            if count > 0 { self.replace_state(Complete, Available { count: 1 }) });
        count > 0
    }

    /// When the next lock times out, or the next backoff ends.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let deadlines = self.spans.iter().filter_map(|(_, state)| match state {
            RecordState::Acquired { deadline, .. }
            | Waiting {
                until: deadline, ..
            } => Some(deadline),
            _ => None,
        });
        deadlines.min()
    }

    /// Archives the records below `log_start`.
    pub(super) fn advance_start(&mut self, log_start: Offset) {
        if log_start > self.spans.start() {
            self.is_dirty = true;
            self.apply([(self.spans.start()..log_start, Complete)]);
        }
    }

    /// The write that makes all changes so far durable; `None` if they are.
    pub(super) fn pending_sequence(&self) -> Option<u64> {
        Some(self.sequence + u64::from(self.is_dirty)).filter(|it| *it > self.durable_sequence)
    }

    /// Returns the next write and its sequence, unless nothing has changed or one is in flight.
    pub(super) fn begin_write(&mut self) -> Option<(u64, ShareState)> {
        if self.sequence > self.durable_sequence || !std::mem::take(&mut self.is_dirty) {
            return None;
        }
        self.sequence += 1;
        let mut ranges = Vec::<ShareRange>::new();
        for (Range { start, end }, state) in self.spans.iter() {
            let state = match state {
                NEW | RecordState::Acquired { count: 1, .. } => continue,
                RecordState::Acquired { count, .. } => DeliveryState::Available {
                    delivery_count: count - 1,
                },
                Available { count } | Releasing { count, .. } | Waiting { count, .. } => {
                    DeliveryState::Available {
                        delivery_count: count,
                    }
                }
                Archiving { failure, .. } => DeliveryState::Archiving(failure),
                Complete => DeliveryState::Complete,
            };
            match ranges.last_mut() {
                Some(last) if (last.end, last.state) == (start, state) => last.end = end,
                Some(_) | None => ranges.push(ShareRange { start, end, state }),
            }
        }
        let (start, leader_epoch) = (self.spans.start(), self.epoch);
        Some((
            self.sequence,
            ShareState {
                start,
                leader_epoch,
                ranges,
            },
        ))
    }

    /// Records that the write in flight, if any, is durable. Returns the last durable sequence.
    pub(super) fn complete_write(&mut self) -> u64 {
        self.durable_sequence = self.sequence;
        let durable = self
            .spans
            .iter()
            .filter_map(|(offsets, state)| match state {
                Releasing {
                    count,
                    sequence,
                    backoff_end,
                } if sequence == self.sequence => Some((
                    offsets,
                    backoff_end.map_or(Available { count }, |until| Waiting { count, until }),
                )),
                Archiving { failure, sequence } if sequence == Some(self.sequence) => {
                    let sequence = None;
                    Some((offsets, Archiving { failure, sequence }))
                }
                _ => None,
            });
        self.apply(Vec::from_iter(durable));
        self.durable_sequence
    }

    /// An estimate of the heap memory, including a write in flight.
    pub(super) fn memory_len(&self) -> usize {
        2 * self.spans.iter().len() * size_of::<Span>()
    }

    pub(super) fn lock_duration(&self) -> Duration {
        Duration::from_millis(self.config.lock_duration_ms.into())
    }

    /// As in Kafka, it limits all offsets of the window, including complete ones.
    fn locks_max(&self) -> u64 {
        self.config.record_locks_max.min(LOCKS_MAX).into()
    }

    /// As in Kafka, the last delivery of a record has no other records of the partition. A record
    /// that crashes its consumers then does not take its whole batch to the delivery limit.
    fn is_delivered_alone(&self, count: u16) -> bool {
        let limit = self.config.delivery_count_limit;
        limit > 2 && count >= limit - 1
    }

    /// Releases the acquired records whose owner and deadline match, and returns their number.
    fn release_if(&mut self, matches: impl Fn(Owner, Duration) -> bool) -> u64 {
        let held = Vec::from_iter(
            self.spans
                .iter()
                .filter_map(|(offsets, state)| match state {
                    RecordState::Acquired {
                        count,
                        owner,
                        deadline,
                    } if matches(owner, deadline) => Some((offsets, count)),
                    _ => None,
                }),
        );
        let changes = Vec::from_iter(
            held.iter()
                .map(|(offsets, count)| (offsets.clone(), self.release(offsets, *count, None))),
        );
        self.apply(changes);
        held.iter().map(|it| count_of(&it.0)).sum()
    }

    /// Returns the state of `offsets` after their delivery number `count` has failed.
    fn release(
        &mut self,
        offsets: &Range<Offset>,
        count: u16,
        backoff_end: Option<Duration>,
    ) -> RecordState {
        self.is_dirty = true;
        if count < self.config.delivery_count_limit {
            return Releasing {
                count,
                sequence: self.sequence + 1,
                backoff_end,
            };
        }
        self.totals.delivery_limit_reached += count_of(offsets);
        let (total, all) = self.at_delivery_limit.get_or_insert((0, offsets.clone()));
        *total += count_of(offsets);
        *all = all.start.min(offsets.start)..all.end.max(offsets.end);
        plant!("share-group-limit-skips-dead-letter" => return Complete);
        self.fail(DeliveryFailure::LimitReached(count))
    }

    fn apply(&mut self, changes: impl IntoIterator<Item = Span>) {
        self.spans.assign(changes);
        self.check();
    }

    /// Asserted after each change.
    #[track_caller]
    fn check(&self) {
        self.spans.check();
        let pending = self.durable_sequence + 1..=self.pending_sequence().unwrap_or(0);
        for (offsets, state) in self.spans.iter() {
            if let Releasing { sequence, .. }
            | Archiving {
                sequence: Some(sequence),
                ..
            } = state
            {
                assert!(
                    pending.contains(&sequence),
                    "{offsets:?} wait for write {sequence}, but the pending ones are {pending:?}"
                );
            }
        }
    }
}

/// The available offsets of `read`, with their delivery count and, if they have records, their batch.
fn available(
    spans: &Spans,
    read: &LogRead,
) -> impl Iterator<Item = (Range<Offset>, u16, Option<usize>)> {
    let mut end = read.offsets.start;
    let runs = read.runs.iter().flat_map(move |run| {
        let gap = std::mem::replace(&mut end, run.offsets.end)..run.offsets.start;
        [(gap, None), (run.offsets.clone(), Some(run.batch))]
    });
    let last_gap = read.runs.last().map_or(end, |it| it.offsets.end)..read.offsets.end;
    runs.chain([(last_gap, None)])
        .flat_map(move |(offsets, batch)| {
            spans
                .within(offsets)
                .filter_map(move |(offsets, state)| match state {
                    Available { count } => Some((offsets, count, batch)),
                    _ => None,
                })
        })
}

#[cfg(debug_assertions)]
impl SharePartition {
    /// Planted bugs: moves all records in the state `old` to the state `new`.
    fn replace_state(&mut self, old: RecordState, new: RecordState) {
        let spans = self.spans.iter().filter(|(_, state)| *state == old);
        self.apply(Vec::from_iter(spans.map(|(offsets, _)| (offsets, new))));
    }
}
