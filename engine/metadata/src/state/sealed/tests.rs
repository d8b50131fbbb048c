//! The known sealed segments after reports of all kinds.

use highwater_types::{LeaderEpoch, SegmentNo};

use super::*;
use crate::state::{PartitionState, Topic};

const TOPIC: TopicId = TopicId([7; 16]);
const LEADER: BrokerId = BrokerId(2);

/// A topic of two partitions that broker 2 leads in epoch 3.
fn state() -> MetadataState {
    let partition = PartitionState {
        leader_epoch: LeaderEpoch(3),
        ..PartitionState::new(vec![LEADER, BrokerId(1)], &[LEADER])
    };
    let topic = Topic {
        name: Arc::from("t"),
        id: TOPIC,
        internal: false,
        default_durability: Default::default(),
        configs: Default::default(),
        partitions: vec![partition.clone(), partition],
        creators: Default::default(),
    };
    let mut state = MetadataState::default();
    let topic = Arc::new(topic);
    let created = state.apply(&MetadataRecord::TopicCreated { topic });
    created.expect("it fits");
    state
}

fn segment(no: u64, start: u64, end: u64, crc: u32) -> SealedSegment {
    SealedSegment {
        no: SegmentNo(no),
        start: Offset(start),
        end: Offset(end),
        bytes: 100,
        crc,
    }
}

fn report(start: u64, segments: &[SealedSegment]) -> SealedReport {
    SealedReport {
        topic: TOPIC,
        partition: 1,
        leader_epoch: LeaderEpoch(3),
        start: Offset(start),
        segments: segments.to_vec(),
    }
}

/// Applies a report that must change something.
fn take(state: &mut MetadataState, report: &SealedReport) {
    let record = state.record_sealed(LEADER, report).expect("it leads");
    state
        .apply(&record.expect("it changes the state"))
        .expect("it fits");
}

#[test]
fn reports_add_segments_and_drop_deleted_ones() {
    let mut state = state();
    let all = [
        segment(0, 0, 10, 1),
        segment(1, 10, 20, 2),
        segment(2, 20, 30, 3),
    ];
    take(&mut state, &report(0, &all[..1]));
    take(&mut state, &report(0, &all[1..]));
    assert_eq!(state.sealed(TOPIC, 1), all);
    assert_eq!(state.sealed(TOPIC, 0), []);
    // The log start is in the middle of the second segment: the segment stays.
    take(&mut state, &report(15, &[]));
    assert_eq!(state.sealed(TOPIC, 1), &all[1..]);
    assert_eq!(state.record_sealed(LEADER, &report(15, &all)), Ok(None));
    take(&mut state, &report(30, &[]));
    assert_eq!(state.sealed(TOPIC, 1), []);
}

#[test]
fn a_new_segment_replaces_those_that_overlap_it() {
    let mut state = state();
    let old = [
        segment(0, 0, 10, 1),
        segment(1, 10, 20, 2),
        segment(2, 20, 30, 3),
    ];
    take(&mut state, &report(0, &old));
    let new = segment(3, 15, 25, 4);
    take(&mut state, &report(0, &[new]));
    assert_eq!(state.sealed(TOPIC, 1), [old[0], new]);
}

#[test]
fn reports_from_a_stale_leader_or_with_invalid_segments_are_rejected() {
    let state = state();
    let good = report(0, &[segment(0, 0, 10, 1)]);
    let reported = |sender, report: &SealedReport| state.record_sealed(sender, report).map(|_| ());
    assert_eq!(reported(LEADER, &good), Ok(()));
    assert_eq!(reported(BrokerId(1), &good), Err(AlterIsrError::Fenced));
    let old = SealedReport {
        leader_epoch: LeaderEpoch(2),
        ..good.clone()
    };
    assert_eq!(reported(LEADER, &old), Err(AlterIsrError::Fenced));
    let unknown = SealedReport {
        partition: 2,
        ..good
    };
    assert_eq!(reported(LEADER, &unknown), Err(AlterIsrError::Unknown));
    let crossed = report(0, &[segment(0, 0, 10, 1), segment(1, 9, 20, 1)]);
    assert_eq!(reported(LEADER, &crossed), Err(AlterIsrError::Ineligible));
}

#[test]
fn sealed_segments_are_in_snapshots_and_are_dropped_with_their_topic() {
    let mut state = state();
    take(
        &mut state,
        &report(0, &[segment(0, 0, 10, 1), segment(1, 10, 20, 2)]),
    );
    let mut again = MetadataState::default();
    for record in state.records() {
        again.apply(&record).expect("they fit");
    }
    assert_eq!(again, state);
    let deleted = state.apply(&MetadataRecord::TopicDeleted { id: TOPIC });
    deleted.expect("it is there");
    assert_eq!(state, MetadataState::default());
}

#[test]
fn an_unclean_election_clears_the_sealed_segments() {
    let mut state = state();
    take(&mut state, &report(0, &[segment(0, 0, 10, 1)]));
    let known = state.topic_by_id(TOPIC).expect("it is there");
    let mut next = known.partitions[1].clone();
    next.partition_epoch += 1;
    (next.leader_epoch, next.unclean_epoch) = (LeaderEpoch(4), LeaderEpoch(4));
    let elected = MetadataRecord::PartitionChanged {
        id: TOPIC,
        partition: 1,
        state: next,
    };
    state.apply(&elected).expect("it fits");
    assert_eq!(state.sealed(TOPIC, 1), []);
}
