//! Tests that a producer's bytes are served only if every client can read them.

use std::io::Write;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use zstd::zstd_safe::CParameter;

use super::*;

/// A skippable frame of LZ4 and zstd, with no content.
const SKIPPABLE: &[u8] = &[0x50, 0x2a, 0x4d, 0x18, 0, 0, 0, 0];

/// An uncompressed batch of one 70 KB record, which takes two LZ4 blocks.
fn large() -> BytesMut {
    let record = WireRecord::new(1_000, None, Some(vec![7; 70_000].into()));
    write(&WireBatch::of(vec![record]), Codec::None)
}

/// Returns the header of `batch` followed by `payload`, which is compressed with `codec`.
fn with_payload(batch: &[u8], codec: Codec, payload: &[u8]) -> BytesMut {
    let mut wire = BytesMut::from(&batch[..HEADER_BYTES]);
    wire.extend_from_slice(payload);
    wire[22] |= codec.wire() as u8;
    resealed(wire)
}

/// Checks that `wire` is accepted, and that re-encoding it gives exactly the uncompressed batch
/// `canonical`. Returns whether consumers may get `wire` instead.
fn is_original(wire: &[u8], canonical: &[u8], what: &str) -> bool {
    let decoded = decoded(wire).unwrap_or_else(|error| panic!("{what}: {error}"));
    let is_original = decoded.is_original;
    let mut out = BytesMut::new();
    encode(
        &parsed(&stored(decoded, 0)),
        Offset(0),
        usize::MAX,
        &mut out,
    )
    .expect("not corrupt");
    original::patch(&mut out, Offset(0), LeaderEpoch(0));
    let mut expected = canonical.to_vec();
    original::patch(&mut expected, Offset(0), LeaderEpoch(0));
    assert!(out == expected, "{what}: the re-encoded batch differs");
    is_original
}

/// Checks payloads that hold the records of [`large`].
fn check(codec: Codec, portable: &[(&str, Vec<u8>)], others: &[(&str, Vec<u8>)]) {
    let batch = large();
    for (cases, expected) in [(portable, true), (others, false)] {
        for (what, payload) in cases {
            let wire = with_payload(&batch, codec, payload);
            assert_eq!(is_original(&wire, &batch, what), expected, "{what}");
        }
    }
}

fn lz4(records: &[u8], change: impl Fn(FrameInfo) -> FrameInfo) -> Vec<u8> {
    let info = change(FrameInfo::new().block_size(BlockSize::Max64KB));
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records).expect("in memory");
    encoder.finish().expect("in memory")
}

#[test]
fn only_one_lz4_frame_of_independent_blocks_is_served_unchanged() {
    let records = &large()[HEADER_BYTES..];
    let frame = lz4(records, |info| info);
    let (blocks, end_mark) = frame.split_at(frame.len() - 4);
    let size = Some(records.len() as u64);
    let block = lz4_flex::block::compress(records);
    let legacy = [
        &[0x02, 0x21, 0x4c, 0x18],
        &(block.len() as u32).to_le_bytes(),
        &block[..],
    ];
    check(
        Codec::Lz4,
        &[
            ("Java and librdkafka", frame.clone()),
            ("kafka-python", lz4(records, |info| info.content_size(size))),
            ("checksum", lz4(records, |info| info.content_checksum(true))),
            (
                "4 MiB blocks",
                lz4(records, |info| info.block_size(BlockSize::Max4MB)),
            ),
        ],
        &[
            (
                "linked",
                lz4(records, |info| info.block_mode(BlockMode::Linked)),
            ),
            (
                "block checksums",
                lz4(records, |info| info.block_checksums(true)),
            ),
            ("two frames", frame.repeat(2)),
            ("skippable frame", [&frame, SKIPPABLE].concat()),
            ("trailing byte", [&frame[..], &[0]].concat()),
            ("no end mark", blocks.to_vec()),
            (
                "empty stored block",
                [blocks, &[0, 0, 0, 0x80], end_mark].concat(),
            ),
            ("no end mark with a content size", {
                let frame = lz4(records, |info| info.content_size(size));
                frame[..frame.len() - 4].to_vec()
            }),
            ("empty stored block with a content size", {
                let frame = lz4(records, |info| info.content_size(size));
                [&frame[..frame.len() - 4], &[0, 0, 0, 0x80], end_mark].concat()
            }),
            (
                "empty compressed block",
                [blocks, &[1, 0, 0, 0, 0], end_mark].concat(),
            ),
            ("legacy frame", legacy.concat()),
        ],
    );
}

