//! Tests of replication from a leader's log to a follower's log.

use highwater_runtime::DiskErrorKind;
use highwater_sim_runtime::{SimRng, stream};
use highwater_types::{SegmentBoundary, SegmentNo};
use rand_chacha::rand_core::Rng;

use super::*;
use crate::ReplicaError;

const FOLLOWER_MS: i64 = NOW_MS + 77;

/// Replicates all of `leader`, at most `max_bytes` at a time.
fn follow(leader: &TestLog, follower: &mut TestLog, max_bytes: usize) {
    loop {
        let slice = leader
            .replica_read(follower.end(), max_bytes)
            .expect("the leader's log is intact");
        let epoch = leader.epochs().newest().unwrap_or_default();
        let appended = follower
            .append_replicated(&slice.bytes, slice.segment, epoch, FOLLOWER_MS)
            .expect("it fits");
        assert_eq!(appended.end, slice.end);
        if slice.bytes.is_empty() {
            return;
        }
    }
}

/// Acts as a follower partition: replicates records and the log start, and deletes old segments.
fn keep_up(leader: &TestLog, follower: &mut TestLog, max_bytes: usize) {
    follow(leader, follower, max_bytes);
    let start = follower.follow_start(leader.start());
    assert_eq!(start, Ok(leader.start()));
    follower.delete_segments_below_start(follower.end(), NOW_MS);
}

/// The content of every segment file.
fn files(rt: &TestRuntime, log: &TestLog) -> Vec<(u64, Vec<u8>)> {
    let read = |no: SegmentNo| rt.disk().read(&format!("orders-0/{no}.msg"));
    log.segments()
        .map(|segment| {
            (
                segment.no.0,
                read(segment.no).expect("the file exists").to_vec(),
            )
        })
        .collect()
}

/// Asserts that two replicas are equal in everything that is replicated.
fn assert_equal(leader: (&TestRuntime, &TestLog), follower: (&TestRuntime, &TestLog), what: &str) {
    assert_eq!(
        files(leader.0, leader.1),
        files(follower.0, follower.1),
        "{what}"
    );
    let (leader, follower) = (leader.1, follower.1);
    assert_eq!(leader.start(), follower.start(), "{what}");
    for offset in (leader.start().0..leader.end().0).map(Offset) {
        assert_eq!(
            leader.epochs().epoch_at(offset),
            follower.epochs().epoch_at(offset),
            "{what}"
        );
    }
    let producers = |log: &TestLog| {
        log.producers()
            .iter()
            .map(|(id, entry)| (id, entry.epoch, entry.batches().to_vec()))
            .collect::<Vec<_>>()
    };
    assert_eq!(producers(leader), producers(follower), "{what}");
    for timestamp in (0..2000).step_by(61) {
        let found = |log: &TestLog| log.offset_for_time(timestamp, log.end());
        assert_eq!(found(leader), found(follower), "{what}: at {timestamp}");
    }
    let newest = |log: &TestLog| log.max_timestamp(log.end());
    assert_eq!(newest(leader), newest(follower), "{what}");
}

/// One random step of a leader.
fn lead(log: &mut TestLog, replicated: Offset, rng: &mut SimRng, sequences: &mut [i32; 3]) {
    let mut below = |limit: u64| rng.next_u64() % limit;
    match below(20) {
        0 => drop(log.roll(NOW_MS + below(1000) as i64)),
        1 => {
            let epoch = log.epochs().newest().unwrap_or_default().0 + 1;
            log.become_leader(LeaderEpoch(epoch)).expect("a newer one");
        }
        2 => {
            let span = replicated.since(log.start()) + 1;
            let to = log.start().plus(below(span));
            log.delete_before(to).expect("below the end");
            log.expire(replicated, NOW_MS);
        }
        _ => {
            let values: Vec<String> = (0..1 + below(5))
                .map(|at| format!("{at}{}", "x".repeat(below(300) as usize)))
                .collect();
            let texts: Vec<&str> = values.iter().map(String::as_str).collect();
            let id = below(3) as usize;
            let producer = (below(2) == 0).then(|| Producer {
                id: ProducerId(id as i64),
                epoch: ProducerEpoch(0),
                base_sequence: sequences[id],
            });
            if producer.is_some() {
                sequences[id] += values.len() as i32;
            }
            let mut batch = build(&texts, below(2000) as i64, producer);
            let epoch = log.epochs().newest().unwrap_or_default();
            log.append(&mut batch, epoch, NOW_MS).expect("space");
        }
    }
}

