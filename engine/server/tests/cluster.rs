//! Tests of in-memory clusters, mostly of three brokers: replication, failover and membership.

mod admin_limits;
mod compaction;
mod connection_limits;
mod corrupt_tail;
mod deadlines;
mod deposed;
mod drain;
mod error_responses;
mod fenced;
mod forwarded;
mod grown;
mod health;
mod leader_reads;
mod leader_transfer;
mod majority;
mod members;
mod metrics;
mod misplaced;
mod rebalance;
mod restored_directory;
mod scrub;
mod secret_rotation;
mod sequence_gaps;
mod share_fetch;
mod slow_disk;
mod throttles;
mod unknown_outcome;
mod unreadable;
mod unsupported_requests;
mod upgrade;
mod view;
mod voters;

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::StartError;
use highwater_metadata::{Metadata, PartitionState};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::fetch_response::PartitionData;
use highwater_protocol_kafka::message::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, FetchRequest, FetchResponse,
};
use highwater_runtime::task::{oneshot, timeout};
use highwater_sim_runtime::{Tear, TestRuntime};
use highwater_testbed::{NodeConfig, TestCluster};
use highwater_types::BrokerId;

use crate::support::{self, KafkaClient, TestBroker, batch_of, name, values};

/// Virtual time within which a cluster must reach an expected state.
const LIMIT: Duration = Duration::from_secs(30);

struct Node {
    runtime: TestRuntime,
    broker: TestBroker,
}

fn config(node: u32, nodes: u32) -> NodeConfig {
    let rack = format!("rack{node}");
    // The nodes have different settings.
    let min_in_sync = if node == 1 { "1" } else { "2" };
    let settings = [
        ("broker.rack", rack.as_str()),
        ("min.insync.replicas", min_in_sync),
        ("offsets.topic.num.partitions", "2"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("forward_writes", "true"),
    ];
    NodeConfig::member(node as u8, nodes as u8, &settings)
}

/// Starts a broker in the background. The receiver yields the broker once it is serving.
fn begin(runtime: &TestRuntime, node: u32, nodes: u32) -> oneshot::Receiver<TestBroker> {
    TestBroker::spawn(runtime, config(node, nodes))
}

/// Starts three brokers, waits until all are unfenced, and creates the topic `t` with one partition
/// and three replicas.
async fn three_with_topic(world: &TestRuntime) -> Vec<Node> {
    let nodes = start_all(world, 3).await;
    until(world, "three brokers are unfenced", || {
        let state = nodes[0].broker.metadata().state();
        state.brokers().filter(|broker| !broker.fenced).count() == 3
    })
    .await;
    make(world, 2, "t").await;
    nodes
}

async fn start_all(world: &TestRuntime, nodes: u32) -> Vec<Node> {
    let cluster =
        TestCluster::start_nodes(world, (1..=nodes).map(|node| config(node, nodes))).await;
    let node = |broker: &TestBroker| Node {
        runtime: broker.machine().clone(),
        broker: broker.clone(),
    };
    cluster.brokers().iter().map(node).collect()
}

/// Waits until `is_so` returns true. Panics after [`LIMIT`].
async fn until(world: &TestRuntime, what: &str, mut is_so: impl FnMut() -> bool) {
    let limit = world.mono() + LIMIT;
    while !is_so() {
        assert!(world.mono() < limit, "not within {LIMIT:?}: {what}");
        world.sleep(Duration::from_millis(10)).await;
    }
}

/// Creates a topic with one partition and three replicas through `node`, which need not be the
/// controller.
async fn make(world: &TestRuntime, node: u32, topic: &str) {
    let mut client = KafkaClient::connect(world, &format!("10.0.0.{node}:9092")).await;
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(1)
        .with_replication_factor(3)
        .with_configs(vec![min_config("2")]);
    create(&mut client, topic).await;
}

/// Creates a topic with one partition on `replicas`. If `min_in_sync` is `None`, the brokers' own
/// `min.insync.replicas` applies.
async fn make_on(
    world: &TestRuntime,
    replicas: &[i32],
    min_in_sync: Option<&'static str>,
    topic: &str,
) {
    let mut client = KafkaClient::connect(world, "10.0.0.1:9092").await;
    let replicas = replicas.iter().copied();
    let assignment = CreatableReplicaAssignment::default()
        .with_broker_ids(replicas.map(kafka_protocol::messages::BrokerId).collect());
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment])
        .with_configs(min_in_sync.map(min_config).into_iter().collect());
    create(&mut client, topic).await;
}

