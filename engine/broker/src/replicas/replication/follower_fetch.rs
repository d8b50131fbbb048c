//! Follower fetches on the leader: responds as soon as there is new data for any of the follower's
//! partitions.
//!
//! `service/dispatch.rs` passes the positions of each fetch and `Progress` notice to
//! [`FollowerSessions::record_positions`], which may advance high watermarks. A fetch then waits in
//! [`FollowerSessions::handle_fetch`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::ReadySet;
use highwater_protocol_peer::{PartitionFetchResponse, ReplicaFetch};
use highwater_runtime::Lock;
use highwater_runtime::task::timeout;
use highwater_types::{FetchResult, MemoryKind, ReplicaPosition, TopicId, TopicIdPartition};

use super::compression::compress;
use super::copy_slots::CopySlots;
use super::positions::Positions;
use super::shared_blocks::SharedBlocks;
use super::throttle::{Budget, Deferred, Throttled, effective_rate};
use crate::base::context::BrokerContext;
use crate::base::peer::Caller;
use crate::replicas::replication::throttle::ReplicationThrottle;

/// The minimum remaining space, in bytes, for adding another partition to a response.
const SPACE_BYTES_MIN: usize = 1 << 10;

/// How long a follower may take to report a new position after a response. After that the response
/// is considered lost and its contents are sent again.
const RESEND_TIMEOUT: Duration = Duration::from_secs(6);

/// The fetch session of one follower connection.
struct FollowerSession {
    from: Caller,
    /// Larger for a newer connection. Positions are applied in this order, so that those of a
    /// node's newest connection win.
    number: u64,
    /// Notified by every partition in the session.
    ready: Arc<ReadySet>,
    state: Lock<SessionState>,
}

impl FollowerSession {
    fn awaits_follower_allowance(&self) -> bool {
        self.state.lock().deferred.awaits_follower()
    }
}

/// What decides the contents of the next response on one connection.
#[derive(Default)]
struct SessionState {
    positions: Positions,
    copy_slots: CopySlots,
    /// The unthrottled partition that was most recently included in a response.
    last_unthrottled: Option<TopicIdPartition>,
    /// The same among the throttled partitions, which take turns separately.
    last_throttled: Option<TopicIdPartition>,
    deferred: Deferred,
    /// When the last fetch arrived.
    last_fetch_at: Option<Duration>,
}

/// The response to one fetch, before compression.
#[derive(Default)]
struct FetchResponse {
    partitions: Vec<PartitionFetchResponse>,
    /// The indexes of the `partitions` that count against the leader's rate.
    leader_throttled: Vec<usize>,
}

/// Orders the ready partitions round-robin, starting after `last`.
///
/// This keeps a partition with a large backlog from starving the others, whose followers would drop
/// out of the ISR while their producers wait.
fn round_robin(
    ready: &BTreeSet<TopicIdPartition>,
    last: Option<TopicIdPartition>,
) -> Vec<TopicIdPartition> {
    let (after_last, up_to_last): (Vec<_>, Vec<_>) =
        ready.iter().partition(|key| Some(**key) > last);
    [after_last, up_to_last].concat()
}

/// The fetch sessions of this broker's followers.
///
/// Invariant: the sessions have distinct numbers, so their positions are applied in a total order.
pub(crate) struct FollowerSessions {
    ctx: Arc<BrokerContext>,
    /// Notified of partitions whose ISR may have to change now.
    isr_changes: Arc<ReadySet>,
    by_connection: Lock<BTreeMap<u64, Arc<FollowerSession>>>,
    /// Enforces `leader.replication.throttled.rate`.
    throttle: ReplicationThrottle,
    blocks: Arc<SharedBlocks>,
}

