//! What browsing needs from the core: positions in many partitions, single appends that report
//! their offset, and calls to several brokers at once.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use highwater_log::AppendError;
use highwater_metadata::acl::Identity;
use highwater_metadata::quotas::QuotaKey;
use highwater_partition::{
    Ack, DelayedFetch, Isolation, Partition, ProduceError, ReadBudget, Readable, Watermarks,
};
use highwater_protocol_peer::{
    AppendAt, PeerRejection, Request, Response, SeekQuery, SeekResult, SeekTarget,
};
use highwater_record::{BatchHead, CrcSeed, FrameView, StagedBatch};
use highwater_runtime::Runtime;
use highwater_runtime::task::{timeout, yield_now};
use highwater_types::{BrokerId, Offset, Position, TopicIdPartition};

use super::append::append_own;
use super::read::NO_REPLICA;
use super::routing_epoch::{self, await_routing_epoch};
use super::{AppendRejection, Router};
use crate::{Broker, ClientQuotas, QuotaClient, Throttle};

/// The client id under which ACLs and quotas apply to browsing, and with which it publishes.
pub const BROWSER_CLIENT_ID: &str = "highwater-console";

/// How long the ISR may take to acknowledge a write.
pub const WRITE_TIMEOUT: Duration = Duration::from_secs(8);

/// A request that its quota would delay for longer is rejected.
const QUOTA_PAUSE_MAX: Duration = Duration::from_secs(2);

/// For how long one seek looks up timestamps, which may need reads from disk.
const TIMESTAMPS_TIMEOUT: Duration = Duration::from_millis(250);

/// A seek yields to the other tasks of its core after this many partitions.
const TURN_PARTITIONS: usize = 32;

/// How many partitions a seek looks up at once. A lookup by time may wait for the object store.
const CONCURRENT_LOOKUPS: usize = 8;

/// How long a leader may take to report its local start offset.
const LOCAL_START_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request to browse or write failed. The texts are whole sentences for the user. Nothing was
/// written, except possibly after [`BrowseError::OutcomeUnknown`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrowseError {
    /// The request is invalid; a retry fails too.
    #[error("{0}")]
    Invalid(String),
    /// The ACLs deny the request; an operator must allow it.
    #[error("{0}")]
    Denied(String),
    /// The topic, partition or session does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The record exceeds a limit; a retry fails too.
    #[error("{0}")]
    TooLarge(String),
    /// The user's quota is exhausted. Retry after this time.
    #[error("The user's quota is exhausted. Try again in {} s.", .0.as_secs() + 1)]
    Throttled(Duration),
    /// The cluster cannot serve the request now. Retry later.
    #[error("{0}")]
    Unavailable(String),
    /// The write was not acknowledged, for the reason in this clause. Read before writing again.
    #[error("The record may or may not be stored: {0}. Look for it before you send it again.")]
    OutcomeUnknown(String),
}

impl BrowseError {
    /// A write was rejected for the temporary reason in the clause `why`.
    pub fn not_stored(why: &str) -> Self {
        Self::Unavailable(format!(
            "The record was not stored: {why}. Try again later."
        ))
    }
}

/// Waits until the quota `key` of `who` allows a transfer. The caller records its bytes in the
/// result.
///
/// # Errors
/// [`BrowseError::Throttled`].
pub async fn await_quota(
    (runtime, quotas): (&Runtime, &ClientQuotas),
    key: QuotaKey,
    who: &Identity,
) -> Result<Throttle, BrowseError> {
    let (user, client_id) = (who.user(), BROWSER_CLIENT_ID);
    let mut throttle = Throttle::default();
    if throttle.bind(quotas, key, QuotaClient { user, client_id })
        && throttle.allowance(quotas) == 0
    {
        match throttle.pause(quotas) {
            pause if pause > QUOTA_PAUSE_MAX => return Err(BrowseError::Throttled(pause)),
            pause => runtime.sleep(pause).await,
        }
    }
    Ok(throttle)
}

