//! A broker's startup configuration.

use highwater_metadata::StaticSettings;
use highwater_types::{BrokerId, Endpoint, Secret};

/// A broker's startup configuration; all other state is in its data directory.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// Validated settings from the configuration file and the command line.
    pub settings: StaticSettings,
    /// The advertised address of each Kafka listener.
    pub endpoints: Vec<Endpoint>,
    /// The cluster settings; `None` for a single-node broker.
    pub cluster: Option<ClusterConfig>,
    /// Size of the tail cache in bytes, over all partitions; 0 disables it.
    pub tail_bytes: usize,
}

/// Cluster settings of a broker.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The initial nodes of the cluster, including this one, each with its peer address
    /// (`host:port`). More may join later.
    pub nodes: Vec<(BrokerId, String)>,
    /// The address (`host:port`) on which this node listens for peers.
    pub internal: String,
    /// The secret that all nodes share, or two during a rotation: nodes connect if they have one in
    /// common. There may be none if all nodes run on one machine.
    pub secrets: Vec<Secret<Vec<u8>>>,
}
