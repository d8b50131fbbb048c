//! Default limits keep the messages that MQTT readers wait for, and those do not fill the volume.

mod bridges;
mod limits;
mod other_features;
mod sessions;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_protocol_admin::health::AcknowledgeLosses;
use highwater_protocol_admin::{DescribeSession, SessionDescription};
use highwater_protocol_mqtt::{Connect, Packet, Properties, Publish};
use highwater_protocol_peer::{Request, Response};
use highwater_testbed::{KafkaClient, MqttClient, NodeConfig, TestBroker, TestRuntime, message};

use crate::mqtt_security::client::clean;
use crate::support::quotas::{BROKER, TOPIC, configure};

const MIB: u64 = 1 << 20;
/// It has a retention budget of 2 MiB, and the sessions may hold 1 MiB.
const VOLUME: u64 = 8 * MIB;
const MESSAGES: &str = "mqtt.messages";
const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("log.retention.check.interval.ms", "1000"),
    ("testing.clock.steps.are.uptime", "true"),
];
const DAY_MS: i64 = 24 * 3_600_000;

/// The broker to which a test connects.
struct House {
    broker: TestBroker,
}

/// Runs `test` on a single node.
fn run(settings: &[(&str, &str)], test: impl AsyncFnOnce(House)) {
    let runtime = TestRuntime::new(1);
    runtime.set_volume_bytes(VOLUME);
    runtime.block_on(Box::pin(async {
        test(House::start(&runtime, settings).await).await;
    }));
}

impl House {
    async fn start(machine: &TestRuntime, settings: &[(&str, &str)]) -> Self {
        let config = NodeConfig::single_node(&[SETTINGS, settings].concat());
        let broker = TestBroker::start(machine, config).await;
        Self { broker }
    }

    fn machine(&self) -> &TestRuntime {
        self.broker.machine()
    }

    async fn pass(&self, seconds: u64) {
        self.machine().sleep(Duration::from_secs(seconds)).await;
    }

    async fn admin<R: Request>(&self, request: R) -> Response<R> {
        let router = Router::shared(Arc::clone(self.broker.server().broker()));
        router.call_local(request).await
    }

    async fn kafka_client(&self) -> KafkaClient {
        KafkaClient::connect(self.machine(), &self.broker.kafka_address()).await
    }

    async fn configure(&self, resource: (i8, &str), key: &str, value: &str) {
        configure(&mut self.kafka_client().await, resource, key, Some(value)).await;
    }

    /// Returns the client, and whether its session was present.
    async fn open(&self, connect: Connect<'_>) -> (MqttClient, bool) {
        let mut client = MqttClient::open(self.machine(), &self.broker.mqtt_address()).await;
        let connect = Connect {
            username: None,
            password: None,
            ..connect
        };
        client.send(Packet::Connect(connect)).await;
        let connack = client.next().await;
        assert!(connack.starts_with("CONNACK 00"), "{connack}");
        (client, connack.ends_with("present"))
    }

    /// Creates a stored session, and leaves it connected.
    async fn subscribe(&self, id: &str, filter: &str) -> MqttClient {
        let mut client = self.open(stored(id)).await.0;
        assert_eq!(client.subscribe(&[filter], 1).await, "SUBACK [01]");
        client
    }

    async fn leave(&self, id: &str, filter: &str) {
        self.subscribe(id, filter).await.disconnect().await;
    }

    /// Creates the Kafka topic `t`, for which the session `lamp` waits, and returns a producer. Unlike
    /// MQTT messages, its records age with a step of the clock.
    async fn expose(&self) -> KafkaClient {
        let mut producer = self.kafka_client().await;
        producer.auto_create("t").await;
        self.configure((BROKER, ""), "mqtt.mapping.rules", "kafka <- t")
            .await;
        self.pass(5).await;
        self.leave("lamp", "kafka/#").await;
        producer
    }

    /// The names of the messages that waited for `id`; `None` if its session has ended.
    async fn resume(&self, id: &str) -> Option<Vec<String>> {
        let (mut client, is_present) = self.open(stored(id)).await;
        let names = client.sorted().await;
        client.disconnect().await;
        is_present.then_some(names)
    }

    async fn send(&self, publish: Publish<'_>) {
        let mut client = self.open(clean("", "sender")).await.0;
        client.send(Packet::Publish(publish)).await;
        assert_eq!(client.next().await, "PUBACK 1 00");
    }

    async fn command(&self, name: &str) {
        self.send(message(name, 1, 1)).await;
    }

    /// Publishes `count` messages of 10 kB that do not compress, at 200 kB per second.
    async fn publish(&self, name: &str, count: usize) {
        let mut client = self.open(clean("", "camera")).await.0;
        for _ in 0..count {
            let payload = noise(self.machine());
            let publish = Publish {
                payload: &payload,
                ..message(name, 1, 1)
            };
            client.send(Packet::Publish(publish)).await;
            assert_eq!(client.next().await, "PUBACK 1 00");
            self.machine().sleep(Duration::from_millis(50)).await;
        }
        self.pass(5).await;
    }

    /// Makes the budget delete everything that was published before.
    async fn exceed_budget(&self) {
        let before = Vec::from_iter(self.offsets(MESSAGES).into_iter().map(|it| it.end));
        self.publish("camera", 400).await;
        let after = self.offsets(MESSAGES).into_iter().map(|it| it.start);
        assert!(after.zip(before).all(|(start, end)| start >= end));
    }

    /// The offsets that the log of each partition has.
    fn offsets(&self, topic: &str) -> Vec<std::ops::Range<u64>> {
        let catalog = self.broker.catalog();
        let partitions = catalog.named(topic).into_iter();
        let offsets = partitions.flat_map(|it| it.online_partitions().map(|it| it.offsets()));
        offsets.map(|it| it.start.0..it.end.0).collect()
    }

    async fn session(&self, id: &str) -> Option<SessionDescription> {
        let (client_id, user) = (id.to_owned(), None);
        let described = self.admin(DescribeSession { client_id, user }).await;
        described.expect("it is available")
    }

    fn queued_bytes(&self) -> u64 {
        let stats = self.broker.server().mqtt_stats();
        stats.unread_kept_bytes.load(Ordering::Relaxed)
    }

    fn health(&self) -> Vec<String> {
        let report = self.broker.server().health();
        // The volume is no larger than the reserve of a real one.
        let codes = report.codes().into_iter();
        let codes = codes.filter(|it| *it != "retention_exceeds_disk");
        codes.map(str::to_owned).collect()
    }

    fn has(&self, code: &str) -> bool {
        self.health().iter().any(|it| it == code)
    }

    /// Acknowledges the losses, and returns the names of their readers.
    async fn acknowledge(&self) -> Vec<String> {
        let reasons = self.admin(AcknowledgeLosses {}).await.expect("it commits");
        self.pass(5).await;
        let details = reasons.into_iter().flat_map(|it| it.details);
        details.map(|it| it.text).collect()
    }
}

/// The CONNECT of a session that never expires.
fn stored(id: &str) -> Connect<'_> {
    Connect {
        clean_start: false,
        properties: Properties::from_encoded(&[0x11, 0xff, 0xff, 0xff, 0xff]),
        ..clean("", id)
    }
}

fn noise(runtime: &TestRuntime) -> Vec<u8> {
    let words = (0..1_250).map(|_| runtime.draw("payload"));
    words.flat_map(u64::to_be_bytes).collect()
}
