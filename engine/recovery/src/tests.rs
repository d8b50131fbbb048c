//! Recovers clusters of whole brokers on simulated machines.

mod backups;
mod disk_space;
mod replication;
mod store_owner;

use std::time::Duration;

use bytes::Bytes;
use highwater_broker::{KV_DIR, StartError};
use highwater_metadata::read_state;
use highwater_protocol_mqtt::{Connect, Packet, Properties, Publish, Version};
use highwater_runtime::task::timeout;
use highwater_server::{Server, unless_rejected};
use highwater_sim_runtime::Tear;
use highwater_testbed::{
    KafkaClient, MqttClient, NodeConfig, TestBroker, TestCluster, TestRuntime, batch_of, message,
};
use highwater_types::{BrokerId, LevelRange, Offset};

use crate::*;

const SETTLE: Duration = Duration::from_secs(10);
const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "3"),
    ("mqtt.sessions.topic.num.partitions", "1"),
    ("forward_writes", "true"),
];

/// Runs `test` on three brokers that have the record "a" in the topic `t`.
fn with_cluster(test: impl AsyncFnOnce(&TestRuntime, TestCluster)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 3, SETTINGS).await;
        world.sleep(SETTLE).await;
        produce(&world, cluster.broker(1), "t", "a").await;
        test(&world, cluster).await;
    });
}

async fn produce(world: &TestRuntime, broker: &TestBroker, topic: &str, value: &str) {
    let mut client = KafkaClient::connect(world, &broker.kafka_address()).await;
    client.auto_create(topic).await;
    world.sleep(SETTLE).await;
    assert_eq!(
        client.produce(topic, &batch_of(&[value])).await.error_code,
        0
    );
}

async fn records(world: &TestRuntime, broker: &TestBroker) -> String {
    records_from(world, broker, 0).await
}

async fn records_from(world: &TestRuntime, broker: &TestBroker, offset: u64) -> String {
    let mut client = KafkaClient::connect(world, &broker.kafka_address()).await;
    client
        .read("t", offset.cast_signed())
        .await
        .into_iter()
        .map(|it| it.1)
        .collect()
}

async fn commit(world: &TestRuntime, cluster: &TestCluster, group: &str, offset: i64) {
    for node in [1, 2, 3, 1, 2, 3] {
        if cluster
            .kafka_client(node)
            .await
            .commit(group, "t", offset)
            .await
            == 0
        {
            return;
        }
        world.sleep(SETTLE).await;
    }
    panic!("no broker coordinates the group");
}

async fn session(world: &TestRuntime, broker: &TestBroker, client_id: &str) -> MqttClient {
    let mut client = MqttClient::open(world, &broker.mqtt_address()).await;
    let connect = Connect {
        version: Version::V311,
        is_bridge: false,
        clean_start: false,
        keep_alive_s: 0,
        properties: Properties::EMPTY,
        client_id,
        will: None,
        username: None,
        password: None,
    };
    client.send(Packet::Connect(connect)).await;
    assert!(client.next().await.starts_with("CONNACK 00"));
    client
}

async fn publish(world: &TestRuntime, broker: &TestBroker, count: u16) {
    let mut client = session(world, broker, "publisher").await;
    for id in 1..=count {
        client
            .send(Packet::Publish(Publish {
                retain: true,
                ..message("m", 1, id)
            }))
            .await;
        assert_eq!(client.next().await, format!("PUBACK {id} 00"));
    }
    client.disconnect().await;
}

fn kill_all(cluster: &TestCluster) -> [TestRuntime; 3] {
    [1, 2, 3].map(|node| cluster.broker(node).machine().kill())
}

async fn start<const N: usize>(
    world: &TestRuntime,
    nodes: [(u8, &TestRuntime); N],
) -> Vec<TestBroker> {
    let mut brokers = Vec::new();
    for started in
        nodes.map(|(node, on)| TestBroker::spawn(on, NodeConfig::member(node, 3, SETTINGS)))
    {
        let started = timeout(world, 6 * SETTLE, started).await;
        brokers.push(started.expect("in time").expect("the broker starts"));
    }
    world.sleep(SETTLE).await;
    brokers
}

