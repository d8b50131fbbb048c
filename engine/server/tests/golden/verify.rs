//! Reads back everything that the generator of a level wrote.

use highwater_protocol_kafka::batch;
use highwater_protocol_kafka::message::messages::*;
use highwater_protocol_mqtt::{Ack, ReasonCode};
use highwater_recovery::{RestoreOptions, restore};
use highwater_runtime::ObjectsConfig;

use super::*;
use crate::groups::committed_when_loaded;
use crate::groups::transactions::{Producer, read_committed};
use crate::mqtt_security::client::{clean, stored};
use crate::support::consumer::assignment;

/// Without the log cleaner, a gap in the offsets proves that the files were compacted.
const SETTINGS: &[(&str, &str)] = &[("log.cleaner.enable", "false")];

pub(super) fn all(files: &Files, level: ClusterLevel) {
    data_directory(files, level);
    // As after a power loss, only the journal has the whole last record.
    let mut torn = files.clone();
    let segment = torn.get_mut("data/plain-0/0.msg").unwrap();
    segment.truncate(segment.len() - 100);
    torn.remove(&format!("data/{}", highwater_log::PAGE_CACHE_TRUST_FILE));
    data_directory(&torn, level);
    backup(files, level);
}

/// Like [`machine_with_store`], with the data directory on its disk.
pub(super) fn machine_with_data(files: &Files) -> TestRuntime {
    let machine = machine_with_store(files);
    for (path, content) in files
        .iter()
        .filter_map(|(path, it)| Some((path.strip_prefix("data/")?, it)))
    {
        for (at, _) in path
            .match_indices('/')
            .filter(|(at, _)| machine.disk().list(&path[..*at]).is_err())
        {
            machine.disk().create_dir(&path[..at]).unwrap();
        }
        machine
            .disk()
            .create(path)
            .unwrap()
            .append(&[content])
            .unwrap();
    }
    machine.kill()
}

fn data_directory(files: &Files, level: ClusterLevel) {
    let machine = machine_with_data(files);
    machine.block_on(Box::pin(async {
        let (broker, mut client) = start(&machine, SETTINGS).await;
        let report = broker.report();
        assert!(
            !report.is_new && !report.was_clean && report.truncated_bytes == 0,
            "{report:?}"
        );
        assert_eq!(
            (
                machine.marked("journal.replayed"),
                machine.marked("journal.corrupt")
            ),
            (1, 0)
        );
        let partition = |topic| broker.partition_by_name(topic, 0).unwrap();
        assert!(
            partition("packed").with_log(|log| log.segments().any(|it| it.packed_bytes.is_some()))
        );
        assert_eq!(partition("tiered").offsets().start.0, 20);
        metadata_and_records(&broker, &mut client, level, 21).await;
        group_members(&mut client).await;
        open_transaction(&broker, &mut client).await;
        mqtt_sessions(&broker, "PUBCOMP 7 00").await;
    }));
}

/// A machine whose data directory was restored from the backup.
pub(super) fn restored_machine(files: &Files) -> TestRuntime {
    let machine = machine_with_store(files);
    let options = RestoreOptions {
        store: ObjectsConfig {
            url: STORE_URL.to_owned(),
            ..ObjectsConfig::default()
        },
        tier_store: None,
        cluster_id: None,
        backup: None,
        topics: Vec::new(),
        node_id: highwater_types::BrokerId(1),
        is_drill: false,
        salvages: false,
        checks_space: true,
        supported: highwater_types::LevelRange::RELEASED,
    };
    machine
        .block_on(restore(&machine, &options, &|_, _| true))
        .unwrap();
    machine.kill()
}

fn backup(files: &Files, level: ClusterLevel) {
    let machine = restored_machine(files);
    machine.block_on(Box::pin(async {
        let (broker, mut client) = start(&machine, SETTINGS).await;
        metadata_and_records(&broker, &mut client, level.max(ClusterLevel::UPTIME), 20).await;
        assert_eq!(
            read_committed(&mut client).await,
            (vec!["committed".to_owned()], false)
        );
        // A restore discards the packet ids that wait for PUBREL.
        mqtt_sessions(&broker, "PUBCOMP 7 92").await;
    }));
}

/// A machine with an empty disk, whose wall clock is a few minutes past the generator's.
fn machine_with_store(files: &Files) -> TestRuntime {
    let machine = TestRuntime::new(2);
    machine.step_wall_ms(300_000);
    for (path, content) in files {
        if let Some(key) = path.strip_prefix("objects/") {
            machine
                .sim_objects()
                .insert(&format!("{STORE_URL}/{key}"), content.clone().into());
        }
    }
    machine
}

