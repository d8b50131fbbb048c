//! A broker's startup configuration.

use highwater_metadata::StaticSettings;
use highwater_types::Endpoint;

use crate::cluster::ClusterConfig;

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
