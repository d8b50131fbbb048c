//! Tests of serving stored batches: splitting, gaps, LogAppendTime, original batches, corruption.

use highwater_record::{
    BatchBuilder, Flags, MqttFields, NewRecord, Producer, StagedBatch, TransactionMarker,
    TransactionOutcome,
};
use highwater_types::{ProducerEpoch, ProducerId};

use super::*;

/// Returns a stored batch of 3 MiB and the records that a consumer should get from it.
fn large() -> (BytesMut, Vec<WireRecord>) {
    let mut random = ChaCha8Rng::seed_from_u64(8);
    let records = (0..1_500).map(|_| {
        let mut value = vec![0; 2_000];
        random.fill_bytes(&mut value);
        WireRecord::new(i64::from(random.next_u32()), None, Some(value.into()))
    });
    let batch = WireBatch::of(records.collect()).with_producer(7, 1, i32::MAX - 600);
    let bytes = stored(
        decoded(&write(&batch, Codec::Zstd)).expect("accepted"),
        5_000,
    );
    (bytes, expected_at(&batch, 5_000))
}

#[test]
fn a_large_batch_is_served_in_pieces_with_their_own_sequences() {
    let (bytes, expected) = large();
    let pieces = served(&bytes);
    assert!(pieces.len() >= 3, "{} pieces", pieces.len());
    let got: Vec<_> = pieces
        .iter()
        .flat_map(|piece| piece.records.clone())
        .collect();
    assert_eq!(got, expected);
    let mut next = 5_000;
    for piece in &pieces {
        let header = &piece.header;
        assert_eq!(header.base_offset, next);
        assert!(header.batch_len <= PIECE_BYTES_MAX as i32);
        let sequence = (i64::from(i32::MAX) - 600 + next - 5_000) % (1 << 31);
        assert_eq!(i64::from(header.base_sequence), sequence);
        assert_eq!(header.last_offset_delta + 1, header.record_count);
        let max = piece.records.iter().map(|record| record.timestamp).max();
        assert_eq!(Some(header.max_timestamp), max);
        next = piece.end_offset();
    }
    assert_eq!(next, 6_500);
}

#[test]
fn reading_a_split_batch_resumes_at_the_returned_offset() {
    let (bytes, expected) = large();
    let batch = parsed(&bytes);
    let mut from = Offset(5_000);
    let mut got = Vec::new();
    loop {
        let mut out = BytesMut::from(&b"before"[..]);
        let encoded = encode(&batch, from, 1, &mut out).expect("not corrupt");
        let pieces = read(&out[6..]).expect("readable");
        assert_eq!(pieces.len(), 1);
        got.extend(pieces[0].records.clone());
        assert_eq!(pieces[0].end_offset(), encoded.end.wire());
        from = encoded.end;
        if encoded.is_whole {
            break;
        }
    }
    assert_eq!(got, expected);
    // From inside a piece: the piece that holds the offset comes first.
    let mut out = BytesMut::new();
    encode(&batch, Offset(6_400), usize::MAX, &mut out).expect("not corrupt");
    let pieces = read(&out).expect("readable");
    assert!(pieces[0].header.base_offset <= 6_400 && pieces[0].end_offset() > 6_400);
}

#[test]
fn consumers_see_the_log_append_time() {
    let batch = any_batch(&mut ChaCha8Rng::seed_from_u64(4));
    let limits = Limits {
        timestamps: Timestamps::Append,
        ..LIMITS
    };
    let wire = write(&batch, Codec::Gzip);
    let decoded = decode(&wire, &limits, &mut Scratch::new()).expect("accepted");
    assert!(original::copy_patched(&wire, &decoded, Offset(3), LeaderEpoch(6)).is_none());
    let mut staged = decoded.batch;
    staged.stamp_append_time(123_456);
    staged.assign(crc_seed(), Offset(3), LeaderEpoch(6));
    let got = &served(staged.bytes())[0];
    assert_eq!(got.header.max_timestamp, 123_456);
    assert_eq!(
        got.header.attributes & header::attribute::APPEND_TIME,
        1 << 3
    );
    assert!(got.records.iter().all(|record| record.timestamp == 123_456));
}

