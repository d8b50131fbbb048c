//! One broker of three has a slow or full disk.

use highwater_metadata::state::{Election, Reassignment};
use highwater_runtime::Lock;
use highwater_sim_runtime::{Latency, SimDisk};
use highwater_testbed::MqttClient;

use super::grown::set;
use super::*;
use crate::groups::transactions::Producer;

const FAST: Duration = Duration::from_millis(5);
const SLOW: Duration = Duration::from_secs(3);

const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "MQTT://0.0.0.0:1883"),
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("leader.imbalance.check.interval.seconds", "2"),
];

/// Every partition has the replicas 1, 2, 3, so one broker is the leader and coordinator of everything.
struct Cluster {
    world: TestRuntime,
    nodes: Vec<Node>,
    sync_times: Arc<Lock<[Duration; 3]>>,
}

impl Cluster {
    fn run(controller: u32, test: impl AsyncFnOnce(Self)) {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = Self::start(&world).await;
            cluster.create_topics(controller).await;
            cluster.start_load().await;
            test(cluster).await;
        });
    }

    async fn start(world: &TestRuntime) -> Self {
        let sync_times = Arc::new(Lock::new([FAST; 3]));
        let starting = [1, 2, 3].map(|id: u8| {
            let clock = world.handle();
            let times = Arc::clone(&sync_times);
            let latency: Latency =
                Arc::new(move |_| Box::pin(clock.sleep(times.lock()[usize::from(id) - 1])));
            let machine = world.machine_with_disk(id, |seed| SimDisk::with_latency(seed, latency));
            TestBroker::spawn(&machine, NodeConfig::member(id, 3, SETTINGS))
        });
        let mut nodes = Vec::new();
        for started in starting {
            let broker = started.await.expect("it starts");
            let runtime = broker.machine().clone();
            nodes.push(Node { runtime, broker });
        }
        world.sleep(Duration::from_secs(2)).await;
        let world = world.clone();
        Self {
            world,
            nodes,
            sync_times,
        }
    }

    async fn create_topics(&self, controller: u32) {
        make(&self.world, 1, "t").await;
        let mut client = self.client(1).await;
        for key_type in [0, 1] {
            let request = kafka_protocol::messages::FindCoordinatorRequest::default()
                .with_key("k".into())
                .with_key_type(key_type);
            client.send(ApiKey::FindCoordinator, 3, &request).await;
            client.frame().await;
        }
        publish(&mut self.device(1, "first").await).await;
        give_control(&self.world, &self.nodes, controller).await;
        self.wait(1).await;
        let metadata = self.node(controller).broker.metadata();
        let state = metadata.state();
        let moves = state
            .all_partitions()
            .map(|(key, _)| Reassignment::new(key.topic, key.partition, Some(vec![1, 2, 3])));
        metadata
            .reassign(&Vec::from_iter(moves))
            .await
            .expect("it is the controller");
        self.wait(5).await;
        self.assert_partitions(1, &[1, 2, 3]);
    }

    /// Writes ten records per second, without waiting for acknowledgements.
    async fn start_load(&self) {
        let mut device = self.device(2, "load").await;
        let world = self.world.clone();
        self.world.spawn("load", async move {
            loop {
                device.publish("a", 0, 0).await;
                world.sleep(Duration::from_millis(100)).await;
            }
        });
    }

    fn node(&self, id: u32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    fn set_sync_time(&self, id: u32, time: Duration) {
        self.sync_times.lock()[id as usize - 1] = time;
    }

    async fn wait(&self, seconds: u64) {
        self.world.sleep(Duration::from_secs(seconds)).await;
    }

    async fn client(&self, id: u32) -> KafkaClient {
        KafkaClient::connect(&self.world, &self.node(id).broker.kafka_address()).await
    }

    async fn device(&self, id: u32, name: &str) -> MqttClient {
        super::drain::connect(&self.world, id as u8, name, "CONNACK 00").await
    }

    fn partitions(&self) -> Vec<PartitionState> {
        let state = self.node(2).broker.metadata().state();
        state.all_partitions().map(|(_, it)| it.clone()).collect()
    }

    #[track_caller]
    fn assert_partitions(&self, leader: u32, isr: &[u32]) {
        for state in self.partitions() {
            let mut in_sync = Vec::from_iter(state.in_sync.iter().map(|id| id.0));
            in_sync.sort_unstable();
            assert_eq!((state.leader, &in_sync[..]), (Some(BrokerId(leader)), isr));
        }
    }

    /// The latencies of a QoS 1 PUBLISH, of acks=all, of an offset commit and of a transaction.
    async fn latencies(&self, leader: u32, device: &mut MqttClient) -> [Duration; 4] {
        let mut last = self.world.mono();
        let mut lap = || self.world.mono() - std::mem::replace(&mut last, self.world.mono());
        publish(device).await;
        let puback = lap();
        let mut client = self.client(leader).await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        let produce = lap();
        assert_eq!(client.commit("g", "t", 1).await, 0);
        let commit = lap();
        let mut producer =
            Producer::init(&self.world, &self.node(leader).broker.kafka_address()).await;
        assert_eq!(producer.produce("t", "b").await, 0);
        assert_eq!(producer.end(true).await, 0);
        [puback, produce, commit, lap()]
    }
}