async fn run(machines: &[&TestRuntime]) -> Result<(Plan, Corrections), RecoveryError> {
    let mut local = Vec::new();
    for machine in machines {
        local.push(Survivor::open(machine.handle(), LevelRange::RELEASED).await?);
    }
    let plan = plan_recovery(&local, Vec::new())?;
    check_stopped(machines[0], &plan, &[]).await?;
    let corrections = recover(local, &plan).await?;
    Ok((plan, corrections))
}

type Dirs = Vec<(String, Vec<(String, Bytes)>)>;

/// Copies the directories of broker 3 whose names start with `prefix`.
fn copy_dirs(cluster: &TestCluster, prefix: &str) -> Dirs {
    let disk = cluster.broker(3).machine().disk();
    let names = |dir: &str| {
        disk.list(dir)
            .expect("it exists")
            .into_iter()
            .map(|it| it.name)
    };
    let copy = |dir: String| {
        let paths = names(&dir).map(|name| format!("{dir}/{name}"));
        let files = paths
            .filter_map(|path| Some((path.clone(), disk.read(&path).ok()?)))
            .collect();
        (dir, files)
    };
    names("")
        .filter(|it| it.starts_with(prefix))
        .map(copy)
        .collect()
}

/// Stops all brokers, and returns the machine of broker 3 as if `dirs` had fallen behind.
async fn survivor_with(cluster: &TestCluster, dirs: Dirs) -> TestRuntime {
    cluster.broker(3).stop().await.expect("it stops");
    let [_, _, machine] = kill_all(cluster);
    let disk = machine.disk();
    for (dir, files) in dirs {
        disk.remove_dir(&dir).expect("no fault");
        disk.create_dir(&dir).expect("no fault");
        for (path, content) in files {
            disk.publish(&path, content).await.expect("no fault");
        }
    }
    for file in ["checkpoint", "checkpoint.previous", "clean-shutdown"] {
        let _ = disk.remove(file);
    }
    machine.destroy_kv(KV_DIR).expect("no fault");
    disk.sync_dir("").await.expect("no fault");
    machine
}

#[test]
fn a_second_run_completes_the_recovery_after_a_crash_at_any_write() {
    with_cluster(async |world, cluster| {
        commit(world, &cluster, "ahead", 7).await;
        commit(world, &cluster, "at-the-end", 1).await;
        let [_, _, mut machine] = kill_all(&cluster);
        machine = machine.power_loss(Tear::default());
        let (mut image, mut pending_count) = (machine.sim_disk().image(), 0);
        let (expected, corrections) = run(&[&machine]).await.expect("no fault");
        assert_eq!(corrections.group_offsets, 1);
        for attempt in 2.. {
            machine.sim_disk().kill();
            machine.sim_disk().restore(image);
            image = machine.sim_disk().image();
            machine = machine.power_loss(Tear::default());
            machine.sim_disk().crash_after_operations(attempt / 2);
            let _ = run(&[&machine]).await;
            if !machine.sim_disk().is_crash_point_reached() {
                break;
            }
            machine = match attempt % 2 {
                0 => machine.kill(),
                _ => machine.power_loss(Tear::default()),
            };
            if machine.disk().read("recovery.pending").is_ok() {
                let started =
                    Server::start(machine.handle(), NodeConfig::member(3, 3, SETTINGS).broker)
                        .await;
                assert!(
                    matches!(started, Err(StartError::RecoveryPending)),
                    "attempt {attempt}"
                );
                pending_count += 1;
            }
            run(&[&machine]).await.expect("no fault");
            machine = machine.power_loss(Tear::default());
            let state = read_state(machine.disk()).expect("it is valid");
            assert_eq!(
                state.as_deref(),
                Some(&expected.metadata),
                "attempt {attempt}"
            );
            assert_eq!(
                records(world, &start(world, [(3, &machine)]).await[0]).await,
                "a"
            );
            machine = machine.kill();
            let (_, left) = run(&[&machine]).await.expect("no fault");
            assert_eq!(left, Corrections::default(), "attempt {attempt}");
        }
        assert!(
            pending_count > 10,
            "only {pending_count} crashes hit the recovery"
        );
    });
}

