//! Client-visible behaviour while the disk is full or failing, and after it recovers.

use std::time::Duration;

use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::create_topics_request::CreatableTopic;
use highwater_protocol_kafka::message::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::*;
use highwater_sim_runtime::{Tear, TestRuntime};

use crate::support::{self, KafkaClient, batch_of, name, start};

const NONE: i16 = 0;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const REQUEST_TIMED_OUT: i16 = 7;
const KAFKA_STORAGE_ERROR: i16 = 56;

async fn create(client: &mut KafkaClient, topic: &str) -> i16 {
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(2)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(1000);
    client.send(ApiKey::CreateTopics, 5, &request).await;
    let response: CreateTopicsResponse = client.receive(ApiKey::CreateTopics, 5).await;
    response.topics[0].error_code
}

async fn delete(client: &mut KafkaClient, topic: &str) -> i16 {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![name(topic)])
        .with_timeout_ms(1000);
    client.send(ApiKey::DeleteTopics, 5, &request).await;
    let response: DeleteTopicsResponse = client.receive(ApiKey::DeleteTopics, 5).await;
    response.responses[0].error_code
}

/// Sends DeleteRecords. Returns the error code and the log start offset.
async fn trim(client: &mut KafkaClient, topic: &str, to: i64) -> (i16, i64) {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(0)
        .with_offset(to);
    let topic = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(1000);
    client.send(ApiKey::DeleteRecords, 2, &request).await;
    let response: DeleteRecordsResponse = client.receive(ApiKey::DeleteRecords, 2).await;
    let part = &response.topics[0].partitions[0];
    (part.error_code, part.low_watermark)
}

async fn exists(client: &mut KafkaClient, topic: &str) -> bool {
    let request = MetadataRequest::default().with_topics(None);
    client.send(ApiKey::Metadata, 9, &request).await;
    let response: MetadataResponse = client.receive(ApiKey::Metadata, 9).await;
    let mut names = response.topics.iter().flat_map(|topic| &topic.name);
    names.any(|name| name.as_str() == topic)
}

async fn commit(client: &mut KafkaClient, offset: i64) -> i16 {
    commit_in(client, "g", offset).await
}

async fn commit_in(client: &mut KafkaClient, group: &str, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    client.send(ApiKey::OffsetCommit, 5, &request).await;
    let response: OffsetCommitResponse = client.receive(ApiKey::OffsetCommit, 5).await;
    response.topics[0].partitions[0].error_code
}

#[test]
fn group_writes_are_rate_limited_on_a_nearly_full_disk() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(create(&mut client, "t").await, NONE);
        let large = "g".repeat(30_000);
        assert_eq!(commit_in(&mut client, &large, 1).await, NONE);
        world.sim_disk().set_free(120 << 20);
        world.sleep(Duration::from_secs(2)).await;
        let mut accepted = 0;
        while commit_in(&mut client, &large, 2).await == NONE {
            accepted += 1;
            assert!(accepted < 600, "the writes are not limited");
        }
        assert!(accepted > 250, "only {accepted} commits were accepted");
        world.sleep(Duration::from_secs(2)).await;
        assert_eq!(commit_in(&mut client, &large, 2).await, NONE);
    });
}

/// For many amounts of free space: a topic that was created on a full disk works once space is
/// free.
#[test]
fn a_topic_partly_created_on_a_full_disk_works_once_space_is_free() {
    let mut half_made = 0;
    for free in (0..1_500).step_by(25) {
        let world = TestRuntime::new(free);
        half_made += world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            assert_eq!(create(&mut client, "t").await, NONE);
            world.sim_disk().set_free(free);
            let created = create(&mut client, "u").await;
            let committed = commit(&mut client, 1).await;
            let exists = exists(&mut client, "u").await;
            assert_eq!(created == NONE, exists, "{free} bytes free");
            world.sim_disk().set_free(1 << 30);
            world.sleep(Duration::from_secs(6)).await;
            if exists {
                let produced = client.produce("u", &batch_of(&["a"])).await;
                assert_eq!(produced.error_code, NONE, "{free} bytes free");
            }
            assert_eq!(commit(&mut client, 2).await, NONE, "{free} bytes free");
            u64::from(exists && committed != NONE) + world.marked("partition.reopened")
        });
    }
    assert!(half_made > 10, "only {half_made} partial creations");
}

