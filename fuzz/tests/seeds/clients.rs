//! Seeds of the targets `kafka` and `mqtt`.

use bytes::{Buf, BytesMut};
use highwater_fuzz::mqtt::{JWKS, VERSIONS, credential};
use highwater_metadata::settings;
use highwater_protocol_kafka::batch::{self, Codec, WireHeader};
use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_kafka::message::guard::response_apis;
use highwater_protocol_kafka::message::guard::sample::{Sample, put_header};
use highwater_protocol_mqtt::*;
use highwater_sasl::{ClientFirst, ScramClient, ScramHash, bearer_message, plain_message};
use highwater_testbed::{batch_of, message};

use crate::Seeds;

/// Version 3, with the topic `t`, an owned partition and a rack.
pub const SUBSCRIPTION: &[u8] =
    b"\0\x03\0\0\0\x01\0\x01t\0\0\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\x01\0\x01r";
/// Partition 0 of the topic `t`.
pub const ASSIGNMENT: &[u8] = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\0\0\0\0";
/// A payload format, an expiry, a content type, a response topic, correlation data, a user property.
pub const PROPERTIES: Properties<'_> = Properties::from_encoded(
    b"\x01\x01\x02\0\0\x10\0\x03\0\x01c\x08\0\x01r\x09\0\x01d\x26\0\x01k\0\x01v",
);

pub fn add(seeds: &mut Seeds) {
    kafka(seeds);
    kafka_responses(seeds);
    mqtt(seeds);
    transports(seeds);
    logins(seeds);
}

/// A CONNECT with a will and a session expiry.
pub fn connect(version: Version) -> Packet<'static> {
    let will = Will {
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: PROPERTIES,
        topic: "w",
        payload: b"will",
    };
    Packet::Connect(Connect {
        version,
        is_bridge: false,
        clean_start: false,
        keep_alive_s: 600,
        properties: Properties::from_encoded(b"\x11\0\0\x10\0"),
        client_id: "c",
        will: Some(will),
        username: Some("u"),
        password: Some(b"p"),
    })
}

fn kafka_responses(seeds: &mut Seeds) {
    let mut random = highwater_sim_runtime::stream(1, "responses");
    let mut draw = || highwater_sim_runtime::between(&mut random, 0, u64::MAX - 1);
    let words = ["name".to_owned()];
    for (key, versions) in response_apis() {
        for version in versions {
            let mut sample = Sample::new(&mut draw);
            (sample.words, sample.unknown_tags) = (&words, true);
            let header = vec![0; 4 + key.response_header_version(version) as usize];
            let body = sample.response_body(key, version);
            seeds.add(
                "kafka-response",
                [&[key as u8, version as u8][..], &header, &body].concat(),
            );
        }
    }
}

fn kafka(seeds: &mut Seeds) {
    // Length-prefixed requests of eight real clients.
    let mut recorded = &include_bytes!("requests.bin")[..];
    while let Ok(len) = recorded.try_get_u32() {
        seeds.add("kafka-request", recorded.copy_to_bytes(len as usize));
    }
    let mut random = highwater_sim_runtime::stream(1, "requests");
    let mut draw = || highwater_sim_runtime::between(&mut random, 0, u64::MAX - 1);
    for api in &APIS {
        for version in api.served_min..=api.served_max {
            let (mut frame, mut sample) = (BytesMut::new(), Sample::new(&mut draw));
            sample.unknown_tags = true;
            put_header(api.key, version, Some(b"c"), &mut frame);
            seeds.add(
                "kafka-request",
                [&frame[..], &sample.body(api.key, version)].concat(),
            );
        }
    }
    let mut records = batch_of(&["first", "second"]).with_producer(1, 0, 0);
    let names = [
        "k",
        "mqtt.qos",
        "mqtt.retain",
        "mqtt.content-type",
        "mqtt.response-topic",
        "mqtt.correlation-data",
        "mqtt.payload-format",
    ];
    records.records[0].key = Some("a/b".into());
    records.records[0].headers = names
        .map(|name| WireHeader {
            key: name.into(),
            value: Some("1".into()),
        })
        .into();
    for codec in Codec::ALL {
        seeds.add("kafka-batch", batch::write(&records, codec));
    }
    seeds.add("consumer-protocol", SUBSCRIPTION);
    seeds.add("consumer-protocol", ASSIGNMENT);
    for pattern in [
        r"(^orders\..*)|(?i:[a-z_]+\d{1,3}?$)",
        r"(?m).*\beu\B[^[:upper:]]\x31",
        r"\Qorders.\E[\w-.]+\p{Lu}?\PN*",
        "é|.*1.{30}",
    ] {
        seeds.add_parts("pattern", &[pattern, "orders.eu-1", "A_b12", "é", ""]);
    }
    for key in settings::effective_broker_keys()
        .chain(settings::TOPIC_KEYS)
        .chain(settings::group_keys())
    {
        for value in [key.default.unwrap_or("1"), "a/+/# -> t", "0:1,1:2"] {
            seeds.add_if_accepted("setting", format!("{}={value}", key.name).as_bytes());
        }
    }
    seeds.add(
        "setting",
        "mqtt.bridges=b mqtts://h:1 out=a/# in=b/# remote.prefix=c/ user=u password.file=p",
    );
}

