//! The ACLs on publishes, subscriptions, deliveries and wills.

use highwater_metadata::ConfigsChange;
use highwater_metadata::acl::Operation::{Read, Write};
use highwater_protocol_mqtt::{
    Ack, Connect, Packet, Properties, Property, Publish, ReasonCode, Version,
};

use super::client::{clean, encoded, message, stored, with_will};
use super::{SASL_PORT, on, on_both};

#[test]
fn a_denied_publish_is_not_stored_and_its_acknowledgement_keeps_its_place() {
    on_both(async |world| {
        world.allow("alice", Write, "%u/%c").await;
        let mut observer = world.observer().await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        for (topic, qos, id) in [
            ("alice/c", 1, 1),
            ("alice/d", 1, 2),
            ("bob/c", 0, 0),
            ("bob/c", 2, 3),
            ("alice/c", 2, 3),
        ] {
            alice.publish(topic, qos, id).await;
        }
        let expected = ["PUBACK 1 00", "PUBACK 2 87", "PUBREC 3 87", "PUBREC 3 00"];
        assert_eq!(alice.rest().await, expected);

        let connect = Connect {
            version: Version::V311,
            ..clean("alice", "old")
        };
        let mut old = world.connect(1, connect).await;
        old.publish("bob/c", 0, 0).await;
        old.publish("alice/old", 1, 1).await;
        assert_eq!(old.next().await, "PUBACK 1 00");
        old.publish("bob/c", 1, 2).await;
        assert_eq!(old.next().await, "closed");
        assert_eq!(observer.sorted().await, ["alice/c", "alice/c", "alice/old"]);
    });
}

#[test]
fn a_topic_alias_is_checked_by_its_name_at_each_use() {
    on(1, async |world| {
        world.allow("alice", Write, "a").await;
        let mut alice = world.connect(1, clean("alice", "c")).await;
        let alias = encoded(&[Property::TopicAlias(1)]);
        let mut publish = async |topic| {
            let properties = Properties::from_encoded(&alias);
            alice
                .send(Packet::Publish(Publish {
                    properties,
                    ..message(topic, 1, 1)
                }))
                .await;
            alice.next().await
        };
        for (topic, code) in [("b", "87"), ("", "87"), ("a", "00"), ("", "00")] {
            assert_eq!(publish(topic).await, format!("PUBACK 1 {code}"));
        }
        world.deny("alice", Write, "topic:mqtt.messages").await;
        assert_eq!(publish("").await, "PUBACK 1 87");
    });
}

#[test]
fn a_qos_2_publish_that_was_stored_before_a_revocation_is_completed() {
    on(1, async |world| {
        world.allow("alice", Write, "a").await;
        let mut observer = world.observer().await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        alice.publish("a", 2, 1).await;
        assert_eq!(alice.next().await, "PUBREC 1 00");
        alice.disconnect().await;
        world.deny("alice", Write, "a").await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        alice.publish("a", 2, 1).await;
        alice
            .send(Packet::PubRel(Ack::new(1, ReasonCode::SUCCESS)))
            .await;
        alice.publish("a", 2, 1).await;
        assert_eq!(
            alice.rest().await,
            ["PUBREC 1 00", "PUBCOMP 1 00", "PUBREC 1 87"]
        );
        assert_eq!(observer.rest().await, ["a"]);
    });
}

#[test]
fn each_filter_of_a_subscribe_needs_its_own_right() {
    on(1, async |world| {
        world.allow("alice", Read, "a/#").await;
        world.allow("alice", Read, "group:g").await;
        let filters = [
            "a/+",
            "b/#",
            "$share/h/a",
            "$share/g/b",
            "$share/g/a",
            "$SYS/#",
        ];
        for (version, expected) in [
            (Version::V5, "SUBACK [01, 87, 87, 87, 01, 87]"),
            (Version::V311, "SUBACK [01, 80, 80, 80, 01, 80]"),
        ] {
            let connect = Connect {
                version,
                ..clean("alice", "c")
            };
            let mut alice = world.connect(1, connect).await;
            assert_eq!(alice.subscribe(&filters, 1).await, expected);
            world.publish(&["b", "a/b"], 1, false).await;
            assert_eq!(alice.rest().await, ["a/b"]);
        }
    });
}

