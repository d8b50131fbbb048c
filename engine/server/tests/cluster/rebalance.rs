//! Rebalancing, decommissioning, and the growth of the topics that the broker created.

use highwater_metadata::state::Reassignment;
use highwater_metadata::{MetadataState, NewTopic};
use highwater_protocol_admin::*;
use highwater_protocol_peer::{PeerRejection, Request, Response};
use highwater_types::RebalancePhase;

use super::grown::set;
use super::*;

async fn call<R: Request>(node: &Node, request: R) -> Response<R> {
    call_broker(&node.broker, request).await
}

pub(super) async fn call_broker<R: Request>(
    broker: &highwater_broker::Broker,
    request: R,
) -> Response<R> {
    let frame = bytes::Bytes::from(encode_request(&request, 0).concat());
    let (_, request) = decode_request(frame.slice(4..)).expect("it is valid");
    let response = highwater_broker::access::call_encoded(broker, request).await;
    let frame = bytes::Bytes::from(encode_response(&response, 0).concat());
    decode_response::<R>(frame.slice(8..)).expect("it is valid")
}

pub(super) fn removing(ids: &[u32], throttle: Option<u64>) -> StartRebalance {
    StartRebalance {
        decommission: ids.iter().copied().map(BrokerId).collect(),
        throttle,
    }
}

fn state(node: &Node) -> Arc<MetadataState> {
    node.broker.metadata().state()
}

/// The members of the quorum, and whether they vote.
fn members(node: &Node) -> Vec<(u32, bool)> {
    let members = node.broker.metadata().quorum().status().members;
    let mut members = Vec::from_iter(members.iter().map(|it| (it.id.0, it.is_voter)));
    members.sort_unstable();
    members
}

async fn add_node(world: &TestRuntime, nodes: &mut Vec<Node>) {
    let id = nodes.len() as u32 + 1;
    let runtime = world.machine(id as u8);
    let broker = begin(&runtime, id, id).await.expect("it joins");
    nodes.push(Node { runtime, broker });
    until(world, "it is unfenced", || {
        state(&nodes[0]).is_unfenced(BrokerId(id))
    })
    .await;
}

async fn run_to_end(world: &TestRuntime, node: &Node, request: StartRebalance) {
    let id = call(node, request).await.expect("it starts");
    until(world, "the rebalance completes", || {
        state(node)
            .rebalance()
            .is_some_and(|it| (it.id, it.phase) == (id, RebalancePhase::Completed))
    })
    .await;
}

async fn assert_rejected(node: &Node, ids: &[u32], reason: &str) {
    let response = call(node, removing(ids, None)).await;
    assert!(
        matches!(&response, Err(PeerRejection::Impossible(why)) if why.contains(reason)),
        "{response:?}"
    );
}

#[test]
fn a_throttle_delays_the_move_and_a_cancellation_restores_the_replicas() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        for _ in 0..50 {
            assert_eq!(
                client
                    .produce("t", &batch_of(&[&"x".repeat(1_000)]))
                    .await
                    .error_code,
                0
            );
        }
        add_node(&world, &mut nodes).await;
        let before = partition(&nodes[3], "t");
        let leader = before.replicas[0].0;
        call(&nodes[3], removing(&[leader], Some(1_000)))
            .await
            .expect("it starts");
        world.sleep(Duration::from_secs(10)).await;
        let status = call(&nodes[3], DescribeRebalance {})
            .await
            .unwrap()
            .unwrap();
        assert!((5_000..20_000).contains(&status.bytes_done), "{status:?}");

        assert_eq!(call(&nodes[3], CancelRebalance {}).await, Ok(true));
        world.sleep(Duration::from_secs(1)).await;
        let after = partition(&nodes[3], "t");
        assert_eq!(
            (after.replicas, after.leader),
            (before.replicas, before.leader)
        );

        let began = world.mono();
        run_to_end(&world, &nodes[3], removing(&[leader], None)).await;
        assert!(
            world.mono() < began + Duration::from_secs(5),
            "the throttle still applies"
        );
        assert_eq!(log_end(&nodes[3], "t"), 50);
    });
}

