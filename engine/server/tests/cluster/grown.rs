//! A single-node cluster with data is expanded to three brokers.

use highwater_protocol_kafka::message::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use highwater_protocol_kafka::message::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};

use super::*;

#[test]
fn internal_topics_gain_replicas_when_two_nodes_join_a_single_node_cluster() {
    let world = TestRuntime::new(31);
    world.block_on(async {
        let mut nodes = start_all(&world, 1).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let offsets = CreatableTopic::default()
            .with_name(name("__consumer_offsets"))
            .with_num_partitions(-1)
            .with_replication_factor(-1);
        let old = CreatableTopic::default()
            .with_name(name("old"))
            .with_num_partitions(1)
            .with_replication_factor(1);
        create(&mut client, offsets).await;
        create(&mut client, old).await;
        let response = client.produce("old", &batch_of(&["a"])).await;
        assert_eq!(response.error_code, 0);
        for node in 2..=3 {
            let runtime = world.machine(node);
            let broker = begin(&runtime, u32::from(node), 3).await;
            let broker = broker.expect("it joins");
            nodes.push(Node { runtime, broker });
        }
        until(&world, "the offsets are on three brokers", || {
            let state = nodes[2].broker.metadata().state();
            let topic = state.topic("__consumer_offsets").expect("it is known");
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| partition.in_sync.len() == 3)
        })
        .await;
        assert!(nodes[0].runtime.marked("internal-topic.replicas-added") > 0);
        // The existing topic keeps its assignment, and new topics use all three brokers.
        assert_eq!(partition(&nodes[2], "old").replicas, [BrokerId(1)]);
        assert_eq!(client.read("old", 0).await, [(0, "a".to_owned())]);
        make(&world, 3, "new").await;
        let mut client = client_of_leader(&world, &nodes, "new").await;
        assert_eq!(client.produce("new", &batch_of(&["b"])).await.error_code, 0);
    });
}

/// Sets a dynamic config of broker `node`, or the cluster-wide default if `node` is empty.
pub(super) async fn set(
    client: &mut KafkaClient,
    node: &'static str,
    key: &'static str,
    value: &'static str,
) {
    let setting = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(key))
        .with_value(Some(StrBytes::from_static_str(value)));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![
        AlterConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(StrBytes::from_static_str(node))
            .with_configs(vec![setting]),
    ]);
    client
        .send(ApiKey::IncrementalAlterConfigs, 0, &request)
        .await;
    let response: IncrementalAlterConfigsResponse =
        client.receive(ApiKey::IncrementalAlterConfigs, 0).await;
    assert_eq!(response.responses[0].error_code, 0);
}

#[test]
fn a_broker_that_joins_has_the_settings_of_the_cluster() {
    let world = TestRuntime::new(33);
    world.block_on(async {
        let _first = start_all(&world, 1).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        set(&mut client, "", "broker.session.timeout.ms", "9000").await;
        let joins = begin(&world.machine(2), 2, 2).await.expect("it joins");
        assert_eq!(joins.settings().session_timeout_ms, 9_000);
    });
}

#[test]
fn a_two_node_cluster_has_one_voter_until_a_third_node_joins() {
    let world = TestRuntime::new(32);
    world.block_on(async {
        let mut nodes = start_all(&world, 3).await;
        give_control(&world, &nodes, 1).await;
        let quorum = Arc::clone(&nodes[0].broker);
        let voters = || {
            let members = quorum.metadata().quorum().status().members;
            let voters = members.iter().filter(|member| member.is_voter);
            voters.map(|member| member.id.0).collect::<Vec<u32>>()
        };
        until(&world, "all vote", || voters() == [1, 2, 3]).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        set(&mut client, "3", "broker.drained", "true").await;
        let gone = nodes.pop().expect("there are three");
        drop(gone.broker);
        gone.runtime.sim_disk().kill();
        gone.runtime.sim_disk().wipe();
        let machine = gone.runtime.kill();
        let state = || quorum.metadata().state();
        until(&world, "broker 3 is fenced", || {
            state().broker(BrokerId(3)).is_some_and(|one| one.fenced)
        })
        .await;
        let remove = UnregisterBrokerRequest::default().with_broker_id(3.into());
        client.send(ApiKey::UnregisterBroker, 0, &remove).await;
        let response: UnregisterBrokerResponse = client.receive(ApiKey::UnregisterBroker, 0).await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        assert_eq!(voters(), [1]);

        // A new machine reuses the node id, but does not inherit its dynamic configs.
        let _third = begin(&machine, 3, 3).await.expect("it joins");
        until(&world, "all vote again", || voters() == [1, 2, 3]).await;
        assert!(state().broker_configs(BrokerId(3)).is_empty());
    });
}
