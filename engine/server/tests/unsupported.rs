//! What the broker rejects because it lacks a feature is logged with the client's name, within a
//! rate limit.

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig,
};
use highwater_protocol_kafka::message::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use highwater_protocol_kafka::message::messages::{
    AlterConfigsRequest, ApiKey, ApiVersionsRequest, CreateTopicsRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, ProduceRequest, alter_configs_request,
    incremental_alter_configs_request,
};
use highwater_runtime::log::Level;
use highwater_runtime::{LogEvent, LogLimiter};
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::protocol::Encodable;

use crate::support::{KafkaClient, batch_of, name, packed, start};

const READ_SHARE_STATE: i16 = ApiKey::ReadShareGroupState as i16;

/// Runs `test` against a broker that has the topic `t`, and returns the events about missing
/// features.
fn logged_by(test: impl AsyncFnOnce(&TestRuntime, &str)) -> Vec<LogEvent> {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        KafkaClient::connect(&world, &address)
            .await
            .auto_create("t")
            .await;
        test(&world, &address).await;
    });
    let mut events = world.take_events();
    events.retain(|event| event.field("feature").is_some());
    events
}

/// Connects and reports `software` in version 2.8.0.
async fn connect_as(world: &TestRuntime, address: &str, software: &str) -> KafkaClient {
    let mut client = KafkaClient::connect(world, address).await;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(software))
        .with_client_software_version(text("2.8.0"));
    call(&mut client, ApiKey::ApiVersions, 3, &request).await;
    client
}

async fn call(client: &mut KafkaClient, key: ApiKey, version: i16, body: &impl Encodable) {
    client.send(key, version, body).await;
    client.frame().await.expect("the broker responds");
}

/// A request frame with an empty body, and an empty list of tagged fields if the version has one.
fn frame(key: i16, version: i16, client_id: &str) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u32(11 + client_id.len() as u32);
    frame.put_i16(key);
    frame.put_i16(version);
    frame.put_i32(7);
    frame.put_u16(client_id.len() as u16);
    frame.put_slice(client_id.as_bytes());
    frame.put_u8(0);
    frame.freeze()
}

/// Sends `bytes` on a new connection, which the broker must close.
async fn send_rejected(world: &TestRuntime, address: &str, bytes: Bytes) {
    let mut client = KafkaClient::connect(world, address).await;
    client.write(bytes).await;
    assert_eq!(client.frame().await, None);
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn fields<'a>(events: &'a [LogEvent], name: &str) -> Vec<&'a str> {
    let values = events.iter().map(|event| event.field(name));
    values.map(|value| value.expect("a field")).collect()
}

#[track_caller]
fn assert_messages(events: &[LogEvent], parts: &[&str]) {
    assert_eq!(events.len(), parts.len(), "{events:#?}");
    for (event, part) in events.iter().zip(parts) {
        assert!(event.message.contains(part), "no {part:?} in {event}");
    }
}

#[test]
fn an_unsupported_api_is_logged_by_name_with_the_client() {
    let events = logged_by(async |world, address| {
        for key in [READ_SHARE_STATE, ApiKey::PushTelemetry as i16, 999] {
            let mut client = connect_as(world, address, "librdkafka").await;
            client.write(frame(key, 1, "billing")).await;
            assert_eq!(client.frame().await, None);
        }
    });
    assert_messages(
        &events,
        &["ReadShareGroupState", "PushTelemetry", "API key 999"],
    );
    assert_eq!(fields(&events, "client_id"), ["billing"; 3]);
    assert_eq!(fields(&events, "client_software"), ["librdkafka/2.8.0"; 3]);
    assert_eq!(events[0].level, Level::WARN);
    assert_eq!(events[0].target, "highwater_frontend_kafka::unsupported");
}

#[test]
fn an_unsupported_version_is_logged_but_the_api_versions_downgrade_is_not() {
    let events = logged_by(async |world, address| {
        let mut client = KafkaClient::connect(world, address).await;
        client
            .write(frame(ApiKey::ApiVersions as i16, 99, "new"))
            .await;
        client.frame().await.expect("the supported versions");
        send_rejected(world, address, frame(ApiKey::Fetch as i16, 0, "old")).await;
    });
    assert_messages(&events, &["does not support Fetch version 0"]);
    assert_eq!(fields(&events, "client_software"), ["unknown"]);
}

#[test]
fn an_old_message_format_is_logged() {
    let events = logged_by(async |world, address| {
        let mut client = connect_as(world, address, "sarama").await;
        client.auto_create("old").await;
        let mut batch = BytesMut::from(packed(&batch_of(&["a"])));
        batch[16] = 1;
        let data = PartitionProduceData::default().with_records(Some(batch.freeze()));
        let topic = TopicProduceData::default()
            .with_name(name("old"))
            .with_partition_data(vec![data]);
        let produce = ProduceRequest::default()
            .with_acks(1)
            .with_topic_data(vec![topic]);
        call(&mut client, ApiKey::Produce, 9, &produce).await;
    });
    assert_messages(&events, &["message format v1 is not supported"]);
}

