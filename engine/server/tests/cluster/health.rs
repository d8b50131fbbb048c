//! Readiness and health while brokers die, are isolated or run out of space, and afterwards.

use highwater_server::health::{Health, Status};

use super::*;

/// Waits until the health of `node` has exactly the reasons `codes`.
async fn until_health(world: &TestRuntime, node: &Node, codes: &[&str]) {
    let limit = world.mono() + LIMIT;
    while node.broker.server().health().codes() != codes && world.mono() < limit {
        world.sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(node.broker.server().health().codes(), codes);
}

pub(super) async fn until_all_ok(world: &TestRuntime, nodes: &[Node]) {
    for node in nodes {
        until_health(world, node, &[]).await;
        assert!(node.broker.server().readiness().is_ok());
    }
}

/// The failures that `node` reports as tolerated by the quorum, and by writes.
fn tolerated(node: &Node) -> Option<(u32, u32)> {
    let health = node.broker.server().health();
    health.tolerated_failures.map(|it| (it.quorum, it.writes))
}

/// Starts three brokers, each with its own settings.
async fn start_with(world: &TestRuntime, settings: [&[(&str, &str)]; 3]) -> Vec<Node> {
    let configs = (1..=3)
        .zip(settings)
        .map(|(id, it)| NodeConfig::member(id, 3, it));
    let cluster = TestCluster::start_nodes(world, configs).await;
    let node = |broker: &TestBroker| Node {
        runtime: broker.machine().clone(),
        broker: broker.clone(),
    };
    cluster.brokers().iter().map(node).collect()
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
        make_on(&world, &[3], Some("1"), "lost").await;
        make_on(&world, &[1, 3], Some("2"), "under-min").await;
        make_on(&world, &[1], Some("2"), "min-above-replicas").await;
        until_all_ok(&world, &nodes).await;
        let _machine = nodes.remove(2).runtime.kill();
        let codes = [
            "offline_partitions",
            "fenced_brokers",
            "under_min_isr",
            "under_replicated",
        ];
        until_health(&world, &nodes[0], &codes).await;
        let health = nodes[0].broker.server().health();
        assert_eq!(health.status, Status::Down);
        let text = health.reasons[0].to_string();
        assert!(
            text.starts_with("1 partition is without a leader, waiting for broker 3."),
            "{text}"
        );
        assert!(text.ends_with("Affected: lost-0."), "{text}");
        let public = Health::health(nodes[0].broker.server());
        assert_eq!(public.codes(), codes);
        let public = format!("{public:?}");
        assert!(
            !public.contains("lost-0") && !public.contains("under-min"),
            "{public}"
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
fn every_broker_reports_every_full_disk_until_space_is_free() {
    let world = TestRuntime::new(43);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        for (full, status, codes) in [
            (
                vec![2],
                Status::Degraded,
                &["under_replicated", "disk_full"][..],
            ),
            (vec![1, 2, 3], Status::Down, &["disk_full"]),
        ] {
            for id in &full {
                nodes[*id as usize - 1]
                    .runtime
                    .sim_disk()
                    .set_free(48 << 20);
            }
            world.sleep(Duration::from_secs(2)).await;
            for node in &nodes {
                let health = node.broker.server().health();
                assert_eq!((health.status, health.codes()), (status, codes.to_vec()));
                assert_eq!(health.reasons[codes.len() - 1].brokers, full);
                assert_eq!(tolerated(node), Some((1, 0)));
                assert!(node.broker.server().readiness().is_ok(), "it serves reads");
            }
        }
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_ne!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        for node in &nodes {
            node.runtime.sim_disk().set_free(1 << 30);
        }
        until_all_ok(&world, &nodes).await;
    });
}

#[test]
fn the_weakest_partition_and_the_live_voters_limit_the_tolerated_failures() {
    let world = TestRuntime::new(45);
    world.block_on(async {
        let mut nodes = start_all(&world, 5).await;
        until(&world, "all vote", || tolerated(&nodes[0]) == Some((2, 2))).await;
        make_on(&world, &[1, 2, 5], Some("2"), "t").await;
        assert_eq!(tolerated(&nodes[0]), Some((2, 1)));
        let mut machines = Vec::new();
        for expected in [Some((1, 0)), Some((0, 0)), None] {
            machines.push(nodes.pop().expect("one is left").runtime.kill());
            world.sleep(Duration::from_secs(8)).await;
            assert_eq!(tolerated(&nodes[0]), expected);
        }
    });
}

#[test]
fn a_broken_link_between_two_unfenced_brokers_is_reported() {
    let world = TestRuntime::new(46);
    world.block_on(async {
        let nodes = start_all(&world, 3).await;
        until_all_ok(&world, &nodes).await;
        give_control(&world, &nodes, 1).await;
        world.sleep(Duration::from_secs(3)).await;
        world.sim_net().block(2, 3);
        until_health(&world, &nodes[1], &["unreachable_brokers"]).await;
        assert_eq!(nodes[1].broker.server().health().reasons[0].brokers, [3]);
        for _ in 0..1_000 {
            assert!(!Health::health(nodes[1].broker.server()).is_healthy());
        }
        assert_eq!(nodes[1].runtime.marked("health.assessed"), 1);
        world.sleep(Duration::from_secs(10)).await;
        for node in &nodes {
            until_health(&world, node, &["broken_link"]).await;
            assert_eq!(node.broker.server().health().reasons[0].brokers, [2, 3]);
            assert!(node.broker.server().readiness().is_ok());
        }
        world.sim_net().unblock(2, 3);
        until_all_ok(&world, &nodes).await;
        assert!(Health::health(nodes[1].broker.server()).is_ok());
    });
}

#[test]
fn a_topic_below_the_default_replication_factor_of_any_broker_is_a_warning() {
    let world = TestRuntime::new(47);
    world.block_on(async {
        let factor = [("default.replication.factor", "5")];
        let nodes = start_with(&world, [&[], &factor, &factor]).await;
        until_all_ok(&world, &nodes).await;
        make(&world, 1, "on-all-brokers").await;
        make_on(&world, &[1], None, "single").await;
        until_health(&world, &nodes[0], &["low_replication_factor"]).await;
        let health = nodes[0].broker.server().health();
        assert_eq!(health.status, Status::Warning);
        assert!(health.reasons[0].to_string().ends_with("Affected: single."));
        assert_eq!(tolerated(&nodes[0]), Some((1, 0)));
    });
}

#[test]
fn security_settings_that_differ_are_named_without_their_values() {
    let world = TestRuntime::new(48);
    world.block_on(async {
        let [one, two, three] =
            ["User:a;User:b", "User:b;User:a", "User:eve"].map(|it| ("super.users", it));
        let default = ("allow.everyone.if.no.acl.found", "false");
        let sasl = ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT");
        let nodes = start_with(&world, [&[one, sasl], &[two, default], &[three]]).await;
        for node in &nodes {
            until_health(&world, node, &["security_settings_differ"]).await;
            let health = node.broker.server().health();
            let details = health.reasons[0].details.iter().map(|it| &*it.text);
            let expected = [
                "listeners without a login (brokers 1 vs 2, 3)",
                "security protocol of PLAINTEXT (brokers 1 vs 2, 3)",
                "super.users (brokers 1, 2 vs 3)",
            ];
            assert_eq!(Vec::from_iter(details), expected);
            assert_eq!(Health::health(node.broker.server()).reasons[0].details, []);
        }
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