fn min_config(value: &'static str) -> CreatableTopicConfig {
    CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("min.insync.replicas"))
        .with_value(Some(StrBytes::from_static_str(value)))
}

async fn create(client: &mut KafkaClient, topic: CreatableTopic) {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    client.send(ApiKey::CreateTopics, 7, &request).await;
    let response: CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 7).await;
    let response = &response.topics[0];
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
}

fn partition(node: &Node, topic: &str) -> PartitionState {
    let state = node.broker.metadata().state();
    state.topic(topic).expect("it is known").partitions[0].clone()
}

fn log_end(node: &Node, topic: &str) -> u64 {
    let catalog = node.broker.catalog();
    let entry = catalog.named(topic).expect("it is served");
    let partition = entry.partitions[0].online().expect("it has a replica");
    partition.with_log(|log| log.end().0)
}

async fn client_of_leader(world: &TestRuntime, nodes: &[Node], topic: &str) -> KafkaClient {
    let leader = partition(&nodes[0], topic).leader.expect("a leader");
    KafkaClient::connect(world, &format!("10.0.0.{leader}:9092")).await
}

#[test]
fn an_acks_all_record_survives_a_leader_crash_and_the_old_leader_rejoins() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let before = partition(&nodes[0], "t");
        assert_eq!(before.in_sync.len(), 3, "{before:?}");
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let response = client.produce("t", &batch_of(&["a", "b"])).await;
        assert_eq!((response.error_code, response.base_offset), (0, 0));
        let leader = before.leader.expect("a leader");
        let dead = nodes.remove(leader.0 as usize - 1);
        drop(dead.broker);
        let runtime = dead.runtime.power_loss(Tear::default());
        until(&world, "another broker leads", || {
            let now = partition(&nodes[0], "t");
            now.leader.is_some_and(|now| now != leader) && now.leader_epoch > before.leader_epoch
        })
        .await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let response = client.produce("t", &batch_of(&["c"])).await;
        assert_eq!((response.error_code, response.base_offset), (0, 2));
        let read = client.read("t", 0).await;
        let expected = [(0, "a"), (1, "b"), (2, "c")];
        assert_eq!(read, expected.map(|(at, value)| (at, value.to_owned())));
        let broker = begin(&runtime, leader.0, 3).await.expect("it starts");
        let back = Node { runtime, broker };
        until(&world, "the old leader has caught up", || {
            partition(&back, "t").in_sync.len() == 3 && log_end(&back, "t") == 3
        })
        .await;
    });
}

#[test]
fn a_single_node_cluster_starts_without_waiting_for_peers() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let nodes = start_all(&world, 1).await;
        let state = nodes[0].broker.metadata().state();
        assert!(state.has_cluster_id());
    });
}

#[test]
fn acks_all_succeeds_while_the_isr_is_at_min_isr() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let mut nodes = start_all(&world, 3).await;
        until(&world, "three brokers are unfenced", || {
            let state = nodes[0].broker.metadata().state();
            state.brokers().filter(|broker| !broker.fenced).count() == 3
        })
        .await;
        make(&world, 1, "t").await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        // Two of three voters are still a majority, so the ISR shrink can be committed.
        let at = nodes
            .iter()
            .position(|node| node.broker.metadata().broker() != leader)
            .expect("there are three");
        let dead = nodes.remove(at);
        drop(dead.broker);
        let _machine = dead.runtime.kill();
        until(&world, "the ISR has two replicas", || {
            partition(&nodes[0], "t").in_sync.len() == 2
        })
        .await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let response = client.produce("t", &batch_of(&["a"])).await;
        assert_eq!(response.error_code, 0);
    });
}