/// However many fsyncs fail, a topic that was reported as unknown never reappears.
#[test]
fn a_topic_reported_as_unknown_does_not_reappear() {
    for failures in 1..=8 {
        let world = TestRuntime::new(u64::from(failures));
        let reported = world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            world.sim_disk().fail_syncs(failures);
            let created = create(&mut client, "t").await;
            assert!([NONE, KAFKA_STORAGE_ERROR].contains(&created), "{created}");
            delete(&mut client, "t").await
        });
        let world = world.power_loss(Tear {
            unit: 1,
            keep_percent: 100,
        });
        world.sim_disk().fail_syncs(0);
        world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            let exists = exists(&mut client, "t").await;
            match reported {
                NONE | UNKNOWN_TOPIC_OR_PARTITION => assert!(!exists, "{failures} failed syncs"),
                undecided => assert_eq!(undecided, KAFKA_STORAGE_ERROR),
            }
        });
    }
}

/// A change that is committed after its client got an error still takes effect.
#[test]
fn a_topic_whose_creation_commits_late_accepts_writes() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        world.sim_disk().fail_syncs(2);
        assert_eq!(create(&mut client, "t").await, KAFKA_STORAGE_ERROR);
        world.sleep(Duration::from_secs(1)).await;
        assert!(exists(&mut client, "t").await, "it was appended");
        let produced = client.produce("t", &batch_of(&["a"])).await;
        assert_eq!(produced.error_code, NONE);
    });
}

/// DeleteRecords is not acknowledged while the disk has no space for the new log start offset,
/// however often it is retried. Once it is acknowledged, a power loss restores no deleted record.
#[test]
fn a_deletion_of_records_is_acknowledged_when_it_is_durable() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        for value in ["a", "b", "c"] {
            assert_eq!(
                client.produce("t", &batch_of(&[value])).await.error_code,
                NONE
            );
        }
        world.sim_disk().set_free(0);
        // Until the broker has measured the volume, the journal takes the deletion.
        world.sleep(std::time::Duration::from_secs(5)).await;
        for _ in 0..3 {
            let (code, _) = trim(&mut client, "t", 2).await;
            assert_eq!(code, KAFKA_STORAGE_ERROR);
        }
        world.sim_disk().set_free(1 << 30);
        assert_eq!(trim(&mut client, "t", 2).await, (NONE, 2));
    });
    let world = world.power_loss(Tear {
        unit: 1,
        keep_percent: 0,
    });
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(trim(&mut client, "t", 0).await, (NONE, 2));
    });
}

/// An fsync fails, and the next startup finds a full disk. The records that the broker then serves
/// survive a power loss, because recovery rewrites and fsyncs them first.
#[test]
fn records_served_after_a_startup_on_a_full_disk_are_durable() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let acked = client.produce("t", &batch_of(&["a"])).await;
        assert_eq!(acked.error_code, NONE);
        world.sim_disk().fail_syncs(1);
        // Too large for the journal, so that the fsync of the segment fails.
        let rejected = client
            .produce("t", &batch_of(&[&"b".repeat(300_000)]))
            .await;
        assert_eq!(rejected.error_code, REQUEST_TIMED_OUT);
    });
    let world = world.kill();
    world.sim_disk().set_free(0);
    let read = world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        world.sleep(Duration::from_secs(1)).await;
        client.read("t", 0).await
    });
    assert_eq!(read[0], (0, "a".to_owned()));
    let world = world.power_loss(Tear {
        unit: 1,
        keep_percent: 0,
    });
    world.sim_disk().set_free(1 << 30);
    let again = world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.read("t", 0).await
    });
    assert_eq!(again, read);
}

