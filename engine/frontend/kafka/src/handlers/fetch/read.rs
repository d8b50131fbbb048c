//! Reads the partitions of a Fetch request. The read is repeated when new records are committed.
//!
//! No view of a segment is held across an await: the log may be truncated meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Reservation, Tiers};
use highwater_log::{EncodedBatch, ReadError};
use highwater_partition::{
    DelayedFetch, EncodedOptions, Lookup, OffsetError, Offsets, PageCacheLoad, Partition,
    ReadBudget, Readable,
};
use highwater_protocol_kafka::batch::{self, HEADER_BYTES};
use highwater_record::Corrupt;
use highwater_runtime::MemoryAccount;
use highwater_runtime::task::{select_biased, timeout};
use highwater_types::{EpochEnd, LeaderEpoch, Offset, plant};

use super::stored::StoredRead;
use super::tiered;
use super::{Fetch, FetchTarget, ReadResult, Records};
use crate::error_code::ResponseError;
use crate::fetch_session::FetchParams;
use crate::response_stream::WINDOW_BYTES;

/// The first Fetch version whose clients can read zstd (KIP-110).
const ZSTD_SINCE: i16 = 10;

/// The first Fetch version that followers also serve (KIP-392).
const ANY_REPLICA_SINCE: i16 = 11;

/// The maximum number of partitions that one fetch loads ahead. More would only delay the jobs of
/// other requests.
const LOADS_MAX: usize = 16;

