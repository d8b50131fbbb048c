//! Fuzzes the batch decoders: no input may cause a panic or an allocation beyond the bound.
//!
//! Runs a fixed number of seeded mutations of the batches in `corpus/`, so failures are
//! reproducible: each names its input and round. Most mutations get a valid CRC again, so that they
//! reach the code after the CRC check. The counting allocator is global, so this file has only one
//! test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use highwater_protocol_kafka::batch::{self, Codec, HEADER_BYTES, Limits, Scratch, Timestamps};
use highwater_record::{CrcSeed, StoredBatch, crc};
use highwater_types::{LeaderEpoch, Offset, Position, TopicId};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

/// Mutations of each batch of the corpus.
const ROUNDS: u64 = 2_000;

const INFLATED_BYTES_MAX: usize = 256 << 10;

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    inflated_bytes_max: INFLATED_BYTES_MAX,
    timestamps: Timestamps::Create {
        min: i64::MIN,
        max: 1 << 42,
    },
    zstd: true,
};

/// The LZ4 library's allocation for a frame that declares linked blocks of 4 MiB, plus a margin.
const CONSTANT_BYTES: usize = 14 << 20;

struct Counting;

static NOW: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call goes to the system's allocator unchanged; only numbers are kept besides.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let now = NOW.fetch_add(layout.size(), Ordering::Relaxed) + layout.size();
        PEAK.fetch_max(now, Ordering::Relaxed);
        // SAFETY: the caller's contract is the system allocator's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        NOW.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller's contract is the system allocator's.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns the peak number of additional bytes allocated during `run`.
fn peak_of(run: impl FnOnce()) -> usize {
    let before = NOW.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    run();
    PEAK.load(Ordering::Relaxed) - before
}

macro_rules! corpus {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_bytes!(concat!("corpus/", $name)) as &[u8])),*]
    };
}

/// Batches that clients send, with every codec and feature, and some that once broke a decoder.
const CORPUS: &[(&str, &[u8])] = &corpus![
    "none.bin",
    "none-large.bin",
    "none-transactional.bin",
    "gzip.bin",
    "snappy.bin",
    "snappy-raw.bin",
    "lz4.bin",
    "lz4-claims-4mib-blocks.bin",
    "zstd.bin",
    "zstd-claims-128mib-window.bin",
    "gzip-bomb.bin",
    "zstd-bomb.bin",
    "claims-2-31-records.bin",
];

fn mutate(bytes: &mut BytesMut, random: &mut ChaCha8Rng) {
    for _ in 0..random.next_u32() % 4 {
        if bytes.is_empty() {
            return;
        }
        // Half of the mutations target the first 100 bytes, where most numeric fields are.
        let range = if random.next_u32() % 2 == 0 {
            bytes.len().min(100)
        } else {
            bytes.len()
        };
        let at = random.next_u32() as usize % range;
        let end = (at + 4).min(bytes.len());
        match random.next_u32() % 8 {
            0 | 1 => bytes[at] ^= 1 << (random.next_u32() % 8),
            2 => bytes[at] = [0, 0xff, 0x7f, 0x80][random.next_u32() as usize % 4],
            3 => bytes.truncate(at),
            4 => {
                let word = [0, u32::MAX, 1 << 31, i32::MAX as u32, 1 << 20];
                let word = word[random.next_u32() as usize % word.len()];
                bytes[at..end].copy_from_slice(&word.to_be_bytes()[..end - at]);
            }
            5 => {
                let tail = bytes.split_off(at);
                bytes.extend_from_slice(&[random.next_u32() as u8; 3]);
                bytes.extend_from_slice(&tail);
            }
            6 => {
                let copy = bytes[at..end].to_vec();
                bytes.extend_from_slice(&copy);
            }
            _ => bytes[at] = random.next_u32() as u8,
        }
    }
}

/// Recomputes the batch's length and CRC.
fn reseal(bytes: &mut BytesMut) {
    if bytes.len() < HEADER_BYTES {
        return;
    }
    let batch_len = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&batch_len.to_be_bytes());
    let crc = crc::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// Decodes `wire` and, if it is accepted, checks that the same records are served from the log.
fn decode(wire: &[u8], scratch: &mut Scratch, context: &str) -> bool {
    let Ok(decoded) = batch::decode(wire, &LIMITS, scratch) else {
        return false;
    };
    let (codec, wire_len) = (decoded.codec, decoded.wire_len);
    let mut staged = decoded.batch;
    let seed = CrcSeed::new(TopicId([7; 16]), 0);
    staged.assign(seed, Offset(0), LeaderEpoch(0));
    let stored = StoredBatch::parse(staged.bytes(), Position(0), seed)
        .expect("ours")
        .expect("whole");
    assert_eq!(stored.verify(), Ok(()), "{context}");
    let mut out = BytesMut::new();
    batch::encode(&stored, Offset(0), usize::MAX, &mut out).expect("verified");
    assert_eq!(stored.head.facts.wire_len as usize, out.len(), "{context}");
    let served = batch::read(&out).unwrap_or_else(|error| panic!("{context}: {error}"));
    // As in Kafka, a topic with CreateTime ignores a producer's LogAppendTime flag.
    let mut sent = BytesMut::from(&wire[..wire_len]);
    sent[22] &= !8;
    reseal(&mut sent);
    let sent = batch::read(&sent).unwrap_or_else(|error| panic!("{context}: {error}"));
    let served: Vec<_> = served.into_iter().flat_map(|batch| batch.records).collect();
    assert_eq!(served, sent[0].records, "{context}, {codec}");
    true
}

#[test]
fn corrupt_batches_are_rejected_within_memory_bounds() {
    let mut scratch = Scratch::new();
    let mut accepted = 0;
    let mut worst = (0, String::new());
    for (name, seed_batch) in CORPUS {
        for round in 0..ROUNDS {
            let context = format!("{name}, round {round}");
            let mut random = ChaCha8Rng::seed_from_u64(round);
            let mut bytes = BytesMut::from(*seed_batch);
            mutate(&mut bytes, &mut random);
            if random.next_u32() % 8 != 0 {
                reseal(&mut bytes);
            }
            // The decoder's peak allocation: this is the bound that protects a broker.
            let peak = peak_of(|| drop(batch::decode(&bytes, &LIMITS, &mut scratch)));
            let is_plain = bytes.get(22).is_none_or(|attributes| attributes & 7 == 0);
            let bound = if is_plain {
                10 * bytes.len() + (64 << 10)
            } else {
                16 * bytes.len() + 5 * INFLATED_BYTES_MAX + CONSTANT_BYTES
            };
            assert!(peak <= bound, "{context}: {peak} bytes for {}", bytes.len());
            if peak > worst.0 {
                worst = (peak, context.clone());
            }
            accepted += u64::from(decode(&bytes, &mut scratch, &context));
            let _ = batch::read(&bytes);
        }
    }
    let all = ROUNDS * CORPUS.len() as u64;
    assert!(
        accepted > all / 20,
        "only {accepted} of {all} were accepted"
    );
    assert!(
        worst.0 < CONSTANT_BYTES + 6 * INFLATED_BYTES_MAX,
        "{worst:?}"
    );
    assert!(
        Codec::ALL.len() == 5,
        "a new codec needs batches in the corpus"
    );
}
