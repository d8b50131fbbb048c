//! The leader side of replication: tracks follower positions and serves follower fetches.

use bytes::Bytes;
use highwater_log::ReadError;
use highwater_replication::ReplicaOffsets;
use highwater_types::{BrokerId, FetchResult, Offset, ReplicaPosition, plant};

use crate::Partition;
use crate::replica_state::ReplicaState;
use crate::role::Role;

/// Replication: the leader's side.
impl Partition {
    /// Records the fetch position of follower `broker`. Returns whether the follower may now be
    /// ready to join the ISR. Kafka: `updateFollowerFetchState`.
    ///
    /// A position from another leader epoch is ignored (KIP-320).
    pub fn update_follower(
        &self,
        broker: BrokerId,
        incarnation: u64,
        position: &ReplicaPosition,
    ) -> bool {
        let mut state = self.lock();
        let (now, end) = (self.runtime.mono(), state.log.end());
        let is_log_prefix = state.has_matching_log(position);
        if state.epoch != position.leader_epoch || !is_log_prefix || position.requests_log_start() {
            // A diverged log does not count, however long it is (KIP-595). Neither does a log whose
            // oldest records were lost on disk, until the follower has learned whether the leader
            // still has them.
            return false;
        }
        // The follower still needs the leader's producer state, or must refetch its compacted log.
        let is_incomplete = position.missing_producers.is_some()
            || position.requests_restart
            || state.must_restart_log(broker, position);
        let Role::Leading(leader_state) = &mut state.role else {
            return false;
        };
        if is_incomplete {
            // An earlier position must not get the follower into the ISR either.
            leader_state.remove_follower(broker);
            return false;
        }
        let reached = ReplicaOffsets {
            start: position.log_start,
            end: position.end,
            synced: position.synced,
        };
        leader_state.update_follower(broker, incarnation, reached, end, now);
        let is_outside_isr = !leader_state.isr_state().in_sync.contains(&broker);
        state.log.local_mut().skip_segments(position.next_segment);
        if state.log.is_compacted() {
            state.update_follower_clean(broker, position.compaction.clean);
        }
        if state.followers.update_start(broker, position.log_start) {
            // `Partition::delete_records` may be waiting for this follower's log start offset to
            // advance.
            state.notify_subscribers();
        }
        state.advance_high_watermark();
        if position.log_start > state.offsets.start {
            state.adopt_followers_start();
        }
        is_outside_isr && position.end >= state.offsets.high_watermark
    }

    /// Serves a fetch from `follower` at `position`, with up to about `bytes_max` bytes of
    /// records. Returns `None` if the follower is up to date or cannot be served yet; subscribers
    /// are notified when that changes.
    ///
    /// Reads up to the log end offset, including records that the leader has not fsynced yet.
    pub fn read_for_follower(
        &self,
        follower: BrokerId,
        position: &ReplicaPosition,
        bytes_max: usize,
    ) -> Option<FetchResult> {
        let mut state = self.lock();
        if state.lifecycle.is_deleted() || position.leader_epoch < state.epoch {
            return Some(FetchResult::NotLeader);
        }
        // A leader that does not yet know `follower` as a replica may consider itself the only one. It
        // could then lose unsynced records and write different ones at the same offsets and epoch.
        let is_replica = matches!(&state.role, Role::Leading(leader) if leader.isr_state().replicas.contains(&follower));
        if !is_replica || position.leader_epoch != state.epoch || !state.lifecycle.is_online() {
            // This broker does not know the follower or its epoch yet, or is recovering from a disk
            // failure. Subscribers are notified when that changes.
            return None;
        }
        let (start, end) = (state.log.start(), state.log.end());
        if state.must_restart_log(follower, position) {
            let restart_epoch = state.log.compaction().restart_epoch;
            return Some(FetchResult::Restart {
                start,
                restart_epoch,
            });
        }
        if let Some(divergence) = state.detect_divergence(position) {
            return Some(divergence);
        }
        if let Some(page) = state.read_producers(position) {
            return Some(FetchResult::Producers(page));
        }
        let high_watermark = state.offsets.high_watermark;
        let active_segment = state.log.local().active_segment();
        // Followers roll where the leader did, so even an empty new segment needs a response.
        let has_unseen_roll = active_segment.start == end && position.segment_start != end;
        let knows_leader_offsets = high_watermark.min(position.end) <= position.high_watermark
            && !position.requests_log_start()
            && position.replicas_clean == state.cleaning.replicas;
        if position.end == end
            && !has_unseen_roll
            && knows_leader_offsets
            && start <= position.log_start
        {
            return None;
        }
        let (segment, bytes) = if position.end == end {
            (active_segment, Bytes::new())
        } else {
            if !state.ensure_in_memory(follower, position.end, bytes_max) {
                return None;
            }
            match state.log.replica_read(position.end, bytes_max) {
                Ok(slice) => (slice.segment, slice.bytes),
                Err(error) => {
                    state.on_follower_read_error(error, position.end, bytes_max);
                    return Some(FetchResult::Unavailable);
                }
            }
        };
        Some(FetchResult::Records {
            from: position.end,
            segment,
            high_watermark,
            log_start: start,
            compaction: state.log.compaction(),
            replicas_clean: state.cleaning.replicas,
            bytes,
        })
    }
}

