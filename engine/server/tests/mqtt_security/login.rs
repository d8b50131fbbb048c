//! Login, what a client can do before it, and the origins of WebSocket clients.

use bytes::BytesMut;
use highwater_metadata::acl::Operation;
use highwater_metadata::settings::{HostNames, StaticSettings};
use highwater_protocol_mqtt::{Connect, Packet, Properties, Property, Reason, ReasonCode, Version};
use highwater_sasl::{ScramClient, ScramHash};

use super::client::{MqttClient, clean, encoded, message, stored, with_will};
use super::{
    CERTIFICATE_PORT, OPEN_PORT, OPEN_WEBSOCKET_PORT, PASSWORD, SASL_PORT, SASL_WEBSOCKET_PORT,
    SCRAM_ONLY_PORT, World, on,
};

const SCRAM: &str = "SCRAM-SHA-256";

fn authentication(method: &str, data: &[u8]) -> BytesMut {
    encoded(&[
        Property::AuthenticationMethod(method),
        Property::AuthenticationData(data),
    ])
}

async fn send_auth(client: &mut MqttClient, reason: ReasonCode, data: &[u8]) -> String {
    let properties = authentication(SCRAM, data);
    let properties = Properties::from_encoded(&properties);
    client
        .send(Packet::Auth(Reason { reason, properties }))
        .await;
    client.next().await
}

/// Sends the CONNECT that starts a SCRAM exchange, and returns the response.
async fn start(world: &World, port: u16, method: &str) -> (MqttClient, ScramClient, String) {
    let (scram, first) = ScramClient::start(ScramHash::Sha256, "alice", [1; 24]);
    let properties = authentication(method, &first);
    // The user name and password of the CONNECT do not count.
    let connect = Connect {
        properties: Properties::from_encoded(&properties),
        ..clean("admin", "c")
    };
    let (client, response) = world.attempt(1, port, connect).await;
    (client, scram, response)
}

/// Like [`start`], with a will on `topic`.
pub(super) async fn start_with_will(world: &World, topic: &str) -> (MqttClient, ScramClient) {
    let (scram, first) = ScramClient::start(ScramHash::Sha256, "alice", [1; 24]);
    let properties = authentication(SCRAM, &first);
    let connect = Connect {
        properties: Properties::from_encoded(&properties),
        ..with_will(clean("alice", "c"), topic)
    };
    (world.attempt(1, SASL_PORT, connect).await.0, scram)
}

/// Authenticates again as `alice`, and returns the last response.
pub(super) async fn reauthenticate(client: &mut MqttClient) -> String {
    let (scram, first) = ScramClient::start(ScramHash::Sha256, "alice", [2; 24]);
    send_auth(client, ReasonCode::RE_AUTHENTICATE, &first).await;
    finish(client, scram, PASSWORD).await.0
}

/// Sends the proof, and returns the response and whether it has the server's signature.
pub(super) async fn finish(
    client: &mut MqttClient,
    scram: ScramClient,
    password: &[u8],
) -> (String, bool) {
    let (signature, last) = scram
        .respond(client.authentication_data(), password)
        .expect("it is valid");
    let response = send_auth(client, ReasonCode::CONTINUE_AUTHENTICATION, &last).await;
    (
        response,
        signature.verify(client.authentication_data()).is_ok(),
    )
}

#[test]
fn a_sasl_listener_needs_the_password_and_logs_none() {
    on(1, async |world| {
        let wrong: &[u8] = b"wrong horse";
        for (port, username, password, expected) in [
            (SASL_PORT, Some("alice"), Some(PASSWORD), ["00", "00"]),
            (SASL_PORT, Some("alice"), Some(wrong), ["86", "86"]),
            (SASL_PORT, Some("alice"), None, ["86", "86"]),
            (SASL_PORT, Some("absent"), Some(PASSWORD), ["86", "86"]),
            (SASL_PORT, None, None, ["87", "87"]),
            (SCRAM_ONLY_PORT, Some("alice"), Some(PASSWORD), ["8c", "87"]),
        ] {
            for (version, code) in [Version::V5, Version::V311].into_iter().zip(expected) {
                let connect = Connect {
                    version,
                    username,
                    password,
                    ..clean("", "")
                };
                assert!(!format!("{connect:?}").contains("104, 111, 114"));
                let (_, response) = world.attempt(1, port, connect).await;
                assert_eq!(response, format!("CONNACK {code}"), "{connect:?}");
            }
        }
        let log = world.log();
        assert!(
            log.contains("login from") && !log.contains("horse"),
            "{log}"
        );
    });
}

