//! Corrupt files: derived state is rebuilt, and log corruption is reported with its position.

use highwater_record::BatchHead;
use highwater_runtime::Kv;

use super::*;
use crate::ReadError;
use crate::segment::FIRST_BATCH_AT;

/// Creates a synced log with several sealed segments. Returns its records and checkpoint.
fn some_segments(rt: &TestRuntime) -> (Vec<(u64, String)>, LogCheckpoint) {
    let mut log = create_synced(rt);
    append_until_rolled(&mut log, 3);
    sync(rt, &mut log);
    (records(&log), log.checkpoint())
}

#[test]
fn corruption_in_a_sealed_segment_is_reported_with_its_position_and_the_rest_is_served() {
    let rt = TestRuntime::new(1);
    let (before, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    let (log, _) = open(&rt, Some(checkpoint), false);
    let second: Vec<_> = log.segments().skip(1).take(1).collect();
    let (from, to) = (second[0].start, second[0].end);
    drop(log);
    let rt = rt.kill();
    let at = second[0].bytes / 2;
    assert!(rt.sim_disk().corrupt("orders-0/1.msg", at, 3));
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert!(
        !report.is_notable(),
        "the segment was not scanned: {report}"
    );
    let (mut good, mut bad) = (0, 0);
    for offset in from.0..to.0 {
        match log.read(Offset(offset), to, 1, true) {
            Ok(slice) => {
                good += 1;
                assert_eq!(
                    records_of(&slice.bytes, slice.base)[0],
                    before[offset as usize]
                );
            }
            Err(ReadError::Corrupt { file, corrupt, .. }) => {
                bad += 1;
                assert_eq!(file, "orders-0/1.msg");
                assert!(corrupt.at.0 <= at);
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert!(bad >= 1 && good >= 1, "{good} good and {bad} bad");
    assert_eq!(records_below(&log, from), before[..from.0 as usize]);
    let slice = log
        .read(to, log.end(), 1, true)
        .expect("the next segment is good");
    assert_eq!(slice.base, to);
}

#[test]
fn a_flip_of_any_bit_of_a_sealed_segment_is_never_served() {
    let (before, checkpoint, len) = {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        append(&mut log, &["a", "b"]);
        append(&mut log, &["c"]);
        log.roll(NOW_MS).expect("space");
        append(&mut log, &["d"]);
        sync(&rt, &mut log);
        (
            records(&log),
            log.checkpoint(),
            log.segments().next().expect("one").bytes,
        )
    };
    for bit in 0..len * 8 {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        append(&mut log, &["a", "b"]);
        append(&mut log, &["c"]);
        log.roll(NOW_MS).expect("space");
        append(&mut log, &["d"]);
        sync(&rt, &mut log);
        drop(log);
        assert!(
            rt.sim_disk()
                .corrupt("orders-0/0.msg", bit / 8, (bit % 8) as u8)
        );
        let rt = rt.kill();
        let Ok((log, _)) = try_open(&rt, Some(checkpoint), false) else {
            continue;
        };
        let mut at = Offset(0);
        while at < Offset(3) {
            match log.read(at, Offset(3), 100, true) {
                Ok(slice) => {
                    let from = at.0 as usize;
                    let got = records_of(&slice.bytes, at);
                    assert_eq!(got, before[from..from + got.len()], "bit {bit}");
                    at = slice.end;
                }
                Err(ReadError::Corrupt { .. } | ReadError::Missing { .. }) => at = at.plus(1),
                Err(error) => panic!("bit {bit}: {error}"),
            }
        }
        let tail = log
            .read(Offset(3), Offset(4), 100, true)
            .expect("the next segment is good");
        assert_eq!(records_of(&tail.bytes, Offset(3)), before[3..]);
    }
}

#[test]
fn a_misplaced_batch_does_not_falsify_timestamp_lookups() {
    // Producers' clocks may be ahead: then records are newer than the creation of the next segment.
    for first in [0, NOW_MS + 100] {
        check_timestamp_lookups(first);
    }
}

/// Looks up timestamps in a log whose records are 1 ms apart from `first` on, before and after its
/// first segment is corrupted.
fn check_timestamp_lookups(first: i64) {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    while log.segments().count() < 4 {
        let time = first + log.end().0.cast_signed();
        let mut batch = batch_at(&["some value of a usual length"], time);
        log.append(&mut batch, LeaderEpoch(0), NOW_MS)
            .expect("space");
    }
    sync(&rt, &mut log);
    let (limit, checkpoint) = (log.end(), log.checkpoint());
    let times = (0..limit.0).map(|at| first + at.cast_signed());
    let look = |log: &TestLog, time| log.offset_for_time(time, limit);
    let whole: Vec<_> = times
        .clone()
        .map(|time| look(&log, time).expect("whole"))
        .collect();
    drop(log);
    let rt = rt.kill();
    let stray = rt.disk().read("orders-0/1.msg").expect("the file exists");
    let at = crate::segment::FIRST_BATCH_AT as usize;
    let batch = BatchHead::parse(&stray[at..], Position(0), crc_seed()).expect("whole");
    let stray = &stray[at..at + batch.expect("a batch").len()];
    assert!(
        rt.sim_disk()
            .misdirect_write("orders-0/0.msg", at as u64, stray)
    );
    let (log, _) = open(&rt, Some(checkpoint), false);
    let mut reported = 0;
    for (time, before) in times.zip(whole) {
        match look(&log, time) {
            Ok(found) => assert_eq!(found, before, "time {time}"),
            Err(ReadError::Missing { .. } | ReadError::Corrupt { .. }) => reported += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(reported > 0, "the first segment's times cannot be known");
}

#[test]
fn a_corrupt_header_below_the_checkpoint_loses_no_record_if_the_first_batch_is_intact() {
    let rt = TestRuntime::new(1);
    let (before, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/1.msg", 40, 0));
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.corrupt_headers, 1);
    assert_eq!(records(&log), before);
    drop(log);
    assert!(
        rt.sim_disk()
            .corrupt("orders-0/1.msg", FIRST_BATCH_AT + 40, 0)
    );
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.broken_segments, ["orders-0/1.msg"]);
    let broken = log.segments().nth(1).expect("still listed");
    assert!(broken.broken);
    assert!(matches!(
        log.read(broken.start, log.end(), 100, true),
        Err(ReadError::Corrupt { .. })
    ));
    assert_eq!(
        records_below(&log, broken.start),
        before[..broken.start.0 as usize]
    );
    assert!(log.read(broken.end, log.end(), 100, true).is_ok());
}

#[test]
fn records_whose_epochs_cannot_be_rebuilt_are_reported_as_missing() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let mut lens = Vec::new();
    for epoch in [1, 2, 4] {
        log.append(&mut batch(&["v"]), LeaderEpoch(epoch), NOW_MS)
            .expect("space");
        lens.extend(log.segments().map(|segment| segment.bytes));
    }
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/partition.meta", 9, 1));
    assert!(rt.sim_disk().corrupt("orders-0/0.msg", lens[0] + 2, 1));
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(log.end(), Offset(3));
    assert_eq!(report.missing, Some((Offset(1), Offset(3))), "{report}");
}

#[test]
fn a_corrupt_partition_meta_is_rebuilt_from_the_log() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    for epoch in [1, 4, 4, 9] {
        log.append(&mut batch(&["v"]), LeaderEpoch(epoch), NOW_MS)
            .expect("space");
        log.roll(NOW_MS).expect("space");
    }
    log.delete_before(Offset(2)).expect("below the end");
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let ends: Vec<_> = (0..11)
        .map(|epoch| log.end_offset_for(LeaderEpoch(epoch)))
        .collect();
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/partition.meta", 9, 1));
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert!(report.meta_rebuilt && report.epochs_rebuilt, "{report}");
    assert_eq!(log.start(), Offset(2));
    let after: Vec<_> = (0..11)
        .map(|epoch| log.end_offset_for(LeaderEpoch(epoch)))
        .collect();
    assert_eq!(after, ends);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let (_, report) = open(&rt.kill(), Some(checkpoint), false);
    assert!(!report.is_notable(), "{report}");
}

#[test]
fn an_unreadable_partition_meta_is_rebuilt() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    log.append(&mut batch(&["v"]), LeaderEpoch(3), NOW_MS)
        .expect("space");
    log.roll(NOW_MS).expect("space");
    sync(&rt, &mut log);
    let (checkpoint, end) = (log.checkpoint(), log.end());
    drop(log);
    let rt = rt.kill();
    assert!(
        rt.sim_disk()
            .make_unreadable("orders-0/partition.meta", 0, 512)
    );
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert!(report.meta_rebuilt, "{report}");
    assert_eq!(log.end(), end);
    sync(&rt, &mut log);
    assert!(rt.sim_disk().is_readable("orders-0/partition.meta"));
}

#[test]
fn a_corrupt_version_in_the_newest_segment_is_not_a_newer_format() {
    let rt = TestRuntime::new(1);
    let (before, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    let newest = checkpoint.segment;
    assert!(
        rt.sim_disk()
            .corrupt(&format!("orders-0/{newest}.msg"), 16, 5)
    );
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(records(&log), before);
}

#[test]
fn a_corrupt_snapshot_falls_back_to_an_older_one_and_a_longer_replay() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    for sequence in 0..60 {
        let mut batch = batch_of(5, 0, sequence, &["some value of a usual length"]);
        log.append(&mut batch, LeaderEpoch(0), NOW_MS)
            .expect("space");
    }
    sync(&rt, &mut log);
    log.close();
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let producers: Vec<_> = log
        .producers()
        .iter()
        .map(|(id, entry)| (id, entry.clone()))
        .collect();
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/60.producers", 30, 1));
    let (log, report) = open(&rt, Some(checkpoint), true);
    assert_eq!(report.snapshots_dropped, 1);
    assert!(report.batches_replayed > 0);
    let after: Vec<_> = log
        .producers()
        .iter()
        .map(|(id, entry)| (id, entry.clone()))
        .collect();
    assert_eq!(after, producers);
}

#[test]
fn a_snapshot_of_a_truncated_and_rewritten_tail_is_ignored() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    log.append(&mut batch_of(5, 0, 0, &["a"]), LeaderEpoch(0), NOW_MS)
        .expect("space");
    log.close();
    let snapshot = rt
        .disk()
        .read("orders-0/1.producers")
        .expect("taken at the stop");
    log.truncate_to(Offset(0), NOW_MS)
        .expect("the truncation succeeds");
    log.append(&mut batch_of(6, 0, 0, &["b"]), LeaderEpoch(0), NOW_MS)
        .expect("space");
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let rt = rt.kill();
    let file = rt
        .disk()
        .create("orders-0/1.producers")
        .expect("the truncation removed it");
    file.append(&[&snapshot]).expect("space");
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.snapshots_dropped, 1);
    let ids: Vec<_> = log.producers().iter().map(|(id, _)| id.0).collect();
    assert_eq!(ids, [6]);
}

