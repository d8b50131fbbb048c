//! Writes meet the rules that apply to clients, and ACLs and quotas apply to reads too.

use highwater_metadata::acl::Operation::{Read, Write};
use highwater_metadata::acl::Permission::{Allow, Deny};

use super::*;
use crate::support::quotas::set_quota;

fn keyed(key: &str, value: &str) -> SingleRecord {
    SingleRecord {
        key: bytes(key),
        value: bytes(value),
        headers: vec![("h".to_owned(), None)],
    }
}

#[test]
fn a_record_goes_to_the_partition_of_its_key_at_the_reported_offset() {
    on_both(async |world| {
        world.create("t", (3, -1), &[]).await;
        let produce =
            |partition, record| world.browser.produce(&world.admin, "t", partition, record);
        // The hash of this key is 479,470,107 in Kafka.
        let written = produce(None, keyed("abc", "v")).await.expect("it is valid");
        assert_eq!((written.partition, written.offset), (0, 0));
        for partition in 0..3 {
            let keyless = SingleRecord {
                key: None,
                ..keyed("", "keyless")
            };
            let written = produce(None, keyless).await.expect("it is valid");
            assert_eq!(written.partition, partition);
            let written = produce(Some(partition), keyed("abc", "chosen"))
                .await
                .expect("it is valid");
            let query = query("t", Seek::Offset(written.offset));
            let page = world
                .read(RecordQuery {
                    partition: Some(partition),
                    ..query
                })
                .await;
            assert_eq!(values(&page), ["chosen"]);
        }
    });
}

#[test]
fn what_a_client_may_not_write_is_rejected_and_nothing_is_stored() {
    on_both(async |world| {
        world
            .create(
                "t",
                (3, -1),
                &["cleanup.policy=compact", "max.message.bytes=1000"],
            )
            .await;
        world.publish("first", false).await;
        let produce =
            |topic, at, record| world.browser.produce(&world.admin, topic, Some(at), record);
        for partition in 0..3 {
            assert_fails(
                produce("t", partition, SingleRecord::default()).await,
                "Invalid",
                "key",
            );
            let large = keyed("k", &"v".repeat(1_000));
            assert_fails(produce("t", partition, large).await, "TooLarge", "1000");
        }
        assert_fails(produce("t", 3, keyed("k", "v")).await, "NotFound", "0 to 2");
        assert_fails(produce("new", 0, keyed("k", "v")).await, "NotFound", "new");
        assert_fails(
            produce("__mqtt_retained", 0, keyed("k", "v")).await,
            "Invalid",
            "internal",
        );
        assert!(world.controller().state().topic("new").is_none());
        assert!(
            world
                .read(query("t", Seek::Latest))
                .await
                .records
                .is_empty()
        );
        let (payload, content_type) = (vec![0; 100_000].into(), Some("\0".to_owned()));
        for (message, name, part) in [
            (message(""), "Invalid", "topic name"),
            (message("a/#"), "Invalid", "topic name"),
            (
                message(&"a".repeat(1_025)),
                "Invalid",
                "mqtt.max.topic.bytes",
            ),
            (message("$SYS/x"), "Denied", "$SYS"),
            (message("out/exposed/k"), "Denied", "exposed"),
            (
                SingleMessage {
                    qos: 3,
                    ..message("a")
                },
                "Invalid",
                "QoS",
            ),
            (
                SingleMessage {
                    content_type,
                    ..message("a")
                },
                "Invalid",
                "control characters",
            ),
            (
                SingleMessage {
                    payload,
                    ..message("a")
                },
                "TooLarge",
                "mqtt.max.packet.bytes",
            ),
        ] {
            assert_fails(
                world.browser.publish(&world.admin, message).await,
                name,
                part,
            );
        }
        assert_eq!(
            values(&world.read(query("mqtt.messages", Seek::Latest)).await),
            ["first"]
        );
    });
}

#[test]
fn a_publish_follows_the_mapping_rules_and_is_retained_for_later_subscribers() {
    on_both(async |world| {
        for (offset, topic) in (0..).zip(["site/a", "site/b"]) {
            let message = SingleMessage {
                retain: offset == 1,
                ..message(topic)
            };
            let written = world
                .browser
                .publish(&world.admin, message)
                .await
                .expect("it is valid");
            assert_eq!(
                (written.topic.as_deref(), written.offset),
                (Some("site"), offset)
            );
        }
        let mut subscriber = world.connect((3, 1), clean("", "late")).await;
        subscriber.subscribe(&["#"], 1).await;
        assert_eq!(subscriber.rest().await, ["site/b"]);
    });
}

