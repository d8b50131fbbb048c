//! What an MQTT client has sent is handled before its connection ends, also if a quota delays it.

use bytes::BytesMut;
use highwater_protocol_mqtt::{Connect, Packet, Publish, Reason, ReasonCode, Version};
use highwater_testbed::{MqttClient, TestCluster, message};

use super::*;
use crate::mqtt_security::client::{clean, with_will};

const COUNT: usize = 24;

/// Runs `test` on three brokers with the quota `key` for the client `device`, and with a subscriber.
fn with_quota(
    key: &'static str,
    value: f64,
    test: impl AsyncFnOnce(&TestRuntime, &TestCluster, MqttClient),
) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let settings = [
            ("quota.window.num", "2"),
            ("mqtt.listeners", "MQTT://0.0.0.0:1883"),
        ];
        let cluster = TestCluster::start(&world, 3, &settings).await;
        world.sleep(3 * SECOND).await;
        let quota = entry(("client-id", Some("device")), key, Some(value));
        let admin = &mut cluster.kafka_client(1).await;
        assert_eq!(alter_quotas(admin, vec![quota]).await, [0]);
        let mut subscriber = connect(&cluster, 3, "subscriber").await;
        assert_eq!(subscriber.subscribe(&["#"], 0).await, "SUBACK [00]");
        world.sleep(SECOND).await;
        test(&world, &cluster, subscriber).await;
    });
}

async fn connect(cluster: &TestCluster, node: u8, id: &str) -> MqttClient {
    let mut client = cluster.mqtt_client(node).await;
    let connect = Connect {
        username: None,
        password: None,
        ..with_will(clean("", id), "will")
    };
    client.send(Packet::Connect(connect)).await;
    loop {
        match &*client.next().await {
            "CONNACK 00" => return client,
            other => assert_eq!(other, "nothing"),
        }
    }
}

/// [`COUNT`] publishes of 1 KB, each after `ping_count` PINGREQs.
fn publishes(ping_count: usize) -> BytesMut {
    let mut out = BytesMut::new();
    let payload = &[0; 1_000];
    for _ in 0..COUNT {
        (0..ping_count).for_each(|_| Packet::PingReq.encode(Version::V5, &mut out));
        Packet::Publish(Publish {
            payload,
            ..message("m", 0, 0)
        })
        .encode(Version::V5, &mut out);
    }
    out
}

#[test]
fn a_device_that_leaves_while_it_is_paused_loses_no_message() {
    // In virtual time a packet costs 1 µs, so the second quota delays the last one by 13 seconds.
    for (key, value, ping_count) in [(PRODUCE, 2_000.0, 0), (REQUEST_TIME, 0.1, 580)] {
        for returns_to in [None, Some(1), Some(2)] {
            for disconnects in [true, false] {
                with_quota(key, value, async |world, cluster, mut subscriber| {
                    let mut packets = publishes(ping_count);
                    if disconnects {
                        Packet::Disconnect(Reason::new(ReasonCode::SUCCESS))
                            .encode(Version::V5, &mut packets);
                    }
                    connect(cluster, 1, "device")
                        .await
                        .write(packets.freeze())
                        .await;
                    world.sleep(SECOND).await;
                    let _device = match returns_to {
                        Some(node) => Some(connect(cluster, node, "device").await),
                        None => None,
                    };
                    let got = subscriber.rest().await;
                    assert_eq!(
                        (got.len(), got.iter().position(|it| it == "will")),
                        (
                            COUNT + usize::from(!disconnects),
                            (!disconnects).then_some(COUNT)
                        ),
                        "{key}, {returns_to:?}"
                    );
                });
            }
        }
    }
}

#[test]
fn the_first_takeover_does_not_wait_for_the_quota_and_later_ones_repay_the_debt() {
    with_quota(PRODUCE, 2_000.0, async |world, cluster, mut subscriber| {
        let mut device = connect(cluster, 1, "device").await;
        let began = world.mono();
        for seconds in [0..1, 1..3, 12..15, 24..28] {
            device.write(publishes(0).freeze()).await;
            world.sleep(SECOND / 10).await;
            device = connect(cluster, 1, "device").await;
            let elapsed = (world.mono() - began).as_secs();
            assert!(seconds.contains(&elapsed), "{elapsed} s");
        }
        assert_eq!(subscriber.rest().await.len(), 4 * (COUNT + 1));
    });
}