#[test]
fn other_listeners_ignore_the_user_name_and_use_the_certificate() {
    on(1, async |world| {
        world.allow("*", Operation::Read, "%u").await;
        world.allow("ANONYMOUS", Operation::Read, "public").await;
        for (port, expected) in [
            (OPEN_PORT, "SUBACK [87, 87, 87, 00]"),
            (CERTIFICATE_PORT, "SUBACK [87, 00, 87, 87]"),
        ] {
            let (mut client, _) = world.attempt(1, port, clean("admin", "")).await;
            let response = client
                .subscribe(&["admin", "alice", "ANONYMOUS", "public"], 0)
                .await;
            assert_eq!(response, expected);
        }
    });
}

#[test]
fn scram_logs_in_and_reauthenticates_only_the_same_user() {
    on(1, async |world| {
        let wrong: &[u8] = b"wrong";
        for (user, password, expected) in [
            ("alice", PASSWORD, ("AUTH 00", true)),
            ("alice", wrong, ("DISCONNECT 87", false)),
            ("admin", PASSWORD, ("DISCONNECT 87", false)),
        ] {
            let (mut client, scram, response) = start(world, SCRAM_ONLY_PORT, SCRAM).await;
            assert_eq!(response, "AUTH 18");
            let connack = finish(&mut client, scram, PASSWORD).await;
            assert_eq!(connack, ("CONNACK 00".into(), true));
            let (scram, first) = ScramClient::start(ScramHash::Sha256, user, [2; 24]);
            let response = send_auth(&mut client, ReasonCode::RE_AUTHENTICATE, &first).await;
            assert_eq!(response, "AUTH 18");
            assert_eq!(client.subscribe(&["#"], 0).await, "SUBACK [87]");
            let (response, is_signed) = finish(&mut client, scram, password).await;
            assert_eq!((&*response, is_signed), expected);
        }
    });
}

#[test]
fn no_step_of_scram_can_be_skipped_replayed_or_replaced() {
    on(1, async |world| {
        for (port, method) in [
            (SASL_PORT, "PLAIN"),
            (SASL_PORT, "unknown"),
            (SCRAM_ONLY_PORT, "SCRAM-SHA-512"),
            (OPEN_PORT, SCRAM),
        ] {
            assert_eq!(start(world, port, method).await.2, "CONNACK 8c");
        }
        let (mut client, scram, _) = start(world, SASL_PORT, SCRAM).await;
        let (_, proof) = scram
            .respond(client.authentication_data(), PASSWORD)
            .expect("it is valid");
        client.publish("a", 1, 1).await;
        assert_eq!(client.rest().await, ["CONNACK 82", "closed"]);

        let (mut client, ..) = start(world, SASL_PORT, SCRAM).await;
        let response = send_auth(&mut client, ReasonCode::CONTINUE_AUTHENTICATION, &proof).await;
        assert_eq!(response, "CONNACK 86");

        let (mut client, scram, _) = start(world, SASL_PORT, SCRAM).await;
        assert_eq!(finish(&mut client, scram, b"wrong").await.0, "CONNACK 86");

        let mut client = world.connect(1, clean("alice", "")).await;
        let response = send_auth(&mut client, ReasonCode::RE_AUTHENTICATE, b"n,,n=a,r=b").await;
        assert_eq!(response, "DISCONNECT 82");
    });
}

#[test]
fn packets_after_a_connect_are_handled_only_after_its_login() {
    on(1, async |world| {
        let pipeline = async |password| {
            let connect = Connect {
                password,
                ..with_will(stored("admin", "c"), "will")
            };
            let (mut client, mut out) = (world.open(1, SASL_PORT).await, BytesMut::new());
            Packet::Connect(connect).encode(Version::V5, &mut out);
            for _ in 0..3_000 {
                Packet::Publish(message("a", 0, 0)).encode(Version::V5, &mut out);
            }
            Packet::PingReq.encode(Version::V5, &mut out);
            client.write(out.freeze()).await;
            client.rest().await
        };
        assert_eq!(pipeline(None).await, ["CONNACK 86", "closed"]);
        let state = world.servers[0].broker().metadata().state();
        assert!(state.topics().all(|it| it.internal));
        assert_eq!(pipeline(Some(PASSWORD)).await, ["CONNACK 00", "PINGRESP"]);
    });
}

