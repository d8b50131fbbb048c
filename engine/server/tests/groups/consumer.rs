//! Consumer groups (KIP-848) and the settings that reach them through the front end.

use highwater_server::metrics::Metric;

use super::*;
use crate::metrics::scrape;
use crate::support::consumer::{following, joining};
use crate::support::quotas::configure;

const GROUP: (i8, &str) = (32, "g");
const CLUSTER: (i8, &str) = (4, "");

#[test]
fn a_group_and_its_settings_survive_a_crash() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    let joined = world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let joined = client.heartbeat(&joining("a", &["t"])).await;
        assert_eq!(
            (joined.error_code, joined.heartbeat_interval_ms),
            (0, 5_000)
        );
        configure(
            &mut client,
            GROUP,
            "consumer.heartbeat.interval.ms",
            Some("7000"),
        )
        .await;
        configure(
            &mut client,
            GROUP,
            "consumer.session.timeout.ms",
            Some("60000"),
        )
        .await;
        joined
    });
    let world = world.kill();
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        committed_when_loaded(&world, &mut client, "t").await;
        let response = client.heartbeat(&following(&joined)).await;
        assert_eq!(
            (response.member_epoch, response.heartbeat_interval_ms),
            (joined.member_epoch, 7_000)
        );
        world.sleep(Duration::from_secs(59)).await;
        assert_eq!(
            scrape(broker.server())
                .await
                .get(Metric::Groups, &["Stable", "consumer"]),
            1
        );
        world.sleep(Duration::from_secs(2)).await;
        assert!(client.consumer_group("g").await.members.is_empty());
    });
}

#[test]
fn the_settings_of_the_broker_apply_from_the_next_heartbeat() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        configure(
            &mut client,
            CLUSTER,
            "group.consumer.assignors",
            Some("range"),
        )
        .await;
        let uniform = joining("a", &["t"]).with_server_assignor(Some(text("uniform")));
        assert_eq!(client.heartbeat(&uniform).await.error_code, 112);
        assert_eq!(client.heartbeat(&joining("a", &["t"])).await.error_code, 0);
        assert_eq!(&*client.consumer_group("g").await.assignor_name, "range");

        configure(&mut client, CLUSTER, "group.consumer.max.size", Some("1")).await;
        assert_eq!(client.heartbeat(&joining("b", &["t"])).await.error_code, 81);

        let protocols = "group.coordinator.rebalance.protocols";
        configure(&mut client, CLUSTER, protocols, Some("classic")).await;
        assert_eq!(client.heartbeat(&joining("a", &["t"])).await.error_code, 35);
    });
}

#[test]
fn the_migration_policy_decides_whether_a_classic_group_is_upgraded() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, NO_DELAY).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let joined = join(&mut client, 5, "").await;
        let share = SyncGroupRequestAssignment::default()
            .with_member_id(joined.member_id.clone())
            .with_assignment(support::consumer::assignment(&["t"], &[0]));
        let request = SyncGroupRequest::default()
            .with_group_id(group())
            .with_generation_id(joined.generation_id)
            .with_member_id(joined.member_id)
            .with_assignments(vec![share]);
        client.send(ApiKey::SyncGroup, 3, &request).await;
        let _: SyncGroupResponse = client.receive(ApiKey::SyncGroup, 3).await;
        for (policy, code) in [("disabled", 69), ("downgrade", 69), ("upgrade", 0)] {
            configure(
                &mut client,
                CLUSTER,
                "group.consumer.migration.policy",
                Some(policy),
            )
            .await;
            assert_eq!(
                client.heartbeat(&joining("a", &["t"])).await.error_code,
                code,
                "{policy}"
            );
        }
    });
}
