//! Decides whether batches from another replica may be combined with a compacted log (ADR 23).
//!
//! Each replica compacts alone, so two replicas may hold different subsets of the same records. One
//! combination is wrong: an old value or a transactional batch from one log, without the tombstone
//! or marker that the other log has removed. [`CompactionState`] rules it out as long as
//! `purged <= clean` holds for the combined log.

use highwater_types::{CleanOffsets, CompactionState, Offset};

/// Returns the state that a follower must have durably before it appends the leader's batches at
/// `from`. Returns `None` if it must discard its log instead. `is_empty` is set if the follower has
/// neither batches nor open transactions.
#[must_use]
pub fn state_for_fetch(
    own: CompactionState,
    is_empty: bool,
    from: Offset,
    leader: CompactionState,
    replicas: CleanOffsets,
) -> Option<CompactionState> {
    if from < own.clean && leader.clean < own.clean {
        // The batches may be dirtier than this log claims to be.
        return None;
    }
    let mut next = own;
    if from < leader.end() {
        next.extend_basis(leader.basis);
    }
    // An empty log is as clean as its source. It claims only what every replica has reached, so
    // that the claim still holds after a leader change.
    let inherited = replicas.lowest.min(leader.clean).max(leader.purged);
    if is_empty && from < inherited {
        next.clean = next.clean.max(inherited);
    }
    if from < leader.purged {
        next.purged = next.purged.max(leader.purged);
    }
    next.is_valid().then_some(next)
}

/// Returns the state of a log after its batches from `start` on, to the end of one segment, were
/// replaced by those of a replica with the state `source`. Returns `None` if they must not be.
#[must_use]
pub fn state_after_repair(
    own: CompactionState,
    start: Offset,
    source: CompactionState,
) -> Option<CompactionState> {
    let mut next = own;
    next.clean = own.clean.min(source.clean.max(start));
    if start < source.end() {
        next.extend_basis(source.basis);
    }
    if start < source.purged {
        next.purged = own.purged.max(source.purged);
    }
    next.is_valid().then_some(next)
}

#[cfg(test)]
mod tests {
    use highwater_types::{EpochEnd, LeaderEpoch};

    use super::*;

    fn state(purged: u64, clean: u64, basis: u64) -> CompactionState {
        CompactionState {
            purged: Offset(purged),
            clean: Offset(clean),
            basis: (basis > 0).then_some(EpochEnd {
                epoch: LeaderEpoch(1),
                end_offset: Offset(basis),
            }),
            ..CompactionState::default()
        }
    }

    fn fetch(own: CompactionState, from: u64, leader: CompactionState) -> Option<CompactionState> {
        let replicas = CleanOffsets {
            lowest: Offset(60),
            highest: leader.clean,
        };
        state_for_fetch(own, from == 0, Offset(from), leader, replicas)
    }

    #[test]
    fn a_follower_beyond_the_compacted_range_keeps_its_state() {
        let own = state(0, 10, 10);
        assert_eq!(fetch(own, 90, state(50, 80, 90)), Some(own));
    }

    #[test]
    fn a_lagging_follower_adopts_the_basis_of_compacted_batches() {
        let found = fetch(state(0, 10, 10), 50, state(50, 80, 90));
        assert_eq!(found, Some(state(0, 10, 90)));
    }

    #[test]
    fn a_follower_that_missed_a_removed_tombstone_discards_its_log() {
        assert_eq!(fetch(state(0, 10, 10), 49, state(50, 80, 90)), None);
    }

    #[test]
    fn an_empty_follower_inherits_the_lowest_clean_offset_and_survives_later_removals() {
        let new = fetch(state(0, 0, 0), 0, state(50, 80, 90)).expect("it is empty");
        assert_eq!(new, state(50, 60, 90));
        assert_eq!(fetch(new, 20, state(60, 60, 70)), Some(state(60, 60, 90)));
        assert_eq!(fetch(new, 20, state(61, 80, 90)), None);
        assert_eq!(fetch(new, 20, state(0, 59, 90)), None, "a dirtier leader");
    }

    #[test]
    fn a_repair_from_a_dirtier_replica_lowers_the_clean_offset_but_not_below_removed_tombstones() {
        let repair = |start, source| state_after_repair(state(30, 80, 80), Offset(start), source);
        assert_eq!(repair(10, state(0, 40, 40)), Some(state(30, 40, 80)));
        assert_eq!(repair(50, state(0, 40, 40)), Some(state(30, 50, 80)));
        assert_eq!(repair(10, state(0, 29, 29)), None);
    }

    #[test]
    fn a_repair_from_a_cleaner_replica_needs_its_removed_tombstones_applied() {
        let repair = |start, source| state_after_repair(state(0, 40, 40), Offset(start), source);
        assert_eq!(repair(10, state(40, 90, 95)), Some(state(40, 40, 95)));
        assert_eq!(repair(10, state(41, 90, 95)), None);
        assert_eq!(repair(41, state(41, 90, 95)), Some(state(0, 40, 95)));
    }
}