/// A bit flips on disk: fetches of that record get an error that clients report, and all other
/// records are served.
#[test]
fn a_corrupt_record_returns_corrupt_message_and_the_others_are_served() {
    const CORRUPT_MESSAGE: i16 = 2;
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        for value in ["a", "damaged", "c"] {
            let code = client.produce("t", &batch_of(&[value])).await.error_code;
            assert_eq!(code, NONE);
        }
        broker.stop().await.expect("a healthy disk");
    });
    let world = world.kill();
    let content = world.disk().read("t-0/0.msg").expect("the segment");
    let at = content.windows(7).position(|bytes| bytes == b"damaged");
    let at = at.expect("the value") as u64;
    assert!(world.sim_disk().corrupt("t-0/0.msg", at, 3));
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for (offset, code) in [
            (0, NONE),
            (1, CORRUPT_MESSAGE),
            (2, NONE),
            (1, CORRUPT_MESSAGE),
        ] {
            client.send_fetch("t", offset, 0).await;
            let data = client.fetched().await;
            assert_eq!(data.error_code, code, "offset {offset}");
            assert_eq!(support::values(&data).len(), usize::from(code == NONE));
        }
        let code = client.produce("t", &batch_of(&["d"])).await.error_code;
        assert_eq!(code, NONE);
        world.sleep(Duration::from_secs(10)).await;
        assert_eq!(broker.server().health().codes(), ["corrupt_replicas"]);
    });
}

/// A partition's directory was removed: no offset is assigned twice, and startup reports the loss.
#[test]
fn a_partition_that_lost_its_directory_resumes_after_the_acknowledged_offsets() {
    for stops in [true, false] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let (broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            client.auto_create("t").await;
            let code = client.produce("t", &batch_of(&["a", "b"])).await.error_code;
            assert_eq!(code, NONE);
            // A checkpoint is written every two seconds.
            world.sleep(Duration::from_secs(3)).await;
            if stops {
                broker.stop().await.expect("a healthy disk");
            }
        });
        let world = world.kill();
        world.disk().remove_dir("t-0").expect("it is there");
        world.block_on(async {
            let (_broker, report, address) = start(&world).await;
            assert_eq!(report.notable.len(), 1, "stopped: {stops}");
            let mut client = KafkaClient::connect(&world, &address).await;
            let produced = client.produce("t", &batch_of(&["c"])).await;
            assert_eq!((produced.error_code, produced.base_offset), (NONE, 2));
        });
    }
}

#[test]
fn a_failure_is_logged_with_its_reason_and_its_repetition_is_not() {
    let world = TestRuntime::new(20);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let mut reported = Vec::new();
        // A smaller batch would be acknowledged from the journal before its write fails.
        let value = "a".repeat(40_000);
        for _ in 0..5 {
            world.sim_disk().fail_appends(1);
            let rejected = client.produce("t", &batch_of(&[&value])).await;
            assert_eq!(rejected.error_code, REQUEST_TIMED_OUT);
            world.sleep(Duration::from_secs(2)).await;
            reported.extend(world.take_log());
        }
        reported.retain(|line| line.starts_with("partition t-0"));
        assert!(
            reported.len() == 2
                && reported[0].contains("is offline until it recovers: cannot append")
                && reported[1].contains("recovered"),
            "{reported:#?}"
        );
    });
}

#[test]
fn a_removal_that_fails_shows_in_health_and_is_retried() {
    for is_recreated in [false, true] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let (broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            assert_eq!(create(&mut client, "t").await, NONE);
            world.sim_disk().set_faults(|it| it.fails_removals = true);
            assert_eq!(delete(&mut client, "t").await, NONE);
            world.sleep(Duration::from_secs(12)).await;
            assert_eq!(broker.server().health().codes(), ["deletion_failing"]);

            world.sim_disk().set_faults(|it| it.fails_removals = false);
            if is_recreated {
                assert_eq!(create(&mut client, "t").await, NONE);
                assert_eq!(
                    client.produce("t", &batch_of(&["a"])).await.error_code,
                    NONE
                );
            }
            world.sleep(Duration::from_secs(12)).await;
            assert!(broker.server().health().is_ok());
            assert_eq!(world.disk().list("t-0").is_ok(), is_recreated);
        });
    }
}
