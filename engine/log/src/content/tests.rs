//! Tests of segment verification with any chunk size, on intact, truncated and corrupt input.

use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_types::{LeaderEpoch, SegmentNo, TopicId};

use super::*;

const START: Offset = Offset(10);

fn seed() -> CrcSeed {
    CrcSeed::new(TopicId([7; 16]), 3)
}

/// A segment of three batches with two records each, and its end.
fn segment() -> (Vec<u8>, Offset) {
    let header = SegmentHeader {
        topic_id: TopicId([7; 16]),
        partition: 3,
        segment_no: SegmentNo(4),
        start_offset: START,
        created_ms: 5,
        generation: 0,
        last_no: SegmentNo(4),
    };
    let (mut bytes, mut next) = (header.encode().to_vec(), START);
    for text in ["one", "two", "three"] {
        let mut builder = BatchBuilder::new(Flags::default(), 0, None, 64);
        for value in [text, "more"] {
            builder.push(&NewRecord {
                timestamp: 1,
                key: None,
                value: Some(value.as_bytes()),
                headers: &[],
            });
        }
        let mut batch = builder.finish();
        batch.assign(seed(), next, LeaderEpoch(1));
        next = next.plus(2);
        bytes.extend_from_slice(&batch.into_bytes());
    }
    (bytes, next)
}

fn check(bytes: &[u8], end: Offset, piece: usize) -> Result<SegmentDigest, Corruption> {
    let mut check = SegmentVerifier::new(START, end, seed());
    for piece in bytes.chunks(piece) {
        check.add(piece)?;
    }
    check.finish()
}

#[test]
fn the_checksum_is_independent_of_the_chunk_size() {
    let (bytes, end) = segment();
    // A truncation left bytes after the segment's end.
    let longer = [&bytes[..], b"left behind"].concat();
    for piece in 1..=longer.len() {
        for content in [&bytes, &longer] {
            let content = check(content, end, piece).expect("it is intact");
            assert_eq!(
                content.crc,
                highwater_record::crc::crc32c(&bytes),
                "chunks of {piece}"
            );
            assert_eq!(content.bytes as usize, bytes.len());
            assert_eq!(content.header.segment_no, SegmentNo(4));
        }
    }
}

#[test]
fn every_truncation_and_bit_flip_is_reported_at_or_before_its_position() {
    let (bytes, end) = segment();
    for cut in 0..bytes.len() {
        let corruption = check(&bytes[..cut], end, 50).expect_err("it is truncated");
        assert_eq!(
            corruption.reason,
            CorruptionKind::Missing(end),
            "truncated at {cut}"
        );
    }
    for bit in 0..bytes.len() * 8 {
        let mut bytes = bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let corruption = check(&bytes, end, 50).expect_err("a bit is wrong");
        assert!(
            corruption.at.0 as usize <= bit / 8,
            "bit {bit}: {corruption}"
        );
        assert!(
            (START..end).contains(&corruption.from),
            "bit {bit}: {corruption}"
        );
    }
}
