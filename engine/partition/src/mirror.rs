//! Appends the batches that a pull link has copied from another cluster (ADR 57).

use highwater_record::{BatchKind, StagedBatch};
use highwater_types::{LeaderEpoch, Offset};

use crate::{Acks, Partition, ProduceError};

/// Mirroring.
impl Partition {
    /// Sets who may append: only a link, or only clients. Both check it under the partition lock, so
    /// at no time can both append. Call it before the replica gets its first role.
    pub fn set_mirrored(&self, is_mirrored: bool) {
        self.lock().is_mirrored = is_mirrored;
    }

    /// See [`Partition::set_mirrored`].
    pub fn is_mirrored(&self) -> bool {
        self.lock().is_mirrored
    }

    /// Appends `batch` at `base`, as the leader of `epoch`, with the checks of acks=all. Without a
    /// batch it only makes the checks. Returns the log end offset.
    ///
    /// # Errors
    /// [`ProduceError`]; nothing was appended. It is [`ProduceError::NotLeader`] also if the log
    /// does not end at `base`, or the partition is not mirrored.
    pub fn append_mirrored(
        &self,
        batch: Option<&mut StagedBatch>,
        epoch: LeaderEpoch,
        base: Offset,
    ) -> Result<Offset, ProduceError> {
        let now_ms = self.runtime.wall_ms();
        let mut state = self.lock();
        state.check_leader(Acks::All)?;
        if !state.is_mirrored || state.epoch != epoch || state.log.end() != base {
            return Err(ProduceError::NotLeader);
        }
        if let Some(batch) = batch {
            assert_eq!(
                batch.facts().producer,
                None,
                "no producer state is mirrored"
            );
            state.append_to_log(batch, None, now_ms)?;
            if batch.facts().kind == BatchKind::Records {
                state.append_counts.count(batch);
            }
        }
        Ok(state.log.end())
    }

    /// The bytes that this broker has appended as the leader, and that are not committed yet.
    pub fn uncommitted_len(&self) -> u64 {
        self.lock().append_sizes.uncommitted_len()
    }
}
