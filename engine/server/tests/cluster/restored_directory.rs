//! A node restored from an old copy of its data directory and a node that was down must not form a
//! majority: both lack records that the first node acknowledged together with the third.

use super::*;

fn kill(node: Node) -> TestRuntime {
    drop(node.broker);
    node.runtime.kill()
}

/// Returns three stopped machines that all have record "a" of topic `t`. Broker 2 was down when "b"
/// was acknowledged, and broker 1 was restored from a copy taken before that.
async fn only_the_third_has_all(world: &TestRuntime) -> [TestRuntime; 3] {
    let mut nodes = three_with_topic(world).await;
    let mut client = client_of_leader(world, &nodes, "t").await;
    assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
    until(world, "three brokers vote", || {
        let members = nodes[0].broker.metadata().quorum().status().members;
        members.iter().filter(|member| member.is_voter).count() == 3
    })
    .await;

    nodes[0].broker.stop().await.expect("it stops cleanly");
    let runtime = kill(nodes.remove(0));
    let copy = runtime.sim_disk().image();
    let broker = begin(&runtime, 1, 3).await.expect("it starts");
    nodes.insert(0, Node { runtime, broker });
    let all_know = |nodes: &[Node]| {
        let knows = |node: &Node| partition(node, "t").in_sync.len() == nodes.len();
        nodes.iter().all(knows)
    };
    until(world, "all are in sync", || all_know(&nodes)).await;

    let second = kill(nodes.remove(1));
    until(world, "the ISR has two replicas", || all_know(&nodes)).await;
    let mut client = client_of_leader(world, &nodes, "t").await;
    assert_eq!(client.produce("t", &batch_of(&["b"])).await.error_code, 0);

    let (first, third) = (kill(nodes.remove(0)), kill(nodes.remove(0)));
    first.sim_disk().kill();
    first.sim_disk().restore(copy);
    [first.kill(), second, third]
}

/// Starts the first two machines, and much later the third if `machines` has one. Returns the
/// records of `t` once all replicas are in the ISR.
async fn records_after_start(world: &TestRuntime, machines: &[TestRuntime]) -> Vec<String> {
    let mut starting = vec![begin(&machines[0], 1, 3), begin(&machines[1], 2, 3)];
    world.sleep(LIMIT).await;
    starting.extend(machines.get(2).map(|third| begin(third, 3, 3)));
    let mut nodes = Vec::new();
    for (runtime, started) in machines.iter().cloned().zip(starting) {
        let started = highwater_runtime::task::timeout(world, LIMIT, started).await;
        let broker = started.expect("in time").expect("it starts");
        nodes.push(Node { runtime, broker });
    }
    until(world, "all are in sync", || {
        let known = partition(&nodes[0], "t");
        known.leader.is_some() && known.in_sync.len() == nodes.len()
    })
    .await;
    let read = client_of_leader(world, &nodes, "t")
        .await
        .read("t", 0)
        .await;
    read.into_iter().map(|(_, value)| value).collect()
}

#[test]
fn a_restored_node_elects_no_controller_that_lacks_committed_metadata() {
    for seed in 0..8 {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let machines = only_the_third_has_all(&world).await;
            let records = records_after_start(&world, &machines).await;
            assert_eq!(records, ["a", "b"], "seed {seed}");
        });
    }
}

#[test]
fn an_operator_can_let_a_restored_node_vote_and_lose_newer_records() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let machines = only_the_third_has_all(&world).await;
        machines[0]
            .disk()
            .remove("incarnations")
            .expect("it is there");
        assert_eq!(records_after_start(&world, &machines[..2]).await, ["a"]);
    });
}
