//! Readiness and health while brokers die, are isolated or run out of space, and afterwards.

use highwater_server::health::Status;

use super::*;

/// Waits until the health of `node` has exactly the reasons `codes`.
async fn until_health(world: &TestRuntime, node: &Node, codes: &[&str]) {
    let limit = world.mono() + LIMIT;
    while node.broker.server().health().codes() != codes && world.mono() < limit {
        world.sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(node.broker.server().health().codes(), codes);
}

async fn until_all_ok(world: &TestRuntime, nodes: &[Node]) {
    for node in nodes {
        until_health(world, node, &[]).await;
        assert!(node.broker.server().readiness().is_ok());
    }
}

#[test]
fn a_dead_broker_degrades_health_but_not_the_readiness_of_the_others() {
    let world = TestRuntime::new(40);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        until_all_ok(&world, &nodes).await;
        let dead = nodes.remove(2);
        drop(dead.broker);
        let runtime = dead.runtime.kill();
        for node in &nodes {
            until_health(&world, node, &["fenced_brokers", "under_replicated"]).await;
            let health = node.broker.server().health();
            assert_eq!(health.status, Status::Degraded);
            assert!(health.reasons[0].message.starts_with("Broker 3 is fenced"));
            assert!(node.broker.server().readiness().is_ok());
        }
        let broker = begin(&runtime, 3, 3).await.expect("it starts");
        nodes.push(Node { runtime, broker });
        until_all_ok(&world, &nodes).await;
    });
}

#[test]
fn partitions_without_a_leader_or_under_min_isr_are_counted() {
    let world = TestRuntime::new(41);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[3], Some("1"), "offline").await;
        make_on(&world, &[1, 3], Some("2"), "under-min").await;
        make_on(&world, &[1], Some("2"), "min-above-replicas").await;
        until_all_ok(&world, &nodes).await;
        let _machine = nodes.remove(2).runtime.kill();
        let codes = [
            "offline_partitions",
            "under_min_isr",
            "fenced_brokers",
            "under_replicated",
        ];
        until_health(&world, &nodes[0], &codes).await;
        let health = nodes[0].broker.server().health();
        assert_eq!(health.status, Status::Down);
        assert_eq!(
            health.reasons[0].message,
            "1 partition is without a leader. offline-0 waits for broker 3. No live replica is \
             known to have all acknowledged records. Start the missing brokers; if they are \
             permanently lost, `highwater cluster elect offline:0 --unclean` elects a live \
             replica, if there is one, and may lose records."
        );
    });
}

#[test]
fn an_isolated_broker_is_neither_ready_nor_healthy_once_its_lease_has_expired() {
    for is_controller in [false, true] {
        let world = TestRuntime::new(42);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            until_all_ok(&world, &nodes).await;
            give_control(&world, &nodes, if is_controller { 1 } else { 2 }).await;
            until_all_ok(&world, &nodes).await;
            let links = [(1, 2), (2, 1), (1, 3), (3, 1)];
            links
                .iter()
                .for_each(|(from, to)| world.sim_net().block(*from, *to));
            let session = nodes[0].broker.settings().session_timeout_ms;
            world.sleep(Duration::from_millis(session)).await;
            assert_eq!(
                nodes[0].broker.server().readiness().codes(),
                ["lease_expired"]
            );
            assert_eq!(nodes[0].broker.server().health().status, Status::Down);
            until_health(&world, &nodes[0], &["lease_expired", "no_controller"]).await;
            links
                .iter()
                .for_each(|(from, to)| world.sim_net().unblock(*from, *to));
            until_all_ok(&world, &nodes).await;
        });
    }
}

#[test]
fn a_full_disk_is_reported_until_space_is_free() {
    let world = TestRuntime::new(43);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        nodes[1].runtime.sim_disk().set_free(48 << 20);
        until_health(&world, &nodes[1], &["disk_full"]).await;
        assert!(
            nodes[1].broker.server().readiness().is_ok(),
            "it still serves reads"
        );
        nodes[1].runtime.sim_disk().set_free(1 << 30);
        until_all_ok(&world, &nodes).await;
    });
}

#[test]
fn a_replica_is_reported_as_offline_while_its_disk_fails() {
    let world = TestRuntime::new(44);
    world.block_on(async {
        let (broker, _, address) = support::start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert!(broker.server().health().is_ok());
        world.sim_disk().fail_syncs(1_000);
        assert_ne!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        assert_eq!(broker.server().health().codes(), ["offline_replicas"]);
        world.sim_disk().end_failures();
        until(&world, "it is healthy", || broker.server().health().is_ok()).await;
        broker.server().stop().await.expect("the disk works again");
        assert_eq!(broker.server().readiness().codes(), ["stopping"]);
    });
}
