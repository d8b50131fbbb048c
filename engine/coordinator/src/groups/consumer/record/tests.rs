//! Golden bytes of a consumer group's records, and a cut at every byte.

use super::*;
use highwater_types::Principal;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Checks the bytes of `record`, and that `decodes` accepts its value but no prefix or extension.
fn check(record: &Record, key: &str, value: &str, decodes: &dyn Fn(&Bytes) -> bool) {
    let bytes = record.value.clone().unwrap();
    assert_eq!(hex(&record.key), key.replace(' ', ""));
    assert_eq!(Key::decode(&record.key).unwrap().encode(), record.key);
    assert_eq!(hex(&bytes), value.replace(' ', ""));
    assert!(decodes(&bytes));
    for cut in 0..bytes.len() {
        assert!(!decodes(&bytes.slice(..cut)), "cut at byte {cut}");
    }
    assert!(!decodes(&[&bytes[..], &[0]].concat().into()));
}

#[test]
fn the_group_record_has_the_documented_format() {
    let header = Header {
        since_ms: 1,
        epoch: 3,
        assignment_epoch: 2,
        topics_hash: 4,
        topics_bytes: 5,
        creator: Principal::user("u"),
    };
    let value =
        "8001 0000000000000001 00000003 00000002 0000000000000004 0000000000000005 00000001 75";
    check(&header.record(&"g".into()), "4857 0001 67", value, &|it| {
        Header::decode(it) == Ok(Some(header.clone()))
    });
}

#[test]
fn the_member_record_has_the_documented_format() {
    let owned = |partition, epoch| {
        let topic_id = TopicId([0xaa; 16]);
        ((Arc::from("t"), partition), Ownership { topic_id, epoch })
    };
    let member = Consumer {
        profile: Profile {
            instance_id: Some("i".into()),
            rack_id: None,
            owner: Principal::user("u"),
            client_id: "c".into(),
            client_host: "h".into(),
            session_timeout_ms: 1,
            rebalance_timeout_ms: 2,
            topics: Arc::new(["t".into()].into()),
            regex: Some("r".into()),
            assignor: Some(Assignor::Range),
            protocols: vec![Protocol {
                name: "p".into(),
                metadata: Bytes::from_static(b"m"),
            }],
        },
        epoch: 4,
        previous_epoch: 3,
        awaits_release: true,
        denied_hash: 5,
        assigned: [owned(0, 3), owned(1, 4)].into(),
        revoking: [owned(7, 2)].into(),
        ..Consumer::default()
    };
    let topic = format!("00000001 0001 74 {}", "aa".repeat(16));
    let value = format!(
        "0001 00000001 75 0001 69 ffff 0001 63 0001 68 00000001 00000002 00000001 0001 74 0001 72 \
         0005 72616e6765 0001 0001 70 00000001 6d 00000004 00000003 01 0000000000000005 \
         {topic} 00000002 00000000 00000003 00000001 00000004 {topic} 00000001 00000007 00000002"
    );
    let key = member_key(&"g".into(), &"a".into());
    let record = member.record(&key);
    check(&record, "4858 0001 67 0001 61", &value, &|it| {
        Consumer::decode(it).is_ok_and(|decoded| decoded.record(&key) == record)
    });
}

#[test]
fn the_target_record_has_the_documented_format() {
    let target = Assignment::from([(TopicId([0xaa; 16]), [1, 2].into())]);
    let record = target_record(&target_key(&"g".into(), &"a".into()), &target);
    let topic = "aa".repeat(16);
    let value = format!("0001 00000001 {topic} 00000002 00000001 00000002");
    check(&record, "4859 0001 67 0001 61", &value, &|it| {
        decode_target(it).as_ref() == Ok(&target)
    });
}
