//! Turning presence on and off, who may read it, and what the session coordinator publishes on a full disk.

use highwater_metadata::ConfigsChange;
use highwater_metadata::acl::Operation;
use highwater_metadata::state::ConfigOp;
use highwater_server::metrics::Metric;

use super::client::{clean, stored, with_will};
use super::{SASL_PORT, World, on_both, with_settings};
use crate::metrics::cluster_sum;

#[test]
fn presence_records_name_the_user_obey_acls_and_cannot_be_forged_by_a_will() {
    with_settings(3, &[("mqtt.presence.enable", "true")], async |world| {
        world.allow("alice", Operation::Read, "#").await;
        let mut reader = world.connect(1, clean("alice", "reader")).await;
        assert_eq!(reader.subscribe(&["$presence/#"], 1).await, "SUBACK [87]");
        world.allow("alice", Operation::Read, "$presence/#").await;
        world
            .deny("alice", Operation::Read, "$presence/secret")
            .await;
        world.pass(2).await;
        assert_eq!(reader.subscribe(&["$presence/#"], 1).await, "SUBACK [01]");
        assert_eq!(reader.rest().await, ["$presence/reader"]);

        let _secret = world.connect(2, clean("bob", "secret")).await;
        let _wildcard = world.connect(2, clean("bob", "a+b")).await;
        let lamp = world.connect(2, clean("bob", "lamp")).await;
        let forged = with_will(clean("admin", "forger"), "$presence/lamp");
        assert_eq!(world.attempt(3, SASL_PORT, forged).await.1, "CONNACK 87");
        assert_eq!(reader.sorted().await, ["$presence", "$presence/lamp"]);
        assert!(String::from_utf8_lossy(reader.last_packet()).contains(r#""user":"bob""#));

        world
            .deny("alice", Operation::Read, "topic:__mqtt_presence")
            .await;
        lamp.disconnect().await;
        assert_eq!(reader.next().await, "nothing");
        let published = cluster_sum(&world.servers, Metric::MqttPresenceRecords, &[]);
        assert_eq!(published.await, 5);
    });
}

async fn set_presence(world: &World, value: &str) {
    let mut all = world.servers.iter().map(|it| it.broker().metadata());
    let controller = all.find(|it| it.is_controller()).expect("there is one");
    let ops = [ConfigOp::set("mqtt.presence.enable", Some(value))];
    let altered = controller.alter_broker_configs(None, ConfigsChange::Ops(&ops), false);
    altered.await.expect("it is dynamic");
    world.pass(3).await;
}

#[test]
fn presence_covers_open_connections_and_is_not_silent_while_it_is_off() {
    on_both(async |world| {
        let plain = world.connect(1, clean("bob", "d/plain")).await;
        let _stored = world.connect(2, stored("bob", "d/stored")).await;
        let mut reader = world.connect(3, stored("admin", "reader")).await;
        let filters = [
            "$presence/d/#",
            "$share/g/$presence/#",
            "$replay/1h/$presence/#",
            "a",
        ];
        assert_eq!(
            reader.subscribe(&filters, 1).await,
            "SUBACK [83, 83, 83, 01]"
        );
        assert!(world.log().contains("config set mqtt.presence.enable=true"));

        set_presence(world, "true").await;
        assert_eq!(reader.subscribe(&filters[..1], 1).await, "SUBACK [01]");
        assert_eq!(
            reader.sorted().await,
            ["$presence/d/plain", "$presence/d/stored"]
        );

        set_presence(world, "false").await;
        assert_eq!(reader.rest().await, ["DISCONNECT 83", "closed"]);
        plain.disconnect().await;
        world
            .connect(1, clean("bob", "d/unseen"))
            .await
            .disconnect()
            .await;

        set_presence(world, "true").await;
        let mut reader = world.connect(1, stored("admin", "reader")).await;
        assert_eq!(
            reader.rest().await,
            ["$presence/d/stored", "$presence/d/plain"]
        );
        assert!(String::from_utf8_lossy(reader.last_packet()).contains("disconnected"));
    });
}

#[test]
fn the_list_of_online_clients_obeys_the_filter_and_the_acls() {
    with_settings(3, &[("mqtt.presence.enable", "true")], async |world| {
        let mut reader = world.connect(1, clean("alice", "a")).await;
        let mut clients = Vec::new();
        for id in ["a", "a/b", "ab", "a+b", "secret"] {
            clients.push(world.connect(2, clean("bob", id)).await);
        }
        world.allow("alice", Operation::Read, "$presence/#").await;
        world
            .deny("alice", Operation::Read, "$presence/secret")
            .await;
        world.pass(3).await;
        for (filter, expected) in [
            ("/#", &["", "/a", "/a", "/a/b", "/ab"][..]),
            ("/a/#", &["/a", "/a", "/a/b"]),
            ("/a", &["/a", "/a"]),
            ("/+/b", &["/a/b"]),
            ("/absent", &[]),
        ] {
            let filter = format!("$presence{filter}");
            assert_eq!(reader.subscribe(&[&filter], 1).await, "SUBACK [01]");
            let expected = Vec::from_iter(expected.iter().map(|it| format!("$presence{it}")));
            assert_eq!(reader.sorted().await, expected, "{filter}");
        }
        world
            .deny("alice", Operation::Read, "topic:__mqtt_presence")
            .await;
        reader.subscribe(&["$presence/#"], 1).await;
        assert_eq!(reader.next().await, "nothing");
    });
}

#[test]
fn a_client_that_finds_the_queue_of_presence_events_full_gets_its_record_later() {
    let settings = [("testing.memory.kind.bytes", "65536")];
    with_settings(1, &settings, async |world| {
        let mut clients = Vec::new();
        for number in 0..60 {
            clients.push(
                world
                    .connect(1, clean("admin", &format!("{number:02000}")))
                    .await,
            );
        }
        set_presence(world, "true").await;
        assert!(cluster_sum(&world.servers, Metric::MqttPresenceSkipped, &[]).await > 0);
        world.pass(10).await;
        clients[0].subscribe(&["$presence/#"], 0).await;
        assert_eq!(clients[0].rest().await.len(), 60);
    });
}

#[test]
fn a_will_may_use_a_part_of_the_reserve_of_the_disk_and_a_publish_may_not() {
    on_both(async |world| {
        let mut observer = world.observer().await;
        let mut publisher = world.connect(2, clean("admin", "publisher")).await;
        for (free_mib, expected) in [(50, &["gone"][..]), (36, &[])] {
            // Below 48 MiB, the CONNECT would wait for space to store its will.
            let lamp = with_will(clean("admin", "lamp"), "gone");
            let lamp = world.connect(1, lamp).await;
            for machine in &world.machines {
                machine.sim_disk().set_free(free_mib << 20);
            }
            world.pass(2).await;
            publisher.publish("rejected", 0, 0).await;
            drop(lamp);
            assert_eq!(observer.rest().await, expected, "{free_mib} MiB");
        }
    });
}
