//! Produce and Fetch on a single-node broker, and the data that survives a power loss.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::messages::{
    ApiKey, InitProducerIdRequest, InitProducerIdResponse,
};
use highwater_sim_runtime::{Tear, TestRuntime};

use crate::support::{self, KafkaClient, batch_of, start, start_with, values};

const SYNC: Duration = Duration::from_millis(5);

#[test]
fn acknowledged_records_are_read_back_in_order() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    world.block_on(async {
        let (_broker, report, address) = start(&world).await;
        assert!(report.is_new);
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let first = client.produce("t", &batch_of(&["a", "b"])).await;
        let second = client.produce("t", &batch_of(&["c"])).await;
        assert_eq!((first.error_code, first.base_offset), (0, 0));
        assert_eq!((second.error_code, second.base_offset), (0, 2));
        let read = client.read("t", 0).await;
        assert_eq!(read, [(0, "a".into()), (1, "b".into()), (2, "c".into())]);
    });
}

#[test]
fn acknowledged_records_survive_a_power_loss() {
    let world = TestRuntime::with_sync_time(2, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(
            client.produce("t", &batch_of(&["a", "b"])).await.error_code,
            0
        );
        client
            .send_batch("t", &batch_of(&["never acknowledged"]), -1)
            .await;
    });
    let world = world.power_loss(Tear {
        unit: 7,
        keep_percent: 0,
    });
    world.block_on(async {
        let (_broker, report, address) = start(&world).await;
        assert!(!report.was_clean);
        let mut client = KafkaClient::connect(&world, &address).await;
        let read = client.read("t", 0).await;
        assert_eq!(read[..2], [(0, "a".to_owned()), (1, "b".to_owned())]);
    });
}

#[test]
fn batches_in_flight_on_one_connection_share_a_sync() {
    let world = TestRuntime::with_sync_time(3, Duration::from_millis(100));
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let before = world.mono();
        for value in ["a", "b", "c", "d", "e"] {
            client.send_batch("t", &batch_of(&[value]), -1).await;
        }
        for offset in 0..5 {
            let response = client.produced().await;
            assert_eq!((response.error_code, response.base_offset), (0, offset));
        }
        let took = world.mono() - before;
        assert!(
            took < Duration::from_millis(250),
            "five batches took {took:?}"
        );
    });
}

#[test]
fn a_delayed_fetch_completes_when_a_batch_is_durable() {
    let world = TestRuntime::with_sync_time(4, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut reader = KafkaClient::connect(&world, &address).await;
        reader.auto_create("t").await;
        let before = world.mono();
        reader.send_fetch("t", 0, 10_000).await;
        let mut writer = KafkaClient::connect(&world, &address).await;
        world.sleep(Duration::from_millis(300)).await;
        assert_eq!(writer.produce("t", &batch_of(&["a"])).await.error_code, 0);
        let data = reader.fetched().await;
        assert_eq!(values(&data), [(0, "a".into())]);
        let took = world.mono() - before;
        assert!(
            took < Duration::from_millis(400),
            "the fetch was woken after {took:?}"
        );
    });
}

#[test]
fn an_empty_fetch_completes_after_max_wait() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let before = world.mono();
        client.send_fetch("t", 0, 500).await;
        assert!(values(&client.fetched().await).is_empty());
        let took = world.mono() - before;
        assert!(
            took >= Duration::from_millis(500),
            "the fetch completed after {took:?}"
        );
    });
}

#[test]
fn a_failed_fsync_has_an_unknown_outcome_and_the_partition_recovers() {
    let world = TestRuntime::with_sync_time(6, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        world.sim_disk().fail_syncs(1);
        assert_eq!(
            client.produce("t", &batch_of(&["b"])).await.error_code,
            7,
            "REQUEST_TIMED_OUT"
        );
        world.sleep(Duration::from_secs(2)).await;
        assert_eq!(client.produce("t", &batch_of(&["c"])).await.error_code, 0);
        let read: Vec<String> = client
            .read("t", 0)
            .await
            .into_iter()
            .map(|(_, v)| v)
            .collect();
        assert_eq!(read.first().map(String::as_str), Some("a"));
        assert_eq!(read.last().map(String::as_str), Some("c"));
    });
    assert_eq!(world.marked("partition.recovered"), 1);
}

