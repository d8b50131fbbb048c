//! Drives the leader of three replicas with follower fetches and metadata updates.

use super::CommitOn::{Append, Fsync};
use super::*;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const THREE: BrokerId = BrokerId(3);
const LAG: Duration = Duration::from_secs(10);

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn offsets(end: u64, synced: u64) -> ReplicaOffsets {
    ReplicaOffsets {
        start: Offset(0),
        end: Offset(end),
        synced: Offset(synced),
    }
}

fn isr_state(epoch: u32, in_sync: &[BrokerId]) -> IsrState {
    IsrState {
        epoch,
        replicas: vec![ONE, TWO, THREE],
        original_replica_count: 3,
        in_sync: in_sync.to_vec(),
        eligible: Vec::new(),
    }
}

fn leading(in_sync: &[BrokerId], log_end: u64) -> LeaderState {
    LeaderState::new(ONE, 11, isr_state(0, in_sync), Offset(log_end), at(1))
}

fn committed(leadership: &LeaderState, own: ReplicaOffsets, min: usize, now: u64) -> Option<u64> {
    leadership
        .compute_high_watermark(own, Fsync, min, LAG, at(now))
        .map(|offset| offset.0)
}

#[test]
fn only_what_every_in_sync_replica_has_synced_is_committed() {
    let mut leadership = leading(&[ONE, TWO, THREE], 0);
    let own = offsets(9, 9);
    assert_eq!(
        committed(&leadership, own, 1, 2),
        None,
        "no follower has fetched"
    );
    leadership.update_follower(TWO, 22, offsets(9, 7), Offset(9), at(2));
    assert_eq!(committed(&leadership, own, 1, 2), None, "3 has not fetched");
    leadership.update_follower(THREE, 33, offsets(5, 4), Offset(9), at(2));
    assert_eq!(committed(&leadership, own, 1, 2), Some(4));
    let in_memory = leadership.compute_high_watermark(own, Append, 1, LAG, at(2));
    assert_eq!(in_memory, Some(Offset(5)));
}

#[test]
fn nothing_is_committed_under_min_isr() {
    let leadership = leading(&[ONE], 0);
    assert_eq!(committed(&leadership, offsets(5, 5), 2, 100), None);
    assert_eq!(committed(&leadership, offsets(5, 5), 1, 100), Some(5));
}

#[test]
fn a_sole_replica_keeps_committing_during_a_reassignment() {
    let own = offsets(5, 5);
    let mut leadership = leading(&[ONE], 0);
    assert_eq!(committed(&leadership, own, 2, 2), None);
    leadership.update_isr_state(IsrState {
        original_replica_count: 1,
        ..isr_state(1, &[ONE])
    });
    assert_eq!(committed(&leadership, own, 2, 2), Some(5));
}

#[test]
fn nothing_is_committed_while_the_elr_is_not_empty() {
    let mut leadership = leading(&[ONE, TWO, THREE], 0);
    let own = offsets(5, 5);
    // The controller sees a larger `min_in_sync` than this broker and relies on the ELR.
    let counted_on = IsrState {
        eligible: vec![TWO, THREE],
        ..isr_state(1, &[ONE])
    };
    leadership.update_isr_state(counted_on);
    assert_eq!(committed(&leadership, own, 1, 2), None);
    leadership.update_isr_state(isr_state(2, &[ONE]));
    assert_eq!(committed(&leadership, own, 1, 2), Some(5));
}

#[test]
fn a_lagging_follower_counts_until_the_isr_shrink_is_committed() {
    let mut leadership = leading(&[ONE, TWO, THREE], 0);
    let own = offsets(9, 9);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(2));
    leadership.update_follower(THREE, 33, offsets(3, 3), Offset(9), at(2));
    assert_eq!(
        leadership.propose_isr(own, Offset(3), Fsync, LAG, at(10), |_| true),
        None
    );
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(12));
    let wanted = leadership.propose_isr(own, Offset(3), Fsync, LAG, at(12), |_| true);
    assert_eq!(wanted, Some(vec![(ONE, 11), (TWO, 22)]));
    assert_eq!(committed(&leadership, own, 1, 12), Some(3), "still counts");
    leadership.update_isr_state(isr_state(1, &[ONE, TWO]));
    assert_eq!(committed(&leadership, own, 1, 12), Some(9));
}