#[test]
fn the_original_batch_has_the_same_records_as_the_frames() {
    for seed in 0..50 {
        let batch = any_batch(&mut ChaCha8Rng::seed_from_u64(seed));
        for codec in Codec::ALL {
            let mut wire = write(&batch, codec);
            wire.extend_from_slice(b"trailing");
            let decoded = decoded(&wire).expect("accepted");
            let original = original::copy_patched(&wire, &decoded, Offset(1 << 33), LeaderEpoch(6));
            let original = original.expect("an original");
            assert_eq!(original.codec, codec);
            assert_eq!(original.end, Offset((1 << 33) + batch.records.len() as u64));
            let from_frames = served(&stored(decoded, 1 << 33));
            let from_original = read(&original.bytes).expect("readable");
            assert_eq!(
                from_original[0].records, from_frames[0].records,
                "seed {seed}, {codec}"
            );
            assert_eq!(from_original[0].header.leader_epoch, 6);
        }
    }
}

#[test]
fn a_compacted_batch_keeps_its_ends_and_gaps() {
    let records = (0..10).map(|_| plain(b"value")).collect();
    let batch = WireBatch::of(records).with_producer(2, 0, 40);
    let bytes = stored(decoded(&write(&batch, Codec::None)).expect("accepted"), 100);
    let compacted = parsed(&bytes)
        .retain(Some(77), |frame| [103, 104, 107].contains(&frame.offset.0))
        .expect("verified");
    let got = &served(&compacted)[0];
    let offsets: Vec<_> = got.records.iter().map(|record| record.offset).collect();
    assert_eq!(offsets, [103, 104, 107]);
    assert_eq!((got.header.base_offset, got.end_offset()), (100, 110));
    assert_eq!(
        (got.header.base_sequence, got.header.base_timestamp),
        (40, 77)
    );
    assert!(got.records.iter().all(|record| record.timestamp == 1_000));
    let nothing = parsed(&compacted)
        .retain(Some(77), |_| false)
        .expect("verified");
    let got = &served(&nothing)[0];
    assert_eq!((got.header.base_offset, got.end_offset()), (100, 110));
    assert_eq!((got.records.len(), got.header.producer_id), (0, 2));
}

#[test]
fn a_placeholder_is_served_as_a_batch_without_records() {
    let mut staged = StagedBatch::marker(BatchKind::Placeholder, 5);
    staged.assign(crc_seed(), Offset(8), LeaderEpoch(1));
    let got = &served(staged.bytes())[0];
    assert_eq!(
        (got.header.base_offset, got.end_offset(), got.records.len()),
        (8, 9, 0)
    );
}

#[test]
fn a_transaction_marker_is_served_as_a_control_record() {
    let marker = TransactionMarker {
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: 0x0102,
    };
    let mut staged = StagedBatch::transaction_marker(ProducerId(9), ProducerEpoch(3), marker, 5);
    staged.assign(crc_seed(), Offset(8), LeaderEpoch(1));
    let compacted = parsed(staged.bytes()).retain(Some(1 << 40), |_| true);
    for bytes in [staged.bytes(), &compacted.expect("verified")] {
        let got = &served(bytes)[0];
        let bits = header::attribute::CONTROL | header::attribute::TRANSACTIONAL;
        assert_eq!(got.header.attributes & bits, bits);
        assert_eq!((got.header.producer_id, got.end_offset()), (9, 9));
        assert_eq!(got.records[0].key.as_deref(), Some(&[0, 0, 0, 1][..]));
        assert_eq!(
            got.records[0].value.as_deref(),
            Some(&[0, 0, 0, 0, 1, 2][..])
        );
    }
}

#[test]
fn a_corrupt_offset_never_becomes_the_end_of_a_piece() {
    let (bytes, _) = large();
    let even = parsed(&bytes).retain(None, |frame| frame.offset.0 % 2 == 0);
    let mut bytes = even.expect("verified");
    let first_piece = served(&bytes)[0].records.len();
    let frames = parsed(&bytes).frames().take(first_piece);
    let next: usize = frames.map(|frame| frame.expect("valid").frame_len).sum();
    // The offset of the next piece's first record grows by one, and still fits between its
    // neighbours. A consumer would skip that record.
    bytes[next + 7] ^= 1;
    let batch = StoredBatch::parse(&bytes, Position(0), crc_seed());
    let batch = batch.expect("the first frame is intact").expect("whole");
    let got = encode(&batch, Offset(5_000), 1, &mut BytesMut::new());
    assert_eq!(
        got.map_err(|corrupt| corrupt.at),
        Err(Position(next as u64))
    );
}

