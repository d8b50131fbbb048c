//! Kafka clients, the console and the metrics on a tiered topic.

use fetch_request::{FetchPartition, FetchTopic};
use fetch_response::PartitionData;
use highwater_server::browser::Seek;

use super::*;
use crate::groups::transactions::{Producer, read_committed};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// Fetches at `from` in the partitions of each topic, and waits up to half a second.
async fn fetch(world: &World, topics: &[(&str, &[i32])], from: i64) -> Vec<PartitionData> {
    let topics = world
        .call(1, 12, fetch_request(topics, from))
        .await
        .responses;
    topics.into_iter().flat_map(|it| it.partitions).collect()
}

fn fetch_request(topics: &[(&str, &[i32])], from: i64) -> FetchRequest {
    let asked = FetchPartition::default()
        .with_fetch_offset(from)
        .with_partition_max_bytes(1 << 20);
    let topics = topics.iter().map(|(name, all)| {
        FetchTopic::default()
            .with_topic(topic_name(name))
            .with_partitions(
                all.iter()
                    .map(|it| asked.clone().with_partition(*it))
                    .collect(),
            )
    });
    FetchRequest::default()
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_topics(topics.collect())
}

async fn fetch_at(world: &World, from: i64) -> PartitionData {
    fetch(world, &[("t", &[0])], from).await.remove(0)
}

#[test]
fn fetch_and_list_offsets_span_the_tier_and_the_disk() {
    run(async |world| {
        world.cold_topic().await;
        assert_eq!(world.offset(-3).await, 29);
        world.alter("t", "local.retention.ms=").await.unwrap();
        world.write(30..40).await;
        world.leader("t").1.roll_at_size(0);
        world.write(40..50).await;
        world.assert_log(0..50).await;
        assert_eq!(fetch_at(world, 45).await.log_start_offset, 0);
        for (asked, offset) in [
            (-1, 50),
            (-3, 49),
            (-4, 30),
            (-5, 39),
            (-6, 40),
            (0, 0),
            (i64::MAX, -1),
        ] {
            assert_eq!(world.offset(asked).await, offset, "timestamp {asked}");
        }
        for offset in 0..50 {
            assert_eq!(world.offset(BEGIN_MS + offset).await, offset);
        }
    });
}

#[test]
fn the_log_start_offset_is_right_or_unknown_when_tiering_changes_during_a_fetch() {
    let disable = "remote.storage.enable=false remote.log.delete.on.disable=true";
    let enable = "remote.storage.enable=true remote.log.copy.disable=false";
    run_on(three("3"), async |world| {
        world.cold_topic().await;
        let leader = world.leader("t").0;
        let starts_after = async |configs, end| {
            let request = fetch_request(&[("t", &[0])], end).with_max_wait_ms(10_000);
            let mut clients = Vec::new();
            for node in [leader, leader % 3 + 1] {
                let mut client = world.cluster.kafka_client(node).await;
                client.send(ApiKey::Fetch, 12, &request).await;
                clients.push(client);
            }
            world.pass(1).await;
            world.alter("t", configs).await.unwrap();
            let mut starts = Vec::new();
            for mut client in clients {
                let response: FetchResponse = client.receive(ApiKey::Fetch, 12).await;
                let partition = &response.responses[0].partitions[0];
                assert_eq!(partition.error_code, 0);
                starts.push(partition.log_start_offset);
            }
            starts
        };
        assert_eq!(starts_after(disable, 30).await, [30, 30]);
        assert_eq!(starts_after(enable, 30).await, [30, -1]);
        assert_eq!(starts_after(disable, 30).await, [30, 30]);
        world.write(30..40).await;
        assert_eq!(starts_after(enable, 40).await, [30, 30]);
        assert_eq!(world.offset(-4).await, 40);
    });
}

#[test]
fn a_new_leader_serves_the_records_and_epochs_of_the_tier() {
    use offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
    run_on(three("3"), async |world| {
        world.cold_topic().await;
        let (old, epoch) = (world.leader("t").0, world.leader("t").1.epoch().wire());
        world.cluster.broker(old).stop().await.unwrap();
        world.cluster.broker(old).machine().kill();
        world.pass(15).await;
        world.write(30..40).await;
        assert_eq!(world.offset(-4).await, 40);
        world.assert_log(0..40).await;
        let topic = OffsetForLeaderTopic::default()
            .with_topic(topic_name("t"))
            .with_partitions(vec![
                OffsetForLeaderPartition::default().with_leader_epoch(epoch),
            ]);
        let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let response = world.call(world.leader("t").0, 4, request).await;
        let end = &response.topics[0].partitions[0];
        assert_eq!((end.leader_epoch, end.end_offset), (epoch, 30));
    });
}

