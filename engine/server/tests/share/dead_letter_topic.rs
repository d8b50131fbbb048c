//! Dead-letter topics (KIP-1191). The conformance cases compare the headers with Kafka's.

use highwater_protocol_kafka::batch::{WireBatch, WireRecord};

use super::*;
use crate::groups::transactions::Producer;
use crate::support::quotas::BROKER;

const GROUP: (i8, &str) = (32, "g");
const DEAD_LETTERS: (i8, &str) = (TOPIC, "dlq.g");

impl World {
    async fn set(&mut self, resource: (i8, &str), key: &str, value: &str) {
        configure_dead_letters(&mut self.admin, resource, key, value).await;
    }

    async fn create_dead_letter_topic(&mut self) {
        self.admin.auto_create("dlq.g").await;
        self.set(DEAD_LETTERS, "group.enable", "true").await;
    }

    /// Rejects the offsets up to `last`, and leaves the group.
    async fn reject(&mut self, last: i64) {
        use_dead_letter_topic(&mut self.admin).await;
        let mut a = self.member("a").await;
        a.take().await;
        assert_eq!(a.acknowledge(&[(0, last, REJECT)]).await, 0);
        a.leave().await;
    }

    async fn letters(&mut self) -> Vec<String> {
        self.pass(10).await;
        dead_letters(&mut self.admin).await
    }

    /// What health says about dead letters after a while.
    async fn problem(&self) -> String {
        self.pass(15).await;
        let reasons = self.broker.server().health().reasons.into_iter();
        let blocked = reasons.filter(|it| it.code == "dead_letters_blocked");
        blocked
            .flat_map(|it| it.details)
            .map(|it| it.text)
            .collect()
    }
}

#[test]
fn every_end_of_the_last_delivery_uses_a_topic_that_was_set_during_it() {
    for end in ["release", "timeout", "close", "disconnect"] {
        run(async |world| {
            world.create_dead_letter_topic().await;
            configure_group(&mut world.admin, "g", "delivery.count.limit", "2").await;
            world.write(2).await;
            let mut a = world.member("a").await;
            a.take().await;
            assert_eq!(a.acknowledge(&[(0, 0, ACCEPT), (1, 1, RELEASE)]).await, 0);
            a.take().await;
            use_dead_letter_topic(&mut world.admin).await;
            match end {
                "release" => assert_eq!(a.acknowledge(&[(1, 1, RELEASE)]).await, 0),
                "timeout" => world.pass(30).await,
                "close" => a.close().await,
                _ => drop(a),
            }
            assert_eq!(world.letters().await, ["1 2 v"], "{end}");
            assert_eq!(world.metric(Metric::ShareGroupDeadLetters).await, 1);
        });
    }
}

#[test]
fn a_loaded_record_at_a_lowered_limit_gets_one_more_delivery_and_a_dead_letter() {
    run(async |world| {
        world.create_dead_letter_topic().await;
        use_dead_letter_topic(&mut world.admin).await;
        world.write(1).await;
        let mut a = world.member("a").await;
        for _ in 0..2 {
            a.take().await;
            assert_eq!(a.acknowledge(&[(0, 0, RELEASE)]).await, 0);
        }
        configure_group(&mut world.admin, "g", "delivery.count.limit", "2").await;
        world.lose_power().await;
        world.member("b").await.take().await;
        assert_eq!(world.letters().await, ["0 3 v"]);
    });
}

#[test]
fn records_wait_for_the_topic_across_a_restart_without_members_and_health_says_why() {
    run(async |world| {
        world.write(2).await;
        world.reject(1).await;
        world.lose_power().await;
        assert_eq!(
            world.problem().await,
            "t (the dead-letter topic does not exist)"
        );
        world.admin.auto_create("dlq.g").await;
        assert!(world.problem().await.contains("group.enable"));
        configure(
            &mut world.admin,
            DEAD_LETTERS,
            "cleanup.policy",
            Some("compact"),
        )
        .await;
        world.set(GROUP, "copy.record.enable", "false").await;
        world.set(DEAD_LETTERS, "group.enable", "true").await;
        assert!(world.problem().await.contains("has no key"));
        world.set((BROKER, ""), "topic.name.prefix", "dead.").await;
        configure(&mut world.admin, DEAD_LETTERS, "cleanup.policy", None).await;
        assert!(world.problem().await.contains("name.prefix"));
        world.set((BROKER, ""), "topic.name.prefix", "").await;
        assert_eq!(world.problem().await, "");
        assert_eq!(world.letters().await, ["0 1", "1 1"]);
    });
}

#[test]
fn waiting_records_count_against_the_lock_limit_until_the_topic_is_created() {
    run(async |world| {
        configure_group(&mut world.admin, "g", "partition.max.record.locks", "100").await;
        world.write(100).await;
        world.reject(99).await;
        world.write(1).await;
        let mut b = world.member("b").await;
        assert_eq!(b.fetch(5_000).await.acquired, []);
        world
            .set((BROKER, ""), "auto.create.topics.enable", "true")
            .await;
        assert_eq!(b.take().await.acquired, [(100, 100, 1)]);
        assert_eq!(world.letters().await.len(), 100);
    });
}