#[test]
fn a_caught_up_follower_counts_as_soon_as_the_isr_expansion_is_proposed() {
    let mut leadership = leading(&[ONE], 5);
    let own = offsets(9, 9);
    leadership.update_follower(TWO, 22, offsets(4, 4), Offset(9), at(2));
    // The follower is at the high watermark, but not at the epoch start offset (KAFKA-7128).
    assert_eq!(
        leadership.propose_isr(own, Offset(4), Fsync, LAG, at(2), |_| true),
        None
    );
    // The follower has reached the leader's log end as of its previous fetch.
    let own = offsets(10, 10);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(10), at(3));
    let wanted = leadership.propose_isr(own, Offset(9), Fsync, LAG, at(3), |_| true);
    assert_eq!(wanted, Some(vec![(ONE, 11), (TWO, 22)]));
    assert_eq!(committed(&leadership, own, 1, 3), Some(9));
    leadership.on_rejected(at(3));
    let own = offsets(12, 12);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(12), at(30));
    assert_eq!(committed(&leadership, own, 1, 50), Some(12));
}

#[test]
fn an_added_replica_joins_the_isr_once_older_committed_records_are_fsynced() {
    let mut moving = isr_state(0, &[ONE]);
    moving.original_replica_count = 1;
    let mut leadership = LeaderState::new(ONE, 11, moving, Offset(5), at(1));
    let mut wants = |end, reported| {
        leadership.update_follower(TWO, 22, reported, Offset(end), at(2));
        let own = offsets(end, end);
        let wanted = leadership.propose_isr(own, Offset(end), Append, LAG, at(2), |_| true);
        wanted.is_some()
    };
    assert!(
        !wants(9, offsets(9, 4)),
        "a power loss would lose old records"
    );
    assert!(!wants(20, offsets(20, 8)));
    assert!(wants(30, offsets(30, 9)), "later records need no fsync");
    let mut leadership = leading(&[ONE], 5);
    leadership.update_follower(TWO, 22, offsets(9, 4), Offset(9), at(2));
    let own = offsets(9, 9);
    let wanted = leadership.propose_isr(own, Offset(9), Append, LAG, at(2), |_| true);
    assert!(wanted.is_some(), "no replica is being removed");
}

#[test]
fn a_follower_that_is_shutting_down_is_not_proposed() {
    let mut leadership = leading(&[ONE], 0);
    let own = offsets(9, 9);
    leadership.update_follower(TWO, 22, own, Offset(9), at(2));
    leadership.update_follower(THREE, 33, own, Offset(9), at(2));
    let wanted = leadership.propose_isr(own, Offset(9), Fsync, LAG, at(2), |id| id != TWO);
    assert_eq!(wanted, Some(vec![(ONE, 11), (THREE, 33)]));
}

#[test]
fn a_follower_joins_only_after_reaching_the_leaders_log_start() {
    let mut leadership = leading(&[ONE], 0);
    let own = ReplicaOffsets {
        start: Offset(5),
        ..offsets(9, 9)
    };
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(2));
    assert_eq!(
        leadership.propose_isr(own, Offset(9), Fsync, LAG, at(2), |_| true),
        None
    );
    leadership.update_follower(TWO, 22, own, Offset(9), at(3));
    let wanted = leadership.propose_isr(own, Offset(9), Fsync, LAG, at(3), |_| true);
    assert_eq!(wanted, Some(vec![(ONE, 11), (TWO, 22)]));
}

#[test]
fn an_isr_change_without_a_response_is_retried_and_counts_meanwhile() {
    let mut leadership = leading(&[ONE, TWO], 0);
    let own = offsets(9, 9);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(2));
    leadership.update_follower(THREE, 33, offsets(9, 9), Offset(9), at(2));
    let first = leadership.propose_isr(own, Offset(9), Fsync, LAG, at(2), |_| true);
    assert_eq!(first, Some(vec![(ONE, 11), (TWO, 22), (THREE, 33)]));
    leadership.on_no_response(at(2));
    assert_eq!(
        leadership.propose_isr(own, Offset(9), Fsync, LAG, at(2), |_| true),
        None
    );
    // Even if a member is now shutting down: the controller may have added it.
    assert_eq!(
        leadership.propose_isr(own, Offset(9), Fsync, LAG, at(3), |_| false),
        first
    );
    leadership.update_follower(TWO, 22, offsets(10, 10), Offset(10), at(3));
    assert_eq!(committed(&leadership, offsets(10, 10), 1, 3), Some(9));
}

