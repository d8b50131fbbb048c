//! A push link from one single node, the site, to another, the hub.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::access::Router;
use highwater_metadata::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use highwater_protocol_admin::links::{AddLink, BrokerLinkStatus, SkipLinkRecord, SkipLinkRecords};
use highwater_protocol_kafka::batch::{self, WireRecord};
use highwater_protocol_mqtt::{Packet, Publish, QoS, Sender, Version};
use highwater_protocol_peer::{Request, Response};
use highwater_sim_runtime::Tear;
use highwater_testbed::{MqttClient, NodeConfig, TestRuntime, message};
use highwater_types::{LinkDefinition, LinkDirection, LinkLogin, NamePatterns, Offset};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, CreateTopicsRequest};

use crate::support::quotas::{TOPIC, configure};
use crate::support::share_admin::call;
use crate::support::{KafkaClient, TestBroker, batch_of, name};

pub(super) const SITE: u8 = 1;
pub(super) const HUB: u8 = 9;
pub(super) const MESSAGES: &str = "mqtt.messages";

pub(super) struct Node {
    pub(super) broker: TestBroker,
    pub(super) client: KafkaClient,
}

impl Node {
    pub(super) async fn start(machine: &TestRuntime, node: u8, settings: &[(&str, &str)]) -> Self {
        let settings = [&[("mqtt.listeners", "0.0.0.0:1883")], settings].concat();
        let mut config = NodeConfig::single_node(&settings);
        config.broker.endpoints[0].host = format!("10.0.0.{node}");
        let broker = TestBroker::start(machine, config).await;
        let client = KafkaClient::connect(machine, &format!("10.0.0.{node}:9092")).await;
        Self { broker, client }
    }

    /// Replaces a client that the broker has closed as idle.
    pub(super) async fn reconnect(&mut self) {
        let address = self.broker.mqtt_address().replace("1883", "9092");
        self.client = KafkaClient::connect(self.broker.machine(), &address).await;
    }

    pub(super) async fn admin<R: Request>(&self, request: R) -> Response<R> {
        let router = Router::shared(Arc::clone(self.broker.server().broker()));
        router.call_local(request).await
    }

    /// Adds or replaces the link `up`, which pushes all topics with `codec`.
    pub(super) async fn push_to(&self, node: u8, codec: u8) {
        let prefix = String::new();
        let definition = LinkDefinition {
            name: "up".to_owned(),
            bootstrap: vec![format!("10.0.0.{node}:9092")],
            topics: NamePatterns::parse("*"),
            direction: LinkDirection::Push {
                prefix,
                codec,
                drops_oldest: false,
                down: Vec::new(),
            },
            bytes_per_s_max: None,
            login: LinkLogin::default(),
        };
        let replaces = true;
        let added = self
            .admin(AddLink {
                definition,
                replaces,
            })
            .await;
        added.expect("the link is valid");
    }

    pub(super) async fn produce(&mut self, values: &[&str]) {
        self.client.auto_create("t").await;
        assert_eq!(
            self.client.produce("t", &batch_of(values)).await.error_code,
            0
        );
    }

    /// The status of the link, after it has had time to catch up.
    async fn settle(&self) -> BrokerLinkStatus {
        self.broker.machine().sleep(Duration::from_secs(10)).await;
        self.broker.server().links().statuses().remove(0)
    }

    pub(super) async fn values(&mut self) -> Vec<String> {
        let records = self.client.read("t", 0).await.into_iter();
        records.map(|(_, value)| value).collect()
    }

    /// The records in the first fetch from partition 0.
    pub(super) async fn records(&mut self, topic: &str) -> Vec<WireRecord> {
        self.client.send_fetch(topic, 0, 0).await;
        let wire = self
            .client
            .fetched()
            .await
            .records
            .expect("there are records");
        let batches = batch::read(&wire).expect("they are valid").into_iter();
        batches.flat_map(|batch| batch.records).collect()
    }

    /// With one partition.
    async fn create_messages_topic(&mut self) {
        let topic = CreatableTopic::default()
            .with_name(name(MESSAGES))
            .with_num_partitions(1)
            .with_replication_factor(1);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(5_000);
        assert_eq!(
            call(&mut self.client, 5, request).await.topics[0].error_code,
            0
        );
    }

