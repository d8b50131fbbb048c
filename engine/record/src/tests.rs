//! Tests of the record format: golden bytes, truncations, bit flips and random batches.

use bytes::BytesMut;
use highwater_types::{
    LeaderEpoch, Offset, Position, ProducerEpoch, ProducerId, SegmentNo, TopicId,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::*;

mod fast_path;
mod location;

const AT: Position = Position(0);
const TOPIC: TopicId = TopicId(*b"0123456789abcdef");

fn crc_seed() -> CrcSeed {
    CrcSeed::new(TOPIC, 3)
}

/// One record that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Owned {
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<u8>,
}

impl Owned {
    fn of(frame: &FrameView<'_>) -> Self {
        Self {
            timestamp: frame.timestamp,
            key: frame.key.map(<[u8]>::to_vec),
            value: frame.value.map(<[u8]>::to_vec),
            headers: frame.headers.to_vec(),
        }
    }

    fn borrowed(&self) -> NewRecord<'_> {
        NewRecord {
            timestamp: self.timestamp,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &self.headers,
        }
    }
}

fn any_bytes(random: &mut ChaCha8Rng, len_max: u32) -> Option<Vec<u8>> {
    let len = match random.next_u32() % 4 {
        0 => return None,
        1 => 0,
        _ => random.next_u32() % len_max,
    };
    let mut bytes = vec![0; len as usize];
    random.fill_bytes(&mut bytes);
    Some(bytes)
}

fn any_record(random: &mut ChaCha8Rng) -> Owned {
    Owned {
        timestamp: i64::from(random.next_u32()) - 1,
        key: any_bytes(random, 20),
        value: any_bytes(random, 40),
        headers: any_bytes(random, 10).unwrap_or_default(),
    }
}

fn any_producer(random: &mut ChaCha8Rng) -> Option<Producer> {
    (random.next_u32() % 2 == 0).then(|| Producer {
        id: ProducerId(random.next_u32().into()),
        epoch: ProducerEpoch(random.next_u32() as i16),
        base_sequence: random.next_u32() as i32 & i32::MAX,
    })
}

fn staged(records: &[Owned], flags: u16, producer: Option<Producer>) -> StagedBatch {
    let mut builder = BatchBuilder::new(Flags(flags), 0, producer, 0);
    for record in records {
        builder.push(&record.borrowed());
    }
    builder.finish()
}

/// Returns a random batch and its on-disk form.
fn any_batch(random: &mut ChaCha8Rng) -> (Vec<Owned>, BytesMut) {
    let count = 1 + random.next_u32() % 4;
    let records: Vec<_> = (0..count).map(|_| any_record(random)).collect();
    let flags = [0, Flags::TRANSACTIONAL, Flags::CONTROL][random.next_u32() as usize % 3];
    let mut batch = staged(&records, flags, any_producer(random));
    batch.assign(crc_seed(), Offset(random.next_u32().into()), LeaderEpoch(7));
    (records, batch.into_bytes())
}

fn parsed(bytes: &[u8]) -> StoredBatch<'_> {
    let batch = StoredBatch::parse(bytes, AT, crc_seed())
        .expect("not corrupt")
        .expect("complete");
    batch.verify().expect("verified");
    batch
}

fn records_of(batch: &StoredBatch<'_>) -> Vec<Owned> {
    batch
        .frames()
        .map(|frame| Owned::of(&frame.expect("a frame")))
        .collect()
}

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .bytes()
        .filter_map(|c| (c as char).to_digit(16))
        .map(|d| d as u8)
        .collect();
    digits
        .chunks(2)
        .map(|pair| pair[0] << 4 | pair[1])
        .collect()
}

#[test]
fn a_batch_of_two_records_has_its_golden_bytes() {
    let header_block = [2, 2, b'h', 0];
    let records = [
        Owned {
            timestamp: 0x0102_0304_0506,
            key: Some(b"k".to_vec()),
            value: Some(b"value".to_vec()),
            headers: header_block.to_vec(),
        },
        Owned {
            timestamp: -1,
            key: None,
            value: None,
            headers: Vec::new(),
        },
    ];
    let producer = Producer {
        id: ProducerId(9),
        epoch: ProducerEpoch(3),
        base_sequence: 0x1122,
    };
    let mut batch = staged(&records, Flags::TRANSACTIONAL, Some(producer));
    batch.assign(crc_seed(), Offset(0x1000), LeaderEpoch(5));
    let golden = hex(GOLDEN_BATCH);
    assert_eq!(batch.bytes(), golden, "{:02x?}", batch.bytes());
}