#[test]
fn delete_records_needs_no_store_and_its_chunks_are_deleted_later() {
    use delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
    run(async |world| {
        world.cold_topic().await;
        for (asked, start, chunk_count) in [(15, 15, 2), (3, 15, 2), (-1, 30, 0)] {
            world.objects().set_faults(|it| it.is_down = true);
            let topic = DeleteRecordsTopic::default()
                .with_name(topic_name("t"))
                .with_partitions(vec![DeleteRecordsPartition::default().with_offset(asked)]);
            let request = DeleteRecordsRequest::default()
                .with_timeout_ms(5_000)
                .with_topics(vec![topic]);
            let response = world.call(1, 2, request).await;
            assert_eq!(response.topics[0].partitions[0].low_watermark, start);
            assert_eq!(
                fetch_at(world, start - 1).await.error_code,
                OFFSET_OUT_OF_RANGE
            );
            world.objects().set_faults(|it| it.is_down = false);
            world.pass(10).await;
            world.assert_log(start..30).await;
            assert_eq!(world.objects().urls(".chunk").len(), chunk_count);
        }
        world.write(30..40).await;
        world.assert_log(30..40).await;
    });
}

#[test]
fn read_committed_omits_tiered_records_whose_abort_marker_is_in_a_later_chunk() {
    run(async |world| {
        world.create("t", 1, COLD).await;
        let mut producer = Producer::init(&world.runtime, &world.broker().kafka_address()).await;
        for (value, commits) in [("a", true), ("b", false), ("c", true)] {
            assert_eq!(producer.produce("t", value).await, 0);
            world.settle().await;
            assert_eq!(producer.end(commits).await, 0);
            world.settle().await;
        }
        assert_eq!(world.offset(-4).await, 6);
        assert_eq!(
            read_committed(&mut world.client("t").await).await.0,
            ["a", "c"]
        );
        assert_eq!(browse(world, Seek::Offset(0)).await, [0, 4]);
    });
}

#[test]
fn retention_by_size_and_by_time_expires_chunks() {
    run(async |world| {
        world.cold_topic().await;
        let tier = world
            .broker()
            .tiers()
            .tier(world.leader("t").1.key())
            .unwrap();
        let one_chunk = format!("retention.bytes={}", tier.log.size() / 3);
        for (setting, start, chunk_count) in [(&*one_chunk, 20, 1), ("retention.ms=1", 30, 0)] {
            world.alter("t", setting).await.unwrap();
            world.pass(10).await;
            world.assert_log(start..30).await;
            assert_eq!(world.objects().urls(".chunk").len(), chunk_count);
        }
    });
}

#[test]
fn a_stalled_cold_partition_delays_neither_a_hot_one_nor_the_response() {
    run(async |world| {
        world.cold_topic().await;
        world.create("hot", 1, "").await;
        world
            .client("hot")
            .await
            .produce("hot", &batch_of(&["a"]))
            .await;
        world.set_latency(60_000);
        for (from, hot_count, ms_max) in [(0, 1, 50), (1, 0, 550)] {
            let began = world.runtime.mono();
            let found = fetch(world, &[("t", &[0]), ("hot", &[0])], from).await;
            assert!((world.runtime.mono() - began).as_millis() < ms_max);
            assert_eq!(
                [0, 1].map(|it| (found[it].error_code, values(&found[it]).len())),
                [(0, 0), (0, hot_count)]
            );
        }
    });
}

#[test]
fn a_cold_read_copies_the_compressed_batches_of_the_tier() {
    run(async |world| {
        world.create("t", 1, COLD).await;
        let lines = Vec::from_iter((0..1_000).map(|it| format!("{:0>200}", it * it)));
        let sent = packed(&batch_of(&Vec::from_iter(lines.iter().map(String::as_str))));
        let mut client = world.client("t").await;
        for _ in 0..3 {
            client.send_batches("t", &[&[0]], &sent, -1).await;
            assert_eq!(client.produced().await.error_code, 0);
        }
        world.pass(10).await;
        assert_eq!(world.offsets(1, -4).await, [Ok(3_000)]);
        let found = fetch_at(world, 1_500).await;
        assert_eq!(values(&found).last().map(|it| it.0), Some(2_999));
        assert!(found.records.is_some_and(|it| it.len() < 3 * sent.len()));
        let machines = world.cluster.brokers().iter().map(|it| it.machine());
        let marked = |name| machines.clone().map(|it| it.marked(name)).sum::<u64>();
        assert_eq!((marked("tier.read-encoded"), marked("tier.read")), (1, 0));
    });
}

