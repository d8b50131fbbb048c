//! I/O errors in every log operation.

use highwater_runtime::DiskErrorKind;

use super::*;
use crate::{AppendError, LogError, ReadError};

#[test]
fn an_append_fails_on_a_full_disk_and_succeeds_later() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().set_free(20);
    let mut batch = batch_of(5, 0, 0, &["b"]);
    let rejected = log.append(&mut batch, LeaderEpoch(0), NOW_MS);
    assert!(
        matches!(rejected, Err(AppendError::Full(_))),
        "{rejected:?}"
    );
    assert_eq!((log.end(), log.producers().iter().count()), (Offset(1), 0));
    rt.sim_disk().set_free(u64::MAX);
    let taken = log
        .append(&mut batch, LeaderEpoch(0), NOW_MS)
        .expect("space");
    assert_eq!((taken.base, taken.duplicate), (Offset(1), false));
    sync(&rt, &mut log);
    assert_eq!(values(&log), ["a", "b"]);
}

#[test]
fn a_failed_append_takes_the_log_offline_and_synced_records_stay_readable() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    sync(&rt, &mut log);
    append(&mut log, &["b"]);
    rt.sim_disk().fail_appends(1);
    let failed = log.append(&mut batch(&["c"]), LeaderEpoch(0), NOW_MS);
    assert!(matches!(failed, Err(AppendError::Failed(_))), "{failed:?}");
    let again = log.append(&mut batch(&["c"]), LeaderEpoch(0), NOW_MS);
    assert!(
        matches!(again, Err(AppendError::Failed(_))),
        "nothing is retried"
    );
    assert!(
        log.begin_sync().is_none()
            && log.failure().is_some()
            && log.due_below_start(NOW_MS).is_none()
    );
    assert!(matches!(
        log.truncate_to(Offset(0), NOW_MS),
        Err(LogError::Failed(_))
    ));
    assert!(matches!(log.roll(NOW_MS), Err(AppendError::Failed(_))));
    assert_eq!(records_below(&log, Offset(1)), [(0, "a".to_owned())]);
    let unsynced = log.read(Offset(1), Offset(9), 100, true).expect("in range");
    assert!(
        unsynced.bytes.is_empty(),
        "records that are not durable are not served"
    );
    let checkpoint = log.checkpoint();
    assert!(!checkpoint.clean);
    drop(log);
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(values(&log), ["a", "b"], "{report}");
    sync(&rt, &mut log);
    append(&mut log, &["c"]);
    assert_eq!(values(&log), ["a", "b", "c"]);
}

#[test]
fn a_failed_sync_does_not_advance_synced() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().fail_syncs(1);
    let error = rt
        .block_on(log.begin_sync().expect("dirty").run())
        .expect_err("it fails");
    log.fail(error);
    assert_eq!(log.synced(), Offset(0));
    assert!(log.begin_sync().is_none());
}

#[test]
fn page_cache_content_after_a_failed_sync_is_not_reported_as_corruption() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().set_faults(|faults| {
        (faults.write_back_permille, faults.cache_reverts) = (0, true);
    });
    rt.sim_disk().fail_syncs(1);
    let job = log.begin_sync().expect("dirty");
    log.fail(rt.block_on(job.run()).expect_err("it fails"));
    for found in [
        log.offset_for_time(0, log.end()),
        log.max_timestamp(log.end()),
    ] {
        assert!(matches!(found, Err(ReadError::Disk(_))), "{found:?}");
    }
}

#[test]
fn a_read_only_disk_allows_only_reads() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    sync(&rt, &mut log);
    rt.sim_disk().set_faults(|faults| faults.read_only = true);
    let failed = log.append(&mut batch(&["b"]), LeaderEpoch(0), NOW_MS);
    let Err(AppendError::Failed(error)) = failed else {
        panic!("{failed:?}")
    };
    assert_eq!(error.kind, DiskErrorKind::ReadOnly);
    assert_eq!(values(&log), ["a"]);
    let other = TopicPartition {
        topic: "other".into(),
        partition: 0,
    };
    assert!(Log::create(&rt, None, &other, TOPIC, config(), NOW_MS).is_err());
}

#[test]
fn a_failed_read_is_reported_and_the_next_one_may_succeed() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().fail_reads(1);
    let failed = log.read(Offset(0), Offset(1), 100, true);
    assert!(matches!(failed, Err(ReadError::Disk(_))), "{failed:?}");
    assert_eq!(values(&log), ["a"]);
}

