//! The follower side of replication: reports the fetch position and applies the leader's responses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::ReplicaError;
use highwater_runtime::interval;
use highwater_types::{FetchResult, LeaderEpoch, Offset, ReplicaPosition, SegmentBoundary, plant};

use crate::Partition;
use crate::replica_state::ReplicaState;

/// The backoff while the disk is full. It is long because the leader sends the records again each time.
const DISK_FULL_BACKOFF: Duration = Duration::from_secs(2);

/// Replication: the follower's side.
impl Partition {
    /// The fetch position to send to the leader: Kafka's fetch offset and last fetched epoch, plus the
    /// fsynced offset. `None` unless this is an online follower with a leader.
    ///
    /// Also `None` while a truncation, or producer state from the leader, is not fsynced: the leader
    /// takes a position as proof that a crash cannot restore this replica's diverged records.
    pub fn position(&self) -> Option<ReplicaPosition> {
        let state = self.lock();
        if state.role.followed_leader().is_none() || !state.lifecycle.is_online() {
            return None;
        }
        if state.log.has_unsynced_producers() || state.log.has_unsynced_truncation() {
            return None;
        }
        let local = state.local_offsets();
        let synced = local.synced;
        plant!("unsynced-reported-as-synced" => let synced = local.end);
        // If the disk lost the oldest records, the position requests the leader's log start
        // offset; see [`ReplicaPosition::requests_log_start`].
        let requests_log_start = state.lost.head(local.start).is_some();
        Some(ReplicaPosition {
            topic: state.key.topic,
            partition: self.name().partition,
            leader_epoch: state.epoch,
            end: local.end,
            synced,
            last_epoch: state.log.epochs().newest(),
            segment_start: state.log.local().active_segment().start,
            next_segment: state.log.local().next_segment(),
            high_watermark: if requests_log_start {
                Offset::ZERO
            } else {
                state.offsets.high_watermark
            },
            log_start: if requests_log_start {
                state.log.start()
            } else {
                // Report a deletion only once it is durable.
                state.log.durable_start().min(state.log.start())
            },
            compaction: state.log.compaction(),
            replicas_clean: state.cleaning.replicas,
            missing_producers: state.log.producers().missing_from(),
            requests_restart: state.cleaning.requests_restart,
        })
    }

    /// Applies a fetch response from the leader of `epoch`. Ignores responses from another epoch,
    /// and records that do not start at the local log end offset (KAFKA-18991). Kafka:
    /// `processPartitionData`.
    pub fn apply_fetch_result(&self, epoch: LeaderEpoch, result: FetchResult) {
        let mut state = self.lock();
        let is_current = state.epoch == epoch;
        plant!("stale-fetch-accepted" => let is_current = true);
        let is_following = state.role.followed_leader().is_some() && is_current;
        if !is_following || !state.lifecycle.is_writable() {
            if state.epoch > epoch {
                self.runtime.mark("replica.stale-response");
            }
            return;
        }
        match result {
            FetchResult::Records {
                from,
                segment,
                high_watermark,
                log_start,
                compaction,
                replicas_clean,
                bytes,
            } => {
                if from != state.log.end() || state.refetch_lost_head(log_start) {
                    return;
                }
                state.cleaning.replicas = replicas_clean;
                if !bytes.is_empty() && !state.prepare_for_compacted(compaction, log_start) {
                    return;
                }
                state.append_as_follower(segment, &bytes);
                let end = state.log.end();
                state.lost.on_fetch(end, bytes.is_empty());
                let is_start_adopted = state.adopt_leader_offsets(high_watermark, log_start);
                if state.log.end() > from || (is_start_adopted && bytes.is_empty()) {
                    // The leader drops a follower's position when it responds, and may have more
                    // records. Have the fetcher send the position again.
                    state.notify_subscribers();
                }
            }
            FetchResult::Diverged(leader) => state.handle_divergence(leader),
            FetchResult::OutOfRange { start, end } => state.handle_out_of_range(start, end),
            FetchResult::Producers(page) => state.install_producers(&page),
            FetchResult::Restart {
                start,
                restart_epoch,
            } => state.restart_log(start, restart_epoch),
            // Wait for a metadata update, or for the leader's disk to recover.
            FetchResult::NotLeader | FetchResult::Unavailable => {}
        }
    }