#[test]
fn replication_with_any_fetch_size_gives_equal_files_and_lookups() {
    for seed in 0..150 {
        let (left, right) = (TestRuntime::new(seed), TestRuntime::new(seed + 1000));
        let (mut leader, mut follower) = (create(&left), create(&right));
        let mut rng = stream(seed, "history");
        let mut sequences = [0; 3];
        for _ in 0..120 {
            lead(&mut leader, follower.end(), &mut rng, &mut sequences);
            if rng.next_u64() % 8 == 0 {
                let max_bytes = (rng.next_u64() % 3000) as usize;
                keep_up(&leader, &mut follower, max_bytes);
                let what = format!("seed {seed}");
                assert_equal((&left, &leader), (&right, &follower), &what);
            }
        }
        keep_up(&leader, &mut follower, 700);
        sync(&left, &mut leader);
        sync(&right, &mut follower);
        drop((leader, follower));
        let (left, right) = (left.kill(), right.kill());
        let ((leader, _), (follower, _)) = (open(&left, None, false), open(&right, None, false));
        let what = format!("seed {seed}, opened again");
        assert_equal((&left, &leader), (&right, &follower), &what);
    }
}

/// Three leader batches, the first with two records, and their segment.
fn leaders_batches() -> (Vec<u8>, SegmentBoundary) {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a", "b"]);
    append(&mut log, &["c"]);
    log.append(&mut batch(&["d"]), LeaderEpoch(2), NOW_MS)
        .expect("space");
    let slice = log.replica_read(Offset(0), 10_000).expect("whole");
    (slice.bytes.to_vec(), slice.segment)
}

#[test]
fn corrupt_or_incomplete_bytes_append_nothing() {
    let (bytes, boundary) = leaders_batches();
    let rt = TestRuntime::new(2);
    let mut log = create(&rt);
    let mut append = |bytes: &[u8]| {
        let appended = log.append_replicated(bytes, boundary, LeaderEpoch(2), NOW_MS);
        assert_eq!(log.end(), log.start(), "{appended:?}");
        appended.expect_err("these are no batches")
    };
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at % 8);
        append(&changed);
        let borders = [0, batch_len(&bytes), 2 * batch_len(&bytes)];
        if !borders.contains(&at) && at < batch_len(&bytes) {
            assert!(
                matches!(append(&bytes[..at]), ReplicaError::Torn { .. }),
                "truncated at {at}"
            );
        }
    }
    append(&[0; 100]);
    append(&[7; 100]);
    let whole = log.append_replicated(&bytes, boundary, LeaderEpoch(2), NOW_MS);
    assert_eq!(whole.expect("they are").batches, 3);
}

#[test]
fn fetched_bytes_with_a_gap_or_a_segment_header_append_nothing() {
    let rt = TestRuntime::new(1);
    let mut leader = create(&rt);
    for value in ["a", "b", "c"] {
        append(&mut leader, &[value]);
    }
    let slice = leader.replica_read(Offset(0), 10_000).expect("whole");
    let len = batch_len(&slice.bytes);
    let with_gap = [&slice.bytes[..len], &slice.bytes[2 * len..]].concat();
    let (_, with_header) = files(&rt, &leader).remove(0);
    let mut follower = create(&TestRuntime::new(2));
    let mut append =
        |bytes| follower.append_replicated(bytes, slice.segment, LeaderEpoch(0), NOW_MS);
    let (expected, found) = (Offset(1), Offset(2));
    assert_eq!(
        append(&with_gap),
        Err(ReplicaError::UnexpectedOffset { expected, found })
    );
    let rejected = append(&with_header[..highwater_record::SegmentHeader::LEN]);
    assert!(
        matches!(rejected, Err(ReplicaError::Corrupt(_))),
        "{rejected:?}"
    );
    assert_eq!(follower.end(), Offset(0));
}

fn batch_len(bytes: &[u8]) -> usize {
    let batch = StoredBatch::parse(bytes, Position(0), crc_seed()).expect("good");
    batch.expect("whole").head.len()
}

