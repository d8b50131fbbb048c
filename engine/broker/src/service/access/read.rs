//! Reads committed records from a local replica that may serve them, or else from the leader.
//!
//! Except for [`read_uncommitted`], reads stop at the last stable offset and omit aborted records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_log::AbortedTransaction;
use highwater_partition::{
    DelayedFetch, EpochFence, Isolation, OffsetError, Partition, ReadBudget, Readable, Watermarks,
};
use highwater_protocol_peer::{CommittedEnd, PeerRejection, Read, ReadOutcome, Response};
use highwater_record::{BatchHead, Corrupt, CrcSeed, Flags, FrameView, StagedBatch, StoredBatch};
use highwater_runtime::interval;
use highwater_runtime::task::{LocalBoxFuture, timeout};
use highwater_types::{LeaderEpoch, Offset, Position, RoutingEpoch, TopicIdPartition};

use super::Router;
use super::routing_epoch::{self, await_routing_epoch};
use crate::{Broker, RecordBlock};

/// How long another broker may take to respond to a request for a client, on top of the time that the
/// request allows it to wait for records.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a leader waits for its log end offset to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const NO_REPLICA: &str = "this broker has no open replica of the partition";

/// Committed records whose CRCs are verified: consecutive batches, or the frames that a filter has
/// selected from them. The bytes may be a view of a segment file: copy what is kept across an await.
#[derive(Debug)]
pub struct Records {
    bytes: Bytes,
    from: Offset,
    end: Offset,
    /// The highest routing epoch of the batches.
    routing_epoch: RoutingEpoch,
}

/// Why a read returned no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFailure {
    /// The offset is below the log start offset, because the records were deleted, or above the log
    /// end offset, because committed records were lost. Choose another offset.
    OutOfRange {
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// No broker can serve the read now. Retry after a backoff.
    Unavailable,
}

impl Records {
    /// Verifies `bytes`, which were read at `from`. A corrupt batch ends the result.
    ///
    /// # Errors
    /// [`Corrupt`] if that is the first batch.
    fn verify(bytes: &Bytes, seed: CrcSeed, from: Offset) -> Result<Self, Corrupt> {
        let (mut len, mut end) = (0, from);
        let mut routing_epoch = RoutingEpoch::default();
        loop {
            let batch = StoredBatch::parse(&bytes[len..], Position(len as u64), seed);
            let verify = |batch: StoredBatch<'_>| batch.verify().map(|()| batch.head);
            match batch.and_then(|batch| batch.map(verify).transpose()) {
                Ok(Some(head)) => {
                    let routed_in = routing_epoch::of_batch(&bytes[len..]);
                    routing_epoch = routing_epoch.max(routed_in.unwrap_or_default());
                    (len, end) = (len + head.len(), end.max(head.end_offset()));
                }
                Err(corrupt) if len == 0 => return Err(corrupt),
                Ok(None) | Err(_) => break,
            }
        }
        let bytes = bytes.slice(..len);
        Ok(Self {
            bytes,
            from,
            end,
            routing_epoch,
        })
    }

    /// The part of the verified `batches` that a read of `bytes_max` bytes at `from` returns.
    pub(super) fn part_of(batches: &Bytes, seed: CrcSeed, from: Offset, bytes_max: u32) -> Self {
        let (mut part, mut end) = (0..0, from);
        while let Ok(Some(head)) = BatchHead::parse(&batches[part.end..], Position(0), seed)
            && (part.is_empty() || part.len() + head.len() <= bytes_max as usize)
        {
            part.end += head.len();
            end = end.max(head.end_offset());
            if end == from {
                part.start = part.end;
            }
        }
        let bytes = batches.slice(part);
        Self {
            bytes,
            from,
            ..Self::none_before(end)
        }
    }

    pub(super) fn batches(&self) -> &[u8] {
        &self.bytes
    }

    /// No records, from a read that continues at `end`.
    #[must_use]
    pub fn none_before(end: Offset) -> Self {
        let (bytes, from) = (Bytes::new(), end);
        Self {
            bytes,
            from,
            end,
            routing_epoch: RoutingEpoch::default(),
        }
    }

    /// The verified `frames` that a filter has selected from the offsets `range`.
    #[must_use]
    pub fn from_frames(frames: Bytes, range: Range<Offset>) -> Self {
        Self {
            bytes: frames,
            from: range.start,
            ..Self::none_before(range.end)
        }
    }

    /// The stored bytes, for [`Records::from_frames`].
    #[must_use]
    pub fn into_frames(self) -> Bytes {
        self.bytes
    }

