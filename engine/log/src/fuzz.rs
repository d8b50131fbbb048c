//! Fuzzing of small files: mutates their bytes and recomputes the checksum. No input may make a
//! decoder panic, and accepted input must encode to the same bytes.
//!
//! The number of mutations and the seeds are fixed, so failures are reproducible. Each failure
//! reports its round.

use highwater_types::{LeaderEpoch, Offset, SegmentNo, TopicId};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

use crate::epochs::LeaderEpochCache;
use crate::meta::{MetaRead, PartitionMeta};

const ROUNDS: u64 = 100_000;

/// Mutates some bytes of `file`, often to extreme values, and recomputes its checksum.
fn mutated(file: &[u8], random: &mut ChaCha8Rng) -> Vec<u8> {
    let mut bytes = file[..file.len() - 4].to_vec();
    for _ in 0..1 + random.next_u32() % 3 {
        let at = random.next_u32() as usize % bytes.len();
        match random.next_u32() % 6 {
            0 => bytes[at] ^= 1 << (random.next_u32() % 8),
            1 => bytes[at] = [0, 0xff, 0x7f, 0x80][random.next_u32() as usize % 4],
            2 => bytes.truncate(at.max(1)),
            3 => {
                let end = (at + 4).min(bytes.len());
                let word = [0, u32::MAX, 1 << 30, 6][random.next_u32() as usize % 4];
                bytes[at..end].copy_from_slice(&word.to_be_bytes()[..end - at]);
            }
            4 => bytes.extend_from_slice(&[0; 12]),
            _ => bytes[at] = random.next_u32() as u8,
        }
    }
    let crc = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_be_bytes());
    bytes
}

/// Runs `take` on mutations of `file`. `take` returns whether the decoder accepted the bytes.
pub(crate) fn rounds(file: &[u8], take: impl Fn(&[u8], u64) -> bool) {
    let mut taken = 0;
    for round in 0..ROUNDS {
        let mut random = ChaCha8Rng::seed_from_u64(round);
        taken += u64::from(take(&mutated(file, &mut random), round));
    }
    assert!(taken > 0 && taken < ROUNDS, "{taken} of {ROUNDS} accepted");
}

#[test]
fn mutated_partition_metas_never_panic() {
    let mut epochs = LeaderEpochCache::default();
    for (epoch, start) in [(0, 0), (3, 10), (7, 20)] {
        epochs.assign(LeaderEpoch(epoch), Offset(start));
    }
    let meta = PartitionMeta {
        compaction: Default::default(),
        first_tombstone: Some((Offset(3), 9)),
        topic_id: TopicId([7; 16]),
        partition: 3,
        log_start: Offset(5),
        next_segment: SegmentNo(9),
        epochs,
    };
    rounds(&meta.encode(), |bytes, round| {
        match PartitionMeta::decode(bytes) {
            MetaRead::Good(found) => {
                assert_eq!(found.encode(), bytes, "round {round}");
                true
            }
            MetaRead::OtherVersion(_) | MetaRead::Corrupt => false,
        }
    });
}