#[test]
fn the_wait_ends_with_the_records_the_setting_or_the_group() {
    for removed in ["records", "setting", "group"] {
        run(async |world| {
            world.write(1).await;
            world.reject(0).await;
            assert_ne!(world.problem().await, "");
            match removed {
                "records" => {
                    configure(&mut world.admin, (TOPIC, "t"), "retention.ms", Some("1")).await;
                    world.pass(400).await;
                }
                "setting" => world.set(GROUP, "topic.name", "").await,
                _ => {
                    let request =
                        DeleteGroupsRequest::default().with_groups_names(vec![GroupId("g".into())]);
                    world.admin.send(ApiKey::DeleteGroups, 2, &request).await;
                    world.admin.frame().await;
                }
            }
            assert_eq!(world.problem().await, "", "{removed}");
            world.pass(100).await;
            assert_eq!(
                world.metric(Metric::ShareGroupPartitions).await,
                0,
                "{removed}"
            );
        });
    }
}

#[test]
fn a_record_that_is_too_large_or_compacted_away_leaves_only_the_headers() {
    run(async |world| {
        let large = "x".repeat(500);
        let records = [("a", "old"), ("b", &large), ("a", "new")].map(|(key, value)| {
            WireRecord::new(
                world.runtime.wall_ms(),
                Some(key.into()),
                Some(value.to_owned().into()),
            )
        });
        world
            .admin
            .produce("t", &WireBatch::of(records.into()))
            .await;
        world.reject(2).await;
        for (key, value) in [("cleanup.policy", "compact"), ("segment.ms", "1000")] {
            configure(&mut world.admin, (TOPIC, "t"), key, Some(value)).await;
        }
        world.pass(90).await;
        world.admin.auto_create("dlq.g").await;
        configure(
            &mut world.admin,
            DEAD_LETTERS,
            "max.message.bytes",
            Some("400"),
        )
        .await;
        world.set(DEAD_LETTERS, "group.enable", "true").await;
        assert_eq!(world.letters().await, ["0 1", "1 1", "2 1 new"]);
        assert_eq!(
            world.runtime.marked("share-group.dead-letter"),
            3,
            "batches"
        );
    });
}

#[test]
fn a_topic_with_the_size_limit_of_the_source_gets_every_value() {
    run(async |world| {
        world.create_dead_letter_topic().await;
        for topic in [(TOPIC, "t"), DEAD_LETTERS] {
            configure(&mut world.admin, topic, "max.message.bytes", Some("150")).await;
        }
        world.write(2).await;
        world.reject(1).await;
        assert_eq!(world.letters().await, ["0 1 v", "1 1 v"]);
    });
}

#[test]
fn a_record_of_an_open_transaction_is_copied() {
    run(async |world| {
        world.create_dead_letter_topic().await;
        let mut producer = Producer::init(&world.runtime, &world.broker.kafka_address()).await;
        assert_eq!(producer.produce("t", "open").await, 0);
        world.reject(0).await;
        assert_eq!(world.letters().await, ["0 1 open"]);
    });
}

#[test]
fn a_group_that_rejects_its_own_dead_letter_gets_no_new_one() {
    run(async |world| {
        world.create_dead_letter_topic().await;
        world.write(1).await;
        world.reject(0).await;
        let mut b = ShareConsumer::from_earliest(world.connect().await, "g", "b", "dlq.g").await;
        b.take().await;
        assert_eq!(b.acknowledge(&[(0, 0, REJECT)]).await, 0);
        assert_eq!(world.letters().await, ["0 1 v"]);
    });
}

#[test]
fn groups_that_reject_each_others_dead_letters_write_a_record_to_each_topic_once() {
    for (count, copies) in [(2, "true"), (2, "false"), (4, "true"), (4, "false")] {
        run(async |world| {
            let topic = |index: usize| format!("dlq.{}", index % count);
            let mut members = Vec::new();
            for index in 0..count {
                let (group, source) = (format!("g{index}"), topic(index));
                world.admin.auto_create(&source).await;
                world.set((TOPIC, &source), "group.enable", "true").await;
                world
                    .set((32, &group), "topic.name", &topic(index + 1))
                    .await;
                world.set((32, &group), "copy.record.enable", copies).await;
                let client = world.connect().await;
                members.push(ShareConsumer::from_earliest(client, &group, "a", &source).await);
            }
            world.admin.produce("dlq.0", &batch_of(&["v"])).await;
            for member in &mut members {
                member.take().await;
                assert_eq!(member.acknowledge(&[(0, 0, REJECT)]).await, 0);
            }
            assert_eq!(world.problem().await, "");
            let written = world.metric(Metric::ShareGroupDeadLetters).await;
            assert_eq!(
                written as usize,
                count - 1,
                "{count} groups, copies: {copies}"
            );
        });
    }
}
