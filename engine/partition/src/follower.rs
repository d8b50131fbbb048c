//! Replication at a follower: what it reports to its leader, and what it does with the answers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::{LogError, ReplicaError};
use highwater_replication::{EpochEnd, cut_after};
use highwater_runtime::Runtime;
use highwater_types::{LeaderEpoch, Offset, ReplicaPosition, SegmentPlace};

use crate::partition::State;
use crate::ready_set::{Bell, PartitionKey};
use crate::role::Role;
use crate::{Offsets, Partition, Status};

/// The pause before a follower asks again for records that it could not take.
const AGAIN_PAUSE: Duration = Duration::from_millis(250);

/// The same pause while the disk is too full: the leader sends all the records again each time.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(2);

/// What a leader answers to a follower's position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaNews {
    /// Records from the follower's log end on; or, without records, changed watermarks or a roll.
    Records {
        /// The log end that the follower reported.
        from: Offset,
        /// The leader's segment that holds `bytes`; its active segment when `bytes` is empty.
        segment: SegmentPlace,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start.
        log_start: Offset,
        /// Whole stored batches as the leader's file has them; may be empty.
        bytes: Bytes,
    },
    /// The logs differ before the follower's end. Carries the largest epoch in the leader's log at
    /// or below the follower's newest one, and where that epoch ends there (kafka rule 34).
    Diverged(EpochEnd),
    /// The leader's log ends before the follower's end or starts after it (kafka rule 39), or it
    /// does not know the follower's newest epoch.
    OutOfRange {
        /// The leader's log start.
        start: Offset,
        /// The leader's log end.
        end: Offset,
    },
    /// The partition was deleted, or the leadership that the follower follows is over.
    NotLeader,
    /// The leader cannot read the records now.
    Unavailable,
}

impl<R: Runtime> Partition<R> {
    /// The topic's id and the partition's number.
    pub fn key(&self) -> PartitionKey {
        (self.topic_id(), self.name().partition)
    }

    /// Rings `bell` at each news of this partition, for as long as the caller holds the bell.
    /// Answers whether the bell is new here.
    pub fn subscribe(&self, bell: &Arc<Bell>) -> bool {
        self.lock().bells.subscribe(bell)
    }

    /// What this follower reports to its leader; `None` without a leader or while it is not online.
    pub fn position(&self) -> Option<ReplicaPosition> {
        let state = self.lock();
        if !matches!(state.role, Role::Following(Some(_))) || state.status != Status::Online {
            return None;
        }
        let mut reached = state.reached();
        if self.runtime.buggify("bug.unsynced-told-as-synced") {
            reached.synced = reached.end;
        }
        // The disk lost the front of this log: the position asks where the leader's log starts, see
        // [`ReplicaPosition::asks_start`].
        let asks_start = state.lost_from.is_some_and(|hole| hole < reached.start);
        Some(ReplicaPosition {
            topic: self.topic_id(),
            partition: self.name().partition,
            leader_epoch: state.epoch,
            end: reached.end,
            synced: reached.synced,
            last_epoch: state.log.epoch_newest(),
            segment_start: state.log.segment_place().start,
            next_segment: state.log.next_segment(),
            high_watermark: match asks_start {
                true => Offset::ZERO,
                false => state.offsets.high_watermark,
            },
            log_start: match asks_start {
                true => state.log.start(),
                // A deletion counts only once no power loss can undo it here.
                false => state.log.durable_start().min(state.log.start()),
            },
        })
    }

