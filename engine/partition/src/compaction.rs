//! Keeps the replicas of a compacted partition consistent (ADR 23).
//!
//! ```text
//!  follower: CompactionState --fetch position--> leader: lowest and highest `clean`
//!  follower <--fetch response-- leader's CompactionState, CleanOffsets
//! ```
//! A tombstone or marker is removed only below the `clean` offset of every assigned replica. A
//! follower that has missed one all the same, such as a restored directory, discards its log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::{CleanError, ReadError, ResolveLimits};
use highwater_replication::state_for_fetch;
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{
    BrokerId, CleanOffsets, CompactionState, EpochEnd, Offset, ReplicaPosition, plant,
};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{Partition, ReadySet};

/// How long a rewrite waits for the sync jobs that it needs.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// What a replica knows about the cleaning of its partition beyond its own log. Not persisted.
#[derive(Debug, Default)]
pub(crate) struct Cleaning {
    /// Computed by the leader, and adopted by followers.
    pub(crate) replicas: CleanOffsets,
    /// The `clean` offset that each follower last reported, if it is not 0.
    followers: BTreeMap<BrokerId, Offset>,
    /// Shared with every [`CleaningPause`].
    pauses: Arc<()>,
    /// Shared with every guard from [`Partition::suspend_cleaning`].
    suspensions: Arc<()>,
    /// A corrupt segment can be replaced only along with the whole log: see `restart`.
    pub(crate) requests_restart: bool,
    /// The sealed segments below this offset are cleaned whatever their dirty ratio.
    pub(crate) requested_below: Offset,
}

/// While this guard lives, the cleaning of the local replica is restricted.
#[derive(Debug)]
#[must_use = "cleaning resumes when the guard is dropped"]
pub struct CleaningPause {
    _shared: Arc<()>,
}

impl Cleaning {
    pub(crate) fn is_paused(&self) -> bool {
        Arc::strong_count(&self.pauses) > 1
    }

    pub(crate) fn is_suspended(&self) -> bool {
        Arc::strong_count(&self.suspensions) > 1
    }

    /// Forgets what was reported in an earlier leader epoch.
    pub(crate) fn reset(&mut self) {
        self.replicas = CleanOffsets::default();
        self.followers.clear();
    }
}

/// Compacted logs: readers and repairs.
impl Partition {
    /// Keeps all tombstones and markers in the local log until the guard is dropped. A reader that
    /// rebuilds state from the log needs this: it may have read a value whose tombstone lies ahead.
    /// Superseded and aborted records may still be removed.
    pub fn pause_cleaning(&self) -> CleaningPause {
        let _shared = Arc::clone(&self.lock().cleaning.pauses);
        CleaningPause { _shared }
    }

    /// Starts no pass until the guard is dropped, so no record is removed in favour of one that is not
    /// committed yet.
    pub fn suspend_cleaning(&self) -> CleaningPause {
        let _shared = Arc::clone(&self.lock().cleaning.suspensions);
        CleaningPause { _shared }
    }

    /// Whether a guard from [`Partition::suspend_cleaning`] lives.
    #[must_use]
    pub fn is_cleaning_suspended(&self) -> bool {
        self.lock().cleaning.is_suspended()
    }

    /// Reads about `max_bytes` of batches from `from` on for the repair of a compacted replica whose
    /// [`CompactionState::end`] is `resolve_below`. Returns them with their compaction state.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_for_compacted_repair(
        &self,
        from: Offset,
        resolve_below: Offset,
        max_bytes: usize,
    ) -> Result<(Bytes, CompactionState), ReadError> {
        let state = self.lock();
        let limits = ResolveLimits {
            resolve_below,
            stable: state.offsets.last_stable,
            committed: state.offsets.high_watermark,
        };
        state.log.resolved_read(from, limits, max_bytes)
    }

    /// Runs sync jobs until `step`, which is called under the lock, returns true. Unlike
    /// [`Partition::sync_now`], this ends while appends continue.
    pub(crate) async fn sync_until(
        &self,
        mut step: impl FnMut(&mut ReplicaState) -> Result<bool, CleanError>,
    ) -> Result<(), CleanError> {
        let ready_set = ReadySet::new();
        self.subscribe(&ready_set);
        let deadline = self.runtime.mono() + SYNC_TIMEOUT;
        self.lock().log.publish_start();
        while self.runtime.mono() < deadline {
            {
                let mut state = self.lock();
                state.check_writable()?;
                if step(&mut state)? {
                    return Ok(());
                }
                if state.log.lacks_space_for_start() {
                    return Err(state.no_space());
                }
                state.start_sync();
            }
            timeout(&self.runtime, interval::POLL, ready_set.notified()).await;
            drop(ready_set.take());
        }
        Err(CleanError::Changed)
    }
}

