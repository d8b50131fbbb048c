//! The records that the broker writes for a client count against that client's quota.

use highwater_protocol_kafka::batch::WireHeader;
use highwater_testbed::NodeConfig;

use super::*;
use crate::support::quotas::{BROKER, configure};

#[test]
fn a_kafka_record_that_sets_a_retained_message_counts_twice() {
    for (topic, retain, seconds) in [
        ("mqtt.messages", "1", 19),
        ("mqtt.messages", "0", 9),
        ("t", "1", 9),
    ] {
        with_broker(async |it| {
            it.admin.auto_create(topic).await;
            set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1_000)).await;
            let mut batch = batch_of(&[&"x".repeat(10_100)]);
            batch.records[0].key = Some("a/b".into());
            batch.records[0].headers = vec![WireHeader {
                key: "mqtt.retain".into(),
                value: Some(retain.into()),
            }];
            it.admin.send_batch(topic, &batch, -1).await;
            let response: ProduceResponse = it.admin.receive(ApiKey::Produce, 9).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            assert_eq!(
                response.throttle_time_ms / 1_000,
                seconds,
                "{topic} {retain}"
            );
        });
    }
}

#[test]
fn the_state_messages_of_a_bridge_count_against_its_local_user() {
    with_broker(async |it| {
        let config = NodeConfig::single_node(&[("mqtt.listeners", "0.0.0.0:1883")]);
        let _remote = TestBroker::spawn(&it.world.machine(9), config)
            .await
            .unwrap();
        set_quota(&mut it.admin, ANONYMOUS, PRODUCE, Some(1_000)).await;
        let bridge = format!(
            "b mqtt://10.0.0.9:1883 out=a notifications=local notification.topic={}",
            "n".repeat(2_000)
        );
        configure(&mut it.admin, (BROKER, ""), "mqtt.bridges", Some(&bridge)).await;
        it.world.sleep(2 * SECOND).await;
        // The batch alone causes 9 s, and two retained messages of 2 kB another 8 s.
        let throttle_time_ms = produce(&mut it.admin).await;
        assert!(
            (15_000..18_000).contains(&throttle_time_ms),
            "{throttle_time_ms}"
        );
    });
}
