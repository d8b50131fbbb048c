//! Bob exhausts a pool of the MQTT front end, and Alice still gets her share.

use bytes::BytesMut;
use highwater_metadata::acl::Operation;
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, Version};
use highwater_runtime::{Charge, Table};
use highwater_types::{MemoryKind, Principal};

use super::client::{MqttClient, clean, encoded, message, stored, with_will};
use super::{SASL_PORT, World, on, with_settings};

const SMALL: &[(&str, &str)] = &[("testing.memory.state.bytes", "4000000")];
const ACCEPTED: &str = "PUBACK 1 00";
const REJECTED: &str = "PUBACK 1 97";

impl World {
    /// Allows both users everything, and connects Alice and Bob.
    async fn both_users(&self) -> (MqttClient, MqttClient) {
        for resource in ["#", "group:*"] {
            self.allow("*", Operation::All, resource).await;
        }
        (
            self.connect(1, clean("alice", "")).await,
            self.connect(2, clean("bob", "")).await,
        )
    }

    /// Charges other state to `user`, so that the first broker has `room` bytes left.
    pub(super) async fn fill_state(&self, user: &str, room: usize) -> Charge {
        self.pass(2).await;
        let memory = self.servers[0].broker().limit_monitor().memory();
        let table = Table::unmonitored(MemoryKind::GroupOffsets, memory);
        table.charge(&Principal::user(user), memory.state_room() - room)
    }

    pub(super) fn assert_limits_bob(&self, resource: &str) {
        let log = self.log();
        let is_report = |line: &str| {
            line.contains("User:bob has reached its share of") && line.contains(resource)
        };
        assert!(log.lines().any(is_report), "{log}");
    }
}

async fn retain(client: &mut MqttClient, name: &str, len: usize) -> String {
    client
        .send(Packet::Publish(Publish {
            retain: true,
            payload: &vec![7; len],
            ..message(name, 1, 1)
        }))
        .await;
    client.next().await
}

#[test]
fn the_largest_holder_of_retained_messages_can_only_replace_and_clear_them() {
    for nodes in [1, 3] {
        with_settings(
            nodes,
            &[("mqtt.max.retained.bytes", "65536")],
            async |world| {
                let (alice, bob) = &mut world.both_users().await;
                for name in 0..64 {
                    assert_eq!(retain(bob, &format!("bob/{name}"), 1).await, ACCEPTED);
                }
                world.pass(1).await;
                assert_eq!(retain(bob, "bob/new", 1).await, REJECTED);
                assert_eq!(retain(bob, "bob/0", 2_000).await, REJECTED);
                assert_eq!(retain(bob, "bob/0", 100).await, ACCEPTED);
                assert_eq!(retain(alice, "alice", 1).await, ACCEPTED);
                for (name, expected) in [("bob/new", "CONNACK 97"), ("bob/0", "CONNACK 00")] {
                    let mut connect = with_will(clean("bob", ""), name);
                    connect.will.iter_mut().for_each(|it| it.retain = true);
                    assert_eq!(world.attempt(3, SASL_PORT, connect).await.1, expected);
                }
                world.assert_limits_bob("mqtt_retained_bytes");

                for name in ["bob/1", "bob/2"] {
                    assert_eq!(retain(bob, name, 0).await, ACCEPTED);
                }
                world.pass(1).await;
                assert_eq!(retain(bob, "bob/new", 1).await, ACCEPTED);
                assert_eq!(world.observer().await.rest().await.len(), 64);
            },
        );
    }
}

#[test]
fn subscriptions_are_shared_and_released_with_their_connection() {
    with_settings(1, SMALL, async |world| {
        let ((mut alice, mut bob), mut more) = (world.both_users().await, Vec::new());
        let _held = world.fill_state("bob", 470_000).await;
        let deep = |first: usize| format!("{first}{}", "/".repeat(127));
        for first in 0..8 {
            let mut client = world.connect(1, clean("bob", "")).await;
            assert_eq!(client.subscribe(&[&deep(first)], 1).await, "SUBACK [01]");
            more.push(client);
        }
        assert_eq!(bob.subscribe(&[&deep(8)], 1).await, "SUBACK [97]");
        assert_eq!(alice.subscribe(&[&deep(9)], 1).await, "SUBACK [01]");
        world.assert_limits_bob("mqtt_subscription_bytes");
        more.truncate(5);
        world.pass(1).await;
        assert_eq!(bob.subscribe(&[&deep(8)], 1).await, "SUBACK [01]");
    });
}