impl ReplicaState {
    /// The progress of all replicas, as far as this one knows.
    pub(crate) fn clean_offsets(&self) -> CleanOffsets {
        let (known, own) = (self.cleaning.replicas, self.log.compaction().clean);
        let Role::Leading(leader_state) = &self.role else {
            return known;
        };
        let clean = |broker: &BrokerId| {
            if *broker == self.me {
                own
            } else {
                self.cleaning
                    .followers
                    .get(broker)
                    .copied()
                    .unwrap_or_default()
            }
        };
        let all = leader_state.isr_state().replicas.iter().map(clean);
        CleanOffsets {
            // It never moves back, so that a new replica can start from it.
            lowest: all.clone().min().unwrap_or_default().max(known.lowest),
            highest: all.max().unwrap_or_default(),
        }
    }

    /// Recomputes the progress of all replicas on the leader, and tells the followers of a change.
    pub(crate) fn update_clean_offsets(&mut self) {
        let replicas = self.clean_offsets();
        if std::mem::replace(&mut self.cleaning.replicas, replicas) != replicas {
            self.notify_subscribers();
        }
    }

    /// Records the `clean` offset of the follower `broker`.
    pub(crate) fn update_follower_clean(&mut self, broker: BrokerId, clean: Offset) {
        match clean {
            Offset::ZERO => self.cleaning.followers.remove(&broker),
            _ => self.cleaning.followers.insert(broker, clean),
        };
        self.update_clean_offsets();
    }

    /// Prepares the log for batches from a leader with the compaction state `leader` and the log
    /// start offset `log_start`. Returns false if they must be fetched again; subscribers are
    /// notified when that is due.
    pub(crate) fn prepare_for_compacted(
        &mut self,
        leader: CompactionState,
        log_start: Offset,
    ) -> bool {
        let (own, end) = (self.log.pending_compaction(), self.log.end());
        if leader.end() <= end && own.end() <= end {
            return true;
        }
        let (is_empty, replicas) = (self.log.is_blank(), self.cleaning.replicas);
        let next = state_for_fetch(own, is_empty, end, leader, replicas);
        plant!("purges-without-agreement" => let next = next.or(Some(continued(own, leader))));
        let Some(next) = next else {
            self.runtime.mark("replica.missed-tombstones");
            let why = "the log cannot be continued from the leader's compacted log";
            self.discard_log(log_start, why);
            return false;
        };
        if self.log.adopt_compaction(next) {
            self.runtime.mark("replica.copies-compacted");
            return true;
        }
        // The end of the sync notifies the fetcher.
        if self.log.lacks_space_for_start() {
            self.log.publish_start();
            self.refetch_after(interval::DISK_RETRY);
        } else {
            self.start_sync();
        }
        false
    }

    /// If the follower at `position` holds compacted batches that rely on records which an unclean
    /// election has lost, returns where this log diverges from those. Records within the follower's
    /// log are covered by the check of its last epoch.
    pub(crate) fn compaction_divergence(&self, position: &ReplicaPosition) -> Option<EpochEnd> {
        let basis = position.compaction.basis?;
        if basis.end_offset <= position.end.max(self.log.start())
            || self.unclean_epoch <= basis.epoch
        {
            return None;
        }
        let ours = self.log.end_offset_for(basis.epoch)?;
        (ours.epoch != basis.epoch || ours.end_offset < basis.end_offset).then_some(ours)
    }
}

/// The planted bug `purges-without-agreement`.
#[cfg(debug_assertions)]
fn continued(own: CompactionState, leader: CompactionState) -> CompactionState {
    let basis = leader
        .basis
        .filter(|_| leader.end() > own.end())
        .or(own.basis);
    CompactionState { basis, ..own }
}
