//! Connection limits by address. Each quota is set through one broker and enforced by all.

use highwater_protocol_kafka::message::messages::ApiVersionsRequest;

use super::*;
use crate::support::quotas::{BROKER, configure, set_quota};

/// Connects from `machine` to `broker`. Returns `None` if the broker closes the connection.
async fn served(machine: &TestRuntime, broker: u32) -> Option<KafkaClient> {
    let mut client = KafkaClient::connect(machine, &format!("10.0.0.{broker}:9092")).await;
    let request = ApiVersionsRequest::default();
    client.send(ApiKey::ApiVersions, 0, &request).await;
    client.frame().await.map(|_| client)
}

#[test]
fn an_address_gets_a_connection_again_when_it_closes_one() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let _nodes = start_all(&world, 1).await;
        let (limited, exempt) = (world.machine(8), world.machine(9));
        let mut admin = served(&exempt, 1).await.expect("there is no limit");
        let key = "max.connections.per.ip.overrides";
        configure(&mut admin, (BROKER, ""), key, Some("10.0.0.9:2")).await;
        configure(
            &mut admin,
            (BROKER, ""),
            "max.connections.per.ip",
            Some("1"),
        )
        .await;
        let first = served(&limited, 1).await.expect("it is the first");
        assert!(served(&limited, 1).await.is_none());
        let _second = served(&exempt, 1).await.expect("it has an override");
        assert!(served(&exempt, 1).await.is_none());
        drop(first);
        world.sleep(Duration::from_millis(100)).await;
        assert!(served(&limited, 1).await.is_some());
    });
}

#[test]
fn every_broker_delays_the_connections_of_an_address_to_its_rate() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let _nodes = three_with_topic(&world).await;
        for broker in 1..=3 {
            let mut admin = served(&world, broker).await.expect("it has no limit");
            let (machine, ip) = (
                world.machine(10 + broker as u8),
                format!("10.0.0.1{broker}"),
            );
            let key = "connection_creation_rate";
            set_quota(&mut admin, ("ip", Some(&ip)), key, Some(2)).await;
            let began = world.mono();
            // The burst is 20 connections.
            for _ in 0..30 {
                assert!(served(&machine, broker % 3 + 1).await.is_some());
            }
            assert_eq!((world.mono() - began).as_secs(), 5);
        }
    });
}
