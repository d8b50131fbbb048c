//! Links between two clusters, in virtual time. The simulator covers faults.

mod backlog;
mod loops;
mod mirror;
mod pull;
mod push;
mod sites;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_protocol_admin::links::{
    AddLink, CompareLink, DescribeLinks, PromoteLink, Promotion,
};
use highwater_protocol_admin::links::{LinkStatus, PartitionLinkStatus};
use highwater_protocol_peer::{Request, Response};
use highwater_testbed::{NodeConfig, TestCluster, TestRuntime};
use highwater_types::{LinkDefinition, LinkDirection, LinkLogin, NamePatterns};

use crate::support::{KafkaClient, TestBroker};

const MQTT: (&str, &str) = ("mqtt.listeners", "0.0.0.0:1883");
/// The machine of the source, and its Kafka address.
const SOURCE: (u8, &str) = (9, "10.0.0.9:9092");

/// A single node as the source, and the cluster that mirrors it.
struct World {
    runtime: TestRuntime,
    source: TestBroker,
    /// A client of the source.
    there: KafkaClient,
    cluster: TestCluster,
}

impl World {
    /// `node_count` and `settings` are those of the mirroring cluster.
    async fn start(runtime: &TestRuntime, node_count: u8, settings: &[(&str, &str)]) -> Self {
        Self {
            runtime: runtime.clone(),
            source: start_source(&runtime.machine(SOURCE.0)).await,
            there: KafkaClient::connect(runtime, SOURCE.1).await,
            cluster: TestCluster::start(runtime, node_count, settings).await,
        }
    }

    async fn admin<R: Request>(&self, request: R) -> Response<R> {
        let broker = Arc::clone(self.cluster.broker(1).server().broker());
        Router::shared(broker).call_local(request).await
    }

    /// Adds or replaces the link `old`, which mirrors `topics` and the groups `g*`.
    async fn add_link(&self, topics: &str) {
        let added = self.put_link(topics, "g*").await;
        assert_eq!(added.expect("the link is valid").failure, None);
        self.settle().await;
    }

    async fn put_link(&self, topics: &str, groups: &str) -> Response<AddLink> {
        let definition = LinkDefinition {
            name: "old".to_owned(),
            bootstrap: vec![SOURCE.1.to_owned()],
            topics: NamePatterns::parse(topics),
            direction: LinkDirection::Pull {
                groups: NamePatterns::parse(groups),
                follows_settings: true,
                follows_deletions: true,
            },
            bytes_per_s_max: None,
            login: LinkLogin::default(),
        };
        let replaces = true;
        self.admin(AddLink {
            definition,
            replaces,
        })
        .await
    }

    /// Waits for several rounds of the link.
    async fn settle(&self) {
        self.runtime.sleep(Duration::from_secs(10)).await;
    }

    async fn promote(&self) -> Promotion {
        let name = "old".to_owned();
        self.admin(PromoteLink { name })
            .await
            .expect("the link exists")
    }

    /// What the source has, and the link does not copy.
    async fn left_out(&self) -> Vec<String> {
        let name = "old".to_owned();
        let comparison = self.admin(CompareLink { name }).await;
        let missing = comparison.expect("the source responds").missing;
        missing.iter().map(ToString::to_string).collect()
    }

    async fn status(&self) -> LinkStatus {
        let statuses = self.admin(DescribeLinks { name: None }).await;
        statuses.expect("it needs no controller").remove(0)
    }

    /// The status of the link's first partition.
    async fn partition_status(&self) -> PartitionLinkStatus {
        let status = self.status().await;
        status.partitions().next().expect("it has a leader").clone()
    }
}

async fn start_source(machine: &TestRuntime) -> TestBroker {
    let settings = [
        MQTT,
        ("log.retention.hours", "1000"),
        ("mqtt.num.partitions", "2"),
    ];
    let mut config = NodeConfig::single_node(&settings);
    config.broker.endpoints[0].host = format!("10.0.0.{}", SOURCE.0);
    TestBroker::start(machine, config).await
}
