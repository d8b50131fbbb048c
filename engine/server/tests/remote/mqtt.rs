//! MQTT sessions whose messages are in the object store.

use highwater_protocol_mqtt::{Connect, Packet, Publish};

use super::*;
use crate::mqtt_security::client::stored;

const TOPIC: &str = "mqtt.messages";

async fn connect(world: &World, node: u8, id: &str) -> MqttClient {
    let mut client = world.cluster.mqtt_client(node).await;
    let connect = Connect {
        username: None,
        password: None,
        ..stored("", id)
    };
    client.send(Packet::Connect(connect)).await;
    assert!(client.next().await.starts_with("CONNACK 00"));
    client
}

async fn subscribe(world: &World, id: &str, filter: &str) -> MqttClient {
    let mut client = connect(world, 1, id).await;
    assert_eq!(client.subscribe(&[filter], 1).await, "SUBACK [01]");
    client
}

/// Publishes `len` bytes that do not compress to each of `names`.
async fn publish(world: &World, names: &[&str], len: usize) {
    let mut client = connect(world, 1, "publisher").await;
    for name in names {
        let payload =
            &Vec::from_iter((0..len / 8).flat_map(|_| world.runtime.draw("payload").to_be_bytes()));
        client
            .send(Packet::Publish(Publish {
                payload,
                ..message(name, 1, 1)
            }))
            .await;
        assert_eq!(client.next().await, "PUBACK 1 00");
        world.runtime.sleep(Duration::from_millis(50)).await;
    }
}

/// Moves all messages off the disk. Later ones stay there.
async fn make_cold(world: &World) {
    world.alter(TOPIC, COLD).await.unwrap();
    world.pass(10).await;
    let offsets = world.leader(TOPIC).1.offsets();
    assert_eq!(offsets.start, offsets.end);
    world.alter(TOPIC, "local.retention.ms=").await.unwrap();
}

#[test]
fn one_setting_keeps_what_exceeds_the_budget_and_a_device_downloads_only_its_blocks() {
    let settings = [SETTINGS, &[("mqtt.retention.bytes", "1000000")]].concat();
    run_on([NodeConfig::single_node(&settings)], async |world| {
        subscribe(world, "device", "cmd/#").await.disconnect().await;
        world
            .alter(TOPIC, "remote.storage.enable=true")
            .await
            .unwrap();
        for name in ["cmd/1", "cmd/2"] {
            publish(world, &[name], 8).await;
            publish(world, &["other"; 40], 64_000).await;
            world.settle().await;
        }
        publish(world, &["cmd/3"], 8).await;
        world.settle().await;
        assert!(world.leader(TOPIC).1.offsets().start.0 > 42);
        assert_eq!(world.warnings(), "");
        let describe = admin::DescribeSession {
            client_id: "device".to_owned(),
            user: None,
        };
        let session = world.admin(describe).await.unwrap().unwrap();
        assert_eq!(
            (
                session.backlog,
                session.is_backlog_exact,
                session.deleted_offsets
            ),
            (1, false, 0)
        );
        assert_eq!(world.metric(Metric::RemoteDownloaded).await, 0);
        assert_eq!(
            connect(world, 1, "device").await.rest().await,
            ["cmd/1", "cmd/2", "cmd/3"]
        );
        assert!(world.metric(Metric::RemoteUploaded).await > 4_000_000);
        assert!(world.metric(Metric::RemoteDownloaded).await < 550_000);
    });
}

#[test]
fn catch_up_resends_shares_and_replays_skip_nothing_in_an_outage() {
    run_on(three("3"), async |world| {
        subscribe(world, "away", "a/#").await.disconnect().await;
        subscribe(world, "member", "$share/g/a/#")
            .await
            .disconnect()
            .await;
        let (mut silent, names) = (subscribe(world, "silent", "a/#").await, ["a/1", "a/2"]);
        silent.stop_acknowledging();
        publish(world, &names, 8).await;
        assert_eq!(silent.sorted().await, names);
        silent.disconnect().await;
        make_cold(world).await;
        world.objects().set_faults(|it| it.is_down = true);
        let mut clients = vec![subscribe(world, "replay", "$replay/earliest/a/#").await];
        for (node, id) in (1..).zip(["away", "member", "silent"]) {
            clients.push(connect(world, node, id).await);
        }
        for client in &mut clients {
            assert_eq!(client.next().await, "nothing");
        }
        world.objects().set_faults(|it| it.is_down = false);
        world.pass(1).await;
        clients.push(subscribe(world, "by time", "$replay/1h/a/#").await);
        for client in &mut clients {
            assert_eq!(client.sorted().await, names);
        }
    });
}

/// With one replica, so that two of the brokers must ask the leader what is on its disk.
#[test]
fn sessions_and_shares_that_wait_for_the_store_delay_no_others() {
    for (node, is_shared) in [(1, false), (2, false), (1, true)] {
        run_on(three("1"), async |world| {
            let leave = async |id: &str| {
                let filter = if is_shared {
                    &format!("$share/{id}/a")
                } else {
                    "a"
                };
                subscribe(world, id, filter).await.disconnect().await;
            };
            let (ids, mut stalled) = ((0..40).map(|it| it.to_string()), Vec::new());
            for id in ids.clone() {
                leave(&id).await;
            }
            publish(world, &["a"], 8).await;
            make_cold(world).await;
            leave("hot").await;
            publish(world, &["a"], 8).await;
            world.leader(TOPIC).1.roll_at_size(0);
            world.settle().await;
            world.set_latency(60_000);
            for id in ids {
                stalled.push(connect(world, node, &id).await);
            }
            assert_eq!(stalled[0].next().await, "nothing");
            let (began, mut hot) = (world.runtime.mono(), connect(world, node, "hot").await);
            assert_eq!(hot.next().await, "a");
            publish(world, &["a"], 8).await;
            assert_eq!(hot.next().await, "a");
            assert!((world.runtime.mono() - began).as_millis() < 500);
            world.set_latency(20);
            world.pass(60).await;
            assert_eq!(stalled[39].rest().await, ["a"; 3]);
        });
    }
}

#[test]
fn retained_messages_need_no_store_after_a_restart() {
    run(async |world| {
        let (mut client, mut retained) = (connect(world, 1, "c").await, message("kept", 1, 1));
        retained.retain = true;
        client.send(Packet::Publish(retained)).await;
        world.settle().await;
        publish(world, &["other"], 8).await;
        make_cold(world).await;
        world.objects().set_faults(|it| it.is_down = true);
        let machine = world.broker().machine().kill();
        let _broker = TestBroker::start(&machine, NodeConfig::single_node(SETTINGS)).await;
        assert_eq!(subscribe(world, "new", "#").await.rest().await, ["kept"]);
    });
}

#[test]
fn the_history_of_a_name_includes_the_tier_or_says_that_it_is_incomplete() {
    run(async |world| {
        publish(world, &["a", "b", "a"], 8).await;
        make_cold(world).await;
        publish(world, &["a"], 8).await;
        let (browser, who) = (
            world.broker().server().browser(),
            world.broker().identity("ann"),
        );
        for (is_down, offsets) in [(true, &[3][..]), (false, &[3, 2, 0])] {
            world.objects().set_faults(|it| it.is_down = is_down);
            world.pass(1).await;
            let history = browser.history(&who, "a", 10).await.unwrap();
            assert_eq!(
                Vec::from_iter(history.messages.iter().map(|it| it.offset)),
                offsets
            );
            assert_eq!(history.is_complete, !is_down);
        }
    });
}