/// Transfers the quorum leadership until `node` is the controller.
async fn give_control(world: &TestRuntime, nodes: &[Node], node: u32) {
    let successor = BrokerId(node);
    until(world, "another controller", || {
        let controls = |node: &&Node| node.broker.metadata().is_controller();
        let Some(controller) = nodes.iter().find(controls) else {
            return false;
        };
        let metadata = controller.broker.metadata();
        let is_successor = metadata.broker() == successor;
        if !is_successor {
            metadata.quorum().transfer(successor);
        }
        is_successor
    })
    .await;
}

#[test]
fn a_leader_rejects_acks_all_below_the_controllers_min_isr() {
    let world = TestRuntime::new(8);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        give_control(&world, &nodes, 3).await;
        make_on(&world, &[1, 2], None, "u").await;
        let second = nodes.remove(1);
        drop(second.broker);
        let _machine = second.runtime.kill();
        until(&world, "the ISR has one replica", || {
            partition(&nodes[0], "u").in_sync == [BrokerId(1)]
        })
        .await;
        let state = partition(&nodes[0], "u");
        assert_eq!(
            (state.leader, state.eligible),
            (Some(BrokerId(1)), vec![BrokerId(2)])
        );
        // An ISR of one meets the leader's `min.insync.replicas`, but not the controller's.
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let response = client.produce("u", &batch_of(&["a"])).await;
        assert_eq!(response.error_code, 19, "NOT_ENOUGH_REPLICAS");
    });
}

#[test]
fn a_controlled_shutdown_hands_over_leadership_first() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        let leaves = nodes.remove(leader.0 as usize - 1);
        leaves.broker.stop().await.expect("it stops cleanly");
        let now = partition(&nodes[0], "t");
        assert!(now.leader.is_some_and(|now| now != leader), "{now:?}");
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
    });
}

#[test]
fn a_produce_request_to_a_follower_is_forwarded_to_the_leader() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let leader = partition(&nodes[0], "t").leader.expect("a leader");
        for (at, node) in (0..).zip(1..=3) {
            let mut client = KafkaClient::connect(&world, &format!("10.0.0.{node}:9092")).await;
            let response = client.produce("t", &batch_of(&["a"])).await;
            assert_eq!(
                (response.error_code, response.base_offset),
                (0, at),
                "{leader}"
            );
        }
        // With acks=0, the producer may disconnect before the leader has the batch.
        for node in 1..=3 {
            let mut client = KafkaClient::connect(&world, &format!("10.0.0.{node}:9092")).await;
            client.send_batch("t", &batch_of(&["b"]), 0).await;
            client.send_batch("t", &batch_of(&["c"]), 0).await;
        }
        until(&world, "all batches are appended", || {
            log_end(&nodes[leader.0 as usize - 1], "t") == 9
        })
        .await;
    });
}

fn wipe(runtime: &TestRuntime) {
    for entry in runtime.disk().list("").expect("a disk") {
        if entry.is_dir {
            runtime.disk().remove_dir(&entry.name).expect("it is there");
        } else {
            runtime.disk().remove(&entry.name).expect("it is there");
        }
    }
}

