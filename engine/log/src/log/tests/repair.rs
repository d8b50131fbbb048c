//! Repair of a corrupt sealed segment: concurrent readers, and crashes at each step.

use highwater_sim_runtime::Tear;
use highwater_types::{SealedSegment, SegmentNo};

use super::*;
use crate::segment::FIRST_BATCH_AT;
use crate::{CorruptionKind, ReadError, ReplaceError, Replacement, SyncedReplacement};

const FILE: &str = "orders-0/1.msg";
const CORRUPT_AT: u64 = 700;

/// A synced log whose second segment is corrupt, with its records, its checkpoint, and the
/// segment's cluster metadata and original bytes.
struct CorruptLog {
    rt: TestRuntime,
    records: Vec<(u64, String)>,
    checkpoint: LogCheckpoint,
    wanted: SealedSegment,
    good: Vec<u8>,
}

fn corrupt_log(seed: u64) -> CorruptLog {
    let rt = TestRuntime::new(seed);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 3);
    sync(&rt, &mut log);
    let good = rt.disk().read(FILE).expect("the file exists").to_vec();
    let second = log.segments().nth(1).expect("there are four");
    let wanted = SealedSegment {
        no: second.no,
        start: second.start,
        end: second.end,
        bytes: u32::try_from(good.len()).expect("small"),
        crc: highwater_record::crc::crc32c(&good),
    };
    let (records, checkpoint) = (records(&log), log.checkpoint());
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt(FILE, CORRUPT_AT, 3));
    CorruptLog {
        rt,
        records,
        checkpoint,
        wanted,
        good,
    }
}

/// Reads each offset separately. An element is `None` if its read reports corruption.
fn readable(log: &TestLog) -> Vec<Option<(u64, String)>> {
    let read = |at| match log.read(Offset(at), log.end(), 1, true) {
        Ok(slice) => records_of(&slice.bytes, Offset(at)).into_iter().next(),
        Err(ReadError::Corrupt { file, .. }) => {
            assert_eq!(file, FILE);
            None
        }
        Err(error) => panic!("{error}"),
    };
    (log.start().0..log.end().0).map(read).collect()
}

fn check(rt: &TestRuntime, log: &TestLog) -> Result<crate::SegmentDigest, crate::Corruption> {
    let mut reading = log
        .local()
        .begin_scrub(rt, SegmentNo(1))
        .expect("it opens")
        .expect("there");
    rt.block_on(async {
        loop {
            if let Some(content) = reading.step().await? {
                return Ok(content);
            }
        }
    })
}

#[test]
fn a_replaced_segment_equals_the_original_and_old_readers_keep_the_old_file() {
    let it = corrupt_log(1);
    let (mut log, _) = open(&it.rt, Some(it.checkpoint), false);
    let corruption = check(&it.rt, &log).expect_err("a bit is wrong");
    assert!(matches!(corruption.reason, CorruptionKind::Record(_)));
    assert!(readable(&log).contains(&None));
    let old = it.rt.disk().open(FILE).expect("the file exists");
    let view = old.view(0, it.good.len()).expect("it reads");
    let before = view.to_vec();

    let mut new = log.replacement(it.wanted).expect("it is sealed");
    for piece in it.good.chunks(400) {
        assert!(!new.is_complete());
        new.add(piece).expect("good");
    }
    assert!(new.is_complete());
    let new = it.rt.block_on(new.finish()).expect("it is the segment");
    log.replace(new).expect("no I/O error");
    sync(&it.rt, &mut log);

    let all: Vec<_> = it.records.iter().cloned().map(Some).collect();
    assert_eq!(readable(&log), all);
    let content = check(&it.rt, &log).expect("it is good");
    assert_eq!(
        (content.bytes, content.crc),
        (it.wanted.bytes, it.wanted.crc)
    );
    assert_eq!(view[..], before);
    assert_eq!(it.rt.disk().read(FILE).expect("there")[..], it.good);
    assert_no_violations(&it.rt);
}

#[test]
fn consecutive_repairs_restore_all_epochs() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    for epochs in [[1, 1], [1, 3], [3, 5], [5, 5]] {
        for epoch in epochs {
            let appended = log.append(&mut batch(&["a"]), LeaderEpoch(epoch), NOW_MS);
            appended.expect("space");
        }
        log.roll(NOW_MS).expect("space");
    }
    sync(&rt, &mut log);
    let (whole, checkpoint) = (log.epochs.clone(), log.checkpoint());
    let good = [1, 2].map(|at| {
        let segment = log.segments().nth(at).expect("there are more");
        let path = format!("orders-0/{}.msg", segment.no);
        let bytes = rt.disk().read(&path).expect("the file exists").to_vec();
        let wanted = SealedSegment {
            no: segment.no,
            start: segment.start,
            end: segment.end,
            bytes: u32::try_from(bytes.len()).expect("small"),
            crc: highwater_record::crc::crc32c(&bytes),
        };
        (path, bytes, wanted)
    });
    drop(log);
    let rt = rt.kill();
    for order in [[0, 1], [1, 0]] {
        for (path, ..) in &good {
            // This corruption in the first batch hides all later batches.
            assert!(rt.sim_disk().corrupt(path, FIRST_BATCH_AT + 1, 3));
        }
        rt.disk().remove("orders-0/partition.meta").expect("there");
        let (mut log, _) = open(&rt, Some(checkpoint), false);
        assert_ne!(log.epochs, whole);
        for (_, bytes, wanted) in order.map(|at| &good[at]) {
            let mut new = log.replacement(*wanted).expect("it is sealed");
            new.add(bytes).expect("good");
            let new = rt.block_on(new.finish()).expect("it is the segment");
            log.replace(new).expect("no I/O error");
        }
        sync(&rt, &mut log);
        assert_eq!(log.epochs, whole, "{order:?}");
    }
}