const GOLDEN_BATCH: &str = "\
    0000000000001000
    00000054
    0000001c
    01
    001c
    0000010203040506
    e1e00363
    fdb07a5a
    00000001
    6b
    02026800
    00000033
    0101010000000000000001000000020000009b000000590000000500000000010203040506
    0000000000000009000300001122
    00000005
    76616c7565
    0000000000001001
    00000017
    00000017
    01
    0013
    ffffffffffffffff
    00000000
    53a494f9
    00000000
    00000000
    00000000
";

#[test]
fn a_segment_header_has_its_golden_bytes() {
    let header = golden_header();
    let golden = hex(GOLDEN_HEADER);
    assert_eq!(
        &header.encode()[..],
        golden,
        "{:02x?}",
        &header.encode()[..]
    );
    assert_eq!(SegmentHeader::decode(&golden), Ok(Some(header)));
}

fn golden_header() -> SegmentHeader {
    SegmentHeader {
        topic_id: TOPIC,
        partition: 3,
        segment_no: SegmentNo(17),
        start_offset: Offset(0x2000),
        created_ms: 0x0102_0304_0506,
        generation: 2,
        last_no: SegmentNo(19),
    }
}

const GOLDEN_HEADER: &str = "\
    0000000000002000
    0000006d
    00000017
    01
    002b
    0000010203040506
    00000000
    e536ad3e
    00000000
    00000056
    04010000000000000000000000000100000085000000000000000000000000010203040506
    0130313233343536373839616263646566
    0000000300000000000000110000010203040506000000020000000000000013
    00000000
";

#[test]
fn a_segment_header_that_ends_before_its_own_number_is_rejected() {
    let header = SegmentHeader {
        last_no: SegmentNo(16),
        ..golden_header()
    };
    let got = SegmentHeader::decode(&header.encode());
    assert_eq!(
        got.map_err(|corrupt| corrupt.reason),
        Err(CorruptReason::Facts)
    );
}

#[test]
fn a_transaction_marker_is_readable_from_the_batch_header() {
    for (outcome, code) in [
        (TransactionOutcome::Abort, 0),
        (TransactionOutcome::Commit, 1),
    ] {
        let marker = TransactionMarker {
            outcome,
            coordinator_epoch: 0x0102_0304,
        };
        let mut staged =
            StagedBatch::transaction_marker(ProducerId(9), ProducerEpoch(3), marker, 5);
        staged.assign(crc_seed(), Offset(8), LeaderEpoch(1));
        // The marker is followed by `data_len`.
        assert!(staged.bytes().ends_with(&[code, 1, 2, 3, 4, 0, 0, 0, 0]));
        let batch = parsed(staged.bytes());
        let facts = &batch.head.facts;
        assert_eq!(
            (facts.kind, facts.marker),
            (BatchKind::Control, Some(marker))
        );
        assert_eq!(facts.wire_len, 78);
        let removed = batch.retain(None, |_| false).expect("verified");
        let facts = parsed(&removed).head.facts;
        assert_eq!((facts.marker, facts.wire_len), (None, 61));
    }
}

#[test]
fn zeros_are_the_end_of_the_log_and_never_a_record() {
    for len in 0..200 {
        let zeros = vec![0; len];
        assert_eq!(FrameView::decode(&zeros, AT), Ok(None), "{len} zeros");
        assert_eq!(
            BatchHead::parse(&zeros, AT, crc_seed()),
            Ok(None),
            "{len} zeros"
        );
        assert_eq!(SegmentHeader::decode(&zeros), Ok(None), "{len} zeros");
    }
}

#[test]
fn a_frame_is_encoded_as_by_the_reference_implementation() {
    for seed in 0..2_000 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let record = any_record(&mut random);
        let protocol_data = any_bytes(&mut random, 300).unwrap_or_default();
        let frame = crate::new_frame::NewFrame {
            offset: Offset(random.next_u64() >> 1),
            batch_flags: random.next_u32() as u16 & (Flags::OF_BATCH | Flags::FIRST_OF_BATCH),
            timestamp: random.next_u64() as i64,
            data_crc: random.next_u32(),
            key: record.key.as_deref(),
            headers: &record.headers,
            protocol_data: &protocol_data,
            value: record.value.as_deref(),
        };
        let (mut got, mut expected) = (BytesMut::from(&b"x"[..]), BytesMut::from(&b"x"[..]));
        frame.put(&mut got);
        frame.put_reference(&mut expected);
        assert_eq!(got, expected, "seed {seed}");
    }
}