    /// Copies the records, which must be whole batches, for a [`crate::RecordCache`].
    #[must_use]
    pub fn to_block(&self) -> RecordBlock {
        let (mut bytes, mut positions) = (Vec::with_capacity(self.stored_len()), Vec::new());
        for (frame, stored) in self.frames_with_bytes() {
            positions.push((frame.offset, bytes.len()));
            bytes.extend_from_slice(stored);
        }
        let first = positions
            .first()
            .map_or(self.from, |(first, _)| self.from.min(*first));
        RecordBlock {
            range: first..self.end,
            bytes,
            positions,
        }
    }

    /// The offset at which the next read continues.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The size of the batches in bytes.
    #[must_use]
    pub fn stored_len(&self) -> usize {
        self.bytes.len()
    }

    /// The application records from the requested offset on.
    pub fn frames(&self) -> impl Iterator<Item = FrameView<'_>> {
        let all = self.frames_with_bytes().map(|(frame, _)| frame);
        all.filter(|frame| frame.offset >= self.from)
    }

    /// The application record at `offset` with its stored bytes, if one of the batches has it.
    #[must_use]
    pub fn frame_at(&self, offset: Offset) -> Option<(FrameView<'_>, &[u8])> {
        self.frames_with_bytes()
            .find(|(frame, _)| frame.offset == offset)
    }

    /// All application records of the batches, also those before the requested offset, each with its
    /// stored bytes.
    pub fn frames_with_bytes(&self) -> impl Iterator<Item = (FrameView<'_>, &[u8])> {
        let mut rest = &self.bytes[..];
        let all = std::iter::from_fn(move || {
            let frame = FrameView::decode(rest, Position(0)).ok()??;
            Some((frame, rest.split_off(..frame.frame_len)?))
        });
        all.filter(|(frame, _)| !frame.flags.has(Flags::CONTROL))
    }
}

