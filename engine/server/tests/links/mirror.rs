//! The controller's part of a pull link: topics, settings, group offsets and promotion.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_metadata::Topic;
use highwater_protocol_admin::links::{Promotion, RemoveLink};
use highwater_protocol_mqtt::{Packet, Publish, Sender, Version};
use highwater_testbed::{MqttClient, TestCluster, TestRuntime, message};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::leave_group_request::LeaveGroupRequest;
use kafka_protocol::messages::{
    CreatePartitionsRequest, DeleteGroupsRequest, DeleteTopicsRequest, FindCoordinatorRequest,
    GroupId, OffsetFetchRequest,
};

use super::{MQTT, SOURCE, World};
use crate::support::quotas::{TOPIC, configure, try_configure};
use crate::support::share_admin::call;
use crate::support::{KafkaClient, batch_of, consumer, name};

impl World {
    pub(super) async fn rejection(&self) -> String {
        match self.promote().await {
            Promotion::Rejected { reasons } => reasons.join("\n"),
            other => panic!("{other:?}"),
        }
    }

    /// The topics with a problem, and whether that needs an operator.
    pub(super) async fn problems(&self) -> Vec<(String, bool)> {
        let brokers = self.status().await.brokers;
        let problems = brokers.into_iter().flat_map(|broker| broker.topic_problems);
        (problems.map(|(topic, problem)| (topic, problem.needs_operator))).collect()
    }

    fn topic(&self, name: &str) -> Arc<Topic> {
        let state = self.cluster.broker(1).server().broker().metadata().state();
        Arc::clone(state.topic(name).expect("the topic exists"))
    }

    /// A client of the coordinator of `group` in the mirroring cluster.
    async fn coordinator(&self, group: &'static str) -> KafkaClient {
        let request = FindCoordinatorRequest::default().with_key(group.into());
        let found = call(&mut self.cluster.kafka_client(1).await, 3, request).await;
        self.cluster.kafka_client(found.node_id.0 as u8).await
    }

    async fn offset(&self, group: &'static str) -> Option<i64> {
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(group.into()))
            .with_topics(None);
        let response = call(&mut self.coordinator(group).await, 7, request).await;
        assert_eq!(response.error_code, 0);
        Some(response.topics.first()?.partitions[0].committed_offset)
    }
}

pub(super) async fn produce(client: &mut KafkaClient, topic: &str, values: &[&str]) {
    client.auto_create(topic).await;
    assert_eq!(client.produce(topic, &batch_of(values)).await.error_code, 0);
}

async fn grow(client: &mut KafkaClient, topic: &str, count: i32) -> i16 {
    let topic = CreatePartitionsTopic::default()
        .with_name(name(topic))
        .with_count(count)
        .with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    call(client, 3, request.with_timeout_ms(5_000))
        .await
        .results[0]
        .error_code
}

pub(super) async fn delete(client: &mut KafkaClient, topic: &str) {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
    let response = call(client, 5, request.with_timeout_ms(5_000)).await;
    assert_eq!(response.responses[0].error_code, 0);
}

pub(super) async fn mqtt_client(runtime: &TestRuntime, address: &str) -> MqttClient {
    let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c";
    let connect = Packet::decode(connect, Version::V311, Sender::Client).expect("it is valid");
    let mut client = MqttClient::open(runtime, address).await;
    client.send(connect).await;
    assert_eq!(client.next().await, "CONNACK 00");
    client
}

#[test]
fn settings_and_partitions_follow_the_source_until_its_topic_is_created_again() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[("log.retention.ms", "60000")]).await;
        let mut here = world.cluster.kafka_client(1).await;
        produce(&mut world.there, "t", &["a"]).await;
        produce(&mut world.there, "taken", &["a"]).await;
        produce(&mut here, "taken", &["own"]).await;
        world.add_link("t*,absent").await;
        assert_eq!(world.topic("t").configs["retention.ms"], "3600000000");
        let expected = [("absent".to_owned(), false), ("taken".to_owned(), true)];
        assert_eq!(world.problems().await, expected);
        assert!(world.rejection().await.contains("!taken"));

        let rejected = ResponseError::PolicyViolation.code();
        assert_eq!(grow(&mut here, "t", 2).await, rejected);
        assert_eq!(
            try_configure(&mut here, (TOPIC, "t"), "retention.ms", None).await,
            rejected
        );
        configure(&mut world.there, (TOPIC, "t"), "retention.ms", Some("-1")).await;
        assert_eq!(grow(&mut world.there, "t", 2).await, 0);
        world.add_link("t").await;
        let topic = world.topic("t");
        assert_eq!(
            (topic.partitions.len(), &*topic.configs["retention.ms"]),
            (2, "-1")
        );

        delete(&mut world.there, "t").await;
        produce(&mut world.there, "t", &["b"]).await;
        assert_eq!(grow(&mut world.there, "t", 3).await, 0);
        assert_eq!(world.there.commit("g", "t", 1).await, 0);
        world.settle().await;
        assert_eq!((world.topic("t"), world.offset("g").await), (topic, None));
        assert!(world.rejection().await.contains("created again"));

        delete(&mut world.there, "t").await;
        delete(&mut here, "t").await;
        produce(&mut world.there, "t", &["c"]).await;
        world.settle().await;
        delete(&mut world.there, "t").await;
        let Promotion::Done { notes, .. } = world.promote().await else {
            panic!("a deleted topic is promoted as it is");
        };
        assert!(
            notes[0].starts_with("t: the topic was deleted"),
            "{notes:?}"
        );
        assert_eq!(here.read("t", 0).await, [(0, "c".to_owned())]);
    });
}

