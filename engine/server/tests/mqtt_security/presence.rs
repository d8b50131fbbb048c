//! Who may read presence records, and what the session coordinator publishes on a full disk.

use highwater_metadata::acl::Operation;
use highwater_server::metrics::Metric;

use super::client::{clean, with_will};
use super::{SASL_PORT, on_both, with_settings};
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
