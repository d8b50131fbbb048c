//! Invalid packets with their errors and reason codes, and valid packets that resemble them.

use super::{bytes, framed};
use crate::DecodeError::{self, *};
use crate::PacketType::*;
use crate::Sender::{self, Client, Server};
use crate::Version::{self, V5, V31, V311};
use crate::{FixedHeader, Packet, ReasonCode};

/// Decodes the first byte and body in `words`; the remaining length is inserted.
fn decode(words: &str, version: Version, sender: Sender) -> Result<(), DecodeError> {
    let bytes = bytes(words);
    Packet::decode(&framed(bytes[0], &bytes[1..]), version, sender).map(drop)
}

#[track_caller]
fn check(version: Version, sender: Sender, cases: &[(&str, u8, DecodeError)]) {
    for &(words, code, error) in cases {
        assert_eq!(decode(words, version, sender), Err(error), "{words}");
        assert_eq!(error.reason_code(), ReasonCode(code), "{words}");
    }
}

#[test]
fn an_invalid_fixed_header_fails_at_its_first_invalid_byte() {
    for (words, code, error) in [
        ("00", 0x82, ReservedPacketType),
        ("36", 0x81, HeaderFlags(Publish, 6)),
        ("38", 0x81, HeaderFlags(Publish, 8)),
        ("41", 0x81, HeaderFlags(PubAck, 1)),
        ("64", 0x81, HeaderFlags(PubRel, 4)),
        ("83", 0x81, HeaderFlags(Subscribe, 3)),
        ("E8", 0x81, HeaderFlags(Disconnect, 8)),
        ("30 FF FF FF 80", 0x81, VariableByteInteger),
    ] {
        let input = bytes(words);
        assert_eq!(
            FixedHeader::parse(&input[..input.len() - 1]),
            Ok(None),
            "{words}"
        );
        assert_eq!(FixedHeader::parse(&input), Err(error), "{words}");
        assert_eq!(error.reason_code(), ReasonCode(code), "{words}");
    }
}

#[test]
fn only_mqtt_5_rejects_a_padded_remaining_length() {
    let padded = bytes("C0 80 00");
    assert_eq!(
        [V31, V311, V5].map(|version| Packet::decode(&padded, version, Client).err()),
        [None, None, Some(VariableByteInteger)]
    );
}

#[test]
fn decode_rejects_bytes_behind_the_packet() {
    assert_eq!(
        Packet::decode(&bytes("30 03 'a' 00"), V311, Client),
        Err(TrailingBytes(1))
    );
}

#[test]
fn an_invalid_connect_is_rejected() {
    check(
        V5,
        Client,
        &[
            ("10 'MQTX' 04 02 0000 'c'", 0x81, ProtocolName),
            ("10 'MQTT' 06", 0x84, ProtocolLevel(6)),
            ("10 'MQTT' 85", 0x84, ProtocolLevel(0x85)),
            ("10 'MQTT' 03 02 0000 'c'", 0x84, ProtocolLevel(3)),
            ("10 'MQIsdp' 04 02 0000 'c'", 0x84, ProtocolLevel(4)),
            ("14 'MQTT' 04 02 0000 'c'", 0x81, HeaderFlags(Connect, 4)),
            ("10 'MQTT' 04 03 0000 'c'", 0x81, ConnectFlags(0x03)),
            ("10 'MQTT' 04 08 0000 'c'", 0x81, ConnectFlags(0x08)),
            ("10 'MQTT' 04 20 0000 'c'", 0x81, ConnectFlags(0x20)),
            ("10 'MQTT' 04 1C 0000 'c' 't' 'm'", 0x81, ConnectFlags(0x1C)),
            ("10 'MQTT' 04 40 0000 'c' 'p'", 0x81, ConnectFlags(0x40)),
            ("10 'MQTT' 04 80 0000 'c'", 0x81, Truncated("user name")),
            ("10 'MQTT' 04 02 0000 'c' 'u'", 0x81, TrailingBytes(3)),
            (
                "10 'MQTT' 04 02 0000 '\0'",
                0x81,
                InvalidString("client identifier"),
            ),
            ("10 'MQTT' 05 02 0000 00 '\0'", 0x85, InvalidClientId),
            ("10 'MQTT' 04 04 0000 'c' 'a/#' 'm'", 0x90, InvalidWillTopic),
            ("10 'MQTT' 04 04 0000 'c' '' 'm'", 0x90, InvalidWillTopic),
            (
                "10 'MQTT' 05 02 0000 04 16 'd' 'c'",
                0x82,
                MissingAuthenticationMethod(Connect),
            ),
            (
                "10 'MQTT' 05 02 0000 03 21 0000 'c'",
                0x82,
                PropertyValue(0x21, 0),
            ),
            (
                "10 'MQTT' 05 02 0000 05 27 00000000 'c'",
                0x82,
                PropertyValue(0x27, 0),
            ),
            (
                "10 'MQTT' 05 02 0000 02 17 02 'c'",
                0x82,
                PropertyValue(0x17, 2),
            ),
            (
                "10 'MQTT' 05 02 0000 05 18 00000001 'c'",
                0x81,
                MisplacedProperty(Connect, 0x18),
            ),
            (
                "10 'MQTT' 05 04 0000 00 'c' 03 23 0001 't' ''",
                0x81,
                MisplacedProperty(Connect, 0x23),
            ),
        ],
    );
}

