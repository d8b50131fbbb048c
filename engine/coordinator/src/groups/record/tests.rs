//! Tests of the group record format: golden bytes and truncations.

use highwater_golden::{assert_covers, check, line, variant_name};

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
        origin: OffsetOrigin::Client,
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
fn keys_and_values_have_their_golden_bytes() {
    let (group, member) = (|| text("g"), || text("m"));
    let keys = [
        Key::Group(group()),
        Key::Offset {
            group: group(),
            topic: text("tt"),
            partition: 7,
        },
        Key::Member {
            group: group(),
            member: member(),
        },
        Key::Target {
            group: group(),
            member: member(),
        },
    ];
    // Its golden bytes are with those of the values of share groups.
    let share = Key::SharePartition {
        group: group(),
        partition: TopicIdPartition::new(TopicId([1; 16]), 7),
    };
    assert_eq!(Key::decode(&share.encode()).as_ref(), Ok(&share));
    assert_covers!(
        keys.iter().chain([&share]).cloned(),
        Key::SharePartition { .. },
        Key::Group(_),
        Key::Offset { .. },
        Key::Member { .. },
        Key::Target { .. }
    );
    let mut lines = Vec::new();
    for key in keys {
        lines.push(line(format!("{} key", variant_name(&key)), &key.encode()));
        assert_eq!(Key::decode(&key.encode()), Ok(key));
    }
    let value = group_value().record(&group()).value.unwrap();
    assert_eq!(GroupValue::decode(&value), Ok(group_value()));
    lines.push(line("Group value", &value));
    for offset in [
        committed(),
        Committed {
            owner: Principal::user("u"),
            since_ms: 4,
            expires_ms: None,
            ..committed()
        },
    ] {
        let value = offset.record(&group(), &text("t"), 0).value.unwrap();
        assert_eq!(Committed::decode(&value), Ok(offset));
        lines.push(line("Offset value", &value));
    }
    check("groups", |_| lines.clone());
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