#[test]
fn a_promotion_waits_for_an_idle_source_and_copies_the_final_offsets() {
    let runtime = TestRuntime::new(2);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 3, &[("default.replication.factor", "3")]).await;
        produce(&mut world.there, "t", &["a", "b", "c"]).await;
        for (group, offset) in [("g", 1), ("g-ahead", 99), ("unselected", 2)] {
            assert_eq!(world.there.commit(group, "t", offset).await, 0);
        }
        world.add_link("*").await;
        assert_eq!(
            [world.offset("g").await, world.offset("g-ahead").await],
            [Some(1), Some(3)]
        );

        let classic = world.there.join_alone("g-ahead", Bytes::new()).await;
        let joined = world.there.heartbeat(&consumer::joining("m", &["t"])).await;
        let mut producer = KafkaClient::connect(&runtime, SOURCE.1).await;
        let delay = runtime.clone();
        runtime.spawn("late record", async move {
            delay.sleep(Duration::from_secs(3)).await;
            produce(&mut producer, "t", &["d"]).await;
        });
        let reasons = world.rejection().await;
        assert!(
            reasons.contains("g, g-ahead: the group has members"),
            "{reasons}"
        );
        assert!(
            reasons.contains("t-0: the source still gets records"),
            "{reasons}"
        );

        let leave = LeaveGroupRequest::default()
            .with_group_id(GroupId("g-ahead".into()))
            .with_member_id(classic.into());
        assert_eq!(call(&mut world.there, 2, leave).await.error_code, 0);
        let leave = consumer::following(&joined).with_member_epoch(-1);
        assert_eq!(world.there.heartbeat(&leave).await.error_code, 0);
        assert_eq!(world.there.commit("g", "t", 2).await, 0);
        let Promotion::Done {
            topic_count: 1,
            group_count: 2,
            notes,
        } = world.promote().await
        else {
            panic!("the source is idle");
        };
        assert_eq!(notes, [""; 0]);
        let leader = world.topic("t").partitions[0].leader.expect("it has one");
        let mut here = world.cluster.kafka_client(leader.0 as u8).await;
        assert_eq!(here.produce("t", &batch_of(&["e"])).await.base_offset, 4);
        assert_eq!(
            [world.offset("g").await, world.offset("g-ahead").await],
            [Some(2), Some(4)]
        );
    });
}

#[test]
fn a_link_that_selects_no_topic_says_so_and_is_not_promoted() {
    let runtime = TestRuntime::new(5);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, "t", &["a"]).await;
        world.add_link("typo*").await;
        assert_eq!(world.problems().await, [("typo*".to_owned(), false)]);
        assert!(world.rejection().await.contains("mirrors no topic"));
    });
}

#[test]
fn copied_offsets_expire_only_after_their_link_has_ended() {
    let runtime = TestRuntime::new(3);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[("offsets.retention.minutes", "1")]).await;
        produce(&mut world.there, "t", &["a"]).await;
        assert_eq!(world.there.commit("g", "t", 1).await, 0);
        world.add_link("t").await;
        world.source.machine().kill();
        runtime.sleep(Duration::from_secs(180)).await;
        assert!(world.rejection().await.contains("--force"));
        let name = "old".to_owned();
        let removed = world.admin(RemoveLink { name }).await;
        removed.expect("the link exists");
        runtime.sleep(Duration::from_secs(50)).await;
        assert_eq!(world.offset("g").await, Some(1));
        runtime.sleep(Duration::from_secs(120)).await;
        assert_eq!(world.offset("g").await, None);
    });
}

