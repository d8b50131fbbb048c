//! A restored cluster returns to the replication factors of its backup.

use std::collections::BTreeSet;

use highwater_metadata::state::Reassignment;
use highwater_metadata::{MetadataState, NewTopic, PartitionState};
use highwater_runtime::{Volume, WriteClass};

use super::backups::{URL, options, wiped};
use super::*;

/// The topics whose replication factors [`factors`] returns.
const TOPICS: [&str; 5] = ["t", "wide", "two", "one", "__consumer_offsets"];
const ORIGINAL: [usize; 5] = [3, 3, 2, 1, 3];
const BACKUPS: &[(&str, &str)] = &[("remote.storage.url", URL), ("backup.interval.ms", "10000")];

/// Three brokers with [`TOPICS`] and scheduled backups. `t` has 500 kB.
async fn original(world: &TestRuntime, settings: &[(&str, &str)]) -> TestCluster {
    let cluster = TestCluster::start(world, 3, &[SETTINGS, BACKUPS, settings].concat()).await;
    world.sleep(SETTLE).await;
    let topics =
        [("wide", 12, 3), ("two", 6, 2), ("one", 1, 1)].map(|(name, partitions, replication)| {
            NewTopic {
                partitions,
                replication,
                ..NewTopic::named(name)
            }
        });
    highwater_broker::access::create_topics(cluster.broker(1), &topics).await;
    produce(world, cluster.broker(1), "t", &"x".repeat(500_000)).await;
    commit(world, &cluster, "g", 1).await;
    cluster
}

/// Waits for a backup, wipes `brokers`, and restores to the first of their machines.
async fn lose_and_restore(world: &TestRuntime, brokers: &[TestBroker]) -> Vec<TestRuntime> {
    world.sleep(3 * SETTLE).await;
    let options = RestoreOptions {
        cluster_id: Some(brokers[0].metadata().state().cluster_id().to_string()),
        is_drill: false,
        ..options()
    };
    let mut machines = Vec::from_iter(brokers.iter().map(|it| wiped(it.machine())));
    restore(&machines[0], &options, &|_, _| true)
        .await
        .expect("no fault");
    machines[0] = machines[0].kill();
    machines
}

/// Starts the nodes from `first` on. Only node 3 is in another rack, and no setting asks for more
/// replicas of `__consumer_offsets`.
async fn join(first: u8, machines: &[TestRuntime]) -> Vec<TestBroker> {
    let starting = Vec::from_iter(machines.iter().zip(first..).map(|(machine, node)| {
        let count = node.max(3);
        let nodes =
            Vec::from_iter((1..=count).map(|id| format!("{id}@10.0.0.{id}:9093"))).join(",");
        let settings = [
            ("cluster.nodes", &*nodes),
            ("default.replication.factor", "1"),
            ("min.insync.replicas", "2"),
            ("offsets.topic.replication.factor", "1"),
            ("forward_writes", "true"),
            ("broker.rack", if node == 3 { "b" } else { "a" }),
        ];
        TestBroker::spawn(machine, NodeConfig::member(node, count, &settings))
    }));
    let mut brokers = Vec::new();
    for started in starting {
        brokers.push(started.await.expect("the broker starts"));
    }
    brokers
}

fn partitions(broker: &TestBroker, topic: &str) -> Vec<PartitionState> {
    let state = broker.metadata().state();
    state
        .topic(topic)
        .map(|it| it.partitions.clone())
        .unwrap_or_default()
}

/// The smallest ISR of each of [`TOPICS`].
fn factors(broker: &TestBroker) -> [usize; 5] {
    TOPICS.map(|topic| {
        partitions(broker, topic)
            .iter()
            .map(|it| it.in_sync.len())
            .min()
            .unwrap_or(0)
    })
}

async fn reassign(brokers: &[TestBroker], topic: &str, target: &[i32]) {
    let controller = brokers.iter().find(|it| it.metadata().is_controller());
    let metadata = controller.expect("there is one").metadata();
    let id = metadata.state().topic(topic).expect("it exists").id;
    let results = metadata
        .reassign(&[Reassignment::new(id, 0, Some(target.to_vec()))])
        .await;
    assert_eq!(results.expect("it commits"), [Ok(())]);
}

async fn until(world: &TestRuntime, broker: &TestBroker, holds: impl Fn(&MetadataState) -> bool) {
    let deadline = world.mono() + 6 * SETTLE;
    while !holds(&broker.metadata().state()) {
        assert!(world.mono() < deadline, "{:?}", broker.server().health());
        world.sleep(Duration::from_millis(10)).await;
    }
}

/// Without latency, a reassignment completes in no time.
fn add_latency(world: &TestRuntime) {
    world
        .sim_net()
        .set_faults(|it| (it.delay_us_min, it.delay_us_max) = (10_000, 20_000));
}

fn is_done(state: &MetadataState) -> bool {
    state.replication_targets().factors.is_empty()
}

fn assert_leaders_are_spread(broker: &TestBroker) {
    let wide = partitions(broker, "wide");
    let counts = [1, 2, 3].map(|id| {
        wide.iter()
            .filter(|it| it.leader == Some(BrokerId(id)))
            .count()
    });
    assert!(counts.iter().all(|it| (3..=5).contains(it)), "{counts:?}");
}