#[test]
fn retained_and_live_messages_are_checked_by_the_acls_of_the_moment() {
    on_both(async |world| {
        world.allow("alice", Read, "#").await;
        world.deny("alice", Read, "secret/#").await;
        world.publish(&["a", "secret/a", "z"], 1, true).await;
        let mut alice = world.connect(1, clean("alice", "c")).await;
        assert_eq!(alice.subscribe(&["#"], 1).await, "SUBACK [01]");
        assert_eq!(alice.rest().await, ["a", "z"]);
        world.deny("alice", Read, "a").await;
        world.publish(&["a", "secret/a", "z"], 1, false).await;
        assert_eq!(alice.rest().await, ["z"]);
        world.deny("alice", Read, "topic:mqtt.messages").await;
        world.publish(&["z"], 1, false).await;
        assert_eq!(alice.next().await, "nothing");
    });
}

#[test]
fn a_retained_message_stays_denied_by_its_topic_after_its_rule_is_deleted() {
    on(1, async |world| {
        let set_rules = async |rules: &str| {
            let broker = world.servers[0].broker();
            let configs = [("mqtt.mapping.rules".to_owned(), Some(rules.to_owned()))];
            let change = ConfigsChange::Replace(&configs);
            let changed = broker
                .metadata()
                .alter_broker_configs(None, change, false)
                .await;
            changed.expect("the rules are valid");
            broker.publish_metadata().await;
            world.pass(3).await;
        };
        world.allow("alice", Read, "#").await;
        world.deny("alice", Read, "topic:private").await;
        set_rules("private/# -> private").await;
        world.publish(&["a", "private/a"], 1, true).await;
        set_rules("").await;
        let mut alice = world.connect(1, clean("alice", "c")).await;
        alice.subscribe(&["#"], 1).await;
        assert_eq!(alice.rest().await, ["a"]);
        world.publish(&["private/b"], 1, false).await;
        assert_eq!(alice.rest().await, ["private/b"]);
    });
}

#[test]
fn a_revocation_applies_to_queued_messages() {
    on(1, async |world| {
        world.allow("alice", Read, "#").await;
        let window = encoded(&[Property::ReceiveMaximum(1)]);
        let properties = Properties::from_encoded(&window);
        let mut alice = world
            .connect(
                1,
                Connect {
                    properties,
                    ..clean("alice", "c")
                },
            )
            .await;
        alice.subscribe(&["#"], 1).await;
        world.publish(&["a", "a", "b", "a"], 1, false).await;
        world.deny("alice", Read, "a").await;
        assert_eq!(alice.rest().await, ["a", "b"]);
    });
}

#[test]
fn a_resumed_session_skips_denied_resends_and_backlog_and_releases_their_packet_ids() {
    on_both(async |world| {
        world.allow("alice", Read, "#").await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        alice.subscribe(&["#"], 2).await;
        alice.stop_acknowledging();
        for (topic, qos) in [("a", 2), ("a", 1), ("b", 1)] {
            world.publish(&[topic], qos, false).await;
            assert_eq!(alice.next().await, topic);
        }
        alice.disconnect().await;
        world.publish(&["a"; 300], 1, false).await;
        world.publish(&["c"], 1, false).await;
        world.deny("alice", Read, "a").await;
        let mut alice = world.connect(2, stored("alice", "c")).await;
        assert_eq!(alice.sorted().await, ["PUBREL 1 00", "b", "c"]);
        alice
            .send(Packet::PubComp(Ack::new(1, ReasonCode::SUCCESS)))
            .await;
        alice.disconnect().await;
        let session = world.session("c").await;
        assert_eq!((session.backlog, session.in_flight_count), (0, 0));
    });
}

#[test]
fn sys_topics_are_checked_by_name() {
    on(1, async |world| {
        world.allow("alice", Read, "$SYS/#").await;
        world.deny("alice", Read, "$SYS/broker/clients/#").await;
        let mut alice = world.connect(1, clean("alice", "c")).await;
        assert_eq!(alice.subscribe(&["$SYS/#"], 0).await, "SUBACK [00]");
        let names = alice.rest().await;
        assert!(
            !names.is_empty() && !names.concat().contains("/clients/"),
            "{names:?}"
        );
    });
}

#[test]
fn a_will_is_checked_at_its_connect_and_when_it_is_published() {
    on_both(async |world| {
        world.allow("alice", Write, "will/%c").await;
        let mut observer = world.observer().await;
        let connect = |client_id, topic| with_will(clean("alice", client_id), topic);
        let (_, response) = world.attempt(1, SASL_PORT, connect("a", "will/b")).await;
        assert_eq!(response, "CONNACK 87");
        let a = world.connect(1, connect("a", "will/a")).await;
        let b = world.connect(2, connect("b", "will/b")).await;
        world.deny("alice", Write, "will/a").await;
        drop((a, b));
        assert_eq!(observer.rest().await, ["will/b"]);
        world.connect(1, clean("alice", "a")).await;
    });
}