#[test]
fn other_coordinator_types_are_logged() {
    let events = logged_by(async |world, address| {
        let mut client = connect_as(world, address, "java").await;
        for key_type in [1, 2] {
            let find = FindCoordinatorRequest::default()
                .with_key(text("tx"))
                .with_key_type(key_type);
            call(&mut client, ApiKey::FindCoordinator, 3, &find).await;
        }
    });
    assert_messages(&events, &["key type"]);
    assert_eq!(fields(&events, "feature"), ["coordinator_type"]);
    assert_eq!(fields(&events, "client_software"), ["java/2.8.0"]);
}

#[test]
fn unsupported_settings_of_a_new_topic_are_logged_but_invalid_values_are_not() {
    let events = logged_by(async |world, address| {
        let mut client = KafkaClient::connect(world, address).await;
        let settings = [
            ("confluent.tier.enable", "true"),
            ("retention.ms", "soon"),
            ("no.such.key", "1"),
        ];
        for (key, value) in settings {
            let config = CreatableTopicConfig::default()
                .with_name(text(key))
                .with_value(Some(text(value)));
            let topic = CreatableTopic::default()
                .with_name(name("new"))
                .with_num_partitions(1)
                .with_replication_factor(1)
                .with_configs(vec![config]);
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            call(&mut client, ApiKey::CreateTopics, 7, &request).await;
        }
    });
    assert_messages(&events, &["confluent.tier.enable", "no.such.key"]);
    assert_eq!(fields(&events, "client_id"), ["test"; 2]);
}

#[test]
fn unsupported_settings_in_both_alter_configs_apis_are_logged() {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    const BROKER_LOGGER: i8 = 8;
    let events = logged_by(async |world, address| {
        let mut client = KafkaClient::connect(world, address).await;
        let config = alter_configs_request::AlterableConfig::default()
            .with_name(text("confluent.tier.enable"))
            .with_value(Some(text("true")));
        let resource = alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text("t"))
            .with_configs(vec![config]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        call(&mut client, ApiKey::AlterConfigs, 2, &request).await;
        for kind in [BROKER, BROKER_LOGGER] {
            let config = incremental_alter_configs_request::AlterableConfig::default()
                .with_name(text("ssl.protocol"))
                .with_value(Some(text("4")));
            let resource = incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_configs(vec![config]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            call(&mut client, ApiKey::IncrementalAlterConfigs, 1, &request).await;
        }
    });
    assert_messages(
        &events,
        &["confluent.tier.enable", "ssl.protocol", "resource type 8"],
    );
}

#[test]
fn a_tls_client_hello_and_an_mqtt_connect_are_logged() {
    let events = logged_by(async |world, address| {
        send_rejected(world, address, Bytes::from_static(b"GET / HTTP/1.1\r\n")).await;
        let hello = Bytes::from_static(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03");
        send_rejected(world, address, hello).await;
        let connect = Bytes::from_static(b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0");
        send_rejected(world, address, connect).await;
    });
    assert_messages(
        &events,
        &["TLS handshake on a plaintext listener", "MQTT CONNECT"],
    );
    assert_eq!(fields(&events, "suppressed"), ["0", "0"]);
}

#[test]
fn a_retrying_client_is_logged_once_per_interval_and_hides_no_other_client() {
    let events = logged_by(async |world, address| {
        let send = async |id| send_rejected(world, address, frame(READ_SHARE_STATE, 1, id)).await;
        for _ in 0..50 {
            send("noisy").await;
        }
        send("quiet").await;
        world.sleep(LogLimiter::INTERVAL).await;
        send("noisy").await;
    });
    assert_eq!(fields(&events, "client_id"), ["noisy", "quiet", "noisy"]);
    assert_eq!(fields(&events, "suppressed"), ["0", "49", "0"]);
}

#[test]
fn a_client_that_varies_its_requests_is_limited_and_hides_no_other_feature() {
    let events = logged_by(async |world, address| {
        for key in 1_000..1_050 {
            send_rejected(world, address, frame(key, 0, &key.to_string())).await;
        }
        send_rejected(world, address, frame(READ_SHARE_STATE, 1, "quiet")).await;
    });
    let mut expected = vec!["API key 100"; 10];
    expected.push("ReadShareGroupState");
    assert_messages(&events, &expected);
}

#[test]
fn long_names_are_truncated_and_invalid_software_is_ignored() {
    let events = logged_by(async |world, address| {
        for (software, id) in [
            ("a".repeat(999), "€".repeat(999)),
            ("a\nb".into(), "c".into()),
        ] {
            let mut client = connect_as(world, address, &software).await;
            client.write(frame(READ_SHARE_STATE, 1, &id)).await;
            assert_eq!(client.frame().await, None);
        }
    });
    let software = format!("{}/2.8.0", "a".repeat(128));
    assert_eq!(fields(&events, "client_software"), [&software, "unknown"]);
    assert_eq!(fields(&events, "client_id"), [&"€".repeat(42), "c"]);
}
