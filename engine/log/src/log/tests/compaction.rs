//! The files of a compacted log: dumps, comparisons and lookups. `highwater-partition` tests the
//! passes themselves.

use highwater_record::{BatchFacts, TransactionMarker, TransactionOutcome};
use highwater_runtime::Gauge;
use highwater_types::CleanOffsets;

use super::*;
use crate::{
    BlockCache, CleanLimits, CleanerStats, CompactionConfig, DifferenceKind, GroupRewrite,
    SegmentCompression, Side, diff, dump, verify,
};

fn create_compacted(rt: &TestRuntime, retention_ms: Option<u64>) -> TestLog {
    let mut log = create(rt);
    log.reconfigure(LogConfig {
        segment_bytes: 1 << 20,
        retention_ms,
        compaction: Some(CompactionConfig {
            delete_retention_ms: 500,
            lag_ms_min: 0,
            lag_ms_max: None,
            dirty_ppm_min: 0,
        }),
        ..config()
    });
    log
}

/// Appends a batch of `key=value` records and `key` tombstones, whose timestamps fall as their
/// offsets rise. With a producer and its sequence number, the batch is transactional.
fn write(log: &mut TestLog, producer: Option<(i64, i32)>, records: &str) {
    let producer = producer.map(|(id, base_sequence)| Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(0),
        base_sequence,
    });
    let flags = Flags(producer.map_or(0, |_| Flags::TRANSACTIONAL));
    let attributes = producer.map_or(0, |_| BatchFacts::TRANSACTIONAL);
    let mut builder = BatchBuilder::new(flags, attributes, producer, 0);
    for (record, offset) in records.split(' ').zip(log.end().wire()..) {
        let mut parts = record.split('=').map(str::as_bytes);
        builder.push(&NewRecord {
            timestamp: 100 - offset,
            key: parts.next(),
            value: parts.next(),
            headers: &[],
        });
    }
    let epoch = log.epochs().newest().unwrap_or_default();
    log.append(&mut builder.finish(), epoch, NOW_MS)
        .expect("space");
}

fn end_transaction(log: &mut TestLog, id: i64, outcome: TransactionOutcome) {
    let marker = TransactionMarker {
        outcome,
        coordinator_epoch: 0,
    };
    let mut batch = StagedBatch::transaction_marker(ProducerId(id), ProducerEpoch(0), marker, 10);
    let epoch = log.epochs().newest().unwrap_or_default();
    log.append(&mut batch, epoch, NOW_MS).expect("space");
}

/// Runs a pass, but leaves its last sync job to the caller.
fn clean(rt: &TestRuntime, log: &mut TestLog, now_ms: i64) {
    sync(rt, log);
    let limits = CleanLimits {
        stable: log.end(),
        committed: log.end(),
        replicas: CleanOffsets {
            lowest: log.end(),
            highest: Offset::ZERO,
        },
        is_replicated: false,
        downtime_ms: 0,
        now_ms,
    };
    let mut pass = log
        .plan_cleaning(rt, &limits, 1 << 10)
        .expect("a pass is due");
    for id in pass.groups().into_iter().flatten() {
        let mut input = log.open_input(&pass, id).expect("intact");
        while !pass.map_step(&mut input).expect("intact") {}
    }
    let mut stats = CleanerStats::default();
    for group in pass.groups() {
        let mut output = GroupRewrite::new(Some(log.cleaner_output(&group).expect("space")));
        for id in group {
            let mut input = log.open_input(&pass, id).expect("intact");
            while !pass.rewrite_step(&mut input, &mut output).expect("intact") {}
        }
        let new = rt.block_on(output.writer.expect("it writes").finish());
        stats.add(&output.stats);
        log.prepare_swap(&pass, &stats).expect("unchanged");
        sync(rt, log);
        log.swap_segment(new.expect("space"), crate::SwapReason::Cleaning)
            .expect("unchanged");
    }
    log.finish_cleaning(&pass, &stats).expect("unchanged");
}

/// Two sealed segments in two epochs, with an aborted and a committed transaction and a tombstone.
fn filled(rt: &TestRuntime) -> TestLog {
    let mut log = create_compacted(rt, None);
    write(&mut log, None, "a=1 b=1 c=1");
    write(&mut log, None, "d=1");
    write(&mut log, Some((7, 0)), "b=aborted");
    end_transaction(&mut log, 7, TransactionOutcome::Abort);
    log.roll(NOW_MS).expect("space");
    write(&mut log, None, "a=2");
    write(&mut log, None, "c=2");
    log.become_leader(LeaderEpoch(2)).expect("a newer epoch");
    write(&mut log, None, "c=3");
    write(&mut log, Some((8, 0)), "a=3 c=4");
    end_transaction(&mut log, 8, TransactionOutcome::Commit);
    write(&mut log, None, "d");
    log.roll(NOW_MS).expect("space");
    sync(rt, &mut log);
    log
}

#[test]
fn a_compacted_log_before_and_after_its_delete_horizon() {
    let rt = TestRuntime::new(1);
    let mut log = filled(&rt);
    let dumped = || dump(rt.disk(), "orders-0").expect("no I/O error");
    clean(&rt, &mut log, NOW_MS);
    let swapped = dumped();
    assert_eq!(verify(rt.disk(), "orders-0"), Ok(vec![]));
    log.producers_mut().expire_before(Offset::MAX);
    clean(&rt, &mut log, NOW_MS + 500);
    sync(&rt, &mut log);
    insta::assert_snapshot!(format!("{swapped}\n{}", dumped()));
    assert_eq!(verify(rt.disk(), "orders-0"), Ok(vec![]));
}

