//! What still deletes unread messages, and how an operator learns of it.

use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use super::*;
use crate::support::share_admin::call;

#[test]
fn an_abandoned_session_on_all_topics_ends_and_the_others_stay() {
    run(&[], async |house| {
        // Besides the reserve of the volume.
        house.machine().sim_disk().set_free(8 * MIB + VOLUME);
        house.leave("lamp", "lamp").await;
        house.leave("explorer", "#").await;
        house.command("lamp").await;
        // Three times the volume.
        house.publish("camera", 2_500).await;
        assert_eq!(house.health(), ["mqtt_sessions_ended"]);
        assert!(house.queued_bytes() < 1_000);
        assert_eq!(house.resume("explorer").await, None);
        assert_eq!(house.resume("lamp").await.unwrap(), ["lamp"]);
        assert_eq!(house.acknowledge().await, ["explorer"]);
        assert_eq!(house.health(), [""; 0]);
    });
}

#[test]
fn health_warns_before_a_session_ends_and_a_higher_limit_saves_it() {
    run(&[], async |house| {
        house.leave("logger", "meter").await;
        house.publish("meter", 90).await;
        house.exceed_budget().await;
        assert_eq!(house.health(), ["mqtt_backlog_at_risk"]);
        house
            .configure((BROKER, ""), "mqtt.max.unread.bytes", "-1")
            .await;
        house.publish("meter", 90).await;
        house.exceed_budget().await;
        assert_eq!(house.health(), [""; 0]);
        assert_eq!(house.resume("logger").await.unwrap(), ["meter"; 180]);
    });
}

#[test]
fn an_abandoned_shared_subscription_ends_with_its_members() {
    run(&[], async |house| {
        house.leave("a", "$share/g/#").await;
        house.leave("b", "$share/g/#").await;
        house.publish("camera", 600).await;
        assert_eq!(house.acknowledge().await, ["$share/g/#", "a", "b"]);
        assert_eq!((house.resume("a").await, house.queued_bytes()), (None, 0));
    });
}

#[test]
fn a_limit_that_the_operator_has_set_deletes_and_health_names_the_reader() {
    for (resource, key, value) in [
        ((BROKER, ""), "mqtt.retention.bytes", "1000000"),
        ((TOPIC, MESSAGES), "retention.bytes", "1000000"),
        ((TOPIC, MESSAGES), "retention.ms", "10000"),
    ] {
        run(&[], async |house| {
            house.leave("lamp", "lamp").await;
            house.leave("door", "door").await;
            house.configure(resource, key, value).await;
            house
                .configure((TOPIC, MESSAGES), "segment.bytes", "1048576")
                .await;
            house.command("lamp").await;
            house.exceed_budget().await;
            house.pass(4_000).await;
            assert!(house.has("mqtt_unread_deleted"), "{key}");
            assert_ne!(house.session("lamp").await.unwrap().deleted_offsets, 0);
            assert_eq!(house.resume("lamp").await.unwrap(), [""; 0], "{key}");
            assert_eq!(house.acknowledge().await, ["lamp"]);
            assert!(!house.has("mqtt_unread_deleted"));
        });
    }
}

#[test]
fn an_age_limit_that_the_operator_has_set_also_deletes_the_copies() {
    run(&[], async |house| {
        house.leave("lamp", "lamp").await;
        house
            .configure((TOPIC, MESSAGES), "retention.ms", "600000")
            .await;
        house.command("lamp").await;
        house.exceed_budget().await;
        assert_ne!(house.queued_bytes(), 0);
        house.pass(1_800).await;
        assert_eq!(house.queued_bytes(), 0);
        assert_eq!(house.resume("lamp").await.unwrap(), [""; 0]);
        assert_eq!(house.acknowledge().await, ["lamp"]);
    });
}

#[test]
fn delete_records_also_deletes_the_copies() {
    run(&[], async |house| {
        house.leave("lamp", "lamp/+").await;
        house.command("lamp/1").await;
        house.exceed_budget().await;
        let partitions = (0..house.offsets(MESSAGES).len() as i32).map(|index| {
            let partition = DeleteRecordsPartition::default().with_partition_index(index);
            partition.with_offset(-1)
        });
        let topic = DeleteRecordsTopic::default()
            .with_name(crate::support::name(MESSAGES))
            .with_partitions(partitions.collect());
        let request = DeleteRecordsRequest::default()
            .with_timeout_ms(5_000)
            .with_topics(vec![topic]);
        let response = call(&mut house.kafka_client().await, 2, request).await;
        let results = &response.topics[0].partitions;
        assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
        house.command("lamp/2").await;
        house.exceed_budget().await;
        assert_eq!(house.resume("lamp").await.unwrap(), ["lamp/2"]);
    });
}

#[test]
fn a_session_whose_copies_have_only_begun_ends_before_a_smaller_one() {
    run(&[], async |house| {
        house.leave("updater", "firmware").await;
        house.publish("firmware", 80).await;
        house.exceed_budget().await;
        house.leave("explorer", "#").await;
        house.exceed_budget().await;
        assert_eq!(house.acknowledge().await, ["explorer"]);
        assert_eq!(house.resume("updater").await.unwrap().len(), 80);
    });
}

#[test]
fn a_slight_excess_ends_few_of_a_fleet() {
    run(&[], async |house| {
        let names = Vec::from_iter((0..11).map(|number| format!("device{number:02}")));
        for name in &names {
            house.leave(name, name).await;
            house.publish(name, 10).await;
        }
        house.exceed_budget().await;
        assert_eq!(house.acknowledge().await.len(), 1);
    });
}
