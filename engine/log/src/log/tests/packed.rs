//! Packed segments: they read like the plain ones, also after crashes, truncation and corruption.

use highwater_sim_runtime::Tear;
use highwater_types::SealedSegment;

use super::*;
use crate::{
    BlockCache, CleanError, Corruption, PackStep, PackedSegment, PackingConfig, ReadError,
    SegmentCompression, is_packed, unpack_intact_prefix,
};

const FILE: &str = "orders-0/1.msg";
const ZSTD: u16 = 4;

fn packing(compression: SegmentCompression) -> LogConfig {
    LogConfig {
        segment_bytes: 4_000,
        packing: PackingConfig {
            is_space_short: false,
            compression,
            batch_codec: crate::BatchCodec::None,
            delay_ms: 0,
            blocks: BlockCache::new(1 << 20),
            buffers: Default::default(),
        },
        ..config()
    }
}

/// Appends a batch that arrived in `codec`. Its records have their offset as their timestamp.
fn append_in(log: &mut TestLog, codec: u16, count: u64, padding: &[u8]) {
    let mut builder = BatchBuilder::new(Flags::default(), codec, None, 256);
    for offset in log.end().0..log.end().0 + count {
        builder.push(&NewRecord {
            timestamp: offset as i64,
            key: Some(padding),
            value: Some(format!("value {offset}").as_bytes()),
            headers: &[],
        });
    }
    let appended = log.append(&mut builder.finish(), LeaderEpoch(0), NOW_MS);
    appended.expect("space");
}

/// A synced log with three sealed plain segments, of three blocks each once they are packed.
fn plain_log(rt: &TestRuntime) -> TestLog {
    let mut log = create_synced(rt);
    log.reconfigure(packing(SegmentCompression::Producer));
    while log.segments().count() < 4 {
        append_in(&mut log, ZSTD, 4, &[b'k'; 40]);
    }
    sync(rt, &mut log);
    log
}

/// Writes the packed file of the next segment that is due, unless there is none or it is declined.
fn write_next(rt: &TestRuntime, log: &mut TestLog) -> Option<PackedSegment> {
    let mut packer = log.begin_packing(log.end(), NOW_MS).expect("it opens")?;
    loop {
        let step = packer.step().expect("it is intact");
        if step == PackStep::Declined {
            log.keep_plain(&packer);
            return None;
        }
        log.create_packed_file(&mut packer).expect("space");
        rt.block_on(packer.write(rt)).expect("space");
        if step == PackStep::Done {
            return Some(rt.block_on(packer.finish()).expect("it syncs"));
        }
    }
}

/// Packs all segments that are due. Returns which segments are packed.
pub(super) fn pack_all(rt: &TestRuntime, log: &mut TestLog) -> Vec<bool> {
    while log.has_segment_to_pack(log.end(), NOW_MS) {
        if let Some(new) = write_next(rt, log) {
            log.swap_packed(new).expect("nothing changed");
        }
    }
    sync(rt, log);
    log.segments()
        .map(|segment| segment.packed_bytes.is_some())
        .collect()
}

fn scrub(rt: &TestRuntime, log: &TestLog) -> Result<SegmentDigest, Corruption> {
    let scrub = log.local().begin_scrub(rt, SegmentNo(1)).expect("it opens");
    let digest = rt.block_on(scrub.expect("it is sealed").step())?;
    Ok(digest.expect("it is one chunk"))
}

#[test]
fn a_packed_log_serves_the_same_bytes_and_lookups_before_and_after_a_restart() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    let observe = |rt: &TestRuntime, log: &TestLog| {
        let at = |offset| {
            let reads = [1, 900, 9_000].map(|len| log.read(Offset(offset), log.end(), len, true));
            let reads = reads.map(|read| read.map(|slice| slice.bytes.to_vec()));
            (reads, log.offset_for_time(offset as i64, log.end()))
        };
        let all: Vec<_> = (0..log.end().0).map(at).collect();
        (all, log.max_timestamp(Offset(50)), scrub(rt, log))
    };
    let (plain, size) = (observe(&rt, &log), log.size());
    let bytes = rt.disk().read(FILE).expect("it exists");

    assert_eq!(pack_all(&rt, &mut log), [true, true, true, false]);
    assert!(log.size() < size / 2, "{} of {size}", log.size());
    assert_eq!(observe(&rt, &log), plain);
    let stored = rt.disk().read(FILE).expect("it exists");
    assert_eq!(unpack_intact_prefix(&stored), bytes);
    for checkpoint in [Some(log.checkpoint()), None] {
        let rt = rt.kill();
        let (opened, _) = open(&rt, checkpoint, false);
        assert_eq!(
            (observe(&rt, &opened), opened.size()),
            (plain.clone(), log.size())
        );
    }
}