impl Router {
    /// Reads about `bytes_max` bytes of committed records at `from`, at least one batch. If there
    /// is none, waits up to `wait` and may return no records. The local metadata has reached the
    /// routing epochs of the records, so the caller can order them.
    ///
    /// # Errors
    /// [`ReadFailure`].
    pub async fn read(
        &self,
        partition: TopicIdPartition,
        from: Offset,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<Records, ReadFailure> {
        let broker = &self.broker;
        let replica = broker.catalog().with_key(partition).cloned();
        if let Some(replica) = replica
            && let Some(records) = read_local(broker, &replica, from, bytes_max, wait).await
        {
            return self.check_routing_epoch(records).await;
        }
        broker.runtime().mark("access.read-from-leader");
        Box::pin(self.read_cached(partition, from, bytes_max, wait)).await
    }

    /// Returns `records` once the local metadata has reached their routing epochs.
    pub(super) async fn check_routing_epoch(
        &self,
        mut records: Records,
    ) -> Result<Records, ReadFailure> {
        if records.routing_epoch > routing_epoch::current(&self.broker) {
            records.bytes = Bytes::copy_from_slice(&records.bytes);
            if !await_routing_epoch(&self.broker, records.routing_epoch).await {
                return Err(ReadFailure::Unavailable);
            }
        }
        Ok(records)
    }

    /// Like [`Router::read`], but never from a follower, whose high watermark may be behind.
    ///
    /// # Errors
    /// [`ReadFailure`].
    pub async fn read_from_leader(
        &self,
        partition: TopicIdPartition,
        from: Offset,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<Records, ReadFailure> {
        let seed = CrcSeed::new(partition.topic, partition.partition);
        let call = Read {
            partition,
            from,
            bytes_max,
            wait_ms: wait.as_millis().try_into().unwrap_or(u32::MAX),
        };
        match Box::pin(self.call_leader(partition, call, wait + RESPONSE_TIMEOUT)).await {
            Ok(ReadOutcome::Batches(bytes)) => {
                Records::verify(&bytes, seed, from).map_err(|_| ReadFailure::Unavailable)
            }
            Ok(ReadOutcome::OutOfRange { start, end }) => {
                Err(ReadFailure::OutOfRange { start, end })
            }
            _ => Err(ReadFailure::Unavailable),
        }
    }

    /// Returns the leader's log end offset, once it is committed: every record that was appended
    /// before this call is below it. While a transaction is open, returns the last stable offset
    /// instead, because [`Router::read`] stops there. After `None`, retry with a backoff.
    pub async fn committed_end(&self, partition: TopicIdPartition) -> Option<Offset> {
        let cache = &self.broker.ctx.read_cache;
        let cached_end = self
            .cache_source(partition)
            .and_then(|source| cache.end(source));
        let call = CommittedEnd(partition);
        let (end, epoch) = self
            .call_leader(partition, call, RESPONSE_TIMEOUT)
            .await
            .ok()?;
        // A reader that starts at `end` must not get records that the partition has lost.
        if cached_end > Some(end) {
            cache.clear();
        }
        await_routing_epoch(&self.broker, epoch)
            .await
            .then_some(end)
    }
}

/// Like [`Router::read`], on the disk of `replica` only. Returns `None` if it cannot serve the read.
pub async fn read_local(
    broker: &Broker,
    replica: &Arc<Partition>,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Option<Records> {
    let bytes = read_replica(
        broker,
        replica,
        Isolation::ReadCommitted,
        from,
        bytes_max,
        wait,
    )
    .await
    .ok()?;
    verified(broker, replica, &bytes, from)
}

/// Reads up to the high watermark of `leader`, from its disk or the object store, including the
/// records of open and aborted transactions.
///
/// # Errors
/// [`ReadFailure`].
pub fn read_uncommitted<'a>(
    broker: &'a Broker,
    leader: &'a Arc<Partition>,
    from: Offset,
    bytes_max: u32,
) -> LocalBoxFuture<'a, Result<Records, ReadFailure>> {
    Box::pin(async move {
        let isolation = Isolation::ReadUncommitted;
        match read_any(broker, leader, isolation, from, bytes_max, Duration::ZERO).await {
            Ok(bytes) => verified(broker, leader, &bytes, from).ok_or(ReadFailure::Unavailable),
            Err(OffsetError::OutOfRange { start, end, .. }) => {
                Err(ReadFailure::OutOfRange { start, end })
            }
            Err(_) => Err(ReadFailure::Unavailable),
        }
    })
}

/// Verifies what was read from `replica` at `from`, and reports corruption.
pub(super) fn verified(
    broker: &Broker,
    replica: &Partition,
    bytes: &Bytes,
    from: Offset,
) -> Option<Records> {
    let TopicIdPartition { topic, partition } = replica.key();
    let verified = Records::verify(bytes, CrcSeed::new(topic, partition), from);
    let report = |corrupt: &Corrupt| {
        broker.log_corrupt(&replica.name().to_string(), corrupt);
        replica.suspect_at(from);
    };
    verified.inspect_err(report).ok()
}

/// Like [`read_replica`], but a leader also reads from the object store.
pub(super) async fn read_any(
    broker: &Broker,
    replica: &Arc<Partition>,
    isolation: Isolation,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Result<Bytes, OffsetError> {
    let tier = match read_replica(broker, replica, isolation, from, bytes_max, wait).await {
        Ok(bytes) => return Ok(bytes),
        Err(error) => broker.tiers.redirect(replica, from, error, None)?,
    };
    let (bytes, aborted) =
        Box::pin(tier.wait_for(|tier| tier.read(from, bytes_max as usize))).await?;
    Ok(match isolation {
        Isolation::ReadCommitted => without_aborted(bytes, tier.seed(), &aborted),
        Isolation::ReadUncommitted => bytes,
    })
}

/// Reads from a leader or an in-sync follower, and waits up to `wait` if there is nothing to read.
async fn read_replica(
    broker: &Broker,
    replica: &Arc<Partition>,
    isolation: Isolation,
    from: Offset,
    bytes_max: u32,
    wait: Duration,
) -> Result<Bytes, OffsetError> {
    let budget = ReadBudget {
        max_bytes: bytes_max as usize,
        at_least_one: true,
        encoded: None,
        may_block: false,
    };
    let mut may_wait = !wait.is_zero();
    loop {
        let read = replica
            .replica_reader(None)
            .read_with_prefetch(from, budget, isolation)
            .await;
        if let Err(OffsetError::Log(error) | OffsetError::Corrupt(error)) = &read {
            broker.log_corrupt(&replica.name().to_string(), error);
        }
        let Readable::Stored {
            bytes,
            seed,
            offsets,
            aborted,
        } = read?
        else {
            unreachable!("the budget excludes the tail cache")
        };
        if !bytes.is_empty() || !std::mem::take(&mut may_wait) {
            return Ok(without_aborted(bytes, seed, &aborted));
        }
        let fetch = DelayedFetch::new(0);
        let _parked = replica.park(&fetch, isolation, isolation.limit(&offsets));
        timeout(broker.runtime(), wait, fetch.woken()).await;
    }
}

/// Replaces each batch of the `aborted` transactions in `bytes` by a placeholder.
fn without_aborted(bytes: Bytes, seed: CrcSeed, aborted: &[AbortedTransaction]) -> Bytes {
    if aborted.is_empty() {
        return bytes;
    }
    let by_marker = aborted.iter().map(|transaction| {
        (
            (transaction.producer, transaction.marker_offset),
            transaction.first_offset,
        )
    });
    let by_marker: BTreeMap<_, _> = by_marker.collect();
    let is_aborted = |head: &BatchHead| {
        head.facts.transactional_producer().is_some_and(|producer| {
            let base = head.base_offset();
            let mut later = by_marker.range((producer.id, base)..=(producer.id, Offset::MAX));
            later.next().is_some_and(|(_, first)| *first <= base)
        })
    };
    let (mut kept, mut rest) = (BytesMut::with_capacity(bytes.len()), &bytes[..]);
    while let Ok(Some(batch)) = StoredBatch::parse(rest, Position(0), seed) {
        rest = &rest[batch.bytes.len()..];
        if is_aborted(&batch.head) {
            let facts = &batch.head.facts;
            let mut placeholder = StagedBatch::placeholder(facts);
            placeholder.assign(seed, batch.head.base_offset(), facts.leader_epoch);
            kept.extend_from_slice(placeholder.bytes());
        } else {
            kept.extend_from_slice(batch.bytes);
        }
    }
    // The reader finds and reports whatever is corrupt.
    kept.extend_from_slice(rest);
    kept.freeze()
}

/// Handles [`Read`].
pub(crate) async fn handle_read(broker: &Arc<Broker>, read: Read) -> Response<Read> {
    let Read {
        partition: key,
        from,
        bytes_max,
        wait_ms,
    } = read;
    let wait = Duration::from_millis(wait_ms.into());
    let Some(replica) = broker.catalog().with_key(key).cloned() else {
        return Err(PeerRejection::unavailable(NO_REPLICA));
    };
    match read_any(
        broker,
        &replica,
        Isolation::ReadCommitted,
        from,
        bytes_max,
        wait,
    )
    .await
    {
        Ok(bytes) => Ok(ReadOutcome::Batches(bytes)),
        // A deposed leader lacks the records of its successor.
        Err(OffsetError::OutOfRange { start, end, .. })
            if from < start
                || !broker.runtime().buggify("access.leadership-unconfirmed")
                    && broker.confirm_leadership(key).await =>
        {
            Ok(ReadOutcome::OutOfRange { start, end })
        }
        Err(error) => Err(PeerRejection::unavailable(error)),
    }
}

/// Handles [`CommittedEnd`].
pub(crate) async fn handle_committed_end(
    broker: &Arc<Broker>,
    key: TopicIdPartition,
) -> Response<CommittedEnd> {
    let Some(replica) = broker.catalog().with_key(key).cloned() else {
        return Err(PeerRejection::unavailable(NO_REPLICA));
    };
    if broker.lease_expired() {
        return Err(PeerRejection::unavailable(
            "another broker may lead the partition",
        ));
    }
    let (end, last_stable) = await_committed_end(broker, &replica, None).await?;
    Ok((end.min(last_stable), routing_epoch::current(broker)))
}

/// Like [`await_committed_end`], for a caller that relies on the absence of records: no record that
/// an earlier leader has appended can be committed at or after the returned offset.
pub(super) async fn await_final_end(
    broker: &Broker,
    replica: &Arc<Partition>,
    epoch: LeaderEpoch,
) -> Result<Offset, PeerRejection> {
    let (end, _) = await_committed_end(broker, replica, Some(epoch)).await?;
    let (runtime, deadline) = (broker.runtime(), broker.runtime().mono() + COMMIT_TIMEOUT);
    while runtime.mono() < deadline {
        let may_diverge = replica.with_leader_state(|state| state.may_have_diverged_successor(end));
        // The leader epoch is checked last, so `may_diverge` cannot be from a later one.
        (replica.leader_reader(Some(epoch)).watermarks()).map_err(PeerRejection::unavailable)?;
        if epoch == LeaderEpoch(0) || may_diverge == Some(false) {
            return Ok(end);
        }
        runtime.mark("access.truncation-awaited");
        runtime.sleep(interval::POLL).await;
    }
    Err(PeerRejection::unavailable(
        "an ISR or ELR member has not fetched in this leader epoch",
    ))
}

/// Waits until the current log end offset of `replica`, a leader in the epoch `fence`, is
/// committed. Returns that offset and the last stable offset.
async fn await_committed_end(
    broker: &Broker,
    replica: &Arc<Partition>,
    mut fence: EpochFence,
) -> Result<(Offset, Offset), PeerRejection> {
    let deadline = broker.runtime().mono() + COMMIT_TIMEOUT;
    let mut first = None;
    while broker.runtime().mono() < deadline {
        // The fence ensures that the end offset is committed in the epoch in which it was read.
        let Watermarks { offsets, epoch } = replica
            .leader_reader(fence)
            .watermarks()
            .map_err(PeerRejection::unavailable)?;
        fence = Some(epoch);
        let end = *first.get_or_insert(offsets.end);
        if offsets.high_watermark >= end {
            return Ok((end, offsets.last_stable));
        }
        let fetch = DelayedFetch::new(0);
        let _parked = replica.park(&fetch, Isolation::ReadUncommitted, offsets.high_watermark);
        timeout(broker.runtime(), interval::POLL, fetch.woken()).await;
    }
    Err(PeerRejection::unavailable(
        "the log end offset was not committed in time",
    ))
}
