//! Tests of truncation: the state in memory, on disk, and after a crash at any point.

use std::time::Duration;

use highwater_runtime::task::{Either, select_biased};
use highwater_sim_runtime::Tear;

use super::*;
use crate::LogError;

/// One record a batch, and all batches of the same length. This is the worst case after a torn
/// write: where an old batch starts, a new one may start, too.
pub(super) fn value(branch: &str, offset: u64) -> String {
    format!("{branch}{offset:04}")
}

pub(super) fn append_branch(log: &mut TestLog, branch: &str, epoch: u32, to: u64) {
    while log.end().0 < to {
        let value = value(branch, log.end().0);
        log.append(&mut batch(&[&value]), LeaderEpoch(epoch), NOW_MS)
            .expect("space");
    }
}

const TRUNCATE_TO: u64 = 7;
const NEW_END: u64 = 14;
/// The old records end in the truncated segment, or in the next one.
const OLD_ENDS: [u64; 2] = [11, 16];

/// When the power is lost: before, during or after the sync of the new leader's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    Before,
    During(Duration),
    After,
}

/// Truncates a log, appends another leader's records and loses power.
fn lose_power(seed: u64, tear: Tear, lost: Lost, old_end: u64, is_synced: bool) {
    let what = format!("seed {seed}, {tear:?}, {lost:?}, [0, {old_end}) synced: {is_synced}");
    let rt = TestRuntime::with_sync_time(seed, Duration::from_millis(1));
    let mut log = create_synced(&rt);
    append_branch(&mut log, "old", 1, TRUNCATE_TO - 2);
    sync(&rt, &mut log);
    let mut checkpoint = log.checkpoint();
    append_branch(&mut log, "old", 1, old_end);
    if is_synced {
        sync(&rt, &mut log);
        checkpoint = log.checkpoint();
    }
    assert_eq!(
        log.truncate_to(Offset(TRUNCATE_TO), NOW_MS),
        Ok(Offset(TRUNCATE_TO)),
        "{what}"
    );
    append_branch(&mut log, "new", 2, NEW_END);
    if lost != Lost::Before {
        let moment = match lost {
            Lost::During(moment) => moment,
            _ => Duration::from_secs(9),
        };
        let job = log.begin_sync().expect("nothing is durable");
        if let Either::First(done) = rt.block_on(select_biased(job.run(), rt.sleep(moment))) {
            log.finish_sync(done.expect("no fault is injected"));
        }
    }
    let synced = log.synced();
    drop(log);
    assert_no_violations(&rt);
    let rt = rt.power_loss(tear);
    let (mut log, report) = open(&rt, Some(checkpoint), false);
    assert_eq!(report.missing, None, "{what}");
    let got = values(&log);
    let branch = |name: &str, to: u64| -> Vec<String> {
        let old = (0..TRUNCATE_TO).map(|offset| value("old", offset));
        old.chain((TRUNCATE_TO..to).map(|offset| value(name, offset)))
            .collect()
    };
    let end = log.end().0;
    let is_old = end <= old_end && got == branch("old", end)[..end as usize];
    let is_new = end <= NEW_END && got == branch("new", end)[..end as usize];
    assert!(is_old || is_new, "{what}: a mix, {got:?}");
    if lost == Lost::After {
        assert_eq!((synced.0, end, is_new), (NEW_END, NEW_END, true), "{what}");
    }
    let newest = if got.last().is_some_and(|last| last.starts_with("new")) {
        2
    } else {
        1
    };
    assert_eq!(
        log.epochs().epoch_at(Offset(end - 1)),
        Some(LeaderEpoch(newest)),
        "{what}"
    );
    sync(&rt, &mut log);
    append(&mut log, &["next"]);
    assert_eq!(values(&log).len() as u64, end + 1, "{what}");
}

#[test]
fn power_loss_after_a_truncation_leaves_the_old_records_or_the_new_ones() {
    let moments = (0..16).map(|at| Lost::During(Duration::from_micros(at * 400 + 1)));
    let moments: Vec<Lost> = [Lost::Before, Lost::After]
        .into_iter()
        .chain(moments)
        .collect();
    for unit in [1, 7, 64, 512] {
        for (at, lost) in moments.iter().enumerate() {
            for seed in 0..16 {
                let keep_percent = [0, 50, 80, 100][seed as usize % 4];
                let tear = Tear { unit, keep_percent };
                let seed = seed + 100 * at as u64;
                for old_end in OLD_ENDS {
                    lose_power(seed, tear, *lost, old_end, seed % 8 < 4);
                }
            }
        }
    }
}

