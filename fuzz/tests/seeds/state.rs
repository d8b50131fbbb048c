//! Seeds from the internal topics of a broker that has served Kafka and MQTT clients.

use std::time::Duration;

use highwater_protocol_kafka::message::messages::join_group_request::JoinGroupRequestProtocol;
use highwater_protocol_kafka::message::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::sync_group_request::SyncGroupRequestAssignment;
use highwater_protocol_kafka::message::messages::*;
use highwater_protocol_mqtt::{Packet, Publish, Version};
use highwater_record::{FrameView, SegmentHeader};
use highwater_testbed::{TestCluster, TestRuntime, message, topic_name};
use highwater_types::Position;

use crate::Seeds;
use crate::clients::{ASSIGNMENT, PROPERTIES, SUBSCRIPTION, connect};

pub fn add(seeds: &mut Seeds) {
    seeds.add_parts("raft-log", &highwater_quorum::fuzz::raft_log_sample());
    for commit in highwater_metadata::fuzz::samples() {
        seeds.add("metadata-records", commit);
    }
    let runtime = TestRuntime::new(1);
    let disk = runtime.block_on(async {
        let cluster = TestCluster::start(
            &runtime,
            1,
            &[
                ("mqtt.presence.enable", "true"),
                ("mqtt.listeners", "0.0.0.0:1883"),
            ],
        )
        .await;
        use_kafka(&runtime, &cluster).await;
        use_mqtt(&runtime, &cluster).await;
        cluster
            .broker(1)
            .server()
            .stop()
            .await
            .expect("the disk works");
        cluster.broker(1).machine().disk().clone()
    });
    for entry in disk.list("").expect("a directory") {
        if !entry.is_dir {
            seeds.add_if_accepted("small-file", &disk.read(&entry.name).expect("a file"));
            continue;
        }
        let decoder = match entry.name.split('-').next() {
            Some("__consumer_offsets") => "group-records",
            Some("__transaction_state") => "transaction-records",
            Some("__mqtt_sessions") => "session-records",
            Some("__mqtt_retained") => "retained-record",
            _ => continue,
        };
        for file in disk
            .list(&entry.name)
            .expect("a directory")
            .iter()
            .filter(|it| it.name.ends_with(".msg"))
        {
            let content = disk
                .read(&format!("{}/{}", entry.name, file.name))
                .expect("a file");
            segment(seeds, decoder, &content[SegmentHeader::LEN..]);
        }
    }
}

fn segment(seeds: &mut Seeds, decoder: &str, mut frames: &[u8]) {
    let mut records = Vec::new();
    while let Some(frame) = FrameView::decode(frames, Position(0)).expect("valid") {
        let bytes = frames
            .split_off(..frame.frame_len)
            .expect("a complete frame");
        let (Some(key), value) = (frame.key, frame.value.unwrap_or_default()) else {
            continue;
        };
        if decoder == "retained-record" {
            seeds.add(decoder, bytes);
            continue;
        }
        records.extend([key, value]);
        seeds.add_parts(decoder, &[key, value]);
        seeds.add_parts(decoder, &records);
        if decoder == "session-records" {
            session_fields(seeds, value);
        }
    }
}

/// Finds the front end's length-prefixed fields in a record of the session coordinator.
fn session_fields(seeds: &mut Seeds, value: &[u8]) {
    let fields = (0..value.len()).filter_map(|at| {
        let (len, rest) = value[at..].split_first_chunk()?;
        rest.get(..u32::from_be_bytes(*len) as usize)
    });
    for field in fields {
        for decoder in ["session-progress", "session-will", "shared-group"] {
            seeds.add_if_accepted(decoder, field);
        }
        // A list of one subscription, with the filter `#`.
        seeds.add_if_accepted(
            "session-subscriptions",
            &[b"\0\0\0\x01\0\0\0\x01#", field].concat(),
        );
    }
}

async fn use_kafka(runtime: &TestRuntime, cluster: &TestCluster) {
    let mut client = cluster.kafka_client(1).await;
    macro_rules! call {
        ($key:ident $version:literal, $request:expr => $response:ty) => {{
            client.send(ApiKey::$key, $version, &$request).await;
            client.receive::<$response>(ApiKey::$key, $version).await
        }};
    }
    client.auto_create("t").await;
    for key_type in [0, 1] {
        let find = FindCoordinatorRequest::default()
            .with_key("a".into())
            .with_key_type(key_type);
        call!(FindCoordinator 1, find => FindCoordinatorResponse);
    }
    runtime.sleep(Duration::from_secs(1)).await;
    let group = |name: &'static str| GroupId(name.into());
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(group("a"))
        .with_topics(vec![topic]);
    let committed = call!(OffsetCommit 7, commit => OffsetCommitResponse);
    let protocol = JoinGroupRequestProtocol::default()
        .with_name("range".into())
        .with_metadata(SUBSCRIPTION.into());
    let join = JoinGroupRequest::default()
        .with_group_id(group("a"))
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol]);
    let joined = call!(JoinGroup 3, join => JoinGroupResponse);
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(ASSIGNMENT.into());
    let sync = SyncGroupRequest::default()
        .with_group_id(group("a"))
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_assignments(vec![assignment]);
    // This converts the classic group, whose member stays.
    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("a"))
        .with_member_id("m".into())
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]))
        .with_topic_partitions(Some(Vec::new()));
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(TransactionalId("a".into())))
        .with_transaction_timeout_ms(1_000);
    let topic = alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic_name("t"))
        .with_partitions(vec![Default::default()]);
    let alter = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group("s"))
        .with_topics(vec![topic]);
    let share = ShareGroupHeartbeatRequest::default()
        .with_group_id(group("s"))
        .with_member_id("m".into())
        .with_subscribed_topic_names(Some(vec![topic_name("t")]));
    let error_codes = [
        call!(AlterShareGroupOffsets 0, alter => AlterShareGroupOffsetsResponse).error_code,
        call!(ShareGroupHeartbeat 1, share => ShareGroupHeartbeatResponse).error_code,
        committed.topics[0].partitions[0].error_code,
        call!(SyncGroup 2, sync => SyncGroupResponse).error_code,
        call!(ConsumerGroupHeartbeat 1, heartbeat => ConsumerGroupHeartbeatResponse).error_code,
        call!(InitProducerId 1, init => InitProducerIdResponse).error_code,
    ];
    assert_eq!(error_codes, [0; 6]);
}

/// Leaves a session with messages in flight, a shared subscription, and a published will.
async fn use_mqtt(runtime: &TestRuntime, cluster: &TestCluster) {
    let mut client = cluster.mqtt_client(1).await;
    client.send(connect(Version::V5)).await;
    client.next().await;
    client.subscribe(&["a/#", "$share/g/a/#"], 2).await;
    client.stop_acknowledging();
    client
        .send(Packet::Publish(Publish {
            retain: true,
            properties: PROPERTIES,
            ..message("a/b", 2, 1)
        }))
        .await;
    runtime.sleep(Duration::from_secs(5)).await;
    drop(client);
    runtime.sleep(Duration::from_secs(5)).await;
}
