//! Reads and acquires the records of a ShareFetch request, and waits until there are some.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Loading, Reservation};
use highwater_metadata::acl::Operation;
use highwater_partition::{DelayedFetch, Isolation, Partition};
use highwater_runtime::interval;
use highwater_runtime::task::{select_biased, timeout};
use highwater_types::{Knob, Offset, TopicIdPartition, plant};

use super::ShareRequest;
use super::batches::Batches;
use crate::error_code::ResponseError;
use crate::handlers::fetch::{PartitionReader, Records, any_loaded};
use crate::share::{AcquireLimits, Acquired, QueuedFetch, SessionPartition, Turn};

/// A response is encoded at once, so it ends after this many bytes, or after its first batch.
const RESPONSE_BYTES_MAX: Knob<usize> = Knob::new("share.response.bytes", 4 << 20);
const READ_BYTES_MIN: usize = 32 << 10;
/// About how much larger a record is in the log than in a v2 batch.
const FRAME_OVERHEAD_BYTES: usize = 64;

/// How long a request waits for the group coordinator, whatever its `max_wait_ms` is.
const COORDINATOR_WAIT_MIN: Duration = Duration::from_millis(500);
const COORDINATOR_WAIT_MAX: Duration = Duration::from_secs(20);

/// One partition of the session, and its result.
pub(super) struct Target {
    pub(super) key: TopicIdPartition,
    pub(super) session: SessionPartition,
    pub(super) status: Status,
    pub(super) acquired: Vec<Acquired>,
    pub(super) records: Records,
    queued: Option<QueuedFetch>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    /// The request has not looked at the partition.
    Skipped,
    Ready,
    /// The share partition is not loaded or not confirmed, or the leadership lease has expired.
    Unavailable,
    /// A read has failed, and is repeated until the deadline.
    Retrying(ResponseError),
    Failed(ResponseError),
}

impl Target {
    pub(super) fn new((key, session): (TopicIdPartition, SessionPartition)) -> Self {
        Self {
            key,
            session,
            status: Status::Skipped,
            acquired: Vec::new(),
            records: Records::default(),
            queued: None,
        }
    }

    fn fail(&mut self, error: ResponseError) {
        (self.status, self.queued) = (Status::Failed(error), None);
    }

    fn pass(&self) {
        self.queued.iter().for_each(QueuedFetch::pass);
    }
}

/// The limits of one request. Kafka: `DelayedShareFetch`.
pub(super) struct DelayedShareFetch<'a> {
    pub(super) request: &'a ShareRequest<'a>,
    pub(super) limits: AcquireLimits,
    pub(super) bytes_min: usize,
    pub(super) bytes_max: usize,
    pub(super) deadline: Duration,
}

/// One pass over the partitions.
#[derive(Default)]
struct Round {
    is_due: bool,
    bytes_max: usize,
    len: usize,
    record_count: u64,
    /// Whether a limit has ended a read, so that waiting would add nothing.
    is_full: bool,
    needs_retry: bool,
    /// The partitions that were read to their end, with that offset.
    drained: Vec<(Arc<Partition>, Offset)>,
    loads: Vec<Loading>,
}

