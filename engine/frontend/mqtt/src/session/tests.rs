//! Scripts for the session: packets, completions and time in, packets and effects out.

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, FixedHeader, Packet, Properties, Publish, QoS, RetainHandling, Sender,
    SubscriptionOptions, Version,
};
use highwater_types::{Offset, TopicId, TopicIdPartition};

use super::*;

const OK: ReasonCode = ReasonCode::SUCCESS;
const OPTIONS: ClientOptions = ClientOptions {
    version: Version::V5,
    is_bridge: false,
    mechanism: None,
    keep_alive_s: 10,
    receive_maximum: Some(2),
    topic_alias_maximum: 0,
    packet_bytes_max: 100,
    expiry_s: 0,
};

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn session(is_stored: bool) -> Session {
    let limits = Limits {
        receive_maximum: 3,
        in_flight_max: Some(9),
        topic_bytes_max: 99,
        expiry_s_max: u32::MAX,
        queues_qos0: false,
    };
    let mut session = Session::new(OPTIONS, limits, is_stored, at(0));
    session.liveness.awaits_input(|| at(0));
    session
}

fn bridge() -> Session {
    let mut session = session(true);
    let text = "b mqtt://h out=# in=in/# local.prefix=here/ remote.prefix=there/";
    let definition: highwater_metadata::bridges::BridgeDefinition = text.parse().expect(text);
    let remote = Remote {
        outbound: definition.outbound,
        inbound: definition.inbound,
        ..Remote::default()
    };
    session.connected_to(remote, OPTIONS, at(0));
    session
}

fn message(topic: &str, qos: u8, packet_id: u16) -> Publish<'_> {
    Publish {
        dup: false,
        qos: QoS::from_level(qos).expect("it is a level"),
        retain: false,
        topic,
        packet_id,
        properties: Properties::EMPTY,
        payload: b"",
    }
}

fn publish(qos: u8, packet_id: u16) -> Packet<'static> {
    Packet::Publish(message("a", qos, packet_id))
}

/// Passes `packet` as the shell does, with an append of its own, and describes the result.
fn receive_as(
    session: &mut Session,
    packet: Packet<'_>,
    verdict: Verdict,
) -> Result<String, ReasonCode> {
    let (mut bytes, mut name) = (BytesMut::new(), String::new());
    packet.encode(session.options.version, &mut bytes);
    let received = session.receive(&bytes, &mut name).map_err(|it| it.reason)?;
    let Received::Publish(publish) = received else {
        return Ok(format!("{received:?}"));
    };
    let route = session.admit(&publish, verdict).map_err(|it| it.reason)?;
    if route == Route::ExactlyOnce {
        session
            .stored
            .as_mut()
            .expect("it is stored")
            .ledger
            .accept(publish.packet_id, 0);
    }
    if matches!(route, Route::Writer | Route::ExactlyOnce) {
        session.appended(&publish, true);
    }
    session.check();
    Ok(format!("{route:?} {}", publish.topic))
}

fn receive(session: &mut Session, packet: Packet<'_>) -> String {
    receive_as(session, packet, Verdict::Allowed).expect("it is valid")
}

fn describe(session: &Session, mut bytes: &[u8]) -> String {
    let sender = if session.remote.is_some() {
        Sender::Client
    } else {
        Sender::Server
    };
    let mut packets = Vec::new();
    while let Ok(Some(header)) = FixedHeader::parse(bytes) {
        let packet = bytes.split_off(..header.packet_len()).expect("it is whole");
        let packet = Packet::decode(packet, session.options.version, sender).expect("it is valid");
        let kind = packet.packet_type();
        packets.push(match packet {
            Packet::Publish(it) => format!("{kind} {} {}", it.packet_id, it.topic),
            Packet::PubAck(it) if it.reason != OK => format!("{kind} {:#x}", it.reason.0),
            Packet::PubAck(it) | Packet::PubRec(it) | Packet::PubRel(it) | Packet::PubComp(it) => {
                format!("{kind} {}", it.packet_id)
            }
            _ => kind.to_string(),
        });
    }
    packets.join(", ")
}