#[test]
fn active_groups_are_shared() {
    with_settings(1, SMALL, async |world| {
        let (mut alice, mut bob) = world.both_users().await;
        let _held = world.fill_state("bob", 27_000).await;
        let groups = ["$share/a/t", "$share/b/t", "$share/c/t"];
        assert_eq!(bob.subscribe(&groups, 1).await, "SUBACK [01, 01, 97]");
        assert_eq!(alice.subscribe(&groups, 1).await, "SUBACK [01, 01, 01]");
        world.assert_limits_bob("mqtt_shared_group_bytes");
    });
}

#[test]
fn groups_that_outlive_their_sessions_are_charged_until_the_sweep_deletes_them() {
    with_settings(1, SMALL, async |world| {
        let (mut alice, mut bob) = world.both_users().await;
        for group in 0..2 {
            let mut member = world.connect(1, stored("bob", "member")).await;
            let filter = format!("$share/{group}/{}", "t".repeat(3_000));
            assert_eq!(member.subscribe(&[&filter], 1).await, "SUBACK [01]");
            member.disconnect().await;
            world.pass(7).await;
            world.connect(1, clean("bob", "member")).await;
        }
        let _held = world.fill_state("bob", 0).await;
        assert_eq!(bob.subscribe(&["$share/b/t"], 1).await, "SUBACK [97]");
        assert_eq!(alice.subscribe(&["$share/a/t"], 1).await, "SUBACK [01]");
        world.assert_limits_bob("mqtt_shared_group_bytes");
        world.pass(360).await;
        assert_eq!(bob.subscribe(&["$share/b/t"], 1).await, "SUBACK [01]");
    });
}

#[test]
fn stalled_replays_of_large_messages_do_not_delay_a_new_subscriber() {
    with_settings(1, &[("mqtt.max.queued.bytes", "1048576")], async |world| {
        let ((mut alice, mut bob), mut stalled) = (world.both_users().await, Vec::new());
        assert_eq!(retain(&mut alice, "alice", 1).await, ACCEPTED);
        assert_eq!(retain(&mut bob, "bob", 4 << 20).await, ACCEPTED);
        for _ in 0..20 {
            let mut client = world.connect(1, clean("bob", "")).await;
            client.subscribe(&["$replay/earliest/bob"], 1).await;
            stalled.push(client);
        }
        world.pass(1).await;
        for filter in ["alice", "$replay/earliest/alice"] {
            let began = world.runtime.mono();
            assert_eq!(alice.subscribe(&[filter], 1).await, "SUBACK [01]");
            assert_eq!(alice.next().await, "alice");
            assert!((world.runtime.mono() - began).as_millis() < 500);
        }
        world.assert_limits_bob("mqtt_queued_bytes");
    });
}

#[test]
fn a_user_with_expensive_filters_lags_and_loses_nothing() {
    on(1, async |world| {
        let (mut alice, mut bob) = world.both_users().await;
        let filter =
            |id: usize| Vec::from_iter((0..12).map(|bit| ["a", "+"][id >> bit & 1])).join("/");
        let filters = Vec::from_iter((0..1 << 12).map(filter));
        bob.subscribe(&Vec::from_iter(filters.iter().map(String::as_str)), 0)
            .await;
        alice.subscribe(&["#"], 0).await;
        world.pass(1).await;
        let mut publisher = world.connect(1, stored("bob", "publisher")).await;
        let mut burst = BytesMut::new();
        for _ in 0..2_000 {
            Packet::Publish(message(&filters[0], 0, 0)).encode(Version::V5, &mut burst);
        }
        publisher.write(burst.freeze()).await;
        assert_eq!(
            (alice.rest().await.len(), bob.rest().await.len()),
            (2_000, 2_000)
        );
        world.assert_limits_bob("mqtt_matching_steps");
    });
}