#[test]
fn an_invalid_publish_is_rejected() {
    check(
        V5,
        Client,
        &[
            ("30 'a/+' 00", 0x81, WildcardInTopic),
            ("30 'a#' 00", 0x81, WildcardInTopic),
            ("30 '' 00", 0x82, MissingTopic),
            ("32 'a' 0000 00", 0x82, ZeroPacketId(Publish)),
            ("30 'a'", 0x81, Truncated("property length")),
            ("30 'a' 02 01", 0x81, Truncated("property list")),
            ("30 'a' 02 23 00 01", 0x81, Truncated("value of a property")),
            ("30 'a' 8000", 0x81, VariableByteInteger),
            ("30 'a' 02 04 00", 0x81, UnknownProperty(4)),
            ("30 'a' 03 1F ''", 0x81, MisplacedProperty(Publish, 0x1F)),
            ("30 'a' 04 0100 0100", 0x82, DuplicateProperty(1)),
            ("30 'a' 02 01 02", 0x82, PropertyValue(1, 2)),
            ("30 'a' 03 23 0000", 0x94, ZeroTopicAlias),
            ("30 'a' 04 08 '#'", 0x82, InvalidResponseTopic),
            ("30 'a' 03 08 ''", 0x82, InvalidResponseTopic),
            ("30 'a' 02 0B 01", 0x82, UnexpectedProperty(Publish, 0x0B)),
        ],
    );
}

#[test]
fn other_invalid_packets_of_a_client_are_rejected() {
    check(
        V5,
        Client,
        &[
            ("20 00 00 00", 0x82, UnexpectedPacketType(ConnAck)),
            ("D0", 0x82, UnexpectedPacketType(PingResp)),
            ("40 0000", 0x82, ZeroPacketId(PubAck)),
            (
                "40 0001 92",
                0x82,
                UnexpectedReasonCode(PubAck, ReasonCode(0x92)),
            ),
            (
                "62 0001 80",
                0x82,
                UnexpectedReasonCode(PubRel, ReasonCode(0x80)),
            ),
            ("70 0001 00 00 00", 0x81, TrailingBytes(1)),
            ("82 0000 00 'a' 00", 0x81, ZeroPacketId(Subscribe)),
            ("82 0001 00", 0x82, EmptyPayload(Subscribe)),
            ("82 0001 00 'a' 00 '' 00", 0x81, EmptyFilter),
            ("82 0001 00 'a' 40", 0x81, ReservedOptions(0x40)),
            ("82 0001 00 'a' 03", 0x82, InvalidOptions(0x03)),
            ("82 0001 00 'a' 30", 0x82, InvalidOptions(0x30)),
            ("82 0001 00 '$share/g/a' 04", 0x82, SharedNoLocal),
            ("82 0001 02 0B00 'a' 00", 0x82, PropertyValue(0x0B, 0)),
            ("82 0001 04 0B01 0B02 'a' 00", 0x82, DuplicateProperty(0x0B)),
            ("A2 0001 00", 0x82, EmptyPayload(Unsubscribe)),
            ("A2 0001 00 'a' ''", 0x81, EmptyFilter),
            ("C0 00", 0x81, TrailingBytes(1)),
            (
                "E0 8E",
                0x82,
                UnexpectedReasonCode(Disconnect, ReasonCode(0x8E)),
            ),
            ("F0", 0x82, UnexpectedReasonCode(Auth, ReasonCode(0))),
            ("F0 18 00", 0x82, MissingAuthenticationMethod(Auth)),
        ],
    );
    check(
        V311,
        Client,
        &[
            ("30 ''", 0x82, MissingTopic),
            ("40 0001 00", 0x81, TrailingBytes(1)),
            ("60 0001", 0x81, HeaderFlags(PubRel, 0)),
            ("6A 0001", 0x81, HeaderFlags(PubRel, 0x0A)),
            ("82 0001 'a' 04", 0x81, ReservedOptions(4)),
            ("E0 00", 0x81, TrailingBytes(1)),
            ("F0", 0x82, UnexpectedPacketType(Auth)),
        ],
    );
}