fn transmit(session: &mut Session) -> String {
    let mut out = BytesMut::new();
    session.transmit(&mut out);
    describe(session, &out)
}

fn outgoing(topic: &str, qos: u8) -> Outgoing<'_> {
    let publish = message(topic, qos, 0);
    let reference = Reference {
        packet_id: 0,
        qos: publish.qos,
        retain: false,
        partition: TopicIdPartition::new(TopicId::NONE, 0),
        offset: Offset::ZERO,
        checksum: 0,
        ticket: None,
    };
    Outgoing {
        publish,
        reference,
        expiry_ms: None,
    }
}

fn send(session: &mut Session, message: &Outgoing<'_>) -> String {
    let mut out = BytesMut::new();
    session.send(
        message,
        (&mut BytesMut::new(), &mut String::new()),
        &mut out,
    );
    describe(session, &out)
}

fn snapshots(session: &mut Session) -> &mut Snapshots {
    &mut session.stored.as_mut().expect("it is stored").snapshots
}

/// Saves a snapshot. Returns whether the next write had to wait for it.
fn save(session: &mut Session) -> bool {
    let (required, id) = (session.required_snapshot(), snapshots(session).take());
    snapshots(session).saved(id);
    assert_eq!(session.required_snapshot(), None);
    required.is_some()
}

fn subscribe(session: &mut Session, filter: &str, options: SubscriptionOptions) -> u8 {
    session
        .subscribe(
            filter,
            Subscription::of_log((options, None), &Rc::default()),
        )
        .slot
}

#[test]
fn a_response_waits_for_all_earlier_appends() {
    let session = &mut session(false);
    for packet in [publish(0, 0), Packet::PingReq, publish(1, 7)] {
        receive(session, packet);
    }
    assert_eq!(transmit(session), "");
    session.committed();
    assert_eq!(transmit(session), "PINGRESP");
    session.committed();
    assert_eq!(transmit(session), "PUBACK 7");
}

#[test]
fn a_qos2_publish_is_appended_once_until_its_pubrel() {
    let session = &mut session(false);
    let results = [
        publish(2, 1),
        publish(2, 1),
        Packet::PubRel(Ack::new(1, OK)),
        publish(2, 1),
    ]
    .map(|it| receive(session, it));
    assert_eq!(results, ["Writer a", "Done", "Done", "Writer a"]);
    session.committed();
    assert_eq!(transmit(session), "PUBREC 1, PUBREC 1, PUBCOMP 1");
}

#[test]
fn a_stored_session_keeps_its_order_between_the_routes_and_saves_a_release() {
    let (session, release) = (&mut session(true), Packet::PubRel(Ack::new(1, OK)));
    assert_eq!(
        [publish(2, 1), publish(1, 2), release].map(|it| receive(session, it)),
        ["ExactlyOnce a", "Wait a", "Wait"]
    );
    session.committed();
    assert_eq!(
        [publish(1, 2), release].map(|it| receive(session, it)),
        ["Writer a", "Done"]
    );
    assert!(save(session));
}

#[test]
fn a_client_that_exceeds_the_receive_maximum_is_rejected_only_with_qos_2() {
    let session = &mut session(false);
    (1..=3).for_each(|id| drop(receive(session, publish(2, id))));
    assert_eq!(receive(session, publish(1, 4)), "Writer a");
    assert_eq!(
        receive_as(session, publish(2, 5), Verdict::Allowed),
        Err(ReasonCode::RECEIVE_MAXIMUM_EXCEEDED)
    );
}

