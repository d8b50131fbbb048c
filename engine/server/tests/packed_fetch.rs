//! What a Fetch from packed segments unpacks, and what it copies (ADR 29).

use std::time::Duration;

use highwater_protocol_kafka::batch;
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse,
};

use crate::support::{
    KafkaClient, batch_of, name, packed, start_with, start_with_tail_cache, values,
};

const PARTITION_COUNT: i32 = 24;
const MIB: i32 = 1 << 20;
/// The size of the one record in each batch.
const VALUE_BYTES: i32 = 250_000;

/// Packs the first segment of each partition, and then sends one Fetch for 1 MiB of each. Returns
/// how many partitions had records in the response, and how many were unpacked for it.
fn sent_and_unpacked(max_bytes: i32) -> (u64, u64) {
    let world = TestRuntime::with_sync_time(1, Duration::from_millis(1));
    world.block_on(async {
        let settings = [
            ("num.partitions", &*PARTITION_COUNT.to_string()),
            ("log.segment.bytes", &*MIB.to_string()),
            ("log.segment.compression", "zstd"),
            ("log.segment.compression.delay.ms", "0"),
        ];
        let (_broker, _, address) = start_with(&world, &settings).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let batch = packed(&batch_of(&[&"x".repeat(VALUE_BYTES as usize)]));
        for index in 0..PARTITION_COUNT {
            // The last batch rolls the segment.
            for _ in 0..=MIB / VALUE_BYTES {
                client.send_batches("t", &[&[index]], &batch, -1).await;
                assert_eq!(client.produced().await.error_code, 0);
            }
        }
        world.sleep(Duration::from_secs(120)).await;
        assert!(world.marked("packed.swapped") >= PARTITION_COUNT as u64);

        let partition = |index| {
            FetchPartition::default()
                .with_partition(index)
                .with_partition_max_bytes(MIB)
        };
        let topic = FetchTopic::default()
            .with_topic(name("t"))
            .with_partitions((0..PARTITION_COUNT).map(partition).collect());
        let request = FetchRequest::default()
            .with_max_bytes(max_bytes)
            .with_topics(vec![topic]);
        let before = world.marked("packed.read");
        client.send(ApiKey::Fetch, 12, &request).await;
        let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
        let partitions = &response.responses[0].partitions;
        assert!(partitions.iter().all(|it| it.error_code == 0));
        let sent = partitions.iter().filter(|it| !values(it).is_empty());
        (sent.count() as u64, world.marked("packed.read") - before)
    })
}

#[test]
fn a_remainder_of_max_bytes_that_fits_no_batch_unpacks_one_more_partition() {
    let (sent, unpacked) = sent_and_unpacked(VALUE_BYTES * 3 / 2);
    assert_eq!((sent, unpacked), (1, 2));
}

#[test]
fn a_response_ends_after_16_mib_of_unpacked_records() {
    let (sent, unpacked) = sent_and_unpacked(50 * MIB);
    assert_eq!((sent, unpacked), (17, 17));
}

#[test]
fn a_partition_at_its_retention_bytes_serves_its_active_segment_compressed() {
    let world = TestRuntime::with_sync_time(3, Duration::from_millis(1));
    world.block_on(async {
        let settings = [
            ("log.retention.bytes", "1000"),
            ("log.retention.check.interval.ms", "1000"),
        ];
        let (_broker, _, address) = start_with(&world, &settings).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        // Too little for a partial file, but enough to exceed the limit on disk.
        let small = packed(&batch_of(&[&"x".repeat(2_000)]));
        let large = packed(&batch_of(&[&"x".repeat(100_000)]));
        for sent in [&small, &large] {
            client.send_batches("t", &[&[0]], sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
            world.sleep(Duration::from_secs(5)).await;
        }
        client.send_fetch("t", 1, 0).await;
        assert_eq!(values(&client.fetched().await).len(), 1);
        assert_eq!(world.marked("fetch.encoded-blocks"), 1);
    });
}

#[test]
fn a_partial_file_is_removed_once_its_segment_will_stay_plain() {
    let world = TestRuntime::with_sync_time(4, Duration::from_millis(1));
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let mut exists = Vec::new();
        for (codec, len) in [(batch::Codec::Lz4, 100_000), (batch::Codec::None, 900_000)] {
            let sent = batch::write(&batch_of(&[&"x".repeat(len)]), codec).freeze();
            client.send_batches("t", &[&[0]], &sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
            world.sleep(Duration::from_secs(15)).await;
            exists.push(world.disk().read("t-0/0.packed").is_ok());
        }
        assert_eq!(exists, [true, false]);
    });
}

