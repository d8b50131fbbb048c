//! Shorthands for the test kit, and requests that several tests send.

pub mod consumer;
pub mod quotas;
pub mod share;
pub mod share_admin;

use std::sync::Arc;

use highwater_broker::StartReport;
use highwater_testbed::{NodeConfig, TestRuntime};

pub use highwater_testbed::{
    KafkaClient, TestBroker, batch_of, packed, topic_name as name, values,
};

/// Starts a single-node broker. Returns it with its startup report and listener address.
pub async fn start(runtime: &TestRuntime) -> (TestBroker, Arc<StartReport>, String) {
    start_with(runtime, &[]).await
}

/// Starts a broker with settings.
pub async fn start_with(
    runtime: &TestRuntime,
    settings: &[(&str, &str)],
) -> (TestBroker, Arc<StartReport>, String) {
    start_with_tail_cache(runtime, settings, 0).await
}

/// Starts a broker with settings and a tail cache of `tail_bytes`.
pub async fn start_with_tail_cache(
    runtime: &TestRuntime,
    settings: &[(&str, &str)],
    tail_bytes: usize,
) -> (TestBroker, Arc<StartReport>, String) {
    let mut config = NodeConfig::single_node(settings);
    config.broker.tail_bytes = tail_bytes;
    let broker = TestBroker::start(runtime, config).await;
    let (report, address) = (Arc::clone(broker.report()), broker.kafka_address());
    (broker, report, address)
}
