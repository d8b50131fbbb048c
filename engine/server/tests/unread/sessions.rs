//! What waits for a session or a shared subscription outlives the default limits.

use highwater_protocol_mqtt::Property;
use highwater_testbed::TestCluster;

use super::*;
use crate::mqtt_security::client::encoded;

#[test]
fn a_command_outlives_the_budget_and_its_copy_ends_with_its_delivery() {
    run(&[], async |house| {
        house.leave("lamp", "lamp/+").await;
        house.leave("door", "door/#").await;
        for name in ["lamp/1", "door", "lamp/2"] {
            house.command(name).await;
            house.exceed_budget().await;
        }
        house.command("lamp/3").await;
        let lamp = house.session("lamp").await.unwrap();
        assert_eq!(
            (lamp.backlog, lamp.is_backlog_exact, lamp.deleted_offsets),
            (3, true, 0)
        );
        assert!((1..1_000).contains(&house.queued_bytes()));
        assert_eq!(house.health(), [""; 0]);

        let commands = house.resume("lamp").await.unwrap();
        assert_eq!(commands, ["lamp/1", "lamp/2", "lamp/3"]);
        assert_eq!(house.resume("lamp").await.unwrap(), [""; 0]);
        assert_eq!(house.resume("door").await.unwrap(), ["door"]);
        house.pass(60).await;
        assert_eq!(house.queued_bytes(), 0);
    });
}

#[test]
fn nothing_is_copied_without_a_reader_that_waits() {
    run(&[], async |house| {
        house.leave("lamp", "lamp").await;
        let mut display = house.open(stored("display")).await.0;
        assert_eq!(display.subscribe(&["#"], 0).await, "SUBACK [00]");
        display.disconnect().await;
        house.command("other").await;
        house.exceed_budget().await;
        assert_eq!((house.queued_bytes(), house.health()), (0, Vec::new()));
    });
}

#[test]
fn an_unacknowledged_message_is_sent_again_after_the_budget_has_passed_it() {
    for is_connected in [false, true] {
        run(&[], async |house| {
            let mut lamp = house.subscribe("lamp", "lamp").await;
            lamp.stop_acknowledging();
            house.command("lamp").await;
            assert_eq!(lamp.next().await, "lamp");
            let _lamp = is_connected.then_some(lamp);
            house.exceed_budget().await;
            assert_eq!(house.resume("lamp").await.unwrap(), ["lamp"]);
        });
    }
}

#[test]
fn a_connected_client_that_reads_slowly_misses_nothing() {
    run(&[], async |house| {
        let properties = encoded(&[
            Property::SessionExpiryInterval(3_600),
            Property::ReceiveMaximum(1),
        ]);
        let connect = Connect {
            properties: Properties::from_encoded(&properties),
            ..stored("slow")
        };
        let mut slow = house.open(connect).await.0;
        assert_eq!(slow.subscribe(&["meter"], 1).await, "SUBACK [01]");
        house.publish("meter", 80).await;
        house.exceed_budget().await;
        assert_eq!(slow.rest().await, ["meter"; 80]);
    });
}

#[test]
fn a_shared_subscription_keeps_its_backlog_while_its_members_are_away() {
    run(&[], async |house| {
        house.leave("a", "$share/g/job/+").await;
        house.leave("b", "$share/g/job/+").await;
        for name in ["job/1", "job/2"] {
            house.command(name).await;
            house.exceed_budget().await;
        }
        assert_eq!(house.resume("b").await.unwrap(), ["job/1", "job/2"]);
        assert_eq!(house.resume("a").await.unwrap(), [""; 0]);
        house.pass(60).await;
        assert_eq!((house.queued_bytes(), house.health()), (0, Vec::new()));
    });
}

#[test]
fn a_record_outlives_the_default_age_of_its_kafka_topic() {
    run(&[], async |house| {
        let mut producer = house.expose().await;
        let batch = crate::support::batch_of(&["on"]);
        assert_eq!(producer.produce("t", &batch).await.error_code, 0);
        house.machine().step_wall_ms(8 * DAY_MS);
        house.pass(20).await;
        assert_eq!(house.offsets("t")[0].start, 1);
        assert_eq!(house.resume("lamp").await.unwrap().len(), 1);
    });
}

#[test]
fn an_expired_message_is_neither_delivered_nor_kept() {
    run(&[], async |house| {
        house.leave("lamp", "lamp").await;
        let properties = encoded(&[Property::MessageExpiryInterval(100)]);
        let publish = Publish {
            properties: Properties::from_encoded(&properties),
            ..message("lamp", 1, 1)
        };
        house.send(publish).await;
        house.exceed_budget().await;
        assert_ne!(house.queued_bytes(), 0);
        house.pass(300).await;
        assert_eq!((house.queued_bytes(), house.health()), (0, Vec::new()));
        assert_eq!(house.resume("lamp").await.unwrap(), [""; 0]);
    });
}

#[test]
fn the_copies_survive_a_crash() {
    run(&[], async |house| {
        house.leave("lamp", "lamp").await;
        house.command("lamp").await;
        house.exceed_budget().await;
        let house = House::start(&house.machine().kill(), &[]).await;
        house.exceed_budget().await;
        assert_eq!(house.resume("lamp").await.unwrap(), ["lamp"]);
    });
}

#[test]
fn the_copies_survive_the_loss_of_any_broker() {
    for lost in 1..=3 {
        let runtime = TestRuntime::new(1);
        runtime.block_on(Box::pin(async {
            let settings = [SETTINGS, &[("default.replication.factor", "3")]].concat();
            let machines = (1..=3).map(|node| {
                let machine = runtime.machine(node);
                machine.set_volume_bytes(VOLUME);
                (machine, NodeConfig::member(node, 3, &settings))
            });
            let cluster = TestCluster::start_machines(&runtime, machines).await;
            let broker = cluster.broker(lost % 3 + 1).clone();
            let house = House { broker };
            house.pass(3).await;
            house.leave("lamp", "lamp/+").await;
            house.command("lamp/1").await;
            house.exceed_budget().await;
            let _down = cluster.broker(lost).machine().kill();
            house.pass(20).await;
            house.command("lamp/2").await;
            house.exceed_budget().await;
            assert_eq!(house.resume("lamp").await.unwrap(), ["lamp/1", "lamp/2"]);
        }));
    }
}
