//! Random changes to valid files, which must never cause a panic or an inconsistent result.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

fn below(rng: &mut ChaCha8Rng, end: usize) -> usize {
    rng.next_u32() as usize % end
}

fn mutate(rng: &mut ChaCha8Rng, bytes: &mut Vec<u8>) {
    if bytes.is_empty() {
        return;
    }
    let at = below(rng, bytes.len());
    let end = bytes.len().min(at + [1, 4, 8][below(rng, 3)]);
    match below(rng, 8) {
        0 => bytes.truncate(at),
        1 => drop(bytes.drain(at..end)),
        2 => rng.fill_bytes(&mut bytes[at..end]),
        // The extremes of big-endian integers.
        3..6 => {
            let (first, rest) = [(0, 0), (0x7f, 0xff), (0x80, 0), (0xff, 0xff)][below(rng, 4)];
            bytes[at..end].fill(rest);
            bytes[at] = first;
        }
        _ => bytes[at] ^= 1 << below(rng, 8),
    }
}

fn check(log: &Partition, rng: &mut ChaCha8Rng) {
    let (mut reader, mut end) = (log.read(Start::FirstBatch), Offset(0));
    while let Some(batch) = reader.next_batch().expect("it is readable") {
        assert!(batch.base_offset() >= end);
        assert_eq!(batch.records().count(), batch.header.record_count as usize);
        for record in batch.records() {
            assert!((end.max(batch.base_offset())..=batch.last_offset()).contains(&record.offset));
            assert_eq!(record.headers.len(), record.headers.count());
            end = Offset(record.offset.0 + 1);
        }
        end = Offset(batch.last_offset().0 + 1);
    }
    assert!(reader.finish().expect("it is readable").log_end >= end);
    offsets(log.seek(Start::Offset(Offset(below(rng, 70) as u64))));
    offsets(log.seek(Start::Timestamp(
        [i64::MIN, 6, 1002, i64::MAX][below(rng, 4)],
    )));
    log.end().expect("it is readable");
}

#[test]
fn mutated_indexes_do_not_change_what_a_seek_finds() {
    for seed in 0..100 {
        let (fixture, rng) = (indexed(), &mut ChaCha8Rng::seed_from_u64(seed));
        for _ in 0..6 {
            let file = name(
                20 * below(rng, 3) as u64,
                ["index", "timeindex"][below(rng, 2)],
            );
            let mut index = fs::read(fixture.path(&file)).expect("the index");
            mutate(rng, &mut index);
            fixture.write(&file, &index);
        }
        assert_seeks(&fixture, 5, &format!("seed {seed}"));
        assert!(!fixture.summary().faults.is_corrupt(), "seed {seed}");
    }
}

#[test]
fn offsets_near_the_maximum_do_not_overflow() {
    let (fixture, max) = (Fixture::new(), i64::MAX as u64);
    for base in [max - 2, max] {
        let log = [
            v2(i64::MAX - 2, &[1]),
            message(0, 0, i64::MAX, b""),
            vec![1; 30],
        ];
        fixture.write(&name(base, "log"), &log.concat());
        fixture.write(&name(base, "index"), &[0xff; 8]);
        fixture.write(&name(base, "timeindex"), &[0xff; 12]);
    }
    assert_eq!(fixture.offsets(), [max - 2]);
    check(&fixture.open(), &mut ChaCha8Rng::seed_from_u64(0));
}
