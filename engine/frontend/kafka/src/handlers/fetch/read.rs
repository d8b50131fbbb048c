//! Reads the partitions of a Fetch request. The read is repeated when new records are committed,
//! and after bytes missing from the page cache have been loaded.

use std::time::Duration;

use highwater_log::ReadError;
use highwater_partition::{Lookup, OffsetError, Offsets, Partition, ReadBudget, Readable, Waiter};
use highwater_runtime::task::within;
use highwater_runtime::{DiskError, Runtime};
use highwater_types::{LeaderEpoch, Offset};

use super::{Fetch, Found, Planned};
use crate::error_code::ResponseError;
use crate::fetch_session::Asked;

/// The first Fetch version that followers also serve (KIP-392; kafka rule 60).
const ANY_REPLICA_SINCE: i16 = 11;

impl<R: Runtime> Fetch<'_, R> {
    /// Reads the partitions, waiting as a delayed fetch until `min_bytes` are available or `wait`
    /// elapses (kafka rule 62). Kafka: DelayedFetch.
    pub(super) async fn read_or_wait(&self, wait: Duration) -> Vec<Found> {
        let runtime = self.broker.runtime();
        let knows_more = || self.plan.iter().any(Planned::knows_more);
        self.broker.catch_up(knows_more).await;
        let deadline = runtime.mono() + wait;
        loop {
            let mut found = self.read().await;
            let bytes: usize = found.iter().map(|found| found.len).sum();
            let urgent = found.iter().any(|one| {
                (one.error.is_some() && one.unproven.is_none())
                    || one.diverging.is_some()
                    || one.preferred.is_some()
            });
            let left = deadline.saturating_sub(runtime.mono());
            // Simulates a response that is sent before `min_bytes` or the deadline is reached.
            let is_early = runtime.buggify("fetch.early-response");
            let is_due = bytes >= self.bytes_min || left.is_zero() || is_early;
            if is_due || urgent || found.is_empty() {
                if left.is_zero() {
                    self.send_away(&mut found);
                }
                return found;
            }
            let waiter = Waiter::new((self.bytes_min - bytes) as u64);
            let parked: Vec<_> = self
                .plan
                .iter()
                .zip(&found)
                .filter_map(|(planned, found)| {
                    let partition = planned.partition.as_ref().ok()?;
                    let seen = found.offsets.as_ref().or(found.unproven.as_ref())?;
                    let seen = self.isolation.limit(seen);
                    Some(partition.park(&waiter, self.isolation, seen))
                })
                .collect();
            drop(found);
            // After a wakeup or a timeout alike, the next iteration reads whatever is available.
            let _ = within(runtime, left, waiter.woken()).await;
            drop(parked);
        }
    }

    /// For 5 s after the lease expires, an empty long poll returns NOT_LEADER_OR_FOLLOWER if
    /// another replica can lead, so consumers refresh their metadata. Otherwise they would poll
    /// this broker forever.
    fn send_away(&self, found: &mut [Found]) {
        if !self.broker.awaits_heirs() {
            return;
        }
        for (planned, found) in self.plan.iter().zip(found) {
            let is_empty = found.error.is_none() && found.len == 0;
            let partition = planned.partition.as_ref();
            if is_empty && partition.is_ok_and(|partition| partition.has_heirs()) {
                self.broker.runtime().mark("fetch.redirected");
                *found = Found::failed(ResponseError::NotLeaderOrFollower);
            }
        }
    }

    /// Reads every partition, within the request's `max_bytes` (kafka rule 63). Bytes missing from
    /// the page cache are loaded concurrently for all partitions; then all partitions are read
    /// again.
    async fn read(&self) -> Vec<Found> {
        let mut found = self.read_once(None);
        let fetching: Vec<_> = found
            .iter_mut()
            .map(|found| found.fetching.take())
            .collect();
        if fetching.iter().all(Option::is_none) {
            return found;
        }
        drop(found);
        let mut fetched = Vec::with_capacity(fetching.len());
        for fetching in fetching {
            fetched.push(match fetching {
                Some(fetching) => fetching.await,
                None => Ok(()),
            });
        }
        self.read_once(Some(&fetched))
    }

    /// Reads every partition once. `fetched` has the result of loading each partition's bytes, if
    /// any were loaded.
    fn read_once(&self, fetched: Option<&[Result<(), DiskError>]>) -> Vec<Found> {
        let mut left = self.bytes_max.min(self.broker.response_memory().room());
        let mut none_yet = true;
        let plan = self.plan.iter().enumerate();
        plan.map(|(at, planned)| {
            let found = match fetched.map(|fetched| &fetched[at]) {
                Some(Err(error)) => {
                    self.broker.log_corrupt(&planned.place(), error);
                    planned.suspect();
                    Found::failed(ResponseError::KafkaStorageError)
                }
                waited => self.read_one(planned, left, none_yet, waited.is_some()),
            };
            left = left.saturating_sub(found.len);
            none_yet &= found.len == 0;
            found
        })
        .collect()
    }

    fn read_one(
        &self,
        planned: &Planned<R>,
        left: usize,
        at_least_one: bool,
        stall: bool,
    ) -> Found {
        let partition = match &planned.partition {
            Ok(partition) => partition,
            Err(error) => return Found::failed(*error),
        };
        if self.is_follower {
            return Found::failed(ResponseError::NotLeaderOrFollower);
        }
        let asked = &planned.asked;
        let fence = LeaderEpoch::from_wire(asked.current_epoch);
        let Some(from) = Offset::from_wire(asked.fetch_offset) else {
            return Found::failed(ResponseError::OffsetOutOfRange);
        };
        match diverging(partition, asked, from) {
            Ok(None) => {}
            Ok(Some(diverging)) => {
                let offsets = Some(partition.offsets());
                let diverging = Some(diverging);
                return Found {
                    offsets,
                    unproven: None,
                    error: None,
                    diverging,
                    preferred: None,
                    readable: None,
                    fetching: None,
                    len: 0,
                };
            }
            // This broker is a follower and may lag behind the consumer, which is indistinguishable
            // from log truncation.
            Err(OffsetError::NotLeader) if self.version >= ANY_REPLICA_SINCE => {}
            Err(error) => return self.refused(error),
        }
        if let Some(replica) = partition.replica_near(self.peer, from, &self.near, fence) {
            self.broker.runtime().mark("fetch.preferred-replica");
            return Found {
                offsets: Some(partition.offsets()),
                unproven: None,
                error: None,
                diverging: None,
                preferred: Some(replica),
                readable: None,
                fetching: None,
                len: 0,
            };
        }
        let max_bytes = usize::try_from(asked.max_bytes).unwrap_or(0).min(left);
        // Batches in the tail cache may use any codec, so they are served only to clients that
        // support all codecs.
        let tail = self.version >= 10;
        let budget = ReadBudget {
            max_bytes,
            at_least_one,
            tail,
            any_replica: self.version >= ANY_REPLICA_SINCE,
            stall,
        };
        match partition.read(from, budget, self.isolation, fence) {
            Ok(Lookup::Cold { fetching, offsets }) => Found {
                offsets: Some(offsets),
                unproven: None,
                error: None,
                diverging: None,
                preferred: None,
                readable: None,
                fetching: Some(fetching),
                // An estimate of the bytes this partition will return. The other partitions share
                // the rest of the budget.
                len: max_bytes.max(1),
            },
            Ok(Lookup::Done(readable)) => {
                let (offsets, len) = match &readable {
                    Readable::Stored { bytes, offsets } => (*offsets, bytes.len()),
                    Readable::Tail { batches, offsets } => {
                        (*offsets, batches.iter().map(|batch| batch.wire.len()).sum())
                    }
                };
                let offsets = Some(offsets);
                Found {
                    offsets,
                    unproven: None,
                    error: None,
                    diverging: None,
                    preferred: None,
                    readable: Some(readable),
                    fetching: None,
                    len,
                }
            }
            Err(error) => {
                if let OffsetError::Log(error) | OffsetError::Damaged(error) = &error
                    && !matches!(error, ReadError::OutOfRange { .. })
                {
                    self.broker.log_corrupt(&planned.place(), error);
                }
                self.refused(error)
            }
        }
    }

    /// Converts a read error to a result. OFFSET_OUT_OF_RANGE makes a client reset its position, so
    /// a broker whose lease has expired must not return it: a new leader may have the record.
    fn refused(&self, error: OffsetError) -> Found {
        match error {
            OffsetError::OutOfRange { .. } if self.broker.may_be_deposed() => {
                self.broker.runtime().mark("fetch.lease-expired");
                Found::refused(&OffsetError::NotLeader)
            }
            error => Found::refused(&error),
        }
    }
}

/// Returns the epoch and end offset at which the client's log diverges from this one, if it does.
/// Requires the request's `last_fetched_epoch` (kafka rule 34).
fn diverging<R: Runtime>(
    partition: &Partition<R>,
    asked: &Asked,
    from: Offset,
) -> Result<Option<(LeaderEpoch, Offset)>, OffsetError> {
    let Some(last) = LeaderEpoch::from_wire(asked.last_fetched_epoch) else {
        return Ok(None);
    };
    let fence = LeaderEpoch::from_wire(asked.current_epoch);
    let Some(end) = partition.epoch_end(last, fence)? else {
        let Offsets { start, end, .. } = partition.offsets();
        return Err(OffsetError::OutOfRange {
            asked: from,
            start,
            end,
        });
    };
    let parts = end.epoch < last || end.end_offset < from;
    Ok(parts.then_some((end.epoch, end.end_offset)))
}
