//! Tests of the group record format: golden bytes, truncations and mutations.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

use super::*;
use crate::groups::RecordError;

fn text(text: &str) -> Arc<str> {
    Arc::from(text)
}

fn group_value() -> GroupValue {
    GroupValue {
        since_ms: 0x0102,
        generation: 3,
        creator: Principal::user("u"),
        protocol_type: Some(text("consumer")),
        protocol_name: None,
        leader: Some(text("m")),
        members: vec![MemberValue {
            id: text("m"),
            owner: Principal::user("v"),
            instance_id: None,
            client_id: text("c"),
            client_host: text("/h"),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocols: vec![Protocol {
                name: text("range"),
                metadata: Bytes::from_static(&[9]),
            }],
            assignment: Bytes::from_static(&[7, 8]),
        }],
    }
}

fn committed() -> Committed {
    Committed {
        offset: 258,
        owner: Principal::anonymous(),
        leader_epoch: -1,
        topic_id: TopicId([0xaa; 16]),
        committed_ms: 5,
        since_ms: 5,
        expires_ms: Some(6),
        metadata: text("x"),
    }
}

#[test]
fn keys_have_these_bytes() {
    let group = Key::Group(text("g"));
    assert_eq!(&group.encode()[..], b"HW\x00\x01g");
    let offset = Key::Offset {
        group: text("g"),
        topic: text("tt"),
        partition: 7,
    };
    assert_eq!(
        &offset.encode()[..],
        b"\x00\x01\x00\x01g\x00\x02tt\x00\x00\x00\x07"
    );
    for key in [group, offset] {
        assert_eq!(Key::decode(&key.encode()), Ok(key));
    }
}

#[test]
fn a_group_has_these_bytes() {
    let record = group_value().record(&text("g"));
    let value = record.value.unwrap();
    let expected: &[u8] = b"\x00\x01\
        \x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x03\
        \x00\x08consumer\xff\xff\x00\x01m\x00\x00\x00\x01\
        \x00\x01m\xff\xff\x00\x01c\x00\x02/h\x00\x00\x27\x10\x00\x00\xea\x60\
        \x00\x01\x00\x05range\x00\x00\x00\x01\x09\x00\x00\x00\x02\x07\x08\
        \x00\x00\x00\x01v\x00\x00\x00\x01u";
    assert_eq!(&value[..], expected);
    assert_eq!(GroupValue::decode(&value), Ok(group_value()));
}

#[test]
fn a_committed_offset_has_the_bytes_of_kafkas_value_version_4() {
    let record = committed().record(&text("g"), &text("t"), 0);
    let value = record.value.unwrap();
    let mut expected = b"\x00\x04\x00\x00\x00\x00\x00\x00\x01\x02\xff\xff\xff\xff\x02x".to_vec();
    expected.extend_from_slice(b"\x00\x00\x00\x00\x00\x00\x00\x05\x02\x00\x10");
    expected.extend_from_slice(&[0xaa; 16]);
    expected.extend_from_slice(b"\xd7\x90\x01\x08\x00\x00\x00\x00\x00\x00\x00\x06");
    assert_eq!(&value[..], &expected[..]);
    assert_eq!(Committed::decode(&value), Ok(committed()));
}

#[test]
fn truncated_and_extended_records_are_corrupt() {
    let group = group_value().record(&text("g"));
    let offset = committed().record(&text("g"), &text("t"), 0);
    for (record, is_group) in [(group, true), (offset, false)] {
        let value = record.value.unwrap();
        let decode = |bytes: Bytes| {
            if is_group {
                GroupValue::decode(&bytes).map(|_| ())
            } else {
                Committed::decode(&bytes).map(|_| ())
            }
        };
        for cut in 0..value.len() {
            assert_eq!(
                decode(value.slice(..cut)),
                Err(RecordError::Corrupt),
                "truncated at {cut}"
            );
        }
        for cut in 0..record.key.len() {
            let got = Key::decode(&record.key.slice(..cut));
            assert_eq!(got, Err(RecordError::Corrupt), "key truncated at {cut}");
        }
        let mut longer = value.to_vec();
        longer.push(0);
        assert_eq!(decode(Bytes::from(longer)), Err(RecordError::Corrupt));
    }
}