    /// Applies an answer of the leader of `epoch`. An answer of another epoch changes nothing, and
    /// neither do records that do not start at this log's end (kafka rule 37).
    pub fn take_news(self: &Arc<Self>, epoch: LeaderEpoch, news: ReplicaNews) {
        let mut state = self.lock();
        // Planted: an answer from an earlier leadership counts (KAFKA-18991).
        let is_current = state.epoch == epoch || self.runtime.buggify("bug.old-leader-heard");
        let follows = matches!(state.role, Role::Following(Some(_))) && is_current;
        if !follows || state.status != Status::Online || state.is_closed {
            if state.epoch > epoch {
                self.runtime.mark("replica.news-too-late");
            }
            return;
        }
        match news {
            ReplicaNews::Records {
                from,
                segment,
                high_watermark,
                log_start,
                bytes,
            } => {
                if from != state.log.end() || self.begins_anew(&mut state, log_start) {
                    return;
                }
                self.copy(&mut state, segment, &bytes);
                if bytes.is_empty() || state.end_before_loss <= Some(state.log.end()) {
                    // The log has caught up with its leader, or with its own end before the loss.
                    state.end_before_loss = None;
                }
                let follows = self.follow(&mut state, high_watermark, log_start);
                if state.log.end() > from || follows && bytes.is_empty() {
                    // The leader forgets a follower's position when it answers, and may have more:
                    // this reports the position again.
                    state.bells.ring(self.key());
                }
            }
            ReplicaNews::Diverged(leader) => {
                let own = state.log.end_offset_for(leader.epoch).map(|own| EpochEnd {
                    epoch: own.epoch,
                    end: own.end_offset,
                });
                let to = cut_after(leader, own, state.log.end());
                self.cut(&mut state, to);
            }
            ReplicaNews::OutOfRange { start, end } => {
                let own = state.log.end();
                if end < own {
                    self.cut(&mut state, end);
                } else if start > own {
                    self.begin_at(&mut state, start);
                } else {
                    // The leader does not know this log's newest epoch, or did not when it
                    // answered.
                    self.ring_later(AGAIN_PAUSE);
                }
            }
            // Newer metadata, or the leader once its disk works again, brings more.
            ReplicaNews::NotLeader | ReplicaNews::Unavailable => {}
        }
    }

    /// Appends the leader's batches unchanged.
    fn copy(self: &Arc<Self>, state: &mut State<R>, segment: SegmentPlace, bytes: &Bytes) {
        if !bytes.is_empty() && state.config.no_room.load(Ordering::Relaxed) {
            // The space that is left is for metadata: only its changes can free more.
            self.runtime.mark("replica.no-room");
            return self.ring_later(NO_ROOM_PAUSE);
        }
        let now_ms = self.runtime.wall_ms();
        let epoch = state.epoch;
        match state.log.append_replicated(bytes, segment, epoch, now_ms) {
            Ok(appended) => {
                state.appended_bytes += bytes.len() as u64;
                let appended_bytes = state.appended_bytes;
                state.offsets.appended(appended.end);
                state.marks.push(appended.end, appended_bytes);
                if appended.rolled {
                    self.runtime.mark("replica.rolled");
                }
                if state.config.fsync || appended.rolled {
                    self.start_sync(state);
                }
            }
            Err(ReplicaError::Full(_)) => {
                self.runtime.mark("replica.full");
                self.ring_later(AGAIN_PAUSE);
            }
            // The log takes records again after a sync, and the end of that sync rings the bells.
            Err(ReplicaError::Unsynced) => self.start_sync(state),
            Err(error) => match state.log.failure().cloned() {
                Some(failure) => self.disk_failed(state, failure),
                None => {
                    // The records were damaged on the way or at the leader: ask for them again.
                    self.runtime.mark("replica.refused");
                    self.runtime
                        .log(format_args!("{}: records refused: {error}", self.name()));
                    self.ring_later(AGAIN_PAUSE);
                }
            },
        }
    }

    /// Reports this replica's position again after `pause`: the leader then sends again what the
    /// log could not take.
    fn ring_later(self: &Arc<Self>, pause: Duration) {
        let partition = Arc::clone(self);
        self.runtime.spawn("replica-again", async move {
            partition.runtime.sleep(pause).await;
            let key = partition.key();
            partition.lock().bells.ring(key);
        });
    }