#[test]
fn invalid_packets_of_a_server_are_rejected() {
    check(
        V5,
        Server,
        &[
            ("C0", 0x82, UnexpectedPacketType(PingReq)),
            ("20 02 00 00", 0x81, ConnAckFlags(2)),
            ("20 01 87 00", 0x81, ConnAckFlags(1)),
            (
                "20 00 01 00",
                0x82,
                UnexpectedReasonCode(ConnAck, ReasonCode(1)),
            ),
            ("20 00 00 02 24 02", 0x82, PropertyValue(0x24, 2)),
            ("90 0001 00", 0x82, EmptyPayload(SubAck)),
            (
                "B0 0001 00 00 01",
                0x82,
                UnexpectedReasonCode(UnsubAck, ReasonCode(1)),
            ),
            (
                "E0 04",
                0x82,
                UnexpectedReasonCode(Disconnect, ReasonCode(4)),
            ),
            (
                "E0 88",
                0x82,
                UnexpectedReasonCode(Disconnect, ReasonCode(0x88)),
            ),
            (
                "E0 00 05 11 00000001",
                0x82,
                UnexpectedProperty(Disconnect, 0x11),
            ),
        ],
    );
    check(
        V311,
        Server,
        &[
            (
                "20 00 06",
                0x82,
                UnexpectedReasonCode(ConnAck, ReasonCode(6)),
            ),
            (
                "90 0001 8F",
                0x82,
                UnexpectedReasonCode(SubAck, ReasonCode(0x8F)),
            ),
            ("B0 0001 00", 0x81, TrailingBytes(1)),
            ("E0", 0x82, UnexpectedPacketType(Disconnect)),
        ],
    );
}

#[test]
fn only_a_server_may_send_control_characters_and_noncharacters() {
    let invalid = Err(InvalidString("topic name"));
    for character in "\u{1}\u{1F}\u{7F}\u{9F}\u{FDD0}\u{FDEF}\u{FFFE}\u{10FFFF}".chars() {
        let words = format!("30 'a{character}'");
        assert_eq!(decode(&words, V311, Client), invalid, "{character:?}");
        assert_eq!(decode(&words, V311, Server), Ok(()), "{character:?}");
    }
    // U+0000, its overlong form, a surrogate, and an incomplete character.
    for words in ["30 0001 00", "30 0002 C080", "30 0003 EDA080", "30 0001 C3"] {
        assert_eq!(decode(words, V311, Client), invalid, "{words}");
        assert_eq!(decode(words, V311, Server), invalid, "{words}");
    }
}

#[test]
fn unusual_valid_packets_are_accepted() {
    for (version, sender, words) in [
        (V31, Client, "14 'MQIsdp' 03 21 0000 'c'"),
        (V31, Client, "10 'MQIsdp' 03 C2 0000 'c'"),
        (V31, Client, "10 'MQIsdp' 03 C2 0000 'c' 'u'"),
        (V31, Client, "60 0001"),
        (V31, Client, "6A 0001"),
        (V31, Client, "8A 0001 'a' 00"),
        (V31, Client, "AA 0001 'a'"),
        (V31, Server, "20 FF 00"),
        (V311, Client, "10 'MQTT' 04 00 0000 ''"),
        (
            V311,
            Client,
            "30 '~\u{A0}\u{FDCF}\u{FDF0}\u{FEFF}\u{FFFD}\u{10000}'",
        ),
        (V5, Client, "10 'MQTT' 05 02 0000 08 16 'd' 15 'm' ''"),
        (V5, Client, "40 0001 00"),
        (V5, Client, "40 0001 10 00"),
        (V5, Client, "82 0001 00 'a#/+b' 00"),
        (V5, Client, "E0 00 00"),
        (V5, Server, "30 'a' 04 0B01 0B01"),
    ] {
        assert_eq!(decode(words, version, sender), Ok(()), "{words}");
    }
}