#[test]
fn the_unused_mqtt_topic_of_a_new_cluster_becomes_a_mirror() {
    let runtime = TestRuntime::new(4);
    runtime.block_on(async {
        let world = World::start(&runtime, 1, &[MQTT]).await;
        let mut publisher = mqtt_client(&runtime, "10.0.0.9:1883").await;
        let retained = Publish {
            retain: true,
            ..message("a/b", 1, 1)
        };
        publisher.send(Packet::Publish(retained)).await;
        assert_eq!(publisher.next().await, "PUBACK 1 00");
        let mut subscriber = mqtt_client(&runtime, "10.0.0.1:1883").await;
        subscriber.subscribe(&["a/#"], 1).await;
        let unused = world.topic("mqtt.messages").id;

        world.add_link("mqtt.*").await;
        assert_eq!(
            subscriber.rest().await,
            [""; 0],
            "an old record is not live"
        );
        subscriber.subscribe(&["+/b"], 1).await;
        assert_eq!(subscriber.next().await, "a/b", "it is retained");
        let (topic, broker) = (
            world.topic("mqtt.messages"),
            world.cluster.broker(1).server().broker(),
        );
        assert_eq!(topic.id, unused);
        assert!(broker.metadata().topic_settings(&topic).is_in_budget);
    });
}

#[test]
fn a_pattern_that_selects_no_group_is_named_before_the_promotion() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, "t", &["a"]).await;
        assert_eq!(world.there.commit("billing1", "t", 1).await, 0);
        assert_eq!(world.there.commit("other", "t", 1).await, 0);
        for (topics, groups) in [("t", ".*"), (".*", "*"), ("t", "other,.+")] {
            let error = world.put_link(topics, groups).await.unwrap_err();
            assert!(error.to_string().contains("regular expression"), "{error}");
        }
        for pattern in ["billing.*", "biling1"] {
            world
                .put_link("t", &format!("other,{pattern}"))
                .await
                .unwrap();
            world.settle().await;
            let left_out = world.left_out().await;
            assert!(
                left_out[0].starts_with("group offsets: billing1 "),
                "{left_out:?}"
            );
        }
        // Excluding a group is no mistake.
        world.put_link("t", "billing*,!other").await.unwrap();
        world.settle().await;
        assert_eq!(world.left_out().await, [""; 0]);
    });
}

#[test]
fn offsets_that_the_source_has_deleted_are_removed_unless_their_topic_was() {
    for is_cut_off in [false, true] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let mut world = World::start(&runtime, 1, &[]).await;
            produce(&mut world.there, "t", &["a", "b"]).await;
            produce(&mut world.there, "u", &["a"]).await;
            for (group, topic) in [("g1", "t"), ("g2", "t"), ("g3", "t"), ("g4", "u")] {
                assert_eq!(world.there.commit(group, topic, 1).await, 0);
            }
            world.add_link("t,u").await;
            assert_eq!(world.coordinator("g2").await.commit("g2", "t", 2).await, 0);
            if is_cut_off {
                world.there = KafkaClient::connect(world.source.machine(), SOURCE.1).await;
                // The next controller does not know which groups were copied.
                let machine = world.cluster.broker(1).machine().kill();
                let config = highwater_testbed::NodeConfig::single_node(&[]);
                delete_groups(&mut world.there).await;
                world.cluster = TestCluster::start_machines(&runtime, [(machine, config)]).await;
            } else {
                delete_groups(&mut world.there).await;
            }
            delete(&mut world.there, "u").await;
            world.settle().await;
            let mut offsets = Vec::new();
            for group in ["g1", "g2", "g3", "g4"] {
                offsets.push(world.offset(group).await);
            }
            assert_eq!(offsets, [None, Some(2), Some(1), Some(1)]);
        });
    }
}

async fn delete_groups(client: &mut KafkaClient) {
    let names = ["g1", "g2"].map(|name| GroupId(name.into()));
    let request = DeleteGroupsRequest::default().with_groups_names(names.into());
    let results = call(client, 2, request).await.results;
    assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
}

#[test]
fn no_topic_is_created_automatically_under_a_name_that_a_link_selects() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        world.add_link("t*,!tmp").await;
        let mut here = world.cluster.kafka_client(1).await;
        let error = here.metadata("t").await.topics[0].error_code;
        assert_eq!(error, ResponseError::UnknownTopicOrPartition.code());
        produce(&mut here, "tmp", &["own"]).await;
        produce(&mut world.there, "t", &["a"]).await;
        world.settle().await;
        assert_eq!(here.read("t", 0).await, [(0, "a".to_owned())]);
    });
}