#[test]
fn a_failed_read_while_opening_is_reported_and_changes_nothing() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append_until_rolled(&mut log, 1);
    let before = records(&log);
    drop(log);
    let mut failures = 0;
    for reads in 1..200 {
        // Reads fail at random, in every second round so rarely that later ones fail, too.
        let rate = if reads % 2 == 0 { 30 } else { 200 };
        rt.sim_disk()
            .set_faults(|faults| faults.read_fail_permille = rate);
        failures += usize::from(try_open(&rt, None, false).is_err());
    }
    rt.sim_disk()
        .set_faults(|faults| faults.read_fail_permille = 0);
    assert!(failures > 20, "{failures}");
    let (log, _) = open(&rt, None, false);
    assert_eq!(records(&log), before);
}

#[test]
fn opening_a_missing_directory_returns_not_found() {
    let rt = TestRuntime::new(1);
    let error = try_open(&rt, None, false).err();
    let Some(LogError::Disk(error)) = error else {
        panic!("{error:?}")
    };
    assert_eq!(error.kind, DiskErrorKind::NotFound);
    assert!(!Log::exists(&rt, &name()).expect("no I/O error"));
    rt.disk().create_dir("orders-0").expect("space");
    assert!(!Log::exists(&rt, &name()).expect("no I/O error"));
    drop(create(&rt));
    assert!(Log::exists(&rt, &name()).expect("no I/O error"));
}

#[test]
fn truncation_on_a_full_disk_fails_without_changes() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 2);
    let before = records(&log);
    rt.sim_disk().set_free(0);
    let rejected = log.truncate_to(Offset(1), NOW_MS);
    assert!(matches!(rejected, Err(LogError::Disk(_))), "{rejected:?}");
    assert_eq!(records(&log), before);
    rt.sim_disk().set_free(u64::MAX);
    assert_eq!(log.truncate_to(Offset(1), NOW_MS), Ok(Offset(1)));
    assert_eq!(records(&log), before[..1]);
}

#[test]
fn a_log_reopened_after_a_truncation_on_a_full_disk_rejects_appends_until_synced() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().set_free(0);
    log.truncate_to(Offset(0), NOW_MS)
        .expect("truncated in place");
    rt.sim_disk().set_free(u64::MAX);
    rt.sim_disk().fail_syncs(1);
    let job = log.begin_sync().expect("the truncation is not durable");
    log.fail(rt.block_on(job.run()).expect_err("it fails"));
    let (mut again, _) = open(&rt, Some(log.checkpoint()), false);
    again.inherit_from(&log);
    let early = again.append(&mut batch(&["b"]), LeaderEpoch(0), NOW_MS);
    assert!(matches!(early, Err(AppendError::Full(_))), "{early:?}");
    sync(&rt, &mut again);
    append(&mut again, &["b"]);
}

/// A log of two epochs on a disk without space for the second one's `partition.meta`.
fn with_stale_meta(rt: &TestRuntime) -> TestLog {
    let mut log = create_synced(rt);
    for epoch in [1, 2] {
        sync(rt, &mut log);
        log.append(&mut batch(&["a"]), LeaderEpoch(epoch), NOW_MS)
            .expect("space");
    }
    rt.sim_disk().set_free(0);
    sync(rt, &mut log);
    assert_eq!(log.synced(), Offset(2));
    log
}

#[test]
fn epochs_are_recovered_if_the_disk_was_too_full_to_persist_them() {
    for is_clean in [false, true] {
        let rt = TestRuntime::new(1);
        let mut log = with_stale_meta(&rt);
        if is_clean {
            log.close();
            sync(&rt, &mut log);
        }
        let (before, checkpoint) = (log.end_offset_for(LeaderEpoch(1)), log.checkpoint());
        assert_eq!(before.map(|end| end.end_offset), Some(Offset(1)));
        drop(log);
        let (log, _) = open(&rt.kill(), Some(checkpoint), is_clean);
        assert_eq!(log.end_offset_for(LeaderEpoch(1)), before);
    }
}

#[test]
fn a_clean_shutdown_persists_epochs_that_did_not_fit_on_a_full_disk() {
    let rt = TestRuntime::new(1);
    let mut log = with_stale_meta(&rt);
    rt.sim_disk().set_free(u64::MAX);
    log.close();
    sync(&rt, &mut log);
    let (before, checkpoint) = (log.end_offset_for(LeaderEpoch(1)), log.checkpoint());
    drop(log);
    let (log, report) = open(&rt.kill(), Some(checkpoint), true);
    assert!(!report.epochs_rebuilt, "{report}");
    assert_eq!(log.end_offset_for(LeaderEpoch(1)), before);
}
