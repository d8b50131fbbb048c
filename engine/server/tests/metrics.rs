//! The metrics of a single-node broker equal what its Kafka clients did, and their number is bounded.

use highwater_protocol_kafka::batch::{self, Codec};
use highwater_protocol_kafka::message::messages::{
    ApiKey, DeleteTopicsRequest, DeleteTopicsResponse,
};
use highwater_server::Server;
use highwater_server::metrics::{Metric, Scrape};
use highwater_sim_runtime::TestRuntime;

use crate::support::quotas::{configure, set_quota};
use crate::support::{KafkaClient, batch_of, name, start, start_with_tail_cache};

/// The resource of the settings of all brokers.
const CLUSTER: (i8, &str) = (4, "");

pub struct Scraped(pub Scrape);

impl Scraped {
    /// The sum of the series whose first labels are `labels`, rounded down. There must be one.
    #[track_caller]
    pub fn get(&self, metric: Metric, labels: &[&str]) -> u64 {
        let sum = self.0.sum(metric, labels);
        sum.unwrap_or_else(|| panic!("no series {metric:?}{labels:?}")) as u64
    }

    pub fn has(&self, metric: Metric, labels: &[&str]) -> bool {
        self.0.sum(metric, labels).is_some()
    }
}

pub async fn scrape(server: &Server) -> Scraped {
    Scraped(server.metrics().scrape().await)
}

/// Adds up `metric` over `servers`, as `sum()` in a query does.
pub async fn cluster_sum(servers: &[Server], metric: Metric, labels: &[&str]) -> u64 {
    let mut sum = 0.0;
    for server in servers {
        sum += scrape(server).await.0.sum(metric, labels).unwrap_or(0.0);
    }
    sum as u64
}

#[test]
fn requests_errors_records_and_bytes_are_counted_with_and_without_the_tail_cache() {
    for tail_bytes in [0, 1 << 20] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let (broker, _, address) = start_with_tail_cache(&world, &[], tail_bytes).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            client.auto_create("t").await;
            let batch = batch_of(&["a", "b", "c"]);
            let len = batch::write(&batch, Codec::None).len() as u64;
            client.send_batch("t", &batch, 0).await;
            for _ in 0..3 {
                assert_eq!(client.produce("t", &batch).await.error_code, 0);
            }
            assert_eq!(client.produce("missing", &batch).await.error_code, 3);
            assert_eq!(client.read("t", 0).await.len(), 12);
            client.send_fetch("t", 99, 0).await;
            assert_eq!(client.fetched().await.error_code, 1);

            let it = scrape(broker.server()).await;
            assert_eq!(it.get(Metric::KafkaRequests, &["Produce", "9"]), 5);
            assert_eq!(it.get(Metric::KafkaLatency, &["Produce"]), 4, "not acks=0");
            assert_eq!(it.get(Metric::KafkaErrors, &["Produce"]), 1);
            assert!(it.has(
                Metric::KafkaErrors,
                &["Produce", "UNKNOWN_TOPIC_OR_PARTITION"]
            ));
            assert_eq!(
                it.get(Metric::KafkaErrors, &["Fetch", "OFFSET_OUT_OF_RANGE"]),
                1
            );
            for metric in [Metric::RecordsIn, Metric::RecordsOut] {
                assert_eq!(it.get(metric, &["kafka"]), 12, "{metric:?}");
            }
            for metric in [Metric::BytesIn, Metric::BytesOut] {
                assert_eq!(it.get(metric, &["kafka"]), 4 * len, "{metric:?}");
            }
            assert_eq!(it.get(Metric::TopicRecords, &["t", "kafka"]), 12);
            assert_eq!(it.get(Metric::HighWatermark, &["t", "0"]), 12);
            assert_eq!(it.get(Metric::CrossProtocol, &[]), 0);
            assert!(it.get(Metric::Fsyncs, &[]) >= 3);
            assert_eq!(it.get(Metric::Connections, &["kafka", "PLAINTEXT"]), 1);
            assert_eq!(it.get(Metric::Controller, &[]), 1);
            assert_eq!(it.get(Metric::Healthy, &[]), 1);
            let again = scrape(broker.server()).await;
            assert_eq!(again.get(Metric::TopicRecords, &["t", "kafka"]), 12);
        });
    }
}

#[test]
fn a_retried_batch_is_counted_once() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let mut batch = batch_of(&["a", "b"]);
        let header = &mut batch.header;
        (
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        ) = (7, 0, 0);
        for _ in 0..2 {
            let response = client.produce("t", &batch).await;
            assert_eq!((response.error_code, response.base_offset), (0, 0));
        }
        let it = scrape(broker.server()).await;
        assert_eq!(it.get(Metric::RecordsIn, &["kafka"]), 2);
        assert_eq!(it.get(Metric::TopicRecords, &["t"]), 2);
    });
}

#[test]
fn the_pause_of_a_throttled_producer_is_counted() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        set_quota(
            &mut client,
            ("client-id", None),
            "producer_byte_rate",
            Some(1_000),
        )
        .await;
        let batch = batch_of(&[&"x".repeat(50_000)]);
        client.send_batch("t", &batch, -1).await;
        let response: kafka_protocol::messages::ProduceResponse =
            client.receive(ApiKey::Produce, 9).await;
        let it = scrape(broker.server()).await;
        let seconds = it.get(Metric::Throttled, &["producer_byte_rate"]);
        let told = response.throttle_time_ms as u64 / 1_000;
        assert!(
            told > 30 && seconds.abs_diff(told) <= 1,
            "{seconds} and {told}"
        );
        assert_eq!(it.get(Metric::Throttled, &["consumer_byte_rate"]), 0);
    });
}

#[test]
fn the_series_of_topics_follow_the_settings_and_end_with_the_topic() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        for topic in ["a", "b", "c"] {
            client.auto_create(topic).await;
        }
        let topics_of = |it: &Scraped, metric| ["a", "b", "c"].map(|name| it.has(metric, &[name]));

        configure(&mut client, CLUSTER, "metrics.max.series", Some("7")).await;
        let it = scrape(broker.server()).await;
        assert_eq!(topics_of(&it, Metric::TopicSize), [true, true, false]);
        assert_eq!(topics_of(&it, Metric::LogEnd), [true, false, false]);
        assert_eq!(it.get(Metric::DroppedSeries, &["topic"]), 3);
        assert_eq!(it.get(Metric::DroppedSeries, &["partition"]), 12);
        assert_eq!(it.get(Metric::Replicas, &["leader"]), 3);

        configure(&mut client, CLUSTER, "metrics.max.series", None).await;
        configure(&mut client, CLUSTER, "metrics.detail", Some("topic")).await;
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name("b")]);
        client.send(ApiKey::DeleteTopics, 5, &request).await;
        let _: DeleteTopicsResponse = client.receive(ApiKey::DeleteTopics, 5).await;
        let it = scrape(broker.server()).await;
        assert_eq!(topics_of(&it, Metric::TopicRecords), [true, false, true]);
        assert!(!it.has(Metric::LogEnd, &[]));
        assert_eq!(it.get(Metric::DroppedSeries, &[]), 0);

        configure(&mut client, CLUSTER, "metrics.detail", Some("none")).await;
        assert!(!scrape(broker.server()).await.has(Metric::TopicSize, &[]));
    });
}