    /// Takes over the leader's high watermark and log start, as far as this log reaches
    /// (kafka rule 11). Answers whether the log start was taken over and is durable. If not, the
    /// bells ring once it is, or when another try is worthwhile.
    fn follow(
        self: &Arc<Self>,
        state: &mut State<R>,
        high_watermark: Offset,
        log_start: Offset,
    ) -> bool {
        let (end, mut follows) = (state.log.end(), true);
        if log_start > state.log.start() && log_start <= end {
            match state.log.follow_start(log_start) {
                Ok(start) => {
                    state.offsets.trimmed(start.max(state.offsets.start));
                    self.start_sync(state);
                }
                Err(error) => {
                    follows = false;
                    self.runtime
                        .log(format_args!("{}: old records stay: {error}", self.name()));
                    self.ring_later(AGAIN_PAUSE);
                }
            }
        }
        if follows && state.log.durable_start() < log_start {
            follows = false;
            if state.log.lacks_space_for_start() {
                state.log.publish_start();
                self.ring_later(AGAIN_PAUSE);
            } else {
                self.start_sync(state);
            }
        }
        let high_watermark = match self.runtime.buggify("bug.follower-commits-all") {
            true => end,
            false => high_watermark,
        };
        self.commit_to(state, high_watermark.min(end));
        follows
    }

    /// Cuts the log at `to`: the leader does not have the records from there on.
    pub(crate) fn cut(self: &Arc<Self>, state: &mut State<R>, to: Offset) {
        let (end, committed) = (state.log.end(), state.offsets.high_watermark);
        let now_ms = self.runtime.wall_ms();
        // After a restart the high watermark is unknown, but metadata still tells of the unclean
        // election.
        let why = match state.began_uncleanly() {
            true => "they are lost, where no other replica had them (unclean leader election)",
            false => "they were not committed, and the new leader has others or none",
        };
        let cut = if to < committed {
            // Readers may have the cut records mapped into memory: no file may be shortened.
            self.runtime.mark("replica.lost-committed");
            self.runtime.log(format_args!(
                "partition {}: the new leader lacks committed records: those from offset {to} to \
                 {committed} are lost (unclean leader election)",
                self.name()
            ));
            state.log.truncate_keeping_files(to, now_ms)
        } else {
            state.log.truncate_to(to, now_ms)
        };
        match cut {
            Ok(new_end) => {
                self.runtime.mark("replica.truncated");
                if new_end < end {
                    self.runtime.log(format_args!(
                        "partition {}: the records from offset {new_end} to {end} are cut: {why}",
                        self.name()
                    ));
                }
                state.offsets.cut(state.log.start(), new_end);
                state.marks.cut(new_end);
                state.lost_from = state.lost_from.filter(|hole| *hole < new_end);
                state.lost_end_from = state.lost_end_from.filter(|hole| *hole < new_end);
                self.start_sync(state);
                state.bells.ring(self.key());
            }
            Err(error) => self.not_cut(state, &error),
        }
    }

    /// The leader's log starts after this one ends: starts over, empty, at `start`.
    fn begin_at(self: &Arc<Self>, state: &mut State<R>, start: Offset) {
        let now_ms = self.runtime.wall_ms();
        match state.log.restart(start, now_ms) {
            Ok(()) => {
                self.runtime.mark("replica.restarted");
                let committed = state.offsets.high_watermark;
                state.offsets = Offsets::at(start, start);
                if self.runtime.buggify("bug.restart-keeps-watermark") {
                    state.offsets.high_watermark = committed;
                }
                state.offsets.check();
                state.marks.cut(start);
                self.start_sync(state);
                state.bells.ring(self.key());
            }
            Err(error) => self.not_cut(state, &error),
        }
    }

    pub(crate) fn not_cut(self: &Arc<Self>, state: &mut State<R>, error: &LogError) {
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(state, failure),
            // Tried again after a sync, or once there is space.
            None => {
                self.runtime
                    .log(format_args!("{}: not cut yet: {error}", self.name()));
                self.start_sync(state);
                self.ring_later(AGAIN_PAUSE);
            }
        }
    }
}