#[test]
fn after_a_prefetch_a_read_does_not_touch_the_file() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    pack_all(&rt, &mut log);
    let unpacking = log
        .local()
        .prefetch(&rt, Offset(5), 2_000)
        .expect("it is not cached");
    rt.block_on(unpacking).expect("it reads");
    assert!(log.local().prefetch(&rt, Offset(5), 2_000).is_none());
    rt.sim_disk().fail_reads(100);
    assert!(log.read(Offset(5), log.end(), 2_000, true).is_ok());
}

#[test]
fn prefetches_run_without_being_awaited() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    pack_all(&rt, &mut log);
    let starts: Vec<_> = log
        .local
        .segments
        .iter()
        .take(3)
        .map(|segment| segment.start)
        .collect();
    let prefetch = |start: &Offset| log.local().prefetch(&rt, *start, 2_000);
    let started: Vec<_> = starts.iter().filter_map(prefetch).collect();
    assert_eq!(started.len(), 3);
    // One job for the block table, then those for the blocks; each takes at most 1 ms.
    rt.advance(std::time::Duration::from_millis(3));
    assert_eq!(starts.iter().filter_map(prefetch).count(), 0);
}

#[test]
fn a_lookup_by_timestamp_unpacks_no_block() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    pack_all(&rt, &mut log);
    for timestamp in 0..90 {
        if let Some(load) = log.local().prefetch_time(&rt, Some(timestamp)) {
            rt.block_on(load).expect("it reads");
        }
        let found = log.offset_for_time(timestamp, log.end());
        let found = found.expect("it reads").map(|found| found.offset);
        assert_eq!(found, Some(Offset(timestamp as u64)));
    }
    assert!(log.local().prefetch(&rt, Offset(5), 2_000).is_some());
}

#[test]
fn only_committed_synced_segments_of_compressing_producers_are_packed_after_the_delay() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let mut config = packing(SegmentCompression::Producer);
    log.reconfigure(config.clone());
    for codecs in [[0, ZSTD, 0], [0, 0, 0]] {
        codecs
            .into_iter()
            .for_each(|codec| append_in(&mut log, codec, 9, &[b'k'; 40]));
        log.roll(NOW_MS).expect("space");
    }
    assert!(
        !log.has_segment_to_pack(log.end(), NOW_MS),
        "it is not synced"
    );
    sync(&rt, &mut log);
    assert!(
        !log.has_segment_to_pack(Offset(26), NOW_MS),
        "it is not committed"
    );
    assert!(
        !log.has_segment_to_pack(log.end(), NOW_MS - 1),
        "it is too new"
    );

    // After a restart the first batches of each segment decide.
    let rt = rt.kill();
    let (mut log, _) = open(&rt, Some(log.checkpoint()), false);
    log.reconfigure(config.clone());
    sync(&rt, &mut log);
    assert_eq!(pack_all(&rt, &mut log), [true, false, false]);
    config.packing.compression = SegmentCompression::Zstd;
    log.reconfigure(config);
    assert_eq!(pack_all(&rt, &mut log), [true, true, false]);
}

#[test]
fn incompressible_records_stay_plain() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    log.reconfigure(packing(SegmentCompression::Zstd));
    let noise: Vec<u8> = (0..3_000).map(|_| rt.draw("noise") as u8).collect();
    append_in(&mut log, ZSTD, 1, &noise);
    log.roll(NOW_MS).expect("space");
    sync(&rt, &mut log);
    assert_eq!(pack_all(&rt, &mut log), [false, false]);
}

#[test]
fn a_segment_that_will_be_packed_rolls_at_8_mib_or_at_2_mib_after_the_delay() {
    for (codec, is_early) in [(ZSTD, true), (0, false)] {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        let mut config = packing(SegmentCompression::Producer);
        (config.segment_bytes, config.packing.delay_ms) = (1 << 30, 500);
        log.reconfigure(config);
        let append_mib = |log: &mut TestLog, count| {
            (0..count).for_each(|_| append_in(log, codec, 1, &vec![0; 1 << 20]));
        };
        append_mib(&mut log, 8);
        assert_eq!(log.segments().count() == 2, is_early);
        assert_eq!(log.roll_if_idle(NOW_MS + 500), Ok(false));
        append_mib(&mut log, 1);
        assert_eq!(log.roll_if_idle(NOW_MS + 499), Ok(false));
        assert_eq!(log.roll_if_idle(NOW_MS + 500), Ok(is_early));
    }
}

