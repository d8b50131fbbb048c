//! Which segments are live, and what their readers yield.

use highwater_record::{BatchBuilder, Flags, NewRecord, SegmentHeader};
use highwater_sim_runtime::TestRuntime;
use highwater_types::LeaderEpoch;

use super::*;

const TOPIC: TopicId = TopicId([7; 16]);

/// A header of the segment `no`, which starts at `start` and replaces those up to `last_no`.
fn header(no: u64, start: u64, last_no: u64) -> Vec<u8> {
    let header = SegmentHeader {
        topic_id: TOPIC,
        partition: 0,
        segment_no: SegmentNo(no),
        start_offset: Offset(start),
        created_ms: 0,
        generation: u32::from(last_no > no),
        last_no: SegmentNo(last_no),
    };
    header.encode().to_vec()
}

fn batch(offset: u64, value_len: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Flags::default(), 0, None, 256);
    builder.push(&NewRecord {
        timestamp: 0,
        key: None,
        value: Some(&vec![1; value_len]),
        headers: &[],
    });
    let mut batch = builder.finish();
    batch.assign(CrcSeed::new(TOPIC, 0), Offset(offset), LeaderEpoch(0));
    batch.into_bytes().to_vec()
}

/// The log whose files `0.msg`, `1.msg` and so on have these contents.
fn log_of(files: &[Vec<u8>]) -> OfflineLog {
    let rt = TestRuntime::new(0);
    for (no, content) in files.iter().enumerate() {
        let file = rt.disk().create(&format!("{no}.msg")).expect("a new file");
        file.append(&[content]).expect("the disk works");
    }
    OfflineLog::open(rt.disk(), "").expect("the disk works")
}

/// The number and end offset of each live segment.
fn live(log: &OfflineLog) -> Vec<(u64, Offset)> {
    log.live_segments()
        .map(|segment| (segment.no().0, segment.end()))
        .collect()
}

fn parts(file: &[u8]) -> Vec<String> {
    let log = log_of(&[file.to_vec()]);
    let (mut reader, mut all) = (log.segments()[0].parts().expect("it exists"), Vec::new());
    while let Some(part) = reader.next_part().expect("the disk works") {
        all.push(match part {
            Part::Header(_) => "header".to_owned(),
            Part::Batch(batch) => format!("batch {}", batch.head.base_offset()),
            Part::Tail(tail) if tail.is_zero => format!("{} zeros", tail.len),
            Part::Tail(tail) => format!("{} torn", tail.len),
            Part::Corruption(_) => "corruption".to_owned(),
        });
    }
    all
}

#[test]
fn merged_segments_are_left_out() {
    let log = log_of(&[header(0, 0, 1), header(1, 5, 1), header(2, 9, 2)]);
    assert_eq!(log.segments().len(), 2);
    assert_eq!(live(&log), [(0, Offset(9)), (2, Offset::MAX)]);
}

#[test]
fn a_misplaced_header_merges_no_segment() {
    let log = log_of(&[header(7, 0, 8), header(1, 5, 1)]);
    assert_eq!(live(&log), [(0, Offset(5)), (1, Offset::MAX)]);
}

#[test]
fn a_later_segment_supersedes_the_records_from_its_start_offset() {
    let log = log_of(&[
        header(0, 0, 0),
        header(1, 5, 1),
        Vec::new(),
        header(3, 3, 3),
    ]);
    assert_eq!(log.segments().len(), 4);
    assert_eq!(live(&log), [(0, Offset(3)), (3, Offset::MAX)]);
}

#[test]
fn every_strict_prefix_of_a_batch_is_a_tail() {
    let whole = batch(1, 10);
    for len in 1..whole.len() {
        let found = parts(&[header(0, 0, 0), batch(0, 10), whole[..len].to_vec()].concat());
        assert_eq!(found[..2], ["header", "batch 0"], "{len} bytes");
        assert_eq!(found.len(), 3, "{len} bytes");
        assert!(found[2].starts_with(&format!("{len} ")), "{found:?}");
    }
}

#[test]
fn batches_and_tails_may_be_larger_than_one_read() {
    let zeros = vec![0; 1_100_000];
    let mut file = [header(0, 0, 0), batch(0, 1_100_000), batch(1, 1), zeros].concat();
    assert_eq!(
        parts(&file),
        ["header", "batch 0", "batch 1", "1100000 zeros"]
    );
    file.push(1);
    assert_eq!(parts(&file)[3], "1100001 torn");
}