#[test]
fn the_names_of_retained_messages_are_limited_by_memory() {
    with_settings(1, SMALL, async |world| {
        let (alice, bob) = &mut world.both_users().await;
        let _held = world.fill_state("bob", 70_000).await;
        let name = |number: usize| format!("{number:04000}");
        for number in 0..8 {
            assert_eq!(retain(bob, &name(number), 1).await, ACCEPTED);
        }
        world.pass(2).await;
        assert_eq!(
            world.servers[0]
                .broker()
                .limit_monitor()
                .memory()
                .used(MemoryKind::MqttRetained),
            8 * 8_160
        );
        assert_eq!(retain(bob, &name(8), 1).await, REJECTED);
        assert_eq!(retain(alice, "alice", 1).await, ACCEPTED);
        assert_eq!(retain(bob, &name(0), 1 << 20).await, ACCEPTED);
        world.assert_limits_bob("mqtt_retained_name_bytes");
    });
}

#[test]
fn the_long_names_of_topic_aliases_count_as_state() {
    with_settings(1, SMALL, async |world| {
        let (_alice, mut bob) = world.both_users().await;
        let _held = world.fill_state("bob", 330_000).await;
        let name = "t".repeat(60_000);
        for alias in 1..=6 {
            let alias = encoded(&[Property::TopicAlias(alias)]);
            let properties = Properties::from_encoded(&alias);
            bob.send(Packet::Publish(Publish {
                properties,
                ..message(&name, 1, 1)
            }))
            .await;
            assert_eq!(bob.next().await, ACCEPTED);
        }
        assert_eq!(bob.next().await, "DISCONNECT 97");
    });
}

#[test]
fn the_members_of_a_group_have_a_setting() {
    with_settings(
        1,
        &[("mqtt.max.shared.member.bytes", "1024")],
        async |world| {
            let (mut alice, mut bob) = world.both_users().await;
            assert_eq!(alice.subscribe(&["$share/a/t"], 1).await, "SUBACK [01]");
            assert_eq!(bob.subscribe(&["$share/a/t"], 1).await, "SUBACK [97]");
            world.assert_limits_bob("mqtt_shared_member_bytes");
        },
    );
}

#[test]
fn a_connect_with_too_many_properties_is_rejected() {
    with_settings(
        1,
        &[("sasl.server.max.receive.size", "524288")],
        async |world| {
            for (count, expected) in [(1 << 16, "CONNACK 00"), ((1 << 16) + 1, "CONNACK 97")] {
                let properties = b"\x26\0\0\0\0".repeat(count);
                let mut connect = clean("bob", "");
                connect.properties = Properties::from_encoded(&properties);
                assert_eq!(world.attempt(1, SASL_PORT, connect).await.1, expected);
            }
        },
    );
}

#[test]
fn blocked_writes_of_large_messages_delay_only_other_large_messages() {
    with_settings(1, &[("mqtt.max.queued.bytes", "8388608")], async |world| {
        let (mut alice, mut bob) = world.both_users().await;
        for (name, len) in [("large", 9 << 20), ("small", 200_000)] {
            assert_eq!(retain(&mut alice, name, len).await, ACCEPTED);
        }
        let mut slow = Vec::new();
        for _ in 0..4 {
            let mut client = world.connect(1, clean("bob", "")).await;
            assert_eq!(client.subscribe(&["large"], 0).await, "SUBACK [00]");
            slow.push(client);
        }
        world.pass(1).await;
        world.assert_limits_bob("mqtt_queued_bytes");
        assert_eq!(bob.subscribe(&["small"], 0).await, "SUBACK [00]");
        assert!(bob.next().await.contains("small"));
        // They get the memory in any order.
        let served = std::rc::Rc::new(std::cell::Cell::new(0));
        for mut client in slow {
            let served = served.clone();
            world.runtime.spawn("subscriber", async move {
                let packet = client.next().await;
                assert!(packet.contains("large"), "{packet}");
                served.update(|it| it + 1);
            });
        }
        world.pass(5).await;
        assert_eq!(served.get(), 4);
    });
}
