//! Uses a single node, takes a backup and kills the process.

use highwater_metadata::{CredentialChange, NewTopic};
use highwater_protocol_admin::{CreateBackup, encode_request};
use highwater_protocol_kafka::batch::WireBatch;
use highwater_protocol_mqtt::Publish;
use highwater_runtime::Disk;
use highwater_sasl::{Credential, ScramHash};
use highwater_testbed::message;

use super::*;
use crate::groups::transactions::Producer;
use crate::mqtt_security::client::{clean, stored, with_will};
use crate::remote::pairs;
use crate::support::consumer::{assignment, joining};

const SETTINGS: &[(&str, &str)] = &[
    ("log.retention.check.interval.ms", "1000"),
    ("log.cleaner.backoff.ms", "1000"),
    ("log.segment.delete.delay.ms", "1000"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("mqtt.sessions.topic.num.partitions", "2"),
];

/// Returns the data directory as `data/`, and the object store as `objects/`.
pub(super) fn files() -> Files {
    let machine = TestRuntime::new(1);
    // The client and the other cluster are still connected when the process is killed.
    let _connected = machine.block_on(Box::pin(async {
        machine.step_wall_ms(-additions::CLOCK_STEP_MS);
        let (broker, mut client) = start(&machine, SETTINGS).await;
        machine.step_wall_ms(additions::CLOCK_STEP_MS);
        pass(&broker, 5).await;
        add_user(&broker).await;
        write_topics(&broker, &mut client).await;
        let remote = additions::generate(&broker, &mut client).await;
        let connected = use_mqtt(&broker).await;
        join_groups(&broker, &mut client).await;
        use_share_group(&broker).await;
        let mut producer = Producer::with_timeout(&machine, &broker.kafka_address(), 900_000).await;
        for (value, offset, commit) in [("committed", 1, true), ("aborted", 2, false)] {
            begin_transaction(&mut producer, value, offset).await;
            assert_eq!(producer.end(commit).await, 0);
            pass(&broker, 1).await;
        }
        client
            .write(
                encode_request(&CreateBackup { is_full: true }, 0)
                    .concat()
                    .into(),
            )
            .await;
        client.frame().await.unwrap();
        pass(&broker, 5).await;
        // The backup would wait for this transaction.
        begin_transaction(&mut producer, "open", 3).await;
        produce(&mut client, "plain", 20..21).await;
        // The write buffer is flushed, so that a test can tear the record.
        machine.sleep(std::time::Duration::from_millis(10)).await;
        (connected, remote)
    }));
    let (machine, mut files) = (machine.kill(), Files::new());
    copy_directory(machine.disk(), "", &mut files);
    for url in machine.sim_objects().urls("") {
        files.insert(
            url.replace(STORE_URL, "objects"),
            machine.sim_objects().read(&url).unwrap().into(),
        );
    }
    files
}

async fn add_user(broker: &TestBroker) {
    let (hash, password) = (ScramHash::Sha256, clean(USER, "").password.unwrap());
    let credential = Credential::from_password(hash, password, &[7; 16], 4_096).ok();
    let change = CredentialChange {
        user: USER.into(),
        hash,
        credential,
    };
    broker
        .metadata()
        .change_credentials(&[change], 0, &broker.identity("admin"))
        .await
        .unwrap();
    broker.metadata().create_acls(&[acl()]).await.unwrap();
}

async fn write_topics(broker: &TestBroker, client: &mut KafkaClient) {
    let topics = [
        ("plain", "retention.ms=-1"),
        (
            "packed",
            "segment.ms=1000 segment.compression=zstd segment.compression.delay.ms=0",
        ),
        (
            "compacted",
            "segment.ms=1000 cleanup.policy=compact min.cleanable.dirty.ratio=0",
        ),
        ("tiered", "remote.storage.enable=true local.retention.ms=1"),
    ];
    for (name, configs) in topics {
        create_topic(broker, name, configs).await;
        produce(client, name, 0..10).await;
        produce(client, name, 10..20).await;
    }
    client.auto_create("t").await;
    pass(broker, 60).await;
}

pub(super) async fn create_topic(broker: &TestBroker, name: &str, configs: &str) {
    let topic = NewTopic {
        configs: pairs(configs).collect(),
        ..NewTopic::named(name)
    };
    broker
        .metadata()
        .create_topics(&[topic], false)
        .await
        .unwrap()
        .0
        .remove(0)
        .unwrap();
    pass(broker, 2).await;
}

pub(super) async fn produce(client: &mut KafkaClient, topic: &str, offsets: Range<i64>) {
    let response = client
        .produce(topic, &WireBatch::of(records(offsets.clone())))
        .await;
    assert_eq!(
        (response.error_code, response.base_offset),
        (0, offsets.start)
    );
}

/// Leaves messages in flight in both directions, a backlog, a shared subscription, a retained
/// message, and the will of the returned client.
async fn use_mqtt(broker: &TestBroker) -> MqttClient {
    let mut member = connect(broker, stored(USER, "member"), "CONNACK 00").await;
    assert_eq!(
        member.subscribe(&["$share/g/a/queued"], 1).await,
        "SUBACK [01]"
    );
    member.disconnect().await;
    let mut subscriber = connect(broker, stored(USER, "subscriber"), "CONNACK 00").await;
    assert_eq!(subscriber.subscribe(&["a/#"], 2).await, "SUBACK [02]");
    let mut publisher = connect(broker, stored(USER, "publisher"), "CONNACK 00").await;
    publisher.publish("a/in-flight", 2, 7).await;
    assert_eq!(publisher.next().await, "PUBREC 7 00");
    assert_eq!(subscriber.next().await, "a/in-flight");
    subscriber.disconnect().await;
    publisher
        .send(Packet::Publish(Publish {
            retain: true,
            ..message("a/queued", 1, 8)
        }))
        .await;
    assert_eq!(publisher.next().await, "PUBACK 8 00");
    publisher.disconnect().await;
    connect(
        broker,
        with_will(stored(USER, "device"), "a/will"),
        "CONNACK 00",
    )
    .await
}

async fn join_groups(broker: &TestBroker, client: &mut KafkaClient) {
    while client.commit("g", "plain", 5).await != 0 {
        pass(broker, 1).await;
    }
    client
        .join_alone("classic", assignment(&["plain"], &[0]))
        .await;
    assert_eq!(
        client
            .heartbeat(&joining("m", &["plain", "packed"]))
            .await
            .error_code,
        0
    );
}

/// Leaves the start offset 3, and released records on both sides of complete ones.
async fn use_share_group(broker: &TestBroker) {
    let client = KafkaClient::connect(broker.machine(), &broker.kafka_address()).await;
    let mut member = ShareConsumer::from_earliest(client, "share", "m", "packed").await;
    assert_eq!(member.take().await.values.len(), 20);
    let acks = [
        (0, 2, ACCEPT),
        (3, 4, RELEASE),
        (5, 9, REJECT),
        (10, 17, ACCEPT),
        (18, 19, RELEASE),
    ];
    assert_eq!(member.acknowledge(&acks).await, 0);
}

async fn begin_transaction(producer: &mut Producer, value: &str, offset: i64) {
    assert_eq!(producer.produce("t", value).await, 0);
    assert_eq!(producer.commit_offset(offset).await, 0);
}

fn copy_directory(disk: &Disk, dir: &str, files: &mut Files) {
    for entry in disk.list(dir).unwrap() {
        let path = format!("{dir}/{}", entry.name);
        match path.trim_start_matches('/') {
            // The simulated index store does not have RocksDB's format.
            highwater_broker::KV_DIR => {}
            path if entry.is_dir => copy_directory(disk, path, files),
            path => drop(files.insert(format!("data/{path}"), disk.read(path).unwrap().into())),
        }
    }
}
