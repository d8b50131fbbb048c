//! Tests of compressing served batches.

use super::*;

fn compressed(batches: &[u8], codec: Codec, level: Option<i32>) -> BytesMut {
    let mut out = BytesMut::new();
    let done = Compressor::new(codec, level).compress_batches(batches, &mut out);
    done.expect("not corrupt");
    out
}

/// The stored form of a batch with one record.
fn stored_record(value: &'static [u8], base: u64) -> BytesMut {
    let wire = write(&WireBatch::of(vec![plain(value)]), Codec::None);
    stored(decoded(&wire).expect("valid"), base)
}

#[test]
fn compression_changes_only_the_codec_length_and_crc_of_each_batch() {
    for seed in 0..16 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let batches = [any_batch(&mut random), any_batch(&mut random)];
        let wire: Vec<u8> = batches
            .iter()
            .flat_map(|one| write(one, Codec::None))
            .collect();
        let before = read(&wire).expect("valid");
        for codec in Codec::ALL {
            let after = read(&compressed(&wire, codec, None)).expect("valid");
            assert_eq!(after.len(), before.len(), "seed {seed}, {codec}");
            for (after, before) in after.iter().zip(&before) {
                let header = BatchHeader {
                    attributes: before.header.attributes | codec.wire(),
                    batch_len: after.header.batch_len,
                    crc: after.header.crc,
                    ..before.header
                };
                assert_eq!(after.header, header, "seed {seed}, {codec}");
                assert_eq!(after.records, before.records, "seed {seed}, {codec}");
            }
        }
    }
}

#[test]
fn control_empty_and_compressed_batches_are_copied() {
    let mut control = WireBatch::of(vec![plain(b"marker")]);
    control.header.attributes |= header::attribute::CONTROL;
    let mut empty = WireBatch::of(vec![plain(b"removed")]);
    empty.records.clear();
    let data = WireBatch::of(vec![plain(b"data")]);
    for (batch, codec) in [
        (control, Codec::None),
        (empty, Codec::None),
        (data, Codec::Lz4),
    ] {
        let wire = write(&batch, codec);
        assert_eq!(compressed(&wire, Codec::Gzip, None), wire);
    }
}

#[test]
fn a_higher_level_gives_a_smaller_batch() {
    let value = |n: u64| {
        Some(Bytes::from(format!(
            "sensor {} reads {}",
            n % 37,
            n * n % 1009
        )))
    };
    let records = (0..2_000).map(|n| WireRecord::new(1_000, None, value(n)));
    let wire = write(&WireBatch::of(records.collect()), Codec::None);
    for (codec, low, high) in [(Codec::Gzip, 1, 9), (Codec::Zstd, -131_072, 22)] {
        let len = |level| compressed(&wire, codec, Some(level)).len();
        assert!(
            len(high) < len(low),
            "{codec}: {} and {}",
            len(high),
            len(low)
        );
    }
}

#[test]
fn a_corrupt_value_gets_no_new_crc() {
    let mut wire = BytesMut::new();
    for bytes in [stored_record(b"intact", 0), stored_record(b"corrupt", 1)] {
        let batch = StoredBatch::parse(&bytes, Position(0), crc_seed());
        let batch = batch.expect("not corrupt").expect("whole");
        encode(&batch, Offset(0), usize::MAX, &mut wire).expect("not corrupt");
    }
    let in_value = wire.len() - 2;
    wire[in_value] ^= 1;
    let mut out = BytesMut::new();
    let result = Compressor::new(Codec::Zstd, None).compress_batches(&wire, &mut out);
    assert!(matches!(result, Err(BatchError::Crc { .. })), "{result:?}");
    assert_eq!(read(&out).expect("valid").len(), 1, "the intact batch");
}

#[test]
fn lz4_blocks_after_the_usual_header_are_read_as_the_frame_decoder_reads_them() {
    let mut frame = super::super::inflate::LZ4_USUAL_HEADER.to_vec();
    let header_len = frame.len();
    let block = lz4_flex::block::compress(&b"abcdefgh".repeat(8 << 10));
    frame.extend((block.len() as u32).to_le_bytes());
    frame.extend(block);
    frame.extend(b"\x03\0\0\x80raw\0\0\0\0");
    for at in header_len..frame.len() {
        let mut flipped = frame.clone();
        flipped[at] ^= 1 << (at % 8);
        for input in [&frame[..=at], &flipped] {
            let mut expected = Vec::new();
            let read = std::io::copy(
                &mut lz4_flex::frame::FrameDecoder::new(input),
                &mut expected,
            );
            let mut scratch = Scratch::new();
            let got = scratch.inflate_all(Codec::Lz4, input, 1 << 20);
            // Unlike the frame decoder, we accept a frame that lacks only its end mark.
            let lacks_end =
                matches!(&read, Err(it) if it.kind() == std::io::ErrorKind::UnexpectedEof);
            assert!(got.is_ok() == read.is_ok() || lacks_end, "at {at}");
            assert!(got.is_err() || scratch.inflated() == expected, "at {at}");
        }
    }
    let cut = Scratch::new().inflate_all(Codec::Lz4, &frame[..header_len + 9], 1 << 20);
    assert!(cut.is_err(), "a block is incomplete");
}