fn mqtt(seeds: &mut Seeds) {
    for version in VERSIONS {
        for packet in [
            connect(version),
            Packet::Publish(Publish {
                properties: PROPERTIES,
                ..message("a/b", 2, 1)
            }),
            Packet::PingReq,
        ] {
            let mut out = BytesMut::new();
            packet.encode(version, &mut out);
            seeds.add("mqtt-packet", out);
        }
    }
    // CONNACK, PUBACK, PUBREL, SUBSCRIBE, SUBACK, UNSUBSCRIBE, DISCONNECT and AUTH.
    for packet in [
        &b"\x20\x06\0\0\x03\x21\0\x09"[..],
        b"\x40\x08\0\x01\x10\x04\x1f\0\x01r",
        b"\x62\x02\0\x01",
        b"\x82\x09\0\x01\x02\x0b\x01\0\x01#\x01",
        b"\x90\x04\0\x01\0\x01",
        b"\xa2\x06\0\x01\0\0\x01#",
        b"\xe0\x02\x04\0",
        b"\xf0\x06\x18\x04\x15\0\x01m",
    ] {
        seeds.add("mqtt-packet", packet);
    }
    for filter in [
        "$share/g/a/+",
        "$replay/5m/#",
        "$replay/2026-01-01T00:00:00Z/a",
    ] {
        seeds.add("mqtt-filter", filter);
    }
}

/// The broker has no encoders for these.
fn transports(seeds: &mut Seeds) {
    seeds.add(
        "websocket-handshake",
        "GET /mqtt HTTP/1.1\r\nHost: h:1\r\nOrigin: http://[::1]:2\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: mqtt\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
    );
    seeds.add(
        "websocket-frames",
        b"\x02\x81maska\x89\x81maskb\x80\xfe\0\x01maskc\x88\x80mask",
    );
    seeds.add("proxy-header", "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n");
    seeds.add("proxy-header", "PROXY TCP6 ::1 ::2 1 2\r\n");
    seeds.add(
        "proxy-header",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10aaaabbbbccdd\x04\0\x01x",
    );
    seeds.add("http-authorization", "Basic dTpw");
    seeds.add("http-authorization", "Bearer a.b.c");
    seeds.add("http-cursor", b"0123456789abcdef\0\x01\x09\0\x05");
}

fn logins(seeds: &mut Seeds) {
    let certified = rcgen::generate_simple_self_signed(["h".to_owned()]).expect("a valid name");
    seeds.add("certificate", certified.cert.der());
    // max_fragment_length, and record_size_limit after an unknown extension.
    for extensions in [&[0, 1, 0, 1, 2][..], &[0, 9, 0, 0, 0, 28, 0, 2, 2, 1]] {
        let len = extensions.len() as u8;
        let hello = [&[1, 0, 0, 40 + len][..], &[0; 39], &[len], extensions].concat();
        for fragment_len in [16, 255] {
            let record = |it: &[u8]| [&[22, 3, 3, 0, it.len() as u8], it].concat();
            let records = hello.chunks(fragment_len).flat_map(record);
            seeds.add("tls-client-hello", Vec::from_iter(records));
        }
    }
    seeds.add("sasl", plain_message("user", b"password"));
    seeds.add("sasl", bearer_message("eyJhbGciOiJFZERTQSJ9.e30.AAAA"));
    seeds.add("sasl", credential().to_text());
    let (client, first) = ScramClient::start(ScramHash::Sha256, "a=b,c", [1; 24]);
    let (_, challenge) = ClientFirst::parse(&first)
        .expect("valid")
        .challenge(credential(), [2; 24]);
    let (_, last) = client.respond(&challenge, b"password").expect("valid");
    seeds.add_parts("scram", &[first, challenge, last]);
    seeds.add_parts(
        "jwt",
        &[
            r#"{"alg":"EdDSA","kid":"k"}"#,
            r#"{"sub":"u","exp":2e3,"nbf":1,"aud":["a"],"iss":"i"}"#,
        ],
    );
    seeds.add("jwks", JWKS);
    seeds.add(
        "jwks",
        r#"{"keys":[{"kty":"RSA","use":"sig","alg":"RS256","n":"AQAB","e":"AQAB"}]}"#,
    );
    seeds.add(
        "jwks",
        r#"{"keys":[{"kty":"EC","crv":"P-256","x":"AQAB","y":"AQAB"}]}"#,
    );
}
