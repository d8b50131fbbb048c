//! Replicas whose disks lose records, or hang.

use super::*;

#[test]
fn a_replica_that_lost_the_head_of_its_log_refetches_it_before_it_leads() {
    let (rt, other, leader, follower) = replicated();
    let both = [ONE, TWO];
    let follower = corrupted(&other, follower, |file| {
        other.disk().remove(file).expect("it is there");
    });
    assert_eq!(follower.offsets().start, Offset(1));
    follower.apply_partition_state(&led_by(TWO, 2, &both), None);
    assert!(!follower.is_leader());
    leader.apply_partition_state(&led_by(ONE, 3, &both), None);
    follower.apply_partition_state(&led_by(ONE, 3, &both), None);
    replicate(&rt, &leader, &follower);
    let offsets = follower.offsets();
    assert_eq!((offsets.start, offsets.end), (Offset(0), Offset(1)));
    follower.apply_partition_state(&led_by(TWO, 4, &both), None);
    assert!(follower.is_leader());
}

#[test]
fn a_replica_that_lost_the_head_of_its_log_joins_the_isr_once_it_is_refetched() {
    let (rt, other, leader, follower) = replicated();
    let follower = corrupted(&other, follower, |file| {
        other.disk().remove(file).expect("it is there");
    });
    let mut state = led_by(ONE, 2, &[ONE, TWO]);
    state.in_sync = vec![ONE];
    leader.apply_partition_state(&state, None);
    follower.apply_partition_state(&state, None);
    let position = follower.position().expect("it follows");
    assert!(position.end >= leader.offsets().high_watermark);
    assert!(!leader.update_follower(TWO, 22, &position));
    assert_eq!(leader.next_isr_change(&[], |_| true), None);
    replicate(&rt, &leader, &follower);
    assert!(leader.next_isr_change(&[], |_| true).is_some());
}

#[test]
fn a_replica_that_lost_records_keeps_the_later_ones() {
    let (rt, other, leader, follower) = replicated();
    let both = [ONE, TWO];
    let len = follower.with_log(|log| log.size());
    append(&leader, 1, "b").expect("space");
    replicate(&rt, &leader, &follower);
    let follower = corrupted(&other, follower, |file| {
        let file = other.disk().open(file).expect("it is there");
        file.truncate(len).expect("a sound disk");
    });
    // The replica is still in the ISR. If it truncated, its shorter log could be elected next.
    follower.apply_partition_state(&led_by(ONE, 2, &both), None);
    assert_eq!(follower.offsets().end, Offset(2));
    assert_eq!(follower.take_suspects().len(), 1, "it is queued for repair");
    follower.apply_partition_state(&led_by(TWO, 3, &[TWO]), None);
    assert!(follower.is_leader(), "it is the only replica");
    follower.apply_partition_state(&led_by(ONE, 4, &both), None);
    assert_eq!(follower.offsets().end, Offset(2));
}

/// Returns a leader whose disk hangs, and the ISR that it proposes after each of these pauses.
fn hanging(looks: &[Duration]) -> (TestPartition, Vec<Option<InSync>>) {
    let rt = TestRuntime::with_sync_time(1, SYNC * 100_000);
    let partition = create(&rt, ONE);
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE, TWO]), None);
    append(&partition, 0, "a").expect("space");
    let proposals = looks.iter().map(|pause| {
        rt.advance(*pause);
        partition
            .next_isr_change(&[], |_| true)
            .map(|change| change.in_sync)
    });
    let proposals = proposals.collect();
    (partition, proposals)
}

#[test]
fn a_leader_whose_disk_hangs_resigns() {
    let lag_max = config().lag_max;
    let (partition, proposals) = hanging(&[lag_max * 3 / 4, lag_max / 4 - SYNC]);
    assert_eq!(proposals, [None, None], "the ISR does not shrink");
    assert!(partition.is_leader());
    let (partition, proposals) = hanging(&[lag_max * 3 / 4, lag_max / 4]);
    assert_eq!(proposals, [None, Some(Vec::new())], "it hands over");
    assert!(!partition.is_leader());
}

#[test]
fn a_process_pause_is_not_mistaken_for_a_hung_disk() {
    let (partition, proposals) = hanging(&[config().lag_max * 2, SYNC]);
    assert_eq!(proposals, [None, None]);
    assert!(partition.is_leader());
}
