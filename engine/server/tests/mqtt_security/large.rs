//! With default settings, one client may have many subscriptions, long names and large messages.

use highwater_protocol_mqtt::{Packet, Publish};

use super::client::{MqttClient, clean, message, stored};
use super::{on, with_settings};

async fn subscribe_all(client: &mut MqttClient, filters: &[String]) {
    let filters: Vec<_> = filters.iter().map(String::as_str).collect();
    let response = client.subscribe(&filters, 1).await;
    assert_eq!(
        response.matches("01").count(),
        filters.len(),
        "{response:.40}"
    );
}

#[test]
fn twenty_thousand_filters_of_seven_levels_are_granted_and_resumed() {
    on(1, async |world| {
        let filter = |it| format!("site/{it:05}/building/floor/room/thermometer/temperature");
        let filters: Vec<_> = (0..20_000).map(filter).collect();
        let names = [&*filters[19_999], &*filters[0]];
        for connect in [clean("admin", "c"), stored("admin", "c")] {
            let mut client = world.connect(1, connect).await;
            subscribe_all(&mut client, &filters).await;
            world.publish(&names, 1, false).await;
            assert_eq!(client.rest().await, names);
            client.disconnect().await;
        }
        let memory = world.servers[0].broker().limit_monitor().memory();
        world.pass(1).await;
        assert_eq!(
            memory.used(highwater_types::MemoryKind::MqttSubscriptions),
            0
        );
        world.publish(&names, 1, false).await;
        let mut client = world.connect(1, stored("admin", "c")).await;
        assert_eq!(client.rest().await, names);
        assert!(memory.used(highwater_types::MemoryKind::MqttSubscriptions) > 120_000 * 300);
    });
}

#[test]
fn a_session_joins_two_thousand_groups() {
    on(1, async |world| {
        let filters: Vec<_> = (0..2_048).map(|it| format!("$share/g/{it}")).collect();
        let mut client = world.connect(1, clean("admin", "c")).await;
        for some in filters.chunks(64) {
            subscribe_all(&mut client, some).await;
        }
        world.publish(&["2047"], 1, false).await;
        assert_eq!(client.next().await, "2047");
    });
}

#[test]
fn a_message_that_exceeds_the_pools_is_replicated_retained_and_delivered() {
    for (settings, len) in [
        (&[][..], 32 << 20),
        (&[("memory.limit", "67108864")], 4 << 20),
    ] {
        with_settings(3, settings, async |world| {
            let name = "n".repeat(2_048);
            let mut live = world.observer().await;
            let mut client = world.connect(1, stored("admin", &name)).await;
            let payload = &vec![7; len];
            for (qos, response) in [(1, "PUBACK 1 00"), (2, "PUBREC 1 00")] {
                client
                    .send(Packet::Publish(Publish {
                        payload,
                        retain: qos == 1,
                        ..message(&name, qos, 1)
                    }))
                    .await;
                assert_eq!(client.next().await, response);
                assert_eq!(live.next().await, name);
            }
            assert_eq!(world.observer().await.next().await, name);
        });
    }
}
