//! Random changes to valid files, which must never cause a panic or an inconsistent result.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

use super::formats::transactional;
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

/// Batches of every format and codec, in offset order.
fn batches() -> Vec<Vec<u8>> {
    let mut batches = vec![message(0, 0, 0, b"v"), message(1, 0, 1, b"v")];
    for (codec, at) in (0..4).zip((10..).step_by(10)) {
        batches.push(wrappers(0, at + 1, &[at, at + 1])[codec].clone());
        batches.push(wrappers(1, at + 5, &[0, 2])[codec].clone());
    }
    for (codec, at) in Codec::ALL.into_iter().zip((50..).step_by(2)) {
        batches.push(batch::write(&wire_batch(at, &[5, 6]), codec).to_vec());
    }
    batches.extend([transactional(60, 1, None), transactional(61, 1, Some(0))]);
    batches
}

#[test]
fn mutated_files_are_read_without_a_panic_and_in_offset_order() {
    let (fixture, valid) = (Fixture::new(), batches());
    let index = [1, 27, 11, 62].map(u32::to_be_bytes).concat();
    let times = [0, 1001, 1].map(u32::to_be_bytes).concat();
    for seed in 0..1500 {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut batches = valid.clone();
        for _ in 0..=below(rng, 4) {
            let batch = &mut batches[below(rng, valid.len())];
            mutate(rng, batch);
            // Most changes get a valid checksum, so that they reach the decoders.
            if batch.len() >= 21 && below(rng, 4) > 0 {
                seal(batch);
            }
        }
        fixture.write(&name(0, "log"), &batches[..8].concat());
        fixture.write(&name(40, "log"), &batches[8..].concat());
        for (name, content) in [
            (&*name(0, "index"), &index[..]),
            (&name(0, "timeindex"), &times),
            ("leader-epoch-checkpoint", b"0\n2\n0 0\n3 50\n"),
            (
                "partition.metadata",
                b"version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ",
            ),
            ("../log-start-offset-checkpoint", b"0\n1\nt 0 1\n"),
        ] {
            let mut content = content.to_vec();
            if below(rng, 3) == 0 {
                mutate(rng, &mut content);
            }
            fixture.write(name, &content);
        }
        // The test's output is shown only if it fails.
        eprintln!("seed {seed}");
        check(&fixture.open(), rng);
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
