//! Records, epochs and transactions in valid logs.

use highwater_protocol_kafka::batch::{WireHeader, attribute};
use highwater_types::{LeaderEpoch, ProducerId};

use super::*;
use crate::json::JsonLines;
use crate::{AbortedTransaction, EpochStart};

fn timestamps(log: &[u8]) -> Vec<(u64, i64)> {
    let fixture = Fixture::of(log);
    let log = fixture.open();
    let mut reader = log.read(Start::LogStart);
    let batch = reader.next_batch().expect("it is readable");
    let records = batch.expect("a valid batch").records();
    records.map(|it| (it.offset.0, it.timestamp)).collect()
}

#[test]
fn v2_is_read_in_every_codec() {
    for codec in Codec::ALL {
        let log = batch::write(&wire_batch(5, &[30, 10]), codec);
        assert_eq!(timestamps(&log), [(5, 30), (6, 10)], "{codec}");
    }
}

#[test]
fn inner_offsets_are_absolute_in_v0_and_relative_in_v1() {
    for wrapper in wrappers(0, 14, &[10, 11, 14]) {
        assert_eq!(timestamps(&wrapper), [(10, -1), (11, -1), (14, -1)]);
    }
    for wrapper in wrappers(1, 14, &[1, 2, 5]) {
        assert_eq!(timestamps(&wrapper), [(10, 1001), (11, 1002), (14, 1005)]);
    }
}

#[test]
fn the_append_time_of_a_v1_wrapper_applies_to_its_messages() {
    let [mut wrapper, ..] = wrappers(1, 14, &[0, 1]);
    wrapper[17] |= attribute::APPEND_TIME as u8;
    seal(&mut wrapper);
    assert_eq!(timestamps(&wrapper), [(13, 1014), (14, 1014)]);
}

#[test]
fn a_batch_larger_than_the_read_buffer_is_read() {
    let large = message(1, 0, 1, &vec![7; 5 << 20]);
    let fixture = Fixture::of(&[v2(0, &[1]), large, v2(2, &[1])].concat());
    assert_eq!(
        (fixture.offsets(), fixture.faults()),
        (vec![0, 1, 2], vec![])
    );
}

#[test]
fn json_lines_tell_null_from_empty_and_escape_names() {
    let mut wire = wire_batch(3, &[9]);
    wire.records[0].value = Some(Bytes::new());
    let (key, value) = (Bytes::from_static(b"h"), None);
    wire.records[0].headers = vec![WireHeader { key, value }; 2];
    let bytes = batch::write(&wire, Codec::None);
    let batch = crate::Batch::of_encoded(&bytes).expect("a batch");
    let record = batch.records().next().expect("a record");
    let (lines, mut out) = (JsonLines::new(Some(("a\"\n", 1))), Vec::new());
    let written = lines.record(&mut out, &record, batch.timestamp_type(), "");
    written.expect("into memory");
    let expected = concat!(
        r#"{"kind":"record","topic":"a\"\u000a","partition":1,"offset":3,"timestamp":9,"#,
        r#""timestamp_type":"create","key":null,"value":"","#,
        r#""headers":[["aA==",null],["aA==",null]]}"#,
        "\n"
    );
    assert_eq!(String::from_utf8_lossy(&out), expected);
}

/// A batch of a transaction: data, or with `marker` 0 its abort and with 1 its commit.
pub(super) fn transactional(offset: i64, producer: i64, marker: Option<u8>) -> Vec<u8> {
    let mut wire = wire_batch(offset, &[1]).with_producer(producer, 0, 0);
    wire.header.attributes = attribute::TRANSACTIONAL;
    if let Some(kind) = marker {
        wire.header.attributes |= attribute::CONTROL;
        wire.records[0].key = Some(vec![0, 0, 0, kind].into());
    }
    batch::write(&wire, Codec::None).to_vec()
}

#[test]
fn the_summary_has_aborted_and_open_transactions() {
    let script = [
        (7, None),
        (8, None),
        (7, None),
        (8, Some(1)),
        (9, None),
        (7, Some(0)),
        // Compaction has removed this transaction's data.
        (6, Some(0)),
    ];
    let log = (0..).zip(script);
    let log = log.flat_map(|(offset, (producer, marker))| transactional(offset, producer, marker));
    let summary = Fixture::of(&log.collect::<Vec<u8>>()).summary();
    let aborted = AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: Offset(0),
        marker_offset: Offset(5),
    };
    assert_eq!(summary.aborted, [aborted]);
    assert_eq!((summary.last_stable.0, summary.log_end.0), (4, 7));
    assert_eq!(summary.producer_id_max, Some(ProducerId(9)));
}

#[test]
fn epochs_are_trimmed_to_the_log_or_taken_from_the_batches() {
    let mut log = [v2(0, &[1, 1]), v2(2, &[1, 1]), v2(4, &[1, 1])];
    for (batch, epoch) in log.iter_mut().zip([0i32, 2, 5]) {
        batch[12..16].copy_from_slice(&epoch.to_be_bytes());
    }
    let fixture = Fixture::of(&log.concat());
    fixture.write("../log-start-offset-checkpoint", b"0\n1\nt 0 3\n");
    let epochs = |pairs: [(u32, u64); 2]| {
        pairs.map(|(epoch, start)| EpochStart {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
        })
    };
    assert_eq!(fixture.offsets(), [3, 4, 5]);
    assert_eq!(fixture.summary().epochs, epochs([(2, 3), (5, 4)]));
    assert_eq!(
        fixture.faults(),
        [(0, FaultKind::Epochs, FaultClass::Index)]
    );
    let end = fixture.open().end().expect("it is readable");
    let end = (end.readable, end.epoch);
    assert_eq!(end, (Offset(6), Some(LeaderEpoch(5))));

    fixture.write("leader-epoch-checkpoint", b"0\n4\n0 0\n2 2\n6 5\n7 6\n");
    assert_eq!(fixture.summary().epochs, epochs([(2, 3), (6, 5)]));
    // The checkpoint is used although it contradicts the batches.
    assert_eq!(
        fixture.faults(),
        [(170, FaultKind::Epochs, FaultClass::Index)]
    );
}
