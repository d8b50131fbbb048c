//! What a Fetch from packed segments unpacks, and what it copies (ADR 29).

use std::time::Duration;

use highwater_protocol_kafka::batch;
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};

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
