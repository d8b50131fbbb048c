//! What an MQTT client sends, and the transports and logins of all listeners.

use std::sync::OnceLock;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use bytes::{Bytes, BytesMut};
use highwater_frontend_mqtt::fuzz;
use highwater_protocol_mqtt::{
    Connect, FixedHeader, Packet, Sender, SubscribeFilters, Version, topic,
};
use highwater_sasl::{
    ClientFirst, Credential, Jwks, ScramClient, ScramHash, TokenRules, bearer_message,
    bearer_token, plain_login, plain_message,
};
use highwater_sim_runtime::TestRuntime;
use ring::signature::Ed25519KeyPair;

use crate::{Decoder, memory, parts};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("mqtt-packet", packet),
    Decoder::new("mqtt-filter", filter),
    Decoder::new("websocket-handshake", fuzz::websocket_handshake),
    Decoder::new("websocket-frames", fuzz::websocket_frames),
    Decoder::new("proxy-header", proxy_header),
    Decoder::new("certificate", highwater_real_runtime::tls::fuzz::subject),
    Decoder::new("sasl", sasl),
    Decoder::new("scram", scram),
    Decoder::new("jwt", jwt),
    Decoder::new("jwks", |input| Jwks::parse(input).is_ok()),
    Decoder::new("http-authorization", |input| {
        str::from_utf8(input).is_ok_and(highwater_http::fuzz::authorization)
    }),
    Decoder::new("http-cursor", |input| {
        highwater_server::browser::fuzz::cursor(&BASE64.encode(input))
    }),
    Decoder::new(
        "tls-client-hello",
        highwater_real_runtime::tls::fuzz::client_hello,
    ),
];

/// The versions of MQTT.
pub const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];

/// The public key of the Ed25519 private key that consists of 32 bytes of value 1.
pub const JWKS: &[u8] = br#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k",
    "x":"iojj3XQJ8ZX9UtstPLpdcspnCb8dlBIb83SIAbQPb1w"}]}"#;

/// Decodes the packet as it is, and with a corrected remaining length.
fn packet(input: &[u8]) -> bool {
    let Ok(Some(header)) = FixedHeader::parse(input) else {
        return framed_packet(input);
    };
    let body = &input[header.header_len..];
    let (mut framed, mut len) = (vec![header.first_byte], body.len());
    while len >= 0x80 {
        framed.push(len as u8 | 0x80);
        len >>= 7;
    }
    framed.push(len as u8);
    framed.extend_from_slice(body);
    (framed != input && framed_packet(input)) | framed_packet(&framed)
}

fn framed_packet(input: &[u8]) -> bool {
    let (peeked, mut is_accepted) = (Connect::peek_version(input), false);
    for version in VERSIONS {
        for sender in [Sender::Client, Sender::Server] {
            if let Ok(packet) = memory::at_most(0, || Packet::decode(input, version, sender)) {
                let mut again = BytesMut::new();
                packet.encode(version, &mut again);
                assert_eq!(Packet::decode(&again, version, sender), Ok(packet));
                assert!(again.len() <= input.len());
                check_views(packet, peeked);
                is_accepted = true;
            }
        }
    }
    is_accepted
}

/// Checks that the iterators yield all that was validated, and the result of `peek_version`.
fn check_views(packet: Packet<'_>, peeked: Option<Version>) {
    let properties = match packet {
        Packet::Connect(connect) => {
            assert_eq!(peeked, Some(connect.version));
            connect.properties
        }
        Packet::Subscribe(subscribe) => {
            let mut out = BytesMut::new();
            for (filter, options) in subscribe.filters {
                SubscribeFilters::put(filter, options, &mut out);
            }
            assert_eq!(SubscribeFilters::from_encoded(&out), subscribe.filters);
            subscribe.properties
        }
        Packet::ConnAck(connack) => connack.properties,
        Packet::Publish(publish) => publish.properties,
        _ => return,
    };
    let mut out = BytesMut::new();
    properties.for_each(|property| property.encode(&mut out));
    assert_eq!(out, properties.as_bytes());
}