async fn metadata_and_records(
    broker: &TestBroker,
    client: &mut KafkaClient,
    level: ClusterLevel,
    plain_end: i64,
) {
    let state = broker.metadata().state();
    assert_eq!(
        (broker.level(), &broker.report().offline[..]),
        (level, &[][..])
    );
    assert_eq!(Vec::from_iter(state.acls().iter().cloned()), [acl()]);
    assert_eq!(state.topic("plain").unwrap().configs["retention.ms"], "-1");
    for (topic, offsets) in [
        ("plain", 0..plain_end),
        ("packed", 0..20),
        ("compacted", 17..20),
        ("tiered", 0..20),
    ] {
        assert_eq!(read(client, topic).await, records(offsets), "{topic}");
    }
    for (topic, offset) in [("plain", 5), ("t", 1)] {
        assert_eq!(
            committed_when_loaded(broker.machine(), client, topic).await,
            offset
        );
    }
    assert_eq!(
        state.group_configs("share")["share.auto.offset.reset"],
        "earliest"
    );
    share_state(broker).await;
}

async fn share_state(broker: &TestBroker) {
    let client = KafkaClient::connect(broker.machine(), &broker.kafka_address()).await;
    let mut member = ShareConsumer::new(client, "share", "m", "packed").await;
    let mut acquired = member.take().await.acquired;
    acquired.extend(member.fetch(500).await.acquired);
    assert_eq!(acquired, [(3, 4, 2), (18, 19, 2)]);
}

pub(super) async fn read(client: &mut KafkaClient, topic: &str) -> Vec<WireRecord> {
    let (mut records, mut next) = (Vec::new(), 0);
    for _ in 0..100 {
        client.send_fetch(topic, next, 200).await;
        let data = client.fetched().await;
        assert_eq!(data.error_code, 0, "{topic}");
        for batch in batch::read(&data.records.unwrap_or_default()).unwrap() {
            next = batch.header.base_offset + i64::from(batch.header.last_offset_delta) + 1;
            records.extend(batch.records);
        }
        if next == data.high_watermark {
            return records;
        }
    }
    panic!("{topic} ends at {next}, below its high watermark");
}

async fn group_members(client: &mut KafkaClient) {
    let request = DescribeGroupsRequest::default().with_groups(vec![GroupId("classic".into())]);
    client.send(ApiKey::DescribeGroups, 5, &request).await;
    let group = client
        .receive::<DescribeGroupsResponse>(ApiKey::DescribeGroups, 5)
        .await
        .groups
        .remove(0);
    assert_eq!(
        (&*group.group_state, &group.members[0].member_assignment),
        ("Stable", &assignment(&["plain"], &[0]))
    );

    let member = client.consumer_group("g").await.members.remove(0);
    assert_eq!(member.assignment.topic_partitions.len(), 2);
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId("g".into()))
        .with_member_id("m".into())
        .with_member_epoch(member.member_epoch);
    // Another value of `topics_hash` would increase the epoch.
    let response = client.heartbeat(&request).await;
    assert_eq!(
        (response.error_code, response.member_epoch),
        (0, member.member_epoch)
    );
}

async fn open_transaction(broker: &TestBroker, client: &mut KafkaClient) {
    assert_eq!(
        read_committed(client).await,
        (vec!["committed".to_owned()], true)
    );
    let mut producer = Producer::resume(broker.machine(), &broker.kafka_address()).await;
    assert_eq!(producer.end(true).await, 0);
    pass(broker, 1).await;
    assert_eq!(read_committed(client).await.0, ["committed", "open"]);
    assert_eq!(
        committed_when_loaded(broker.machine(), client, "t").await,
        3
    );
}

/// Every client logs in with the stored credential.
async fn mqtt_sessions(broker: &TestBroker, pubcomp: &str) {
    connect(
        broker,
        Connect {
            password: Some(b"wrong"),
            ..clean(USER, "")
        },
        "CONNACK 86",
    )
    .await;
    // The will is published after its grace period.
    pass(broker, 120).await;
    let resume = |client_id| connect(broker, stored(USER, client_id), "CONNACK 00 present");
    let mut publisher = resume("publisher").await;
    publisher
        .send(Packet::PubRel(Ack::new(7, ReasonCode::SUCCESS)))
        .await;
    assert_eq!(publisher.next().await, pubcomp);
    assert_eq!(
        resume("subscriber").await.sorted().await,
        ["a/in-flight", "a/queued", "a/will"]
    );
    assert_eq!(resume("member").await.rest().await, ["a/queued"]);
    let mut new = connect(broker, clean(USER, ""), "CONNACK 00").await;
    assert_eq!(new.subscribe(&["a/#"], 1).await, "SUBACK [01]");
    assert_eq!(new.rest().await, ["a/queued"], "the retained messages");
}