#[test]
fn a_dead_broker_is_decommissioned_and_rejoins_only_with_an_empty_directory() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        assert_rejected(&nodes[0], &[3], "topic t has a replication factor of 3").await;
        assert_rejected(&nodes[0], &[9], "no broker 9").await;
        add_node(&world, &mut nodes).await;
        let dead = nodes.remove(2);
        drop(dead.broker);
        let machine = dead.runtime.kill();
        until(&world, "it is fenced", || {
            !state(&nodes[0]).is_unfenced(BrokerId(3))
        })
        .await;
        assert_rejected(&nodes[0], &[], "broker 3 is down").await;
        run_to_end(&world, &nodes[0], removing(&[3], None)).await;

        let _rejected = begin(&machine, 3, 3);
        world.sleep(Duration::from_secs(10)).await;
        assert_eq!(members(&nodes[0]), [(1, true), (2, true), (4, true)]);
        assert!(state(&nodes[0]).broker(BrokerId(3)).is_none());

        machine.sim_disk().kill();
        machine.sim_disk().wipe();
        let _new = begin(&machine.kill(), 3, 3).await.expect("it joins");
        until(&world, "it votes", || {
            members(&nodes[0]).contains(&(3, true))
        })
        .await;
    });
}

#[test]
fn the_message_topic_grows_and_shrinks_with_the_cluster() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let mut nodes = start_all(&world, 1).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        set(&mut client, "", "min.insync.replicas", "2").await;
        let topic = NewTopic {
            partitions: 6,
            replication: 1,
            ..NewTopic::named("mqtt.messages")
        };
        highwater_broker::access::create_topics(&nodes[0].broker, &[topic]).await;
        add_node(&world, &mut nodes).await;
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(
            partition(&nodes[0], "mqtt.messages").replicas.len(),
            1,
            "writes would need both brokers"
        );
        add_node(&world, &mut nodes).await;
        until(&world, "three replicas, and leaders on all brokers", || {
            let state = state(&nodes[0]);
            let all = &state.topic("mqtt.messages").expect("it exists").partitions;
            let leads = |id| all.iter().any(|it| it.leader == Some(BrokerId(id)));
            all.iter().all(|it| it.in_sync.len() == 3) && (1..=3).all(leads)
        })
        .await;

        // Each time, the controller is decommissioned.
        for size in [2, 1] {
            let at = nodes
                .iter()
                .position(|it| it.broker.metadata().is_controller());
            let removed = nodes.remove(at.expect("there is a controller"));
            run_to_end(
                &world,
                &nodes[0],
                removing(&[removed.broker.metadata().broker().0], None),
            )
            .await;
            world.sleep(Duration::from_secs(5)).await;
            let members = members(&nodes[0]);
            assert_eq!(
                (members.len(), members.iter().filter(|it| it.1).count()),
                (size, 1)
            );
            assert_eq!(partition(&nodes[0], "mqtt.messages").in_sync.len(), size);
        }
    });
}

#[test]
fn a_new_broker_gets_replicas_automatically_only_if_that_is_enabled() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        for topic in ["a", "b", "c"] {
            make(&world, 1, topic).await;
        }
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        set(
            &mut client,
            "",
            "leader.imbalance.check.interval.seconds",
            "1",
        )
        .await;
        add_node(&world, &mut nodes).await;
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(state(&nodes[0]).rebalance(), None);
        set(&mut client, "", "auto.rebalance.enable", "true").await;
        world.sleep(Duration::from_secs(10)).await;
        let status = call(&nodes[0], DescribeRebalance {})
            .await
            .unwrap()
            .unwrap();
        assert_eq!((status.id, status.phase), (1, RebalancePhase::Completed));
        assert!(status.is_automatic && state(&nodes[0]).holds_replicas(BrokerId(4)));
    });
}

#[test]
fn a_cancellation_restores_the_reassignment_that_a_move_replaced() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        for _ in 0..50 {
            client.produce("t", &batch_of(&[&"x".repeat(1_000)])).await;
        }
        add_node(&world, &mut nodes).await;
        add_node(&world, &mut nodes).await;
        nodes.remove(4).runtime.kill();
        until(&world, "it is fenced", || {
            !state(&nodes[0]).is_unfenced(BrokerId(5))
        })
        .await;
        let controller = nodes
            .iter()
            .map(|it| it.broker.metadata())
            .find(|it| it.is_controller())
            .expect("there is one");
        let topic = controller.state().topic("t").expect("it exists").id;
        controller
            .reassign(&[Reassignment::new(topic, 0, Some(vec![1, 2, 3, 5]))])
            .await
            .expect("it is committed");
        call(&nodes[0], removing(&[5], Some(1_000)))
            .await
            .expect("it starts");
        until(&world, "the move begins", || {
            partition(&nodes[0], "t").adding == [BrokerId(4)]
        })
        .await;
        assert_eq!(call(&nodes[0], CancelRebalance {}).await, Ok(true));
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            partition(&nodes[0], "t").replicas,
            [1, 2, 3, 5].map(BrokerId)
        );
    });
}