#[test]
fn a_power_loss_at_each_step_of_packing_keeps_all_records() {
    for (seed, steps) in (0..60).map(|seed| (seed, seed % 3)) {
        let rt = TestRuntime::new(seed);
        let mut log = plain_log(&rt);
        let (all, checkpoint) = (records(&log), log.checkpoint());
        let mut new = write_next(&rt, &mut log);
        if steps > 0 {
            log.swap_packed(new.take().expect("it is due"))
                .expect("nothing changed");
        }
        if steps > 1 {
            sync(&rt, &mut log);
        }
        let rt = rt.power_loss(Tear::default());
        let (log, _) = open(&rt, (seed % 2 == 0).then_some(checkpoint), false);
        assert_eq!(records(&log), all, "seed {seed}");
        let files = rt.disk().list("orders-0").expect("it exists");
        assert!(
            files.iter().all(|entry| !entry.name.ends_with(".packed")),
            "seed {seed}"
        );
    }
}

#[test]
fn a_flip_of_any_byte_is_found_by_a_scrub_and_never_served() {
    let packed = |rt: &TestRuntime| {
        let mut log = plain_log(rt);
        pack_all(rt, &mut log);
        (records(&log), log.checkpoint())
    };
    let rt = TestRuntime::new(1);
    let (all, checkpoint) = packed(&rt);
    for at in 0..rt.disk().read(FILE).expect("it exists").len() as u64 {
        let (rt, bit) = (rt.kill(), (at % 8) as u8);
        assert!(rt.sim_disk().corrupt(FILE, at, bit));
        let (log, _) = open(&rt, Some(checkpoint), false);
        let mut lost_count = 0;
        for (offset, value) in &all {
            match log.read(Offset(*offset), log.end(), 1, true) {
                Ok(slice) => assert_eq!(records_of(&slice.bytes, Offset(*offset))[0].1, *value),
                Err(ReadError::Corrupt { .. }) => lost_count += 1,
                Err(error) => panic!("byte {at}: {error}"),
            }
        }
        assert!(
            lost_count <= 16,
            "byte {at} hides {lost_count} records, more than a block"
        );
        assert!(scrub(&rt, &log).is_err(), "byte {at}");
        assert!(rt.sim_disk().corrupt(FILE, at, bit));
    }
}

#[test]
fn a_repair_restores_a_plain_file_and_discards_a_packed_copy_of_the_old_one() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    let (all, second) = (
        records(&log),
        log.segments().nth(1).expect("there are four"),
    );
    let first = write_next(&rt, &mut log).expect("it is due");
    log.swap_packed(first).expect("nothing changed");
    let good = rt.disk().read(FILE).expect("it exists");
    let repair = |log: &mut TestLog| {
        let wanted = SealedSegment {
            no: second.no,
            start: second.start,
            end: second.end,
            bytes: good.len() as u32,
            crc: highwater_record::crc::crc32c(&good),
        };
        let mut new = log.replacement(wanted).expect("it is sealed");
        new.add(&good).expect("it is intact");
        let new = rt.block_on(new.finish()).expect("it syncs");
        log.replace(new).expect("no I/O error");
    };
    let stale = write_next(&rt, &mut log).expect("it is due");
    repair(&mut log);
    assert_eq!(log.swap_packed(stale), Err(CleanError::Changed));

    pack_all(&rt, &mut log);
    let chunk = log.local().read_chunk(
        &rt,
        crate::SegmentRange {
            no: second.no,
            start: second.start,
            end: second.end,
        },
        0,
    );
    let chunk = rt.block_on(chunk.expect("it opens").expect("it exists"));
    assert_eq!(
        chunk.expect("it reads"),
        good,
        "another replica gets plain bytes"
    );
    repair(&mut log);
    assert!(!is_packed(&rt.disk().read(FILE).expect("it exists")));
    assert_eq!(records(&log), all);
    assert_eq!(pack_all(&rt, &mut log), [true, true, true, false]);
}

#[test]
fn records_truncated_from_a_packed_segment_never_return() {
    for cut in (0..100).step_by(4) {
        let rt = TestRuntime::new(cut);
        let mut log = plain_log(&rt);
        pack_all(&rt, &mut log);
        let mut expected = records_below(&log, Offset(cut));
        assert_eq!(log.truncate_to(Offset(cut), NOW_MS), Ok(Offset(cut)));
        sync(&rt, &mut log);
        append(&mut log, &["new"]);
        expected.push((cut, "new".to_owned()));
        sync(&rt, &mut log);
        assert_eq!(records(&log), expected);
        for checkpoint in [Some(log.checkpoint()), None] {
            let (log, _) = open(&rt.kill(), checkpoint, false);
            assert_eq!(records(&log), expected, "cut at {cut}");
        }
        assert_no_violations(&rt);
    }
}