#[test]
fn a_pass_over_packed_segments_adds_nothing_to_the_block_cache() {
    let rt = TestRuntime::new(1);
    let mut log = create_compacted(&rt, None);
    let cached = Gauge::default();
    let mut config = log.config().clone();
    config.packing.compression = SegmentCompression::Zstd;
    config.packing.delay_ms = 0;
    config.packing.blocks = BlockCache::with_gauge(1 << 20, cached.clone());
    log.reconfigure(config);
    for _ in 0..20 {
        write(&mut log, None, &format!("a={}", "1".repeat(1_000)));
    }
    log.roll(NOW_MS).expect("space");
    sync(&rt, &mut log);
    assert_eq!(packed::pack_all(&rt, &mut log), [true, false]);
    assert_eq!(cached.get(), 0);

    clean(&rt, &mut log, NOW_MS);

    assert_eq!(cached.get(), 0);
}

#[test]
fn lookups_by_time_find_only_surviving_records() {
    let rt = TestRuntime::new(1);
    let mut log = filled(&rt);
    clean(&rt, &mut log, NOW_MS);
    let newest = Some(found_at(Offset(1), 99, LeaderEpoch(0)));
    assert_eq!(log.max_timestamp(log.end()), Ok(newest));
    assert_eq!(log.offset_for_time(0, log.end()), Ok(newest));
    assert_eq!(log.offset_for_time(100, log.end()), Ok(None));
}

#[test]
fn replicas_are_equal_however_far_each_is_compacted() {
    let (left, right) = (TestRuntime::new(1), TestRuntime::new(2));
    let (mut log, _original) = (filled(&left), filled(&right));
    for now_ms in [NOW_MS, NOW_MS + 500] {
        clean(&left, &mut log, now_ms);
        let found = diff(left.disk(), right.disk(), "orders-0").expect("no I/O error");
        assert_eq!((found.difference, found.boundaries), (None, vec![]));
    }
}

#[test]
fn a_value_that_only_one_compacted_replica_has_is_a_difference() {
    let disks = [(1, "a"), (2, "b")].map(|(seed, deleted)| {
        let rt = TestRuntime::new(seed);
        let mut log = create_compacted(&rt, None);
        write(&mut log, None, &format!("a=1 {deleted}"));
        write(&mut log, None, "c=1");
        log.roll(NOW_MS).expect("space");
        clean(&rt, &mut log, NOW_MS);
        clean(&rt, &mut log, NOW_MS + 500);
        rt
    });
    let found = diff(disks[0].disk(), disks[1].disk(), "orders-0").expect("no I/O error");
    let found = found
        .difference
        .map(|difference| (difference.offset, difference.kind));
    assert_eq!(
        found,
        Some((Offset(0), DifferenceKind::Missing(Side::Left)))
    );
}

#[test]
fn segments_are_not_merged_across_more_than_half_of_the_retention_time() {
    let rt = TestRuntime::new(1);
    let mut log = create_compacted(&rt, Some(1_000));
    for at in 1..=4 {
        write(&mut log, None, "a=1");
        log.roll(NOW_MS + 300 * at).expect("space");
    }
    clean(&rt, &mut log, NOW_MS);
    let starts: Vec<_> = log.segments().map(|segment| segment.start.0).collect();
    assert_eq!(starts, [0, 2, 4]);
}

#[test]
fn offsets_beyond_32_bits_survive_and_are_never_merged_into_one_segment() {
    let rt = TestRuntime::new(1);
    let mut log = create_compacted(&rt, None);
    for _ in 0..3 {
        write(&mut log, None, "a=1");
        let (mut gap, end) = (bytes::BytesMut::new(), log.end());
        let offsets = end..end.plus((1 << 31) - 2);
        highwater_record::write_placeholder(crc_seed(), offsets, LeaderEpoch(0), None, &mut gap);
        let appended =
            log.append_replicated(&gap, log.local().active_segment(), LeaderEpoch(0), NOW_MS);
        appended.expect("it is next");
        log.roll(NOW_MS).expect("space");
    }
    clean(&rt, &mut log, NOW_MS);
    sync(&rt, &mut log);
    assert_eq!(
        log.skip_removed(Offset(0), log.end()),
        Offset((1 << 32) - 2)
    );
    let names = rt.disk().list("orders-0").expect("it exists").into_iter();
    assert_eq!(
        names.filter(|entry| entry.name.ends_with(".msg")).count(),
        4
    );
}

#[test]
fn a_timestamp_after_the_roll_does_not_extend_the_minimum_lag() {
    let rt = TestRuntime::new(1);
    let mut log = create_compacted(&rt, None);
    let mut config = log.config().clone();
    config.compaction.as_mut().expect("it is set").lag_ms_min = 1_000;
    log.reconfigure(config);
    write(&mut log, None, "a=1");
    // The record's timestamp is 100.
    log.roll(50).expect("space");
    let is_due = |now_ms| {
        let limits = CleanLimits {
            stable: log.end(),
            committed: log.end(),
            replicas: CleanOffsets::default(),
            is_replicated: false,
            downtime_ms: 0,
            now_ms,
        };
        log.cleaning_priority(&limits).is_some()
    };
    assert_eq!((is_due(1_049), is_due(1_050)), (false, true));
}
