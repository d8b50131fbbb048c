//! One or more brokers that start together.

use highwater_sim_runtime::TestRuntime;

use crate::{KafkaClient, MqttClient, NodeConfig, TestBroker};

/// Brokers with the ids 1 to N, each on a new machine with the clock and the network of one
/// [`TestRuntime`].
pub struct TestCluster {
    runtime: TestRuntime,
    brokers: Vec<TestBroker>,
}

impl TestCluster {
    /// Starts `node_count` brokers with the same `settings`; one broker runs in single-node mode.
    /// Returns when all serve clients. They may not yet have learned that the others are unfenced.
    ///
    /// # Panics
    /// If the settings are invalid, or a broker does not start.
    pub async fn start(runtime: &TestRuntime, node_count: u8, settings: &[(&str, &str)]) -> Self {
        Self::start_with(runtime, node_count, settings, |_| ()).await
    }

    /// Like [`TestCluster::start`], and lets `adjust` change the configuration of each broker.
    pub async fn start_with(
        runtime: &TestRuntime,
        node_count: u8,
        settings: &[(&str, &str)],
        adjust: impl Fn(&mut NodeConfig),
    ) -> Self {
        let configs = (1..=node_count).map(|node| {
            let mut config = match node_count {
                1 => NodeConfig::single_node(settings),
                _ => NodeConfig::member(node, node_count, settings),
            };
            adjust(&mut config);
            config
        });
        Self::start_nodes(runtime, configs).await
    }

    /// Like [`TestCluster::start`], with one configuration for each broker, in the order of ids.
    pub async fn start_nodes(
        runtime: &TestRuntime,
        configs: impl IntoIterator<Item = NodeConfig>,
    ) -> Self {
        let nodes = configs.into_iter().zip(1..);
        let machines = nodes.map(|(config, node)| (runtime.machine(node), config));
        Self::start_machines(runtime, machines).await
    }

    /// Like [`TestCluster::start_nodes`], on machines that the test has prepared.
    pub async fn start_machines(
        runtime: &TestRuntime,
        machines: impl IntoIterator<Item = (TestRuntime, NodeConfig)>,
    ) -> Self {
        let spawn = |(machine, config)| TestBroker::spawn(&machine, config);
        let starting = Vec::from_iter(machines.into_iter().map(spawn));
        let mut brokers = Vec::new();
        for started in starting {
            brokers.push(started.await.expect("the broker starts"));
        }
        let runtime = runtime.clone();
        Self { runtime, brokers }
    }

    /// All brokers, in the order of their ids.
    pub fn brokers(&self) -> &[TestBroker] {
        &self.brokers
    }

    /// The broker with the id `node`.
    pub fn broker(&self, node: u8) -> &TestBroker {
        &self.brokers[usize::from(node) - 1]
    }

    /// Connects to the first Kafka listener of the broker `node`.
    pub async fn kafka_client(&self, node: u8) -> KafkaClient {
        KafkaClient::connect(&self.runtime, &self.broker(node).kafka_address()).await
    }

    /// Opens a connection to the first MQTT listener of the broker `node`.
    pub async fn mqtt_client(&self, node: u8) -> MqttClient {
        MqttClient::open(&self.runtime, &self.broker(node).mqtt_address()).await
    }
}
