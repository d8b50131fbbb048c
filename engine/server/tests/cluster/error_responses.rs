//! Responses that clients get when leaders and leader epochs change, or when too few replicas are
//! available.

use highwater_protocol_kafka::message::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use highwater_protocol_kafka::message::messages::{
    AddRaftVoterRequest, AddRaftVoterResponse, ListOffsetsRequest, ListOffsetsResponse,
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use highwater_types::LeaderEpoch;

use super::*;

const NOT_LEADER_OR_FOLLOWER: i16 = 6;
const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;
const FENCED_LEADER_EPOCH: i16 = 74;
const UNKNOWN_LEADER_EPOCH: i16 = 75;

/// Kills `nodes[at]`; returns its machine.
fn kill(nodes: &mut Vec<Node>, at: usize) -> TestRuntime {
    let node = nodes.remove(at);
    drop(node.broker);
    node.runtime.kill()
}

#[test]
fn an_isr_shrink_after_the_append_returns_not_enough_replicas_after_append() {
    let world = TestRuntime::new(21);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], Some("2"), "u").await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let _machine = kill(&mut nodes, 1);
        // The other replica is still in the ISR.
        let response = client.produce("u", &batch_of(&["a"])).await;
        assert_eq!(response.error_code, NOT_ENOUGH_REPLICAS_AFTER_APPEND);
        let why = response.error_message.expect("an error message");
        assert!(why.contains("min.insync.replicas is 2"), "{why}");
        assert_eq!(log_end(&nodes[0], "u"), 1);
    });
}

#[test]
fn a_partition_without_a_live_replica_has_an_empty_isr() {
    let world = TestRuntime::new(21);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[3], None, "u").await;
        let _machine = kill(&mut nodes, 2);
        until(&world, "no leader", || {
            partition(&nodes[0], "u").leader.is_none()
        })
        .await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let described = client
            .metadata("u")
            .await
            .topics
            .remove(0)
            .partitions
            .remove(0);
        assert_eq!(
            (described.isr_nodes.len(), described.offline_replicas.len()),
            (0, 1)
        );
    });
}

#[test]
fn a_follower_lists_offsets_only_for_the_debugging_consumer() {
    let world = TestRuntime::new(21);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], None, "u").await;
        let mut leader = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        assert_eq!(leader.produce("u", &batch_of(&["a"])).await.error_code, 0);
        assert_eq!(log_end(&nodes[1], "u"), 1);
        let mut follower = KafkaClient::connect(&world, "10.0.0.2:9092").await;
        for (replica, expected) in [(-1, (NOT_LEADER_OR_FOLLOWER, -1)), (-2, (0, 1))] {
            let topic = ListOffsetsTopic::default()
                .with_name(name("u"))
                .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(-1)]);
            let request = ListOffsetsRequest::default()
                .with_replica_id(replica.into())
                .with_topics(vec![topic]);
            follower.send(ApiKey::ListOffsets, 7, &request).await;
            let response: ListOffsetsResponse = follower.receive(ApiKey::ListOffsets, 7).await;
            let found = &response.topics[0].partitions[0];
            assert_eq!((found.error_code, found.offset), expected);
        }
    });
}

/// Fetches partition 0 of `topic` from offset `from`, with `current` as the current leader epoch
/// and `last` as the last fetched epoch.
async fn fetch_knowing(
    client: &mut KafkaClient,
    (node, topic): (&Node, &str),
    from: i64,
    (current, last): (i32, i32),
) -> FetchResponse {
    let state = node.broker.metadata().state();
    let id = state.topic(topic).expect("it is known").id;
    let partition = FetchPartition::default()
        .with_partition(0)
        .with_fetch_offset(from)
        .with_current_leader_epoch(current)
        .with_last_fetched_epoch(last)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic_id(id.uuid())
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_wait_ms(100)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    client.send(ApiKey::Fetch, 16, &request).await;
    client.receive(ApiKey::Fetch, 16).await
}

fn only(response: &FetchResponse) -> &PartitionData {
    &response.responses[0].partitions[0]
}

