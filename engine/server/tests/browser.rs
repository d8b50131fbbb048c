//! Tests of the record and MQTT browsers, on in-memory brokers with two cores each.

mod cursors;
mod history;
mod sessions;
mod tree;
mod views;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::Metadata;
use highwater_metadata::acl::{Acl, Identity, Operation, PatternType, Permission, ResourceType};
use highwater_metadata::state::NewTopic;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use highwater_protocol_mqtt::{Connect, Packet};
use highwater_server::Server;
use highwater_server::browser::{
    BrowseError, Browser, BytesView, RecordPage, RecordQuery, Seek, SingleMessage, SingleRecord,
};
use highwater_sim_runtime::TestRuntime;
use highwater_testbed::{MqttClient, TestCluster};

use crate::mqtt_security::client::{self as mqtt, clean, stored};
use crate::support::KafkaClient;

/// The MQTT port of each core.
const CORE_PORTS: [u16; 2] = [1883, 1884];

/// Brokers with the authorizer, on which the anonymous user is a super user.
struct World {
    runtime: TestRuntime,
    machines: Vec<TestRuntime>,
    servers: Vec<Server>,
    /// The browser of the first broker.
    browser: Browser,
    admin: Identity,
    /// A user to whom the ACLs apply.
    alice: Identity,
}

/// Runs `test` on a single node and on a cluster of three.
fn on_both(test: impl AsyncFn(&World)) {
    on(1, &test);
    on(3, &test);
}

fn on(nodes: u8, test: impl AsyncFn(&World)) {
    let runtime = TestRuntime::new(1);
    runtime.block_on(
        Box::pin(async { test(&World::start(&runtime, nodes).await).await })
            as std::pin::Pin<Box<dyn Future<Output = ()>>>,
    );
}

const SETTINGS: &[(&str, &str)] = &[
    ("authorizer.enable", "true"),
    ("super.users", "User:ANONYMOUS"),
    ("listeners", "PLAINTEXT://0.0.0.0:9092"),
    ("mqtt.listeners", "MQTT://0.0.0.0:1883,B://0.0.0.0:1884"),
    ("listener.security.protocol.map", "B:PLAINTEXT"),
    ("mqtt.mapping.rules", "site/# -> site, out <- exposed"),
    ("mqtt.reject.unmappable.records", "false"),
    ("mqtt.max.packet.bytes", "100000"),
    ("mqtt.max.topic.bytes", "1024"),
    ("log.key.index.interval.bytes", "256"),
];

impl World {
    async fn start(runtime: &TestRuntime, nodes: u8) -> Self {
        let cluster = TestCluster::start_with(runtime, nodes, SETTINGS, |config| {
            config.core_of = |listener| usize::from(listener.address.port == CORE_PORTS[1]);
        })
        .await;
        let brokers = cluster.brokers().iter();
        let (machines, servers): (_, Vec<_>) = brokers
            .map(|it| (it.machine().clone(), it.server().clone()))
            .unzip();
        let identity = |user| servers[0].security().identity(user, [10, 0, 0, 9].into());
        let world = Self {
            runtime: runtime.clone(),
            machines,
            browser: servers[0].browser(),
            admin: identity(Identity::ANONYMOUS),
            alice: identity("alice"),
            servers,
        };
        world.pass(3_000).await;
        world
    }

    async fn pass(&self, ms: u64) {
        self.runtime.sleep(Duration::from_millis(ms)).await;
    }

    fn controller(&self) -> &Metadata {
        let mut all = self.servers.iter().map(|it| it.broker().metadata());
        all.find(|it| it.is_controller()).expect("there is one")
    }

    async fn create(&self, name: &str, (partitions, replication): (i32, i16), configs: &[&str]) {
        let config = |text: &&str| {
            let (key, value) = text.split_once('=').expect("it is KEY=VALUE");
            (key.to_owned(), Some(value.to_owned()))
        };
        let topic = NewTopic {
            partitions,
            replication,
            configs: configs.iter().map(config).collect(),
            // Without a creator, the replication factor would grow with the cluster.
            creator: Some(self.admin.owner().clone()),
            ..NewTopic::named(name)
        };
        // The topic of a rule can be replaced only while the rule is not active.
        let of_rule = self.controller().state().topic(name).map(|it| it.id);
        if let Some(id) = of_rule {
            self.override_rules(Some("out <- exposed")).await;
            let deleted = self.controller().delete_topics(&[id]).await;
            deleted.expect("the quorum is available");
        }
        let created = self.controller().create_topics(&[topic], false).await;
        assert!(created.expect("the quorum is available").0[0].is_ok());
        self.pass(2_000).await;
        if of_rule.is_some() {
            self.override_rules(None).await;
        }
    }

    async fn override_rules(&self, rules: Option<&str>) {
        let config = rules.map(|it| ("mqtt.mapping.rules".to_owned(), Some(it.to_owned())));
        let change = highwater_metadata::ConfigsChange::Replace(config.as_slice());
        let changed = self.controller().alter_broker_configs(None, change, false);
        changed.await.expect("the rules are valid");
        self.pass(2_000).await;
    }

