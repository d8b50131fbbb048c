//! Tests of elections among unverified replicas.

use highwater_types::LeaderEpoch;

use super::*;
use crate::state::ElectionConfig;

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

fn after_election(state: &PartitionState, live: &[u32], config: ElectionConfig) -> PartitionState {
    let status = |broker: BrokerId| {
        if live.contains(&broker.0) {
            return BrokerStatus::Live;
        }
        BrokerStatus::Fenced
    };
    (state.next_leader_and_isr(&status, config, None)).unwrap_or_else(|| state.clone())
}

#[test]
fn an_election_waits_for_min_isr_reports() {
    let state = after_election(
        &crashed(&[Some(9), Some(9), None]),
        &[1, 2],
        ElectionConfig::clean(3),
    );
    assert_eq!(state.leader, None);
    assert!(state.awaited_brokers().eq([BrokerId(3)]));
}

#[test]
fn the_longer_log_leads_and_the_shorter_one_stays_in_the_elr() {
    let state = after_election(
        &crashed(&[Some(5), Some(9), None]),
        &[1, 2],
        ElectionConfig::clean(2),
    );
    assert_eq!(state.leader, Some(BrokerId(2)));
    assert_eq!(state.eligible, [BrokerId(1), BrokerId(3)]);
    assert_eq!(state.unclean_epoch, LeaderEpoch(0));
}

#[test]
fn the_shorter_log_reports_again_if_the_leader_fails() {
    let led = after_election(
        &crashed(&[Some(5), Some(9), None]),
        &[1, 2],
        ElectionConfig::clean(2),
    );
    let state = after_election(&led, &[1], ElectionConfig::clean(2));
    assert!(state.awaits_log_end_of(BrokerId(1), 7), "{state:?}");
}

#[test]
fn the_longest_log_need_not_be_alive_if_another_is_long_enough() {
    let state = after_election(
        &crashed(&[Some(5), Some(7), Some(9)]),
        &[1, 2],
        ElectionConfig::clean(2),
    );
    assert_eq!(state.leader, Some(BrokerId(2)));
}

#[test]
fn an_unclean_election_takes_the_longest_live_log_and_is_recorded() {
    let state = after_election(
        &crashed(&[Some(9), Some(5), None]),
        &[1, 2],
        ElectionConfig::unclean(3),
    );
    assert_eq!(state.leader, Some(BrokerId(1)));
    assert_eq!(
        (state.unclean_epoch, state.leader_epoch.0),
        (LeaderEpoch(1), 1)
    );
}

#[test]
fn an_unclean_election_waits_for_the_report_of_a_live_member() {
    let mut state = crashed(&[None, None]);
    state.replicas.push(BrokerId(3));
    assert_eq!(
        after_election(&state, &[1, 3], ElectionConfig::unclean(2)).leader,
        None
    );
    assert_eq!(
        after_election(&state, &[3], ElectionConfig::unclean(2)).leader,
        Some(BrokerId(3))
    );
}

#[test]
fn with_a_min_isr_of_one_nothing_is_compared() {
    let state = after_election(&crashed(&[None, None]), &[2], ElectionConfig::clean(1));
    assert_eq!(state.leader, Some(BrokerId(2)));
}