#[test]
fn a_stale_leader_epoch_is_fenced_and_a_diverged_consumer_gets_the_diverging_epoch() {
    let world = TestRuntime::new(22);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        client.produce("t", &batch_of(&["a", "b"])).await;
        let before = partition(&nodes[0], "t");
        let leader = before.leader.expect("a leader");
        let _machine = kill(&mut nodes, leader.0 as usize - 1);
        until(&world, "another broker leads", || {
            let now = partition(&nodes[0], "t");
            now.leader.is_some_and(|now| now != leader)
        })
        .await;
        let now = partition(&nodes[0], "t");
        let (old, new) = (before.leader_epoch.wire(), now.leader_epoch.wire());
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(client.produce("t", &batch_of(&["c"])).await.error_code, 0);

        let topic = (&nodes[0], "t");
        let fenced = fetch_knowing(&mut client, topic, 0, (old, -1)).await;
        assert_eq!(only(&fenced).error_code, FENCED_LEADER_EPOCH);
        assert_eq!(only(&fenced).current_leader.leader_epoch, new);
        let early = fetch_knowing(&mut client, topic, 0, (new + 1, -1)).await;
        assert_eq!(only(&early).error_code, UNKNOWN_LEADER_EPOCH);
        // The consumer has read three records of the old leader; this log has two of them.
        let parted = fetch_knowing(&mut client, topic, 3, (new, old)).await;
        let branch = &only(&parted).diverging_epoch;
        assert_eq!((branch.epoch, branch.end_offset), (old, 2));
        assert_eq!(values(only(&parted)), []);
    });
}

#[test]
fn a_broker_without_a_replica_returns_the_current_leader_and_its_endpoint() {
    let world = TestRuntime::new(23);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        make_on(&world, &[1, 2], None, "u").await;
        let mut client = KafkaClient::connect(&world, "10.0.0.3:9092").await;
        let response = fetch_knowing(&mut client, (&nodes[0], "u"), 0, (-1, -1)).await;
        assert_eq!(only(&response).error_code, NOT_LEADER_OR_FOLLOWER);
        assert_eq!(only(&response).current_leader.leader_id.0, 1);
        let [node] = &response.node_endpoints[..] else {
            panic!("one leader: {response:?}");
        };
        assert_eq!(
            (node.node_id.0, &*node.host, node.port),
            (1, "10.0.0.1", 9092)
        );
    });
}

#[test]
fn a_broker_without_the_clients_listener_is_omitted_and_cannot_be_its_leader() {
    use highwater_protocol_kafka::message::messages::{MetadataRequest, MetadataResponse};
    let world = TestRuntime::new(25);
    world.block_on(async {
        let mut other = config(2, 2);
        other.broker.endpoints[0].listener = "OTHER".to_owned();
        let first = begin(&world.machine(1), 1, 2);
        let _second = TestBroker::spawn(&world.machine(2), other)
            .await
            .expect("it starts");
        let first = first.await.expect("it starts");
        until(&world, "both brokers are unfenced", || {
            let state = first.metadata().state();
            state.brokers().filter(|broker| !broker.fenced).count() == 2
        })
        .await;
        make_on(&world, &[2, 1], None, "t").await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        // LISTENER_NOT_FOUND exists from version 6; before, it is LEADER_NOT_AVAILABLE.
        for (version, error) in [(6, 72), (5, 5)] {
            let request = MetadataRequest::default().with_topics(None);
            client.send(ApiKey::Metadata, version, &request).await;
            let response: MetadataResponse = client.receive(ApiKey::Metadata, version).await;
            let listed: Vec<i32> = response.brokers.iter().map(|it| it.node_id.0).collect();
            let partition = &response.topics[0].partitions[0];
            assert_eq!(listed, [1]);
            assert_eq!((partition.error_code, partition.leader_id.0), (error, -1));
            assert_eq!(partition.offline_replicas, [2]);
        }
    });
}