    pub(super) async fn mqtt_client(&self) -> MqttClient {
        let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01c";
        let connect = Packet::decode(connect, Version::V311, Sender::Client).expect("it is valid");
        let mut client = MqttClient::open(self.broker.machine(), &self.broker.mqtt_address()).await;
        client.send(connect).await;
        assert_eq!(client.next().await, "CONNACK 00");
        client
    }
}

async fn start(runtime: &TestRuntime, settings: &[(&str, &str)]) -> (Node, Node) {
    let site = Node::start(runtime, SITE, settings).await;
    (
        site,
        Node::start(&runtime.machine(HUB), HUB, settings).await,
    )
}

#[test]
fn lost_responses_a_replaced_link_and_a_clean_restart_repeat_no_record() {
    let runtime = TestRuntime::new(1);
    let mut hub = runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        site.produce(&["a"]).await;
        site.push_to(HUB, 4).await;
        site.settle().await;

        runtime.sim_net().block(HUB, SITE);
        site.produce(&["b"]).await;
        runtime.sleep(Duration::from_secs(120)).await;
        let status = site.settle().await;
        assert_eq!(hub.values().await, ["a", "b"]);
        assert!(status.failure.is_some());
        assert_eq!(status.partitions[0].lag_records, Some(1));
        assert!(status.partitions[0].lag_ms.abs_diff(130_000) < 2_000);

        site.push_to(HUB, 3).await;
        runtime.sim_net().unblock(HUB, SITE);
        runtime.sleep(Duration::from_secs(30)).await;
        assert_eq!(site.settle().await.failure, None);
        site.produce(&["c"]).await;
        runtime.sleep(Duration::from_millis(100)).await;
        site.broker.server().stop().await.expect("the disk works");
        assert_eq!(hub.values().await, ["a", "b", "c"]);
        hub
    });
    let runtime = runtime.kill();
    runtime.block_on(async {
        let mut site = Node::start(&runtime, SITE, &[]).await;
        site.produce(&["d"]).await;
        site.settle().await;
        assert_eq!(hub.values().await, ["a", "b", "c", "d"]);
    });
}

#[test]
fn a_rejected_record_stops_its_partition_until_it_is_skipped_or_accepted() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        hub.client.auto_create("t").await;
        configure(
            &mut hub.client,
            (TOPIC, "t"),
            "max.message.bytes",
            Some("1000"),
        )
        .await;
        let large = "x".repeat(2_000);
        site.produce(&["a", &large, "b", &large, "c"]).await;
        site.push_to(HUB, 0).await;
        let rejected =
            |status: BrokerLinkStatus| status.partitions[0].problem.as_ref()?.rejected_offset;
        assert_eq!(rejected(site.settle().await), Some(Offset(1)));

        let skip = |offset| SkipLinkRecord {
            name: "up".to_owned(),
            topic: "t".to_owned(),
            partition: 0,
            offset: Offset(offset),
        };
        assert!(site.admin(skip(2)).await.is_err());
        site.admin(skip(1)).await.expect("it has stopped there");
        assert_eq!(rejected(site.settle().await), Some(Offset(3)));
        assert_eq!(hub.values().await, ["a", "b"]);

        configure(&mut hub.client, (TOPIC, "t"), "max.message.bytes", None).await;
        assert_eq!(site.settle().await.partitions[0].skipped_count, 1);
        assert_eq!(hub.values().await, ["a", "b", &large, "c"]);
    });
}

#[test]
fn a_topic_that_the_link_creates_accepts_the_largest_local_record() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut site = Node::start(&runtime, SITE, &[("message.max.bytes", "2000000")]).await;
        let _hub = Node::start(&runtime.machine(HUB), HUB, &[]).await;
        site.produce(&[&"x".repeat(1_999_900)]).await;
        site.push_to(HUB, 0).await;
        assert_eq!(site.settle().await.record_count, 1);
    });
}

#[test]
fn links_in_both_directions_do_not_return_a_record() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        site.push_to(HUB, 4).await;
        hub.push_to(SITE, 4).await;
        site.produce(&["a"]).await;
        assert_eq!(hub.settle().await.looped_count, 1);
        hub.produce(&["b"]).await;
        assert_eq!(site.settle().await.looped_count, 1);
        assert_eq!(site.values().await, ["a", "b"]);
        assert_eq!(hub.values().await, ["a", "b"]);
    });
}

