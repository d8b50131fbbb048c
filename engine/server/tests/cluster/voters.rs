//! No operator mistake leaves the quorum without a majority of live voters.

use highwater_protocol_kafka::message::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ElectLeadersRequest, ElectLeadersResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

use super::*;

const INVALID_REQUEST: i16 = 42;
const INCONSISTENT_CLUSTER_ID: i16 = 104;

fn voters(node: &Node) -> Vec<u32> {
    let members = node.broker.metadata().quorum().status().members;
    let voters = members.iter().filter(|member| member.is_voter);
    voters.map(|member| member.id.0).collect()
}

/// Starts three voters, and returns them with a client of the first, which is the controller.
async fn three_voters(world: &TestRuntime) -> (Vec<Node>, KafkaClient) {
    let nodes = three_with_topic(world).await;
    until(world, "all vote", || voters(&nodes[0]) == [1, 2, 3]).await;
    give_control(world, &nodes, 1).await;
    // Wait until each node has seen that it is a voter, and has stopped requesting promotion.
    world.sleep(Duration::from_secs(1)).await;
    (nodes, KafkaClient::connect(world, "10.0.0.1:9092").await)
}

async fn remove(client: &mut KafkaClient, id: i32, cluster: Option<&'static str>) -> i16 {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(cluster.map(StrBytes::from_static_str))
        .with_voter_id(id);
    client.send(ApiKey::RemoveRaftVoter, 0, &request).await;
    let response: RemoveRaftVoterResponse = client.receive(ApiKey::RemoveRaftVoter, 0).await;
    response.error_code
}

async fn add(client: &mut KafkaClient, id: i32, cluster: Option<&'static str>) -> i16 {
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(cluster.map(StrBytes::from_static_str))
        .with_voter_id(id);
    client.send(ApiKey::AddRaftVoter, 0, &request).await;
    let response: AddRaftVoterResponse = client.receive(ApiKey::AddRaftVoter, 0).await;
    response.error_code
}

#[test]
fn while_a_voter_is_dead_only_that_one_can_be_removed() {
    let world = TestRuntime::new(51);
    world.block_on(async {
        let (nodes, mut client) = three_voters(&world).await;
        nodes[2].runtime.kill();
        for alive in [2, 1] {
            assert_eq!(remove(&mut client, alive, None).await, INVALID_REQUEST);
            assert_eq!(voters(&nodes[0]), [1, 2, 3]);
        }
        assert_eq!(remove(&mut client, 3, None).await, 0);
        assert_eq!(voters(&nodes[0]), [1, 2]);
    });
}

#[test]
fn a_dead_node_is_not_added_as_a_voter_if_the_majority_would_need_it() {
    let world = TestRuntime::new(52);
    world.block_on(async {
        let (nodes, mut client) = three_voters(&world).await;
        for id in [3, 2] {
            assert_eq!(remove(&mut client, id, None).await, 0);
            world.sleep(Duration::from_secs(3)).await;
        }
        assert_eq!(voters(&nodes[0]), [1]);
        nodes[2].runtime.kill();
        assert_eq!(add(&mut client, 3, None).await, INVALID_REQUEST);
        assert_eq!(voters(&nodes[0]), [1]);
    });
}

#[test]
fn requests_with_a_wrong_cluster_id_or_election_type_are_rejected() {
    let world = TestRuntime::new(53);
    world.block_on(async {
        let (nodes, mut client) = three_voters(&world).await;
        let other = Some("another");
        assert_eq!(remove(&mut client, 3, other).await, INCONSISTENT_CLUSTER_ID);
        assert_eq!(add(&mut client, 3, other).await, INCONSISTENT_CLUSTER_ID);
        assert_eq!(voters(&nodes[0]), [1, 2, 3]);
        for kind in [-1, 2] {
            let request = ElectLeadersRequest::default().with_election_type(kind);
            client.send(ApiKey::ElectLeaders, 2, &request).await;
            let response: ElectLeadersResponse = client.receive(ApiKey::ElectLeaders, 2).await;
            assert_eq!(response.error_code, INVALID_REQUEST);
        }
    });
}

#[test]
fn a_node_becomes_a_voter_again_after_a_duplicate_node_id_replaced_it() {
    // The duplicate is killed at each stage: as a learner, once registered, and as a voter.
    for lives_ms in [0, 10, 50, 200, 1_000, 5_000] {
        let world = TestRuntime::new(54);
        world.block_on(async {
            let (nodes, _) = three_voters(&world).await;
            for other in [1, 2] {
                world.sim_net().block(3, other);
                world.sim_net().block(other, 3);
            }
            let (namesake, mut config) = (world.machine(4), config(3, 3));
            let cluster = config.broker.cluster.as_mut().expect("a cluster config");
            cluster.nodes[2].1 = "10.0.0.4:9093".to_owned();
            let _starting = TestBroker::spawn(&namesake, config);
            until(&world, "node 3 is no voter", || voters(&nodes[0]) == [1, 2]).await;
            world.sleep(Duration::from_millis(lives_ms)).await;
            namesake.kill();
            world.sim_net().heal_links();

            world.sleep(LIMIT).await;
            assert_eq!(voters(&nodes[0]), [1, 2, 3], "after {lives_ms} ms");
            nodes[0].runtime.kill();
            until(&world, "the other two have a controller", || {
                let controls = |node: &Node| node.broker.metadata().is_controller();
                nodes[1..].iter().any(controls)
            })
            .await;
        });
    }
}