#[test]
fn an_lz4_block_is_served_unchanged_only_if_it_meets_the_end_conditions() {
    let batch = write(&WireBatch::of(vec![plain(&[0; 30])]), Codec::None);
    // The record ends in 31 zeros, so a match at distance 1 can replace any run of them.
    let records = &batch[HEADER_BYTES..];
    let header = &lz4(&[], |info| info)[..7];
    for (match_len, tail_len) in (4..=12).flat_map(|len| (1..=9).map(move |tail| (len, tail))) {
        let head = &records[..records.len() - match_len - tail_len];
        let token = [0xf0 | (match_len - 4) as u8, (head.len() - 15) as u8];
        let last = [1, 0, (tail_len as u8) << 4];
        let block = [&token, head, &last, &[0; 9][..tail_len]].concat();
        let frame = [header, &(block.len() as u32).to_le_bytes(), &block, &[0; 4]].concat();
        let what = format!("a match of {match_len}, then {tail_len} literals");
        let wire = with_payload(&batch, Codec::Lz4, &frame);
        let expected = tail_len >= 5 && match_len + tail_len >= 12;
        assert_eq!(is_original(&wire, &batch, &what), expected, "{what}");
    }
}

#[test]
fn a_gzip_match_before_the_start_of_the_output_is_rejected() {
    let batch = write(&WireBatch::of(vec![plain(&[0; 3])]), Codec::None);
    let records = &batch[HEADER_BYTES..];
    let valid = compress(records, Codec::Gzip);
    // One block with fixed Huffman codes (RFC 1951, 3.2.6) that ends in a match of three zeros.
    let with_distance_code = |distance: u32| {
        let literals = records[..records.len() - 3].iter();
        let codes = literals.map(|byte| (0x30 + u32::from(*byte), 8));
        let extra_len = (distance / 2).saturating_sub(1);
        let end = [(1, 7), (distance, 5), (0, extra_len), (0, 7)];
        let bits: Vec<u8> = ([(0b110, 3)].into_iter().chain(codes).chain(end))
            .flat_map(|(code, len)| (0..len).rev().map(move |bit| (code >> bit & 1) as u8))
            .collect();
        let pack = |bits: &[u8]| bits.iter().rev().fold(0, |byte, bit| byte << 1 | bit);
        let deflated: Vec<u8> = bits.chunks(8).map(pack).collect();
        let member = [&valid[..10], &deflated, &valid[valid.len() - 8..]].concat();
        decoded(&with_payload(&batch, Codec::Gzip, &member)).err()
    };
    assert!(with_distance_code(0).is_none());
    for code in 8..30 {
        let got = with_distance_code(code);
        assert!(matches!(got, Some(BatchError::Inflate { .. })), "{code}");
    }
}

#[test]
fn only_one_gzip_member_with_a_plain_header_is_served_unchanged() {
    let records = &large()[HEADER_BYTES..];
    let gzip = |part| compress(part, Codec::Gzip);
    let mut named = gzip(records);
    named[3] = 0x08;
    named.splice(10..10, *b"name\0");
    check(
        Codec::Gzip,
        &[("one member", gzip(records))],
        &[
            (
                "two members",
                [gzip(&records[..9]), gzip(&records[9..])].concat(),
            ),
            ("empty first member", [gzip(&[]), gzip(records)].concat()),
            ("empty last member", [gzip(records), gzip(&[])].concat()),
            ("file name", named),
        ],
    );
}

#[test]
fn only_raw_snappy_and_xerial_version_1_are_served_unchanged() {
    let records = &large()[HEADER_BYTES..];
    let xerial = compress(records, Codec::Snappy);
    let versions = |versions: [u8; 8]| [&xerial[..8], &versions, &xerial[16..]].concat();
    // The uncompressed length takes three bytes.
    let mut padded = snappy_raw(records);
    padded[2] |= 0x80;
    padded.insert(3, 0);
    check(
        Codec::Snappy,
        &[
            ("Java", xerial.clone()),
            ("librdkafka", snappy_raw(records)),
        ],
        &[
            ("version 0", versions([0; 8])),
            ("little-endian versions", versions([1, 0, 0, 0, 1, 0, 0, 0])),
            ("empty block", [&xerial[..], &[0, 0, 0, 1, 0]].concat()),
            ("padded length", padded),
        ],
    );
}

/// Compresses as a stream, so the frame has a window descriptor and no content size.
fn zstd_stream(records: &[u8], parameter: CParameter) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 3).expect("a valid level");
    encoder.set_parameter(parameter).expect("a valid parameter");
    encoder.write_all(records).expect("in memory");
    encoder.finish().expect("in memory")
}

#[test]
fn only_one_zstd_frame_with_a_small_window_is_served_unchanged() {
    let records = &large()[HEADER_BYTES..];
    let frame = |part| compress(part, Codec::Zstd);
    let window = |log| zstd_stream(records, CParameter::WindowLog(log));
    let mut dictionary_id = window(21);
    dictionary_id[4] |= 1;
    dictionary_id.insert(6, 0);
    let mut over_8_mib = window(23);
    over_8_mib[5] += 1;
    check(
        Codec::Zstd,
        &[
            ("kafka-python", frame(records)),
            ("Java", window(21)),
            ("8 MiB window", window(23)),
            (
                "checksum",
                zstd_stream(records, CParameter::ChecksumFlag(true)),
            ),
        ],
        &[
            ("9 MiB window", over_8_mib),
            ("128 MiB window", window(27)),
            ("dictionary id field", dictionary_id),
            (
                "two frames",
                [frame(&records[..9]), frame(&records[9..])].concat(),
            ),
            (
                "skippable frame first",
                [SKIPPABLE, &frame(records)].concat(),
            ),
            (
                "skippable frame last",
                [&frame(records), SKIPPABLE].concat(),
            ),
        ],
    );
}

