//! Opening a log after a clean shutdown, a kill and a power loss.

use highwater_sim_runtime::Tear;

use super::*;

const NOTHING_KEPT: Tear = Tear {
    unit: 512,
    keep_percent: 0,
};

fn clean_stop(rt: &TestRuntime, mut log: TestLog) -> LogCheckpoint {
    sync(rt, &mut log);
    log.close();
    sync(rt, &mut log);
    let checkpoint = log.checkpoint();
    assert!(checkpoint.clean);
    checkpoint
}

#[test]
fn a_clean_shutdown_restores_all_state_without_a_scan() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    for sequence in 0..7 {
        let mut batch = batch_of(5, 0, sequence, &["some value of a usual length"]);
        log.append(&mut batch, LeaderEpoch(0), NOW_MS)
            .expect("space");
    }
    append_until_rolled(&mut log, 1);
    let (before, end) = (records(&log), log.end());
    let checkpoint = clean_stop(&rt, log);
    let (mut log, report) = open(&rt.kill(), Some(checkpoint), true);
    assert!(report.clean && !report.is_notable(), "{report}");
    assert_eq!((report.scanned_bytes, report.batches_replayed), (0, 0));
    assert_eq!((records(&log), log.end(), log.synced()), (before, end, end));
    let again = log.append(&mut batch_of(5, 0, 2, &["x"]), LeaderEpoch(0), NOW_MS);
    assert!(again.expect("the third last of seven").duplicate);
    assert_eq!(append(&mut log, &["next"]).base, end);
}

#[test]
fn without_the_marker_only_data_after_the_checkpoint_is_scanned() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 2);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let len = append_len(&mut log);
    let end = log.end();
    drop(log);
    let (log, report) = open(&rt.kill(), Some(checkpoint), false);
    assert_eq!((report.scanned_bytes, report.rewritten_bytes), (len, len));
    assert_eq!((log.end(), log.synced()), (end, checkpoint.synced));
}

fn append_len(log: &mut TestLog) -> u64 {
    let before = log.size();
    append(log, &["one more"]);
    log.size() - before
}

#[test]
fn a_kill_loses_nothing_that_was_in_the_page_cache() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append_until_rolled(&mut log, 2);
    let before = records(&log);
    drop(log);
    let (log, report) = open(&rt.kill(), None, false);
    assert_eq!((records(&log), report.truncated_bytes), (before, 0));
}

#[test]
fn a_kill_during_a_roll_is_not_reported_as_damage() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    let checkpoint = log.checkpoint();
    drop((log, rt.disk().create("orders-0/1.msg").expect("space")));
    let rt = rt.kill();
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert!(!report.is_notable(), "{report}");
    append_until_rolled(&mut log, 1);
    sync(&rt, &mut log);
    let before = records(&log);
    drop(log);
    assert_eq!(records(&open(&rt.kill(), None, false).0), before);
}

#[test]
fn a_power_loss_keeps_what_was_synced_and_whole_batches_of_the_rest() {
    for seed in 0..200 {
        let rt = TestRuntime::new(seed);
        let mut log = create_synced(&rt);
        append_until_rolled(&mut log, 1);
        sync(&rt, &mut log);
        append_until_rolled(&mut log, 1);
        append(&mut log, &["x", "y"]);
        let (before, synced) = (records(&log), log.synced());
        drop(log);
        let unit = [1, 7, 64, 512, 4096][seed as usize % 5];
        let rt = rt.power_loss(Tear {
            unit,
            keep_percent: 60,
        });
        let (mut log, _) = open(&rt, None, false);
        let after = records(&log);
        assert!(
            log.end() >= synced,
            "seed {seed}: {} of {synced}",
            log.end()
        );
        assert_eq!(after, before[..after.len()], "seed {seed}");
        append(&mut log, &["next"]);
        sync(&rt, &mut log);
        assert_no_violations(&rt);
    }
}

#[test]
fn a_zero_tail_and_a_torn_batch_are_truncated_at_the_batch_start() {
    for tail in [&[0u8; 700][..], &[7u8; 3][..], &[0u8; 5][..]] {
        let rt = TestRuntime::new(1);
        let mut log = create(&rt);
        append(&mut log, &["a", "b"]);
        drop(log);
        let rt = rt.kill();
        let file = rt.disk().open("orders-0/0.msg").expect("the segment");
        file.append(&[tail]).expect("space");
        let (log, report) = open(&rt, None, false);
        assert_eq!(
            (log.end(), report.truncated_bytes),
            (Offset(2), tail.len() as u64)
        );
    }
}

