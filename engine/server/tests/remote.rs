//! Tiered storage and backups, with a simulated object store.

mod backups;
mod kafka;
mod mqtt;
mod restorable;
mod settings;
mod share_admin;
mod share_fetch;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::{Metadata, NewTopic};
use highwater_partition::Partition;
use highwater_protocol_admin as admin;
use highwater_protocol_kafka::message::messages::*;
use highwater_protocol_peer::{Request, Response};
use highwater_runtime::task::timeout;
use highwater_server::metrics::Metric;
use highwater_sim_runtime::SimObjects;
use highwater_testbed::*;

use crate::metrics::scrape;

const SETTINGS: &[(&str, &str)] = &[
    ("remote.storage.url", "s3://bucket"),
    ("remote.storage.delete.delay.ms", "2000"),
    ("log.retention.check.interval.ms", "1000"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("metrics.detail", "partition"),
];
/// The settings of a topic whose records are only in the store after [`World::settle`].
const COLD: &str = "remote.storage.enable=true local.retention.ms=1";
/// The time at which a test begins.
const BEGIN_MS: i64 = 1_767_225_600_000;

struct World {
    runtime: TestRuntime,
    cluster: TestCluster,
}

/// Runs `test` on one broker with a store.
fn run(test: impl AsyncFnOnce(&World)) {
    run_on([NodeConfig::single_node(SETTINGS)], test);
}

fn three(replication_factor: &str) -> [NodeConfig; 3] {
    let settings = [
        SETTINGS,
        &[("default.replication.factor", replication_factor)],
    ]
    .concat();
    [1, 2, 3].map(|node| NodeConfig::member(node, 3, &settings))
}

fn run_on<const N: usize>(configs: [NodeConfig; N], test: impl AsyncFnOnce(&World)) {
    let runtime = TestRuntime::new(1);
    runtime.block_on(Box::pin(async {
        let (cluster, runtime) = (
            TestCluster::start_nodes(&runtime, configs).await,
            runtime.clone(),
        );
        let world = World { runtime, cluster };
        world.set_latency(20);
        world.settle().await;
        let finished = timeout(&world.runtime, Duration::from_secs(3_600), test(&world));
        finished.await.expect("the test does not hang");
    }));
}

/// Parses `KEY=VALUE KEY=VALUE`.
pub fn pairs(text: &str) -> impl Iterator<Item = (String, Option<String>)> {
    let pairs = text.split(' ').filter_map(|it| it.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
}

impl World {
    fn broker(&self) -> &TestBroker {
        self.cluster.broker(1)
    }

    fn controller(&self) -> &Metadata {
        let mut all = self
            .cluster
            .brokers()
            .iter()
            .filter(|it| !it.is_stopping())
            .map(|it| it.metadata());
        all.find(|it| it.is_controller()).unwrap()
    }

    fn objects(&self) -> &SimObjects {
        self.runtime.sim_objects()
    }

    fn set_latency(&self, ms: u64) {
        self.objects()
            .set_faults(|it| it.latency = Duration::from_millis(ms));
    }

    /// The leader of partition 0, and its replica.
    fn leader(&self, topic: &str) -> (u8, Arc<Partition>) {
        let leader = self.controller().state().topic(topic).unwrap().partitions[0].leader;
        let node = leader.unwrap().0 as u8;
        (
            node,
            self.cluster
                .broker(node)
                .partition_by_name(topic, 0)
                .unwrap(),
        )
    }

    /// The reasons of the health check, none of which may fail a probe.
    fn warnings(&self) -> String {
        let server = self.broker().server();
        let report = server.health();
        assert!(
            report.is_healthy() && server.readiness().is_ok(),
            "{report:?}"
        );
        let mut codes = report.codes();
        codes.dedup();
        codes.join(" ")
    }

    async fn metric(&self, metric: Metric) -> u64 {
        scrape(self.broker().server()).await.get(metric, &[])
    }

    async fn pass(&self, seconds: u64) {
        self.runtime.sleep(Duration::from_secs(seconds)).await;
    }

    async fn settle(&self) {
        self.pass(5).await;
    }

    async fn client(&self, topic: &str) -> KafkaClient {
        self.cluster.kafka_client(self.leader(topic).0).await
    }

    async fn call<R: kafka_protocol::protocol::Request>(
        &self,
        node: u8,
        version: i16,
        request: R,
    ) -> R::Response {
        let (mut client, key) = (
            self.cluster.kafka_client(node).await,
            ApiKey::try_from(R::KEY).unwrap(),
        );
        client.send(key, version, &request).await;
        client.receive(key, version).await
    }

    async fn admin<R: Request>(&self, request: R) -> Response<R> {
        let mut client = self.cluster.kafka_client(1).await;
        client
            .write(admin::encode_request(&request, 0).concat().into())
            .await;
        admin::decode_response::<R>(client.frame().await.unwrap().slice(4..)).unwrap()
    }

    async fn create(&self, name: &str, partitions: i32, configs: &str) {
        let topic = NewTopic {
            partitions,
            configs: pairs(configs).collect(),
            ..NewTopic::named(name)
        };
        let created = self.controller().create_topics(&[topic], false).await;
        created.unwrap().0.remove(0).unwrap();
        self.pass(2).await;
    }

    /// Changes the settings of a topic, or with an empty name those of all brokers. An empty value
    /// deletes its key.
    async fn alter(&self, name: &str, configs: &str) -> Result<(), String> {
        use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let configs = pairs(configs).map(|(key, value)| {
            AlterableConfig::default()
                .with_name(key.into())
                .with_config_operation((value.as_deref() == Some("")).into())
                .with_value(value.map(Into::into))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(if name.is_empty() { 4 } else { 2 })
            .with_resource_name(name.to_owned().into())
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.call(1, 1, request).await.responses.remove(0);
        match response.error_code {
            0 => Ok(()),
            code => Err(format!("{code} {}", response.error_message.unwrap())),
        }
    }

    /// Writes a batch to `t`, and settles. A record's value and time in ms are its offset.
    async fn write(&self, offsets: Range<i64>) {
        let values = Vec::from_iter(offsets.clone().map(|it| it.to_string()));
        let mut records = batch_of(&Vec::from_iter(values.iter().map(String::as_str))).records;
        (records.iter_mut().zip(offsets.clone())).for_each(|(it, offset)| it.timestamp += offset);
        let batch = highwater_protocol_kafka::batch::WireBatch::of(records);
        let response = self.client("t").await.produce("t", &batch).await;
        assert_eq!(
            (response.base_offset, response.log_start_offset),
            (offsets.start, self.offset(-2).await)
        );
        self.settle().await;
    }

    /// Creates `t`, with the offsets 0 to 29 in three chunks and not on disk.
    async fn cold_topic(&self) {
        self.create("t", 1, COLD).await;
        for start in [0, 10, 20] {
            self.write(start..start + 10).await;
        }
        assert_eq!(
            (self.offset(-4).await, self.objects().urls(".chunk").len()),
            (30, 3)
        );
    }

    /// Asserts that `t` has exactly these records.
    async fn assert_log(&self, offsets: Range<i64>) {
        assert_eq!(self.offset(-2).await, offsets.start);
        let read = self.client("t").await.read("t", offsets.start).await;
        assert_eq!(read, Vec::from_iter(offsets.map(|it| (it, it.to_string()))));
    }

    /// Sends ListOffsets for the first partitions of `t`.
    async fn offsets(&self, count: i32, timestamp: i64) -> Vec<Result<i64, i16>> {
        use list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
        let asked = ListOffsetsPartition::default().with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(
                (0..count)
                    .map(|it| asked.clone().with_partition_index(it))
                    .collect(),
            );
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_topics(vec![topic]);
        // Version 11 adds only the timestamp -6, and the crate encodes up to version 10.
        let (mut client, mut frame) = (
            self.client("t").await,
            b"\0\x02\0\x0b\0\0\0\0\0\0\0".to_vec(),
        );
        kafka_protocol::protocol::Encodable::encode(&request, &mut frame, 10).unwrap();
        client
            .write(
                [&(frame.len() as u32).to_be_bytes(), &frame[..]]
                    .concat()
                    .into(),
            )
            .await;
        let response: ListOffsetsResponse = client.receive(ApiKey::ListOffsets, 10).await;
        let found = response.topics[0].partitions.iter();
        found
            .map(|it| {
                (it.error_code == 0)
                    .then_some(it.offset)
                    .ok_or(it.error_code)
            })
            .collect()
    }

    async fn offset(&self, timestamp: i64) -> i64 {
        self.offsets(1, timestamp).await[0].unwrap()
    }
}