#[test]
fn mqtt_sessions_beyond_the_log_end_get_all_new_messages() {
    with_cluster(async |world, cluster| {
        let broker = cluster.broker(1);
        let mut clients = Vec::new();
        for (id, filter) in [("plain", "m"), ("shared", "$share/g/m")] {
            clients.push(session(world, broker, id).await);
            let client = clients.last_mut().expect("it was added");
            assert_eq!(client.subscribe(&[filter], 1).await, "SUBACK [01]");
        }
        publish(world, broker, 1).await;
        let behind = copy_dirs(&cluster, "mqtt.messages");
        publish(world, broker, 3).await;
        clients.push(session(world, broker, "late").await);
        clients[2].subscribe(&["m"], 1).await;
        for mut client in clients {
            assert!(!client.rest().await.is_empty());
            client.disconnect().await;
        }
        world.sleep(SETTLE).await;
        let machine = survivor_with(&cluster, behind).await;

        run(&[&machine]).await.expect("no fault");

        let broker = &start(world, [(3, &machine.kill())]).await[0];
        publish(world, broker, 5).await;
        for id in ["plain", "shared", "late"] {
            assert_eq!(
                session(world, broker, id).await.rest().await,
                ["m"; 5],
                "{id}"
            );
        }
    });
}

#[test]
fn logs_that_are_newer_than_the_metadata_are_kept() {
    with_cluster(async |world, cluster| {
        let behind = copy_dirs(&cluster, "quorum");
        produce(world, cluster.broker(1), "t", "b").await;
        produce(world, cluster.broker(1), "unknown", "x").await;
        let machine = survivor_with(&cluster, behind).await;

        let (plan, _) = run(&[&machine]).await.expect("no fault");

        let broker = &start(world, [(3, &machine.kill())]).await[0];
        assert_eq!(records(world, broker).await, "ab");
        cluster.kafka_client(3).await.auto_create("unknown").await;
        world.sleep(SETTLE).await;
        let (_, stray) = plan.strays().next().expect("there is one");
        assert_eq!((&*stray.topic, stray.end), ("unknown", Offset(1)));
        assert!(
            broker
                .machine()
                .disk()
                .list(&format!("+{}-0", stray.key.topic))
                .is_ok()
        );
    });
}

#[test]
fn partitions_without_a_surviving_replica_restart_empty() {
    with_cluster(async |world, cluster| {
        commit(world, &cluster, "g", 1).await;
        cluster.broker(3).stop().await.expect("it stops");
        let [_, _, machine] = kill_all(&cluster);
        for dir in ["t-0", "__consumer_offsets-0"] {
            machine.disk().remove_dir(dir).expect("it exists");
        }

        let (plan, _) = run(&[&machine]).await.expect("no fault");

        assert_eq!(
            plan.elections
                .values()
                .filter(|it| it.source == Source::Empty)
                .count(),
            2
        );
        let broker = &start(world, [(3, &machine.kill())]).await[0];
        produce(world, broker, "t", "b").await;
        assert_eq!(records(world, broker).await, "b");
        assert_eq!(cluster.kafka_client(3).await.commit("g", "t", 1).await, 0);
    });
}