#[test]
fn a_write_without_an_acknowledgement_has_an_unknown_outcome() {
    for is_mqtt in [false, true] {
        on(3, async |world| {
            world
                .create("site", (1, 3), &["min.insync.replicas=3"])
                .await;
            world.publish("site/a", false).await;
            let write = async || {
                if is_mqtt {
                    failure(world.browser.publish(&world.admin, message("site/a")).await)
                } else {
                    failure(
                        world
                            .browser
                            .produce(&world.admin, "site", None, keyed("k", "v"))
                            .await,
                    )
                }
            };
            let state = world.servers[0].broker().metadata().state();
            let leader = state.topic("site").and_then(|it| it.partitions[0].leader);
            let follower = if leader.is_some_and(|it| it.0 == 3) {
                2
            } else {
                3
            };
            world.set_isolated(follower, true);
            let first = write().await;
            assert!(first.starts_with("OutcomeUnknown"), "{first}");
            world.pass(40_000).await;
            let second = write().await;
            assert!(second.contains("was not stored"), "{second}");
        });
    }
}

#[test]
fn the_acls_of_both_protocols_apply_and_a_denial_is_logged() {
    on_both(async |world| {
        world.publish("site/a", false).await;
        let alice = &world.alice;
        let read = || world.browser.read(alice, query("site", Seek::Latest));
        let produce = || {
            world
                .browser
                .produce(alice, "site", None, keyed("site/a", "v"))
        };
        let publish = |topic| world.browser.publish(alice, message(topic));
        assert_fails(read().await, "Denied", "READ");
        let log = world.machines[0].take_log_with_fields();
        let denial = r#"denied read on "topic:site" sequence=0 principal=User:alice client_address=10.0.0.9"#;
        assert!(log.contains(denial), "{log}");
        assert_fails(produce().await, "Denied", "WRITE");
        assert_fails(publish("site/a").await, "Denied", "ACLs");
        let missing = world.browser.read(alice, query("missing", Seek::Latest));
        assert_fails(missing.await, "Denied", "READ");
        for (operation, resource) in [(Read, "topic:site"), (Write, "topic:site"), (Write, "#")] {
            world.acl(Allow, operation, resource).await;
        }
        assert!(produce().await.is_ok() && publish("site/a").await.is_ok());
        assert_eq!(read().await.expect("it is allowed").records.len(), 3);
        world.acl(Deny, Read, "site/secret").await;
        assert_fails(read().await, "Denied", "READ");
        world.acl(Deny, Write, "site/secret").await;
        assert_fails(produce().await, "Denied", "WRITE");
        world.acl(Deny, Write, "topic:mqtt.messages").await;
        assert_fails(publish("other").await, "Denied", "ACLs");
        assert!(publish("site/a").await.is_ok());
    });
}

#[test]
fn a_publish_reveals_no_kafka_topic_that_the_user_may_not_describe() {
    on(1, async |world| {
        world.publish("site/a", false).await;
        let publish = |topic| world.browser.publish(&world.alice, message(topic));
        let ordinary = failure(publish("site/a").await);
        assert_eq!(failure(publish("out/exposed/k").await), ordinary);
        world.acl(Allow, Write, "site/a").await;
        let topic = async || publish("site/a").await.expect("it is allowed").topic;
        assert_eq!(topic().await, None);
        world.acl(Allow, Operation::Describe, "topic:site").await;
        assert_eq!(topic().await.as_deref(), Some("site"));
    });
}

#[test]
fn the_byte_rate_quotas_of_the_user_apply() {
    on(1, async |world| {
        world.create("t", (1, 1), &[]).await;
        let (mut client, admin) = (world.kafka("t", 0).await, &world.admin);
        for key in ["producer_byte_rate", "consumer_byte_rate"] {
            set_quota(&mut client, ("user", None), key, Some(100)).await;
        }
        let produce = || {
            world
                .browser
                .produce(admin, "t", None, keyed("k", &"v".repeat(9_000)))
        };
        let read = || world.browser.read(admin, query("t", Seek::Latest));
        assert!(produce().await.is_ok() && read().await.is_ok());
        assert_fails(produce().await, "Throttled", "");
        assert_fails(
            world.browser.publish(admin, message("a")).await,
            "Throttled",
            "",
        );
        assert_fails(read().await, "Throttled", "");
        world.pass(100_000).await;
        assert!(produce().await.is_ok() && read().await.is_ok());
    });
}