#[test]
fn producers_continue_after_a_power_loss_that_lost_all_their_records() {
    let in_memory = [("durability", "replicated")];
    let world = TestRuntime::new(12);
    let batch = |id, sequence| batch_of(&["a"]).with_producer(id, 0, sequence);
    let id = world.block_on(async {
        let (_broker, _, address) = start_with(&world, &in_memory).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        client.send(ApiKey::InitProducerId, 2, &request).await;
        let response: InitProducerIdResponse = client.receive(ApiKey::InitProducerId, 2).await;
        let id = response.producer_id.0;
        for sequence in 0..3 {
            let response = client.produce("t", &batch(id, sequence)).await;
            assert_eq!(response.error_code, 0);
        }
        id
    });
    let world = world.power_loss(Tear {
        unit: 512,
        keep_percent: 0,
    });
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &in_memory).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let response = client.produce("t", &batch(id, 3)).await;
        assert_eq!((response.error_code, response.base_offset), (0, 0));
    });
}

/// The metadata is restored from an older copy that lacks a topic, and clients recreate that topic
/// at once.
#[test]
fn records_of_a_topic_that_restored_metadata_lacks_are_kept() {
    let mut world = TestRuntime::new(13);
    let mut older: Vec<(String, Bytes)> = Vec::new();
    for run in 0..3 {
        if run == 2 {
            world.disk().remove_dir("quorum").expect("it is there");
            world.disk().create_dir("quorum").expect("space");
            for (path, content) in older.iter() {
                let file = world.disk().create(path).expect("space");
                file.append(&[content]).expect("space");
            }
        }
        world.block_on(async {
            let (broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            if run > 0 {
                client.auto_create("t").await;
                let response = client.produce("t", &batch_of(&["a"])).await;
                assert_eq!((response.error_code, response.base_offset), (0, 0));
            }
            broker.stop().await.expect("it stops cleanly");
        });
        world = world.kill();
        if run == 0 {
            let files = world.disk().list("quorum").expect("it is there");
            let paths = files.iter().map(|file| format!("quorum/{}", file.name));
            older
                .extend(paths.map(|path| (path.clone(), world.disk().read(&path).expect("whole"))));
        }
    }
    let dirs = world.disk().list("").expect("a disk");
    let kept = dirs.iter().find(|entry| entry.name.starts_with('+'));
    let kept = kept.expect("the first topic's records are there");
    let files = world.disk().list(&kept.name).expect("a directory");
    assert!(files.iter().any(|file| file.name.ends_with(".msg")));
}

#[test]
fn a_clean_stop_leaves_nothing_to_scan() {
    let world = TestRuntime::with_sync_time(7, SYNC);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        assert_eq!(client.produce("t", &batch_of(&["a"])).await.error_code, 0);
        broker.stop().await.expect("a healthy disk");
    });
    let world = world.kill();
    world.block_on(async {
        let (_broker, report, address) = start(&world).await;
        assert!(report.was_clean);
        assert_eq!(report.scanned_bytes, 0);
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(client.read("t", 0).await, [(0, "a".into())]);
    });
}

#[test]
fn a_metadata_request_that_claims_a_huge_array_closes_its_connection() {
    let world = TestRuntime::new(8);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let header = [0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff];
        let mut frame = vec![0, 0, 0, 14];
        frame.extend_from_slice(&header);
        frame.extend_from_slice(&[0x7f, 0xff, 0xff, 0xff]);
        client.write(Bytes::from(frame)).await;
        assert_eq!(client.frame().await, None);
    });
}

#[test]
fn a_delayed_fetch_of_a_disconnected_client_releases_its_connection() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (_broker, _, address) = support::start_with(&world, &[("max.connections", "1")]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        client.send_fetch("t", 0, i32::MAX).await;
        world.sleep(Duration::from_millis(100)).await;
        drop(client);
        world.sleep(Duration::from_millis(100)).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        let code = client.produce("t", &batch_of(&["a"])).await.error_code;
        assert_eq!(code, 0);
    });
}

#[test]
fn non_kafka_clients_do_not_flood_the_log() {
    let world = TestRuntime::new(10);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let stranger = async || {
            let mut client = KafkaClient::connect(&world, &address).await;
            client.write(Bytes::from_static(b"\0\0\0\x03GET")).await;
            assert_eq!(client.frame().await, None);
        };
        let rejected = || {
            let lines = world.take_events().into_iter();
            let lines = lines.filter(|event| event.message.starts_with("connection from"));
            lines.collect::<Vec<_>>()
        };
        for _ in 0..100 {
            stranger().await;
        }
        assert_eq!(rejected().len(), 1);
        world.sleep(Duration::from_secs(10)).await;
        stranger().await;
        let reported = rejected();
        assert!(
            reported.len() == 1 && reported[0].field("suppressed") == Some("99"),
            "{reported:?}"
        );
    });
}
