//! Tests of elections among unverified replicas.

use highwater_types::LeaderEpoch;

use super::*;

/// A partition without a leader, whose ISR members 1, 2, ... have crashed and reported `ends`.
fn crashed(ends: &[Option<u64>]) -> PartitionState {
    let brokers = (1..).map(BrokerId).take(ends.len());
    let ends = ends.iter().map(|end| {
        end.map_or(Unverified::AwaitsReport, |end| {
            Unverified::Reported(Offset(end))
        })
    });
    PartitionState {
        unverified: brokers.clone().zip(ends).collect(),
        ..PartitionState::new(brokers.collect(), &[])
    }
}

fn reconciled(state: &PartitionState, live: &[u32], rules: (usize, bool)) -> PartitionState {
    let status = |broker: BrokerId| {
        if live.contains(&broker.0) {
            return BrokerStatus::Live;
        }
        BrokerStatus::Gone
    };
    (state.reconciled(&status, rules, None)).unwrap_or_else(|| state.clone())
}

#[test]
fn an_election_waits_for_min_isr_reports() {
    let state = reconciled(&crashed(&[Some(9), Some(9), None]), &[1, 2], (3, false));
    assert_eq!(state.leader, None);
    assert!(state.awaited_brokers().eq([BrokerId(3)]));
}

#[test]
fn the_longer_log_leads_and_the_shorter_one_stays_in_the_elr() {
    let state = reconciled(&crashed(&[Some(5), Some(9), None]), &[1, 2], (2, false));
    assert_eq!(state.leader, Some(BrokerId(2)));
    assert_eq!(state.eligible, [BrokerId(1), BrokerId(3)]);
    assert_eq!(state.unclean, LeaderEpoch(0));
}

#[test]
fn the_shorter_log_reports_again_if_the_leader_fails() {
    let led = reconciled(&crashed(&[Some(5), Some(9), None]), &[1, 2], (2, false));
    let state = reconciled(&led, &[1], (2, false));
    assert!(state.awaits_log_end_of(BrokerId(1), 7), "{state:?}");
}

#[test]
fn the_longest_log_need_not_be_alive_if_another_is_long_enough() {
    let state = reconciled(&crashed(&[Some(5), Some(7), Some(9)]), &[1, 2], (2, false));
    assert_eq!(state.leader, Some(BrokerId(2)));
}

#[test]
fn an_unclean_election_takes_the_longest_live_log_and_is_recorded() {
    let state = reconciled(&crashed(&[Some(9), Some(5), None]), &[1, 2], (3, true));
    assert_eq!(state.leader, Some(BrokerId(1)));
    assert_eq!((state.unclean, state.leader_epoch.0), (LeaderEpoch(1), 1));
}

#[test]
fn an_unclean_election_waits_for_the_report_of_a_live_member() {
    let mut state = crashed(&[None, None]);
    state.replicas.push(BrokerId(3));
    assert_eq!(reconciled(&state, &[1, 3], (2, true)).leader, None);
    assert_eq!(
        reconciled(&state, &[3], (2, true)).leader,
        Some(BrokerId(3))
    );
}

#[test]
fn with_a_min_isr_of_one_nothing_is_compared() {
    let state = reconciled(&crashed(&[None, None]), &[2], (1, false));
    assert_eq!(state.leader, Some(BrokerId(2)));
}
