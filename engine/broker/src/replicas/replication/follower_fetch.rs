//! Follower fetches on the leader: responds as soon as there is new data for any of the follower's
//! partitions.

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
const ROOM_MIN: usize = 1 << 10;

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
    copies: CopySlots,
    /// The unthrottled partition that was most recently included in a response.
    last: Option<TopicIdPartition>,
    /// The same among the throttled partitions, which take turns separately.
    last_throttled: Option<TopicIdPartition>,
    deferred: Deferred,
}

/// Orders the ready partitions round-robin, starting after `last`.
///
/// This keeps a partition with a large backlog from starving the others, whose followers would drop
/// out of the ISR while their producers wait.
fn round_robin(
    rung: &BTreeSet<TopicIdPartition>,
    last: Option<TopicIdPartition>,
) -> Vec<TopicIdPartition> {
    let (first, second): (Vec<_>, Vec<_>) = rung.iter().partition(|key| Some(**key) > last);
    [first, second].concat()
}

/// The fetch sessions of this broker's followers.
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
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            isr_changes: Arc::clone(isr_changes),
            by_connection: Lock::default(),
            throttle: ReplicationThrottle::default(),
            blocks: Arc::new(SharedBlocks::new(
                ctx.limit_monitor
                    .memory()
                    .budget()
                    .size_max(MemoryKind::CompressedCache),
                ctx.limit_monitor
                    .memory()
                    .gauge(MemoryKind::CompressedCache),
            )),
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
        self.by_connection.lock().remove(&from.connection);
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
        let mut of = session.state.lock();
        of.positions.update(positions, forgotten);
        // Applied under the lock, so that an older position cannot overwrite this one.
        self.apply_positions(&session, positions);
    }

    /// Applies the known follower positions again after a metadata change. A follower may have
    /// reported them before this broker knew of the replica, the partition or its own leadership,
    /// and does not report them twice.
    pub(crate) fn reapply_positions(&self, concerns: impl Fn(TopicId) -> bool) {
        self.reapply_session_positions(|_| true, concerns);
    }

    fn reapply_session_positions(
        &self,
        of: impl Fn(&FollowerSession) -> bool,
        concerns: impl Fn(TopicId) -> bool,
    ) {
        let mut sessions: Vec<Arc<FollowerSession>> = {
            let sessions = self.by_connection.lock();
            let chosen = sessions.values().filter(|session| of(session));
            chosen.map(Arc::clone).collect()
        };
        sessions.sort_unstable_by_key(|session| session.number);
        for session in sessions {
            let of = session.state.lock();
            let reported = of
                .positions
                .current()
                .filter(|reported| concerns(reported.topic));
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
        let wait = Duration::from_millis(u64::from(fetch.wait_ms));
        let deadline = ctx.runtime.mono() + wait;
        let (mut follower, mut is_stale) = (fetch.throttled_bytes_max as usize, false);
        loop {
            let (rate, now) = (
                effective_rate(ctx, ctx.settings().quotas.leader_rate),
                ctx.runtime.mono(),
            );
            let allowance = self.throttle.allowance(rate, now);
            let budget = Budget {
                leader: allowance.bytes,
                follower,
            };
            let (update, counted) =
                self.read_for_session(&session, fetch.bytes_max as usize, budget);
            let left = deadline.saturating_sub(ctx.runtime.mono());
            let needs_allowance = is_stale && session.awaits_follower_allowance();
            if !update.is_empty() || left.is_zero() || needs_allowance || ctx.is_stopping() {
                self.resend_expired(&session);
                let setting = ctx.settings().peer_compression;
                let update = compress(&ctx.runtime, &self.blocks, setting, update).await;
                for at in counted {
                    self.throttle
                        .record(payload_len(&update[at].result), ctx.runtime.mono());
                }
                return update;
            }
            let left = left.min(allowance.retry_in);
            timeout(&ctx.runtime, left, session.ready.notified()).await;
            // A reassignment starts right after its throttle is set, which a waiting fetch does not
            // reflect. So a throttled partition ends an unlimited fetch instead of joining it.
            if fetch.throttled_bytes_max == u32::MAX {
                (follower, is_stale) = (0, true);
            }
        }
    }

    /// Makes the next response repeat data that was sent more than [`RESEND_TIMEOUT`] ago to a
    /// follower that has reported no position since.
    fn resend_expired(&self, session: &FollowerSession) {
        let time = self.ctx.runtime.mono().saturating_sub(RESEND_TIMEOUT);
        let old = session.state.lock().positions.restore_expired(time);
        for key in old {
            self.ctx.runtime.mark("replica.response-resent");
            session.ready.notify(key);
        }
    }

    /// Reads the data that one session's follower is missing, up to about `bytes_max` bytes.
    /// Throttled partitions come last, and stay within `budget`. Also returns the indexes of the
    /// responses that count against the leader's rate.
    fn read_for_session(
        &self,
        session: &FollowerSession,
        bytes_max: usize,
        mut budget: Budget,
    ) -> (Vec<PartitionFetchResponse>, Vec<usize>) {
        let (catalog, asker) = (self.ctx.catalog(), session.from.node);
        let (me, now) = (self.ctx.metadata.broker(), self.ctx.runtime.mono());
        let mut of = session.state.lock();
        of.deferred.release(budget, &session.ready);
        let rebalance = self.ctx.throttled_rebalance();
        let throttle_of =
            |key| Throttled::on_leader(&catalog, rebalance.as_deref(), key, [me, asker]);
        let mut ready = session.ready.take();
        let throttled = ready.extract_if(.., |key| throttle_of(*key).is_some());
        let throttled = round_robin(&throttled.collect(), of.last_throttled);
        let throttled = throttled.into_iter().map(|key| (key, throttle_of(key)));
        let unthrottled = round_robin(&ready, of.last).into_iter();
        let (mut all, mut counted, mut room) = (Vec::new(), Vec::new(), bytes_max);
        for (key, throttled) in unthrottled.map(|key| (key, None)).chain(throttled) {
            let Some(position) = of.positions.get(key) else {
                continue;
            };
            let partition = catalog.with_key(key);
            if !partition.is_some_and(|it| it.is_unpacked_by(asker, &position)) {
                of.copies.release(key);
            } else if !of.copies.acquire(key, position.end, now) {
                continue;
            }
            if let Some(throttled) = throttled.filter(|it| budget.room(*it) == 0) {
                of.deferred.insert(key, throttled, budget);
                continue;
            }
            if room < ROOM_MIN && !all.is_empty() {
                // The response is full: leave this partition for a later one.
                session.ready.notify(key);
                continue;
            }
            // While there is nothing to send, or the partition is not open yet, the position stays
            // known.
            let limit = throttled.map_or(room, |it| room.min(budget.room(it)));
            let lacks = partition.and_then(|it| it.read_for_follower(asker, &position, limit));
            let Some(lacks) = lacks else { continue };
            let len = payload_len(&lacks);
            room = room.saturating_sub(len);
            all.push(PartitionFetchResponse {
                topic: key.topic,
                partition: key.partition,
                leader_epoch: position.leader_epoch,
                result: lacks,
                is_compressed: false,
            });
            of.positions.on_response(key, now);
            match throttled {
                Some(throttled) => {
                    budget.spend(throttled, len);
                    counted.extend(throttled.by_leader.then_some(all.len() - 1));
                    of.last_throttled = Some(key);
                }
                None => of.last = Some(key),
            }
        }
        of.copies.wake(&session.ready, now);
        (all, counted)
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