#[test]
fn no_corrupt_byte_gets_a_valid_crc() {
    let mut random = ChaCha8Rng::seed_from_u64(21);
    let mut big = any_record(&mut random, 100);
    big.value = Some(Bytes::from(vec![1; 700]));
    let batch = WireBatch::of(vec![big.clone(), any_record(&mut random, 50), big]);
    let bytes = stored(decoded(&write(&batch, Codec::None)).expect("accepted"), 100);
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let Ok(Some(batch)) = StoredBatch::parse(&flipped, Position(0), crc_seed()) else {
            continue;
        };
        let mut out = BytesMut::new();
        let got = encode(&batch, Offset(0), usize::MAX, &mut out);
        assert!(got.is_err() && out.is_empty(), "bit {bit} was served");
    }
}

#[test]
fn with_the_records_crc_a_flipped_bit_is_an_error_or_does_not_change_the_response() {
    let mut random = ChaCha8Rng::seed_from_u64(22);
    let batch = WireBatch::of((0..9).map(|_| any_record(&mut random, 40)).collect());
    let bytes = stored(decoded(&write(&batch, Codec::None)).expect("accepted"), 100);
    let response = |bytes: &[u8]| {
        let batch = StoredBatch::parse(bytes, Position(0), crc_seed()).ok()??;
        let mut out = BytesMut::new();
        encode(&batch, Offset(0), usize::MAX, &mut out).ok()?;
        Some(out)
    };
    assert_eq!(served(&bytes)[0].records, expected_at(&batch, 100));
    let mut served_count = 0;
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        if let Some(out) = response(&flipped) {
            assert_eq!(Some(out), response(&bytes), "bit {bit}");
            served_count += 1;
        }
    }
    assert!(served_count > 0, "the frames' own CRCs were verified");
}

#[test]
fn a_batch_whose_encoding_no_longer_has_the_records_crc_is_served() {
    let records = (0..9).map(|at| WireRecord::new(at, None, None));
    let mut batch =
        decoded(&write(&WireBatch::of(records.collect()), Codec::None)).expect("accepted");
    batch.batch.stamp_append_time(77);
    assert!(batch.batch.facts().records_crc.is_some());
    let served = served(&stored(batch, 0));
    assert!(served[0].records.iter().map(|it| it.timestamp).eq([77; 9]));
}

#[test]
fn mqtt_fields_are_served_as_headers_after_forwarding_append_time_and_compaction() {
    let producer = |base_sequence| Producer {
        id: ProducerId(7),
        epoch: ProducerEpoch(1),
        base_sequence,
    };
    let mut builder = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, Some(producer(0)), 0);
    for qos in 0..3 {
        let record = NewRecord {
            timestamp: 1_000 << qos,
            key: Some(b"a/b"),
            value: Some(b""),
            headers: b"\x02\x02k\x02v",
        };
        let fields = MqttFields {
            qos,
            client_id: Some(b"id"),
            is_client_id_hidden: qos == 1,
            expiry_ms: (qos == 2).then_some(5_000),
            ..MqttFields::default()
        };
        builder.push_mqtt(&record, &fields);
    }
    let mut sent = builder.finish();
    sent.set_producer(producer(40));
    sent.assign(crc_seed(), Offset(0), LeaderEpoch(0));
    let mut batch = StagedBatch::from_bytes(sent.bytes(), crc_seed()).expect("it is intact");
    let headers = |bytes: &[u8]| -> Vec<String> {
        let text = |header: &WireHeader| {
            let value = header.value.as_ref().expect("not null");
            format!("{}={}", header.key.escape_ascii(), value.escape_ascii())
        };
        let served = served(bytes).remove(0);
        assert_eq!(served.header.base_sequence, 40);
        let records = served.records.iter();
        records
            .map(|it| it.headers.iter().map(text).collect::<Vec<_>>().join(" "))
            .collect()
    };
    let expected = [
        "k=v mqtt.qos=0 mqtt.client-id=id",
        "k=v mqtt.qos=1",
        "k=v mqtt.qos=2 mqtt.client-id=id mqtt.expiry=5000",
    ];
    assert_eq!(headers(batch.bytes()), expected);
    batch.stamp_append_time(9);
    batch.assign(crc_seed(), Offset(70), LeaderEpoch(3));
    assert_eq!(headers(batch.bytes()), expected);
    let compacted = parsed(batch.bytes()).retain(None, |frame| frame.offset > Offset(70));
    assert_eq!(headers(&compacted.expect("not corrupt")), expected[1..]);

    for at in 0..sent.len() {
        let mut flipped = sent.bytes().to_vec();
        flipped[at] ^= 1;
        assert!(
            StagedBatch::from_bytes(&flipped, crc_seed()).is_err(),
            "byte {at}"
        );
        assert!(
            StagedBatch::from_bytes(&sent.bytes()[..at], crc_seed()).is_err(),
            "cut at {at}"
        );
    }
}
