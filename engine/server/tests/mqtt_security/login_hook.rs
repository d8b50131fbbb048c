//! Logins of MQTT and Kafka clients through the login hook.

use std::cell::Cell;
use std::rc::Rc;

use highwater_broker::{HookResponse, LoginService};
use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DescribeAclsRequest, DescribeAclsResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use highwater_protocol_kafka::message::{ApiKey, StrBytes};
use highwater_protocol_mqtt::{Connect, Packet, Version};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Lock, Runtime};
use highwater_sasl::plain_message;
use highwater_server::metrics::Metric;
use highwater_testbed::{KafkaClient, topic_name};
use highwater_types::Secret;

use super::client::{MqttClient, clean, message, stored, with_will};
use super::revocation::set_user;
use super::*;
use crate::metrics::cluster_sum;

const ALLOW: &str = r#"{"allow":true}"#;
const DENY: &str = r#"{"allow":false}"#;
const ACCEPTED: &str = "CONNACK 00";
const WRONG_PASSWORD: &str = "CONNACK 86";
const UNAVAILABLE: &str = "CONNACK 88";

/// Gives every request the same response, except that it denies the password `wrong`.
struct Service {
    runtime: Runtime,
    /// The delay, the status and the body.
    response: Lock<(Duration, u16, String)>,
    requests: Lock<Vec<String>>,
}

impl Service {
    fn respond(&self, delay_ms: u64, status: u16, body: &str) {
        *self.response.lock() = (Duration::from_millis(delay_ms), status, body.to_owned());
    }

    fn call_count(&self) -> usize {
        self.requests.lock().len()
    }
}

impl LoginService for Service {
    fn post(&self, body: Secret<Vec<u8>>) -> LocalBoxFuture<'_, Result<HookResponse, String>> {
        let request = String::from_utf8(body.expose().clone()).unwrap();
        let (delay, status, body) = self.response.lock().clone();
        let body = if request.contains(r#""password":"wrong""#) {
            DENY
        } else {
            &body
        };
        let body = Secret::new(body.into());
        self.requests.lock().push(request);
        Box::pin(async move {
            self.runtime.sleep(delay).await;
            Ok(HookResponse { status, body })
        })
    }
}

/// Runs `test` with a service that allows after 50 ms. `root` is a super user without a password.
fn with_hook(nodes: u8, more: &[(&str, &str)], test: impl AsyncFn(&World, &Service)) {
    let settings = [
        ("login.hook.url", "http://localhost/login"),
        ("login.hook.timeout.ms", "1000"),
        ("super.users", "User:admin;User:root"),
    ];
    with_settings(nodes, &[&settings, more].concat(), async |world| {
        let service = Arc::new(Service {
            runtime: world.runtime.handle(),
            response: Lock::new((Duration::from_millis(50), 200, ALLOW.to_owned())),
            requests: Lock::default(),
        });
        for server in &world.servers {
            server.security().set_login_service(service.clone());
        }
        test(world, &service).await;
        assert!(!world.log().contains("correct horse"));
    });
}

async fn connack(world: &World, connect: Connect<'_>) -> String {
    world.attempt(1, SASL_PORT, connect).await.1
}

fn wrong<'a>(user: &'a str, client_id: &'a str) -> Connect<'a> {
    Connect {
        password: Some(b"wrong"),
        ..clean(user, client_id)
    }
}

/// Sends `connect` from `machine`, and does not wait for the CONNACK.
async fn begin(machine: &TestRuntime, connect: Connect<'_>) -> MqttClient {
    let mut client = MqttClient::open(machine, &format!("10.0.0.1:{SASL_PORT}")).await;
    client.send(Packet::Connect(connect)).await;
    client
}

/// Sends SaslHandshake and SaslAuthenticate, and does not wait for the second response.
async fn begin_plain(client: &mut KafkaClient, user: &str) {
    let request =
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    client.send(ApiKey::SaslHandshake, 1, &request).await;
    let _: SaslHandshakeResponse = client.receive(ApiKey::SaslHandshake, 1).await;
    let message = plain_message(user, PASSWORD);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    client.send(ApiKey::SaslAuthenticate, 2, &request).await;
}