#[test]
fn new_records_at_the_offsets_that_a_power_loss_has_freed_are_pushed() {
    let settings = [
        ("durability", "replicated"),
        ("log.flush.interval.ms", "600000"),
    ];
    let runtime = TestRuntime::new(1);
    let (_crashed, mut hub) = runtime.block_on(async {
        let (mut site, hub) = start(&runtime, &settings).await;
        site.push_to(HUB, 4).await;
        site.produce(&["lost", "too"]).await;
        site.settle().await;
        (site, hub)
    });
    let runtime = runtime.power_loss(Tear {
        unit: 512,
        keep_percent: 0,
    });
    runtime.block_on(async {
        let mut site = Node::start(&runtime, SITE, &settings).await;
        site.produce(&["a", "b", "c"]).await;
        site.settle().await;
        assert_eq!(site.values().await, ["a", "b", "c"]);
        assert_eq!(hub.values().await, ["lost", "too", "a", "b", "c"]);
    });
}

#[test]
fn mqtt_subscribers_of_the_hub_get_the_messages_although_the_link_may_not_name_publishers() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let settings = [
            ("authorizer.enable", "true"),
            ("allow.everyone.if.no.acl.found", "true"),
            ("super.users", "User:admin"),
        ];
        let site = Node::start(&runtime, SITE, &[]).await;
        let mut hub = Node::start(&runtime.machine(HUB), HUB, &settings).await;
        hub.create_messages_topic().await;
        let only_admin = Arc::new(Acl {
            resource_type: ResourceType::Cluster,
            name: "kafka-cluster".to_owned(),
            pattern: PatternType::Literal,
            principal: "User:admin".to_owned(),
            host: "*".to_owned(),
            operation: Operation::ClusterAction,
            permission: Permission::Allow,
        });
        let metadata = hub.broker.server().broker().metadata();
        metadata
            .create_acls(&[only_admin])
            .await
            .expect("it is valid");

        let mut publisher = site.mqtt_client().await;
        let retained = Publish {
            retain: true,
            ..message("lamp", 1, 1)
        };
        publisher.send(Packet::Publish(retained)).await;
        assert_eq!(publisher.next().await, "PUBACK 1 00");
        site.push_to(HUB, 4).await;
        let status = site.settle().await;
        assert_eq!((status.record_count, status.topic_problems.len()), (1, 1));

        let mut subscriber = hub.mqtt_client().await;
        subscriber.subscribe(&["lamp"], 2).await;
        assert_eq!(subscriber.next().await, "lamp");
        let packet = Packet::decode(subscriber.last_packet(), Version::V311, Sender::Server);
        let Ok(Packet::Publish(publish)) = packet else {
            panic!("{packet:?}");
        };
        assert_eq!((publish.qos, publish.retain), (QoS::AtLeastOnce, true));

        let headers = hub.records(MESSAGES).await.remove(0).headers;
        let names = Vec::from_iter(
            headers
                .iter()
                .map(|header| header.key.escape_ascii().to_string()),
        );
        let expected = "mqtt.qos mqtt.retain mqtt.origin-client-id \
             highwater.origin highwater.offset highwater.path";
        assert_eq!(names.join(" "), expected);
    });
}

#[test]
fn an_mqtt_topic_name_keeps_its_order_when_it_moves_to_an_added_partition() {
    const COUNT: u16 = 400;
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        let mut publisher = site.mqtt_client().await;
        for number in 0..COUNT {
            if number == COUNT - 20 {
                let topic = CreatePartitionsTopic::default()
                    .with_name(name(MESSAGES))
                    .with_count(50)
                    .with_assignments(None);
                let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
                let response = call(&mut site.client, 3, request.with_timeout_ms(5_000)).await;
                assert_eq!(response.results[0].error_code, 0);
                runtime.sleep(Duration::from_secs(10)).await;
            }
            let (topic, payload) = (format!("lamp/{}", number % 10), format!("{number:0500}"));
            let publish = Publish {
                payload: payload.as_bytes(),
                ..message(&topic, 1, 1)
            };
            publisher.send(Packet::Publish(publish)).await;
            assert_eq!(publisher.next().await, "PUBACK 1 00");
        }
        hub.create_messages_topic().await;
        site.push_to(HUB, 4).await;
        site.settle().await;

        let records = hub.records(MESSAGES).await;
        assert_eq!(records.len(), usize::from(COUNT));
        let mut last = BTreeMap::<Option<Bytes>, Option<Bytes>>::new();
        for record in records {
            let earlier = last.insert(record.key, record.value.clone()).flatten();
            assert!(earlier < record.value, "offset {} is late", record.offset);
        }
    });
}