impl DelayedShareFetch<'_> {
    /// Returns once records are acquired, all partitions have failed, or the deadline has passed.
    pub(super) async fn run(&self, targets: &mut [Target]) {
        let ShareRequest {
            frontend,
            context,
            member,
            ..
        } = self.request;
        let runtime = frontend.broker.runtime();
        let mut unavailable_since = None;
        let login_end = context.login_end.unwrap_or(Duration::MAX);
        // During a wait, other connections may use up the quota, and rights may be revoked.
        while let allowance @ 1.. = context
            .throttles
            .fetch_allowance(&frontend.quotas, context.quota_client())
            && context
                .access
                .group(Operation::Read, member.group())
                .is_ok()
            && !member.is_closed()
            && runtime.mono() < login_end
        {
            let (signal, now) = (DelayedFetch::new(0), runtime.mono());
            let mut round = Round {
                is_due: now >= self.deadline,
                bytes_max: self
                    .bytes_max
                    .min(allowance)
                    .clamp(1, RESPONSE_BYTES_MAX.get()),
                ..Round::default()
            };
            let has_advanced = self.read_and_acquire(targets, &mut round, &signal).await;
            let is_unavailable = targets.iter().any(|it| it.status == Status::Unavailable);
            unavailable_since = is_unavailable.then_some(unavailable_since.unwrap_or(now));
            let deadline = unavailable_since.map_or(self.deadline, |since| {
                self.deadline
                    .clamp(since + COORDINATOR_WAIT_MIN, since + COORDINATOR_WAIT_MAX)
            });
            if now >= deadline
                || targets.iter().any(|it| !it.acquired.is_empty())
                || targets
                    .iter()
                    .all(|it| matches!(it.status, Status::Failed(_)))
            {
                break;
            }
            if has_advanced {
                // The offsets that were read are archived, or another member has acquired them.
                runtime.mark("share-group.read-again");
                runtime.yield_to_io().await;
                continue;
            }
            let mut pause = deadline.min(login_end).saturating_sub(runtime.mono());
            if is_unavailable || round.needs_retry {
                pause = pause.min(interval::POLL);
            }
            let appended = DelayedFetch::new(
                self.bytes_min
                    .min(round.bytes_max)
                    .saturating_sub(round.len) as u64,
            );
            let _parked = Vec::from_iter(
                round
                    .drained
                    .iter()
                    .map(|(it, end)| it.park(&appended, self.isolation(), *end)),
            );
            let readable = select_biased(appended.woken(), any_loaded(round.loads));
            timeout(runtime, pause, select_biased(signal.woken(), readable)).await;
        }
        let now = runtime.mono();
        for target in targets {
            target.queued = None;
            // `latest` must not wait for the partition's turn, and it would miss a turn while loading.
            if target.status == Status::Skipped
                && let Ok((_, epoch)) = self.request.led_partition(target.key)
                && let Some(cached) = frontend.share.get_or_load(
                    frontend,
                    context.principal(),
                    (member.group(), target.key),
                    epoch,
                )
            {
                cached.keep_loaded(now);
            }
        }
    }

    /// Returns whether enough was read to attempt an acquisition.
    async fn read_and_acquire(
        &self,
        targets: &mut [Target],
        round: &mut Round,
        signal: &Arc<DelayedFetch>,
    ) -> bool {
        let (broker, holder) = (
            &self.request.frontend.broker,
            &self.request.context.memory.holder,
        );
        let (mut found, mut reservation) = (Vec::new(), Reservation::default());
        for target in targets
            .iter_mut()
            .filter(|it| !matches!(it.status, Status::Failed(_)))
        {
            broker
                .response_memory()
                .fetch
                .resize(&mut reservation, holder, round.len);
            match self.read(target, round, signal).await {
                Ok(Some(batches)) => found.push((target, batches)),
                Ok(None) => {}
                Err(error) => target.fail(error),
            }
            if round.len >= round.bytes_max || round.record_count >= self.limits.records_max {
                round.is_full = true;
                break;
            }
        }
        if found.is_empty() || round.len < self.bytes_min && !round.is_full && !round.is_due {
            found.iter().for_each(|(target, _)| target.pass());
            return false;
        }
        let mut limits = self.limits;
        for (target, batches) in found {
            // A read may have waited for the disk.
            let leads = |queued: &&QueuedFetch| {
                let led = self.request.led_partition(target.key);
                led.is_ok_and(|(_, epoch)| queued.is_current(epoch)) && !broker.lease_expired()
            };
            if let Some(queued) = target.queued.as_ref().filter(leads) {
                let (read, now) = ((&batches.read, batches.record_len), broker.runtime().mono());
                target.acquired = queued.acquire(&self.request.member, read, limits, now);
                target.records.encoded = batches.select(&target.acquired);
                let counts = target
                    .acquired
                    .iter()
                    .map(|it| it.offsets.end.since(it.offsets.start));
                limits.records_max = limits.records_max.saturating_sub(counts.sum());
            }
        }
        true
    }

    async fn read(
        &self,
        target: &mut Target,
        round: &mut Round,
        signal: &Arc<DelayedFetch>,
    ) -> Result<Option<Batches>, ResponseError> {
        let Some((partition, reader)) = self.plan(target, round, signal)? else {
            return Ok(None);
        };
        let from = reader.from;
        let mut found = reader
            .read(self.request.frontend, self.request.context)
            .await;
        match found.error {
            // The log start offset has just advanced, or the log is shorter than it was.
            None | Some(ResponseError::OffsetOutOfRange) => {}
            Some(error) if found.transient_offsets.is_some() => {
                target.status = Status::Retrying(error)
            }
            Some(error) => return Err(error),
        }
        plant!("share-group-delivers-aborted" => found.aborted.clear());
        let batches = Batches::new(
            std::mem::take(&mut found.records.encoded),
            from,
            found.aborted,
        );
        let Some(offsets) = found.offsets.filter(|_| !batches.read.offsets.is_empty()) else {
            if found.loading.is_none() {
                round.needs_retry = true;
                target.pass();
            }
            round.loads.extend(found.loading);
            return Ok(None);
        };
        if round.len > 0 && round.len + batches.len() > round.bytes_max {
            round.bytes_max = round.len;
            return Ok(None);
        }
        let limit = self.isolation().limit(&offsets);
        round.is_full |= batches.read.offsets.end < limit;
        round.drained.push((partition, limit));
        round.len += batches.len();
        round.record_count += batches.record_count;
        (target.status, target.records) = (Status::Ready, found.records);
        Ok(Some(batches))
    }

    /// Returns what to read from `target`, if it has records and it is this request's turn.
    fn plan(
        &self,
        target: &mut Target,
        round: &mut Round,
        signal: &Arc<DelayedFetch>,
    ) -> Result<Option<(Arc<Partition>, PartitionReader)>, ResponseError> {
        let ShareRequest {
            frontend,
            context,
            member,
            config,
        } = self.request;
        let (broker, key, isolation) = (&frontend.broker, target.key, self.isolation());
        let (partition, epoch) = self.request.led_partition(key)?;
        let previous = std::mem::replace(&mut target.status, Status::Unavailable);
        if broker.lease_expired() {
            broker.runtime().mark("share-group.lease-expired");
            return Ok(None);
        }
        if !target
            .queued
            .as_ref()
            .is_some_and(|it| it.is_current(epoch))
        {
            let cached = frontend.share.get_or_load(
                frontend,
                context.principal(),
                (member.group(), key),
                epoch,
            );
            target.queued = cached.map(|it| it.enqueue(config));
        }
        let (offsets, now) = (partition.offsets(), broker.runtime().mono());
        let log_start = broker
            .tiers()
            .replica_log_start(&partition, offsets.start)
            .unwrap_or_default();
        let poll = |it: &QueuedFetch| {
            it.poll(
                signal,
                target.session.added_at,
                log_start,
                round.is_due,
                now,
            )
        };
        let turn = target.queued.as_ref().map_or(Turn::Unconfirmed, poll);
        target.status = match (&turn, previous) {
            (Turn::Unconfirmed, _) => Status::Unavailable,
            (Turn::Read { .. }, Status::Retrying(_)) => previous,
            _ => Status::Ready,
        };
        let Turn::Read {
            from,
            count,
            record_len,
        } = turn
        else {
            return Ok(None);
        };
        if from >= isolation.limit(&offsets) {
            round.drained.push((partition, isolation.limit(&offsets)));
            return Ok(None);
        }
        let records_max = count.min(self.limits.records_max - round.record_count);
        // The log is read by size. A low estimate only makes one response smaller.
        let estimate = record_len.map_or(usize::MAX, |len| {
            READ_BYTES_MIN + records_max as usize * (2 * len + FRAME_OVERHEAD_BYTES)
        });
        let bytes_max = estimate.min(round.bytes_max - round.len);
        Ok(Some((
            partition,
            PartitionReader {
                key,
                epoch,
                isolation,
                from,
                records_max,
                bytes_max,
            },
        )))
    }

    fn isolation(&self) -> Isolation {
        if self.request.config.is_read_committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }
}