#[test]
fn a_log_truncated_at_any_byte_opens_with_its_complete_batches() {
    let whole = {
        let rt = TestRuntime::new(1);
        let mut log = create(&rt);
        for values in [&["a"][..], &["b", "c"], &["d"]] {
            append(&mut log, values);
        }
        rt.disk().read("orders-0/0.msg").expect("the segment")
    };
    let mut ends = Vec::new();
    for cut in 0..=whole.len() {
        let rt = TestRuntime::new(1);
        rt.disk().create_dir("orders-0").expect("an empty disk");
        let file = rt
            .disk()
            .create("orders-0/0.msg")
            .expect("an empty directory");
        file.append(&[&whole[..cut]]).expect("space");
        drop(file);
        let (mut log, _) = open(&rt, None, false);
        ends.push(log.end().0);
        let next = log.end();
        assert_eq!(append(&mut log, &["next"]).base, next, "truncated at {cut}");
        assert_eq!(
            records(&log).len() as u64,
            log.end().0,
            "truncated at {cut}"
        );
        sync(&rt, &mut log);
    }
    assert!(ends.is_sorted());
    assert_eq!(
        (ends[0], ends[whole.len() - 1], ends[whole.len()]),
        (0, 3, 4)
    );
}

#[test]
fn a_lost_synced_tail_is_reported_and_its_offsets_are_not_reused() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a", "b"]);
    append(&mut log, &["c"]);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let rt = rt.kill();
    let file = rt.disk().open("orders-0/0.msg").expect("the segment");
    file.truncate(file.len() - 3).expect("no I/O error");
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.missing, Some((Offset(2), Offset(3))));
    assert_eq!(append(&mut log, &["d"]).base, Offset(3));
    assert!(matches!(
        log.read(Offset(2), log.end(), 100, true),
        Err(crate::ReadError::Missing {
            offset: Offset(2),
            ..
        })
    ));
    assert_eq!(
        log.read(Offset(3), log.end(), 100, true)
            .expect("there")
            .end,
        Offset(4)
    );
    // The next startup has only a checkpoint from before the first sync.
    let checkpoint = log.checkpoint();
    sync(&rt, &mut log);
    drop(log);
    let (log, report) = open(&rt.kill(), Some(checkpoint), false);
    assert_eq!((log.end(), report.missing), (Offset(4), None));
}

#[test]
fn a_lost_head_is_reported_again_until_the_loss_is_accepted() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 3);
    sync(&rt, &mut log);
    let (mut checkpoint, end) = (log.checkpoint(), log.end());
    drop(log);
    let mut rt = rt.kill();
    assert!(rt.sim_disk().lose_file("orders-0/0.msg"));
    let mut first = Offset(0);
    for round in 0..4 {
        let (mut log, report) = open(&rt, Some(checkpoint), round % 2 == 1);
        if round == 3 {
            assert_eq!((log.start(), report.missing), (first, None));
            break;
        }
        first = log.start();
        assert_eq!(log.end(), end, "round {round}");
        assert_eq!(report.missing, Some((Offset(0), first)), "round {round}");
        if round == 2 {
            log.accept_head_loss();
        }
        sync(&rt, &mut log);
        checkpoint = log.checkpoint();
        drop(log);
        rt = rt.kill();
    }
}

#[test]
fn a_corrupt_header_of_the_newest_segment_loses_no_record() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a", "b"]);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    append(&mut log, &["c"]);
    sync(&rt, &mut log);
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/0.msg", 40, 0));
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.corrupt_headers, 1);
    append(&mut log, &["d"]);
    sync(&rt, &mut log);
    drop(log);
    let (log, _) = open(&rt.power_loss(NOTHING_KEPT), Some(checkpoint), false);
    assert_eq!(values(&log), ["a", "b", "c", "d"]);
}

#[test]
fn a_log_that_ends_before_its_start_offset_is_reset_to_it() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a", "b"]);
    let checkpoint = LogCheckpoint {
        log_start: Offset(2),
        ..log.checkpoint()
    };
    assert_eq!(checkpoint.synced, Offset(0));
    drop(log);
    let (log, _) = open(&rt.power_loss(NOTHING_KEPT), Some(checkpoint), false);
    assert_eq!((log.start(), log.end()), (Offset(2), Offset(2)));
}

#[test]
fn a_failed_sync_before_a_crash_loses_no_record_acknowledged_afterwards() {
    let (mut kept, mut gone) = (0, 0);
    for seed in 0..50 {
        let rt = TestRuntime::new(seed);
        let mut log = create_synced(&rt);
        append(&mut log, &["synced"]);
        sync(&rt, &mut log);
        let checkpoint = log.checkpoint();
        append(&mut log, &["in the page cache only"]);
        rt.sim_disk().fail_syncs(1);
        let job = log.begin_sync().expect("a record is not durable");
        let error = rt.block_on(job.run()).expect_err("the sync fails");
        log.fail(error);
        drop(log);
        let rt = rt.kill();
        let (mut log, report) = open(&rt, Some(checkpoint), false);
        // The page may have been evicted, and the record never reached the disk.
        let found = values(&log);
        (kept, gone) = match report.rewritten_bytes {
            0 => (kept, gone + 1),
            _ => (kept + 1, gone),
        };
        append(&mut log, &["acknowledged after the crash"]);
        sync(&rt, &mut log);
        assert_eq!(log.synced(), log.end());
        let checkpoint = log.checkpoint();
        drop(log);
        let (log, _) = open(&rt.power_loss(NOTHING_KEPT), Some(checkpoint), false);
        let after = values(&log);
        assert_eq!(after[..found.len()], found, "seed {seed}");
        assert_eq!(after[found.len()..], ["acknowledged after the crash"]);
        assert_no_violations(&rt);
    }
    assert!(kept > 0 && gone > 0, "kept {kept}, gone {gone}");
}