/// A log with entries in an index store, reopened so that no index is in memory.
pub(super) fn with_kv(rt: &TestRuntime, change: impl FnOnce(&Kv)) -> (TestLog, Vec<(u64, String)>) {
    let kv = rt.open_kv("index").expect("a new store");
    let config = LogConfig {
        segment_bytes: 400_000,
        ..config()
    };
    let value = "v".repeat(1000);
    let mut log =
        Log::create(rt, Some(&kv), &name(), TOPIC, config.clone(), NOW_MS).expect("a new log");
    for at in 0..900 {
        log.append(&mut batch_at(&[&value], at), LeaderEpoch(0), NOW_MS)
            .expect("space");
    }
    sync(rt, &mut log);
    let (before, checkpoint) = (records(&log), log.checkpoint());
    drop(log);
    change(&kv);
    let options = OpenOptions {
        topic_id: TOPIC,
        config,
        clean: false,
        checkpoint: Some(checkpoint),
        page_cache_trusted: false,
    };
    let (log, _) = Log::open(rt, Some(&kv), &name(), options, NOW_MS).expect("the log opens");
    (log, before)
}

#[test]
fn a_missing_or_wrong_index_does_not_change_results() {
    use highwater_runtime::KvOp;
    type Change = fn(&Kv);
    let changes: [(&str, Change); 4] = [
        ("good", |_| {}),
        ("missing", |kv| {
            crate::delete_partition_indexes(kv, [(TOPIC, 0)]).expect("the store is good")
        }),
        ("positions off", |kv| {
            for (key, value) in kv.scan(&[0], &[255; 40], 1000).expect("the store is good") {
                let mut wrong = key.to_vec();
                let last = wrong.len() - 1;
                wrong[last] = wrong[last].wrapping_add(3);
                let put = KvOp::Put {
                    key: wrong.into(),
                    value,
                };
                kv.write(&[KvOp::Delete { key }, put])
                    .expect("the store is good");
            }
        }),
        ("offsets off", |kv| {
            for (key, value) in kv.scan(&[0], &[255; 40], 1000).expect("the store is good") {
                let mut wrong = value.to_vec();
                wrong[3] = wrong[3].wrapping_add(1);
                kv.write(&[KvOp::Put {
                    key,
                    value: wrong.into(),
                }])
                .expect("the store is good");
            }
        }),
    ];
    for (what, change) in changes {
        let rt = TestRuntime::new(1);
        let (log, before) = with_kv(&rt, change);
        for offset in (0..900).rev().step_by(7) {
            let slice = log
                .read(Offset(offset), log.end(), 5000, true)
                .expect("whole");
            let got = records_of(&slice.bytes, Offset(offset));
            let from = offset as usize;
            assert_eq!(
                got,
                before[from..from + got.len()],
                "{what}, offset {offset}"
            );
        }
        if what != "offsets off" {
            for time in (0..900).step_by(31) {
                let found = log.offset_for_time(time, log.end()).expect("whole");
                assert_eq!(
                    found.map(|found| found.offset.0),
                    Some(time as u64),
                    "{what}"
                );
            }
        }
    }
}