#[test]
fn random_batches_round_trip() {
    for seed in 0..500 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (records, bytes) = any_batch(&mut random);
        let batch = parsed(&bytes);
        assert_eq!(records_of(&batch), records, "seed {seed}");
        assert_eq!(batch.head.len(), bytes.len(), "seed {seed}");
        assert_eq!(
            batch.head.facts.record_count as usize,
            records.len(),
            "seed {seed}"
        );
        assert_eq!(
            batch.head.end_offset().since(batch.head.base_offset()),
            records.len() as u64
        );
        let max = records.iter().map(|record| record.timestamp).max();
        assert_eq!(Some(batch.head.facts.max_timestamp), max, "seed {seed}");
    }
}

#[test]
fn every_strict_prefix_is_a_torn_tail() {
    for seed in 0..100 {
        let (_, bytes) = any_batch(&mut ChaCha8Rng::seed_from_u64(seed));
        for cut in 0..bytes.len() {
            let got = StoredBatch::parse(&bytes[..cut], AT, crc_seed());
            assert!(
                matches!(got, Ok(None)),
                "seed {seed}, truncated at byte {cut}: {got:?}"
            );
        }
    }
    let header = golden_header().encode();
    for cut in 0..header.len() {
        assert_eq!(
            SegmentHeader::decode(&header[..cut]),
            Ok(None),
            "truncated at byte {cut}"
        );
    }
}

#[test]
fn every_strict_prefix_of_a_frame_is_a_torn_tail() {
    let (_, bytes) = any_batch(&mut ChaCha8Rng::seed_from_u64(3));
    let frame = FrameView::decode(&bytes, AT)
        .expect("not corrupt")
        .expect("complete");
    for cut in 0..frame.frame_len {
        let expected = Some(crate::frame::Expected {
            seed: crc_seed(),
            epoch: None,
        });
        for (expected, data) in [(None, false), (expected, false), (expected, true)] {
            assert_eq!(
                FrameView::decode_with(&bytes[..cut], AT, expected, data),
                Ok(None),
                "truncated at {cut}"
            );
        }
    }
}

#[test]
fn every_flipped_bit_is_detected() {
    for seed in 0..60 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (_, mut bytes) = any_batch(&mut random);
        if seed % 2 == 1 {
            let mut odd = random.next_u32();
            let kept = parsed(&bytes).retain(Some(5), |_| {
                odd >>= 1;
                odd & 1 == 1
            });
            bytes = kept.expect("verified");
            parsed(&bytes);
        }
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            let seen = match StoredBatch::parse(&bytes, AT, crc_seed()) {
                // `Ok(None)`: a length now points past the end; the log knows that more was
                // written.
                Ok(None) | Err(_) => true,
                Ok(Some(batch)) => batch.verify().is_err(),
            };
            assert!(seen, "seed {seed}, bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        parsed(&bytes);
    }
}