#[test]
fn a_kill_before_the_first_sync_keeps_what_was_appended_after_a_recovery() {
    for torn in [&b""[..], b"half a batch"] {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        append(&mut log, &["a"]);
        let checkpoint = log.checkpoint();
        drop(log);
        let rt = rt.kill();
        let file = rt.disk().open("orders-0/0.msg").expect("the segment");
        file.append(&[torn]).expect("space");
        drop(file);
        let (mut log, _) = open(&rt, Some(checkpoint), false);
        append(&mut log, &["b"]);
        drop(log);
        let rt = rt.kill();
        let (mut log, _) = open(&rt, Some(checkpoint), false);
        append(&mut log, &["c"]);
        sync(&rt, &mut log);
        assert_eq!(values(&log), ["a", "b", "c"]);
        assert_no_violations(&rt);
    }
}

#[test]
fn restored_torn_bytes_are_not_mistaken_for_records() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    append(&mut log, &["torn"]);
    append(&mut log, &["behind the torn one"]);
    drop(log);
    let rt = rt.kill();
    let path = "orders-0/0.msg";
    let whole = rt.disk().read(path).expect("the segment");
    let mut torn = whole.to_vec();
    let at = torn.windows(4).position(|bytes| bytes == b"torn");
    torn[at.expect("the value")] ^= 1;
    let put = |bytes: &[u8]| {
        rt.disk().remove(path).expect("the segment");
        let file = rt.disk().create(path).expect("removed above");
        file.append(&[bytes]).expect("space");
    };
    put(&torn);
    let (mut log, report) = open(&rt, None, false);
    assert_eq!((log.end(), report.no_space), (Offset(1), false));
    append(&mut log, &["b"]);
    drop(log);
    // Restore the truncated bytes intact, as a power loss may do.
    put(&whole);
    let (log, _) = open(&rt, None, false);
    assert_eq!(values(&log), ["a", "b"]);
}

/// An fsync fails, the process restarts on a full disk, space is freed, and power is lost. No
/// record may be missing before those that the second process synced.
#[test]
fn startup_on_a_full_disk_after_a_failed_sync_loses_nothing_to_a_power_loss() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    let checkpoint = log.checkpoint();
    rt.sim_disk().fail_syncs(1);
    let job = log.begin_sync().expect("dirty");
    assert!(rt.block_on(job.run()).is_err());
    drop(log);
    let rt = rt.kill();
    rt.sim_disk().set_free(0);
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert!(!report.no_space, "rewriting needs no space");
    assert_eq!(values(&log), ["a"]);
    rt.sim_disk().set_free(u64::MAX);
    append(&mut log, &["b"]);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let rt = rt.power_loss(Tear {
        unit: 1,
        keep_percent: 0,
    });
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(values(&log), ["a", "b"]);
}

#[test]
fn startup_on_a_full_disk_serves_a_torn_log_and_reports_no_space() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    drop(log);
    let rt = rt.kill();
    let file = rt.disk().open("orders-0/0.msg").expect("the segment");
    file.append(&[b"torn"]).expect("space");
    drop(file);
    rt.sim_disk().set_free(0);
    let (log, report) = open(&rt, None, false);
    assert!(report.no_space);
    assert_eq!(values(&log), ["a"]);
}

#[test]
fn a_truncation_found_by_one_startup_is_known_to_the_next() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    while log.end() < Offset(8) {
        append(&mut log, &["v"]);
    }
    sync(&rt, &mut log);
    let mut checkpoint = log.checkpoint();
    log.truncate_to(Offset(5), NOW_MS).expect("space");
    drop(log);
    let mut rt = rt.kill();
    // Nothing is synced between these startups. Each passes a new checkpoint to the next.
    for start in 0..3 {
        let (mut log, _) = open(&rt, Some(checkpoint), false);
        assert_eq!(log.end(), Offset(5 + start));
        append(&mut log, &["new"]);
        assert!(
            !log.may_roll(),
            "start {start}: the truncated records may come back"
        );
        checkpoint = log.checkpoint();
        drop(log);
        rt = rt.kill();
    }
}

#[test]
fn records_acknowledged_after_a_gap_survive_the_next_crash() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    while log.end() < Offset(8) {
        append(&mut log, &["v"]);
    }
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let rt = rt.kill();
    // The file is shortened externally.
    let file = rt.disk().open("orders-0/0.msg").expect("the file exists");
    file.truncate(file.len() - 20).expect("it is shorter");
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.missing, Some((Offset(7), Offset(8))));
    append(&mut log, &["new"]);
    sync(&rt, &mut log);
    drop(log);
    let (log, _) = open(&rt.kill(), Some(checkpoint), false);
    assert_eq!((log.start(), log.end()), (Offset(0), Offset(9)));
    let last = log
        .read(Offset(8), log.end(), 1, true)
        .expect("the file exists");
    assert_eq!(records_of(&last.bytes, Offset(8)), [(8, "new".to_owned())]);
}
