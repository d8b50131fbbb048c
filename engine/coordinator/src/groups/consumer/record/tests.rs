//! Golden bytes of a consumer group's records, and a cut at every byte.

use highwater_golden::line;
use highwater_types::{DeliveryFailure, DeliveryState, LeaderEpoch, Principal, ShareLoadId};

use super::*;
use crate::groups::consumer::ConsumerGroup;
use crate::groups::tests::cluster::Cluster;
use crate::groups::tests::share_states::{partition, state};
use crate::groups::{ConsumerConfig, SharePartitionValue};

#[test]
fn the_records_and_the_topics_hash_are_golden() {
    highwater_golden::check("consumer-groups", |_| {
        let mut lines = vec![
            group_line(),
            member_line(),
            target_line(),
            topics_hash_line(),
        ];
        lines.extend(share_lines());
        lines
    });
}

/// Checks that `decodes` accepts the value of `record`, but no prefix or extension.
fn checked_line(name: &str, record: &Record, decodes: &dyn Fn(&Bytes) -> bool) -> String {
    let bytes = record.value.clone().unwrap();
    assert!(decodes(&bytes));
    for cut in 0..bytes.len() {
        assert!(!decodes(&bytes.slice(..cut)), "cut at byte {cut}");
    }
    assert!(!decodes(&[&bytes[..], &[0]].concat().into()));
    line(line(name, &record.key), &bytes)
}

fn header() -> Header {
    Header {
        group_type: GroupType::Consumer,
        since_ms: 1,
        epoch: 3,
        assignment_epoch: 2,
        topics_hash: 4,
        topics_bytes: 5,
        creator: Principal::user("u"),
    }
}

fn group_line() -> String {
    checked_line("Group", &header().record(&"g".into()), &|it| {
        Header::decode(it) == Ok(Some(header()))
    })
}

fn member_line() -> String {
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
    let key = member_key(&"g".into(), &"a".into());
    let record = member.record(&key);
    checked_line("Member", &record, &|it| {
        Consumer::decode(it).is_ok_and(|decoded| decoded.record(&key) == record)
    })
}

fn target_line() -> String {
    let target = Assignment::from([(TopicId([0xaa; 16]), [1, 2].into())]);
    let record = target_record(&target_key(&"g".into(), &"a".into()), &target);
    checked_line("Target", &record, &|it| {
        decode_target(it).as_ref() == Ok(&target)
    })
}

fn topics_hash_line() -> String {
    let (mut cluster, mut member) = (Cluster::default(), Consumer::default());
    cluster.set("t", 3);
    cluster.set("u", 1);
    member.profile.topics = Arc::new(["t", "u", "unknown"].map(Arc::from).into());
    let mut group = ConsumerGroup::new("g".into(), header());
    group.members.insert("a".into(), member);
    group.update_target(&ConsumerConfig::default(), &"a".into(), &cluster);
    line("topics_hash", &group.header.topics_hash.to_be_bytes())
}

fn share_lines() -> [String; 4] {
    let mut archiving = state(5, 2);
    archiving.ranges[0].state = DeliveryState::Archiving(DeliveryFailure::Rejected(1));
    archiving.ranges[1].state = DeliveryState::Archiving(DeliveryFailure::LimitReached(5));
    let header = Header {
        group_type: GroupType::Share,
        ..header()
    };
    let key = Key::SharePartition {
        group: "g".into(),
        partition: partition(7),
    };
    let value_line = |load, state| {
        let value = SharePartitionValue {
            initial_partitions: 8,
            leader_epoch_min: LeaderEpoch(2),
            load,
            sequence: 3,
            state,
        };
        checked_line("SharePartition", &value.record(&key), &|it| {
            SharePartitionValue::decode(it).as_ref() == Ok(&value)
        })
    };
    [
        checked_line("ShareGroup", &header.record(&"g".into()), &|it| {
            Header::decode(it) == Ok(Some(header.clone()))
        }),
        value_line(None, None),
        value_line(Some(ShareLoadId(4)), Some(Arc::new(state(5, 2)))),
        value_line(None, Some(Arc::new(archiving))),
    ]
}
