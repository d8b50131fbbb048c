//! The exact bytes of every packet type in every version, and of every property.

use bytes::BytesMut;

use super::{VERSIONS, bytes, encoded, encoded_properties};
use crate::Sender::{Client, Server};
use crate::Version::{V5, V31, V311};
use crate::*;

const NONE: Properties<'_> = Properties::EMPTY;
/// The user property `k` = `v`.
const USER: Properties<'_> = Properties::from_encoded(b"\x26\0\x01k\0\x01v");

const CONNECT: Connect<'_> = Connect {
    version: V311,
    is_bridge: false,
    clean_start: true,
    keep_alive_s: 60,
    properties: NONE,
    client_id: "c",
    will: None,
    username: None,
    password: None,
};
const PUBLISH: Publish<'_> = Publish {
    dup: false,
    qos: QoS::AtMostOnce,
    retain: false,
    topic: "a/b",
    packet_id: 0,
    properties: NONE,
    payload: b"\xFF\0",
};

#[track_caller]
fn check(packet: Packet<'_>, version: Version, sender: Sender, words: &str) {
    let expected = bytes(words);
    assert_eq!(encoded(&packet, version), expected, "{version:?}");
    assert_eq!(
        Packet::decode(&expected, version, sender),
        Ok(packet),
        "{version:?}"
    );
}

/// Checks MQTT 3.1 and 3.1.1.
#[track_caller]
fn check_v3(packet: Packet<'_>, sender: Sender, words: &str) {
    check(packet, V31, sender, words);
    check(packet, V311, sender, words);
}