impl FollowerSessions {
    pub(crate) fn new(ctx: &Arc<BrokerContext>, isr_changes: &Arc<ReadySet>) -> Arc<Self> {
        let memory = ctx.limit_monitor.memory();
        let cache_bytes = memory.budget().size_max(MemoryKind::CompressedCache);
        let cache_gauge = memory.gauge(MemoryKind::CompressedCache);
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            isr_changes: Arc::clone(isr_changes),
            by_connection: Lock::default(),
            throttle: ReplicationThrottle::default(),
            blocks: Arc::new(SharedBlocks::new(cache_bytes, cache_gauge)),
        })
    }

    /// Drops the compressed blocks that were not used since the last call.
    pub(crate) fn release_idle(&self) {
        self.blocks.release_idle();
    }

    fn session_of(&self, from: &Caller) -> Arc<FollowerSession> {
        let mut sessions = self.by_connection.lock();
        let newest = sessions.values().map(|session| session.number).max();
        let session = sessions.entry(from.connection).or_insert_with(|| {
            Arc::new(FollowerSession {
                from: *from,
                number: newest.map_or(0, |newest| newest + 1),
                ready: ReadySet::new(),
                state: Lock::default(),
            })
        });
        Arc::clone(session)
    }

    /// Drops the session of a closed connection. The positions from the follower's other
    /// connections are applied again, because stale ones from this connection may have overwritten
    /// them.
    pub(crate) fn close(&self, from: &Caller) {
        let mut sessions = self.by_connection.lock();
        let closed = sessions.remove(&from.connection);
        let has_other = sessions
            .values()
            .any(|session| session.from.node == from.node);
        drop(sessions);
        let last_fetch_at = closed.and_then(|session| session.state.lock().last_fetch_at);
        if let Some(last_fetch_at) = last_fetch_at.filter(|_| !has_other) {
            // An idle partition gets no positions, so it cannot notice that they have stopped.
            for partition in self.ctx.catalog().partitions() {
                partition.on_follower_disconnected(from.node, last_fetch_at);
            }
        }
        self.reapply_session_positions(|session| session.from.node == from.node, |_| true);
    }

    /// Records the positions that a follower reports, and removes the partitions that it no longer
    /// follows.
    pub(crate) fn record_positions(
        &self,
        from: &Caller,
        positions: &[ReplicaPosition],
        forgotten: &[TopicIdPartition],
    ) {
        let session = self.session_of(from);
        let mut state = session.state.lock();
        state.positions.update(positions, forgotten);
        // Applied under the lock, so that an older position cannot overwrite this one.
        self.apply_positions(&session, positions);
    }

    /// Applies the known follower positions again after a metadata change. A follower may have
    /// reported them before this broker knew of the replica, the partition or its own leadership,
    /// and does not report them twice.
    pub(crate) fn reapply_positions(&self, is_topic_selected: impl Fn(TopicId) -> bool) {
        self.reapply_session_positions(|_| true, is_topic_selected);
    }

    fn reapply_session_positions(
        &self,
        is_session_selected: impl Fn(&FollowerSession) -> bool,
        is_topic_selected: impl Fn(TopicId) -> bool,
    ) {
        let mut sessions: Vec<Arc<FollowerSession>> = {
            let sessions = self.by_connection.lock();
            let selected = sessions
                .values()
                .filter(|session| is_session_selected(session));
            selected.map(Arc::clone).collect()
        };
        sessions.sort_unstable_by_key(|session| session.number);
        for pair in sessions.windows(2) {
            assert_ne!(
                pair[0].number, pair[1].number,
                "the connections {} and {} have the same session number",
                pair[0].from.connection, pair[1].from.connection
            );
        }
        for session in sessions {
            let state = session.state.lock();
            let reported = state
                .positions
                .pending()
                .filter(|reported| is_topic_selected(reported.topic));
            self.apply_positions(&session, reported);
        }
    }

    /// Applies `positions` to the partitions that this broker leads.
    ///
    /// Only the follower's registered incarnation counts: positions from an earlier one are
    /// ignored, and those from a newer one wait until it is registered.
    fn apply_positions<'a>(
        &self,
        session: &FollowerSession,
        positions: impl IntoIterator<Item = &'a ReplicaPosition>,
    ) {
        let Caller {
            node, incarnation, ..
        } = session.from;
        let state = self.ctx.metadata.state();
        let current = state.broker(node).map(|broker| broker.incarnation);
        drop(state);
        if current != Some(incarnation) {
            return;
        }
        let catalog = self.ctx.catalog();
        for position in positions {
            let key = TopicIdPartition::new(position.topic, position.partition);
            if let Some(partition) = catalog.with_key(key) {
                partition.subscribe(&session.ready);
                if partition.update_follower(node, incarnation, position) {
                    self.isr_changes.notify(key);
                }
                session.ready.notify(key);
            }
        }
    }

    /// Handles [`ReplicaFetch`]: responds as soon as any partition has something to return, or when
    /// the fetch's wait time expires.
    pub(crate) async fn handle_fetch(
        &self,
        from: &Caller,
        fetch: &ReplicaFetch,
    ) -> Vec<PartitionFetchResponse> {
        let ctx = &self.ctx;
        let session = self.session_of(from);
        session.state.lock().last_fetch_at = Some(ctx.runtime.mono());
        let wait = Duration::from_millis(u64::from(fetch.wait_ms));
        let deadline = ctx.runtime.mono() + wait;
        let mut follower_allowance = fetch.throttled_bytes_max as usize;
        let mut is_allowance_stale = false;
        loop {
            let rate = effective_rate(ctx, ctx.settings().quotas.leader_rate);
            let now = ctx.runtime.mono();
            let allowance = self.throttle.allowance(rate, now);
            let budget = Budget {
                leader: allowance.bytes,
                follower: follower_allowance,
            };
            let FetchResponse {
                partitions,
                leader_throttled,
            } = self.read_for_session(&session, fetch.bytes_max as usize, budget);
            let wait_left = deadline.saturating_sub(ctx.runtime.mono());
            let needs_allowance = is_allowance_stale && session.awaits_follower_allowance();
            if !partitions.is_empty() || wait_left.is_zero() || needs_allowance || ctx.is_stopping()
            {
                self.resend_expired(&session);
                let setting = ctx.settings().peer_compression;
                let partitions = compress(&ctx.runtime, &self.blocks, setting, partitions).await;
                for index in leader_throttled {
                    self.throttle
                        .record(payload_len(&partitions[index].result), ctx.runtime.mono());
                }
                return partitions;
            }
            let wait_left = wait_left.min(allowance.retry_in);
            timeout(&ctx.runtime, wait_left, session.ready.notified()).await;
            // A reassignment starts right after its throttle is set, which a waiting fetch does not
            // reflect. So a throttled partition ends an unlimited fetch instead of joining it.
            if fetch.throttled_bytes_max == u32::MAX {
                follower_allowance = 0;
                is_allowance_stale = true;
            }
        }
    }

    /// Makes the next response repeat data that was sent more than [`RESEND_TIMEOUT`] ago to a
    /// follower that has reported no position since.
    fn resend_expired(&self, session: &FollowerSession) {
        let sent_before = self.ctx.runtime.mono().saturating_sub(RESEND_TIMEOUT);
        let expired = session.state.lock().positions.restore_expired(sent_before);
        for key in expired {
            self.ctx.runtime.mark("replica.response-resent");
            session.ready.notify(key);
        }
    }

    /// Reads the data that one session's follower is missing, up to about `bytes_max` bytes.
    /// Throttled partitions come last, and stay within `budget`.
    fn read_for_session(
        &self,
        session: &FollowerSession,
        bytes_max: usize,
        mut budget: Budget,
    ) -> FetchResponse {
        let catalog = self.ctx.catalog();
        let follower = session.from.node;
        let (me, now) = (self.ctx.metadata.broker(), self.ctx.runtime.mono());
        let mut state = session.state.lock();
        state.deferred.release(budget, &session.ready);
        let rebalance = self.ctx.throttled_rebalance();
        let throttle_of =
            |key| Throttled::on_leader(&catalog, rebalance.as_deref(), key, me, follower);
        let mut ready = session.ready.take();
        let throttled = ready.extract_if(.., |key| throttle_of(*key).is_some());
        let throttled = round_robin(&throttled.collect(), state.last_throttled);
        let throttled = throttled.into_iter().map(|key| (key, throttle_of(key)));
        let unthrottled = round_robin(&ready, state.last_unthrottled).into_iter();
        let mut response = FetchResponse::default();
        let mut bytes_left = bytes_max;
        for (key, throttled) in unthrottled.map(|key| (key, None)).chain(throttled) {
            let Some(position) = state.positions.get(key) else {
                continue;
            };
            let partition = catalog.with_key(key);
            if !partition
                .is_some_and(|partition| partition.is_copying_packed_segment(follower, &position))
            {
                state.copy_slots.release(key);
            } else if !state.copy_slots.acquire(key, position.end, now) {
                continue;
            }
            if let Some(throttled) = throttled.filter(|throttled| budget.available(*throttled) == 0)
            {
                state.deferred.insert(key, throttled, budget);
                continue;
            }
            if bytes_left < SPACE_BYTES_MIN && !response.partitions.is_empty() {
                // The response is full: leave this partition for a later one.
                session.ready.notify(key);
                continue;
            }
            // While there is nothing to send, or the partition is not open yet, the position stays
            // pending.
            let limit = throttled.map_or(bytes_left, |throttled| {
                bytes_left.min(budget.available(throttled))
            });
            let Some(partition) = partition else { continue };
            let Some(result) = partition.read_for_follower(follower, &position, limit) else {
                continue;
            };
            let len = payload_len(&result);
            bytes_left = bytes_left.saturating_sub(len);
            response.partitions.push(PartitionFetchResponse {
                topic: key.topic,
                partition: key.partition,
                leader_epoch: position.leader_epoch,
                result,
                is_compressed: false,
            });
            state.positions.on_response(key, now);
            match throttled {
                Some(throttled) => {
                    budget.spend(throttled, len);
                    if throttled.by_leader {
                        response
                            .leader_throttled
                            .push(response.partitions.len() - 1);
                    }
                    state.last_throttled = Some(key);
                }
                None => state.last_unthrottled = Some(key),
            }
        }
        state.copy_slots.wake(&session.ready, now);
        response
    }
}

fn payload_len(result: &FetchResult) -> usize {
    match result {
        FetchResult::Records { bytes, .. } => bytes.len(),
        FetchResult::Producers(page) => page.snapshot.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_with_a_backlog_waits_for_all_others_before_its_next_turn() {
        let [a, b, c] =
            [1, 2, 3].map(|partition| TopicIdPartition::new(TopicId([7; 16]), partition));
        assert_eq!(round_robin(&[a, b, c].into(), None), [a, b, c]);
        assert_eq!(round_robin(&[a, b, c].into(), Some(a)), [b, c, a]);
        assert_eq!(round_robin(&[a, c].into(), Some(b)), [c, a]);
        assert_eq!(round_robin(&[a, b].into(), Some(c)), [a, b]);
    }
}
