//! Checks elections, also against a model of which replicas have all committed records.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::LeaderEpoch;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;
use crate::state::Election;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const THREE: BrokerId = BrokerId(3);

fn partition() -> PartitionState {
    PartitionState::new(vec![ONE, TWO, THREE], &[ONE, TWO, THREE])
}

fn after_fencing(state: &PartitionState, fenced: &[BrokerId], min: usize) -> PartitionState {
    let status = |broker: BrokerId| {
        if fenced.contains(&broker) {
            BrokerStatus::Fenced
        } else {
            BrokerStatus::Live
        }
    };
    let next = state.next_leader_and_isr(&status, ElectionConfig::clean(min), None);
    next.unwrap_or_else(|| state.clone())
}

#[test]
fn the_elr_is_kept_while_the_leader_is_unresponsive() {
    let alone = after_fencing(&partition(), &[TWO, THREE], 2);
    assert_eq!(
        (&alone.in_sync[..], &alone.eligible[..]),
        (&[ONE][..], &[TWO, THREE][..])
    );
    // This controller sees a lower `min.insync.replicas`, and has no heartbeat from the leader.
    let status = |broker| match broker {
        ONE => BrokerStatus::Unresponsive,
        TWO => BrokerStatus::Live,
        _ => BrokerStatus::Fenced,
    };
    let unresponsive = alone
        .next_leader_and_isr(&status, ElectionConfig::clean(1), None)
        .unwrap_or(alone);
    assert_eq!(unresponsive.eligible, [TWO, THREE]);
    let fenced = after_fencing(&unresponsive, &[ONE, THREE], 1);
    assert_eq!(fenced.leader, Some(TWO));
}

#[test]
fn the_replica_that_left_last_is_known() {
    let two_fenced = after_fencing(&after_fencing(&partition(), &[ONE], 1), &[ONE, TWO], 1);
    assert_eq!(
        (&two_fenced.in_sync[..], two_fenced.last_known),
        (&[THREE][..], Some(TWO))
    );
    let all_fenced = after_fencing(&two_fenced, &[ONE, TWO, THREE], 1);
    assert_eq!(all_fenced.last_known, Some(TWO));
    let live = |_| BrokerStatus::Live;
    let led = |broker| match broker {
        THREE => BrokerStatus::Fenced,
        _ => BrokerStatus::Live,
    };
    let unclean = all_fenced
        .next_leader_and_isr(&led, ElectionConfig::unclean(1), None)
        .expect("a leader is elected");
    assert_eq!(unclean.leader, Some(TWO), "it has more than the first one");
    let back = all_fenced
        .next_leader_and_isr(&live, ElectionConfig::clean(1), None)
        .expect("it leads again");
    assert_eq!(back.leader, Some(THREE));
}

#[test]
fn the_first_replica_in_sync_takes_over_in_a_new_epoch() {
    let next = after_fencing(&partition(), &[ONE], 2);
    assert_eq!(next.leader, Some(TWO));
    assert_eq!(next.leader_epoch, LeaderEpoch(1));
    assert_eq!(next.in_sync, [TWO, THREE]);
    assert_eq!(next.eligible, []);
}

#[test]
fn an_elr_member_is_elected_if_the_last_isr_member_is_down() {
    // Two of three are needed: nothing is committed after the second one is fenced (KIP-966).
    let two_fenced = after_fencing(&after_fencing(&partition(), &[ONE], 2), &[ONE, TWO], 2);
    assert_eq!(two_fenced.leader, Some(THREE));
    assert_eq!(two_fenced.eligible, [TWO]);
    let all_fenced = after_fencing(&two_fenced, &[ONE, TWO, THREE], 2);
    assert_eq!(all_fenced.leader, None);
    let back = after_fencing(&all_fenced, &[ONE, THREE], 2);
    assert_eq!((back.leader, &back.in_sync[..]), (Some(TWO), &[TWO][..]));
    assert_eq!(back.eligible, [THREE]);
    let useless = after_fencing(&all_fenced, &[TWO, THREE], 2);
    assert_eq!(
        useless.leader, None,
        "one lacks what two and three committed"
    );
}