async fn publish(device: &mut MqttClient) {
    device.publish("a", 1, 1).await;
    let response = device.next().await;
    assert!(response.starts_with("PUBACK"), "{response}");
}

#[test]
fn acknowledgements_recover_within_15_seconds_whichever_roles_the_slow_broker_has() {
    for (slow, controller) in [(3, 2), (3, 3), (1, 2), (1, 1)] {
        for sync_time in [SLOW, Duration::from_millis(150)] {
            Cluster::run(controller, async |cluster| {
                let mut device = cluster.device(slow, "device").await;
                publish(&mut device).await;
                let usual = cluster.latencies(1, &mut device).await;
                cluster.set_sync_time(slow, sync_time);
                let deadline = cluster.world.mono() + Duration::from_secs(15);
                cluster.wait(14).await;
                let isr = Vec::from_iter((1..=3).filter(|id| *id != slow));
                cluster.assert_partitions(isr[0], &isr);
                // The first write of a leader epoch takes more fsyncs.
                cluster.latencies(isr[0], &mut device).await;
                let now = cluster.latencies(isr[0], &mut device).await;
                assert!(cluster.world.mono() < deadline);
                assert!(
                    now.iter().zip(usual).all(|(now, usual)| *now <= 2 * usual),
                    "slow {slow}, controller {controller}: {now:?} instead of {usual:?}"
                );
                let quorum = cluster.node(2).broker.metadata().quorum().status();
                assert_ne!(quorum.leader, Some(BrokerId(slow)));
                assert_eq!(quorum.members.iter().filter(|it| it.is_voter).count(), 3);
            });
        }
    }
}

#[test]
fn a_slow_broker_is_reported_and_gets_nothing_back_until_it_is_fast() {
    Cluster::run(2, async |cluster| {
        cluster.set_sync_time(1, SLOW);
        cluster.wait(15).await;
        let health = cluster.node(2).broker.server().health();
        let reason = health.reasons.iter().find(|it| it.code == "slow_disk");
        assert_eq!(reason.expect("it is reported").brokers, [1]);
        let log = cluster.node(1).runtime.take_log().concat();
        assert!(log.contains("an fsync takes 3000 ms"), "{log}");
        make_on(&cluster.world, &[1, 2, 3], None, "new").await;
        let before = cluster.partitions();
        for (drained, sync_time) in [("true", FAST), ("false", SLOW)].repeat(2) {
            set(&mut cluster.client(2).await, "1", "broker.drained", drained).await;
            cluster.set_sync_time(1, sync_time);
            cluster.wait(10).await;
        }
        assert_eq!(cluster.partitions(), before);
        cluster.assert_partitions(2, &[2, 3]);
        cluster.set_sync_time(1, FAST);
        cluster.wait(32).await;
        cluster.assert_partitions(1, &[1, 2, 3]);
        assert!(cluster.node(2).broker.server().health().is_healthy());
    });
}

