//! The clock, the volume or the settings file of one broker deletes nothing that the others would keep (ADR 48).

use std::time::Duration;

use highwater_metadata::NewTopic;
use highwater_metadata::state::Election;
use highwater_testbed::{KafkaClient, NodeConfig, TestBroker, TestCluster, TestRuntime, batch_of};

use crate::remote::pairs;

const SETTLE: Duration = Duration::from_secs(12);
const DAY_MS: i64 = 24 * 3_600_000;
const CHECKS: (&str, &str) = ("log.retention.check.interval.ms", "250");

fn config(node: u8, count: u8, setting: &str) -> NodeConfig {
    let settings = Vec::from_iter(setting.split_once('=').into_iter().chain([CHECKS]));
    NodeConfig::member(node, count, &settings)
}

/// Starts one broker for each of `settings`, and a topic `t` with one record on `replicas`, of which
/// broker 1 leads.
async fn start(
    world: &TestRuntime,
    settings: &[&str],
    replicas: &[i32],
    configs: &str,
) -> TestCluster {
    let count = settings.len() as u8;
    let nodes = (1..)
        .zip(settings)
        .map(|(node, it)| config(node, count, it));
    let cluster = TestCluster::start_nodes(world, nodes).await;
    world.sleep(SETTLE).await;
    let topic = NewTopic {
        assignments: vec![highwater_metadata::state::Assignment {
            partition: 0,
            brokers: replicas.to_vec(),
        }],
        configs: pairs(configs).collect(),
        ..NewTopic::named("t")
    };
    let created = cluster
        .broker(1)
        .metadata()
        .create_topics(&[topic], false)
        .await;
    created.unwrap().0.remove(0).unwrap();
    world.sleep(SETTLE).await;
    let mut client = KafkaClient::connect(world, &cluster.broker(1).kafka_address()).await;
    let mut batch = batch_of(&["a"]);
    batch.records[0].timestamp = world.wall_ms();
    assert_eq!(client.produce("t", &batch).await.error_code, 0);
    world.sleep(SETTLE).await;
    cluster
}

fn log_start(broker: &TestBroker) -> u64 {
    broker.partition_by_name("t", 0).unwrap().offsets().start.0
}

/// The brokers that the health of `broker` names with `code`.
fn named(broker: &TestBroker, code: &str) -> Vec<u32> {
    let reasons = broker.server().health().reasons.into_iter();
    reasons
        .filter(|it| it.code == code)
        .flat_map(|it| it.brokers)
        .collect()
}

/// Moves the clocks of `brokers` ahead, and waits for retention.
async fn step(world: &TestRuntime, brokers: &[TestBroker], days: i64) {
    for broker in brokers {
        broker.machine().step_wall_ms(days * DAY_MS);
    }
    world.sleep(SETTLE).await;
}

#[test]
fn a_leader_whose_clock_is_ahead_deletes_nothing_until_a_majority_agrees() {
    for replicas in [&[1, 2, 3][..], &[1]] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            // Otherwise no step would delete anything.
            let settings = ["testing.clock.steps.are.uptime=true"; 3];
            let cluster = start(&world, &settings, replicas, "").await;
            step(&world, &cluster.brokers()[..1], 3 * 365).await;
            assert_eq!(log_start(cluster.broker(1)), 0);
            for broker in cluster.brokers() {
                assert_eq!(named(broker, "clocks_differ"), [1]);
            }
            step(&world, &cluster.brokers()[1..2], 3 * 365).await;
            assert_eq!(log_start(cluster.broker(1)), 1);
        });
    }
}

#[test]
fn retention_continues_while_one_of_two_brokers_is_down_but_trusts_no_clock_alone() {
    for restarts in [false, true] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = start(&world, &[""; 2], &[1, 2], "retention.ms=120000").await;
            let _down = cluster.broker(2).machine().kill();
            world.sleep(SETTLE).await;
            let mut leader = cluster.broker(1).clone();
            if restarts {
                leader = TestBroker::start(&leader.machine().kill(), config(1, 2, "")).await;
            }
            step(&world, &[leader.clone()], 30).await;
            assert_eq!(log_start(&leader), 0);
            world.sleep(Duration::from_secs(150)).await;
            assert_eq!(log_start(&leader), 1, "restarts: {restarts}");
        });
    }
}