#[test]
fn a_lagging_consumer_gets_the_producers_bytes_before_and_after_the_roll() {
    let world = TestRuntime::with_sync_time(2, Duration::from_millis(1));
    world.block_on(async {
        let settings = [("log.roll.ms", "100000")];
        let (_broker, _, address) = start_with_tail_cache(&world, &settings, 1 << 20).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let lines = Vec::from_iter((0..1_000).map(|it| format!("{:0>200}", it * it)));
        let sent = packed(&batch_of(&Vec::from_iter(lines.iter().map(String::as_str))));
        // Together they exceed the fetch's limit of 1 MiB only before compression.
        for _ in 0..8 {
            client.send_batches("t", &[&[0]], &sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
        }
        // The tail cache has released them after the first wait.
        for (seconds, swapped_count, read_count) in [(90, 0, 1), (120, 1, 2)] {
            world.sleep(Duration::from_secs(seconds)).await;
            client.send_fetch("t", 0, 0).await;
            let found = client.fetched().await;
            assert_eq!(values(&found).len(), 8_000);
            let records = found.records.expect("it has records");
            let payload = &sent[batch::HEADER_BYTES..];
            assert!(records.chunks(sent.len()).all(|it| it.ends_with(payload)));
            assert_eq!(world.marked("packed.swapped"), swapped_count);
            assert_eq!(world.marked("fetch.encoded-blocks"), read_count);
        }
        assert_eq!(world.marked("packed.read"), 0);
    });
}

#[test]
fn the_active_segment_is_served_compressed_after_a_restart_without_a_write() {
    let world = TestRuntime::with_sync_time(5, Duration::from_millis(1));
    world.block_on(async {
        let (broker, _, address) = start_with(&world, &[]).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        for len in [10, 100_000] {
            let sent = packed(&batch_of(&[&"x".repeat(len)]));
            client.send_batches("t", &[&[0]], &sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
        }
        broker.stop().await.expect("it stops cleanly");
    });
    let world = world.kill();
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, &[]).await;
        world.sleep(Duration::from_secs(2)).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.send_fetch("t", 0, 0).await;
        let found = client.fetched().await;
        assert_eq!(values(&found).len(), 2);
        assert!(found.records.is_some_and(|records| records.len() < 1_000));
    });
}

#[test]
fn a_lookup_by_timestamp_unpacks_no_block_of_compressed_batches() {
    let world = TestRuntime::with_sync_time(6, Duration::from_millis(1));
    world.block_on(async {
        let settings = [("log.roll.ms", "100000")];
        let (_broker, _, address) = start_with(&world, &settings).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let (first_ms, mut timestamps) = (world.wall_ms() - 10_000, Vec::new());
        for index in 0..12 {
            // Every third batch is small, and so is in the columns of its block.
            let value = "x".repeat(if index % 3 == 1 { 10 } else { 30_000 });
            let mut batch = batch_of(&[value.as_str(); 4]);
            for (record, delta) in batch.records.iter_mut().zip([20, 0, 150, 40]) {
                record.timestamp = first_ms + 100 * index + delta;
                timestamps.push(record.timestamp);
            }
            let sent = packed(&batch::WireBatch::of(batch.records));
            client.send_batches("t", &[&[0]], &sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
        }
        world.sleep(Duration::from_secs(240)).await;
        assert_eq!(world.marked("packed.swapped"), 1);

        for wanted in (first_ms - 10..first_ms + 1_300).step_by(10) {
            let topic = ListOffsetsTopic::default()
                .with_name(name("t"))
                .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(wanted)]);
            let request = ListOffsetsRequest::default()
                .with_replica_id((-1).into())
                .with_topics(vec![topic]);
            client.send(ApiKey::ListOffsets, 7, &request).await;
            let response: ListOffsetsResponse = client.receive(ApiKey::ListOffsets, 7).await;
            let found = &response.topics[0].partitions[0];
            let expected = (0..).zip(timestamps.clone()).find(|(_, at)| *at >= wanted);
            assert_eq!(
                (found.offset, found.timestamp),
                expected.unwrap_or((-1, -1))
            );
        }
        assert_eq!(world.marked("packed.read"), 0);
    });
}