#[test]
fn batches_follow_the_log_end_and_epochs_never_go_back() {
    let (bytes, boundary) = leaders_batches();
    let second = batch_len(&bytes);
    let rt = TestRuntime::new(2);
    let mut log = create(&rt);
    let epoch_max = LeaderEpoch(1);
    let newer = log.append_replicated(&bytes, boundary, epoch_max, NOW_MS);
    let found = LeaderEpoch(2);
    assert_eq!(newer, Err(ReplicaError::NewEpoch { epoch_max, found }));
    log.append_replicated(&bytes[..second], boundary, epoch_max, NOW_MS)
        .expect("the first batch");
    let again = log.append_replicated(&bytes, boundary, LeaderEpoch(2), NOW_MS);
    let (expected, found) = (Offset(2), Offset(0));
    assert_eq!(
        again,
        Err(ReplicaError::UnexpectedOffset { expected, found })
    );
    log.become_leader(LeaderEpoch(1)).expect("newer");
    let older = log.append_replicated(&bytes[second..], boundary, LeaderEpoch(2), NOW_MS);
    let (known, found) = (LeaderEpoch(1), LeaderEpoch(0));
    assert_eq!(older, Err(ReplicaError::OldEpoch { known, found }));
    assert_eq!(log.end(), Offset(2));
}

#[test]
fn a_roll_is_replicated_before_the_new_segment_has_records() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let (mut leader, mut follower) = (create(&left), create(&right));
    append(&mut leader, &["a"]);
    leader.roll(NOW_MS + 5).expect("space");
    let slice = leader.replica_read(Offset(1), 100).expect("the log end");
    assert!(slice.bytes.is_empty());
    let (no, start) = (SegmentNo(1), Offset(1));
    let created_ms = NOW_MS + 5;
    let boundary = SegmentBoundary {
        no,
        start,
        created_ms,
    };
    assert_eq!(
        (slice.segment, leader.local().active_segment()),
        (boundary, boundary)
    );
    follow(&leader, &mut follower, 100);
    assert_eq!(follower.local().active_segment(), boundary);
}

#[test]
fn a_follower_ignores_roll_settings_and_deletes_only_below_the_log_start() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let config = LogConfig {
        segment_bytes: 1 << 20,
        ..config()
    };
    let mut leader = Log::create(&left, None, &name(), TOPIC, config, NOW_MS).expect("new");
    let mut follower = create(&right);
    for _ in 0..60 {
        append(&mut leader, &["a value of some length, to fill a segment"]);
    }
    follow(&leader, &mut follower, 700);
    assert_eq!(follower.segments().count(), 1, "1,500 bytes are its limit");
    let late_ms = NOW_MS * 1_000_000;
    assert_eq!(follower.due_below_start(late_ms), None);
    assert_eq!(
        follower
            .delete_segments_below_start(follower.end(), late_ms)
            .segments,
        0
    );
    leader.roll(NOW_MS).expect("space");
    follow(&leader, &mut follower, 700);
    assert_eq!(follower.follow_start(Offset(60)), Ok(Offset(60)));
    assert_eq!(follower.due_below_start(late_ms), Some(late_ms));
    let retained = follower.delete_segments_below_start(follower.end(), late_ms);
    assert_eq!((retained.segments, retained.rolled), (1, false));
}

#[test]
fn a_follower_resets_its_log_to_the_leaders_log_start() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let (mut leader, mut follower) = (create(&left), create_synced(&right));
    append(&mut follower, &["of another life"]);
    for _ in 0..4 {
        append(&mut leader, &["a", "b", "c"]);
        leader.roll(NOW_MS).expect("space");
    }
    append(&mut leader, &["d"]);
    leader.delete_before(Offset(7)).expect("below the end");
    leader.expire(leader.end(), NOW_MS);
    assert_eq!(
        follower.follow_start(Offset(7)),
        Err(crate::LogError::PastEnd {
            requested: Offset(7),
            end: Offset(1)
        })
    );
    follower.reset_to(Offset(7), NOW_MS).expect("space");
    let slice = leader.replica_read(Offset(7), 10_000).expect("its start");
    let (bytes, boundary) = (slice.bytes, slice.segment);
    let early = follower.append_replicated(&bytes, boundary, LeaderEpoch(0), NOW_MS);
    assert_eq!(early, Err(ReplicaError::Unsynced));
    sync(&right, &mut follower);
    follow(&leader, &mut follower, 10_000);
    assert_eq!((follower.start(), follower.end()), (Offset(7), Offset(13)));
    assert_eq!(records(&follower), records(&leader));
    assert_eq!(files(&right, &follower), files(&left, &leader));
    sync(&right, &mut follower);
    let checkpoint = follower.checkpoint();
    drop(follower);
    let (follower, report) = open(&right.kill(), Some(checkpoint), false);
    assert_eq!(
        (records(&follower), report.missing),
        (records(&leader), None)
    );
}