#[test]
fn a_truncation_is_undone_if_its_first_segment_is_lost_and_the_next_starts_inside_an_old_batch() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    for _ in 0..3 {
        append(&mut log, &["old"; 3]);
    }
    sync(&rt, &mut log);
    let (checkpoint, old) = (log.checkpoint(), values(&log));
    let old_file = rt
        .disk()
        .read("orders-0/0.msg")
        .expect("it exists")
        .to_vec();
    log.truncate_to(Offset(3), NOW_MS).expect("it is online");
    append_branch(&mut log, "new", 0, 7);
    sync(&rt, &mut log);
    log.roll(NOW_MS).expect("space");
    append_branch(&mut log, "new", 0, 8);
    sync(&rt, &mut log);
    drop(log);
    // Of all changes since the checkpoint, only the last segment has reached the disk.
    let rt = rt.kill();
    for lost in ["orders-0/0.msg", "orders-0/1.msg"] {
        rt.disk().remove(lost).expect("it exists");
    }
    let file = rt.disk().create("orders-0/0.msg").expect("space");
    file.append(&[&old_file]).expect("space");
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(values(&log), old);
}

#[test]
fn a_checkpoint_from_before_the_truncation_loses_no_record() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_branch(&mut log, "old", 1, 16);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    log.truncate_to(Offset(TRUNCATE_TO), NOW_MS).expect("space");
    append_branch(&mut log, "new", 2, 36);
    sync(&rt, &mut log);
    let before = records(&log);
    drop(log);
    let (log, report) = open(&rt.kill(), Some(checkpoint), false);
    assert_eq!((records(&log), report.missing), (before, None));
}

#[test]
fn truncate_keeping_files_preserves_bytes_that_readers_have_mapped() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a", "b"]);
    append(&mut log, &["c"]);
    append(&mut log, &["d"]);
    let slice = log.read(Offset(0), Offset(4), 10_000, true).expect("whole");
    assert_eq!(log.truncate_keeping_files(Offset(3), NOW_MS), Ok(Offset(3)));
    append(&mut log, &["x"]);
    sync(&rt, &mut log);
    assert_eq!(records_of(&slice.bytes, Offset(0)).len(), 4);
    assert_eq!(values(&log), ["a", "b", "c", "x"]);
    assert_no_violations(&rt);
    let info = log.segments().next().expect("one");
    assert_eq!(info.end, Offset(3));
    let content = content_of(&rt, &log, info.no).expect("it is sealed");
    let file = rt.disk().read("orders-0/0.msg").expect("the first");
    assert!(
        u64::from(content.bytes) < file.len() as u64,
        "the truncated records are not counted"
    );
}

#[test]
fn truncation_restores_an_older_producer_epoch_whose_records_are_deleted() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let write = |log: &mut TestLog, epoch, sequence| {
        let mut batch = batch_of(5, epoch, sequence, &["a"]);
        let appended = log.append(&mut batch, LeaderEpoch(0), NOW_MS);
        appended.expect("space")
    };
    write(&mut log, 3, 0);
    log.roll(NOW_MS).expect("space");
    append(&mut log, &["b"]);
    sync(&rt, &mut log);
    log.delete_before(Offset(1)).expect("below the end");
    log.expire(Offset(2), NOW_MS);
    sync(&rt, &mut log);
    log.expire(Offset(2), NOW_MS);
    write(&mut log, 4, 0);
    sync(&rt, &mut log);
    log.truncate_to(Offset(2), NOW_MS).expect("space");
    let (_, known) = log.producers().iter().next().expect("the one of epoch 3");
    assert_eq!((known.epoch, known.batches().len()), (ProducerEpoch(3), 1));
    assert!(write(&mut log, 3, 0).duplicate);
}

#[test]
fn unsynced_records_can_be_truncated_on_a_full_disk() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    sync(&rt, &mut log);
    append(&mut log, &["part of a change that does not fit"]);
    rt.sim_disk().set_free(0);
    assert_eq!(log.truncate_to(Offset(1), NOW_MS), Ok(Offset(1)));
    rt.sim_disk().set_free(u64::MAX);
    sync(&rt, &mut log);
    append(&mut log, &["b"]);
    assert_eq!(values(&log), ["a", "b"]);
}