#[test]
fn a_log_whose_last_file_is_packed_continues_in_a_new_segment() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    pack_all(&rt, &mut log);
    let mut expected = records_below(&log, log.local().active_segment().start);
    let rt = rt.kill();
    rt.disk().remove("orders-0/3.msg").expect("it exists");
    let (mut log, _) = open(&rt, None, false);
    expected.push((append(&mut log, &["new"]).base.0, "new".to_owned()));
    assert_eq!(records(&log), expected);
}

/// The sizes for retention, after all scans.
fn measured(log: &mut TestLog) -> Vec<u64> {
    log.reconfigure(LogConfig {
        measured_above_bytes: Some(0),
        ..log.config().clone()
    });
    while let Some(mut scan) = log.local().begin_measuring(true) {
        while !scan.step().expect("it is intact") {}
        log.local_mut().finish_measuring(&scan);
    }
    log.segments()
        .map(|segment| segment.retention_bytes)
        .collect()
}

#[test]
fn the_producers_bytes_count_after_packing_a_restart_and_a_truncation() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    log.reconfigure(packing(SegmentCompression::Producer));
    let append = |log: &mut TestLog| {
        let mut builder = BatchBuilder::new(Flags::default(), ZSTD, None, 0);
        builder.set_compressed_len(100);
        builder.push(&NewRecord {
            timestamp: 0,
            key: None,
            value: Some(&[0; 1_000]),
            headers: &[],
        });
        log.append(&mut builder.finish(), LeaderEpoch(0), NOW_MS)
            .expect("space");
    };
    (0..7).for_each(|_| append(&mut log));
    sync(&rt, &mut log);
    assert_eq!(measured(&mut log), [300, 300, 100]);
    assert_eq!(pack_all(&rt, &mut log), [true, true, false]);
    assert_eq!(measured(&mut log), [300, 300, 100]);

    let (mut log, _) = open(&rt.kill(), Some(log.checkpoint()), true);
    log.reconfigure(packing(SegmentCompression::None));
    append(&mut log);
    assert_eq!(measured(&mut log), [300, 300, 200]);
    log.truncate_to(Offset(5), NOW_MS).expect("space");
    assert_eq!(measured(&mut log), [300, 200, 0]);
}

#[test]
fn batches_of_level_1_count_as_they_would_be_packed_and_until_then_as_nothing() {
    let rt = TestRuntime::new(1);
    let mut log = plain_log(&rt);
    assert_eq!(measured(&mut log), [0; 4]);
    log.reconfigure(packing(SegmentCompression::None));
    let estimate = measured(&mut log)[0];
    log.reconfigure(packing(SegmentCompression::Producer));
    pack_all(&rt, &mut log);
    let packed = measured(&mut log)[0];
    assert_eq!(
        Some(packed),
        log.segments()
            .next()
            .and_then(|segment| segment.packed_bytes)
    );
    assert!((1..=packed).contains(&estimate), "{estimate}, {packed}");
}

#[test]
fn an_idle_active_segment_of_compressing_producers_rolls_after_a_restart_too() {
    for codec in [ZSTD, 0] {
        let rt = TestRuntime::new(1);
        let mut log = create_synced(&rt);
        let mut config = packing(SegmentCompression::Producer);
        config.segment_bytes = 1 << 30;
        log.reconfigure(config.clone());
        append_in(&mut log, codec, 3, &vec![0; 1 << 20]);
        sync(&rt, &mut log);
        let (mut log, _) = open(&rt.kill(), Some(log.checkpoint()), true);
        log.reconfigure(config);
        assert_eq!(log.roll_if_idle(NOW_MS), Ok(codec == ZSTD));
    }
}

#[test]
fn a_read_from_a_packed_segment_is_bounded_and_covered_by_its_prefetch() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let mut config = packing(SegmentCompression::Zstd);
    (config.segment_bytes, config.packing.blocks) = (1 << 30, BlockCache::new(4 << 20));
    log.reconfigure(config);
    while log.segments().count() < 2 {
        append_in(&mut log, ZSTD, 1, &vec![0; 100_000]);
    }
    sync(&rt, &mut log);
    pack_all(&rt, &mut log);
    let unpacking = log.local().prefetch(&rt, Offset(3), 50 << 20);
    rt.block_on(unpacking.expect("it is not cached"))
        .expect("it reads");
    rt.sim_disk().fail_reads(100);
    let slice = log.read(Offset(3), log.end(), 50 << 20, true);
    assert_eq!(slice.map(|slice| slice.end), Ok(Offset(23)));
}