#[test]
fn a_new_remote_topic_keeps_and_accepts_at_least_what_the_local_one_does() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut site = Node::start(&runtime, SITE, &[]).await;
        let hub = Node::start(
            &runtime.machine(HUB),
            HUB,
            &[("log.retention.hours", "720")],
        )
        .await;
        let cases = [
            ("retention.ms", "-1", true),
            ("retention.ms", "864000000", false),
            ("retention.ms", "8640000000", true),
            ("delete.retention.ms", "864000000", true),
            (
                "message.timestamp.after.max.ms",
                "9223372036854775807",
                true,
            ),
        ];
        for (index, (key, value, _)) in cases.into_iter().enumerate() {
            let topic = format!("t{index}");
            site.client.auto_create(&topic).await;
            configure(&mut site.client, (TOPIC, &topic), key, Some(value)).await;
            assert_eq!(
                site.client
                    .produce(&topic, &batch_of(&["a"]))
                    .await
                    .error_code,
                0
            );
        }
        site.push_to(HUB, 0).await;
        site.settle().await;
        let state = hub.broker.metadata().state();
        for (index, (key, value, is_copied)) in cases.into_iter().enumerate() {
            let configs = &state.topic(&format!("t{index}")).unwrap().configs;
            assert_eq!(
                configs.get(key).map(|it| &**it),
                is_copied.then_some(value),
                "{key}"
            );
        }
    });
}

#[test]
fn a_link_that_cannot_read_its_log_is_blocked_until_it_can() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let settings = [
            ("remote.storage.url", "s3://bucket"),
            ("log.retention.check.interval.ms", "1000"),
        ];
        let mut site = Node::start(&runtime, SITE, &settings).await;
        let mut hub = Node::start(&runtime.machine(HUB), HUB, &[]).await;
        site.client.auto_create("t").await;
        for (key, value) in [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
        ] {
            configure(&mut site.client, (TOPIC, "t"), key, Some(value)).await;
        }
        site.produce(&["a"]).await;
        runtime.sleep(Duration::from_secs(10)).await;
        runtime.sim_objects().set_faults(|it| it.is_down = true);
        site.push_to(HUB, 0).await;
        runtime.sleep(Duration::from_secs(120)).await;
        let problem = site
            .settle()
            .await
            .partitions
            .remove(0)
            .problem
            .expect("it is blocked");
        assert!(
            problem.needs_operator && problem.message.contains("offset 0"),
            "{problem:?}"
        );
        runtime.sim_objects().set_faults(|it| it.is_down = false);
        runtime.sleep(Duration::from_secs(60)).await;
        assert_eq!(site.settle().await.partitions[0].problem, None);
        assert_eq!(hub.values().await, ["a"]);
    });
}

#[test]
fn a_flipped_bit_blocks_the_link_at_its_offset() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        site.produce(&["a"]).await;
        site.produce(&["damaged"]).await;
        site.produce(&["c"]).await;
        // The write buffer is flushed.
        runtime.sleep(Duration::from_millis(10)).await;
        let (disk, path) = (runtime.sim_disk(), "t-0/0.msg");
        let find = |bytes: &[u8]| bytes.windows(7).position(|it| it == b"damaged");
        let position = disk.peek(path, find).flatten().expect("it is stored");
        assert!(disk.corrupt(path, position as u64, 0));
        site.push_to(HUB, 0).await;
        runtime.sleep(Duration::from_secs(60)).await;
        let problem = site.settle().await.partitions.remove(0).problem;
        let problem = problem.expect("it is blocked");
        assert!(
            problem.needs_operator && problem.message.contains("offset 1"),
            "{problem:?}"
        );
        assert_eq!(hub.values().await, ["a"]);
    });
}