#[test]
fn a_voter_is_removed_and_added_again_without_downtime() {
    let world = TestRuntime::new(24);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        give_control(&world, &nodes, 1).await;
        let votes = || {
            let members = nodes[0].broker.metadata().quorum().status().members;
            let third = members.iter().find(|member| member.id == BrokerId(3));
            third.map(|member| member.is_voter)
        };
        until(&world, "all vote", || votes() == Some(true)).await;
        // Send the requests to a node that is not the controller.
        let mut client = KafkaClient::connect(&world, "10.0.0.2:9092").await;
        let remove = RemoveRaftVoterRequest::default().with_voter_id(3);
        client.send(ApiKey::RemoveRaftVoter, 0, &remove).await;
        let response: RemoveRaftVoterResponse = client.receive(ApiKey::RemoveRaftVoter, 0).await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        // The node remains a broker, and replicates the metadata as a learner.
        until(&world, "node 3 is a learner", || votes() == Some(false)).await;
        let add = AddRaftVoterRequest::default()
            .with_voter_id(3)
            .with_timeout_ms(10_000);
        client.send(ApiKey::AddRaftVoter, 0, &add).await;
        let response: AddRaftVoterResponse = client.receive(ApiKey::AddRaftVoter, 0).await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        assert_eq!(votes(), Some(true));
    });
}

/// Kills broker 1 when it has one more record than broker 2, then restarts broker 2. Returns the
/// running nodes and broker 1's machine.
async fn behind_alone(world: &TestRuntime, unclean: &'static str) -> (Vec<Node>, TestRuntime) {
    let mut nodes = three_with_topic(world).await;
    let mut client = KafkaClient::connect(world, "10.0.0.3:9092").await;
    let replicas = [1, 2].map(kafka_protocol::messages::BrokerId);
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas.to_vec());
    let allowed = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("unclean.leader.election.enable"))
        .with_value(Some(StrBytes::from_static_str(unclean)));
    let topic = CreatableTopic::default()
        .with_name(name("u"))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![assignment])
        .with_configs(vec![min_config("1"), allowed]);
    create(&mut client, topic).await;
    let mut client = KafkaClient::connect(world, "10.0.0.1:9092").await;
    assert_eq!(client.produce("u", &batch_of(&["a"])).await.error_code, 0);
    let second = kill(&mut nodes, 1);
    until(world, "the ISR has one replica", || {
        partition(&nodes[0], "u").in_sync == [BrokerId(1)]
    })
    .await;
    assert_eq!(client.produce("u", &batch_of(&["b"])).await.error_code, 0);
    let first = kill(&mut nodes, 0);
    let broker = begin(&second, 2, 3).await.expect("it starts");
    nodes.push(Node {
        runtime: second,
        broker,
    });
    (nodes, first)
}

#[test]
fn an_out_of_sync_replica_becomes_leader_if_unclean_election_is_enabled() {
    let world = TestRuntime::new(25);
    world.block_on(async {
        let (nodes, first) = behind_alone(&world, "true").await;
        until(&world, "the remaining replica leads", || {
            partition(&nodes[0], "u").leader == Some(BrokerId(2))
        })
        .await;
        let state = partition(&nodes[0], "u");
        assert_eq!(state.unclean_epoch, state.leader_epoch, "{state:?}");
        until(&world, "it has applied the election", || {
            nodes[1].runtime.marked("partition.unclean-leader") == 1
        })
        .await;
        let mut client = KafkaClient::connect(&world, "10.0.0.2:9092").await;
        assert_eq!(client.produce("u", &batch_of(&["c"])).await.error_code, 0);
        let broker = begin(&first, 1, 3).await.expect("it starts");
        let back = Node {
            runtime: first,
            broker,
        };
        until(&world, "the old leader has rejoined the ISR", || {
            partition(&back, "u").in_sync.len() == 2
        })
        .await;
        let read = client.read("u", 0).await;
        assert_eq!(read, [(0, "a".to_owned()), (1, "c".to_owned())]);
    });
}

#[test]
fn without_unclean_election_a_partition_waits_for_an_in_sync_replica() {
    let world = TestRuntime::new(26);
    world.block_on(async {
        let (nodes, first) = behind_alone(&world, "false").await;
        world.sleep(LIMIT).await;
        assert_eq!(partition(&nodes[0], "u").leader, None);
        let _broker = begin(&first, 1, 3).await.expect("it starts");
        until(&world, "it leads again", || {
            partition(&nodes[0], "u").leader == Some(BrokerId(1))
        })
        .await;
        let state = partition(&nodes[0], "u");
        assert_eq!(state.unclean_epoch, LeaderEpoch(0), "{state:?}");
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let read = client.read("u", 0).await;
        assert_eq!(read, [(0, "a".to_owned()), (1, "b".to_owned())]);
    });
}
