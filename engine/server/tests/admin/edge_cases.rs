//! Responses to rare requests, as Apache Kafka 4.3.1 gives them.

use highwater_protocol_kafka::message::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::protocol::Request;

use super::*;

/// Runs `test` against a broker that has the topic `t` with one record.
fn with_topic(test: impl AsyncFnOnce(&TestRuntime, &mut KafkaClient)) {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[("data_dir", "/data")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        test(&world, &mut client).await;
    });
}

async fn call<Q: Request>(client: &mut KafkaClient, version: i16, request: &Q) -> Q::Response {
    let key = ApiKey::try_from(Q::KEY).expect("a known API");
    client.send(key, version, request).await;
    client.receive(key, version).await
}

/// A fetch of these partitions of `t` from offset 0.
fn fetch_of(indexes: &[i32]) -> FetchRequest {
    let partitions = indexes.iter().map(|index| {
        FetchPartition::default()
            .with_partition(*index)
            .with_partition_max_bytes(1 << 20)
    });
    let topic = FetchTopic::default().with_topic(name("t"));
    FetchRequest::default().with_topics(vec![topic.with_partitions(partitions.collect())])
}

#[test]
fn list_config_resources_returns_the_requested_types() {
    with_topic(async |_, client| {
        for (version, types, code, expected) in [
            (0, vec![], 0, vec![]),
            (1, vec![], 0, vec![(BROKER, "1"), (TOPIC, "t")]),
            (1, vec![TOPIC, TOPIC, 32], 0, vec![(TOPIC, "t")]),
            (1, vec![TOPIC, 3], 35, vec![]),
        ] {
            let request = ListConfigResourcesRequest::default().with_resource_types(types);
            let response = call(client, version, &request).await;
            let listed = response.config_resources.iter();
            let listed: Vec<_> = listed
                .map(|one| (one.resource_type, one.resource_name.as_str()))
                .collect();
            assert_eq!(
                (response.error_code, listed),
                (code, expected),
                "{request:?}"
            );
        }
    });
}

#[test]
fn a_replica_can_be_moved_only_to_the_directory_that_it_is_in() {
    with_topic(async |_, client| {
        for (path, index, code) in [("/data", 0, 0), ("/data", 1, 3), ("/other", 0, 57)] {
            let topic = AlterReplicaLogDirTopic::default()
                .with_name(name("t"))
                .with_partitions(vec![index]);
            let directory = AlterReplicaLogDir::default()
                .with_path(text(path))
                .with_topics(vec![topic]);
            let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
            let response = call(client, 2, &request).await;
            assert_eq!(
                response.results[0].partitions[0].error_code, code,
                "{path} {index}"
            );
        }
    });
}

#[test]
fn a_wrong_session_epoch_gets_no_session_id_and_keeps_the_session() {
    with_topic(async |_, client| {
        let id = call(client, 12, &fetch_of(&[0]).with_session_epoch(0))
            .await
            .session_id;
        assert_ne!(id, 0);
        for (epoch, expected) in [(7, (71, 0)), (1, (0, id))] {
            let request = fetch_of(&[0]).with_session_id(id).with_session_epoch(epoch);
            let response = call(client, 12, &request).await;
            assert_eq!((response.error_code, response.session_id), expected);
        }
    });
}

#[test]
fn a_fetch_response_lists_unknown_partitions_last() {
    with_topic(async |_, client| {
        let response = call(client, 12, &fetch_of(&[9, 0, 8])).await;
        let partitions = response.responses[0].partitions.iter();
        let listed: Vec<_> = partitions
            .map(|one| (one.partition_index, one.error_code))
            .collect();
        assert_eq!(listed, [(0, 0), (9, 3), (8, 3)]);
    });
}

#[test]
fn a_fetch_does_not_wait_for_more_bytes_than_it_may_return() {
    with_topic(async |world, client| {
        let request = fetch_of(&[0])
            .with_min_bytes(10_000)
            .with_max_bytes(50)
            .with_max_wait_ms(6_000);
        let begun = world.mono();
        call(client, 12, &request).await;
        assert!(world.mono() - begun < Duration::from_secs(1));
    });
}

#[test]
fn an_invalid_cursor_fails_every_requested_topic() {
    with_topic(async |_, client| {
        for (topic, index, code) in [("t", 0, 0), ("t", -1, 42), ("s", 0, 42)] {
            let cursor = Cursor::default()
                .with_topic_name(name(topic))
                .with_partition_index(index);
            let request = DescribeTopicPartitionsRequest::default()
                .with_topics(vec![TopicRequest::default().with_name(name("t"))])
                .with_cursor(Some(cursor));
            let response = call(client, 0, &request).await;
            assert_eq!(response.topics[0].error_code, code, "{topic} {index}");
        }
    });
}

#[test]
fn describe_quorum_knows_only_the_metadata_partition() {
    use describe_quorum_request::{PartitionData, TopicData};
    with_topic(async |_, client| {
        let metadata = "__cluster_metadata";
        for (topic, index, code) in [(metadata, 0, 0), (metadata, 1, 3), ("t", 0, 3)] {
            let asked = TopicData::default()
                .with_topic_name(name(topic))
                .with_partitions(vec![PartitionData::default().with_partition_index(index)]);
            let request = DescribeQuorumRequest::default().with_topics(vec![asked]);
            let described = call(client, 0, &request).await.topics.remove(0);
            assert_eq!(described.topic_name, name(topic));
            assert_eq!(described.partitions[0].error_code, code, "{topic} {index}");
        }
    });
}

#[test]
fn a_group_can_be_deleted_after_the_only_topic_that_it_had_offsets_for() {
    with_topic(async |world, client| {
        let group = GroupId(text("g"));
        let find = FindCoordinatorRequest::default().with_key(text("g"));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![OffsetCommitRequestPartition::default()]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(group.clone())
            .with_topics(vec![topic]);
        call(client, 2, &find).await;
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            call(client, 7, &commit).await.topics[0].partitions[0].error_code,
            0
        );
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);
        assert_eq!(call(client, 5, &delete).await.responses[0].error_code, 0);
        world.sleep(Duration::from_secs(1)).await;
        let delete = DeleteGroupsRequest::default().with_groups_names(vec![group]);
        for code in [0, 69] {
            assert_eq!(call(client, 2, &delete).await.results[0].error_code, code);
        }
    });
}

#[test]
fn the_version_decides_whether_an_empty_topic_is_an_unknown_name_or_an_unknown_id() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let topic = fetch_request::FetchTopic::default().with_partitions(vec![Default::default()]);
        let fetch = FetchRequest::default().with_topics(vec![topic]);
        let topic = produce_request::TopicProduceData::default()
            .with_partition_data(vec![Default::default()]);
        let produce = ProduceRequest::default()
            .with_acks(1)
            .with_topic_data(vec![topic]);
        for (version, code) in [(4, 3), (12, 3), (13, 100)] {
            client.send(ApiKey::Fetch, version, &fetch).await;
            let fetched: FetchResponse = client.receive(ApiKey::Fetch, version).await;
            assert_eq!(fetched.responses[0].partitions[0].error_code, code);
            client.send(ApiKey::Produce, version, &produce).await;
            let produced: ProduceResponse = client.receive(ApiKey::Produce, version).await;
            assert_eq!(
                produced.responses[0].partition_responses[0].error_code,
                code
            );
        }
    });
}