#[test]
fn many_cold_partitions_are_read_concurrently() {
    run(async |world| {
        world.create("t", 64, COLD).await;
        let (mut unread, mut client) = (Vec::from_iter(0..64), world.client("t").await);
        client
            .send_batches("t", &[&unread], &packed(&batch_of(&["a"])), -1)
            .await;
        world.pass(10).await;
        assert_eq!(world.offsets(64, -4).await, [Ok(1); 64]);
        // One partition after the other would take about 14 s.
        world.set_latency(100);
        let began = world.runtime.mono();
        while !unread.is_empty() {
            let found = fetch(world, &[("t", &unread)], 0).await.into_iter();
            unread = found
                .filter(|it| values(it).is_empty())
                .map(|it| it.partition_index)
                .collect();
            assert!((world.runtime.mono() - began).as_secs() < 4);
        }
        // The cache is released meanwhile.
        world.pass(30).await;
        let began = world.runtime.mono();
        assert_eq!(world.offsets(64, 0).await, [Ok(0); 64]);
        assert!((1..4).contains(&(world.runtime.mono() - began).as_secs()));
        world.pass(30).await;
        assert_eq!(browse(world, Seek::Time(0)).await, [0; 50]);
    });
}

#[test]
fn an_outage_is_a_retriable_error_and_a_warning_and_loses_nothing() {
    run(async |world| {
        world.cold_topic().await;
        world.objects().set_faults(|it| it.is_down = true);
        world.write(30..40).await;
        assert_eq!(fetch_at(world, 0).await.error_code, KAFKA_STORAGE_ERROR);
        assert_eq!(world.offsets(1, 0).await, [Err(KAFKA_STORAGE_ERROR)]);
        assert_eq!(
            (world.offset(-4).await, &*world.warnings()),
            (30, "object_store_failing")
        );
        assert!(world.metric(Metric::RemoteUploadLag).await > 0);
        assert!(world.metric(Metric::RemoteErrors).await > 0);
        world.objects().set_faults(|it| it.is_down = false);
        world.pass(15).await;
        assert_eq!((world.offset(-4).await, &*world.warnings()), (40, ""));
        assert_eq!(world.metric(Metric::RemoteUploadLag).await, 0);
        world.assert_log(0..40).await;
    });
}

#[test]
fn a_corrupt_or_missing_chunk_is_named_and_not_skipped() {
    run(async |world| {
        world.cold_topic().await;
        let urls = world.objects().urls(".chunk");
        world.objects().corrupt(&urls[0], 9);
        world.objects().remove(&urls[1]);
        for (from, url) in [0, 10].into_iter().zip(&urls) {
            assert_eq!(fetch_at(world, from).await.error_code, KAFKA_STORAGE_ERROR);
            assert!(world.broker().tiers().store().problems()[0].1.contains(url));
        }
        assert_eq!(values(&fetch_at(world, 20).await).len(), 10);
    });
}

async fn browse(world: &World, seek: Seek) -> Vec<u64> {
    let (browser, who) = (
        world.broker().server().browser(),
        world.broker().identity("ann"),
    );
    let page = browser.read(&who, crate::browser::query("t", seek)).await;
    page.unwrap().records.iter().map(|it| it.offset).collect()
}

#[test]
fn lag_and_sizes_include_the_tier_without_reading_it() {
    run(async |world| {
        world.cold_topic().await;
        let (mut client, who) = (world.client("t").await, world.broker().identity("ann"));
        let request = FindCoordinatorRequest::default().with_key("g".into());
        world.call(1, 2, request).await;
        world.settle().await;
        assert_eq!(client.commit("g", "t", 5).await, 0);
        assert_eq!(world.metric(Metric::GroupLag).await, 25);
        assert!(world.metric(Metric::GroupLagSeconds).await > 20);
        assert_eq!(world.metric(Metric::LogStart).await, 0);
        let view = world.broker().server().cluster_view();
        let (topic, uploaded) = (
            view.topic(&who, "t").await.unwrap(),
            world.metric(Metric::RemoteUploaded).await,
        );
        assert_eq!(
            (topic.partitions[0].log_start, topic.tiered_bytes),
            (Some(0), Some(uploaded))
        );
        assert_eq!(world.metric(Metric::TopicTiered).await, uploaded);
        assert_eq!(world.metric(Metric::RemoteDownloaded).await, 0);
        assert_eq!(browse(world, Seek::Latest).await, Vec::from_iter(0..30));
    });
}