#[test]
fn a_leader_with_a_mistake_in_its_settings_deletes_nothing() {
    let compact = "log.cleanup.policy=compact";
    for (settings, replicas) in [
        (["log.retention.ms=1000", "", ""], &[1, 2, 3][..]),
        (["log.retention.ms=1000", "", ""], &[1, 2]),
        (["log.retention.bytes=0", "", ""], &[1, 2, 3]),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = start(&world, &settings, replicas, "").await;
            assert_eq!(log_start(cluster.broker(1)), 0, "{settings:?}");
            assert_eq!(named(cluster.broker(3), "retention_settings_differ"), [1]);
        });
    }
    let world = TestRuntime::new(1);
    let settings = ["offsets.retention.minutes=1", compact, compact];
    let nodes = (1..).zip(settings).map(|(node, it)| config(node, 3, it));
    world.block_on(async {
        let cluster = TestCluster::start_nodes(&world, nodes).await;
        world.sleep(SETTLE).await;
        let [first, second] = [1, 2].map(|node| cluster.broker(node).settings());
        assert_eq!(first.offsets_retention_ms, second.offsets_retention_ms);
        let topic = highwater_metadata::Topic::with_configs(Default::default());
        assert_eq!(
            cluster
                .broker(1)
                .metadata()
                .topic_settings(&topic)
                .retention_ms,
            None
        );
    });
}

#[test]
fn the_limit_of_a_majority_or_of_the_only_replica_applies() {
    let (short, unlimited) = ("log.retention.ms=1000", "log.retention.ms=-1");
    for (settings, replicas) in [
        ([unlimited, short, short], &[1, 2, 3][..]),
        ([short, unlimited, unlimited], &[1]),
    ] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = start(&world, &settings, replicas, "").await;
            assert_eq!(log_start(cluster.broker(1)), 1, "{settings:?}");
        });
    }
}

#[test]
fn brokers_without_a_retention_setting_keep_what_another_keeps() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let cluster = start(&world, &["", "log.retention.ms=-1", ""], &[1, 2, 3], "").await;
        step(&world, cluster.brokers(), 30).await;
        assert_eq!(log_start(cluster.broker(1)), 0);
        assert_eq!(
            named(cluster.broker(1), "retention_settings_differ"),
            [1, 3]
        );
    });
}

/// Restarts `broker` on an empty directory. Also returns the machine state that mounts its volume again.
async fn start_unmounted(
    world: &TestRuntime,
    broker: &TestBroker,
) -> (TestBroker, impl FnOnce(&TestBroker) -> TestRuntime + use<>) {
    let disk = broker.machine().sim_disk();
    disk.kill();
    let volume = disk.image();
    disk.wipe();
    let broker = TestBroker::start(&broker.machine().kill(), config(1, 3, "")).await;
    world.sleep(SETTLE).await;
    let mount = |broker: &TestBroker| {
        broker.machine().sim_disk().kill();
        broker.machine().sim_disk().restore(volume);
        broker.machine().kill()
    };
    (broker, mount)
}

fn partition_state(broker: &TestBroker) -> highwater_metadata::state::PartitionState {
    broker.metadata().state().topic("t").unwrap().partitions[0].clone()
}

#[test]
fn the_only_replica_is_offline_while_its_volume_is_missing_and_then_has_all_records() {
    for (seed, restarts) in [(1, 0), (2, 1), (3, 2)] {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let cluster = start(&world, &[""; 3], &[1], "").await;
            let (mut broker, mount) = start_unmounted(&world, cluster.broker(1)).await;
            for _ in 0..restarts {
                broker = TestBroker::start(&broker.machine().kill(), config(1, 3, "")).await;
                world.sleep(SETTLE).await;
            }
            assert_eq!(partition_state(cluster.broker(2)).leader, None);
            assert_eq!(named(cluster.broker(2), "data_directory_missing"), [1]);

            let broker = TestBroker::start(&mount(&broker), config(1, 3, "")).await;
            world.sleep(2 * SETTLE).await;
            let mut client = KafkaClient::connect(&world, &broker.kafka_address()).await;
            assert_eq!(client.read("t", 0).await, [(0, "a".to_owned())]);
            assert_eq!(partition_state(&broker).unclean_epoch.0, 0);
            assert_eq!(named(&broker, "data_directory_missing"), [0; 0]);
        });
    }
}

#[test]
fn the_only_replica_restarts_empty_if_the_topic_or_an_operator_allows_that() {
    for configs in ["", "unclean.leader.election.enable=true"] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = start(&world, &[""; 3], &[1], configs).await;
            let (broker, _) = start_unmounted(&world, cluster.broker(1)).await;
            if configs.is_empty() {
                let brokers = [&broker, cluster.broker(2), cluster.broker(3)];
                let controller = brokers.iter().find(|it| it.metadata().is_controller());
                let id = broker.metadata().state().topic("t").unwrap().id;
                let election = Election::Unclean.of(id, 0);
                let elected = controller.unwrap().metadata().elect(&[election]).await;
                assert_eq!(elected.unwrap(), [Ok(())]);
                world.sleep(SETTLE).await;
            }
            let mut client = KafkaClient::connect(&world, &broker.kafka_address()).await;
            let produced = client.produce("t", &batch_of(&["b"])).await;
            assert_eq!((produced.error_code, produced.base_offset), (0, 0));
            assert!(partition_state(&broker).unclean_epoch.0 > 0);
        });
    }
}
