//! Reads the partitions of a Fetch request. The read is repeated when new records are committed,
//! and after bytes missing from the page cache have been loaded.

use std::time::Duration;

use highwater_log::ReadError;
use highwater_partition::{
    DelayedFetch, Lookup, OffsetError, Offsets, Partition, ReadBudget, Readable,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{DiskError, Runtime};
use highwater_types::{LeaderEpoch, Offset};

use super::{Fetch, FetchTarget, ReadResult};
use crate::error_code::ResponseError;
use crate::fetch_session::FetchParams;

/// The first Fetch version that followers also serve (KIP-392; kafka rule 60).
const ANY_REPLICA_SINCE: i16 = 11;

impl<R: Runtime> Fetch<'_, R> {
    /// Reads the partitions, waiting as a delayed fetch until `min_bytes` are available or `wait`
    /// elapses (kafka rule 62). Kafka: DelayedFetch.
    pub(super) async fn read_or_wait(&self, wait: Duration) -> Vec<ReadResult> {
        let runtime = self.broker.runtime();
        let knows_more = || self.plan.iter().any(FetchTarget::client_has_newer_epoch);
        self.broker.catch_up(knows_more).await;
        let deadline = runtime.mono() + wait;
        loop {
            let mut found = self.read().await;
            let bytes: usize = found.iter().map(|found| found.len).sum();
            let urgent = found.iter().any(|one| {
                (one.error.is_some() && one.transient_offsets.is_none())
                    || one.diverging.is_some()
                    || one.preferred.is_some()
            });
            let left = deadline.saturating_sub(runtime.mono());
            // Simulates a response that is sent before `min_bytes` or the deadline is reached.
            let is_early = runtime.buggify("fetch.early-response");
            let is_early = is_early || bytes > 0 && runtime.planted_bug("bug.min-bytes-ignored");
            let is_due = bytes >= self.bytes_min || left.is_zero() || is_early;
            if is_due || urgent || found.is_empty() || self.reads_older_segment(&found) {
                if left.is_zero() {
                    self.redirect_if_lease_expired(&mut found);
                }
                return found;
            }
            let waiter = DelayedFetch::new((self.bytes_min - bytes) as u64);
            let parked: Vec<_> = self
                .plan
                .iter()
                .zip(&found)
                .filter_map(|(planned, found)| {
                    let partition = planned.partition.as_ref().ok()?;
                    let seen = found
                        .offsets
                        .as_ref()
                        .or(found.transient_offsets.as_ref())?;
                    let seen = self.isolation.limit(seen);
                    Some(partition.park(&waiter, self.isolation, seen))
                })
                .collect();
            drop(found);
            // After a wakeup or a timeout alike, the next iteration reads whatever is available.
            let _ = timeout(runtime, left, waiter.woken()).await;
            drop(parked);
        }
    }

    /// Whether a partition was read from a segment that ends before its readable records do. A read
    /// from the log covers one segment, so waiting would add nothing to it. As in Kafka, a lagging
    /// consumer then gets its response at once, even below `min_bytes`.
    fn reads_older_segment(&self, found: &[ReadResult]) -> bool {
        let is_older = |(planned, found): (&FetchTarget<R>, &ReadResult)| {
            let (Ok(partition), Some(offsets), 1..) =
                (&planned.partition, &found.offsets, found.len)
            else {
                return false;
            };
            let from = Offset::from_wire(planned.params.fetch_offset).unwrap_or(Offset::ZERO);
            partition.with_log(|log| log.segment_end(from)) < self.isolation.limit(offsets)
        };
        let runtime = self.broker.runtime();
        !runtime.planted_bug("bug.waits-at-segment-end")
            && self.plan.iter().zip(found).any(is_older)
    }

    /// For 5 s after the lease expires, an empty long poll returns NOT_LEADER_OR_FOLLOWER if
    /// another replica can lead, so consumers refresh their metadata. Otherwise they would poll
    /// this broker forever.
    fn redirect_if_lease_expired(&self, found: &mut [ReadResult]) {
        if !self.broker.in_failover_window() {
            return;
        }
        for (planned, found) in self.plan.iter().zip(found) {
            let is_empty = found.error.is_none() && found.len == 0;
            let partition = planned.partition.as_ref();
            if is_empty && partition.is_ok_and(|partition| partition.has_other_isr_members()) {
                self.broker.runtime().mark("fetch.redirected");
                *found = ReadResult::failed(ResponseError::NotLeaderOrFollower);
            }
        }
    }

    /// Reads every partition, within the request's `max_bytes` (kafka rule 63). Bytes missing from
    /// the page cache are loaded concurrently for all partitions; then all partitions are read
    /// again.
    async fn read(&self) -> Vec<ReadResult> {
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
    fn read_once(&self, fetched: Option<&[Result<(), DiskError>]>) -> Vec<ReadResult> {
        let mut left = self.bytes_max.min(self.broker.response_memory().room());
        let mut none_yet = true;
        let plan = self.plan.iter().enumerate();
        plan.map(|(at, planned)| {
            let found = match fetched.map(|fetched| &fetched[at]) {
                Some(Err(error)) => {
                    self.broker.log_corrupt(&planned.label(), error);
                    planned.request_scrub();
                    ReadResult::failed(ResponseError::KafkaStorageError)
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
        planned: &FetchTarget<R>,
        left: usize,
        at_least_one: bool,
        stall: bool,
    ) -> ReadResult {
        let partition = match &planned.partition {
            Ok(partition) => partition,
            Err(error) => return ReadResult::failed(*error),
        };
        if self.is_follower {
            return ReadResult::failed(ResponseError::NotLeaderOrFollower);
        }
        let requested = &planned.params;
        let fence = LeaderEpoch::from_wire(requested.current_epoch);
        let Some(from) = Offset::from_wire(requested.fetch_offset) else {
            return ReadResult::failed(ResponseError::OffsetOutOfRange);
        };
        match diverging(self.broker.runtime(), partition, requested, from) {
            Ok(None) => {}
            Ok(Some(diverging)) => {
                let offsets = Some(partition.offsets());
                let diverging = Some(diverging);
                return ReadResult {
                    offsets,
                    transient_offsets: None,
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
            Err(error) => return self.error_result(error),
        }
        if let Some(replica) =
            partition.preferred_read_replica(self.peer, from, &self.rack_brokers, fence)
        {
            self.broker.runtime().mark("fetch.preferred-replica");
            return ReadResult {
                offsets: Some(partition.offsets()),
                transient_offsets: None,
                error: None,
                diverging: None,
                preferred: Some(replica),
                readable: None,
                fetching: None,
                len: 0,
            };
        }
        let max_bytes = usize::try_from(requested.max_bytes).unwrap_or(0).min(left);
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
            Ok(Lookup::Cold { fetching, offsets }) => ReadResult {
                offsets: Some(offsets),
                transient_offsets: None,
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
                    Readable::Stored { bytes, offsets, .. } => (*offsets, bytes.len()),
                    Readable::Tail {
                        batches, offsets, ..
                    } => (*offsets, batches.iter().map(|batch| batch.wire.len()).sum()),
                };
                let offsets = Some(offsets);
                ReadResult {
                    offsets,
                    transient_offsets: None,
                    error: None,
                    diverging: None,
                    preferred: None,
                    readable: Some(readable),
                    fetching: None,
                    len,
                }
            }
            Err(error) => {
                if let OffsetError::Log(error) | OffsetError::Corrupt(error) = &error
                    && !matches!(error, ReadError::OutOfRange { .. })
                {
                    self.broker.log_corrupt(&planned.label(), error);
                }
                self.error_result(error)
            }
        }
    }

    /// Converts a read error to a result. OFFSET_OUT_OF_RANGE makes a client reset its position, so
    /// a broker whose lease has expired must not return it: a new leader may have the record.
    fn error_result(&self, error: OffsetError) -> ReadResult {
        match error {
            OffsetError::OutOfRange { .. } if self.broker.lease_expired() => {
                self.broker.runtime().mark("fetch.lease-expired");
                ReadResult::from_offset_error(&OffsetError::NotLeader)
            }
            error => ReadResult::from_offset_error(&error),
        }
    }
}

/// Returns the epoch and end offset at which the client's log diverges from this one, if it does.
/// Requires the request's `last_fetched_epoch` (kafka rule 34).
fn diverging<R: Runtime>(
    runtime: &R,
    partition: &Partition<R>,
    asked: &FetchParams,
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
    let parts = end.epoch < last
        || end.end_offset < from
        || end.end_offset == from && runtime.planted_bug("bug.diverges-at-epoch-end");
    Ok(parts.then_some((end.epoch, end.end_offset)))
}