#[test]
fn a_denied_publish_closes_only_a_connection_that_cannot_be_told() {
    let session = &mut session(false);
    assert!(receive_as(session, publish(1, 1), Verdict::Denied).is_ok());
    assert_eq!(transmit(session), "PUBACK 0x87");
    session.options.version = Version::V311;
    assert_eq!(
        receive_as(session, publish(1, 1), Verdict::Denied),
        Err(ReasonCode::NOT_AUTHORIZED)
    );
}

#[test]
fn the_publish_and_the_pubrel_of_qos2_wait_for_a_snapshot() {
    let session = &mut session(true);
    assert_eq!(
        (send(session, &outgoing("a", 1)), save(session)),
        ("PUBLISH 1 a".into(), false)
    );
    assert_eq!(
        (send(session, &outgoing("a", 2)), save(session)),
        ("PUBLISH 2 a".into(), true)
    );
    receive(session, Packet::PubRec(Ack::new(2, OK)));
    assert_eq!(
        (transmit(session), save(session)),
        ("PUBREL 2".into(), true)
    );
    assert!(!session.can_send(QoS::AtLeastOnce, false));
    receive(session, Packet::PubComp(Ack::new(2, OK)));
    assert!(session.can_send(QoS::AtLeastOnce, false));
}

#[test]
fn the_progress_of_qos1_is_saved_a_second_later() {
    let session = &mut session(true);
    send(session, &outgoing("a", 1));
    assert_eq!(session.next_timeout(|| at(5)), Some(at(1_005)));
    assert!(!snapshots(session).is_due());
    session.handle_timeout(at(1_005), false);
    assert!(snapshots(session).is_due());
}

#[test]
fn an_expired_assignment_is_reported_as_sent() {
    let (session, ticket, mut message) = (
        &mut session(false),
        Ticket {
            member: 1,
            serial: 2,
        },
        outgoing("a", 1),
    );
    (message.reference.ticket, message.expiry_ms) = (Some(ticket), Some((5, 6)));
    assert_eq!(send(session, &message), "");
    assert_eq!(
        session.effects,
        [
            Effect::Expired,
            Effect::AssignmentSent {
                ticket,
                awaits_acknowledgement: false
            }
        ]
    );
}

#[test]
fn a_filter_is_saved_until_its_last_change_is_durable_and_not_if_it_is_unchanged() {
    let (session, options) = (
        &mut session(true),
        SubscriptionOptions::new(QoS::AtLeastOnce),
    );
    subscribe(session, "a", options);
    subscribe(session, "b", options);
    let first = snapshots(session).take();
    session.unsubscribe("b");
    snapshots(session).saved(first);
    assert!(snapshots(session).changed_filters().eq(["b"]));
    assert!(save(session));
    subscribe(
        session,
        "a",
        SubscriptionOptions {
            retain_handling: RetainHandling::Never,
            ..options
        },
    );
    assert!(!save(session));
}

#[test]
fn replays_of_one_filter_have_slots_of_their_own() {
    let (session, options) = (
        &mut session(false),
        SubscriptionOptions::new(QoS::AtMostOnce),
    );
    assert_eq!(
        ["a", "$replay/1h/a", "$replay/2h/a", "$replay/1h/a"]
            .map(|it| subscribe(session, it, options)),
        [0, 1, 2, 1]
    );
}

#[test]
fn the_keep_alive_counts_only_while_the_broker_waits_for_the_client() {
    let session = &mut session(false);
    session.liveness.input_arrived(at(1));
    assert_eq!(session.handle_timeout(at(60_000), false), None);
    session.liveness.awaits_input(|| at(70_000));
    assert_eq!(session.handle_timeout(at(84_999), false), None);
    assert_eq!(
        session.handle_timeout(at(85_000), false),
        Some(End::Closed(ReasonCode::KEEP_ALIVE_TIMEOUT))
    );
}

