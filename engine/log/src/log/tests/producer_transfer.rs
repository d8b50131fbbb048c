//! A follower that restarts its log gets the leader's producer state.

use highwater_sim_runtime::Tear;

use super::*;

const TEAR: Tear = Tear {
    unit: 512,
    keep_percent: 50,
};

#[test]
fn after_a_power_loss_at_any_step_the_state_is_complete_or_known_to_be_missing() {
    let mut leader = create(&TestRuntime::new(0));
    for id in [1, 2, 3, 4] {
        let appended = leader.append(&mut batch_of(id, 0, 0, &["a"]), LeaderEpoch(0), NOW_MS);
        appended.expect("the append succeeds");
    }
    for seed in 0..50 {
        let (rt, steps) = (TestRuntime::new(seed), seed % 5);
        let mut log = create_synced(&rt);
        log.reset_to(Offset(3), NOW_MS).expect("space");
        sync(&rt, &mut log);
        for _ in 0..steps {
            match log.producers().missing_from() {
                Some(from) => {
                    let page = leader.read_producers(Offset(3), from, 1).expect("intact");
                    assert!(log.install_producers(&page));
                    assert!(!log.install_producers(&page), "a repeated page");
                }
                None => sync(&rt, &mut log),
            }
        }
        assert_eq!(log.has_unsynced_producers(), steps == 3, "seed {seed}");
        let (log, _) = open(&rt.power_loss(TEAR), Some(log.checkpoint()), false);
        let ids: Vec<_> = log.producers().iter().map(|(id, _)| id.0).collect();
        match log.producers().missing_from() {
            Some(_) => assert!(steps < 4, "seed {seed}: the state was synced"),
            None => assert_eq!(ids, [1, 2, 3], "seed {seed}"),
        }
    }
}

#[test]
fn a_log_without_producers_lacks_none_after_a_deletion_and_a_crash() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let checkpoint = log.checkpoint();
    append_until_rolled(&mut log, 2);
    log.delete_before(log.end()).expect("in range");
    for now_ms in [NOW_MS, i64::MAX] {
        log.expire(log.end(), now_ms);
        sync(&rt, &mut log);
    }
    let (log, _) = open(&rt.kill(), Some(checkpoint), false);
    assert!(log.segments().all(|segment| segment.start > Offset::ZERO));
    assert_eq!(log.producers().missing_from(), None);
}
