//! A leader whose disk failed resigns.

use std::sync::Arc;

use highwater_types::{LeaderEpoch, TopicId};

use super::*;
use crate::state::Loss;
use crate::state::record::Topic;

const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);
const THREE: BrokerId = BrokerId(3);
const ID: TopicId = TopicId([7; 16]);

/// The partition after its leader, broker 1, resigned while all replicas were in sync.
fn resign(status: StatusOf<'_>) -> Result<PartitionState, AlterIsrError> {
    let everybody = PartitionState::new(vec![ONE, TWO, THREE], &[ONE, TWO, THREE]);
    resign_from(everybody, status, false)
}

/// Only broker 1 is in sync: the others were fenced while a commit needed two replicas.
fn alone_in_sync() -> PartitionState {
    PartitionState {
        in_sync: vec![ONE],
        eligible: vec![TWO, THREE],
        ..PartitionState::new(vec![ONE, TWO, THREE], &[ONE, TWO, THREE])
    }
}

/// Metadata with one topic, which has this partition.
fn state_of(partition: PartitionState) -> MetadataState {
    let mut state = MetadataState::default();
    let topic = Topic {
        name: "t".into(),
        id: ID,
        internal: false,
        default_durability: Default::default(),
        configs: Default::default(),
        partitions: vec![partition],
        creators: Default::default(),
    };
    let topic = Arc::new(topic);
    let created = MetadataRecord::TopicCreated { topic };
    state.apply(&created).expect("the first topic");
    state
}

fn resign_from(
    partition: PartitionState,
    status: StatusOf<'_>,
    acks_before_fsync: bool,
) -> Result<PartitionState, AlterIsrError> {
    let mut state = state_of(partition);
    let change = IsrChange {
        topic: ID,
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        in_sync: Vec::new(),
    };
    let context = ElectionContext {
        broker_status: status,
        topic_config: &|_| ElectionConfig {
            acks_before_fsync,
            ..ElectionConfig::clean(2)
        },
    };
    let record = state.alter_isr(ONE, &change, &context)?;
    let record = record.expect("the leadership ended");
    state.apply(&record).expect("it fits");
    Ok(state.topic_by_id(ID).expect("it is there").partitions[0].clone())
}

/// The successor has just lost power, and returns without its unsynced records.
#[test]
fn a_resigned_leader_in_the_elr_is_re_elected_if_its_successor_lost_records() {
    let mut state = state_of(PartitionState {
        in_sync: vec![ONE, TWO],
        ..PartitionState::new(vec![ONE, TWO, THREE], &[ONE, TWO, THREE])
    });
    let change = IsrChange {
        topic: ID,
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        in_sync: vec![(TWO, 0)],
    };
    let context = ElectionContext {
        broker_status: &only(&[ONE, TWO]),
        topic_config: &|_| ElectionConfig {
            acks_before_fsync: true,
            ..ElectionConfig::clean(2)
        },
    };
    let record = state.alter_isr(ONE, &change, &context).expect("it leads");
    state.apply(&record.expect("a change")).expect("it fits");
    let now =
        |state: &MetadataState| state.topic_by_id(ID).expect("it is there").partitions[0].clone();
    assert_eq!(
        (now(&state).leader, &now(&state).eligible[..]),
        (Some(TWO), &[ONE][..])
    );
    for record in state.remove_lost_replicas(TWO, Loss::Partial, &|_, _| true) {
        state.apply(&record).expect("it fits");
    }
    assert_eq!(
        (&now(&state).in_sync[..], now(&state).unclean_epoch),
        (&[ONE][..], LeaderEpoch(0))
    );
}

#[test]
fn a_resigning_leader_leaves_the_isr_and_elr() {
    let state = resign(&|_| BrokerStatus::Live).expect("others live");
    assert_eq!(
        (state.leader, state.leader_epoch),
        (Some(TWO), LeaderEpoch(1))
    );
    assert_eq!(state.in_sync, [TWO, THREE]);
    assert_eq!(state.eligible, []);
}

#[test]
fn the_last_live_replica_waits_for_another_after_a_disk_error() {
    let alone = |broker| match broker {
        ONE => BrokerStatus::Live,
        _ => BrokerStatus::Fenced,
    };
    let state = resign(&alone).expect("no other broker is alive");
    assert!(state.awaits_log_end_of(ONE, 7), "{state:?}");
}

#[test]
fn a_resignation_is_rejected_while_the_other_brokers_are_unresponsive() {
    let new = |broker| match broker {
        ONE => BrokerStatus::Live,
        _ => BrokerStatus::Unresponsive,
    };
    assert_eq!(resign(&new), Err(AlterIsrError::Ineligible));
}

fn only(live: &'static [BrokerId]) -> impl Fn(BrokerId) -> BrokerStatus {
    |broker| {
        if live.contains(&broker) {
            BrokerStatus::Live
        } else {
            BrokerStatus::Fenced
        }
    }
}

#[test]
fn a_live_elr_member_replaces_a_resigning_leader() {
    let state = resign_from(alone_in_sync(), &only(&[ONE, THREE]), false).expect("three lives");
    assert_eq!(
        (state.leader, state.leader_epoch),
        (Some(THREE), LeaderEpoch(1))
    );
    assert_eq!(
        (state.in_sync, state.eligible),
        (vec![THREE], vec![ONE, TWO])
    );
    assert_eq!(
        state.unverified,
        [(ONE, crate::state::Unverified::AwaitsReport)].into()
    );
}

#[test]
fn with_replicated_durability_a_resignation_waits_for_an_elr_member() {
    let state = resign_from(alone_in_sync(), &only(&[ONE]), true).expect("the leadership ended");
    assert_eq!((state.leader, state.leader_epoch), (None, LeaderEpoch(1)));
    let back = state.next_leader_and_isr(&only(&[ONE, TWO]), ElectionConfig::clean(2), None);
    let back = back.expect("an ELR member is back");
    assert_eq!((back.leader, back.in_sync), (Some(TWO), vec![TWO]));
    assert_eq!(back.eligible, [THREE]);
    let unclean = state.next_leader_and_isr(&only(&[ONE]), ElectionConfig::unclean(2), None);
    assert_eq!(unclean.expect("it is allowed").leader, Some(ONE));
}

#[test]
fn with_fsync_durability_a_resigning_leader_is_unverified_while_the_others_are_down() {
    let state = resign_from(alone_in_sync(), &only(&[ONE]), false).expect("the leadership ended");
    assert!(state.awaits_log_end_of(ONE, 7), "{state:?}");
    assert_eq!(state.eligible, [TWO, THREE]);
}

#[test]
fn a_resigning_leader_continues_if_the_isr_and_elr_have_no_other_member() {
    let alone = PartitionState {
        eligible: Vec::new(),
        ..alone_in_sync()
    };
    let state = resign_from(alone, &only(&[ONE, TWO]), true).expect("the leadership ended");
    assert_eq!(
        (state.leader, state.leader_epoch),
        (Some(ONE), LeaderEpoch(1))
    );
}