#[test]
fn replicas_and_leaders_are_spread_while_writes_continue() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let machines = lose_and_restore(&world, original(&world, &[]).await.brokers()).await;
        let mut brokers = join(1, &machines[..1]).await;
        world.sleep(SETTLE).await;
        assert!(
            brokers[0]
                .server()
                .health()
                .reason("replication_pending")
                .is_some()
        );
        brokers.extend(join(2, &machines[1..]).await);

        let mut client = KafkaClient::connect(&world, &brokers[0].kafka_address()).await;
        assert_eq!(factors(&brokers[0]), [1; 5]);
        add_latency(&world);
        for offset in 1..150 {
            let response = client.produce("t", &batch_of(&["a"])).await;
            assert_eq!((response.error_code, response.base_offset), (0, offset));
        }

        assert_eq!(factors(&brokers[0]), ORIGINAL);
        assert_leaders_are_spread(&brokers[0]);
        assert!(
            partitions(&brokers[0], "two")
                .iter()
                .all(|it| it.replicas.contains(&BrokerId(3)))
        );
        assert_eq!(brokers[1].server().health().reasons, []);
    });
}

#[test]
fn another_controller_continues_after_a_crash() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let machines = lose_and_restore(&world, original(&world, &[]).await.brokers()).await;
        // This delays the copies until all three nodes vote.
        machines[2]
            .sim_disk()
            .set_free(Volume::UNLIMITED.reserved_bytes(WriteClass::Optional));
        let brokers = join(1, &machines).await;
        world.sleep(SETTLE).await;
        add_latency(&world);
        machines[2].sim_disk().set_free(1 << 30);
        until(&world, &brokers[0], |state| {
            state.all_partitions().any(|(_, it)| it.is_reassigning())
        })
        .await;

        assert!(brokers[0].metadata().is_controller());
        let crashed = machines[0].power_loss(Tear::default());
        world.sleep(SETTLE).await;
        assert!(!is_done(&brokers[1].metadata().state()));
        let restarted = join(1, &[crashed]).await;
        until(&world, &brokers[1], is_done).await;
        world.sleep(SETTLE).await;

        assert!(!restarted[0].metadata().is_controller());
        assert_eq!(factors(&brokers[1]), ORIGINAL);
        assert_leaders_are_spread(&brokers[1]);
    });
}

#[test]
fn a_reassignment_or_a_deletion_ends_the_target() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let machines = lose_and_restore(&world, original(&world, &[]).await.brokers()).await;
        let brokers = join(1, &machines[..2]).await;
        world.sleep(SETTLE).await;
        assert_eq!(factors(&brokers[0]), [1, 1, 2, 1, 1]);
        assert_eq!(
            brokers[1].server().health().codes(),
            [
                "missing_brokers",
                "replication_pending",
                "replication_needs_brokers"
            ]
        );

        reassign(&brokers, "t", &[1]).await;
        let metadata = brokers[0].metadata();
        let wide = metadata.state().topic("wide").expect("it exists").id;
        metadata.delete_topics(&[wide]).await.expect("it commits");
        let restarted = join(1, &Vec::from_iter(machines.iter().map(TestRuntime::kill))).await;
        until(&world, &restarted[0], is_done).await;
        world.sleep(SETTLE).await;

        assert_eq!(factors(&restarted[0]), [1, 0, 2, 1, 3]);
    });
}

#[test]
fn a_node_that_stays_alone_is_healthy_and_its_backups_have_the_original_factors() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let mut machines = lose_and_restore(&world, original(&world, &[]).await.brokers()).await;
        let alone = TestBroker::start(&machines[0], NodeConfig::single_node(BACKUPS)).await;
        world.sleep(2 * SETTLE).await;
        assert_eq!(alone.server().health().reasons, []);

        machines[0] = lose_and_restore(&world, &[alone]).await.remove(0);
        let brokers = join(1, &machines).await;
        until(&world, &brokers[0], is_done).await;

        assert_eq!(factors(&brokers[0]), ORIGINAL);
    });
}

#[test]
fn a_partition_that_was_being_reassigned_gets_the_factor_of_that_reassignment() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let cluster = original(&world, &[]).await;
        reassign(cluster.brokers(), "one", &[1]).await;
        world.sleep(SETTLE).await;
        cluster.broker(3).machine().kill();
        world.sleep(SETTLE).await;
        reassign(&cluster.brokers()[..2], "one", &[2, 3]).await;
        let machines = lose_and_restore(&world, cluster.brokers()).await;
        assert_eq!(partitions(cluster.broker(1), "one")[0].replicas.len(), 3);

        let brokers = join(1, &machines).await;
        until(&world, &brokers[0], is_done).await;

        assert_eq!(factors(&brokers[0]), [3, 3, 2, 2, 3]);
    });
}

#[test]
fn a_broker_without_space_for_its_share_is_reported_until_another_takes_it() {
    let world = TestRuntime::new(6);
    world.block_on(async {
        let machines = lose_and_restore(&world, original(&world, &[]).await.brokers()).await;
        machines[2]
            .sim_disk()
            .set_free(Volume::UNLIMITED.reserved_bytes(WriteClass::Optional));
        let brokers = join(1, &machines).await;
        world.sleep(SETTLE).await;
        machines[2]
            .sim_disk()
            .set_free(Volume::UNLIMITED.reserved_bytes(WriteClass::Optional) + 400_000);
        world.sleep(SETTLE).await;
        let health = brokers[1].server().health();
        assert_eq!(
            health.codes(),
            ["replication_needs_space", "replication_pending"]
        );
        assert_eq!(health.reasons[0].brokers, [3]);

        let _fourth = join(4, &[world.machine(4)]).await;
        until(&world, &brokers[0], is_done).await;

        let hosts = BTreeSet::from_iter(partitions(&brokers[0], "t").remove(0).in_sync);
        assert_eq!(hosts, [1, 2, 4].map(BrokerId).into());
        assert_eq!(brokers[0].server().health().reasons, []);
    });
}