#[test]
fn after_a_delay_a_stopping_session_waits_for_more_input_only_if_the_window_may_have_been_full() {
    for (len, expected_ms) in [(1_000, 102), (60_000, 590)] {
        let session = &mut session(false);
        session.liveness.stop(ReasonCode::SESSION_TAKEN_OVER, at(0));
        session.liveness.input_arrived(at(0));
        session.liveness.input_delayed(at(90));
        session.liveness.awaits_input(|| at(100));
        session.liveness.set_last_input_len(len);
        let end_ms = (100..1_000).find(|ms| session.handle_timeout(at(*ms), false).is_some());
        assert_eq!(end_ms, Some(expected_ms), "after {len} bytes");
    }
}

#[test]
fn a_taken_over_session_handles_its_last_input_and_sends_its_responses_first() {
    let session = &mut session(false);
    session.liveness.stop(ReasonCode::SESSION_TAKEN_OVER, at(0));
    session.liveness.input_arrived(at(0));
    receive(session, publish(1, 1));
    session.liveness.awaits_input(|| at(0));
    assert_eq!(session.handle_timeout(at(1), false), None);
    let end = session
        .handle_timeout(at(2), false)
        .expect("no more input has arrived");
    session.close(end);
    assert_eq!(transmit(session), "");
    session.committed();
    assert_eq!(transmit(session), "PUBACK 1, DISCONNECT");
}

#[test]
fn a_bridge_replaces_prefixes_takes_only_its_filters_and_pings() {
    let session = &mut bridge();
    assert_eq!(send(session, &outgoing("here/a", 1)), "PUBLISH 1 there/a");
    assert_eq!(
        [("there/in/a", 1), ("there/old", 2)]
            .map(|(name, id)| receive(session, Packet::Publish(message(name, 1, id)))),
        ["Writer here/in/a", "Done"]
    );
    session.committed();
    session.handle_timeout(at(5_000), false);
    assert_eq!(transmit(session), "PUBACK 1, PUBACK 2, PINGREQ");
}

#[test]
fn a_bridge_keeps_a_message_that_exceeds_the_remote_quota() {
    let session = &mut bridge();
    send(session, &outgoing("here/a", 1));
    let rejection = Packet::PubAck(Ack::new(1, ReasonCode::QUOTA_EXCEEDED));
    assert!(receive_as(session, rejection, Verdict::Allowed).is_ok());
    assert_eq!(session.in_flight().len(), 1);
}

#[test]
fn a_resent_publish_is_rejected_again_only_if_it_would_be_stored_after_a_later_one() {
    let resend = |packet_id| {
        Packet::Publish(Publish {
            dup: true,
            ..message("a", 2, packet_id)
        })
    };
    let other = Packet::Publish(Publish {
        dup: true,
        ..message("b", 2, 1)
    });
    let release = || Packet::PubRel(Ack::new(2, OK));
    for (before, packet, expected) in [
        (None, resend(1), "Nowhere a"),
        (None, resend(3), "ExactlyOnce a"),
        (None, publish(2, 1), "ExactlyOnce a"),
        (None, other, "ExactlyOnce b"),
        (Some(release()), resend(1), "ExactlyOnce a"),
    ] {
        // The publishes 1 and 3 are rejected, and 2 is accepted. Another broker resumes the session.
        let (mut old, mut new) = (session(true), session(true));
        let no_room = || Verdict::Invalid(ReasonCode::QUOTA_EXCEEDED, "");
        for (packet_id, verdict) in [(1, no_room()), (2, Verdict::Allowed), (3, no_room())] {
            receive_as(&mut old, publish(2, packet_id), verdict).expect("it is valid");
        }
        let mut out = highwater_codec::Output::new();
        old.stored.expect("it is stored").ledger.encode(&mut out);
        let ledger = Ledger::decode(&mut highwater_codec::Input::new(out.into_bytes()));
        new.stored.as_mut().expect("it is stored").ledger = ledger.expect("it was encoded");
        if let Some(packet) = before {
            receive(&mut new, packet);
        }
        assert_eq!(receive(&mut new, packet), expected);
    }
}
