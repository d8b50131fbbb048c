//! The cluster secret is replaced in two rolling restarts.

use highwater_runtime::task::timeout;
use highwater_sim_runtime::{Tear, TestRuntime};

use super::{LIMIT, Node, client_of_leader, config, partition, three_with_topic, until};
use crate::support::{TestBroker, batch_of};

/// Restarts the first of `nodes` with `secrets`. If it rejoins the cluster, it becomes the last of
/// `nodes`; otherwise it is left out.
async fn restart_first(world: &TestRuntime, nodes: &mut Vec<Node>, id: u32, secrets: &[&[u8]]) {
    let stopped = nodes.remove(0);
    drop(stopped.broker);
    let runtime = stopped.runtime.power_loss(Tear::default());
    until_all_are_in_sync(world, nodes).await;
    let mut config = config(id, 3);
    let cluster = config.broker.cluster.as_mut().expect("it is a member");
    cluster.secrets = secrets
        .iter()
        .map(|secret| highwater_types::Secret::new(secret.to_vec()))
        .collect();
    if let Some(started) = timeout(world, LIMIT, TestBroker::spawn(&runtime, config)).await {
        let broker = started.expect("it starts");
        nodes.push(Node { runtime, broker });
        until_all_are_in_sync(world, nodes).await;
    }
}

async fn until_all_are_in_sync(world: &TestRuntime, nodes: &[Node]) {
    let agrees = |node| partition(node, "t").in_sync.len() == nodes.len();
    until(world, "the running nodes are the ISR", || {
        nodes.iter().all(agrees)
    })
    .await;
}

#[test]
fn the_cluster_serves_throughout_a_rotation_and_then_rejects_the_old_secret() {
    let old = config(1, 3)
        .broker
        .cluster
        .expect("it is a member")
        .secrets
        .remove(0);
    let (old, new) = (old.expose().as_slice(), b"the new secret".as_slice());
    for seed in 1..=3 {
        let world = TestRuntime::new(seed);
        world.block_on(async {
            let mut nodes = three_with_topic(&world).await;
            let mut acknowledged = Vec::new();
            for secrets in [&[old, new][..], &[new]] {
                for id in 1..=3 {
                    restart_first(&world, &mut nodes, id, secrets).await;
                    assert_eq!(nodes.len(), 3, "seed {seed}: node {id} did not rejoin");
                    let value = acknowledged.len().to_string();
                    let mut client = client_of_leader(&world, &nodes, "t").await;
                    let response = client.produce("t", &batch_of(&[&value])).await;
                    assert_eq!(response.error_code, 0, "seed {seed}");
                    acknowledged.push((response.base_offset, value));
                }
            }
            restart_first(&world, &mut nodes, 1, &[old]).await;
            assert_eq!(nodes.len(), 2, "seed {seed}: the old secret was accepted");
            let mut client = client_of_leader(&world, &nodes, "t").await;
            assert_eq!(client.read("t", 0).await, acknowledged, "seed {seed}");
        });
    }
}
