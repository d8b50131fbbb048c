//! Appending and reading on a healthy disk.

use super::*;
use crate::{AppendError, LogError, ProducerRejection, ReadError};

#[test]
fn append_assigns_contiguous_offsets_and_read_returns_the_records() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    assert_eq!(append(&mut log, &["a", "b"]).base, Offset(0));
    let appended = append(&mut log, &["c"]);
    assert_eq!(
        (appended.base, appended.end, appended.duplicate),
        (Offset(2), Offset(3), false)
    );
    let expected = [
        (0, "a".to_owned()),
        (1, "b".to_owned()),
        (2, "c".to_owned()),
    ];
    assert_eq!(records(&log), expected);
}

#[test]
fn read_begins_with_the_batch_that_holds_the_offset_and_stops_below_the_limit() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a", "b"]);
    append(&mut log, &["c", "d"]);
    append(&mut log, &["e"]);
    let slice = log
        .read(Offset(1), Offset(4), 10_000, true)
        .expect("in range");
    assert_eq!((slice.base, slice.end), (Offset(0), Offset(4)));
    let slice = log
        .read(Offset(1), Offset(3), 10_000, true)
        .expect("in range");
    assert_eq!(
        (slice.base, slice.end),
        (Offset(0), Offset(2)),
        "half of a batch is not served"
    );
    assert!(
        log.read(Offset(2), Offset(3), 10_000, true)
            .expect("in range")
            .bytes
            .is_empty()
    );
    assert!(
        log.read(Offset(4), Offset(4), 10_000, true)
            .expect("in range")
            .bytes
            .is_empty()
    );
}

#[test]
fn read_exceeds_max_bytes_only_for_the_first_batch_on_request() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    let len = {
        append(&mut log, &["a"]);
        log.read(Offset(0), Offset(1), 10_000, true)
            .expect("in range")
            .bytes
            .len()
    };
    append(&mut log, &["b"]);
    append(&mut log, &["c"]);
    let read = |max, least| {
        log.read(Offset(0), Offset(3), max, least)
            .expect("in range")
            .end
            .0
    };
    assert_eq!(read(len - 1, false), 0);
    assert_eq!(read(len - 1, true), 1);
    assert_eq!(read(2 * len, false), 2);
    assert_eq!(read(3 * len - 1, false), 2);
    assert_eq!(read(3 * len, false), 3);
}

#[test]
fn read_outside_of_the_log_is_out_of_range() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a", "b", "c"]);
    log.delete_before(Offset(2)).expect("below the end");
    for asked in [0, 1, 4] {
        let error = log.read(Offset(asked), Offset(9), 100, true).unwrap_err();
        let (start, end) = (Offset(2), Offset(3));
        assert_eq!(
            error,
            ReadError::OutOfRange {
                requested: Offset(asked),
                start,
                end
            }
        );
    }
    assert_eq!(records(&log), [(2, "c".to_owned())]);
}

#[test]
fn a_duplicate_returns_its_original_offsets() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    let first = log.append(&mut batch_of(5, 0, 0, &["a", "b"]), LeaderEpoch(0), NOW_MS);
    let again = log.append(
        &mut batch_of(5, 0, 0, &["a", "b"]),
        LeaderEpoch(0),
        NOW_MS + 9,
    );
    let (first, again) = (first.expect("new"), again.expect("known"));
    assert!(again.duplicate && !first.duplicate);
    assert_eq!(
        (again.base, again.end, again.timestamp),
        (first.base, first.end, 10)
    );
    assert_eq!(log.end(), Offset(2));
    let gap = log.append(&mut batch_of(5, 0, 5, &["x"]), LeaderEpoch(0), NOW_MS);
    assert!(matches!(
        gap,
        Err(AppendError::Producer(ProducerRejection::OutOfOrder { .. }))
    ));
}

#[test]
fn a_duplicate_is_recognised_after_its_records_were_deleted() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    log.append(&mut batch_of(5, 0, 0, &["a", "b"]), LeaderEpoch(0), NOW_MS)
        .expect("new");
    log.delete_before(Offset(2)).expect("the end");
    log.expire(Offset(2), NOW_MS);
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let (mut log, _) = open(&rt.kill(), Some(checkpoint), false);
    let again = log.append(&mut batch_of(5, 0, 0, &["a", "b"]), LeaderEpoch(0), NOW_MS);
    let again = again.expect("known");
    assert!(again.duplicate);
    assert_eq!(again.base, Offset(0));
}

#[test]
fn a_stale_leader_epoch_is_rejected() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    log.become_leader(LeaderEpoch(3)).expect("newer");
    let rejected = log.append(&mut batch(&["a"]), LeaderEpoch(2), NOW_MS);
    let (current, asked) = (LeaderEpoch(3), LeaderEpoch(2));
    assert_eq!(
        rejected,
        Err(AppendError::StaleEpoch {
            current,
            requested: asked
        })
    );
    assert!(log.become_leader(LeaderEpoch(2)).is_err());
}

#[test]
fn create_rejects_a_non_empty_directory_and_open_rejects_another_topic() {
    let rt = TestRuntime::new(1);
    drop(create(&rt));
    assert!(Log::create(&rt, None, &name(), TOPIC, config(), NOW_MS).is_err());
    let topic_id = TopicId([8; 16]);
    let options = OpenOptions {
        topic_id,
        config: config(),
        clean: false,
        checkpoint: None,
        page_cache_trusted: false,
    };
    let error = Log::open(&rt, None, &name(), options, NOW_MS).err();
    let dir = "orders-0".to_owned();
    assert_eq!(
        error,
        Some(LogError::OtherTopic {
            dir,
            found: TOPIC,
            expected: topic_id
        })
    );
}

#[test]
fn synced_advances_only_when_the_single_sync_job_finishes() {
    let rt = TestRuntime::new(1);
    let mut log = create(&rt);
    append(&mut log, &["a"]);
    let job = log.begin_sync().expect("a record is not durable");
    append(&mut log, &["b"]);
    assert!(log.begin_sync().is_none());
    assert_eq!((job.end(), log.synced()), (Offset(1), Offset(0)));
    let done = rt.block_on(job.run()).expect("the disk syncs");
    log.finish_sync(done);
    assert_eq!(log.synced(), Offset(1));
    sync(&rt, &mut log);
    assert_eq!(log.synced(), Offset(2));
    assert!(log.begin_sync().is_none(), "nothing is left to do");
}

#[test]
fn an_idle_log_takes_little_memory() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a"]);
    sync(&rt, &mut log);
    let segments = log.local.segments.iter();
    let segment_bytes = segments.map(|segment| size_of_val(segment) + segment.memory_bytes());
    let bytes = size_of_val(&log) + size_of_val(&*log.local.dir) + segment_bytes.sum::<usize>();
    assert!(bytes <= 4096, "{bytes} bytes");
}