impl Fetch<'_> {
    /// Reads the partitions, waiting as a delayed fetch until `min_bytes` are available or `wait`
    /// elapses. Kafka: DelayedFetch.
    pub(super) async fn read_or_wait(&self, wait: Duration) -> Vec<ReadResult> {
        let runtime = self.broker.runtime();
        let is_metadata_stale = || self.targets.iter().any(FetchTarget::client_has_newer_epoch);
        let deadline = runtime.mono() + wait;
        // Without a lease no metadata is expected, and `error_result` redirects the client.
        self.broker
            .catch_up(|| is_metadata_stale() && !self.broker.lease_expired())
            .await;
        let mut failed_tier_reads = BTreeSet::new();
        loop {
            let mut found = self.read().await;
            tiered::keep_errors(&mut found, &mut failed_tier_reads);
            let bytes: usize = found.iter().map(|found| found.len).sum();
            let has_error_or_redirect = found.iter().any(|found| {
                (found.error.is_some() && found.transient_offsets.is_none())
                    || found.diverging.is_some()
                    || found.preferred.is_some()
            });
            let left = deadline.saturating_sub(runtime.mono());
            // Simulates a response that is sent before `min_bytes` or the deadline is reached.
            let is_early = runtime.buggify("fetch.early-response");
            plant!("min-bytes-ignored" => let is_early = is_early || bytes > 0);
            let awaits_tier = bytes == 0 && found.iter().any(|found| found.loading.is_some());
            let should_respond = bytes >= self.bytes_min && !awaits_tier
                || left.is_zero()
                || is_early
                || found
                    .iter()
                    .any(|found| found.tiered_len > 0 && found.len > 0)
                || bytes > 0 && self.lacks_memory(&found);
            if should_respond
                || has_error_or_redirect
                || found.is_empty()
                || self.reads_older_segment(&found)
            {
                if left.is_zero() {
                    self.redirect_if_lease_expired(&mut found);
                }
                return found;
            }
            self.permit.take();
            let waiter = DelayedFetch::new((self.bytes_min - bytes) as u64);
            let parked: Vec<_> = self
                .targets
                .iter()
                .zip(&found)
                .filter_map(|(target, found)| {
                    let partition = target.partition.as_ref().ok()?;
                    let seen = found
                        .offsets
                        .as_ref()
                        .or(found.transient_offsets.as_ref())?;
                    let seen = self.isolation.limit(seen);
                    Some(partition.park(&waiter, self.isolation, seen))
                })
                .collect();
            let loads: Vec<_> = found
                .into_iter()
                .filter_map(|found| found.loading)
                .collect();
            // After a wakeup or a timeout alike, the next iteration reads whatever is available.
            let _ = timeout(
                runtime,
                left,
                select_biased(waiter.woken(), tiered::any(loads)),
            )
            .await;
            drop(parked);
        }
    }

    /// Whether records were left out while memory for responses is scarce. Waiting would not add
    /// them, and would let the largest holder of that memory slow down other users' consumers.
    fn lacks_memory(&self, found: &[ReadResult]) -> bool {
        found.iter().any(|found| found.omits_records)
            && self.broker.response_memory().room(self.holder.principal()) < self.bytes_max
    }

    /// Whether a partition was read from a segment that ends before its readable records do. A read
    /// from the log covers one segment, so waiting would add nothing to it. As in Kafka, a lagging
    /// consumer then gets its response at once, even below `min_bytes`.
    fn reads_older_segment(&self, found: &[ReadResult]) -> bool {
        let is_older = |(target, found): (&FetchTarget, &ReadResult)| {
            let (Ok(partition), Some(offsets), 1..) =
                (&target.partition, &found.offsets, found.len)
            else {
                return false;
            };
            let from = Offset::from_wire(target.params.fetch_offset).unwrap_or(Offset::ZERO);
            partition.with_log(|log| log.local().segment_end(from)) < self.isolation.limit(offsets)
        };
        plant!("waits-at-segment-end" => return false);
        self.targets.iter().zip(found).any(is_older)
    }

    /// For 5 s after the lease expires, an empty long poll returns NOT_LEADER_OR_FOLLOWER if
    /// another replica can lead, so consumers refresh their metadata. Otherwise they would poll
    /// this broker forever.
    fn redirect_if_lease_expired(&self, found: &mut [ReadResult]) {
        if !self.broker.in_failover_window() {
            return;
        }
        for (target, found) in self.targets.iter().zip(found) {
            let is_empty = found.error.is_none() && found.len == 0;
            let partition = target.partition.as_ref();
            if is_empty
                && partition.is_ok_and(|partition| partition.membership().has_other_isr_members)
            {
                self.broker.runtime().mark("fetch.redirected");
                *found = ReadResult::failed(ResponseError::NotLeaderOrFollower);
            }
        }
    }

    /// Reads every partition, within the request's `max_bytes` (KIP-74). At the first page cache
    /// miss, the bytes of the following partitions are loaded too, concurrently.
    pub(super) async fn read(&self) -> Vec<ReadResult> {
        let (memory, principal) = (self.broker.response_memory(), self.holder.principal());
        let mut left = self.bytes_max.min(memory.room(principal));
        let mut results = Vec::with_capacity(self.targets.len());
        let (mut loads, mut prefetched_end) = (BTreeMap::new(), 0);
        let mut disk_bytes_left = self.frontend.loaded_bytes_max;
        let (mut is_response_empty, mut bytes_since_yield) = (true, 0);
        let mut tiered_len = 0;
        // Updated before each await, so that concurrent fetches do not count on the same free memory.
        let (mut reservation, mut len) = (Reservation::default(), 0);
        for (at, target) in self.targets.iter().enumerate() {
            if bytes_since_yield >= WINDOW_BYTES {
                bytes_since_yield = 0;
                memory.fetch.resize(&mut reservation, self.holder, len);
                self.broker.runtime().yield_to_io().await;
                left = left.min(memory.room(principal));
            }
            let mut load: Option<PageCacheLoad> = loads.remove(&at).filter(|_| left > 0);
            // Once its bytes were loaded, a partition is read even if they have been evicted again.
            let mut may_block;
            let found = loop {
                may_block = load.is_some() || !self.permit.borrow().is_empty();
                if let Some(load) = load {
                    self.permit.take();
                    memory.fetch.resize(&mut reservation, self.holder, len);
                    if let Err(error) = load.await {
                        self.broker.log_corrupt(&target.label(), &error);
                        target.request_scrub();
                        break ReadResult::failed(ResponseError::KafkaStorageError);
                    }
                    left = left.min(memory.room(principal));
                }
                let at_least_one = is_response_empty && memory.allows_oversize(principal);
                let mut found =
                    self.read_partition(target, left, at_least_one, may_block, tiered_len);
                load = found.page_cache_load.take();
                if let len @ 1.. = found.unadmitted_len {
                    let (runtime, account) = (self.broker.runtime(), self.account());
                    let permit = account.admit_batch(runtime, Some(principal), len, 1).await;
                    self.permit.replace(permit);
                    continue;
                }
                if load.is_none() {
                    break found;
                }
                if at >= prefetched_end {
                    let left = left.min(disk_bytes_left).saturating_sub(found.len);
                    prefetched_end = self.prefetch(at + 1, left, &mut loads);
                }
            };
            // A load counts even if its first batch did not fit. Otherwise the rest of the budget
            // would make every further partition load bytes that are not sent.
            let spent = match found.len {
                0 if may_block && !is_response_empty => {
                    usize::try_from(target.params.max_bytes).unwrap_or(0)
                }
                len => len,
            };
            disk_bytes_left = disk_bytes_left.saturating_sub(if may_block { spent } else { 0 });
            left = if disk_bytes_left == 0 {
                0
            } else {
                left.saturating_sub(spent)
            };
            is_response_empty &= found.len == 0;
            len += found.len.saturating_sub(found.records.remainder_len());
            tiered_len += found.tiered_len;
            // Parsing the batch headers of a remainder costs a fraction of encoding it.
            bytes_since_yield += found.records.encoded_len() + found.records.remainder_len() / 8;
            results.push(found);
        }
        results
    }

    /// Starts to load up to `left` bytes of the partitions from index `start` on, and adds the
    /// loads to `loads`. Returns the index after the last partition that it covered.
    fn prefetch(
        &self,
        start: usize,
        mut left: usize,
        loads: &mut BTreeMap<usize, PageCacheLoad>,
    ) -> usize {
        for (at, target) in self.targets.iter().enumerate().skip(start) {
            if left == 0 || loads.len() >= LOADS_MAX {
                return at;
            }
            let params = &target.params;
            let max_bytes = usize::try_from(params.max_bytes).unwrap_or(0).min(left);
            let fence = LeaderEpoch::from_wire(params.current_epoch);
            if let Ok(partition) = &target.partition
                && let Some(from) = Offset::from_wire(params.fetch_offset)
                && let Some(load) = partition
                    .replica_reader(fence)
                    .prefetch_for(from, self.budget(max_bytes))
            {
                loads.insert(at, load);
                left -= max_bytes;
            }
        }
        self.targets.len()
    }

    fn budget(&self, max_bytes: usize) -> ReadBudget {
        ReadBudget {
            max_bytes,
            at_least_one: false,
            encoded: Some(EncodedOptions {
                min_bytes: self.bytes_min,
                allows_zstd: self.version >= ZSTD_SINCE,
            }),
            may_block: false,
        }
    }

    /// Reads up to `left` bytes of one partition, without waiting. `at_least_one` and `may_block` are
    /// as in [`ReadBudget`]. Kafka: `ReplicaManager.readFromLog`.
    fn read_partition(
        &self,
        target: &FetchTarget,
        left: usize,
        at_least_one: bool,
        may_block: bool,
        tiered_len: usize,
    ) -> ReadResult {
        let partition = match &target.partition {
            Ok(partition) => partition,
            Err(error) => return ReadResult::failed(*error),
        };
        if self.is_follower {
            return ReadResult::failed(ResponseError::NotLeaderOrFollower);
        }
        let requested = &target.params;
        let fence = LeaderEpoch::from_wire(requested.current_epoch);
        let Some(from) = Offset::from_wire(requested.fetch_offset) else {
            return ReadResult::failed(ResponseError::OffsetOutOfRange);
        };
        match diverging(self.broker.tiers(), partition, requested, from) {
            Ok(None) => {}
            Ok(Some(diverging)) => {
                return ReadResult {
                    diverging: Some(diverging),
                    ..ReadResult::empty(Some(partition.offsets()))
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
                preferred: Some(replica),
                ..ReadResult::empty(Some(partition.offsets()))
            };
        }
        let max_bytes = usize::try_from(requested.max_bytes).unwrap_or(0).min(left);
        let budget = ReadBudget {
            at_least_one,
            may_block,
            ..self.budget(max_bytes)
        };
        let failed = |error| match self.broker.tiers().redirect(
            partition,
            from,
            error,
            Some(self.holder.principal()),
        ) {
            Ok(tier) => self.read_tiered(target, &tier, from, budget, tiered_len),
            Err(error) => self.read_failed(target, error),
        };
        let reader = if self.version >= ANY_REPLICA_SINCE {
            partition.replica_reader(fence)
        } else {
            partition.leader_reader(fence)
        };
        match reader.read_unverified(from, budget, self.isolation) {
            Ok(Lookup::Cold { load, offsets }) => ReadResult {
                page_cache_load: Some(load),
                // An estimate of the bytes this partition will return.
                len: max_bytes,
                ..ReadResult::empty(Some(offsets))
            },
            Ok(Lookup::Done(readable)) if let Some(waiting) = self.admit(&readable, may_block) => {
                waiting
            }
            Ok(Lookup::Done(readable)) => self
                .encode(target, Some(partition), readable, from)
                .unwrap_or_else(|corrupt| {
                    // Only a verifying read makes the partition report the corruption and repair it.
                    let budget = ReadBudget {
                        may_block: true,
                        ..budget
                    };
                    match reader.read(from, budget, self.isolation) {
                        Err(error) => failed(error),
                        Ok(_) => {
                            self.broker.log_corrupt(&target.label(), &corrupt);
                            target.request_scrub();
                            ReadResult::failed(target.corruption_error())
                        }
                    }
                }),
            Err(error) => failed(error),
        }
    }

    /// Converts the batches that were read to v2 batches. Fails if the first one is corrupt.
    pub(super) fn encode(
        &self,
        target: &FetchTarget,
        mut partition: Option<&Arc<Partition>>,
        mut readable: Readable,
        from: Offset,
    ) -> Result<ReadResult, Corrupt> {
        if let Some(count) = self.records_max {
            super::partition_reader::truncate(&mut readable, from, count);
            // A streamed response may end early, which would cut off acquired records.
            partition = None;
        }
        let mut records = Records::default();
        let (len, end, offsets, aborted) = match readable {
            Readable::Encoded {
                batches,
                offsets,
                aborted,
            } => {
                records.encoded = original_parts(&batches);
                (
                    records.len(),
                    batches.last().map(|batch| batch.end_offset),
                    offsets,
                    aborted,
                )
            }
            Readable::Stored {
                bytes,
                seed,
                offsets,
                aborted,
            } => {
                if !bytes.is_empty() {
                    let mut max_bytes = usize::try_from(target.params.max_bytes).unwrap_or(0);
                    max_bytes =
                        max_bytes.min(self.broker.response_memory().room(self.holder.principal()));
                    let read = StoredRead {
                        partition,
                        bytes: &bytes,
                        seed,
                        from,
                        max_bytes,
                    };
                    let (runtime, buffers) = (self.broker.runtime(), self.broker.buffer_pool());
                    records = read.encode(runtime, buffers, self.counters)?;
                }
                // Only a read below `min_bytes` needs its end offset.
                let short = if bytes.len() < self.bytes_min {
                    &bytes[..]
                } else {
                    &[]
                };
                let last = super::stored::batches(short, seed)
                    .map_while(Result::ok)
                    .last();
                (
                    bytes.len(),
                    last.map(|batch| batch.head.end_offset()),
                    offsets,
                    aborted,
                )
            }
        };
        Ok(ReadResult {
            records,
            aborted,
            len,
            omits_records: len < self.bytes_min
                && end.unwrap_or(from) < self.isolation.limit(&offsets),
            ..ReadResult::empty(Some(offsets))
        })
    }

    /// Takes the memory for a read that exceeds the room for responses. If there is none, returns the
    /// result that says so.
    pub(super) fn admit(&self, readable: &Readable, is_loaded: bool) -> Option<ReadResult> {
        let (len, offsets) = match readable {
            Readable::Stored { bytes, offsets, .. } => (bytes.len(), offsets),
            Readable::Encoded {
                batches, offsets, ..
            } => (batches.first()?.wire.len(), offsets),
        };
        if !MemoryAccount::is_large_batch(len)
            || !self.permit.borrow().is_empty()
            || len <= self.broker.response_memory().room(self.holder.principal())
        {
            return None;
        }
        let permit = if is_loaded {
            self.account().try_admit_loaded_batch(len)
        } else {
            self.account().try_admit_batch(len, 1)
        };
        let Some(permit) = permit else {
            return Some(ReadResult {
                unadmitted_len: len,
                ..ReadResult::empty(Some(*offsets))
            });
        };
        self.permit.replace(permit);
        None
    }

    fn account(&self) -> &MemoryAccount {
        self.broker.limit_monitor().memory()
    }

    fn read_failed(&self, target: &FetchTarget, error: OffsetError) -> ReadResult {
        if let OffsetError::Log(error) | OffsetError::Corrupt(error) = &error
            && !matches!(error, ReadError::OutOfRange { .. })
        {
            self.broker.log_corrupt(&target.label(), error);
        }
        self.error_result(error)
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
/// Requires the request's `last_fetched_epoch` (KIP-595).
fn diverging(
    tiers: &Tiers,
    partition: &Partition,
    asked: &FetchParams,
    from: Offset,
) -> Result<Option<EpochEnd>, OffsetError> {
    let Some(last) = LeaderEpoch::from_wire(asked.last_fetched_epoch) else {
        return Ok(None);
    };
    let fence = LeaderEpoch::from_wire(asked.current_epoch);
    let Some(end) = tiers.epoch_end(partition, last, fence)? else {
        let Offsets { start, end, .. } = partition.offsets();
        return Err(OffsetError::OutOfRange {
            asked: from,
            start,
            end,
        });
    };
    let diverges = end.epoch < last || end.end_offset < from;
    plant!("diverges-at-epoch-end" => let diverges = diverges || end.end_offset == from);
    Ok(diverges.then_some(end))
}

/// Returns each batch in two parts: a copy of its header, patched with the base
/// offset and leader epoch from the log, and its unchanged records.
fn original_parts(batches: &[EncodedBatch]) -> Vec<Bytes> {
    let mut headers = BytesMut::with_capacity(batches.len() * HEADER_BYTES);
    let mut parts = Vec::with_capacity(2 * batches.len());
    for encoded in batches {
        headers.extend_from_slice(&encoded.wire[..HEADER_BYTES]);
        batch::original::patch(&mut headers, encoded.base_offset, encoded.epoch);
        parts.extend([headers.split().freeze(), encoded.wire.slice(HEADER_BYTES..)]);
    }
    parts
}
