//! An oversized request for the controller is rejected by the broker that receives it.

use highwater_protocol_kafka::message::messages as m;
use kafka_protocol::protocol::Request;

use super::*;

const POLICY_VIOLATION: i16 = 44;

async fn call<Q: Request>(client: &mut KafkaClient, version: i16, request: Q) -> Q::Response {
    let key = ApiKey::try_from(Q::KEY).expect("a known API");
    client.send(key, version, &request).await;
    client.receive(key, version).await
}

fn too_many<T: Clone + Default>() -> Vec<T> {
    vec![T::default(); 10_001]
}

async fn assert_oversized_requests_are_rejected(client: &mut KafkaClient) {
    let topic = CreatableTopic::default;
    let replicas =
        CreatableReplicaAssignment::default().with_broker_ids(vec![m::BrokerId(1); 99_999]);
    for (topics, limit) in [
        (too_many(), "10000 entries"),
        (
            vec![topic().with_assignments(vec![replicas])],
            "100000 array elements",
        ),
        (
            vec![topic().with_name(name(&"n".repeat(30_000))); 280],
            "8388608 bytes",
        ),
    ] {
        let (count, why) = (topics.len(), format!("A request may have at most {limit}."));
        let response = call(
            client,
            4,
            CreateTopicsRequest::default().with_topics(topics),
        )
        .await;
        assert_eq!(response.topics.len(), count);
        for result in response.topics {
            assert_eq!(result.error_code, POLICY_VIOLATION);
            assert_eq!(result.error_message.as_deref(), Some(&*why));
        }
    }
    macro_rules! rejects {
        ($request:ident, $version:expr, $with:ident, $results:ident) => {
            let response = call(client, $version, m::$request::default().$with(too_many())).await;
            assert_eq!(response.$results[0].error_code, POLICY_VIOLATION);
        };
    }
    rejects!(DeleteTopicsRequest, 1, with_topic_names, responses);
    rejects!(DeleteTopicsRequest, 6, with_topics, responses);
    rejects!(CreatePartitionsRequest, 0, with_topics, results);
    rejects!(AlterConfigsRequest, 0, with_resources, responses);
    rejects!(IncrementalAlterConfigsRequest, 1, with_resources, responses);
    rejects!(AlterClientQuotasRequest, 0, with_entries, entries);
    rejects!(CreateAclsRequest, 1, with_creations, results);
    rejects!(DeleteAclsRequest, 1, with_filters, filter_results);
    rejects!(AlterUserScramCredentialsRequest, 0, with_deletions, results);

    let topic = m::elect_leaders_request::TopicPartitions::default().with_partitions(too_many());
    let request = m::ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
    assert_eq!(call(client, 2, request).await.error_code, POLICY_VIOLATION);
    let topic = m::alter_partition_reassignments_request::ReassignableTopic::default();
    let topics = vec![topic.with_partitions(too_many())];
    let request = m::AlterPartitionReassignmentsRequest::default().with_topics(topics);
    assert_eq!(call(client, 0, request).await.error_code, POLICY_VIOLATION);
}

#[test]
fn a_single_node_rejects_oversized_requests() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let _nodes = start_all(&world, 1).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        assert_oversized_requests_are_rejected(&mut client).await;
    });
}

#[test]
fn a_broker_forwards_a_request_at_the_limit_and_rejects_larger_ones_itself() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let other = nodes
            .iter()
            .position(|it| !it.broker.metadata().is_controller());
        let other = nodes.remove(other.expect("there is one controller"));
        let address = other.broker.kafka_address();
        let mut client = KafkaClient::connect(&world.machine(9), &address).await;
        let names = (1..10_000).map(|number| name(&number.to_string()));
        let names = names.chain([name("t")]).collect();
        let response = call(
            &mut client,
            1,
            m::DeleteTopicsRequest::default().with_topic_names(names),
        )
        .await;
        assert!(response.responses.iter().any(|it| it.error_code == 0));

        // From now on a forwarded request would time out.
        nodes.into_iter().for_each(|it| drop(it.runtime.kill()));
        assert_oversized_requests_are_rejected(&mut client).await;
    });
}