#[test]
fn a_batch_that_holds_the_log_start_goes_into_an_empty_log_only() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let (mut leader, mut follower) = (create(&left), create_synced(&right));
    append(&mut leader, &["a"]);
    append(&mut leader, &["b", "c", "d"]);
    leader.delete_before(Offset(2)).expect("below the end");
    let slice = leader.replica_read(Offset(2), 10_000).expect("its start");
    follower.reset_to(Offset(2), NOW_MS).expect("space");
    sync(&right, &mut follower);
    let append = |log: &mut TestLog| {
        log.append_replicated(&slice.bytes, slice.segment, LeaderEpoch(0), NOW_MS)
    };
    // The log begins at the batch's base with the batch, or not at all.
    right.sim_disk().set_free(150);
    let rejected = append(&mut follower);
    assert!(
        matches!(rejected, Err(ReplicaError::Full(_))),
        "{rejected:?}"
    );
    assert_eq!((follower.start(), follower.end()), (Offset(2), Offset(2)));
    right.sim_disk().set_free(u64::MAX);
    assert_eq!(
        append(&mut follower).expect("an empty log accepts it").end,
        Offset(4)
    );
    assert_eq!(records(&follower), records(&leader));
    let again = append(&mut follower);
    assert!(
        matches!(again, Err(ReplicaError::UnexpectedOffset { .. })),
        "{again:?}"
    );
}

#[test]
fn a_slice_for_a_follower_outlives_the_bytes_that_it_was_read_from() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    append(&mut log, &["b"]);
    let slice = log.replica_read(Offset(0), 10_000).expect("whole");
    log.truncate_to(Offset(1), NOW_MS).expect("space");
    sync(&rt, &mut log);
    assert_eq!(records_of(&slice.bytes, Offset(0)).len(), 2);
    assert_no_violations(&rt);
}

#[test]
fn corrupt_data_is_not_sent_to_a_follower() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    append(&mut log, &["b"]);
    sync(&rt, &mut log);
    log.close();
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    let end = log.size();
    drop(log);
    let rt = rt.kill();
    assert!(rt.sim_disk().corrupt("orders-0/0.msg", end - 1, 0));
    let (log, _) = open(&rt, Some(checkpoint), true);
    assert_eq!(
        log.replica_read(Offset(0), 10_000).expect("a").end,
        Offset(1)
    );
    assert!(log.replica_read(Offset(1), 10_000).is_err());
}

#[test]
fn a_follower_append_fails_on_a_full_disk_and_succeeds_later() {
    let (bytes, boundary) = leaders_batches();
    let rt = TestRuntime::new(2);
    let mut log = create_synced(&rt);
    rt.sim_disk().set_free(20);
    let rejected = log.append_replicated(&bytes, boundary, LeaderEpoch(2), NOW_MS);
    let Err(ReplicaError::Full(error)) = rejected else {
        panic!("{rejected:?}")
    };
    assert_eq!((error.kind, log.end()), (DiskErrorKind::Full, Offset(0)));
    rt.sim_disk().set_free(u64::MAX);
    log.append_replicated(&bytes, boundary, LeaderEpoch(2), NOW_MS)
        .expect("space");
    assert_eq!(values(&log), ["a", "b", "c", "d"]);
}

#[test]
fn sealed_segments_of_replicas_have_the_same_checksum() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let (mut leader, mut follower) = (create(&left), create(&right));
    append_until_rolled(&mut leader, 2);
    follow(&leader, &mut follower, 300);
    let sum = |rt, log: &TestLog, no| {
        let content = content_of(rt, log, SegmentNo(no));
        content.map(|content| content.crc)
    };
    let content = left.disk().read("orders-0/0.msg").expect("the first");
    assert_eq!(
        sum(&left, &leader, 0),
        Some(highwater_record::crc::crc32c(&content))
    );
    for no in 0..2 {
        let (ours, theirs) = (sum(&left, &leader, no), sum(&right, &follower, no));
        assert_eq!(ours, theirs, "segment {no}");
    }
    assert_eq!(
        (sum(&left, &leader, 2), sum(&left, &leader, 9)),
        (None, None)
    );
    let infos: Vec<_> = leader.segments().collect();
    assert_eq!(infos, follower.segments().collect::<Vec<_>>());
}