#[test]
fn the_elr_is_kept_if_min_isr_is_lowered_while_all_replicas_are_down() {
    let two_fenced = after_fencing(&after_fencing(&partition(), &[ONE], 2), &[ONE, TWO], 2);
    let all_fenced = after_fencing(&two_fenced, &[ONE, TWO, THREE], 2);
    let fewer = after_fencing(&all_fenced, &[ONE, TWO, THREE], 1);
    assert_eq!(fewer.eligible, [TWO]);
    assert_eq!(after_fencing(&fewer, &[ONE, THREE], 1).leader, Some(TWO));
}

#[test]
fn an_unclean_election_skips_added_replicas_and_waits_for_unresponsive_elr_members() {
    let unclean = |state: &PartitionState, status: StatusOf<'_>| {
        let next = state.next_leader_and_isr(status, ElectionConfig::unclean(1), None);
        next.and_then(|state| state.leader)
    };
    let moving = PartitionState {
        replicas: vec![THREE, ONE, TWO],
        in_sync: vec![ONE],
        leader: Some(ONE),
        adding: vec![THREE],
        ..partition()
    };
    let one_fenced = |broker| match broker {
        ONE => BrokerStatus::Fenced,
        _ => BrokerStatus::Live,
    };
    assert_eq!(unclean(&moving, &one_fenced), Some(TWO));
    let only_newcomer = |broker| match broker {
        THREE => BrokerStatus::Live,
        _ => BrokerStatus::Fenced,
    };
    assert_eq!(unclean(&moving, &only_newcomer), None);
    let eligible = PartitionState {
        in_sync: vec![ONE],
        eligible: vec![TWO],
        leader: Some(ONE),
        ..partition()
    };
    let two_may_live = |broker| match broker {
        ONE => BrokerStatus::Fenced,
        TWO => BrokerStatus::Unresponsive,
        _ => BrokerStatus::Live,
    };
    assert_eq!(unclean(&eligible, &two_may_live), None);
    assert_eq!(unclean(&eligible, &one_fenced), Some(TWO));
}

#[test]
fn a_restarted_leader_is_re_elected_only_in_a_new_epoch() {
    let alone = PartitionState::new(vec![ONE], &[ONE]);
    let status = |_| BrokerStatus::Live;
    let next = alone.next_leader_and_isr(&status, ElectionConfig::clean(1), Some(ONE));
    let next = next.expect("its leadership is over");
    assert_eq!(
        (next.leader, next.leader_epoch),
        (Some(ONE), LeaderEpoch(1))
    );
    assert_eq!(
        next.next_leader_and_isr(&status, ElectionConfig::clean(1), None),
        None
    );
}

#[test]
fn a_reassignment_completes_when_the_target_replicas_are_in_the_isr() {
    let moving = PartitionState {
        replicas: vec![THREE, TWO, ONE],
        in_sync: vec![ONE, THREE],
        adding: vec![THREE],
        removing: vec![ONE],
        ..partition()
    };
    let waits = after_fencing(&moving, &[TWO], 2);
    assert_eq!((&waits.removing[..], waits.leader), (&[ONE][..], Some(ONE)));
    let whole = PartitionState {
        in_sync: vec![THREE, TWO, ONE],
        ..waits
    };
    let done = after_fencing(&whole, &[], 2);
    assert_eq!(
        (&done.replicas, &done.in_sync),
        (&vec![THREE, TWO], &vec![THREE, TWO])
    );
    let few = after_fencing(&moving, &[TWO], 1);
    assert_eq!(
        few.removing,
        [ONE],
        "it would leave one copy, and two are asked for"
    );
}