#[test]
fn trailing_bytes_and_dictionaries_that_the_broker_cannot_decompress_are_rejected() {
    let batch = large();
    let compressed = |codec| compress(&batch[HEADER_BYTES..], codec);
    let trailing = |codec| (codec, [compressed(codec), vec![0; 20]].concat());
    let mut cases = Vec::from([Codec::Gzip, Codec::Snappy, Codec::Zstd].map(trailing));
    // An LZ4 dictionary id, with every possible header checksum.
    let frame = compressed(Codec::Lz4);
    cases.extend((0..=255).map(|checksum| {
        let header = [0x61, 0x40, 1, 0, 0, 0, checksum];
        (Codec::Lz4, [&frame[..4], &header, &frame[7..]].concat())
    }));
    for (codec, payload) in cases {
        let got = decoded(&with_payload(&batch, codec, &payload)).err();
        assert!(
            matches!(got, Some(BatchError::Inflate { .. })),
            "{codec}: {got:?}"
        );
    }
}

#[test]
fn undefined_attribute_bits_are_cleared() {
    let mut batch = WireBatch::of(vec![plain(b"v")]);
    let canonical = write(&batch, Codec::None);
    for bit in 7..16 {
        batch.header.attributes = 1 << bit;
        for codec in Codec::ALL {
            let what = format!("bit {bit}, {codec}");
            assert!(
                !is_original(&write(&batch, codec), &canonical, &what),
                "{what}"
            );
        }
    }
}

/// Returns the non-canonical encodings of `value` that the broker accepts in a field of `bits`.
fn non_canonical(value: i64, bits: usize) -> Vec<Vec<u8>> {
    let len_max = bits.div_ceil(7);
    let padded = |len: usize, last: u8| {
        let mut bytes = BytesMut::new();
        varint::put(value, &mut bytes);
        bytes.resize(len - 1, 0);
        let continued = bytes.iter().map(|byte| byte | 0x80);
        continued.chain([last]).collect()
    };
    let mut all: Vec<_> = (varint::len(value) + 1..=len_max)
        .map(|len| padded(len, 0))
        .collect();
    // A bit beyond the field's width.
    all.push(padded(len_max, 0x40));
    if value == -1 {
        all.push(vec![3]);
    }
    all
}

/// Encodes `record` without its length, as a list of varints and byte strings. Returns the list,
/// and the position, value and width of each varint.
fn fields(record: &WireRecord) -> (Vec<Vec<u8>>, Vec<(usize, i64, usize)>) {
    let (mut fields, mut varints) = (vec![vec![0]], Vec::new());
    let mut push = |value: i64, bits, bytes: &[u8]| {
        let mut encoded = BytesMut::new();
        varint::put(value, &mut encoded);
        varints.push((fields.len(), value, bits));
        fields.extend([encoded.to_vec(), bytes.to_vec()]);
    };
    let string = |bytes: Option<&Bytes>| match bytes {
        Some(bytes) => (bytes.len() as i64, bytes.clone()),
        None => (-1, Bytes::new()),
    };
    push(0, 64, &[]);
    let mut rest = vec![
        (0, Bytes::new()),
        string(record.key.as_ref()),
        string(record.value.as_ref()),
    ];
    rest.push((record.headers.len() as i64, Bytes::new()));
    for header in &record.headers {
        rest.extend([string(Some(&header.key)), string(header.value.as_ref())]);
    }
    for (value, bytes) in rest {
        push(value, 32, &bytes);
    }
    (fields, varints)
}

#[test]
fn a_record_with_any_non_canonical_field_is_reencoded() {
    let with_len = |body: &[u8]| {
        let mut record = BytesMut::new();
        varint::put(body.len() as i64, &mut record);
        [&record, body].concat()
    };
    for seed in 0..60 {
        let record = any_record(&mut ChaCha8Rng::seed_from_u64(seed), 20_000);
        let (fields, varints) = fields(&record);
        let canonical = write(&WireBatch::of(vec![record]), Codec::None);
        let body = fields.concat();
        assert_eq!(with_len(&body), canonical[HEADER_BYTES..], "seed {seed}");
        let replaced = |at: usize, field: Vec<u8>| {
            let mut fields = fields.clone();
            fields[at] = field;
            with_len(&fields.concat())
        };
        let mut records = vec![replaced(0, vec![1])];
        for len in non_canonical(body.len() as i64, 32) {
            records.push([&len[..], &body].concat());
        }
        for (at, value, bits) in varints {
            let encodings = non_canonical(value, bits).into_iter();
            records.extend(encodings.map(|field| replaced(at, field)));
        }
        for (case, record) in records.iter().enumerate() {
            for codec in [Codec::None, Codec::Snappy] {
                let wire = with_payload(&canonical, codec, &compress(record, codec));
                let what = format!("seed {seed}, case {case}, {codec}");
                assert!(!is_original(&wire, &canonical, &what), "{what}");
            }
        }
    }
}
