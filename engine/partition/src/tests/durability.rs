//! A failed fsync of the records that were acknowledged before a switch to `durability=fsync`.

use super::*;

const BOTH: [BrokerId; 2] = [ONE, TWO];

/// Two replicas acknowledge a record from memory. After the switch, the fsync of `lossy` loses it.
fn lose_at_switch(lossy: BrokerId) -> ([TestRuntime; 2], [TestPartition; 2]) {
    let first = TestRuntime::with_sync_time(1, SYNC);
    let second = first.isolated_machine(2, SYNC);
    let replicas = [create(&first, ONE), create(&second, TWO)];
    let machines = [first, second];
    for replica in &replicas {
        replica.reconfigure(PartitionConfig {
            fsync: false,
            ..config()
        });
        replica.apply_partition_state(&led_by(ONE, 1, &BOTH), None);
    }
    machines[0].advance(SYNC * 9);
    append(&replicas[0], 0, "a").expect("space");
    while exchange(&replicas[0], &replicas[1]) {}
    assert_eq!(replicas[0].offsets().high_watermark, Offset(1));

    let at = usize::from(lossy == TWO);
    let disk = machines[at].sim_disk();
    disk.set_faults(|faults| (faults.write_back_permille, faults.cache_reverts) = (0, true));
    disk.fail_syncs(1);
    for replica in &replicas {
        replica.reconfigure(config());
    }
    machines[0].advance(Duration::from_secs(2));
    assert_eq!(replicas[at].with_log(|log| log.end()), Offset(0));
    (machines, replicas)
}

fn has_file(replica: &TestPartition) -> bool {
    replica.with_log(Log::may_have_unsynced_acks)
}

#[test]
fn a_leader_that_is_elected_again_leaves_the_isr_to_the_other_member() {
    let (_machines, [leader, _]) = lose_at_switch(ONE);
    leader.apply_partition_state(&led_by(ONE, 2, &BOTH), None);
    assert!(!leader.is_leader(), "the follower would truncate its log");
    assert!(leader.data_loss().must_leave_isr);
}

#[test]
fn the_last_isr_member_reports_the_loss_and_its_producer_continues() {
    let ([rt, _], [leader, _]) = lose_at_switch(ONE);
    let alone = PartitionState {
        in_sync: vec![ONE],
        ..led_by(ONE, 2, &BOTH)
    };
    leader.apply_partition_state(&alone, None);
    let log = rt.take_log().join("\n");
    assert!(log.contains("lost records from offset 0 on"), "{log}");
    append(&leader, 1, "b").expect("its producer continues");
    rt.advance(SYNC * 9);
    assert!(!has_file(&leader));
}

#[test]
fn a_follower_keeps_the_file_until_it_has_refetched_and_fsynced_the_record() {
    let ([rt, _other], [leader, follower]) = lose_at_switch(TWO);
    assert!(!has_file(&leader));
    assert!(has_file(&follower), "a restart must report the loss");
    assert!(exchange(&leader, &follower));
    assert!(has_file(&follower));
    replicate(&rt, &leader, &follower);
    rt.advance(SYNC * 9);
    assert!(!has_file(&follower));
}
