//! The configuration of one broker of a test.

use highwater_broker::{BrokerConfig, ClusterConfig};
use highwater_metadata::settings::{self, Protocol, SettingsLimits, StaticSettings};
use highwater_runtime::Listener;
use highwater_types::{BrokerId, Endpoint};

/// The port on which brokers listen for their peers.
const PEER_PORT: u16 = 9093;

/// How a [`TestBroker`](crate::TestBroker) starts. Node `N` expects to run on the machine
/// `10.0.0.N`, and advertises that host.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The engine's configuration. By default it has no tail cache.
    pub broker: BrokerConfig,
    /// Chooses the core that serves a listener. By default, one core serves all.
    pub core_of: fn(&settings::Listener) -> usize,
    /// Wraps each bound socket, for example to simulate the result of a TLS handshake.
    pub wrap_listener: fn(Listener) -> Listener,
}

impl NodeConfig {
    /// Node 1 without a cluster, with `settings` as in a configuration file.
    ///
    /// # Panics
    /// If the settings are invalid.
    pub fn single_node(settings: &[(&str, &str)]) -> Self {
        Self::new(1, settings, None)
    }

    /// The node `node` of a cluster whose initial nodes are 1 to `node_count`.
    ///
    /// # Panics
    /// If the settings are invalid.
    pub fn member(node: u8, node_count: u8, settings: &[(&str, &str)]) -> Self {
        let address = |node: u8| (BrokerId(node.into()), format!("{}:{PEER_PORT}", host(node)));
        let cluster = ClusterConfig {
            nodes: (1..=node_count).map(address).collect(),
            internal: format!("0.0.0.0:{PEER_PORT}"),
            secrets: vec![highwater_types::Secret::new(b"a secret of tests".to_vec())],
        };
        let id = node.to_string();
        let settings = [&[("node.id", id.as_str())], settings].concat();
        Self::new(node, &settings, Some(cluster))
    }

    fn new(node: u8, settings: &[(&str, &str)], cluster: Option<ClusterConfig>) -> Self {
        let settings = StaticSettings::parse(settings.iter().copied(), SettingsLimits::default());
        let settings = settings.expect("the settings are valid");
        let endpoints = client_listeners(&settings)
            .filter(|listener| listener.protocol == Protocol::Kafka)
            .map(|listener| Endpoint::new(&listener.name, &host(node), listener.address.port))
            .collect();
        Self {
            broker: BrokerConfig {
                settings,
                endpoints,
                cluster,
                tail_bytes: 0,
            },
            core_of: |_| 0,
            wrap_listener: |listener| listener,
        }
    }
}

/// The configured listeners, except those for HTTP, which the engine does not serve.
pub(crate) fn client_listeners(
    settings: &StaticSettings,
) -> impl Iterator<Item = settings::Listener> + use<> {
    let all = settings.listener_settings();
    let all = all.expect("the listener settings are consistent").listeners;
    all.into_iter().filter(|it| it.protocol != Protocol::Http)
}

fn host(node: u8) -> String {
    format!("10.0.0.{node}")
}
