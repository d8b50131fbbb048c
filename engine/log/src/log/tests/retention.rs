//! Retention by time and log start; deleting records.

use super::*;

fn files(rt: &TestRuntime) -> Vec<String> {
    let entries = rt.disk().list("orders-0").expect("the directory is there");
    entries
        .into_iter()
        .map(|entry| entry.name)
        .filter(|name| name.ends_with(".msg"))
        .collect()
}

/// A log of four segments. The timestamps of each are 100 ms later than those before.
fn four_segments(rt: &TestRuntime, change: impl FnOnce(&mut LogConfig)) -> TestLog {
    let mut config = LogConfig {
        retention_ms: None,
        ..config()
    };
    change(&mut config);
    let mut log = Log::create(rt, None, &name(), TOPIC, config, NOW_MS).expect("a new directory");
    for at in 0..4 {
        let mut batch = batch_at(&["a", "b"], NOW_MS + at * 100);
        log.append(&mut batch, LeaderEpoch(0), NOW_MS)
            .expect("space");
        if at < 3 {
            log.roll(NOW_MS + at * 100).expect("space");
        }
    }
    sync(rt, &mut log);
    log
}

#[test]
fn expired_segments_are_deleted_including_the_active_one() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |config| config.retention_ms = Some(1000));
    assert_eq!(log.expire(log.end(), NOW_MS + 1000).segments, 0);
    assert_eq!(log.expire(log.end(), NOW_MS + 1101).segments, 2);
    assert_eq!(log.start(), Offset(4));
    let all = log.expire(log.end(), NOW_MS + 9000);
    assert_eq!((all.segments, all.rolled), (2, true));
    assert_eq!((log.start(), log.end()), (Offset(8), Offset(8)));
    assert_eq!(append(&mut log, &["next"]).base, Offset(8));
}

#[test]
fn nothing_at_or_above_the_limit_is_deleted() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |config| config.retention_ms = Some(1));
    assert_eq!(log.expire(Offset(3), NOW_MS + 9000).segments, 1);
    assert_eq!(log.start(), Offset(2));
}

#[test]
fn a_future_timestamp_keeps_its_segment_and_all_after_it() {
    let rt = TestRuntime::new(1);
    let config = LogConfig {
        retention_ms: Some(10),
        ..config()
    };
    let mut log = Log::create(&rt, None, &name(), TOPIC, config, NOW_MS).expect("a new directory");
    for stamp in [NOW_MS + 1_000_000, NOW_MS] {
        log.append(&mut batch_at(&["v"], stamp), LeaderEpoch(0), NOW_MS)
            .expect("space");
        log.roll(NOW_MS).expect("space");
    }
    assert_eq!(log.expire(log.end(), NOW_MS + 1000).segments, 0);
}

#[test]
fn records_without_timestamps_count_from_when_their_segment_was_sealed() {
    let rt = TestRuntime::new(1);
    let config = LogConfig {
        retention_ms: Some(10),
        ..config()
    };
    let mut log = Log::create(&rt, None, &name(), TOPIC, config, NOW_MS).expect("a new directory");
    log.append(&mut batch_at(&["v"], -1), LeaderEpoch(0), NOW_MS)
        .expect("space");
    log.roll(NOW_MS + 50).expect("space");
    assert_eq!(log.expire(log.end(), NOW_MS + 60).segments, 0);
    assert_eq!(log.expire(log.end(), NOW_MS + 61).segments, 1);
}

#[test]
fn deleted_records_stay_deleted_after_a_power_loss_once_synced() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    let checkpoint = log.checkpoint();
    log.delete_before(Offset(5)).expect("below the end");
    sync(&rt, &mut log);
    drop(log);
    let rt = rt.power_loss(highwater_sim_runtime::Tear {
        unit: 512,
        keep_percent: 0,
    });
    let (mut log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!((log.start(), log.end()), (Offset(5), Offset(8)));
    assert!(log.delete_before(Offset(9)).is_err());
    assert_eq!(
        log.delete_before(Offset(2)),
        Ok(Offset(5)),
        "going back changes nothing"
    );
}

#[test]
fn files_are_removed_only_after_the_delay_and_a_durable_log_start() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |config| config.file_delete_delay_ms = 500);
    log.delete_before(Offset(4)).expect("below the end");
    let retained = log.expire(log.end(), NOW_MS);
    assert_eq!((retained.segments, retained.files), (2, 0));
    assert_eq!(
        log.expire(log.end(), NOW_MS + 500).files,
        0,
        "the log start is not durable"
    );
    sync(&rt, &mut log);
    assert_eq!(log.expire(log.end(), NOW_MS + 499).files, 0);
    assert_eq!(log.due_below_start(NOW_MS), Some(NOW_MS + 500));
    assert_eq!(log.expire(log.end(), NOW_MS + 500).files, 2);
    assert_eq!(files(&rt), ["2.msg", "3.msg"]);
}