fn connack(session_present: bool, reason: u8, properties: Properties<'_>) -> Packet<'_> {
    Packet::ConnAck(ConnAck {
        session_present,
        reason: ReasonCode(reason),
        properties,
    })
}

#[test]
fn connect_has_its_golden_bytes() {
    for (version, is_bridge, words) in [
        (V31, false, "10 0F 'MQIsdp' 03 02 003C 'c'"),
        (V31, true, "10 0F 'MQIsdp' 83 02 003C 'c'"),
        (V311, false, "10 0D 'MQTT' 04 02 003C 'c'"),
        (V311, true, "10 0D 'MQTT' 84 02 003C 'c'"),
        (V5, false, "10 0E 'MQTT' 05 02 003C 00 'c'"),
    ] {
        for ignored in VERSIONS {
            check(
                Packet::Connect(Connect {
                    version,
                    is_bridge,
                    ..CONNECT
                }),
                ignored,
                Client,
                words,
            );
        }
    }
    let will = Will {
        qos: QoS::ExactlyOnce,
        retain: true,
        properties: NONE,
        topic: "w",
        payload: b"m",
    };
    let mut full = Connect {
        clean_start: false,
        will: Some(will),
        username: Some("u"),
        password: Some(b"p"),
        ..CONNECT
    };
    check(
        Packet::Connect(full),
        V311,
        Client,
        "10 19 'MQTT' 04 F4 003C 'c' 'w' 'm' 'u' 'p'",
    );
    let properties = Properties::from_encoded(b"\x18\0\0\0\x09");
    (full.version, full.properties, full.username) = (V5, USER, None);
    full.will = Some(Will { properties, ..will });
    let words = "10 24 'MQTT' 05 74 003C 07 26 'k' 'v' 'c' 05 18 00000009 'w' 'm' 'p'";
    check(Packet::Connect(full), V5, Client, words);
}

#[test]
fn peek_version_reads_a_connect_that_does_not_decode() {
    for (words, expected) in [
        ("10 7F 'MQIsdp' 83", Some(V31)),
        ("10 08 'MQTT' 04 FF", Some(V311)),
        ("10 07 'MQTT' 05", Some(V5)),
        ("10 07 'MQTT' 03", Some(V31)),
        ("10 07 'MQTT' 06", None),
        ("10 07 'HTTP' 04", None),
        ("10 06 'MQTT'", None),
        ("30 07 'MQTT' 04", None),
        ("", None),
    ] {
        assert_eq!(Connect::peek_version(&bytes(words)), expected, "{words}");
    }
}

#[test]
fn connack_has_its_golden_bytes() {
    check(connack(true, 0, NONE), V311, Server, "20 02 01 00");
    check(connack(true, 0, NONE), V5, Server, "20 03 01 00 00");
    check(
        connack(false, 0x89, USER),
        V5,
        Server,
        "20 0A 00 89 07 26 'k' 'v'",
    );
    for (code, reason) in [0, 0x84, 0x85, 0x88, 0x86, 0x87].into_iter().enumerate() {
        check_v3(
            connack(false, reason, NONE),
            Server,
            &format!("20 02 00 0{code}"),
        );
    }
}

#[test]
fn publish_has_its_golden_bytes() {
    check_v3(Packet::Publish(PUBLISH), Client, "30 07 'a/b' FF00");
    check(Packet::Publish(PUBLISH), V5, Client, "30 08 'a/b' 00 FF00");
    let mut publish = Publish {
        dup: true,
        qos: QoS::ExactlyOnce,
        retain: true,
        packet_id: 0x0102,
        ..PUBLISH
    };
    check_v3(Packet::Publish(publish), Server, "3D 09 'a/b' 0102 FF00");
    (publish.topic, publish.properties) = ("", Properties::from_encoded(b"\x23\0\x07"));
    check(
        Packet::Publish(publish),
        V5,
        Server,
        "3D 0A '' 0102 03 230007 FF00",
    );
}

#[test]
fn encode_head_writes_extra_properties_first_and_counts_the_payload() {
    let publish = Publish {
        qos: QoS::AtLeastOnce,
        packet_id: 9,
        properties: USER,
        ..PUBLISH
    };
    let extra = Properties::from_encoded(b"\x0B\x05");
    for (version, words) in [
        (V311, "32 09 'a/b' 0009"),
        (V5, "32 13 'a/b' 0009 09 0B05 26 'k' 'v'"),
    ] {
        let mut head = BytesMut::new();
        publish.encode_head(version, extra, &mut head);
        assert_eq!(head, bytes(words));
        assert_eq!(publish.packet_len(version, extra), head.len() + 2);
    }
}

#[test]
fn remaining_length_grows_at_the_documented_sizes() {
    for (remaining_len, words) in [
        (127, "7F"),
        (128, "8001"),
        (16_383, "FF7F"),
        (16_384, "808001"),
        (2_097_151, "FFFF7F"),
        (2_097_152, "80808001"),
    ] {
        let length = bytes(words);
        let filler = vec![1; remaining_len];
        let publish = Publish {
            payload: &filler[6..],
            ..PUBLISH
        };
        let suback = SubAck {
            packet_id: 1,
            properties: NONE,
            reasons: &filler[3..],
        };
        for packet in [Packet::Publish(publish), Packet::SubAck(suback)] {
            let packet = encoded(&packet, V5);
            assert_eq!(packet[1..=length.len()], length);
            let header = FixedHeader::parse(&packet).unwrap().unwrap();
            assert_eq!(header.remaining_len, remaining_len);
            assert_eq!(header.packet_len(), packet.len());
            assert_eq!(publish.packet_len(V5, NONE), packet.len());
        }
    }
    let largest = FixedHeader::parse(&bytes("30 FFFFFF7F")).unwrap().unwrap();
    assert_eq!(largest.packet_len(), PACKET_BYTES_MAX);
}

#[test]
fn acknowledgements_have_their_golden_bytes() {
    let types: [(fn(Ack<'static>) -> Packet<'static>, _, _); 4] = [
        (Packet::PubAck, "40", 0x87),
        (Packet::PubRec, "50", 0x10),
        (Packet::PubRel, "62", 0x92),
        (Packet::PubComp, "70", 0x92),
    ];
    for (packet, first, code) in types {
        let success = Ack::new(0x0102, ReasonCode::SUCCESS);
        for version in VERSIONS {
            check(
                packet(success),
                version,
                Client,
                &format!("{first} 02 0102"),
            );
        }
        let other = Ack::new(0x0102, ReasonCode(code));
        check(
            packet(other),
            V5,
            Server,
            &format!("{first} 03 0102 {code:X}"),
        );
        let words = format!("{first} 0B 0102 00 07 26 'k' 'v'");
        check(
            packet(Ack {
                properties: USER,
                ..success
            }),
            V5,
            Server,
            &words,
        );
    }
}

#[test]
fn subscribe_has_its_golden_bytes() {
    let subscribe = |properties, filters| {
        let filters = SubscribeFilters::from_encoded(filters);
        Packet::Subscribe(Subscribe {
            packet_id: 7,
            properties,
            filters,
        })
    };
    let plain = ("a/+", SubscriptionOptions::new(QoS::AtLeastOnce));
    let all = SubscriptionOptions {
        qos: QoS::ExactlyOnce,
        no_local: true,
        retain_as_published: true,
        retain_handling: RetainHandling::Never,
    };
    let if_new = SubscriptionOptions {
        no_local: false,
        retain_handling: RetainHandling::IfNew,
        ..all
    };
    let entries = [plain, ("#", all), ("b", if_new)];
    let mut filters = BytesMut::new();
    for (filter, options) in entries {
        SubscribeFilters::put(filter, options, &mut filters);
    }
    assert!(SubscribeFilters::from_encoded(&filters).eq(entries));
    check_v3(
        subscribe(NONE, &filters[..6]),
        Client,
        "82 08 0007 'a/+' 01",
    );
    let packet = subscribe(USER, &filters);
    check(
        packet,
        V5,
        Client,
        "82 18 0007 07 26 'k' 'v' 'a/+' 01 '#' 2E 'b' 1A",
    );
    assert_eq!(
        encoded(&packet, V311),
        bytes("82 10 0007 'a/+' 01 '#' 02 'b' 02")
    );
}

#[test]
fn unsubscribe_has_its_golden_bytes() {
    let mut filters = BytesMut::new();
    UnsubscribeFilters::put("a/+", &mut filters);
    UnsubscribeFilters::put("#", &mut filters);
    let filters = UnsubscribeFilters::from_encoded(&filters);
    assert!(filters.eq(["a/+", "#"]));
    let packet = Packet::Unsubscribe(Unsubscribe {
        packet_id: 7,
        properties: NONE,
        filters,
    });
    check_v3(packet, Client, "A2 0A 0007 'a/+' '#'");
    check(packet, V5, Client, "A2 0B 0007 00 'a/+' '#'");
}

#[test]
fn suback_and_unsuback_have_their_golden_bytes() {
    let ack = |reasons| SubAck {
        packet_id: 7,
        properties: NONE,
        reasons,
    };
    check_v3(Packet::SubAck(ack(&[2, 0x80])), Server, "90 04 0007 02 80");
    check(
        Packet::SubAck(ack(&[2, 0x8F])),
        V5,
        Server,
        "90 05 0007 00 02 8F",
    );
    check_v3(Packet::UnsubAck(ack(&[])), Server, "B0 02 0007");
    check(
        Packet::UnsubAck(ack(&[0, 0x11])),
        V5,
        Server,
        "B0 05 0007 00 00 11",
    );
}

#[test]
fn ping_disconnect_and_auth_have_their_golden_bytes() {
    let plain = |code| Reason::new(ReasonCode(code));
    for version in VERSIONS {
        check(Packet::PingReq, version, Client, "C0 00");
        check(Packet::PingResp, version, Server, "D0 00");
        check(Packet::Disconnect(plain(0)), version, Client, "E0 00");
    }
    check(Packet::Disconnect(plain(0x8E)), V5, Server, "E0 01 8E");
    let disconnect = Packet::Disconnect(Reason {
        properties: USER,
        ..plain(4)
    });
    check(disconnect, V5, Client, "E0 09 04 07 26 'k' 'v'");
    check(Packet::Auth(plain(0)), V5, Server, "F0 00");
    let properties = Properties::from_encoded(b"\x15\0\x01m");
    check(
        Packet::Auth(Reason {
            properties,
            ..plain(0x19)
        }),
        V5,
        Client,
        "F0 06 19 04 15 'm'",
    );
}

#[test]
fn earlier_versions_omit_or_map_what_they_cannot_express() {
    let suback = SubAck {
        packet_id: 7,
        properties: USER,
        reasons: &[1, 0x8F],
    };
    let reason = ReasonCode::NOT_AUTHORIZED;
    for (packet, words) in [
        (
            Packet::Connect(Connect {
                properties: USER,
                ..CONNECT
            }),
            "10 0D 'MQTT' 04 02 003C 'c'",
        ),
        (connack(false, 0x89, USER), "20 02 00 03"),
        (connack(false, 0x8A, USER), "20 02 00 05"),
        (connack(false, 0x8C, USER), "20 02 00 05"),
        (
            Packet::Publish(Publish {
                properties: USER,
                ..PUBLISH
            }),
            "30 07 'a/b' FF00",
        ),
        (
            Packet::PubAck(Ack {
                packet_id: 7,
                reason,
                properties: USER,
            }),
            "40 02 0007",
        ),
        (Packet::SubAck(suback), "90 04 0007 01 80"),
        (Packet::UnsubAck(suback), "B0 02 0007"),
        (
            Packet::Disconnect(Reason {
                reason,
                properties: USER,
            }),
            "E0 00",
        ),
    ] {
        assert_eq!(encoded(&packet, V311), bytes(words), "{packet:?}");
    }
    assert_eq!(encoded(&connack(true, 0, NONE), V31), bytes("20 02 00 00"));
}

#[test]
fn every_property_has_its_golden_bytes() {
    use Property::*;
    for (property, words) in [
        (PayloadFormatIndicator(1), "01 01"),
        (MessageExpiryInterval(0x0102_0304), "02 01020304"),
        (ContentType("t"), "03 't'"),
        (ResponseTopic("t"), "08 't'"),
        (CorrelationData(b"\0"), "09 0001 00"),
        (SubscriptionIdentifier(268_435_455), "0B FFFFFF7F"),
        (SessionExpiryInterval(1), "11 00000001"),
        (AssignedClientIdentifier("c"), "12 'c'"),
        (ServerKeepAlive(0x0102), "13 0102"),
        (AuthenticationMethod("m"), "15 'm'"),
        (AuthenticationData(b"\xFF"), "16 0001 FF"),
        (RequestProblemInformation(false), "17 00"),
        (WillDelayInterval(2), "18 00000002"),
        (RequestResponseInformation(true), "19 01"),
        (ResponseInformation("i"), "1A 'i'"),
        (ServerReference("s"), "1C 's'"),
        (ReasonString(""), "1F ''"),
        (ReceiveMaximum(3), "21 0003"),
        (TopicAliasMaximum(4), "22 0004"),
        (TopicAlias(5), "23 0005"),
        (MaximumQos(QoS::AtLeastOnce), "24 01"),
        (RetainAvailable(true), "25 01"),
        (UserProperty("k", "v"), "26 'k' 'v'"),
        (MaximumPacketSize(6), "27 00000006"),
        (WildcardSubscriptionAvailable(false), "28 00"),
        (SubscriptionIdentifiersAvailable(true), "29 01"),
        (SharedSubscriptionAvailable(false), "2A 00"),
    ] {
        assert_eq!(
            encoded_properties(&[property]),
            bytes(words),
            "{property:?}"
        );
        assert!(
            Properties::from_encoded(&bytes(words)).eq([property]),
            "{property:?}"
        );
    }
}

#[test]
fn reason_codes_and_packet_types_display_their_standard_names() {
    assert_eq!(
        ReasonCode::SESSION_TAKEN_OVER.to_string(),
        "0x8E (session taken over)"
    );
    assert_eq!(ReasonCode(3).to_string(), "0x03 (unknown reason code)");
    assert_eq!(PacketType::PubAck.to_string(), "PUBACK");
}
