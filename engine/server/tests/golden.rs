//! The data and the behaviour of each released cluster level (`tests/golden/README.md`).

mod additions;
mod generate;
mod verify;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::coordinator::partition_of;
use highwater_golden::{self as golden, Files};
use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use highwater_metadata::mapping::{Rules, partition_key};
use highwater_protocol_kafka::batch::{WireHeader, WireRecord};
use highwater_protocol_kafka::message::api::APIS;
use highwater_protocol_mqtt::{Connect, Packet};
use highwater_record::partition_for_key;
use highwater_testbed::{KafkaClient, MqttClient, NodeConfig, TestBroker, TestRuntime};
use highwater_types::ClusterLevel;

use crate::support::share::{ACCEPT, REJECT, RELEASE, ShareConsumer};

const STORE_URL: &str = "s3://bucket";
const USER: &str = "alice";

#[test]
fn the_data_directory_and_the_backup_of_every_level_are_read() {
    for level in golden::levels() {
        let files = golden::directory(level, "node", generate::files);
        verify::all(&files, level);
        additions::verify(&files);
    }
}

#[test]
fn the_data_directory_and_the_backup_of_c61bfffa_are_read() {
    let root = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/golden/c61bfffa/node"
    );
    verify::all(&golden::read_tree(root.as_ref()), ClusterLevel::FIRST);
}

#[test]
fn the_generator_still_writes_everything() {
    let files = generate::files();
    verify::all(&files, ClusterLevel::LATEST);
    additions::verify(&files);
}

#[test]
fn keys_and_mqtt_topic_names_keep_their_partitions() {
    const COUNTS: [usize; 3] = [7, 50, i32::MAX as usize];
    // Java's hash code of the last key is `Integer.MIN_VALUE`.
    let keys = ["", "g", "a-consumer-group", "größe-𝄞", "polygenelubricants"];
    let keys = keys.map(|key| {
        format!(
            "coordinator {key:?} {:?}",
            COUNTS.map(|it| partition_of(key, it))
        )
    });
    let rules: Rules = "a/# -> t hash 2 4, b/# -> t".parse().unwrap();
    let names = [
        "a",
        "a/b",
        "a/b/c/d/e",
        "a//c/",
        "b/c/d",
        "cd",
        "cdef",
        "größe/𝄞",
    ]
    .map(|name| {
        let key = partition_key(rules.find(name), name, &mut Vec::new()).to_vec();
        format!(
            "mqtt {name:?} {:?}",
            COUNTS.map(|it| partition_for_key(&key, it))
        )
    });
    golden::check("partitioners", |_| [&keys[..], &names].concat());
}

#[test]
fn a_level_keeps_its_kafka_api_versions() {
    golden::check("kafka-apis", |_| {
        APIS.iter()
            .map(|api| format!("{:?} [{}..={}]", api.key, api.served_min, api.served_max))
            .collect()
    });
}

async fn start(machine: &TestRuntime, more: &[(&str, &str)]) -> (TestBroker, KafkaClient) {
    let settings = [
        ("remote.storage.url", STORE_URL),
        ("mqtt.listeners", "MQTT://0.0.0.0:1883"),
        ("listener.security.protocol.map", "MQTT:SASL_PLAINTEXT"),
        ("group.consumer.session.timeout.ms", "60000"),
        ("journal.bytes", "65536"),
    ];
    let broker = TestBroker::start(
        machine,
        NodeConfig::single_node(&[&settings, more].concat()),
    )
    .await;
    let client = KafkaClient::connect(machine, &broker.kafka_address()).await;
    (broker, client)
}

async fn pass(broker: &TestBroker, seconds: u64) {
    broker.machine().sleep(Duration::from_secs(seconds)).await;
}

async fn connect(broker: &TestBroker, packet: Connect<'_>, connack: &str) -> MqttClient {
    let mut client = MqttClient::open(broker.machine(), &broker.mqtt_address()).await;
    client.send(Packet::Connect(packet)).await;
    assert_eq!(client.next().await, connack, "{}", packet.client_id);
    client
}

/// The records at `offsets` of any topic. They have three keys, and offset 17 is a tombstone.
fn records(offsets: Range<i64>) -> Vec<WireRecord> {
    let header = |value: Option<&'static str>| WireHeader {
        key: "h".into(),
        value: value.map(Into::into),
    };
    let record = |offset| WireRecord {
        offset,
        timestamp: 1_767_225_600_000 + offset,
        key: Some(format!("key {}", offset % 3).into()),
        value: (offset != 17).then(|| format!("value {offset};").repeat(30).into()),
        headers: vec![header(Some("1")), header(None)],
    };
    offsets.map(record).collect()
}

fn acl() -> Arc<Acl> {
    Arc::new(Acl {
        resource_type: ResourceType::Topic,
        name: "t".to_owned(),
        pattern: PatternType::Prefixed,
        principal: format!("User:{USER}"),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    })
}