#[test]
fn the_active_segment_is_due_once_all_its_records_are_deleted() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    log.delete_before(Offset(7)).expect("below the end");
    assert_eq!(log.expire(log.end(), NOW_MS).segments, 3);

    log.delete_before(log.end()).expect("the end");
    assert!(log.expire(log.end(), NOW_MS).rolled);
}

#[test]
fn a_slice_stays_readable_after_its_segment_is_deleted() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    let slice = log
        .read(Offset(0), log.end(), 1000, true)
        .expect("in range");
    log.delete_before(log.end()).expect("the end");
    log.expire(log.end(), NOW_MS);
    sync(&rt, &mut log);
    log.expire(log.end(), NOW_MS);
    assert_eq!(files(&rt), ["4.msg"]);
    assert_eq!(records_of(&slice.bytes, Offset(0)).len(), 2);
    assert_no_violations(&rt);
}

#[test]
fn on_a_full_disk_retention_still_frees_space() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    rt.sim_disk().set_free(0);
    log.delete_before(Offset(6)).expect("below the end");
    assert_eq!(log.expire(log.end(), NOW_MS).segments, 3);
    for _ in 0..5 {
        if let Some(job) = log.begin_sync() {
            let done = rt.block_on(job.run()).expect("a full disk is no failure");
            log.finish_sync(done);
        }
        log.expire(log.end(), NOW_MS);
    }
    assert_eq!(files(&rt), ["3.msg"]);
    assert!(!log.needs_sync());
}

/// Runs the next sync job, for whose `partition.meta` there is no space.
fn sync_without_space(rt: &TestRuntime, log: &mut TestLog) {
    let job = log.begin_sync().expect("there is something to sync");
    rt.sim_disk().set_free(0);
    let done = rt.block_on(job.run()).expect("a full disk is no failure");
    log.finish_sync(done);
}

#[test]
fn removing_a_file_on_a_full_disk_loses_no_other_segment() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    // No newer checkpoint reaches the disk.
    let checkpoint = log.checkpoint();
    append_until_rolled(&mut log, 3);
    sync(&rt, &mut log);
    let second = log.segments().nth(1).expect("there are four").start;
    log.delete_before(second).expect("below the end");
    log.expire(log.end(), NOW_MS);
    let kept = records(&log);
    sync_without_space(&rt, &mut log);
    assert!(!files(&rt).contains(&"0.msg".to_owned()));
    drop(log);
    let rt = rt.kill();
    rt.sim_disk().set_free(u64::MAX);
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(records(&log), kept);
}

#[test]
fn a_full_disk_removes_no_file_before_the_next_one_is_durable() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 1);
    sync(&rt, &mut log);
    // The first file is gone already.
    log.delete_before(log.end()).expect("the end");
    log.expire(log.end(), NOW_MS);
    sync(&rt, &mut log);
    log.expire(log.end(), NOW_MS);
    append(&mut log, &["synced"]);
    sync(&rt, &mut log);
    log.delete_before(log.end()).expect("the end");
    let job = log.begin_sync().expect("the log start is new");
    log.roll(NOW_MS).expect("space");
    log.expire(log.end(), NOW_MS);
    rt.sim_disk().set_free(0);
    let done = rt.block_on(job.run()).expect("a full disk is no failure");
    log.finish_sync(done);
    assert_eq!(files(&rt), ["2.msg", "3.msg"]);
}

#[test]
fn epochs_not_persisted_on_a_full_disk_are_rebuilt_from_the_log() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let write = |log: &mut TestLog, epoch| {
        let appended = log.append(&mut batch(&["a"]), LeaderEpoch(epoch), NOW_MS);
        appended.expect("space");
    };
    write(&mut log, 4);
    write(&mut log, 5);
    sync(&rt, &mut log);
    log.truncate_to(Offset(1), NOW_MS).expect("space");
    write(&mut log, 4);
    sync_without_space(&rt, &mut log);
    let (epochs, checkpoint) = (log.epochs.clone(), log.checkpoint());
    assert_eq!(
        epochs.entries(),
        [crate::EpochEntry {
            epoch: LeaderEpoch(4),
            start: Offset(0)
        }]
    );
    drop(log);
    let rt = rt.kill();
    rt.sim_disk().set_free(u64::MAX);
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(log.epochs, epochs);
}

#[test]
fn idle_sealed_segments_release_their_files_and_indexes() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    log.local_mut().release_idle();
    assert_eq!(log.local_mut().release_idle(), 3);
    assert_eq!(records(&log).len(), 8);
}

#[test]
fn the_segments_that_a_reset_discards_can_be_kept_beside_the_log() {
    let rt = TestRuntime::new(1);
    let mut log = four_segments(&rt, |_| {});
    let bytes = rt.disk().read("orders-0/3.msg").expect("it exists");
    log.reset_to(Offset(100), NOW_MS).expect("space");
    log.keep_discarded_segments();
    sync(&rt, &mut log);
    let rt = rt.kill();
    assert_eq!(
        open(&rt, Some(log.checkpoint()), false).0.start(),
        Offset(100)
    );
    assert_eq!(rt.disk().read("orders-0/3.msg.discarded"), Ok(bytes));
}