#[test]
fn the_last_isr_member_returning_with_an_empty_disk_truncates_no_other_replica() {
    let world = TestRuntime::new(13);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], Some("1"), "u").await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        assert_eq!(client.produce("u", &batch_of(&["a"])).await.error_code, 0);
        let second = nodes.remove(1);
        drop(second.broker);
        let second = second.runtime.kill();
        until(&world, "the ISR has one replica", || {
            partition(&nodes[0], "u").in_sync == [BrokerId(1)]
        })
        .await;
        assert_eq!(client.produce("u", &batch_of(&["b"])).await.error_code, 0);
        let first = nodes.remove(0);
        drop(first.broker);
        let first = first.runtime.kill();
        wipe(&first);
        let starting = [begin(&first, 1, 3), begin(&second, 2, 3)];
        for (started, runtime) in starting.into_iter().zip([first, second]) {
            let broker = started.await.expect("it starts");
            nodes.push(Node { runtime, broker });
        }
        world.sleep(LIMIT).await;
        assert_eq!(
            partition(&nodes[0], "u").leader,
            None,
            "the disk may come back"
        );
        let mut all = nodes.iter().map(|node| node.broker.metadata());
        let controller = all
            .find(|it| it.is_controller())
            .expect("all voters are up");
        let id = controller.state().topic("u").expect("it is known").id;
        let unclean = highwater_metadata::state::Election::Unclean;
        assert_eq!(
            controller
                .elect(&[unclean.of(id, 0)])
                .await
                .expect("it is committed"),
            [Ok(())]
        );
        until(&world, "both replicas have the surviving record", || {
            nodes[1..].iter().all(|node| log_end(node, "u") == 1)
        })
        .await;
        assert_eq!(partition(&nodes[0], "u").leader, Some(BrokerId(2)));
    });
}

#[test]
fn no_second_cluster_is_bootstrapped_while_a_node_that_may_hold_the_first_is_down() {
    let world = TestRuntime::new(9);
    world.block_on(async {
        let mut machines = Vec::new();
        for node in start_all(&world, 3).await {
            drop(node.broker);
            machines.push(node.runtime.kill());
        }
        wipe(&machines[0]);
        wipe(&machines[1]);
        let _starting = [begin(&machines[0], 1, 3), begin(&machines[1], 2, 3)];
        world.sleep(LIMIT).await;
        for machine in &machines[..2] {
            assert_eq!(Metadata::exists(machine), Ok(false), "a second cluster");
        }
    });
}

#[test]
fn a_new_cluster_at_the_address_of_a_former_member_stays_separate() {
    let world = TestRuntime::new(12);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let id = |node: &Node| node.broker.metadata().state().cluster_id().to_string();
        let lost = nodes.remove(0);
        drop(lost.broker);
        let runtime = lost.runtime.kill();
        wipe(&runtime);
        for member in [2, 3] {
            world.sim_net().block(member, 1);
        }
        let broker = begin(&runtime, 1, 1)
            .await
            .expect("it starts while isolated");
        for member in [2, 3] {
            world.sim_net().unblock(member, 1);
        }
        let other = Node { runtime, broker };
        let (first, second) = (id(&nodes[0]), id(&other));
        assert_ne!(first, second);
        let term = || other.broker.metadata().quorum().status().term;
        let began = term();
        world.sleep(LIMIT).await;
        assert_eq!((id(&nodes[0]), id(&other)), (first, second));
        assert_eq!(term(), began, "the old cluster changed the new one's term");
    });
}

#[test]
fn a_wiped_member_of_a_running_cluster_does_not_bootstrap_another() {
    let world = TestRuntime::new(13);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let lost = nodes.remove(0);
        drop(lost.broker);
        let runtime = lost.runtime.kill();
        wipe(&runtime);
        let started = highwater_server::Server::start(runtime.handle(), config(1, 1).broker).await;
        let rejected = started.map(drop).expect_err("no peers are configured");
        assert!(matches!(rejected, StartError::EmptyMember), "{rejected}");
        let node =
            highwater_server::Server::start(runtime.kill().handle(), config(1, 3).broker).await;
        node.expect("it joins once its peers are configured");
    });
}