#[test]
fn an_unreadable_first_sector_of_a_sealed_segment_does_not_keep_the_log_offline() {
    let rt = TestRuntime::new(1);
    let (before, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    assert!(rt.sim_disk().make_unreadable("orders-0/1.msg", 0, 512));
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.broken_segments, ["orders-0/1.msg"]);
    let segments: Vec<_> = log.segments().collect();
    let (from, to) = (segments[1].start, segments[1].end);
    assert_eq!(records_below(&log, from), before[..from.0 as usize]);
    log.read(from, log.end(), 1, true)
        .expect_err("it is not served");
    let slice = log.read(to, log.end(), 1, true);
    assert_eq!(slice.expect("the next segment is good").base, to);
}

#[test]
fn an_unreadable_sector_loses_no_producer_state() {
    let of_producer = || batch_of(5, 0, 0, &["some value of a usual length"]);
    let written = || {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        log.append(&mut of_producer(), LeaderEpoch(0), NOW_MS)
            .expect("space");
        append_until_rolled(&mut log, 3);
        sync(&rt, &mut log);
        (rt, log.checkpoint(), log.segments().collect::<Vec<_>>())
    };
    let (_, _, segments) = written();
    let (_, sealed) = segments.split_last().expect("there are some");
    for segment in sealed {
        let path = format!("orders-0/{}.msg", segment.no);
        for sector in 0..segment.bytes.div_ceil(512) {
            let (rt, checkpoint, _) = written();
            let rt = rt.kill();
            assert!(rt.sim_disk().make_unreadable(&path, sector * 512, 512));
            let (mut log, _) = open(&rt, Some(checkpoint), false);
            let again = log.append(&mut of_producer(), LeaderEpoch(0), NOW_MS);
            let is_known = again.is_ok_and(|again| again.duplicate);
            assert!(is_known, "sector {sector} of {path}");
        }
    }
}