#[test]
fn an_old_majority_runs_until_it_has_no_controller_and_its_replacements_restore_the_replicas() {
    with_cluster(async |world, cluster| {
        commit(world, &cluster, "g", 1).await;
        let [first, second, third] = kill_all(&cluster);
        run(&[&third]).await.expect("no fault");
        let old = start(world, [(1, &first), (2, &second)]).await;
        produce(world, &old[0], "t", "forked").await;

        let survivor = &start(world, [(3, &third.kill())]).await[0];

        for broker in old.iter().chain([survivor]) {
            unless_rejected(broker, world.sleep(2 * SETTLE))
                .await
                .expect("it has a controller");
            let report = broker.server().health();
            assert!(report.codes().contains(&"cluster_conflict"), "{report:?}");
            assert!(!format!("{report:?}").contains("empty"));
        }
        assert!(old[0].server().readiness().is_ok() && !survivor.server().readiness().is_ok());
        produce(world, &old[1], "t", "forked").await;
        first.kill();
        let ran = unless_rejected(&old[1], world.sleep(2 * SETTLE)).await;
        assert!(matches!(ran, Err(StartError::Superseded(BrokerId(3)))));
        for broker in old {
            broker.machine().kill().sim_disk().kill();
            broker.machine().sim_disk().wipe();
        }
        produce(world, survivor, "t", "b").await;
        assert_eq!(records(world, survivor).await, "ab");
        let state = survivor.metadata().state();
        assert!(state.all_partitions().all(|(_, it)| it.replicas.len() == 3));
        start(world, [(1, &first.kill()), (2, &second.kill())]).await;
        let state = survivor.metadata().state();
        let partition = &state.topic("t").expect("it exists").partitions[0];
        assert_eq!(
            (partition.in_sync.len(), partition.original_replica_count()),
            (3, 3)
        );
        let members = survivor.metadata().quorum().status().members;
        assert_eq!(members.iter().filter(|it| it.is_voter).count(), 3);
    });
}

#[test]
fn the_observer_of_a_two_node_cluster_can_be_the_only_survivor() {
    let world = TestRuntime::new(1);
    let settings = [
        ("default.replication.factor", "2"),
        ("forward_writes", "true"),
    ];
    world.block_on(async {
        let cluster = TestCluster::start(&world, 2, &settings).await;
        world.sleep(SETTLE).await;
        produce(&world, cluster.broker(1), "t", "a").await;
        let [_, observer] = [1, 2].map(|node| cluster.broker(node).machine().kill());

        let (plan, _) = run(&[&observer]).await.expect("no fault");

        assert_eq!(plan.metadata_source().voters, [BrokerId(1)]);
        let broker = &start(&world, [(2, &observer.kill())]).await[0];
        assert_eq!(records(&world, broker).await, "a");
    });
}

#[test]
fn survivors_that_do_not_fit_together_are_rejected() {
    with_cluster(async |world, cluster| {
        let [first, _, third] = kill_all(&cluster);
        let (plan, _) = run(&[&third]).await.expect("no fault");
        let third = third.kill();
        let added = run(&[&first, &third]).await;
        assert!(matches!(
            added,
            Err(RecoveryError::OtherSurvivors(BrokerId(3)))
        ));

        let third = start(world, [(3, &third.kill())]).await[0].machine().kill();
        let with_old = run(&[&first.kill(), &third]).await;
        assert!(matches!(
            with_old,
            Err(RecoveryError::OtherRecovery(BrokerId(1), _))
        ));

        let local = [Survivor::open(third.kill().handle(), LevelRange::RELEASED)
            .await
            .expect("no fault")];
        let outdated = plan_recovery(&local, plan.inventories.clone());
        assert!(matches!(
            outdated,
            Err(RecoveryError::Conflict(BrokerId(3)))
        ));

        let file = Inventory::encode_all(&plan.inventories);
        assert_eq!(Inventory::decode_all(&file).ok(), Some(plan.inventories));
        assert!((0..file.len()).all(|cut| Inventory::decode_all(&file.slice(..cut)).is_err()));
    });
}

#[test]
fn a_recovery_is_rejected_while_an_old_node_runs_or_is_paused() {
    with_cluster(async |_, cluster| {
        let third = cluster.broker(3).machine().kill();
        assert!(matches!(
            run(&[&third]).await,
            Err(RecoveryError::NodeRunning(BrokerId(1), _))
        ));
        cluster.broker(1).machine().kill();
        cluster.broker(2).machine().pause();
        assert!(matches!(
            run(&[&third]).await,
            Err(RecoveryError::AddressInUse(BrokerId(2), _))
        ));
        assert!(
            third
                .disk()
                .read(highwater_broker::RECOVERY_PENDING_FILE)
                .is_err()
        );
    });
}