/// Nodes 1 and 2 list only each other, as they did at bootstrap. Nodes 3, 4 and 5 joined later and
/// hold all surviving data.
#[test]
fn wiped_nodes_bootstrap_no_second_cluster_in_any_startup_order() {
    for (seed, pauses) in [(14, [0, 0]), (15, [0, 3]), (16, [3, 0])] {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let mut nodes = start_all(&world, 5).await;
            let mut starting = Vec::new();
            for (lost, pause) in nodes.drain(..2).zip(pauses) {
                drop(lost.broker);
                let runtime = lost.runtime.kill();
                wipe(&runtime);
                starting.push((runtime, Duration::from_secs(pause)));
            }
            let starts = starting
                .into_iter()
                .zip(1..)
                .map(|((runtime, pause), node)| {
                    let (sender, started) = oneshot::channel();
                    let on = runtime.clone();
                    runtime.spawn("start", async move {
                        on.sleep(pause).await;
                        let started =
                            highwater_server::Server::start(on.handle(), config(node, 2).broker)
                                .await;
                        let _ = sender.send(started.map(drop));
                    });
                    started
                });
            for started in starts.collect::<Vec<_>>() {
                let rejected = timeout(&world, LIMIT, started).await.expect("startup ends");
                let rejected = rejected.expect("a result").expect_err("a second cluster");
                assert!(matches!(rejected, StartError::EmptyMember), "{rejected}");
            }
        });
    }
}

#[test]
fn a_node_with_a_new_address_registers_while_the_controller_has_the_old_one() {
    let world = TestRuntime::new(10);
    world.block_on(async {
        let mut nodes = start_all(&world, 3).await;
        let moves = nodes.remove(2);
        drop(moves.broker);
        let runtime = moves.runtime.kill();
        let mut config = config(3, 3);
        let cluster = config.broker.cluster.as_mut().expect("it has others");
        cluster.internal = "0.0.0.0:9099".to_owned();
        cluster.nodes[2].1 = "10.0.0.3:9099".to_owned();
        let started = TestBroker::spawn(&runtime, config);
        let broker = timeout(&world, LIMIT, started).await;
        broker.expect("it registers").expect("it starts");
    });
}

#[test]
fn a_node_joins_when_the_quorum_leader_is_not_in_its_node_list() {
    let world = TestRuntime::new(11);
    world.block_on(async {
        let mut nodes = start_all(&world, 3).await;
        let runtime = world.machine(4);
        let broker = begin(&runtime, 4, 4).await.expect("it starts");
        nodes.push(Node { runtime, broker });
        give_control(&world, &nodes, 4).await;
        let mut config = config(5, 5);
        let cluster = config.broker.cluster.as_mut().expect("it has others");
        cluster.nodes.remove(3);
        let started = TestBroker::spawn(&world.machine(5), config);
        let broker = timeout(&world, LIMIT, started).await;
        broker
            .expect("it is added to the quorum")
            .expect("it starts");
    });
}

#[test]
fn a_single_node_run_in_between_is_not_mistaken_for_a_restored_backup() {
    let world = TestRuntime::new(17);
    world.block_on(async {
        let mut runtime = world.machine(1);
        for is_alone in [false, true, false] {
            let mut config = config(1, 1);
            config.broker.cluster.take_if(|_| is_alone);
            let broker = TestBroker::spawn(&runtime, config)
                .await
                .expect("it starts");
            broker.stop().await.expect("it stops cleanly");
            drop(broker);
            assert_eq!(runtime.marked("broker.stale-copy"), 0);
            runtime = runtime.kill();
        }
    });
}

#[test]
fn a_broker_that_lost_its_disk_rejoins_the_quorum_and_catches_up() {
    let world = TestRuntime::new(6);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        let response = client.produce("t", &batch_of(&["a", "b"])).await;
        assert_eq!(response.error_code, 0);
        let lost = nodes.remove(2);
        drop(lost.broker);
        let runtime = lost.runtime.kill();
        wipe(&runtime);
        let broker = begin(&runtime, 3, 3).await.expect("it starts");
        let back = Node { runtime, broker };
        until(&world, "the wiped broker has caught up", || {
            partition(&back, "t").in_sync.len() == 3 && log_end(&back, "t") == 2
        })
        .await;
    });
}