#[test]
fn a_retried_isr_change_keeps_the_old_incarnation_of_a_restarted_member() {
    let mut leadership = leading(&[ONE, TWO], 0);
    let own = offsets(9, 9);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(2));
    leadership.update_follower(THREE, 33, offsets(9, 9), Offset(9), at(2));
    let first = leadership.propose_isr(own, Offset(9), Fsync, LAG, at(2), |_| true);
    assert_eq!(first, Some(vec![(ONE, 11), (TWO, 22), (THREE, 33)]));
    leadership.on_no_response(at(2));
    leadership.remove_follower(THREE);
    leadership.update_follower(THREE, 34, offsets(1, 1), Offset(9), at(3));
    assert_eq!(
        leadership.propose_isr(own, Offset(9), Fsync, LAG, at(3), |_| true),
        first
    );
    leadership.on_rejected(at(3));
    assert_eq!(
        leadership.propose_isr(own, Offset(9), Fsync, LAG, at(4), |_| true),
        None
    );
}

#[test]
fn a_restarted_follower_must_report_its_offsets_again() {
    let mut leadership = leading(&[ONE, TWO], 0);
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(2));
    leadership.remove_follower(TWO);
    assert_eq!(committed(&leadership, offsets(9, 9), 1, 2), None);
    leadership.update_follower(TWO, 23, offsets(2, 2), Offset(9), at(3));
    assert_eq!(committed(&leadership, offsets(9, 9), 1, 3), Some(2));
}

#[test]
fn an_older_state_changes_nothing() {
    let mut leadership = leading(&[ONE, TWO], 0);
    leadership.update_isr_state(isr_state(3, &[ONE]));
    leadership.update_isr_state(isr_state(2, &[ONE, TWO, THREE]));
    assert_eq!(leadership.isr_state().in_sync, [ONE]);
}

/// Broker 2 always lacks the last `lag` records of a log that grows by ten each tick. Both
/// followers fetch each tick. Returns the first ISR that is proposed.
fn under_load(lag: u64) -> Option<Vec<(BrokerId, u64)>> {
    let mut leadership = leading(&[ONE, TWO, THREE], 0);
    (1..1_000u32).find_map(|tick| {
        let (end, now) = (
            Offset(1_000 + u64::from(tick) * 10),
            at(1) + LAG * tick / 100,
        );
        for (broker, incarnation) in [(TWO, 22), (THREE, 33)] {
            let has = end.0 - if broker == TWO { lag } else { 0 };
            leadership.update_follower(broker, incarnation, offsets(has, has), end, now);
        }
        let own = ReplicaOffsets {
            start: Offset(0),
            end: end.plus(5),
            synced: end,
        };
        leadership.propose_isr(own, Offset(0), Fsync, LAG, now, |_| true)
    })
}

#[test]
fn a_slightly_lagging_follower_stays_in_the_isr_under_constant_load() {
    assert_eq!(under_load(10), None);
    assert_eq!(under_load(40), None);
}

#[test]
fn a_stalled_follower_is_removed_from_the_isr_and_does_not_flap() {
    let mut leadership = leading(&[ONE, TWO], 0);
    leadership.update_follower(TWO, 22, offsets(5, 5), Offset(5), at(2));
    let own = offsets(9, 9);
    let wanted = |leadership: &mut LeaderState, now| {
        // Nothing is committed under min ISR, so the follower is still at the high watermark.
        leadership.propose_isr(own, Offset(5), Fsync, LAG, at(now), |_| true)
    };
    assert_eq!(wanted(&mut leadership, 20), Some(vec![(ONE, 11)]));
    leadership.update_isr_state(isr_state(1, &[ONE]));
    assert_eq!(wanted(&mut leadership, 21), None);
    leadership.update_follower(TWO, 22, offsets(7, 7), Offset(9), at(22));
    assert_eq!(wanted(&mut leadership, 22), None, "it still lags");
    leadership.update_follower(TWO, 22, offsets(9, 9), Offset(9), at(23));
    let both = Some(vec![(ONE, 11), (TWO, 22)]);
    assert_eq!(wanted(&mut leadership, 23), both);
}

#[test]
fn the_first_record_after_an_idle_period_does_not_shrink_the_isr() {
    let mut leadership = leading(&[ONE, TWO], 0);
    leadership.update_follower(TWO, 22, offsets(5, 5), Offset(5), at(2));
    let requested = |leadership: &mut LeaderState, own, now| {
        leadership.propose_isr(own, Offset(5), Fsync, LAG, at(now), |_| true)
    };
    for now in 3..40 {
        assert_eq!(requested(&mut leadership, offsets(5, 5), now), None);
    }
    // The follower has fetched the record, but not synced it yet.
    leadership.update_follower(TWO, 22, offsets(6, 5), Offset(6), at(40));
    assert_eq!(requested(&mut leadership, offsets(6, 6), 40), None);
}

