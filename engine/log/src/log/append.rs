//! The leader's append path: validates the producer's sequence, rolls the segment if needed,
//! assigns offsets, writes the batch and updates the log's state.

use highwater_record::{BatchHead, StagedBatch};
use highwater_runtime::DiskError;
use highwater_types::{LeaderEpoch, Offset};

use super::Log;
use super::uncommitted::NewBatches;
use crate::error::AppendError;
use crate::producer_state::{self, Verdict};
use crate::scan::fingerprint;

/// The result of an append. Kafka: `LogAppendInfo`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The offset after the batch's last record.
    pub end: Offset,
    /// The batch's largest timestamp, or the append time for LogAppendTime.
    pub timestamp: i64,
    /// The batch is a duplicate. Nothing was written, and the other fields describe the original.
    pub duplicate: bool,
    /// The active segment was rolled before the append.
    pub rolled: bool,
}

/// Appending as the leader.
impl Log {
    /// Appends `batch` as the leader of `epoch`, assigning offsets from the log end offset.
    ///
    /// A duplicate batch of an idempotent producer is not written again; its original offsets are
    /// returned.
    ///
    /// # Errors
    /// See [`AppendError`]; the log is unchanged, except after `Failed`. `Full` is also returned
    /// while a crash could restore truncated records before the batch, until a sync job succeeds.
    pub fn append(
        &mut self,
        batch: &mut StagedBatch,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        self.append_from(batch, None, epoch, now_ms)
    }

    /// Like [`Log::append`], for a batch that has exactly the records of the v2 batch `original`. The
    /// journal may store that instead.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_from(
        &mut self,
        batch: &mut StagedBatch,
        original: Option<&[u8]>,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        if let Some(error) = &self.local.failed {
            return Err(AppendError::Failed(error.clone()));
        }
        if self.sync.is_tail_unverified() || self.sync.blocks_appends() {
            return Err(AppendError::Full(self.local.no_space("append")));
        }
        if let Some(current) = self.epochs.newest()
            && epoch < current
        {
            return Err(AppendError::StaleEpoch {
                current,
                requested: epoch,
            });
        }
        if let Some(batch) = producer_state::incoming(batch.facts()) {
            match self.producers.validate_sequence(&batch)? {
                Verdict::New => {}
                Verdict::Duplicate(old) => {
                    return Ok(Appended {
                        base: old.base_offset,
                        end: old.last_offset.plus(1),
                        timestamp: old.timestamp,
                        duplicate: true,
                        rolled: false,
                    });
                }
            }
        }
        self.producers.validate_transaction(batch.facts())?;
        let rolled = self.local.roll_is_due(batch, self.may_roll(), now_ms);
        if rolled {
            self.roll_to(self.local.segments.next_no(), now_ms)
                .map_err(|error| self.on_append_error(error))?;
        }
        let base = self.end();
        batch.assign(self.local.dir.crc_seed, base, epoch);
        let new = NewBatches {
            frames: batch.bytes(),
            largest_len: batch.len(),
            original,
        };
        let written = self.journaled.append(self.local.segments.active_mut(), new);
        let position = written.map_err(|error| self.on_append_error(error))?;
        let head = BatchHead {
            first_offset: base.plus(u64::from(batch.facts().base_delta)),
            facts: batch.facts().clone(),
        };
        self.local.active.last_fingerprint = Some(fingerprint(batch.bytes()));
        self.on_appended(&head, position, now_ms);
        self.check();
        Ok(Appended {
            base,
            end: self.end(),
            timestamp: head.facts.max_timestamp,
            duplicate: false,
            rolled,
        })
    }

    /// Records that leader epoch `epoch` starts at the log end offset (KIP-101). Durable after the
    /// next sync job.
    ///
    /// # Errors
    /// [`AppendError::StaleEpoch`] if the log has a newer epoch; nothing changed.
    pub fn become_leader(&mut self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.prepare_epoch(epoch)?;
        self.assign_epoch(epoch, self.end());
        Ok(())
    }

    /// Like [`Log::become_leader`], for a partition without other replicas. The new epoch alone
    /// starts no sync job, which saves two fsyncs per idle partition at each startup.
    ///
    /// Whichever job runs next writes the epoch, so it is durable before any of its records counts
    /// as synced and before a checkpoint names it. Until then a restart forgets an epoch without
    /// records, as a crash right after [`Log::become_leader`] does.
    ///
    /// # Errors
    /// As [`Log::become_leader`].
    pub fn become_sole_leader(&mut self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.prepare_epoch(epoch)?;
        if self.epochs.assign(epoch, self.end()) && !self.meta_is_default() {
            self.meta.defer_epoch();
        }
        Ok(())
    }

    fn prepare_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        if let Some(current) = self.epochs.newest()
            && epoch < current
        {
            return Err(AppendError::StaleEpoch {
                current,
                requested: epoch,
            });
        }
        if self.end() < self.compaction.state.end() {
            self.compaction.state.restart_epoch = epoch;
        }
        self.clamp_compaction(self.end());
        Ok(())
    }

    fn assign_epoch(&mut self, epoch: LeaderEpoch, start: Offset) {
        if self.epochs.assign(epoch, start) {
            self.meta.mark_dirty_if(!self.meta_is_default());
        }
    }

    /// Converts a disk error: `Full` changed nothing, any other error takes the log offline.
    pub(super) fn on_append_error(&mut self, error: DiskError) -> AppendError {
        let rejected = AppendError::from_disk(error);
        if let AppendError::Failed(error) = &rejected {
            self.fail(error.clone());
        }
        rejected
    }

    /// Updates the log's state after the batch `head` was written at `position`, the previous end
    /// of the active segment. Used by leaders and followers.
    pub(super) fn on_appended(&mut self, head: &BatchHead, position: u64, now_ms: i64) {
        self.local.on_appended(head, position, now_ms);
        self.producers.appended(head);
        self.snapshots.since_bytes += head.len() as u64;
        self.assign_epoch(head.facts.leader_epoch, head.base_offset());
    }
}