#[test]
fn a_log_truncated_below_its_start_accepts_appends_once_synced() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 2);
    sync(&rt, &mut log);
    let start = log.segments().last().expect("one").start;
    log.delete_before(start).expect("below the end");
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    assert_eq!(log.truncate_to(Offset(3), NOW_MS), Ok(Offset(3)));
    assert_eq!((log.start(), log.epochs().newest()), (Offset(3), None));
    let early = log.append(&mut batch(&["x"]), LeaderEpoch(1), NOW_MS);
    assert!(early.is_err(), "{early:?}");
    sync(&rt, &mut log);
    log.append(&mut batch(&["x"]), LeaderEpoch(1), NOW_MS)
        .expect("space");
    sync(&rt, &mut log);
    drop(log);
    let rt = rt.power_loss(Tear::default());
    let (log, _) = open(&rt, Some(checkpoint), false);
    assert_eq!(records(&log), [(3, "x".to_owned())]);
}

#[test]
fn an_offline_log_is_not_truncated() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    rt.sim_disk().fail_appends(1);
    log.append(&mut batch(&["b"]), LeaderEpoch(0), NOW_MS)
        .expect_err("it fails");
    assert!(matches!(
        log.truncate_keeping_files(Offset(0), NOW_MS),
        Err(LogError::Failed(_))
    ));
    assert!(matches!(
        log.reset_to(Offset(9), NOW_MS),
        Err(LogError::Failed(_))
    ));
}

/// Truncates on a full disk, kills the process, appends `new` and loses power. Returns how many
/// records of `new` survive.
fn truncate_in_place_and_kill(seed: u64, is_synced: bool, new: &[&str], epoch: u32) -> usize {
    let old = ["a", "b", "c", "d", "e"];
    let rt = TestRuntime::new(seed);
    rt.sim_disk()
        .set_faults(|faults| faults.write_back_permille = 900);
    let mut log = create_synced(&rt);
    append(&mut log, &old[..1]);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    append(&mut log, &old[1..3]);
    append(&mut log, &old[3..]);
    rt.sim_disk().set_free(0);
    assert_eq!(log.truncate_to(Offset(1), NOW_MS), Ok(Offset(1)));
    rt.sim_disk().set_free(u64::MAX);
    drop(log);
    let rt = rt.kill();
    let (mut log, _) = open(&rt, Some(checkpoint), false);
    if is_synced {
        sync(&rt, &mut log);
    }
    log.append(&mut batch(new), LeaderEpoch(epoch), NOW_MS)
        .expect("space");
    drop(log);
    let keep_percent = [0, 50, 80, 100][seed as usize % 4];
    let rt = rt.power_loss(Tear {
        unit: 512,
        keep_percent,
    });
    let (log, _) = open(&rt, Some(checkpoint), false);
    let got = values(&log);
    let new: Vec<&str> = [&old[..1], new].concat();
    let is_old = !is_synced && got == old[..got.len()];
    assert!(
        is_old || got == new[..got.len().min(new.len())],
        "seed {seed}: a mix, {got:?}"
    );
    got.len() - 1
}

#[test]
fn records_truncated_on_a_full_disk_never_follow_those_of_a_later_run() {
    // Match the length of the two old records, so that the next old batch starts where this one
    // ends.
    let len = batch(&["b", "c"]).len() - batch(&[""]).len();
    let long = "x".repeat(len);
    let kept = |new: &[&str]| -> usize {
        let kept = (0..400).map(|seed| truncate_in_place_and_kill(seed, false, new, 1));
        kept.sum()
    };
    assert!(kept(&[&long]) > 50);
    assert!(kept(&["x", "y"]) > 50);
}

#[test]
fn the_first_sync_after_a_kill_makes_a_truncation_on_a_full_disk_durable() {
    let kept = (0..400).map(|seed| truncate_in_place_and_kill(seed, true, &["x", "y"], 0));
    assert!(kept.sum::<usize>() > 50);
}

#[test]
fn replicas_truncated_at_the_same_offset_continue_with_identical_files() {
    let cut_at = |now_ms| {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        append_branch(&mut log, "old", 1, 16);
        log.truncate_to(Offset(TRUNCATE_TO), now_ms).expect("space");
        sync(&rt, &mut log);
        append_branch(&mut log, "new", 2, NEW_END);
        rt.disk()
            .read(&format!("orders-0/{}.msg", log.local().active_segment().no))
    };
    let files = [NOW_MS, NOW_MS + 700].map(cut_at);
    assert!(files[0].as_ref().is_ok_and(|file| !file.is_empty()));
    assert_eq!(files[0], files[1]);
}
