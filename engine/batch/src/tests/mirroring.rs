//! Tests of the conversion of fetched batches for a mirrored topic.

use std::ops::Range;

use super::*;
use crate::mirror::{Converter, MirrorError, OFFSET_MAX, spans};

/// A transactional batch of `producer` that spans `range`, and has records at `offsets`.
fn source_batch(producer: i64, range: Range<i64>, offsets: &[i64]) -> WireBatch {
    let mut random = ChaCha8Rng::seed_from_u64(range.start as u64);
    let records = offsets.iter().map(|_| any_record(&mut random, 100));
    let mut batch = WireBatch::of(records.collect()).with_producer(producer, 0, 0);
    for (record, offset) in batch.records.iter_mut().zip(offsets) {
        record.offset = *offset;
    }
    batch.header.attributes = attribute::TRANSACTIONAL;
    batch.header.base_offset = range.start;
    batch.header.last_offset_delta = (range.end - range.start - 1) as i32;
    batch
}

fn with_bits(mut batch: WireBatch, bits: u16) -> WireBatch {
    batch.header.attributes |= bits;
    batch
}

fn wire_of(batches: &[WireBatch], codec: Codec) -> Bytes {
    let wire = batches.iter().flat_map(|batch| write(batch, codec));
    wire.collect()
}

/// Converts `offsets` step by step, and returns what consumers get from the stored batches.
fn mirrored(
    wire: &Bytes,
    aborted: &[Aborted],
    offsets: Range<u64>,
) -> Result<Vec<WireBatch>, MirrorError> {
    let mut next = Offset(offsets.start);
    let mut converter = Converter::new(wire.clone(), aborted.to_vec(), next..Offset(offsets.end));
    let mut served = BytesMut::new();
    while !converter.remaining().is_empty() {
        let mut batches = Vec::new();
        converter.step(
            1,
            Limits::INFLATED_BYTES_MAX,
            &mut Scratch::new(),
            &mut batches,
        )?;
        for mut batch in batches {
            assert!(batch.len() < 20 << 20, "{batch:?} is not split");
            batch.assign(crc_seed(), next, LeaderEpoch(3));
            let stored = StoredBatch::parse(batch.bytes(), Position(0), crc_seed());
            let stored = stored.expect("it is valid").expect("it is complete");
            stored.verify().expect("it is valid");
            next = encode(&stored, next, usize::MAX, &mut served)
                .expect("it is valid")
                .end;
        }
        assert_eq!(next, converter.remaining().start);
    }
    Ok(read(&served).expect("they are valid"))
}

fn records_of(batches: Vec<WireBatch>, aborted: &[Aborted], from: u64) -> Vec<WireRecord> {
    let fetched = Fetched::new(0, 0, from as i64);
    fetched.with_batches(batches, aborted.to_vec()).records
}

#[test]
fn consumers_get_the_committed_records_of_the_source_from_any_offset() {
    let source = [
        source_batch(7, 2..12, &Vec::from_iter(2..12)),
        source_batch(8, 12..14, &[12, 13]),
        with_bits(source_batch(8, 14..15, &[14]), attribute::CONTROL),
        with_bits(
            source_batch(7, 20..30, &[21, 22, 27]),
            attribute::DELETE_HORIZON,
        ),
        source_batch(7, 30..32, &[]),
        with_bits(source_batch(8, 32..34, &[32, 33]), attribute::APPEND_TIME),
        with_bits(source_batch(8, 34..38, &[35, 37]), attribute::APPEND_TIME),
        with_bits(source_batch(8, 38..39, &[38]), attribute::CONTROL),
    ];
    let aborted = [Aborted {
        producer_id: 8,
        first_offset: 12,
    }];
    for codec in [Codec::None, Codec::Snappy, Codec::Zstd] {
        let wire = wire_of(&source, codec);
        for from in 0..39 {
            let served = mirrored(&wire, &aborted, from..39).expect("they are valid");
            for header in served.iter().map(|batch| batch.header) {
                let is_append_time =
                    (32..38).contains(&header.base_offset) && header.record_count > 0;
                let attributes = u16::from(is_append_time) * attribute::APPEND_TIME;
                assert_eq!((header.producer_id, header.attributes), (-1, attributes));
            }
            let expected = records_of(read(&wire).expect("they are valid"), &aborted, from);
            assert_eq!(records_of(served, &[], 0), expected, "{codec} from {from}");
        }
    }
}

#[test]
fn adjacent_gaps_become_one_placeholder_unless_they_are_huge() {
    let marker = |at| with_bits(source_batch(8, at..at + 1, &[at]), attribute::CONTROL);
    let count = |at: i64| {
        let wire = wire_of(&[marker(at), marker(at + 5)], Codec::None);
        mirrored(&wire, &[], 0..at as u64 + 6).map(|served| served.len())
    };
    assert_eq!([count(10), count((1 << 35) + 10)], [Ok(1), Ok(33)]);
}

#[test]
fn a_batch_that_decompresses_to_more_than_a_step_is_split() {
    let value = Some(Bytes::from(vec![0; 3 << 20]));
    let source = WireBatch::of(vec![WireRecord::new(5, None, value); 14]);
    let wire = write(&source, Codec::Zstd).freeze();
    let served = mirrored(&wire, &[], 0..14).expect("it is valid");
    assert!(records_of(served, &[], 0) == source.records);
}

#[test]
fn a_step_decompresses_about_its_limit_and_no_larger_record() {
    const LIMIT: usize = 1 << 20;
    let step = |value_len, count, codec| {
        let record = WireRecord::new(5, None, Some(Bytes::from(vec![0; value_len])));
        let wire = write(&WireBatch::of(vec![record; count]), codec).freeze();
        let mut converter = Converter::new(wire, Vec::new(), Offset(0)..Offset(count as u64));
        let mut batches = Vec::new();
        converter.step(1, LIMIT, &mut Scratch::new(), &mut batches)?;
        Ok(batches.iter().map(|batch| batch.len()).sum::<usize>())
    };
    assert!(step(10_000, 600, Codec::Zstd).is_ok_and(|len| len < LIMIT + 50_000));
    assert!(matches!(
        step(2 * LIMIT, 1, Codec::Zstd),
        Err(MirrorError::InflatedTooLarge { .. })
    ));
    assert!(step(2 * LIMIT, 1, Codec::None).is_ok());
}

#[test]
fn a_corrupt_attribute_does_not_turn_records_into_a_gap() {
    let mut wire = write(&source_batch(7, 0..2, &[0, 1]), Codec::None);
    wire[22] ^= attribute::CONTROL as u8;
    let result = mirrored(&wire.freeze(), &[], 0..2);
    assert!(matches!(
        result,
        Err(MirrorError::Batch(BatchError::Crc { .. }))
    ));
}

#[test]
fn impossible_offsets_are_rejected() {
    let first = source_batch(7, 0..5, &[0]);
    for base in [-1, 4, OFFSET_MAX.wire(), i64::MAX - 1] {
        let second = source_batch(7, base..base + 1, &[base]);
        let wire = wire_of(&[first.clone(), second], Codec::None);
        let valid = spans(&wire).map(|span| span.is_ok());
        assert_eq!(Vec::from_iter(valid), [true, false], "{base}");
    }
    for offsets in [[3, 3], [3, 5]] {
        let wire = wire_of(&[source_batch(7, 0..5, &offsets)], Codec::None);
        assert!(mirrored(&wire, &[], 0..5).is_err(), "{offsets:?}");
    }
}
