//! The follower side of replication: reports the fetch position and applies the leader's responses.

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

/// The backoff before a follower refetches records that it could not append.
const AGAIN_PAUSE: Duration = Duration::from_millis(250);

/// The backoff while the disk is full. It is longer because the leader resends the records each
/// time.
const NO_ROOM_PAUSE: Duration = Duration::from_secs(2);

/// The leader's response to a follower fetch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaNews {
    /// Records from the follower's log end offset on. Without records, it carries new watermarks or
    /// a segment roll.
    Records {
        /// The follower's fetch offset.
        from: Offset,
        /// The leader's segment that holds `bytes`; its active segment when `bytes` is empty.
        segment: SegmentPlace,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
        /// Whole batches, exactly as in the leader's segment file. May be empty.
        bytes: Bytes,
    },
    /// The follower's log has diverged. Carries the leader's largest epoch at or below the
    /// follower's latest one, and its end offset on the leader (KIP-595 `DivergingEpoch`; kafka
    /// rule 34).
    Diverged(EpochEnd),
    /// The fetch offset is outside the leader's log (kafka rule 39), or the leader does not know
    /// the follower's latest epoch.
    OutOfRange {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
    /// The partition was deleted, or the follower's leader epoch is stale.
    NotLeader,
    /// The leader cannot read the records now.
    Unavailable,
}

impl<R: Runtime> Partition<R> {
    /// The topic id and partition index.
    pub fn key(&self) -> PartitionKey {
        (self.topic_id(), self.name().partition)
    }

    /// Subscribes `bell` to changes of this partition until the caller drops it. Returns `false` if
    /// it was already subscribed.
    pub fn subscribe(&self, bell: &Arc<Bell>) -> bool {
        self.lock().bells.subscribe(bell)
    }

    /// The fetch position to send to the leader; `None` unless this is an online follower with a
    /// leader.
    pub fn position(&self) -> Option<ReplicaPosition> {
        let state = self.lock();
        if !matches!(state.role, Role::Following(Some(_))) || state.status != Status::Online {
            return None;
        }
        let mut reached = state.reached();
        if self.runtime.buggify("bug.unsynced-reported-as-synced") {
            reached.synced = reached.end;
        }
        // If the disk lost the head of this log, the position requests the leader's log start
        // offset; see [`ReplicaPosition::asks_start`].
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
                // Report a deletion only once it is durable.
                false => state.log.durable_start().min(state.log.start()),
            },
        })
    }

    /// Applies a fetch response from the leader of `epoch`. Ignores responses from another epoch,
    /// and records that do not start at the local log end offset (kafka rule 37).
    pub fn take_news(self: &Arc<Self>, epoch: LeaderEpoch, news: ReplicaNews) {
        let mut state = self.lock();
        // Planted bug: a response from an earlier leader epoch is applied (KAFKA-18991).
        let is_current = state.epoch == epoch || self.runtime.buggify("bug.stale-fetch-accepted");
        let follows = matches!(state.role, Role::Following(Some(_))) && is_current;
        if !follows || state.status != Status::Online || state.is_closed {
            if state.epoch > epoch {
                self.runtime.mark("replica.stale-response");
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
                    // The leader drops a follower's position when it responds, and may have more
                    // records. Have the fetcher send the position again.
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
                    // The leader does not know this log's latest epoch, or did not when it
                    // responded.
                    self.ring_later(AGAIN_PAUSE);
                }
            }
            // Wait for a metadata update, or for the leader's disk to recover.
            ReplicaNews::NotLeader | ReplicaNews::Unavailable => {}
        }
    }

    /// Appends the leader's batches unchanged.
    fn copy(self: &Arc<Self>, state: &mut State<R>, segment: SegmentPlace, bytes: &Bytes) {
        if !bytes.is_empty() && state.config.no_room.load(Ordering::Relaxed) {
            // The remaining space is reserved for metadata, since only metadata changes can free
            // more.
            self.runtime.mark("replica.low-space");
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
            // The log accepts records again after a sync, whose completion notifies the fetcher.
            Err(ReplicaError::Unsynced) => self.start_sync(state),
            Err(error) => match state.log.failure().cloned() {
                Some(failure) => self.disk_failed(state, failure),
                None => {
                    // The records were corrupted in transit or on the leader. Refetch them.
                    self.runtime.mark("replica.batch-rejected");
                    self.runtime.log(format_args!(
                        "{}: fetched batch rejected: {error}",
                        self.name()
                    ));
                    self.ring_later(AGAIN_PAUSE);
                }
            },
        }
    }

    /// Notifies subscribers after `pause`, so that the fetcher refetches the records that the log
    /// could not append.
    fn ring_later(self: &Arc<Self>, pause: Duration) {
        let partition = Arc::clone(self);
        self.runtime.spawn("replica-again", async move {
            partition.runtime.sleep(pause).await;
            let key = partition.key();
            partition.lock().bells.ring(key);
        });
    }

    /// Adopts the leader's high watermark and log start offset, bounded by the local log end (kafka
    /// rule 11). Returns whether the log start offset was adopted and is durable. If not,
    /// subscribers are notified once it is, or when a retry is due.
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
                    self.runtime.log(format_args!(
                        "{}: cannot advance log start: {error}",
                        self.name()
                    ));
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

    /// Truncates the log to `to`, where it diverges from the leader's.
    pub(crate) fn cut(self: &Arc<Self>, state: &mut State<R>, to: Offset) {
        let (end, committed) = (state.log.end(), state.offsets.high_watermark);
        let now_ms = self.runtime.wall_ms();
        // After a restart the high watermark is unknown, but the metadata still records the unclean
        // election.
        let why = match state.began_uncleanly() {
            true => "records are lost unless another replica has them (unclean leader election)",
            false => "the records were not committed and the new leader does not have them",
        };
        let cut = if to < committed {
            // Readers may have the committed records memory-mapped, so no file may be shortened.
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
                        "partition {}: truncated from offset {end} to {new_end}: {why}",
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

    /// Discards the log and restarts it at `start`, because the leader's log starts after the local
    /// log end. Kafka: `truncateFullyAndStartAt`.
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
            // Retried after a sync, or once there is space.
            None => {
                self.runtime.log(format_args!(
                    "{}: truncation deferred: {error}",
                    self.name()
                ));
                self.start_sync(state);
                self.ring_later(AGAIN_PAUSE);
            }
        }
    }
}