#[test]
fn a_slow_broker_returns_when_another_one_fails() {
    // The quorum now needs the slow disk, also to elect a controller.
    for (controller, seconds) in [(2, 20), (1, 60)] {
        Cluster::run(controller, async |cluster| {
            cluster.set_sync_time(3, SLOW);
            cluster.wait(15).await;
            let _machine = cluster.node(1).runtime.kill();
            cluster.wait(seconds).await;
            cluster.assert_partitions(2, &[2, 3]);
            let mut client = cluster.client(2).await;
            assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        });
    }
}

#[test]
fn a_slow_broker_that_writes_depend_on_is_not_removed_for_its_lag() {
    Cluster::run(2, async |cluster| {
        cluster.set_sync_time(3, SLOW);
        cluster.wait(15).await;
        let _machine = cluster.node(1).runtime.kill();
        cluster.wait(30).await;
        cluster.assert_partitions(2, &[2, 3]);
        let before = cluster.partitions();
        cluster.wait(90).await;
        assert_eq!(cluster.partitions(), before);
    });
}

#[test]
fn a_slow_broker_stays_as_a_follower_where_a_reassignment_needs_it() {
    Cluster::run(2, async |cluster| {
        cluster.set_sync_time(1, SLOW);
        cluster.wait(15).await;
        let metadata = cluster.node(2).broker.metadata();
        let id = metadata.state().topic("t").expect("it exists").id;
        metadata
            .reassign(&[Reassignment::new(id, 0, Some(vec![1, 2]))])
            .await
            .expect("it is committed");
        cluster.wait(15).await;
        let elected = metadata.elect(&[Election::Preferred.of(id, 0)]).await;
        assert!(elected.expect("it is the controller")[0].is_err());
        let state = partition(cluster.node(2), "t");
        assert_eq!(state.replicas, [1, 2].map(BrokerId));
        assert_eq!((state.leader, state.in_sync.len()), (Some(BrokerId(2)), 2));
    });
}

#[test]
fn nothing_changes_if_one_disk_stalls_once_or_all_are_slow() {
    Cluster::run(2, async |cluster| {
        let before = cluster.partitions();
        for left_ms in (1..=50).rev().map(|it| it * 100) {
            cluster.set_sync_time(3, Duration::from_millis(left_ms));
            cluster.world.sleep(Duration::from_millis(100)).await;
        }
        cluster.set_sync_time(3, FAST);
        cluster.wait(10).await;
        *cluster.sync_times.lock() = [1, 2, 3].map(Duration::from_secs);
        cluster.wait(30).await;
        assert_eq!(cluster.partitions(), before);
    });
}

#[test]
fn turning_the_detection_off_returns_a_slow_broker() {
    Cluster::run(2, async |cluster| {
        cluster.set_sync_time(3, Duration::from_millis(150));
        cluster.wait(15).await;
        cluster.assert_partitions(1, &[1, 2]);
        set(
            &mut cluster.client(2).await,
            "",
            "broker.slow.disk.timeout.ms",
            "0",
        )
        .await;
        cluster.wait(5).await;
        cluster.assert_partitions(1, &[1, 2, 3]);
    });
}

#[test]
fn a_broker_with_a_full_disk_leaves_at_once_and_backs_off() {
    for (full, isr) in [(3, [1, 2]), (1, [2, 3])] {
        Cluster::run(2, async |cluster| {
            let machine = &cluster.node(full).runtime;
            machine.sim_disk().set_free(20 << 20);
            cluster.wait(1).await;
            cluster.assert_partitions(isr[0], &isr);
            cluster.wait(40).await;
            let fetches = machine.marked("replica.low-space");
            assert!((1..=50).contains(&fetches), "{fetches} fetches in 40 s");
            machine.sim_disk().set_free(1 << 30);
            cluster.wait(6).await;
            cluster.assert_partitions(1, &[1, 2, 3]);
        });
    }
}