impl Router {
    /// Sends `calls` concurrently to their brokers, which may include this one, and waits at most
    /// `limit`. Returns the responses in order; `None` for a broker that did not respond. With
    /// `needs_one`, returns at the first response, and not before `limit` if there is none.
    pub async fn call_each<R: Request>(
        &self,
        calls: Vec<(BrokerId, R)>,
        limit: Duration,
        needs_one: bool,
    ) -> Vec<Option<Response<R>>> {
        let mut replies: Vec<_> = calls.iter().map(|_| None).collect();
        let send = |(at, (to, call))| (at, Box::pin(self.call_broker(to, call, limit)));
        let mut pending: Vec<_> = calls.into_iter().enumerate().map(send).collect();
        let all = poll_fn(|context| {
            pending.retain_mut(|(at, call)| {
                let polled = call.as_mut().poll(context);
                polled.map(|reply| replies[*at] = reply.ok()).is_pending()
            });
            let is_done = if needs_one {
                replies.iter().any(Option::is_some)
            } else {
                pending.is_empty()
            };
            if is_done {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        timeout(self.broker.runtime(), limit, all).await;
        replies
    }

    /// If a read at `from` would wait for the object store, the offset from which reads do not. This
    /// call never waits for the store, but may ask the leader.
    pub async fn tiered_until(&self, partition: TopicIdPartition, from: Offset) -> Option<Offset> {
        let tier = self
            .broker
            .tiers
            .tier(partition)
            .filter(|tier| (tier.log.start..tier.log.end).contains(&from))?;
        let local = self
            .broker
            .catalog()
            .with_key(partition)
            .and_then(|replica| replica.replica_reader(None).watermarks().ok());
        let start = match local {
            Some(watermarks) => watermarks.offsets.start,
            None => Box::pin(self.local_start(partition, LOCAL_START_TIMEOUT))
                .await
                .unwrap_or(tier.log.end),
        };
        (from < start).then_some(start)
    }

    /// Asks the leader of `partition` once for the first offset on its disk.
    pub async fn local_start(
        &self,
        partition: TopicIdPartition,
        limit: Duration,
    ) -> Option<Offset> {
        let query = SeekQuery {
            topic: partition.topic,
            partitions: vec![(partition.partition, SeekTarget::LocalStart)],
            is_backward: false,
            // A query that may wait reads no timestamp from disk.
            wait_ms: 1,
        };
        let mut results = self.call_leader(partition, query, limit).await.ok()?;
        Some(results.pop()??.offset)
    }

    /// Sends `request`, which appends to `partition`, once to the leader.
    ///
    /// # Errors
    /// [`BrowseError::Unavailable`] or [`BrowseError::OutcomeUnknown`].
    pub async fn write_once<R: Request>(
        &self,
        partition: TopicIdPartition,
        request: R,
    ) -> Result<Response<R>, BrowseError> {
        let no_leader = || BrowseError::not_stored("the partition has no leader");
        let (leader, _) = self.leader(partition).ok_or_else(no_leader)?;
        // Longer than the leader's own timeout, whose response has the reason.
        let limit = WRITE_TIMEOUT + Duration::from_secs(2);
        match Box::pin(self.call_broker(leader, request, limit)).await {
            Ok(reply) => Ok(reply),
            Err(error) if error.may_have_executed() => {
                Err(BrowseError::OutcomeUnknown(error.to_string()))
            }
            Err(error) => Err(BrowseError::not_stored(&error.to_string())),
        }
    }

    /// Like [`Router::call`], but `to` may be this broker, to which `limit` does not apply.
    async fn call_broker<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        limit: Duration,
    ) -> Result<Response<R>, crate::PeerError> {
        let broker = &self.broker;
        if to != broker.metadata().broker() {
            return self.call(to, request, limit).await;
        }

        Ok(self.call_local(request).await)
    }
}

/// Handles [`AppendAt`], and without an `offset`, [`highwater_protocol_peer::AppendOnce`].
pub(crate) async fn handle_append_once(
    broker: &Arc<Broker>,
    key: TopicIdPartition,
    bytes: Bytes,
    offset: Option<Offset>,
) -> Response<AppendAt> {
    // The sender does not retry, and its metadata may be newer.
    await_routing_epoch(broker, routing_epoch::of_batch(&bytes).unwrap_or_default()).await;
    let impossible = |why: String| Err(PeerRejection::Impossible(why));
    let appended = {
        let mut batch =
            match StagedBatch::from_bytes(&bytes, CrcSeed::new(key.topic, key.partition)) {
                Ok(batch) => batch,
                Err(corrupt) => return impossible(corrupt.to_string()),
            };
        let catalog = broker.catalog();
        let Some((partition, topic)) = catalog.with_key(key).zip(catalog.with_id(key.topic)) else {
            return Err(PeerRejection::unavailable(NO_REPLICA));
        };
        append_own(broker, partition, &topic.settings, &mut batch, offset)
    };
    let appended = match appended {
        Ok(appended) => appended,
        Err(AppendRejection::Overtaken) => return Ok(None),
        Err(
            error @ (AppendRejection::TooLarge(_)
            | AppendRejection::Mirrored(_)
            | AppendRejection::Unmappable(..)),
        ) => {
            return impossible(error.to_string());
        }
        // Recovery may find the batch of a failed write.
        Err(AppendRejection::Partition(error @ ProduceError::Log(AppendError::Failed(_)))) => {
            return Ok(Some(Err(error.to_string())));
        }
        Err(error) => return Err(PeerRejection::unavailable(error)),
    };
    if let Ack::Wait(ack) = appended.ack {
        let why = match timeout(broker.runtime(), WRITE_TIMEOUT, ack).await {
            Some(Ok(Ok(()))) => return Ok(Some(Ok(appended.base_offset))),
            Some(Ok(Err(error))) => error.to_string(),
            Some(Err(_)) => "the broker is stopping".to_owned(),
            None => "the ISR did not acknowledge it in time".to_owned(),
        };
        return Ok(Some(Err(why)));
    }
    Ok(Some(Ok(appended.base_offset)))
}

/// Handles [`SeekQuery`].
pub(crate) async fn handle_seek(broker: &Arc<Broker>, query: SeekQuery) -> Response<SeekQuery> {
    // A deposed leader would move a position back to its own log end offset.
    if broker.lease_expired() {
        return Err(PeerRejection::unavailable(
            "another broker may lead the partitions",
        ));
    }
    let (runtime, fetch) = (broker.runtime(), DelayedFetch::new(0));
    let deadline = runtime.mono() + TIMESTAMPS_TIMEOUT;
    let (mut results, mut parked) = (Vec::new(), Vec::new());
    let look_up = async |(index, target)| {
        let replica = broker
            .catalog()
            .with_key(TopicIdPartition::new(query.topic, index))
            .cloned()?;
        if let SeekTarget::Time(time) = target {
            replica.replica_reader(None).prefetch_time(Some(time)).await;
        }
        let result = resolve(broker, &replica, target).await?;
        Some((replica, result))
    };
    let mut lookups = stream::iter(&query.partitions)
        .map(|partition| look_up(*partition))
        .buffered(CONCURRENT_LOOKUPS);
    while let Some(found) = lookups.next().await {
        let (replica, mut result) = found.unzip();
        match replica.as_ref().zip(result.as_mut()) {
            Some((replica, result)) if result.offset < result.end => {
                fetch.wake();
                let left = deadline.saturating_sub(runtime.mono());
                if query.wait_ms == 0 && !left.is_zero() {
                    let lookup = timestamp_of(replica, *result, query.is_backward);
                    result.timestamp = timeout(runtime, left, lookup).await.flatten();
                }
            }
            Some((replica, result)) if query.wait_ms > 0 => {
                parked.push(replica.park(&fetch, Isolation::ReadCommitted, result.end));
            }
            _ => {}
        }
        results.push(result);
        if results.len() % TURN_PARTITIONS == 0 {
            yield_now().await;
        }
    }
    if query.wait_ms > 0 {
        let wait = Duration::from_millis(query.wait_ms.into());
        timeout(runtime, wait, fetch.woken()).await;
    }
    Ok(results)
}

/// Returns `None` unless `replica` is a leader that serves reads.
async fn resolve(broker: &Broker, replica: &Partition, target: SeekTarget) -> Option<SeekResult> {
    let Watermarks { offsets, epoch } = replica.leader_reader(None).watermarks().ok()?;
    let offset = match target {
        SeekTarget::Offset(offset) if offset <= offsets.end => offset,
        SeekTarget::LocalStart => offsets.start,
        SeekTarget::Offset(_) | SeekTarget::End => offsets.last_stable,
        SeekTarget::Time(time) => {
            let found = replica
                .leader_reader(Some(epoch))
                .find_time(time, Isolation::ReadCommitted);
            broker
                .tiers
                .find_time(replica, Some(time), found.ok()?, None)
                .await
                .ok()?
                .map_or(offsets.last_stable, |found| found.offset)
        }
    };
    Some(SeekResult {
        offset: offset.max(broker.tiers.log_start(replica.key(), offsets.start)),
        end: offsets.last_stable,
        timestamp: None,
    })
}

/// See [`SeekResult::timestamp`]. `range` is not empty.
async fn timestamp_of(replica: &Partition, range: SeekResult, is_backward: bool) -> Option<i64> {
    let budget = ReadBudget {
        max_bytes: 1,
        at_least_one: true,
        encoded: None,
        may_block: false,
    };
    let at = if is_backward {
        Offset(range.end.0 - 1)
    } else {
        range.offset
    };
    let read =
        replica
            .leader_reader(None)
            .read_with_prefetch(at, budget, Isolation::ReadUncommitted);
    let Readable::Stored { bytes, seed, .. } = read.await.ok()? else {
        unreachable!("the budget excludes the tail cache")
    };
    Some(if is_backward {
        (BatchHead::parse(&bytes, Position(0), seed).ok()??.facts).max_timestamp
    } else {
        FrameView::decode(&bytes, Position(0)).ok()??.timestamp
    })
}