#[test]
fn an_unknown_record_type_is_reported() {
    assert_eq!(
        Key::decode(&Bytes::from_static(&[0, 2])),
        Err(RecordError::Unsupported(2))
    );
}

#[test]
fn corrupt_records_never_panic() {
    let group = group_value().record(&text("g"));
    let offset = committed().record(&text("g"), &text("t"), 0);
    for record in [group, offset] {
        let value = record.value.unwrap();
        for (bytes, at) in [&record.key, &value]
            .into_iter()
            .flat_map(|part| (0..part.len()).map(move |at| (part.to_vec(), at)))
        {
            for corruption in [0x00, 0x01, 0x7f, 0x80, 0xff] {
                let mut corrupt = bytes.clone();
                corrupt[at] = corruption;
                let corrupt = Bytes::from(corrupt);
                let _ = Key::decode(&corrupt);
                let _ = GroupValue::decode(&corrupt);
                let _ = Committed::decode(&corrupt);
            }
        }
    }
}

/// Mutates a few bytes, often length fields, favouring boundary values.
fn mutated(bytes: &[u8], random: &mut ChaCha8Rng) -> Bytes {
    let mut bytes = bytes.to_vec();
    for _ in 0..1 + random.next_u32() % 3 {
        let at = random.next_u32() as usize % bytes.len();
        match random.next_u32() % 6 {
            0 => bytes[at] ^= 1 << (random.next_u32() % 8),
            1 => bytes[at] = [0, 0xff, 0x7f, 0x80][random.next_u32() as usize % 4],
            2 => bytes.truncate(at.max(1)),
            3 => {
                let end = (at + 2).min(bytes.len());
                let word = [0, u16::MAX, 1 << 14, 2][random.next_u32() as usize % 4];
                bytes[at..end].copy_from_slice(&word.to_be_bytes()[..end - at]);
            }
            4 => bytes.extend_from_slice(&[0; 3]),
            _ => bytes[at] = random.next_u32() as u8,
        }
    }
    bytes.into()
}

#[test]
fn mutated_keys_and_values_never_panic_and_accepted_ones_are_canonical() {
    let group = Key::Group(text("g"));
    let offset = Key::Offset {
        group: text("g"),
        topic: text("tt"),
        partition: 7,
    };
    let (group, offset) = (group.encode(), offset.encode());
    let (g, tt) = (text("g"), text("tt"));
    let of_group = |value: &GroupValue| value.record(&g).value.expect("it is there");
    let of_offset = |value: &Committed| value.record(&g, &tt, 7).value.expect("it is there");
    let (value, committed) = (of_group(&group_value()), of_offset(&committed()));
    let mut taken = 0;
    for round in 0..100_000 {
        let mut random = ChaCha8Rng::seed_from_u64(round);
        let bytes = mutated([&group, &offset][round as usize % 2], &mut random);
        if let Ok(key) = Key::decode(&bytes) {
            assert_eq!(key.encode(), bytes, "round {round}");
            taken += 1;
        }
        let bytes = mutated(&value, &mut random);
        if let Ok(value) = GroupValue::decode(&bytes) {
            assert_eq!(of_group(&value), bytes, "round {round}");
            taken += 1;
        }
        let bytes = mutated(&committed, &mut random);
        if let Ok(value) = Committed::decode(&bytes) {
            assert_eq!(
                Committed::decode(&of_offset(&value)),
                Ok(value),
                "round {round}"
            );
            taken += 1;
        }
    }
    assert!(taken > 1000 && taken < 299_000, "{taken} accepted");
}