#[test]
fn the_first_record_removes_a_follower_that_disconnected_long_before_unless_it_has_returned() {
    for has_returned in [false, true] {
        let mut leadership = leading(&[ONE, TWO], 0);
        leadership.update_follower(TWO, 22, offsets(5, 5), Offset(5), at(2));
        leadership.on_follower_disconnected(TWO, at(3));
        let requested = |leadership: &mut LeaderState, own, now| {
            leadership.propose_isr(own, Offset(5), Fsync, LAG, at(now), |_| true)
        };
        assert_eq!(requested(&mut leadership, offsets(5, 5), 39), None);
        if has_returned {
            leadership.update_follower(TWO, 22, offsets(5, 5), Offset(5), at(39));
        }
        let expected = (!has_returned).then(|| vec![(ONE, 11)]);
        assert_eq!(requested(&mut leadership, offsets(6, 6), 40), expected);
    }
}

#[test]
fn acknowledgements_do_not_wait_for_a_replica_that_is_seconds_behind() {
    let mut leadership = leading(&[ONE, THREE], 0);
    leadership.update_follower(THREE, 33, offsets(90, 90), Offset(90), at(8));
    leadership.update_follower(TWO, 22, offsets(10, 10), Offset(50), at(2));
    leadership.update_follower(TWO, 22, offsets(50, 50), Offset(90), at(8));
    assert_eq!(committed(&leadership, offsets(90, 90), 2, 8), Some(90));
}

/// The ISR that is proposed at 20 s if the followers `caught_up` have the whole log.
fn proposed(
    leadership: &mut LeaderState,
    caught_up: &[BrokerId],
    degraded: &[BrokerId],
    min: usize,
) -> Option<Vec<u32>> {
    let own = offsets(9, 9);
    for follower in caught_up {
        leadership.update_follower(*follower, 1, own, own.end, at(20));
    }
    leadership.set_degraded(degraded.to_vec(), min, LAG, at(20));
    let wanted = leadership.propose_isr(own, own.end, Fsync, LAG, at(20), |_| true)?;
    Some(wanted.iter().map(|(id, _)| id.0).collect())
}

#[test]
fn a_degraded_replica_leaves_only_if_two_healthy_members_and_min_isr_remain() {
    let of = |caught_up: &[_], degraded: &[_], min| {
        proposed(
            &mut leading(&[ONE, TWO, THREE], 0),
            caught_up,
            degraded,
            min,
        )
    };
    assert_eq!(of(&[TWO, THREE], &[THREE], 2), Some(vec![1, 2]));
    assert_eq!(of(&[TWO, THREE], &[THREE], 3), None);
    assert_eq!(of(&[TWO, THREE], &[TWO, THREE], 1), None);
    assert_eq!(of(&[TWO, THREE], &[ONE, THREE], 1), None);
    assert_eq!(of(&[THREE], &[THREE], 1), Some(vec![1, 3]), "2 lags");
}

#[test]
fn a_degraded_replica_counts_until_its_removal_is_committed() {
    let mut leadership = leading(&[ONE, TWO, THREE], 0);
    proposed(&mut leadership, &[TWO, THREE], &[THREE], 2);
    let own = offsets(12, 12);
    leadership.update_follower(TWO, 1, own, own.end, at(20));
    assert_eq!(committed(&leadership, own, 2, 20), Some(9));
    leadership.update_isr_state(isr_state(1, &[ONE, TWO]));
    assert_eq!(committed(&leadership, own, 2, 20), Some(12));
}

#[test]
fn the_high_watermark_waits_for_a_degraded_replica_that_is_needed() {
    let mut leadership = leading(&[ONE], 0);
    leadership.update_follower(THREE, 1, offsets(9, 9), Offset(9), at(20));
    leadership.set_degraded(vec![THREE], 1, LAG, at(20));
    assert_eq!(committed(&leadership, offsets(12, 12), 1, 23), Some(9));
    assert_eq!(committed(&leadership, offsets(12, 12), 1, 31), Some(12));
}

#[test]
fn a_degraded_replica_returns_for_good_if_the_controller_has_a_higher_min_isr() {
    let mut leadership = leading(&[ONE, TWO], 0);
    let next = |leadership: &mut _| proposed(leadership, &[TWO, THREE], &[THREE], 2);
    assert_eq!(next(&mut leadership), None);
    leadership.update_isr_state(IsrState {
        eligible: vec![THREE],
        ..isr_state(1, &[ONE, TWO])
    });
    assert_eq!(next(&mut leadership), Some(vec![1, 2, 3]));
    leadership.update_isr_state(isr_state(2, &[ONE, TWO, THREE]));
    assert_eq!(next(&mut leadership), None);
}