    /// Makes the replica fetcher send the position again after at most `pause`.
    pub fn refetch_after(&self, pause: Duration) {
        self.lock().refetch_after(pause);
    }
}

impl ReplicaState {
    /// Appends the leader's batches unchanged. Kafka: `UnifiedLog.appendAsFollower`.
    fn append_as_follower(&mut self, segment: SegmentBoundary, bytes: &Bytes) {
        if !bytes.is_empty() && self.config.disk_full.load(Ordering::Relaxed) {
            // The remaining space is reserved for metadata, since only metadata changes can free
            // more.
            self.runtime.mark("replica.low-space");
            return self.refetch_after(DISK_FULL_BACKOFF);
        }
        let now_ms = self.runtime.wall_ms();
        let epoch = self.epoch;
        match self.log.append_replicated(bytes, segment, epoch, now_ms) {
            Ok(appended) => {
                self.offsets.advance_end(appended.end);
                self.append_sizes.push(appended.end, bytes.len() as u64);
                if appended.rolled {
                    self.runtime.mark("replica.rolled");
                }
                if self.config.fsync || appended.rolled || self.log.has_unsynced_marker() {
                    self.start_sync();
                }
            }
            Err(ReplicaError::Full(_)) => {
                self.runtime.mark("replica.full");
                self.refetch_after(interval::DISK_RETRY);
            }
            // The log accepts records again after a sync, whose completion notifies the fetcher.
            Err(ReplicaError::Unsynced) => self.start_sync(),
            Err(error) => match self.log.failure().cloned() {
                Some(failure) => self.on_disk_failure(failure),
                None => {
                    // The records were corrupted in transit or on the leader. Refetch them.
                    self.runtime.mark("replica.batch-rejected");
                    log_replica!(
                        warn,
                        self,
                        "{}: fetched batch rejected: {error}",
                        self.name()
                    );
                    self.refetch_after(interval::DISK_RETRY);
                }
            },
        }
    }

    /// See [`Partition::refetch_after`]. Calls share one timer: a position may be sent twice, so a timer
    /// for each failed fetch would multiply the fetches.
    pub(crate) fn refetch_after(&mut self, pause: Duration) {
        let at = self.runtime.mono() + pause;
        if self.refetch_at.is_some_and(|pending| pending <= at) {
            return;
        }
        self.refetch_at = Some(at);
        let partition = self.partition();
        self.runtime.spawn("refetch-timer", async move {
            partition.runtime.sleep(pause).await;
            let mut state = partition.lock();
            if state.refetch_at == Some(at) {
                state.refetch_at = None;
                state.notify_subscribers();
            }
        });
    }

    /// Adopts the leader's high watermark and log start offset, bounded by the local log end.
    /// Returns whether the log start offset was adopted and is durable. If not, subscribers are
    /// notified once it is, or when a retry is due.
    fn adopt_leader_offsets(&mut self, high_watermark: Offset, log_start: Offset) -> bool {
        let end = self.log.end();
        let mut is_adopted = true;
        if log_start > self.log.start() && log_start <= end {
            match self.log.follow_start(log_start) {
                Ok(start) => {
                    self.offsets.advance_start(start.max(self.offsets.start));
                    self.start_sync();
                }
                Err(error) => {
                    is_adopted = false;
                    log_replica!(
                        warn,
                        self,
                        "{}: cannot advance log start: {error}",
                        self.name()
                    );
                    self.refetch_after(interval::DISK_RETRY);
                }
            }
        }
        if is_adopted && self.log.durable_start() < log_start {
            is_adopted = false;
            if self.log.lacks_space_for_start() {
                self.log.publish_start();
                self.refetch_after(interval::DISK_RETRY);
            } else {
                self.start_sync();
            }
        }
        self.set_high_watermark(high_watermark.min(end));
        is_adopted
    }
}