/// The error code and the session lifetime of a login.
async fn plain(client: &mut KafkaClient, user: &str) -> (i16, i64) {
    begin_plain(client, user).await;
    let response: SaslAuthenticateResponse = client.receive(ApiKey::SaslAuthenticate, 2).await;
    (response.error_code, response.session_lifetime_ms)
}

async fn kafka(world: &World) -> KafkaClient {
    KafkaClient::connect(&world.runtime, "10.0.0.1:9092").await
}

#[test]
fn the_principal_gets_its_acls_its_session_and_its_will_on_every_broker() {
    with_hook(3, &[], async |world, service| {
        service.respond(50, 200, r#"{"allow":true,"principal":"site"}"#);
        world.allow("*", Operation::Write, "of/%u/#").await;
        let mut observer = world.observer().await;
        let mut device = world
            .connect(1, with_will(stored("d1", "c"), "of/site/will"))
            .await;
        for (topic, response) in [("of/site/a", "PUBACK 1 00"), ("of/d1/a", "PUBACK 1 87")] {
            device.send(Packet::Publish(message(topic, 1, 1))).await;
            assert_eq!(device.next().await, response);
        }
        drop(device);
        assert_eq!(observer.rest().await, ["of/site/a", "of/site/will"]);
        let (_, response) = world.attempt(2, SASL_PORT, stored("d2", "c")).await;
        assert_eq!(response, "CONNACK 00 present");
        service.respond(50, 200, ALLOW);
        assert_eq!(connack(world, stored("d3", "c")).await, ACCEPTED);
    });
}

#[test]
fn a_forwarded_request_has_the_rights_of_the_principal() {
    with_hook(3, &[], async |world, service| {
        const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
        service.respond(50, 200, r#"{"allow":true,"principal":"site"}"#);
        for node in 1..=3 {
            let (own, foreign) = (format!("own{node}"), format!("foreign{node}"));
            world
                .allow("site", Operation::Create, &format!("topic:{own}"))
                .await;
            world
                .allow("d1", Operation::Create, &format!("topic:{foreign}"))
                .await;
            let address = format!("10.0.0.{node}:9092");
            let mut client = KafkaClient::connect(&world.runtime, &address).await;
            assert_eq!(plain(&mut client, "d1").await, (0, 0));
            for (name, expected) in [(own, 0), (foreign, TOPIC_AUTHORIZATION_FAILED)] {
                let topic = CreatableTopic::default()
                    .with_name(topic_name(&name))
                    .with_num_partitions(1)
                    .with_replication_factor(3);
                let request = CreateTopicsRequest::default().with_topics(vec![topic]);
                client.send(ApiKey::CreateTopics, 7, &request).await;
                let response: CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 7).await;
                assert_eq!(response.topics[0].error_code, expected, "{name}");
            }
        }
    });
}

#[test]
fn only_a_user_that_the_broker_does_not_know_is_sent_to_the_service() {
    with_hook(
        1,
        &[("mqtt.allow.anonymous", "true")],
        async |world, service| {
            assert_eq!(connack(world, clean("alice", "")).await, ACCEPTED);
            assert_eq!(connack(world, wrong("alice", "")).await, WRONG_PASSWORD);
            assert_eq!(
                connack(world, clean(&"x".repeat(1_025), "")).await,
                WRONG_PASSWORD
            );
            assert_eq!(service.call_count(), 0);
            assert_eq!(
                connack(world, wrong("d1", "")).await,
                WRONG_PASSWORD,
                "it is not anonymous"
            );
            set_user(world, "alice", None).await;
            assert_eq!(connack(world, clean("alice", "c")).await, ACCEPTED);
            let request = service.requests.lock().pop().unwrap();
            let start = r#"{"user":"alice","password":"correct horse","password_encoding":"utf-8","client_id":"c","#;
            assert!(request.starts_with(start), "{request}");
        },
    );
}

#[test]
fn a_user_that_is_created_during_the_call_is_not_let_in_by_it() {
    with_hook(1, &[], async |world, service| {
        service.respond(900, 200, r#"{"allow":true,"principal":"site"}"#);
        let mut device = begin(&world.runtime, clean("carol", "")).await;
        world.runtime.sleep(Duration::from_millis(100)).await;
        set_user(world, "carol", Some(1)).await;
        assert_eq!(device.next().await, UNAVAILABLE);
    });
}

#[test]
fn the_service_names_a_super_user_only_with_the_setting_and_never_a_local_user() {
    for (is_allowed, as_root) in [("false", WRONG_PASSWORD), ("true", ACCEPTED)] {
        let settings = [("login.hook.allow.super.users", is_allowed)];
        with_hook(1, &settings, async |world, service| {
            assert_eq!(connack(world, clean("root", "")).await, as_root);
            assert_eq!(connack(world, clean("ANONYMOUS", "")).await, WRONG_PASSWORD);
            for (principal, expected) in [
                ("root", as_root),
                ("admin", WRONG_PASSWORD),
                ("alice", WRONG_PASSWORD),
            ] {
                service.respond(
                    50,
                    200,
                    &format!(r#"{{"allow":true,"principal":"{principal}"}}"#),
                );
                assert_eq!(connack(world, clean("d1", principal)).await, expected);
            }
            assert!(
                world
                    .log()
                    .contains("rejected a login: the login hook allowed")
            );
        });
    }
}

#[test]
fn a_decision_is_reused_for_a_time_and_only_for_the_same_request() {
    with_hook(1, &[], async |world, service| {
        let calls_of = async |connect, expected| {
            let before = service.call_count();
            assert_eq!(connack(world, connect).await, expected);
            service.call_count() - before
        };
        assert_eq!(calls_of(clean("d1", "a"), ACCEPTED).await, 1);
        service.respond(50, 200, DENY);
        assert_eq!(calls_of(clean("d1", "a"), ACCEPTED).await, 0);
        assert_eq!(calls_of(wrong("d1", "a"), WRONG_PASSWORD).await, 1);
        assert_eq!(calls_of(clean("d1", "b"), WRONG_PASSWORD).await, 1);
        assert_eq!(calls_of(clean("d1", "b"), WRONG_PASSWORD).await, 0);
        let mut elsewhere = begin(&world.runtime.machine(77), clean("d1", "a")).await;
        assert_eq!(elsewhere.next().await, WRONG_PASSWORD);
        world.pass(5).await;
        assert_eq!(calls_of(clean("d1", "b"), WRONG_PASSWORD).await, 1);
        world.pass(55).await;
        assert_eq!(calls_of(clean("d1", "a"), WRONG_PASSWORD).await, 1);
    });
}

#[test]
fn identical_logins_share_one_call() {
    with_hook(1, &[], async |world, service| {
        service.respond(900, 200, ALLOW);
        let mut devices = Vec::new();
        for _ in 0..5 {
            devices.push(begin(&world.runtime, clean("d1", "")).await);
        }
        for device in &mut devices {
            assert_eq!(device.next().await, ACCEPTED);
        }
        assert_eq!(service.call_count(), 1);
    });
}

#[test]
fn a_login_ends_at_its_expiry_unless_a_kafka_client_renews_it() {
    with_hook(1, &[], async |world, service| {
        service.respond(50, 200, r#"{"allow":true,"expires_in":3}"#);
        let mut device = world.connect(1, clean("d1", "")).await;
        assert_eq!(device.next().await, "DISCONNECT a0");
        let mut client = kafka(world).await;
        for _ in 0..3 {
            let (code, lifetime_ms) = plain(&mut client, "d1").await;
            assert_eq!(
                (code, (lifetime_ms + 500) / 1_000),
                (0, 3),
                "a whole new lifetime"
            );
            world.runtime.sleep(Duration::from_millis(2_500)).await;
        }
        let request = DescribeAclsRequest::default();
        client.send(ApiKey::DescribeAcls, 2, &request).await;
        let _: DescribeAclsResponse = client.receive(ApiKey::DescribeAcls, 2).await;
        world.pass(1).await;
        client.send(ApiKey::DescribeAcls, 2, &request).await;
        assert_eq!(client.frame().await, None);
    });
}

#[test]
fn a_failing_service_gives_retriable_errors_and_health_says_so_until_it_recovers() {
    with_hook(3, &[], async |world, service| {
        let sum = async |metric, labels: &[&str]| cluster_sum(&world.servers, metric, labels).await;
        let is_reported = async || {
            world.pass(6).await;
            world.servers[1]
                .health()
                .codes()
                .contains(&"login_hook_failing")
        };
        let mut connected = world.connect(1, clean("d1", "a")).await;
        for (delay_ms, status, body) in [(50, 500, ALLOW), (50, 200, "ok"), (2_000, 200, ALLOW)] {
            service.respond(delay_ms, status, body);
            assert_eq!(connack(world, clean("d2", "")).await, UNAVAILABLE);
        }
        let version = Version::V311;
        let old = Connect {
            version,
            ..clean("d2", "")
        };
        assert_eq!(connack(world, old).await, UNAVAILABLE);
        let mut client = kafka(world).await;
        begin_plain(&mut client, "d2").await;
        assert_eq!(client.frame().await, None);
        assert!(is_reported().await);
        assert_eq!(sum(Metric::LoginHookLogins, &["unavailable"]).await, 5);
        assert_eq!(sum(Metric::LoginFailures, &[]).await, 0);
        connected.send(Packet::PingReq).await;
        assert_eq!(connected.next().await, "PINGRESP");

        service.respond(50, 200, ALLOW);
        assert_eq!(connack(world, clean("d2", "")).await, ACCEPTED);
        assert!(!is_reported().await);
    });
}

/// Starts `count` logins from `machine` at once. Returns the number that have got `expected` so far.
fn flood(
    machine: &TestRuntime,
    count: usize,
    connect: for<'a> fn(&'a str, &'a str) -> Connect<'a>,
    expected: &'static str,
) -> Rc<Cell<usize>> {
    let matches = Rc::new(Cell::new(0));
    for number in 0..count {
        let (own, matches) = (machine.clone(), Rc::clone(&matches));
        machine.handle().spawn("device", async move {
            let mut device = begin(&own, connect(&format!("d{number}"), "")).await;
            let mut response = device.next().await;
            while response == "nothing" {
                response = device.next().await;
            }
            matches.set(matches.get() + usize::from(response == expected));
        });
    }
    matches
}

#[test]
fn a_service_that_hangs_delays_neither_local_users_nor_cached_logins_at_the_same_address() {
    with_hook(1, &[], async |world, service| {
        world.connect(1, clean("cached", "")).await;
        service.respond(60_000, 200, ALLOW);
        let unavailable = flood(&world.runtime, 1_500, clean, UNAVAILABLE);
        world.runtime.sleep(Duration::from_millis(200)).await;
        let start = world.runtime.handle().mono();
        world.connect(1, clean("alice", "")).await;
        world.connect(1, clean("cached", "")).await;
        assert!(world.runtime.handle().mono() - start < Duration::from_millis(200));
        assert_eq!(service.call_count(), 1 + 256);
        world.pass(5).await;
        assert_eq!(
            unavailable.get(),
            1_500,
            "each gets its error before its login times out"
        );
    });
}

#[test]
fn wrong_passwords_from_other_addresses_do_not_lock_a_fleet_out() {
    with_hook(1, &[("login.hook.max.calls", "4")], async |world, _| {
        // The service needs 7.5 s for these.
        for machine in [71, 72, 73] {
            flood(&world.runtime.machine(machine), 200, wrong, WRONG_PASSWORD);
        }
        world.runtime.sleep(Duration::from_millis(200)).await;
        let accepted = flood(&world.runtime, 20, clean, ACCEPTED);
        world.pass(2).await;
        assert_eq!(accepted.get(), 20);
    });
}

#[test]
fn a_delayed_publish_is_rejected() {
    on(1, async |world| {
        let mut client = world.connect(1, clean("admin", "")).await;
        client.subscribe(&["a", "$delayed/#"], 1).await;
        client.publish("$delayed/5/a", 1, 1).await;
        assert_eq!(client.rest().await, ["PUBACK 1 90"]);
    });
}

#[test]
fn a_connected_client_is_closed_once_the_service_denies_it_but_not_when_the_service_fails() {
    let endless = |user| Connect {
        keep_alive_s: 0,
        ..clean(user, "a")
    };
    for revocation in [DENY, r#"{"allow":true,"principal":"other"}"#] {
        with_hook(1, &[], async |world, service| {
            let mut device = world.connect(1, endless("d1")).await;
            let mut producer = kafka(world).await;
            assert_eq!(plain(&mut producer, "d1").await.0, 0);
            for (status, body) in [(200, ALLOW), (500, DENY)] {
                service.respond(50, status, body);
                for _ in 0..3 {
                    world.pass(110).await;
                    producer.metadata("t").await;
                }
                device.send(Packet::PingReq).await;
                assert_eq!(device.next().await, "PINGRESP");
            }
            service.respond(50, 200, revocation);
            world.pass(310).await;
            assert_eq!(device.next().await, "DISCONNECT 87");
            assert_eq!(producer.frame().await, None);
        });
    }
}

#[test]
fn a_recently_allowed_client_can_reconnect_while_the_service_fails() {
    with_hook(1, &[], async |world, service| {
        for user in ["kept", "removed"] {
            assert_eq!(connack(world, clean(user, "a")).await, ACCEPTED);
        }
        world.pass(70).await;
        service.respond(50, 200, DENY);
        assert_eq!(connack(world, clean("removed", "a")).await, WRONG_PASSWORD);
        service.respond(50, 503, "");
        world.pass(600).await;
        for (user, expected) in [
            ("kept", ACCEPTED),
            ("removed", UNAVAILABLE),
            ("new", UNAVAILABLE),
        ] {
            assert_eq!(connack(world, clean(user, "a")).await, expected, "{user}");
        }
        world.pass(3_600).await;
        assert_eq!(connack(world, clean("kept", "a")).await, UNAVAILABLE);
    });
}

/// Serves 20 requests a second in their order, also those whose callers have given up.
struct SmallService {
    runtime: Runtime,
    busy_until: Lock<Duration>,
}

impl LoginService for SmallService {
    fn post(&self, _: Secret<Vec<u8>>) -> LocalBoxFuture<'_, Result<HookResponse, String>> {
        let (now, mut busy_until) = (self.runtime.mono(), self.busy_until.lock());
        *busy_until = now.max(*busy_until) + Duration::from_millis(50);
        let delay = *busy_until - now;
        Box::pin(async move {
            self.runtime.sleep(delay).await;
            let body = Secret::new(ALLOW.into());
            Ok(HookResponse { status: 200, body })
        })
    }
}

#[test]
fn a_small_service_recovers_from_a_storm_of_logins() {
    let settings = [("login.hook.url", "http://localhost/login")];
    with_settings(1, &settings, async |world| {
        let service = Arc::new(SmallService {
            runtime: world.runtime.handle(),
            busy_until: Lock::default(),
        });
        world.servers[0].security().set_login_service(service);
        let began = world.runtime.mono();
        let devices = (0..600).map(async |index: usize| {
            let name = format!("d{index}");
            let machine = world.runtime.machine(100 + (index % 50) as u8);
            while world.runtime.mono() < began + Duration::from_secs(120) {
                let mut client = begin(&machine, clean(&name, &name)).await;
                if client.next().await == ACCEPTED {
                    return true;
                }
                world.runtime.sleep(Duration::from_secs(1)).await;
            }
            false
        });
        let results = futures_util::future::join_all(devices).await;
        assert_eq!(results.into_iter().filter(|is_in| *is_in).count(), 600);
    });
}
