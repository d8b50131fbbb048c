//! A frame is valid only in the partition, at the offset and in the epoch that it was written for.

use super::*;

const BASE: Offset = Offset(40);
const EPOCH: LeaderEpoch = LeaderEpoch(5);

/// Returns a batch of three records with `value`, and the positions of its frames.
fn written(value: u8, seed: CrcSeed, base: Offset, epoch: LeaderEpoch) -> (BytesMut, Vec<usize>) {
    let record = Owned {
        timestamp: 1,
        key: None,
        value: Some(vec![value]),
        headers: Vec::new(),
    };
    let mut batch = staged(&[record.clone(), record.clone(), record], 0, None);
    batch.assign(seed, base, epoch);
    let (mut starts, mut at) = (Vec::new(), 0);
    while let Ok(Some(frame)) = FrameView::decode(&batch.bytes()[at..], AT) {
        starts.push(at);
        at += frame.frame_len;
    }
    (batch.into_bytes(), starts)
}

fn verified(bytes: &[u8]) -> Result<(), Corrupt> {
    let batch = StoredBatch::parse(bytes, AT, crc_seed())?;
    batch.expect("complete").verify()
}

fn mismatch_at(at: usize) -> Result<(), Corrupt> {
    Err(Corrupt {
        at: Position(at as u64),
        reason: CorruptReason::FrameCrc,
    })
}

/// Overwrites the middle frame of a batch with that of a batch written for `seed` and `epoch`.
/// Returns the result of the verification and the position of that frame.
fn with_middle_of(seed: CrcSeed, epoch: LeaderEpoch) -> (Result<(), Corrupt>, usize) {
    let (mut bytes, starts) = written(1, crc_seed(), BASE, EPOCH);
    let middle = starts[1]..starts[2];
    bytes[middle.clone()].copy_from_slice(&written(2, seed, BASE, epoch).0[middle]);
    (verified(&bytes), starts[1])
}

#[test]
fn a_batch_of_another_topic_is_rejected() {
    let (bytes, _) = written(1, CrcSeed::new(TopicId([1; 16]), 3), BASE, EPOCH);
    assert_eq!(verified(&bytes), mismatch_at(0));
}

#[test]
fn a_batch_of_another_partition_is_rejected() {
    let (bytes, _) = written(1, CrcSeed::new(TOPIC, 4), BASE, EPOCH);
    assert_eq!(verified(&bytes), mismatch_at(0));
}

#[test]
fn a_frame_written_for_another_offset_is_rejected_even_with_the_expected_offset_field() {
    let (own, starts) = written(1, crc_seed(), BASE, EPOCH);
    let (other, _) = written(2, crc_seed(), BASE.plus(3), EPOCH);
    for at in starts {
        // A sector boundary just after the offset field.
        let bytes = [&own[..at + 8], &other[at + 8..]].concat();
        assert_eq!(verified(&bytes), mismatch_at(at));
    }
}

#[test]
fn a_middle_frame_of_another_topic_partition_or_epoch_is_rejected() {
    assert_eq!(with_middle_of(crc_seed(), EPOCH).0, Ok(()), "same location");
    for (seed, epoch) in [
        (CrcSeed::new(TopicId([1; 16]), 3), EPOCH),
        (CrcSeed::new(TOPIC, 4), EPOCH),
        (crc_seed(), LeaderEpoch(4)),
    ] {
        let (got, middle) = with_middle_of(seed, epoch);
        assert_eq!(got, mismatch_at(middle), "{seed:?}, {epoch:?}");
    }
}

#[test]
fn an_offset_moved_into_a_gap_of_a_compacted_batch_is_rejected() {
    let (bytes, starts) = written(1, crc_seed(), BASE, EPOCH);
    let kept = parsed(&bytes).retain(None, |frame| frame.offset != BASE.plus(1));
    let mut bytes = kept.expect("verified");
    assert_eq!(verified(&bytes), Ok(()));
    bytes[starts[1]..][..8].copy_from_slice(&BASE.plus(1).0.to_be_bytes());
    assert_eq!(verified(&bytes), mismatch_at(starts[1]));
}
