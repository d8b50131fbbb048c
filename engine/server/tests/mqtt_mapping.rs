//! The topics of mapping rules, and Kafka records that no subscriber can get.

use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::ConfigsChange;
use highwater_protocol_kafka::message::ApiKey;
use highwater_protocol_kafka::message::messages::ShareGroupHeartbeatRequest;
use highwater_testbed::{NodeConfig, TestBroker, TestCluster, TestRuntime, batch_of, topic_name};

const RULES: (&str, &str) = ("mqtt.mapping.rules", "lamps/# -> lamps, out <- exposed");
const SETTINGS: &[(&str, &str)] = &[
    RULES,
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("mqtt.num.partitions", "2"),
    ("auto.create.topics.enable", "false"),
];
const PAUSE: Duration = Duration::from_secs(3);

fn on_both(test: impl AsyncFn(&TestRuntime, &TestCluster)) {
    for nodes in [1, 3] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let cluster = TestCluster::start(&runtime, nodes, SETTINGS).await;
            runtime.sleep(PAUSE).await;
            test(&runtime, &cluster).await;
        });
    }
}

fn controller(cluster: &TestCluster) -> &TestBroker {
    let mut all = cluster.brokers().iter();
    all.find(|it| it.metadata().is_controller())
        .expect("there is one")
}

async fn set_rules(cluster: &TestCluster, rules: &str) {
    let configs = [(RULES.0.to_owned(), Some(rules.to_owned()))];
    let metadata = controller(cluster).metadata();
    let changed = metadata.alter_broker_configs(None, ConfigsChange::Replace(&configs), false);
    changed.await.expect("the rules are valid");
    controller(cluster).publish_metadata().await;
}

#[track_caller]
fn assert_has_mqtt_settings(cluster: &TestCluster, name: &str) {
    let state = cluster.broker(1).metadata().state();
    let topic = state.topic(name).expect(name);
    assert_eq!(topic.partitions.len(), 2);
    assert_eq!(topic.configs["retention.budget.enable"], "true");
    assert_eq!(topic.configs["segment.compression"], "zstd");
    assert!(state.has_managed_replication(topic));
}

async fn produce(cluster: &TestCluster, topic: &str, keys: &[Option<&'static str>]) {
    assert_eq!(try_produce(cluster, topic, keys).await, 0);
}

/// Returns the error code.
async fn try_produce(cluster: &TestCluster, topic: &str, keys: &[Option<&'static str>]) -> i16 {
    let metadata = cluster.kafka_client(1).await.metadata(topic).await;
    let leader = metadata.topics[0].partitions[0].leader_id.0 as u8;
    let mut batch = batch_of(&vec!["on"; keys.len()]);
    for (record, key) in batch.records.iter_mut().zip(keys) {
        record.key = key.map(Into::into);
    }
    let mut client = cluster.kafka_client(leader).await;
    client.produce(topic, &batch).await.error_code
}

#[test]
fn the_topic_of_a_rule_exists_without_any_client_and_returns_after_its_deletion() {
    on_both(async |runtime, cluster| {
        assert_has_mqtt_settings(cluster, "lamps");
        let state = cluster.broker(1).metadata().state();
        assert!(state.topic("exposed").is_none());
        let ids = [state.topic("lamps").expect("it exists").id];
        let deleted = controller(cluster).metadata().delete_topics(&ids).await;
        assert!(deleted.expect("the quorum is available")[0].is_ok());
        runtime.sleep(PAUSE).await;
        assert_has_mqtt_settings(cluster, "lamps");
        set_rules(cluster, "doors/# -> doors").await;
        runtime.sleep(PAUSE).await;
        assert_has_mqtt_settings(cluster, "doors");
    });
}

#[test]
fn metadata_creates_only_the_topics_for_mqtt_messages_if_auto_creation_is_off() {
    on_both(async |_, cluster| {
        let mut client = cluster.kafka_client(1).await;
        for (topic, code) in [("mqtt.messages", 0), ("exposed", 3), ("other", 3)] {
            assert_eq!(client.metadata(topic).await.topics[0].error_code, code);
        }
        assert_has_mqtt_settings(cluster, "mqtt.messages");
    });
}

#[test]
fn the_subscription_of_a_share_consumer_creates_mqtt_messages() {
    on_both(async |_, cluster| {
        let mut request = ShareGroupHeartbeatRequest::default()
            .with_member_id("m".into())
            .with_subscribed_topic_names(Some(vec![topic_name("mqtt.messages")]));
        request.group_id.0 = "workers".into();
        let mut client = cluster.kafka_client(1).await;
        client.send(ApiKey::ShareGroupHeartbeat, 1, &request).await;
        client.frame().await.expect("the broker responds");
        assert_has_mqtt_settings(cluster, "mqtt.messages");
    });
}

#[test]
fn a_consumer_gets_leader_not_available_while_too_few_brokers_have_joined() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let config = |node| NodeConfig::member(node, 2, &[("default.replication.factor", "3")]);
        let cluster = TestCluster::start_nodes(&runtime, (1..=2).map(config)).await;
        let mut client = cluster.kafka_client(1).await;
        assert_eq!(
            client.metadata("mqtt.messages").await.topics[0].error_code,
            5
        );
    });
}

#[test]
fn health_counts_each_unmappable_record_once_and_clears_after_a_minute() {
    on_both(async |runtime, cluster| {
        let expect = async |expected: &[&str], total: u64| {
            runtime.sleep(PAUSE).await;
            let mut sum = 0;
            for server in cluster.brokers().iter().map(TestBroker::server) {
                let details = server
                    .health()
                    .reasons
                    .into_iter()
                    .flat_map(|it| it.details);
                assert_eq!(Vec::from_iter(details.map(|it| it.text)), expected);
                sum += server
                    .mqtt_stats()
                    .unmappable_records
                    .load(Ordering::Relaxed);
            }
            assert_eq!(sum, total);
        };
        let keys = [
            Some("lamps/a"),
            Some("lamps/b"),
            Some("door"),
            Some("+"),
            None,
        ];
        produce(cluster, "lamps", &keys).await;
        expect(&["lamps (3)"], 3).await;
        runtime.sleep(Duration::from_secs(60)).await;
        set_rules(cluster, "").await;
        expect(&[], 3).await;
        // Without a rule, the topic may be used for other records.
        produce(cluster, "lamps", &keys).await;
        expect(&["lamps (2)"], 5).await;
    });
}

#[test]
fn mqtt_messages_rejects_a_record_that_no_subscriber_could_get() {
    const INVALID_RECORD: i16 = 87;
    on_both(async |runtime, cluster| {
        let code = async |key| try_produce(cluster, "mqtt.messages", &[Some("chime"), key]).await;
        assert_eq!(code(Some("doors/a")).await, 0);
        set_rules(cluster, "doors/# -> doors, out <- exposed").await;
        runtime.sleep(PAUSE).await;
        for key in [
            Some("doors/a"),
            Some("$delayed/5/a"),
            Some("+"),
            Some(""),
            None,
        ] {
            assert_eq!(code(key).await, INVALID_RECORD, "{key:?}");
        }
        assert_eq!(code(Some("lamps/a")).await, 0);
    });
}