#[test]
fn a_corrupt_or_mismatched_copy_leaves_the_old_file() {
    let it = corrupt_log(2);
    let (log, _) = open(&it.rt, Some(it.checkpoint), false);
    let before = it.rt.disk().read(FILE).expect("the file exists");
    let mut new = log.replacement(it.wanted).expect("it is sealed");
    assert!(matches!(new.add(&before), Err(ReplaceError::Corrupt(_))));
    drop(new);
    // The frames are valid, but the metadata has a different checksum.
    let wanted = SealedSegment {
        crc: it.wanted.crc ^ 1,
        ..it.wanted
    };
    let mut new = log.replacement(wanted).expect("it is sealed");
    new.add(&it.good).expect("good frames");
    let rejected = it.rt.block_on(new.finish()).map(drop);
    assert!(
        matches!(rejected, Err(ReplaceError::Mismatch { .. })),
        "{rejected:?}"
    );
    assert_eq!(it.rt.disk().read(FILE).expect("the file exists"), before);
    let names = it.rt.disk().list("orders-0").expect("a directory");
    assert!(names.iter().all(|entry| !entry.name.ends_with(".repair")));
    let active = SealedSegment {
        no: SegmentNo(3),
        ..it.wanted
    };
    let rejected = log.replacement(active).map(drop);
    assert_eq!(rejected, Err(ReplaceError::Changed(SegmentNo(3))));
}

#[test]
fn replicas_get_no_corrupt_bytes_of_a_segment_that_this_process_wrote() {
    let rt = TestRuntime::new(3);
    let mut log = create_synced(&rt);
    append_until_rolled(&mut log, 2);
    let before = records(&log);
    assert!(rt.sim_disk().corrupt(FILE, CORRUPT_AT, 3));
    let mut rejected = 0;
    for (at, value) in &before {
        match log.replica_read(Offset(*at), 1) {
            Ok(slice) => assert_eq!(records_of(&slice.bytes, Offset(*at))[0].1, *value),
            Err(ReadError::Corrupt { file, .. }) => {
                assert_eq!(file, FILE);
                rejected += 1;
            }
            Err(error) => panic!("{error}"),
        }
    }
    assert_eq!(rejected, 1, "one batch is corrupt");
}

/// The progress of a replacement.
enum Progress {
    Nothing,
    Coming(Replacement),
    Whole(SyncedReplacement),
    Published,
}

/// Does step `step` of a replacement.
fn advance(it: &CorruptLog, log: &mut TestLog, progress: Progress, step: usize) -> Progress {
    let half = it.good.len() / 2;
    match (step, progress) {
        (0, Progress::Nothing) => Progress::Coming(log.replacement(it.wanted).expect("sealed")),
        (1 | 2, Progress::Coming(mut new)) => {
            let piece = if step == 1 {
                &it.good[..half]
            } else {
                &it.good[half..]
            };
            new.add(piece).expect("good");
            Progress::Coming(new)
        }
        (3, Progress::Coming(new)) => {
            Progress::Whole(it.rt.block_on(new.finish()).expect("it is the segment"))
        }
        (4, Progress::Whole(new)) => {
            log.replace(new).expect("no I/O error");
            Progress::Published
        }
        (5, Progress::Published) => {
            sync(&it.rt, log);
            Progress::Published
        }
        _ => unreachable!("steps come in order"),
    }
}

#[test]
fn a_crash_after_any_step_leaves_the_old_file_or_the_new_one() {
    let tears = [None, Some((1, 50)), Some((512, 0)), Some((512, 100))];
    let (mut old, mut new) = (0, 0);
    for seed in 0..40 {
        for (steps, tear) in (0..=6).flat_map(|steps| tears.map(|tear| (steps, tear))) {
            let it = corrupt_log(seed);
            let bad = it.rt.disk().read(FILE).expect("the file exists");
            let (mut log, _) = open(&it.rt, Some(it.checkpoint), false);
            let mut progress = Progress::Nothing;
            for step in 0..steps {
                progress = advance(&it, &mut log, progress, step);
            }
            let rt = match tear {
                None => it.rt.kill(),
                Some((unit, keep_percent)) => it.rt.power_loss(Tear { unit, keep_percent }),
            };
            // Dropped only now: a process that dies does not clean up.
            drop((progress, log));
            let (log, report) = open(&rt, Some(it.checkpoint), false);
            let place = format!("seed {seed}, {steps} steps, {tear:?}");
            assert!(report.missing.is_none(), "{place}: {report}");
            let found = rt.disk().read(FILE).expect("the file exists");
            assert!(
                found == bad || found[..] == it.good,
                "{place}: neither the old nor the new file"
            );
            let is_new = found[..] == it.good;
            assert!(steps < 6 || is_new, "{place}: it was synced");
            assert!(steps > 4 || !is_new, "{place}: it was not renamed yet");
            (old, new) = (old + u32::from(!is_new), new + u32::from(is_new));
            let names = rt.disk().list("orders-0").expect("a directory");
            assert!(names.iter().all(|entry| !entry.name.ends_with(".repair")));
            let all = it.records.iter().cloned().map(Some);
            for (found, record) in readable(&log).into_iter().zip(all) {
                assert!(
                    found == record || (found.is_none() && !is_new),
                    "{place}: {found:?}"
                );
            }
        }
    }
    assert!(old > 100 && new > 100, "{old} old and {new} new");
}