/// Fetches partition 0 of topic `t` as a consumer in `rack` that has read up to `from` in leader
/// epoch 0.
async fn fetch_near(client: &mut KafkaClient, rack: &str, from: i64) -> PartitionData {
    let mut response = fetch_in(client, (0, -1), rack, from).await;
    response.responses.remove(0).partitions.remove(0)
}

/// Like [`fetch_near`], in the fetch session `session` (id and epoch).
async fn fetch_in(
    client: &mut KafkaClient,
    session: (i32, i32),
    rack: &str,
    from: i64,
) -> FetchResponse {
    let partition = FetchPartition::default()
        .with_partition(0)
        .with_fetch_offset(from)
        .with_last_fetched_epoch(if from == 0 { -1 } else { 0 })
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_replica_id(kafka_protocol::messages::BrokerId(-1))
        .with_max_wait_ms(5_000)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_id(session.0)
        .with_session_epoch(session.1)
        .with_rack_id(StrBytes::from_string(rack.to_owned()))
        .with_topics(vec![topic]);
    client.send(ApiKey::Fetch, 12, &request).await;
    client.receive(ApiKey::Fetch, 12).await
}

#[test]
fn every_response_of_a_fetch_session_names_the_preferred_read_replica() {
    let world = TestRuntime::new(8);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let state = partition(&nodes[0], "t");
        let mut leader = client_of_leader(&world, &nodes, "t").await;
        let mut followers = state.replicas.iter().copied();
        let follower = followers.find(|replica| Some(*replica) != state.leader);
        let follower = follower.expect("there are three");
        leader.produce("t", &batch_of(&["a", "b"])).await;
        let id = fetch_in(&mut leader, (0, 0), "", 0).await.session_id;
        assert!(id > 0, "a fetch session was created");
        // Nothing else changes for the client: the high watermark is the same, and this broker
        // returns no records.
        for (epoch, from) in [(1, 1), (2, 2)] {
            let rack = format!("rack{follower}");
            let response = fetch_in(&mut leader, (id, epoch), &rack, from).await;
            let reported = response.responses.first().map(|topic| &topic.partitions[0]);
            let referred = reported.map(|data| data.preferred_read_replica.0);
            assert_eq!(referred, Some(follower.0.cast_signed()), "epoch {epoch}");
        }
    });
}

#[test]
fn a_consumer_reads_from_the_replica_in_its_own_rack() {
    let world = TestRuntime::new(7);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let state = partition(&nodes[0], "t");
        let mut leader = client_of_leader(&world, &nodes, "t").await;
        let follower = state.replicas.iter().copied();
        let mut follower = follower.filter(|replica| Some(*replica) != state.leader);
        let follower = follower.next().expect("there are three");
        let rack = format!("rack{follower}");
        leader.produce("t", &batch_of(&["a"])).await;
        let referred = fetch_near(&mut leader, &rack, 0).await;
        let near = follower.0.cast_signed();
        assert_eq!(referred.preferred_read_replica.0, near);
        assert_eq!(values(&referred), []);
        let mut client = KafkaClient::connect(&world, &format!("10.0.0.{follower}:9092")).await;
        let read = fetch_near(&mut client, &rack, 0).await;
        assert_eq!(
            (read.error_code, values(&read)),
            (0, vec![(0, "a".to_owned())])
        );
        // A delayed fetch on the follower completes when the follower learns the new high
        // watermark.
        let later = world.clone();
        world.spawn("write", async move {
            later.sleep(Duration::from_millis(500)).await;
            leader.produce("t", &batch_of(&["b"])).await;
        });
        let begun = world.mono();
        let read = fetch_near(&mut client, &rack, 1).await;
        assert_eq!(values(&read), [(1, "b".to_owned())]);
        let waited = world.mono() - begun;
        assert!(waited < Duration::from_secs(2), "not woken for {waited:?}");
    });
}
