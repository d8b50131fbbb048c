//! Truncation when the batch boundary cannot be found, because a sector is unreadable or reads fail
//! temporarily.

use highwater_sim_runtime::Tear;

use super::truncation::{append_branch, value};
use super::*;

const OLD_END: u64 = 40;
const OF_PRODUCER: u64 = 30;

/// A synced log of some segments, reopened after a kill: nothing of its files is cached.
fn reopened() -> (TestRuntime, TestLog) {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_branch(&mut log, "old", 1, OF_PRODUCER);
    let mut of_producer = batch_of(5, 0, 0, &["of a producer"]);
    log.append(&mut of_producer, LeaderEpoch(1), NOW_MS)
        .expect("space");
    append_branch(&mut log, "old", 1, OLD_END);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let rt = rt.kill();
    let (log, _) = open(&rt, Some(checkpoint), false);
    (rt, log)
}

/// Truncates `log` at the given offset and appends records of another epoch. Every earlier record
/// must be unchanged or unreadable. Returns the number of readable records, and the log after
/// another kill.
fn truncate_and_append(
    rt: &TestRuntime,
    log: &mut TestLog,
    cut: u64,
    what: &str,
) -> (u64, TestLog) {
    assert_eq!(
        log.truncate_to(Offset(cut), NOW_MS),
        Ok(Offset(cut)),
        "{what}"
    );
    // A replica completes its producer state before it appends.
    log.accept_producer_loss();
    append_branch(log, "new", 2, cut + 3);
    sync(rt, log);
    let checkpoint = log.checkpoint();
    let count = count_below(log, cut, what);
    let (log, _) = open(&rt.kill(), Some(checkpoint), false);
    // A segment whose start is unreadable is not served until it is repaired.
    assert!(count_below(&log, cut, what) <= count, "{what}");
    (count, log)
}

fn count_below(log: &TestLog, cut: u64, what: &str) -> u64 {
    let mut count = 0;
    for offset in 0..cut + 3 {
        let found = log.read(Offset(offset), log.end(), 1, true);
        let found = found
            .ok()
            .map(|slice| records_of(&slice.bytes, Offset(offset)));
        let Some(found) = found.filter(|found| !found.is_empty()) else {
            assert!(offset < cut, "{what}: new record {offset} cannot be read");
            continue;
        };
        let expected = match offset {
            OF_PRODUCER if cut > OF_PRODUCER => "of a producer".to_owned(),
            _ if offset < cut => value("old", offset),
            _ => value("new", offset),
        };
        assert_eq!(found[0], (offset, expected), "{what}");
        count += u64::from(offset < cut);
    }
    count
}

#[test]
fn a_log_with_an_unreadable_sector_can_be_truncated_and_appended_to() {
    let (_, log) = reopened();
    let files = log
        .segments()
        .map(|segment| (segment.no, segment.bytes.div_ceil(512)));
    let files: Vec<_> = files.collect();
    assert!(files.len() > 2);
    for (no, sectors) in files {
        for sector in 0..sectors {
            for cut in (1..OLD_END).step_by(3) {
                let what = format!("truncated at {cut}, sector {sector} of segment {no}");
                let (rt, mut log) = reopened();
                let path = format!("orders-0/{no}.msg");
                assert!(rt.sim_disk().make_unreadable(&path, sector * 512, 512));
                truncate_and_append(&rt, &mut log, cut, &what);
            }
        }
    }
}

#[test]
fn a_truncation_during_read_failures_loses_no_record() {
    for reads in 1..12 {
        for cut in (1..OLD_END).step_by(3) {
            let what = format!("truncated at {cut} while {reads} reads fail");
            let (rt, mut log) = reopened();
            rt.sim_disk().fail_reads(reads);
            assert_eq!(log.truncate_to(Offset(cut), NOW_MS), Ok(Offset(cut)));
            rt.sim_disk().end_failures();
            let (count, log) = truncate_and_append(&rt, &mut log, cut, &what);
            assert_eq!(count, cut, "{what}");
            assert_eq!(records(&log).len() as u64, cut + 3, "{what}");
        }
    }
}

/// Checks the log after a power loss that follows a truncation during read failures.
fn truncate_with_failing_reads(seed: u64, keep_percent: u32, cut: u64, new_end: u64) {
    let what = format!("seed {seed}, {keep_percent} % kept, truncated at {cut}, on to {new_end}");
    let rt = TestRuntime::new(seed);
    let mut log = create_synced(&rt);
    append_branch(&mut log, "old", 1, 5);
    sync(&rt, &mut log);
    append_branch(&mut log, "old", 1, 8);
    rt.sim_disk().fail_reads(99);
    assert_eq!(log.truncate_to(Offset(cut), NOW_MS), Ok(Offset(cut)));
    rt.sim_disk().end_failures();
    append_branch(&mut log, "new", 2, new_end);
    let checkpoint = log.checkpoint();
    drop(log);
    let tear = Tear {
        unit: 512,
        keep_percent,
    };
    let rt = rt.power_loss(tear);
    let (mut log, _) = open(&rt, Some(checkpoint), false);
    sync(&rt, &mut log);
    log.append(&mut batch(&["next"]), LeaderEpoch(3), NOW_MS)
        .expect("space");
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let (log, _) = open(&rt.kill(), Some(checkpoint), false);
    let mut got = values(&log);
    assert_eq!(got.pop().as_deref(), Some("next"), "{what}");
    let old = (0..8).map(|offset| value("old", offset));
    let new = (0..cut).map(|offset| value("old", offset));
    let new = new.chain((cut..new_end).map(|offset| value("new", offset)));
    let is_old = got.len() >= 5 && old.take(got.len()).eq(got.iter().cloned());
    let is_new = got.len() as u64 >= cut && new.take(got.len()).eq(got.iter().cloned());
    assert!(is_old || is_new, "{what}: {got:?}");
}

#[test]
fn power_loss_after_a_truncation_during_read_failures_leaves_the_old_or_the_new_records() {
    for seed in 0..64 {
        for cut in 1..8 {
            for new_end in [cut, cut + 2] {
                truncate_with_failing_reads(
                    seed,
                    [0, 50, 80, 100][seed as usize % 4],
                    cut,
                    new_end,
                );
            }
        }
    }
}

#[test]
fn timestamp_lookup_works_after_a_truncation_during_read_failures() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let late_ms = NOW_MS + 48 * 3_600_000;
    for timestamp in [NOW_MS, late_ms, late_ms] {
        log.append(&mut batch_at(&["a"], timestamp), LeaderEpoch(1), late_ms)
            .expect("space");
    }
    sync(&rt, &mut log);
    rt.sim_disk().fail_reads(99);
    assert_eq!(log.truncate_to(Offset(2), late_ms), Ok(Offset(2)));
    rt.sim_disk().end_failures();
    let found = log.offset_for_time(late_ms, Offset(2));
    assert_eq!(
        found,
        Ok(Some(found_at(Offset(1), late_ms, LeaderEpoch(1))))
    );
}