    /// Adds an ACL for alice. `resource` is an MQTT filter, `topic:NAME` or `cluster:NAME`.
    async fn acl(&self, permission: Permission, operation: Operation, resource: &str) {
        let (resource_type, name) = match resource.split_once(':') {
            Some(("cluster", name)) => (ResourceType::Cluster, name),
            Some((_, name)) => (ResourceType::Topic, name),
            None => (ResourceType::MqttTopic, resource),
        };
        let acl = Arc::new(Acl {
            resource_type,
            name: name.to_owned(),
            pattern: PatternType::Literal,
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation,
            permission,
        });
        let created = self.controller().create_acls(&[acl]).await;
        created.expect("the quorum is available");
        self.pass(500).await;
    }

    fn leader(&self, topic: &str, partition: u32) -> u8 {
        let state = self.servers[0].broker().metadata().state();
        let leader = state.topic(topic).expect("it exists").partitions[partition as usize].leader;
        leader.expect("it has a leader").0 as u8
    }

    /// Cuts off `node` from the other brokers, or connects it again.
    fn set_isolated(&self, node: u8, is_isolated: bool) {
        let others = (1..=3).filter(|it| *it != node);
        for (from, to) in others.flat_map(|it| [(node, it), (it, node)]) {
            if is_isolated {
                self.runtime.sim_net().block(from, to)
            } else {
                self.runtime.sim_net().unblock(from, to)
            }
        }
    }

    /// A Kafka client of the leader of a partition.
    async fn kafka(&self, topic: &str, partition: u32) -> KafkaClient {
        let leader = self.leader(topic, partition);
        KafkaClient::connect(
            &self.machines[usize::from(leader) - 1],
            &format!("10.0.0.{leader}:9092"),
        )
        .await
    }

    /// Produces one batch, and returns its base offset.
    async fn produce(&self, topic: &str, partition: u32, records: Vec<WireRecord>) -> u64 {
        let mut client = self.kafka(topic, partition).await;
        let batch = batch::write(&WireBatch::of(records), Codec::None).freeze();
        (client.send_batches(topic, &[&[partition as i32]], &batch, -1)).await;
        let response = client.produced().await;
        assert_eq!(response.error_code, 0, "{response:?}");
        response.base_offset as u64
    }

    /// Connects to a core of the broker `node`, or of the only one.
    async fn connect(&self, (node, core): (usize, usize), connect: Connect<'_>) -> MqttClient {
        let address = format!(
            "10.0.0.{}:{}",
            node.min(self.servers.len()),
            CORE_PORTS[core]
        );
        let mut client = MqttClient::open(&self.runtime, &address).await;
        let (username, password) = (None, None);
        client
            .send(Packet::Connect(Connect {
                username,
                password,
                ..connect
            }))
            .await;
        assert!(client.next().await.starts_with("CONNACK 00"));
        client
    }

    async fn read(&self, query: RecordQuery) -> RecordPage {
        let page = self.browser.read(&self.admin, query).await;
        page.expect("the query is valid")
    }

    async fn publish(&self, topic: &str, retain: bool) {
        let message = SingleMessage {
            retain,
            ..message(topic)
        };
        let published = self.browser.publish(&self.admin, message).await;
        published.expect("the message is valid");
    }
}

pub fn query(topic: &str, seek: Seek) -> RecordQuery {
    RecordQuery {
        topic: topic.to_owned(),
        partition: None,
        seek,
        filter: String::new(),
        limit: 50,
        wait: Duration::ZERO,
        is_tail: false,
        is_full: false,
    }
}

/// The query for the records after `page`.
fn after(topic: &str, page: &RecordPage) -> RecordQuery {
    query(topic, Seek::Cursor(page.cursor.clone()))
}

fn bytes(text: &str) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(text.as_bytes()))
}

fn record(timestamp: i64, key: &str, value: &str) -> WireRecord {
    WireRecord::new(timestamp, bytes(key), bytes(value))
}

/// A message with QoS 1 whose payload is its topic name.
fn message(topic: &str) -> SingleMessage {
    SingleMessage {
        topic: topic.to_owned(),
        payload: Bytes::copy_from_slice(topic.as_bytes()),
        qos: 1,
        ..SingleMessage::default()
    }
}

fn text(view: &Option<BytesView>) -> &str {
    let text = view.as_ref().and_then(|it| it.text.as_deref());
    text.expect("it is text")
}

fn values(page: &RecordPage) -> Vec<&str> {
    page.records.iter().map(|it| text(&it.value)).collect()
}

/// The name of the error in `result`, and its message.
fn failure<T: std::fmt::Debug>(result: Result<T, BrowseError>) -> String {
    format!("{:?}", result.expect_err("it fails"))
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, BrowseError>, name: &str, part: &str) {
    let failure = failure(result);
    assert!(
        failure.starts_with(name) && failure.contains(part),
        "{failure}"
    );
}