#[test]
fn a_login_is_limited_in_size_and_time() {
    on(1, async |world| {
        // The start of a CONNECT of 8,193 bytes.
        for (port, expected) in [(SASL_PORT, "closed"), (OPEN_PORT, "nothing")] {
            let mut client = world.open(1, port).await;
            client.write(b"\x10\xfe\x3f"[..].into()).await;
            assert_eq!(client.next().await, expected);
        }
        let (mut client, ..) = start(world, SASL_PORT, SCRAM).await;
        let response = send_auth(
            &mut client,
            ReasonCode::CONTINUE_AUTHENTICATION,
            &[0; 8_150],
        )
        .await;
        assert_eq!(response, "CONNACK 95");

        let (mut client, ..) = start(world, SASL_PORT, SCRAM).await;
        assert_eq!(
            [client.next().await, client.next().await],
            ["nothing", "closed"]
        );

        let cookie = format!("Cookie: {}\r\n", "c".repeat(8_192));
        assert_eq!(upgrade(world, SASL_WEBSOCKET_PORT, &cookie).await, "431");
        assert_eq!(upgrade(world, OPEN_WEBSOCKET_PORT, &cookie).await, "101");
    });
}

#[test]
fn a_page_of_another_origin_cannot_use_a_listener_without_sasl() {
    on(1, async |world| {
        for (port, origin, status) in [
            (OPEN_WEBSOCKET_PORT, "https://other.example", "403"),
            (OPEN_WEBSOCKET_PORT, "http://broker.example:8084", "403"),
            (OPEN_WEBSOCKET_PORT, "https://app.example", "101"),
            (OPEN_WEBSOCKET_PORT, "http://localhost:3000", "101"),
            (SASL_WEBSOCKET_PORT, "https://other.example", "101"),
        ] {
            let headers = format!("Origin: {origin}\r\nUser-Agent: browser\r\n");
            assert_eq!(upgrade(world, port, &headers).await, status, "{origin}");
        }
        let line = "mqtt.websocket.allowed.origins: \"https://other.example\"";
        assert!(world.log().contains(line));
    });
}

#[test]
fn a_page_may_use_a_listener_on_its_own_host_if_that_is_a_name_of_the_broker() {
    on(1, async |world| {
        let names = HostNames::new(&StaticSettings::default(), "pi", &[]);
        world.servers[0].set_host_names(names);
        for (page, host, status) in [
            ("pi", "pi", "101"),
            ("homeassistant.local", "homeassistant.local", "101"),
            ("other.local", "homeassistant.local", "403"),
            ("attacker.example", "attacker.example", "403"),
        ] {
            let headers = format!("Origin: http://{page}:8000\r\nUser-Agent: browser\r\n");
            let got = upgrade_at(world, (host, OPEN_WEBSOCKET_PORT), &headers).await;
            assert_eq!(got, status, "{page} to {host}");
        }
    });
}

/// The HTTP status of an upgrade request with these additional headers.
async fn upgrade(world: &World, port: u16, headers: &str) -> String {
    upgrade_at(world, ("broker.example", port), headers).await
}

async fn upgrade_at(world: &World, (host, port): (&str, u16), headers: &str) -> String {
    let request = format!(
        "GET /mqtt HTTP/1.1\r\nHost: {host}:{port}\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
         Sec-WebSocket-Protocol: mqtt\r\nSec-WebSocket-Version: 13\r\n{headers}\r\n"
    );
    let mut client = world.open(1, port).await;
    client.write(request.into()).await;
    client.text().await[9..12].to_owned()
}

#[test]
fn logins_with_a_password_or_a_certificate_are_audited() {
    let settings = [("audit.successful.logins.enable", "true")];
    super::with_settings(1, &settings, async |world| {
        for port in [SASL_PORT, OPEN_PORT, CERTIFICATE_PORT] {
            world.attempt(1, port, clean("bob", "")).await;
        }
        let events = world.machines[0].take_events();
        let logins = events.iter().filter(|it| it.target == "audit::login");
        let fields = logins.map(|it| ["principal", "details"].map(|name| it.field(name).unwrap()));
        assert_eq!(
            Vec::from_iter(fields),
            [["User:bob", "PLAIN"], ["User:alice", "certificate"]]
        );
    });
}
