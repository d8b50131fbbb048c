//! The golden bytes of the parts of a stored session, and a cut at every byte.

use highwater_golden::{check, line};
use highwater_types::{ProducerId, RoutingEpoch, TopicId, TopicIdPartition};

use super::*;

fn at(offsets: &[u64]) -> Rc<StartOffsets> {
    let partitions = (0..).map(|index| TopicIdPartition::new(TopicId([1; 16]), index));
    Rc::new(
        partitions
            .zip(offsets.iter().copied().map(Offset))
            .collect(),
    )
}

fn subscriptions(starts: &Rc<StartOffsets>) -> Vec<StoredSubscription> {
    let sources = [
        Source::Log(Rc::clone(starts)),
        Source::Member(5),
        Source::Log(Rc::clone(starts)),
    ];
    let subscription = |(source, id): (Source, u32)| StoredSubscription {
        filter: "a/#".into(),
        options: SubscriptionOptions {
            no_local: id == 1,
            retain_as_published: id == 2,
            ..SubscriptionOptions::new(QoS::ExactlyOnce)
        },
        id: Some(id).filter(|id| *id > 0),
        source,
    };
    sources.into_iter().zip(0..).map(subscription).collect()
}

#[test]
fn golden_subscriptions_keep_only_the_start_offsets_that_are_ahead_of_the_session() {
    let mut bytes = Output::new();
    bytes.put_list(subscriptions(&at(&[8, 3])), |it, out| {
        out.put_bytes(it.filter.as_bytes());
        let subscription = match it.source {
            Source::Log(starts) => Subscription::of_log((it.options, it.id), &starts),
            Source::Member(id) => Subscription::of_member((it.options, it.id), id),
        };
        for byte in encode_subscription(&subscription, &at(&[7, 3])) {
            byte.put(out);
        }
    });
    let bytes = bytes.into_bytes();
    check("mqtt-subscriptions", |_| {
        vec![line("subscriptions", &bytes)]
    });
    assert_eq!(decode_subscriptions(&bytes), Ok(subscriptions(&at(&[8]))));
    assert!((1..bytes.len()).all(|cut| decode_subscriptions(&bytes.slice(..cut)).is_err()));
}

#[test]
fn progress_has_its_golden_bytes_and_every_strict_prefix_is_rejected() {
    let message = Reference {
        packet_id: 4,
        qos: QoS::ExactlyOnce,
        retain: true,
        partition: TopicIdPartition::new(TopicId([2; 16]), 1),
        offset: Offset(6),
        checksum: 8,
        ticket: None,
    };
    let ticket = Some(Ticket {
        member: 5,
        serial: 2,
    });
    let mut ledger = Ledger::default();
    ledger.add_producer(message.partition, ProducerId(9));
    ledger.accept(1, 7);
    ledger.accept(2, 8);
    ledger.number((message.partition, RoutingEpoch(3)), &[1, 2]);
    ledger.set_stored_below(message.partition, 1);
    let progress = Progress {
        positions: (*at(&[7, 3])).clone(),
        deleted_offsets: 9,
        last_packet_id: 4,
        in_flight: vec![
            (message, true),
            (
                Reference {
                    ticket,
                    retain: false,
                    ..message
                },
                false,
            ),
        ],
        scans: vec![
            ("#".into(), "a".into(), at(&[0, 1])),
            ("b".into(), String::new(), at(&[0, 1])),
        ],
        members: vec![(5, 3)],
        ledger: ledger.snapshot(),
    };
    let bytes = progress.encode();
    check("mqtt-progress", |_| vec![line("progress", &bytes)]);
    assert_eq!(Progress::decode(&bytes), Ok(progress));
    assert!((1..bytes.len()).all(|cut| Progress::decode(&bytes.slice(..cut)).is_err()));
}

#[test]
fn a_reserved_number_has_its_golden_bytes() {
    let partition = TopicIdPartition::new(TopicId::NONE, 1);
    let mut ledger = Ledger::default();
    ledger.add_producer(partition, ProducerId(9));
    ledger.expect_another(partition, "a");
    ledger.reserve_after(1);
    let mut progress = Progress {
        ledger: ledger.snapshot(),
        ..Progress::default()
    };
    let reserved = progress.encode();
    assert_eq!(Progress::decode(&reserved).as_ref(), Ok(&progress));
    progress.ledger.set_stored_below(partition, 1);
    let stored = progress.encode();
    assert_eq!(Progress::decode(&stored), Ok(progress));
    check("mqtt-reservation", |level| {
        let lines = [line("reserved", &reserved), line("stored", &stored)];
        Vec::from_iter(lines.into_iter().filter(|_| level.0 >= 3))
    });
}

#[test]
fn a_will_has_its_golden_bytes() {
    let will = highwater_protocol_mqtt::Will {
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: highwater_protocol_mqtt::Properties::from_encoded(&[1, 1]),
        topic: "a",
        payload: b"gone",
    };
    let who = Identity::new("u", [10, 0, 0, 7].into());
    let bytes = encode_will(&will, &who, &StoredLogin::default());
    check("mqtt-will", |_| vec![line("will", &bytes)]);
    let StoredWill {
        message,
        user,
        host,
        login,
    } = decode_will(&bytes).unwrap();
    assert_eq!(login, StoredLogin::default());
    let deleted = |count| StoredLogin {
        deletion_count: Some(count),
        ..StoredLogin::default()
    };
    let chain = ChainIds {
        trusted_by: vec![[3; 16]],
        revoked_by: vec![[4; 16]],
    };
    let complete = StoredLogin {
        token_key: Some(TokenKey { id: 1, used_ms: 2 }),
        certificate: Some(("S".into(), Arc::new(chain))),
        password: Some(CredentialTag([5; 12])),
        ..deleted(0)
    };
    let (key, one) = ([1, 2].map(u64::to_be_bytes).concat(), &[0, 0, 0, 1][..]);
    let all = [&key[..], one, b"S", one, &[3; 16], one, &[4; 16], &[5; 12]].concat();
    for (login, flags, suffix) in [
        (deleted(0), 0x0d, &[][..]),
        (deleted(2), 0x1d, &[0, 0, 0, 2]),
        (complete, 0xed, &all),
    ] {
        let encoded = encode_will(&will, &who, &login);
        assert_eq!(encoded, [&[flags], &bytes[1..], suffix].concat());
        assert_eq!(decode_will(&encoded).unwrap().login, login);
    }
    let it = message.as_publish();
    assert_eq!((&*user, host), ("u", who.host));
    assert_eq!(
        (it.qos, it.retain, it.properties, it.topic, it.payload),
        (
            will.qos,
            will.retain,
            will.properties,
            will.topic,
            will.payload
        )
    );
}
