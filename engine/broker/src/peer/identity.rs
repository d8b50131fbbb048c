//! A node's identity in the peer handshake, and the cluster's shared secret.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use highwater_metadata::state::RecoveryId;
use highwater_types::BrokerId;

use super::recovered::{SupersededSignal, cluster_field};

/// The identity that a node presents to its peers.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The node id.
    pub node: BrokerId,
    /// The node's incarnation id.
    pub incarnation: u64,
    /// The secret that all nodes of the cluster share. A node without one connects over loopback
    /// addresses only.
    pub secret: Option<Secret>,
    /// A hash of the cluster id, 0 while the node has no cluster; shared by all clones.
    pub cluster: Arc<AtomicU64>,
    /// Whether a member of a cluster connected while this node had no cluster; shared by all
    /// clones.
    pub is_expected_member: Arc<AtomicBool>,
    /// Whether the cluster was recovered without this node; shared by all clones.
    pub superseded: Arc<SupersededSignal>,
}

impl Identity {
    /// Sets the cluster id. From now on, nodes of other clusters or recoveries are rejected.
    pub(crate) fn set_cluster_id(&self, id: &str, recovery: RecoveryId) {
        self.cluster
            .store(cluster_field(id, recovery), Ordering::Relaxed);
    }
}

/// The cluster's secret. `Debug` does not show it.
#[derive(Clone)]
pub(crate) struct Secret(Arc<[u8]>);

impl Secret {
    /// Wraps `bytes`; returns `None` if they are empty. Anyone who receives a proof can test
    /// guesses against it, so the secret should be long and random.
    pub(crate) fn new(bytes: &[u8]) -> Option<Self> {
        (!bytes.is_empty()).then(|| Self(bytes.into()))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}