#[test]
fn an_unresponsive_broker_keeps_its_leaderships_until_it_is_fenced() {
    let status = |broker| match broker {
        ONE => BrokerStatus::Unresponsive,
        _ => BrokerStatus::Live,
    };
    assert_eq!(
        partition().next_leader_and_isr(&status, ElectionConfig::clean(2), None),
        None
    );
}

#[test]
fn a_leaving_leader_steps_down_only_if_another_replica_can_lead() {
    let status = |broker| match broker {
        ONE => BrokerStatus::Leaving,
        _ => BrokerStatus::Live,
    };
    let next = partition().next_leader_and_isr(&status, ElectionConfig::clean(2), None);
    assert_eq!(next.expect("it moves").leader, Some(TWO));
    let alone = PartitionState::new(vec![ONE], &[ONE]);
    assert_eq!(
        alone.next_leader_and_isr(&status, ElectionConfig::clean(1), None),
        None
    );
}

#[test]
fn a_leaving_leader_alone_in_the_isr_hands_over_to_an_elr_member() {
    let alone = after_fencing(&partition(), &[TWO, THREE], 2);
    let status = |broker| match broker {
        ONE => BrokerStatus::Leaving,
        TWO => BrokerStatus::Fenced,
        _ => BrokerStatus::Live,
    };
    let next = alone.next_leader_and_isr(&status, ElectionConfig::unclean(2), None);
    let next = next.expect("its disk may hang for ever");
    assert_eq!(
        (next.leader, &next.in_sync[..]),
        (Some(THREE), &[THREE][..])
    );
    assert_eq!(next.eligible, [ONE, TWO]);
    // The ELR is empty, and the leader is still alive.
    let alone = after_fencing(&partition(), &[TWO, THREE], 1);
    assert_eq!(
        alone.next_leader_and_isr(&status, ElectionConfig::unclean(1), None),
        None
    );
}

#[test]
fn a_drained_broker_stays_in_the_isr_and_leads_only_as_a_last_resort() {
    let status = |broker| match broker {
        ONE => BrokerStatus::Drained,
        _ => BrokerStatus::Live,
    };
    let next = partition().next_leader_and_isr(&status, ElectionConfig::clean(2), None);
    let next = next.expect("another one leads");
    assert_eq!(
        (next.leader, &next.in_sync[..]),
        (Some(TWO), &[ONE, TWO, THREE][..])
    );
    assert_eq!(
        next.next_leader_and_isr(&status, ElectionConfig::clean(2), None),
        None
    );
    let alone = after_fencing(&next, &[TWO, THREE], 1);
    assert_eq!(alone.leader, Some(ONE));
    let status = |broker| match broker {
        ONE => BrokerStatus::Drained,
        _ => BrokerStatus::Fenced,
    };
    assert_eq!(
        alone.next_leader_and_isr(&status, ElectionConfig::clean(1), None),
        None
    );
}

#[test]
fn a_reassignment_completes_when_the_added_replicas_are_in_the_isr() {
    let moving = PartitionState {
        replicas: vec![TWO, THREE, ONE],
        in_sync: vec![TWO, ONE],
        adding: vec![THREE],
        removing: vec![ONE],
        leader: Some(ONE),
        ..PartitionState::default()
    };
    let status = |_| BrokerStatus::Live;
    assert_eq!(
        moving.next_leader_and_isr(&status, ElectionConfig::clean(1), None),
        None
    );
    let arrived = PartitionState {
        in_sync: vec![TWO, THREE, ONE],
        ..moving
    };
    let next = arrived.next_leader_and_isr(&status, ElectionConfig::clean(1), None);
    let next = next.expect("it ends");
    assert_eq!(next.replicas, [TWO, THREE]);
    assert_eq!(next.leader, Some(TWO));
    assert_eq!(next.leader_epoch, LeaderEpoch(1));
}