#[test]
fn every_flipped_bit_of_a_segment_header_is_detected() {
    let mut bytes = golden_header().encode();
    for bit in 0..bytes.len() * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(
            !matches!(SegmentHeader::decode(&bytes), Ok(Some(_))),
            "bit {bit}"
        );
        assert!(
            !SegmentHeader::decode(&bytes).is_err_and(|it| it.is_unknown_format()),
            "bit {bit}"
        );
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn a_non_first_frame_is_rejected_as_a_batch_start() {
    let record = Owned {
        timestamp: 1,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    let mut batch = staged(&[record.clone(), record], 0, None);
    batch.assign(crc_seed(), Offset(4), LeaderEpoch(0));
    let first = FrameView::decode(batch.bytes(), AT)
        .expect("not corrupt")
        .expect("complete");
    let got = BatchHead::parse(&batch.bytes()[first.frame_len..], Position(77), crc_seed());
    assert_eq!(
        got,
        Err(Corrupt {
            at: Position(77),
            reason: CorruptReason::BatchStart
        })
    );
}

#[test]
fn swapped_frames_in_a_batch_are_detected() {
    let record = Owned {
        timestamp: 1,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    let mut batch = staged(&[record.clone(), record.clone(), record], 0, None);
    batch.assign(crc_seed(), Offset(4), LeaderEpoch(0));
    let mut bytes = batch.into_bytes();
    let first_len = FrameView::decode(&bytes, AT)
        .expect("ok")
        .expect("complete")
        .frame_len;
    let (middle, last) = bytes[first_len..].split_at_mut(FIXED_BYTES + 23);
    middle.swap_with_slice(last);
    let batch = StoredBatch::parse(&bytes, AT, crc_seed())
        .expect("the header is intact")
        .expect("complete");
    assert_eq!(
        batch.verify().map_err(|corrupt| corrupt.reason),
        Err(CorruptReason::Offsets)
    );
}

#[test]
fn a_second_assign_replaces_partition_offsets_and_epoch() {
    let mut random = ChaCha8Rng::seed_from_u64(11);
    let records: Vec<_> = (0..3).map(|_| any_record(&mut random)).collect();
    let mut batch = staged(&records, 0, None);
    batch.assign(CrcSeed::new(TOPIC, 9), Offset(10), LeaderEpoch(1));
    batch.assign(crc_seed(), Offset(1 << 40), LeaderEpoch(2));
    let batch = parsed(batch.bytes());
    assert_eq!(batch.head.base_offset(), Offset(1 << 40));
    assert_eq!(batch.head.facts.leader_epoch, LeaderEpoch(2));
    let offsets: Vec<_> = batch
        .frames()
        .map(|frame| frame.expect("a frame").offset)
        .collect();
    let expected: Vec<_> = (0..records.len() as u64)
        .map(|i| Offset((1 << 40) + i))
        .collect();
    assert_eq!(offsets, expected);
}

#[test]
fn append_time_replaces_every_timestamp_and_nothing_else() {
    for seed in 0..50 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let records: Vec<_> = (0..3).map(|_| any_record(&mut random)).collect();
        let mut batch = staged(&records, 0, any_producer(&mut random));
        if seed % 2 == 0 {
            batch.stamp_append_time(4_242);
        }
        batch.assign(crc_seed(), Offset(1), LeaderEpoch(1));
        if seed % 2 == 1 {
            batch.stamp_append_time(4_242);
        }
        let batch = parsed(batch.bytes());
        assert_eq!(batch.head.facts.max_timestamp, 4_242);
        assert_eq!(batch.head.facts.attributes, 1 << 3);
        let expected: Vec<_> = records
            .into_iter()
            .map(|record| Owned {
                timestamp: 4_242,
                ..record
            })
            .collect();
        assert_eq!(records_of(&batch), expected, "seed {seed}");
        assert!(
            batch
                .frames()
                .all(|f| f.expect("a frame").flags.has(Flags::APPEND_TIME))
        );
    }
}

#[test]
fn facts_survive_compaction() {
    for seed in 0..200 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (records, bytes) = any_batch(&mut random);
        let before = parsed(&bytes);
        let mut bits = random.next_u32();
        let mut expected = Vec::new();
        let compacted = before.retain(None, |frame| {
            bits >>= 1;
            if bits & 1 == 1 {
                expected.push((frame.offset, Owned::of(frame)));
            }
            bits & 1 == 1
        });
        let compacted = compacted.expect("verified");
        let after = parsed(&compacted);
        let got: Vec<_> = after.frames().map(|f| f.expect("a frame")).collect();
        if expected.is_empty() {
            assert_eq!(after.head.facts.kind, BatchKind::Placeholder, "seed {seed}");
        } else {
            let got: Vec<_> = got.iter().map(|f| (f.offset, Owned::of(f))).collect();
            assert_eq!(got, expected, "seed {seed}");
            assert_eq!(after.head.facts.kind, before.head.facts.kind, "seed {seed}");
        }
        assert_eq!(
            after.head.base_offset(),
            before.head.base_offset(),
            "seed {seed}"
        );
        assert_eq!(
            after.head.end_offset(),
            before.head.end_offset(),
            "seed {seed}"
        );
        assert_eq!(
            after.head.facts.producer, before.head.facts.producer,
            "seed {seed}"
        );
        assert_eq!(
            after.head.facts.last_sequence(),
            before.head.facts.last_sequence()
        );
        let newest = expected.iter().map(|(_, record)| record.timestamp);
        assert_eq!(after.head.facts.max_timestamp, newest.fold(-1, i64::max));
        assert!(after.bytes.len() <= before.bytes.len() + 200 && !records.is_empty());
        // Removing the remaining records leaves a placeholder with the same batch facts.
        let gone = after.retain(None, |_| false).expect("verified");
        let gone = parsed(&gone);
        assert_eq!(gone.head.facts.kind, BatchKind::Placeholder);
        assert_eq!(
            gone.head.end_offset(),
            before.head.end_offset(),
            "seed {seed}"
        );
    }
}

#[test]
fn sequence_numbers_wrap_after_i32_max() {
    let producer = Producer {
        id: ProducerId(1),
        epoch: ProducerEpoch(0),
        base_sequence: i32::MAX - 1,
    };
    let record = Owned {
        timestamp: 1,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    let batch = staged(&[record.clone(), record.clone(), record], 0, Some(producer));
    assert_eq!(batch.facts().last_sequence(), Some(0));
}