#[test]
fn one_skip_covers_all_records_above_the_limit_on_requests() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut site = Node::start(&runtime, SITE, &[]).await;
        let limit = [("socket.request.max.bytes", "200000")];
        let mut hub = Node::start(&runtime.machine(HUB), HUB, &limit).await;
        // No codec shrinks it enough.
        let digits = |_| format!("{:016x}", runtime.draw("digits"));
        let large = String::from_iter((0..40_000).map(digits));
        for value in ["a", &large, "b", &large, &large, "c"] {
            site.produce(&[value]).await;
        }
        site.push_to(HUB, 0).await;
        runtime.sleep(Duration::from_secs(60)).await;
        let problem = site.settle().await.partitions.remove(0).problem;
        let problem = problem.expect("it is blocked");
        assert!(
            problem.message.contains("socket.request.max.bytes")
                && problem.rejected_offset == Some(Offset(1)),
            "{problem:?}"
        );
        let skip = SkipLinkRecord {
            name: "up".to_owned(),
            topic: "t".to_owned(),
            partition: 0,
            offset: Offset(1),
        };
        site.admin(SkipLinkRecords(skip))
            .await
            .expect("it has stopped there");
        runtime.sleep(Duration::from_secs(60)).await;
        assert_eq!(hub.values().await, ["a", "b", "c"]);

        // A record that is written afterwards needs a decision of its own.
        site.produce(&[&large]).await;
        runtime.sleep(Duration::from_secs(60)).await;
        let partition = site.settle().await.partitions.remove(0);
        let rejected = partition.problem.and_then(|it| it.rejected_offset);
        assert_eq!((partition.skipped_count, rejected), (3, Some(Offset(6))));
    });
}

#[test]
fn a_limit_that_is_raised_later_follows_once_and_is_never_lowered() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        site.produce(&["a"]).await;
        site.push_to(HUB, 0).await;
        site.settle().await;
        for (is_local, value, expected) in [
            (true, "8640000000", "8640000000"),
            (true, "1000000", "8640000000"),
            (false, "864000000", "864000000"),
            (true, "-1", "-1"),
            (false, "864000000", "864000000"),
        ] {
            let client = if is_local {
                &mut site.client
            } else {
                &mut hub.client
            };
            configure(client, (TOPIC, "t"), "retention.ms", Some(value)).await;
            site.settle().await;
            let state = hub.broker.metadata().state();
            assert_eq!(
                state.topic("t").unwrap().configs["retention.ms"],
                expected,
                "{value}"
            );
        }
    });
}

#[test]
fn a_batch_without_a_response_is_not_repeated_after_the_hub_has_forgotten_its_producer() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[("producer.id.expiration.ms", "600000")]).await;
        site.produce(&["a"]).await;
        site.push_to(HUB, 0).await;
        site.settle().await;
        runtime.sim_net().block(HUB, SITE);
        site.produce(&["b", "c"]).await;
        runtime.sleep(Duration::from_secs(3_700)).await;
        runtime.sim_net().unblock(HUB, SITE);
        site.client = KafkaClient::connect(&runtime, "10.0.0.1:9092").await;
        hub.client = KafkaClient::connect(hub.broker.machine(), "10.0.0.9:9092").await;
        site.produce(&["d"]).await;
        runtime.sleep(Duration::from_secs(120)).await;
        assert_eq!(hub.values().await, ["a", "b", "c", "d"]);
    });
}

#[test]
fn a_rejected_retry_of_a_stored_batch_repeats_no_record() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[]).await;
        let digits = |_| format!("{:016x}", runtime.draw("digits"));
        let large = String::from_iter((0..200).map(digits));
        site.produce(&["a"]).await;
        site.push_to(HUB, 0).await;
        site.settle().await;
        runtime.sim_net().block(HUB, SITE);
        site.produce(&[&large]).await;
        site.settle().await;
        for limit in [Some("1000"), None] {
            configure(&mut hub.client, (TOPIC, "t"), "max.message.bytes", limit).await;
            runtime.sleep(Duration::from_secs(120)).await;
            runtime.sim_net().unblock(HUB, SITE);
            runtime.sleep(Duration::from_secs(120)).await;
        }
        assert_eq!(hub.values().await, ["a", &large]);
    });
}