/// Brokers change status and replicas leave and join the ISR in any order. Records are committed
/// when all ISR members are up. Every elected leader must have all committed records.
#[test]
fn no_order_of_events_elects_a_replica_that_lacks_a_commit() {
    let mut elections = 0;
    for seed in 0..20_000 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = |below: u32| random.next_u32() % below;
        let min = 1 + draw(3) as usize;
        let mut state = partition();
        let mut complete: BTreeSet<BrokerId> = state.replicas.iter().copied().collect();
        let mut statuses: BTreeMap<BrokerId, BrokerStatus> = complete
            .iter()
            .map(|id| (*id, BrokerStatus::Live))
            .collect();
        for step in 0..30 {
            let broker = BrokerId(1 + draw(3));
            let live = |id: &BrokerId| statuses[id] != BrokerStatus::Fenced;
            match draw(4) {
                0 | 1 => {
                    let status = [
                        BrokerStatus::Live,
                        BrokerStatus::Live,
                        BrokerStatus::Drained,
                        BrokerStatus::Leaving,
                        BrokerStatus::Unresponsive,
                        BrokerStatus::Fenced,
                        BrokerStatus::Fenced,
                    ][draw(7) as usize];
                    statuses.insert(broker, status);
                }
                2 if state.in_sync.len() >= min && state.in_sync.iter().all(live) => {
                    // Something is committed, and only members are sure to have it.
                    if state.leader.is_some() {
                        complete = state.in_sync.iter().copied().collect();
                    }
                }
                _ => {
                    // The leader adds a caught-up replica to the ISR, or removes one.
                    let leader = state.leader.filter(live);
                    if leader.is_some_and(|leader| leader != broker) {
                        if state.in_sync.contains(&broker) {
                            let kept = state.in_sync.iter().filter(|id| **id != broker);
                            let kept: Vec<_> = kept.copied().collect();
                            if kept.len() < min {
                                state.eligible.push(broker);
                                state.eligible.sort_unstable();
                            }
                            state.in_sync = kept;
                        } else if statuses[&broker].is_active() {
                            state.in_sync.push(broker);
                            state.eligible.retain(|id| *id != broker);
                            complete.insert(broker);
                            if state.in_sync.len() >= min {
                                state.eligible.clear();
                            }
                        }
                    }
                }
            }
            let deposed = (draw(4) == 0).then_some(broker);
            let status = |id: BrokerId| statuses[&id];
            let before = state.clone();
            if let Some(next) =
                state.next_leader_and_isr(&status, ElectionConfig::clean(min), deposed)
            {
                assert!(next.leader_epoch >= state.leader_epoch);
                if next.leader != state.leader {
                    assert!(next.leader_epoch > state.leader_epoch, "seed {seed}");
                }
                state = next;
            }
            if let Some(leader) = state.leader {
                elections += u64::from(before.leader != state.leader);
                assert!(
                    complete.contains(&leader),
                    "seed {seed}, step {step}: {leader} lacks commits; min {min}, {complete:?}\n\
                     {before:?}\n{state:?}"
                );
            }
        }
    }
    assert!(elections > 10_000, "{elections} elections");
}

#[test]
fn an_operator_can_elect_an_added_replica_if_no_other_is_alive() {
    let mut state = crate::state::tests::with_topic("t");
    let id = state.topic("t").expect("it exists").id;
    let leaderless = PartitionState {
        leader: None,
        in_sync: vec![ONE],
        adding: vec![THREE],
        ..partition()
    };
    let record = leaderless.change_to(leaderless.clone(), TopicIdPartition::new(id, 0));
    state.apply(&record).expect("it fits");
    let context = ElectionContext {
        broker_status: &|broker| match broker {
            THREE => BrokerStatus::Live,
            _ => BrokerStatus::Fenced,
        },
        topic_config: &|_| ElectionConfig::clean(1),
    };
    let record = state.elect(Election::Unclean.of(id, 0), &context);
    state
        .apply(&record.expect("broker 3 is alive"))
        .expect("it fits");
    let elected = &state.topic("t").expect("it exists").partitions[0];
    assert_eq!(
        (elected.leader, elected.unclean_epoch),
        (Some(THREE), elected.leader_epoch)
    );
}