impl ReplicaState {
    /// Returns the response for a follower at `position` that is out of range or has diverged.
    /// It replaces Kafka's OffsetsForLeaderEpoch, as the diverging epoch of a fetch does (KIP-595).
    fn detect_divergence(&self, position: &ReplicaPosition) -> Option<FetchResult> {
        let (start, end) = (self.log.start(), self.log.end());
        if position.end < start {
            return Some(FetchResult::OutOfRange { start, end });
        }
        let last_epoch = position.last_epoch;
        plant!("divergence-ignored" => let last_epoch = None);
        plant!("unknown-epoch-passes" => let last_epoch = if_known(last_epoch, &self.log));
        if let Some(last) = last_epoch {
            match self.log.end_offset_for(last) {
                Some(ours) if ours.epoch == last && ours.end_offset >= position.end => {}
                Some(ours) => return Some(FetchResult::Diverged(ours)),
                None => return Some(FetchResult::OutOfRange { start, end }),
            }
        }
        if let Some(ours) = self.compaction_divergence(position) {
            self.runtime.mark("replica.basis-diverged");
            return Some(FetchResult::Diverged(ours));
        }
        if position.end > end {
            return Some(FetchResult::OutOfRange { start, end });
        }
        None
    }

    /// Returns whether the records at `from` are in the page cache. If not, starts a prefetch and
    /// notifies subscribers when it completes, so that no core blocks on the disk.
    fn ensure_in_memory(&mut self, follower: BrokerId, from: Offset, bytes_max: usize) -> bool {
        if let Some(is_finished) = self.followers.poll_prefetch(follower, from) {
            return is_finished;
        }
        let Some(load) = self.log.local().prefetch(&self.runtime, from, bytes_max) else {
            return true;
        };
        self.runtime.mark("replica.cold-read");
        let now = self.runtime.mono();
        self.followers.begin_prefetch(follower, from, now);
        let partition = self.partition();
        self.runtime.spawn("replica-fetch", async move {
            // The read that follows reports any error.
            let _ = load.await;
            let mut state = partition.lock();
            state.followers.finish_prefetch(follower, from);
            state.notify_subscribers();
        });
        false
    }

    fn on_follower_read_error(&mut self, error: ReadError, from: Offset, bytes_max: usize) {
        if self.suspects.on_failed_replica_read(from, bytes_max) {
            let name = self.name();
            log_replica!(error, self, "{name}: read for a follower failed: {error}");
        }
        self.on_read_error(error);
    }

    /// Whether the follower's log at `position` has not diverged: this log has the follower's
    /// latest epoch, and that epoch ends here at or after the follower's log end offset.
    fn has_matching_log(&self, position: &ReplicaPosition) -> bool {
        if self.compaction_divergence(position).is_some() {
            return false;
        }
        let Some(last) = position.last_epoch else {
            return position.end <= self.log.end();
        };
        let ours = self.log.end_offset_for(last);
        ours.is_some_and(|ours| ours.epoch == last && ours.end_offset >= position.end)
    }
}

/// The planted bug `unknown-epoch-passes`.
#[cfg(debug_assertions)]
fn if_known(
    epoch: Option<highwater_types::LeaderEpoch>,
    log: &highwater_log::Log,
) -> Option<highwater_types::LeaderEpoch> {
    epoch.filter(|epoch| {
        log.end_offset_for(*epoch)
            .is_none_or(|ours| ours.epoch == *epoch)
    })
}
