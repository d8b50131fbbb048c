//! The file `unsynced-acks`.

use highwater_sim_runtime::Tear;

use super::*;

fn is_found_after_power_loss(rt: &TestRuntime, log: &TestLog) -> bool {
    let rt = rt.power_loss(Tear {
        keep_percent: 0,
        ..Tear::default()
    });
    let (log, _) = open(&rt, Some(log.checkpoint()), false);
    log.may_have_unsynced_acks()
}

/// A log with the file, and a record that is not fsynced.
fn with_unsynced_record(rt: &TestRuntime) -> TestLog {
    let mut log = create_synced(rt);
    log.allow_unsynced_acks();
    sync(rt, &mut log);
    append(&mut log, &["a"]);
    log
}

#[test]
fn acknowledgements_are_allowed_only_after_a_sync_that_began_after_the_file_was_created() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    let earlier = log.begin_sync().expect("a record is not synced");
    assert!(!log.allow_unsynced_acks());
    log.finish_sync(rt.block_on(earlier.run()).expect("the disk syncs"));
    assert!(!log.allow_unsynced_acks());
    sync(&rt, &mut log);
    assert!(log.allow_unsynced_acks());
    assert!(is_found_after_power_loss(&rt, &log));
}

#[test]
fn the_file_stays_while_an_older_record_is_not_fsynced() {
    let rt = TestRuntime::new(1);
    let mut log = with_unsynced_record(&rt);
    log.end_unsynced_acks();
    assert!(is_found_after_power_loss(&rt, &log));
}

#[test]
fn newer_records_do_not_delay_the_removal() {
    let rt = TestRuntime::new(1);
    let mut log = with_unsynced_record(&rt);
    log.end_unsynced_acks();
    sync(&rt, &mut log);
    append(&mut log, &["b"]);
    log.end_unsynced_acks();
    assert!(!log.may_have_unsynced_acks());
    sync(&rt, &mut log);
    assert!(!is_found_after_power_loss(&rt, &log));
}