fn filter(input: &[u8]) -> bool {
    let Some(filter) = topic::as_string(input).filter(|it| topic::is_valid_filter(it)) else {
        return false;
    };
    fuzz::filter(filter);
    assert!(topic::matches(filter, &filter.replace(['+', '#'], "a")));
    true
}

fn proxy_header(input: &[u8]) -> bool {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut listener = runtime
            .net()
            .listen("0.0.0.0:1")
            .await
            .expect("a free port");
        let (address, limit) = (
            listener.local_addr().to_string(),
            std::time::Duration::from_secs(1),
        );
        let (client, mut writer) = runtime
            .net()
            .connect(&address, limit)
            .await
            .expect("it listens");
        let (mut reader, _writer, _) = listener.accept().await.expect("a connection");
        writer
            .write_all(&mut vec![Bytes::copy_from_slice(input)])
            .await
            .expect("it is open");
        drop((client, writer));
        highwater_broker::fuzz::proxy_header(&mut reader).await
    })
}

/// A PLAIN or OAUTHBEARER message, an MQTT password, or a stored or imported credential.
fn sasl(input: &[u8]) -> bool {
    let plain = plain_login(input).inspect(|&(user, password)| {
        assert_eq!(
            plain_login(&plain_message(user, password)),
            Ok((user, password))
        );
    });
    let bearer = bearer_token(input).inspect(|(_, token)| {
        assert_eq!(bearer_token(&bearer_message(token)), Ok((None, *token)));
        assert!(
            !is_valid_token(token),
            "a token without our signature was accepted"
        );
    });
    assert!(!highwater_sasl::as_jwt(input).is_some_and(is_valid_token));
    let text = String::from_utf8_lossy(input);
    let _ = highwater_sasl::ImportedHash::parse_mosquitto(&text);
    let credential = text.parse::<Credential>();
    let credential = credential.inspect(|it| assert_eq!(it.to_text().parse().as_ref(), Ok(it)));
    plain.is_ok() || bearer.is_ok() || credential.is_ok()
}

/// The credential against which the decoder `scram` verifies.
pub fn credential() -> Credential {
    static CREDENTIAL: OnceLock<Credential> = OnceLock::new();
    let new = || Credential::from_password(ScramHash::Sha256, b"password", b"salt", 4096);
    CREDENTIAL
        .get_or_init(|| new().expect("valid parameters"))
        .clone()
}

/// The first three messages of an exchange.
fn scram(input: &[u8]) -> bool {
    let [first, challenge, last] = parts(input)[..] else {
        return false;
    };
    // This client has another nonce, so it stops before it hashes the password.
    let _ = ScramClient::start(ScramHash::Sha256, "user", [9; 24])
        .0
        .respond(challenge, b"");
    ClientFirst::parse(first)
        .is_ok_and(|it| it.challenge(credential(), [2; 24]).0.finish(last).is_ok())
}

/// A header and claims, which get a valid signature.
fn jwt(input: &[u8]) -> bool {
    let [header, claims] = parts(input)[..] else {
        return false;
    };
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("any 32 bytes are a key");
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let signature = BASE64.encode(key.sign(message.as_bytes()));
    is_valid_token(&format!("{message}.{signature}"))
}

fn is_valid_token(token: &str) -> bool {
    static KEYS: OnceLock<Jwks> = OnceLock::new();
    let rules = TokenRules {
        audiences: vec!["a".to_owned()],
        issuer: Some("i".to_owned()),
        user_claim: "sub".to_owned(),
        clock_skew_ms: 30_000,
    };
    KEYS.get_or_init(|| Jwks::parse(JWKS).expect("a valid key"))
        .verify(token, &rules, 1_000_000)
        .is_ok()
}
