//! The offsets that describe how far a replica is compacted (ADR 23).

use crate::{EpochEnd, LeaderEpoch, Offset};

/// What compaction has done to one replica's log. Stored in `partition.meta`.
///
/// Invariant: `purged <= clean <= self.end()`. On a replica that is still copying a compacted log,
/// all three may exceed the log end offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// No record in the log is superseded by a record below this offset. The records below it are
    /// committed and no longer flagged as transactional. Kafka: the cleaner checkpoint.
    pub clean: Offset,
    /// Tombstones and transaction markers below this offset may have been removed.
    pub purged: Offset,
    /// The end of the committed records on which any removal was based, with the leader epoch of
    /// the last one. If one of them is lost, the log is no longer a valid prefix of the leader's.
    /// `None` if the log holds no compacted data.
    pub basis: Option<EpochEnd>,
    /// The last epoch whose leader was elected uncleanly before it had copied the records up to
    /// `basis`, or 0. That leader lacks old values which other replicas may have, so logs with
    /// different values here must not be combined.
    pub restart_epoch: LeaderEpoch,
}

impl CompactionState {
    /// The end offset of `basis`, or 0. No batch at or above it was changed by compaction.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.basis.map_or(Offset::ZERO, |basis| basis.end_offset)
    }

    /// Raises `basis` to `other`, if that ends later.
    pub fn extend_basis(&mut self, other: Option<EpochEnd>) {
        if other.is_some_and(|other| other.end_offset > self.end()) {
            self.basis = other;
        }
    }

    /// Whether the invariant holds. Check it on bytes from a disk or a peer.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.purged <= self.clean && self.clean <= self.end()
    }
}

/// The range of the replicas' `clean` offsets, as the leader knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanOffsets {
    /// All assigned replicas have reached this offset, so tombstones and markers below it may be
    /// removed.
    pub lowest: Offset,
    /// Some replica has reached this offset. The others clean up to it whatever their dirty ratio.
    pub highest: Offset,
}
