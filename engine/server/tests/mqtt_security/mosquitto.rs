//! Subscriptions that are wider than the ACLs, and the settings for mosquitto's clients.
//! `tests/mosquitto/test_acls.py` compares the rules with mosquitto itself.

use highwater_metadata::acl::Operation::{Read, Write};
use highwater_protocol_mqtt::{Ack, Connect, Packet, ReasonCode, Version};
use highwater_server::metrics::Metric;

use super::client::{clean, stored, with_will};
use super::{OPEN_PORT, SASL_PORT, SCRAM_ONLY_PORT, on_both, with_settings};
use crate::metrics::cluster_sum;

const MODE: (&str, &str) = ("mqtt.acl.mode", "mosquitto");

#[test]
fn a_wide_subscription_gets_only_the_allowed_messages_on_every_path() {
    on_both(async |world| {
        for resource in ["t/+/s", "group:g", "$SYS/broker/version"] {
            world.allow("alice", Read, resource).await;
        }
        let names = ["t/1/x", "t/1/s", "t/2/x"];
        world.publish(&names, 1, true).await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        assert_eq!(alice.subscribe(&["t/#"], 1).await, "SUBACK [01]");
        assert_eq!(alice.rest().await, ["t/1/s"]);
        world.publish(&names, 1, false).await;
        assert_eq!(alice.rest().await, ["t/1/s"]);
        alice.disconnect().await;

        let mut member = world.connect(3, clean("alice", "m")).await;
        let filters = ["$share/g/#", "$SYS/#", "$replay/1h/t/#"];
        assert_eq!(member.subscribe(&filters, 1).await, "SUBACK [01, 01, 87]");
        world.publish(&names, 1, false).await;
        assert_eq!(member.sorted().await, ["$SYS/broker/version", "t/1/s"]);

        let mut alice = world.connect(2, stored("alice", "c")).await;
        assert_eq!(alice.rest().await, ["t/1/s"]);
        world.publish(&["t/2/x"], 1, false).await;
        assert_eq!(alice.next().await, "nothing");
        alice.disconnect().await;
        world.allow("alice", Read, "t/2/x").await;
        let mut alice = world.connect(1, stored("alice", "c")).await;
        world.publish(&names, 1, false).await;
        assert_eq!(alice.sorted().await, ["t/1/s", "t/2/x"]);
    });
}

#[test]
fn a_subscription_outside_the_acls_is_silent_until_a_rule_allows_a_name() {
    with_settings(
        3,
        &[MODE, ("mqtt.presence.enable", "true")],
        async |world| {
            world.allow("*", Read, "%c/#").await;
            world.publish(&["a"], 1, true).await;
            let _online = world.connect(2, clean("bob", "lamp")).await;
            let mut alice = world.connect(1, clean("alice", "$presence")).await;
            let filters = ["#", "$SYS/#", "$presence/#", "$share/g/b", "$replay/1h/#"];
            assert_eq!(
                alice.subscribe(&filters, 1).await,
                "SUBACK [01, 01, 01, 01, 87]"
            );
            world.publish(&["a", "b"], 1, false).await;
            assert_eq!(alice.next().await, "nothing");
            world.allow("alice", Read, "a").await;
            world.publish(&["a", "b"], 1, false).await;
            assert_eq!(alice.rest().await, ["a"]);

            world.allow("alice", Read, "$presence/lamp").await;
            let _hidden = world.connect(2, clean("bob", "hidden")).await;
            world.pass(2).await;
            alice.subscribe(&["$presence/#"], 1).await;
            assert_eq!(alice.rest().await, ["$presence/lamp"]);
        },
    );
}

#[test]
fn a_deny_on_a_group_or_a_kafka_topic_also_applies_in_mosquittos_mode() {
    with_settings(1, &[MODE], async |world| {
        world.allow("alice", Read, "#").await;
        world.deny("*", Read, "group:h").await;
        let mut alice = world.connect(1, clean("alice", "c")).await;
        alice.subscribe(&["$share/g/a", "$share/h/b"], 1).await;
        world.publish(&["a", "b"], 1, false).await;
        assert_eq!(alice.rest().await, ["a"]);
        world.deny("*", Read, "topic:mqtt.messages").await;
        world.publish(&["a"], 1, false).await;
        assert_eq!(alice.next().await, "nothing");
    });
}

#[test]
fn denied_publishes_and_wills_are_dropped_and_counted_with_the_setting() {
    with_settings(
        3,
        &[("mqtt.drop.denied.publishes", "true")],
        async |world| {
            world.allow("alice", Write, "a").await;
            let mut observer = world.observer().await;
            let connect = Connect {
                version: Version::V311,
                clean_start: false,
                ..with_will(clean("alice", "c"), "b")
            };
            let mut old = world.connect(1, connect).await;
            for (topic, qos, id) in [("a", 1, 1), ("b", 0, 0), ("b", 1, 2), ("b", 2, 3)] {
                old.publish(topic, qos, id).await;
            }
            old.send(Packet::PubRel(Ack::new(3, ReasonCode::SUCCESS)))
                .await;
            old.publish("a", 2, 3).await;
            let expected = [
                "PUBACK 1 00",
                "PUBACK 2 00",
                "PUBREC 3 00",
                "PUBCOMP 3 00",
                "PUBREC 3 00",
            ];
            assert_eq!(old.rest().await, expected);
            drop(old);
            let mut new = world.connect(2, clean("alice", "d")).await;
            new.publish("b", 1, 1).await;
            assert_eq!(new.next().await, "PUBACK 1 87");
            assert_eq!(observer.rest().await, ["a", "a"]);
            assert_eq!(
                cluster_sum(&world.servers, Metric::MqttDropped, &["denied"]).await,
                4
            );
        },
    );
}

#[test]
fn a_login_without_proof_is_limited_to_its_listener_and_to_unprotected_names() {
    let settings = [
        ("listener.name.mqtt.mqtt.allow.anonymous", "true"),
        ("mqtt.trust.username", "true"),
        ("super.users", "User:admin;User:root"),
    ];
    with_settings(1, &settings, async |world| {
        for (port, username, expected) in [
            (SASL_PORT, None, "CONNACK 00"),
            (SCRAM_ONLY_PORT, None, "CONNACK 87"),
            (SASL_PORT, Some("lamp"), "CONNACK 86"),
            (OPEN_PORT, Some("lamp"), "CONNACK 00"),
            (OPEN_PORT, Some("alice"), "CONNACK 87"),
            (OPEN_PORT, Some("root"), "CONNACK 87"),
        ] {
            let connect = Connect {
                username,
                password: None,
                ..clean("", "c")
            };
            let (_, response) = world.attempt(1, port, connect).await;
            assert_eq!(response, expected, "{username:?} on {port}");
        }
    });
}