#[test]
fn an_idle_log_with_an_unreadable_tail_keeps_its_producer_state() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let last = || batch_of(5, 0, 0, &["the last one"]);
    append(&mut log, &["some value of a usual length"; 15]);
    log.append(&mut last(), LeaderEpoch(0), NOW_MS)
        .expect("space");
    sync(&rt, &mut log);
    log.close();
    let stopped = log.checkpoint();
    let (log, _) = open(&rt.kill(), Some(stopped), true);
    assert_eq!(log.segments().count(), 1);
    let (checkpoint, bytes) = (log.checkpoint(), log.segments().next().expect("one").bytes);
    drop(log);
    let rt = rt.kill();
    let sector = (bytes - 1) / 512;
    assert!(
        sector > 0
            && rt
                .sim_disk()
                .make_unreadable("orders-0/0.msg", sector * 512, 512)
    );
    let (mut log, _) = open(&rt, Some(checkpoint), false);
    let again = log.append(&mut last(), LeaderEpoch(0), NOW_MS);
    assert!(again.expect("space").duplicate);
}

#[test]
fn records_truncated_by_an_unclean_election_stay_truncated_with_a_corrupt_header() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let write = |log: &mut TestLog, value: &str, epoch| {
        let mut batch = batch(&[value]);
        log.append(&mut batch, LeaderEpoch(epoch), NOW_MS)
            .expect("space");
    };
    for value in ["a", "b", "c"] {
        write(&mut log, value, 1);
    }
    log.truncate_keeping_files(Offset(1), NOW_MS)
        .expect("space");
    for value in ["x", "y"] {
        write(&mut log, value, 2);
    }
    log.roll(NOW_MS).expect("space");
    write(&mut log, "z", 2);
    sync(&rt, &mut log);
    let (before, checkpoint) = (records(&log), log.checkpoint());
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/1.msg", 40, 0));
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.corrupt_headers, 1);
    assert_eq!(records(&log), before);
}

