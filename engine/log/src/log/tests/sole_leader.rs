//! The leader epoch of a partition without other replicas, which is written lazily.

use highwater_sim_runtime::Tear;

use super::*;

/// A log with a synced record of epoch 0, whose only replica now leads in epoch 3.
fn leading(rt: &TestRuntime) -> TestLog {
    let mut log = create(rt);
    append(&mut log, &["a"]);
    sync(rt, &mut log);
    log.become_sole_leader(LeaderEpoch(3)).expect("newer");
    log
}

#[test]
fn an_epoch_without_records_needs_no_sync_and_no_scan_at_the_next_startup() {
    let rt = TestRuntime::new(1);
    let log = leading(&rt);
    assert!(!log.needs_sync());
    let (log, report) = open(&rt.kill(), Some(log.checkpoint()), true);
    assert!(report.clean && !report.epochs_rebuilt, "{report}");
    assert_eq!(log.epochs().newest(), Some(LeaderEpoch(0)));
}

#[test]
fn the_epoch_is_durable_with_its_first_record() {
    let rt = TestRuntime::new(1);
    let mut log = leading(&rt);
    append(&mut log, &["b"]);
    sync(&rt, &mut log);
    let rt = rt.power_loss(Tear {
        keep_percent: 0,
        ..Tear::default()
    });
    let (log, report) = open(&rt, Some(log.checkpoint()), false);
    assert!(!report.epochs_rebuilt, "{report}");
    assert_eq!(log.epochs().epoch_at(Offset(1)), Some(LeaderEpoch(3)));
}

#[test]
fn an_unsynced_record_restores_its_epoch() {
    let rt = TestRuntime::new(1);
    let mut log = leading(&rt);
    append(&mut log, &["b"]);
    let (log, _) = open(&rt.kill(), Some(log.checkpoint()), false);
    let epochs = [0, 1].map(|offset| log.epochs().epoch_at(Offset(offset)));
    assert_eq!(epochs, [Some(LeaderEpoch(0)), Some(LeaderEpoch(3))]);
}