#[test]
fn open_fails_if_the_start_of_the_first_segment_is_unknown() {
    let rt = TestRuntime::new(1);
    let (_, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    for file in ["partition.meta", "0.msg"] {
        assert!(
            rt.sim_disk()
                .make_unreadable(&format!("orders-0/{file}"), 0, 512)
        );
    }
    let rejected = try_open(&rt, Some(checkpoint), false).map(drop);
    let rejected = rejected.expect_err("the I/O error may be transient");
    assert!(matches!(rejected, crate::LogError::Disk(_)), "{rejected}");
}

#[test]
fn a_segment_is_served_once_its_header_is_readable_again() {
    let rt = TestRuntime::new(1);
    let (before, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    let flip = |at| assert!(rt.sim_disk().corrupt("orders-0/1.msg", at, 3));
    let front = [1, FIRST_BATCH_AT + 1];
    front.into_iter().for_each(flip);
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.broken_segments, ["orders-0/1.msg"]);
    front.into_iter().for_each(flip);
    let second = log.segments().nth(1).expect("there are more");
    log.read(second.start, log.end(), 1, true)
        .expect_err("the segment has not been verified again");
    log.segment_verified(second.no);
    assert_eq!(records_below(&log, log.end()), before);
}

#[test]
fn a_lost_active_segment_after_a_corrupt_header_does_not_panic() {
    let rt = TestRuntime::new(1);
    let (_, checkpoint) = some_segments(&rt);
    let rt = rt.kill();
    let entries = rt.disk().list("orders-0").expect("the directory");
    let last = format!("{}.msg", checkpoint.segment);
    let before = format!("orders-0/{}.msg", checkpoint.segment.0 - 1);
    assert!(entries.iter().any(|entry| entry.name == last));
    rt.disk()
        .remove(&format!("orders-0/{last}"))
        .expect("the file exists");
    for len in [0, 60, highwater_record::SegmentHeader::LEN, 300] {
        let file = rt.disk().open(&before).expect("the file exists");
        let content = rt.disk().read(&before).expect("the file exists");
        drop(file);
        rt.disk().remove(&before).expect("the file exists");
        let file = rt.disk().create(&before).expect("removed above");
        let mut corrupt = content[..len.min(content.len())].to_vec();
        corrupt.iter_mut().for_each(|byte| *byte ^= 0x55);
        file.append(&[&corrupt]).expect("space");
        drop(file);
        let (mut log, report) = open(&rt, Some(checkpoint), false);
        assert_eq!(report.broken_segments.len(), 1, "{len}: {report}");
        assert!(report.missing.is_some(), "{len}: {report}");
        assert_eq!(append(&mut log, &["next"]).base, checkpoint.synced);
        drop(log);
        // Restore the state from before this round.
        let newest = rt.disk().list("orders-0").expect("the directory");
        for entry in newest {
            let no = entry
                .name
                .strip_suffix(".msg")
                .and_then(|no| no.parse::<u64>().ok());
            if no.is_some_and(|no| no > checkpoint.segment.0) {
                rt.disk()
                    .remove(&format!("orders-0/{}", entry.name))
                    .expect("the file exists");
            }
        }
        let file = rt.disk().open(&before).expect("the file exists");
        drop(file);
        rt.disk().remove(&before).expect("the file exists");
        let file = rt.disk().create(&before).expect("removed above");
        file.append(&[&content]).expect("space");
    }
}

/// A power loss may leave several consecutive files empty, without even a header.
#[test]
fn a_log_with_consecutive_empty_sealed_files_opens() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    while log.segments().count() < 5 {
        append(
            &mut log,
            &["a value of some length, so that segments fill up"],
        );
    }
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let end = log.end();
    drop(log);
    let rt = rt.kill();
    for no in 1..=3 {
        let file = rt.disk().open(&format!("orders-0/{no}.msg"));
        file.expect("the segment").truncate(0).expect("ours");
    }
    let (log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.broken_segments.len(), 3, "{report}");
    assert_eq!(log.end(), end);
    let first = log.read(Offset(0), end, 1 << 20, true).expect("in range");
    assert!(!first.bytes.is_empty(), "the other segments are served");
    assert_no_violations(&rt);
}

#[test]
fn corruption_of_previously_verified_bytes_is_not_served() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 3);
    sync(&rt, &mut log);
    let segments: Vec<_> = log.segments().collect();
    for segment in &segments {
        let last = Offset(segment.end.0 - 1);
        assert!(log.read(last, segment.end, 1, true).is_ok());
        let path = format!("orders-0/{}.msg", segment.no.0);
        assert!(rt.sim_disk().corrupt(&path, segment.bytes - 1, 3));
        if segment.end == log.end() {
            log.local().reset_verified();
        }
        let read = log.read(last, segment.end, 1, true);
        assert!(
            matches!(read, Err(ReadError::Corrupt { .. })),
            "{path}: {read:?}"
        );
    }
}
