//! A node's identity in the peer handshake, and the cluster's shared secret.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use highwater_metadata::state::RecoveryId;
use highwater_types::{BrokerId, Secret};

use super::recovered::cluster_field;

/// The identity that a node presents to its peers.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The node id.
    pub node: BrokerId,
    /// The node's incarnation id.
    pub incarnation: u64,
    /// The secret that all nodes of the cluster share. A node without one connects over loopback
    /// addresses only.
    pub secret: Option<ClusterSecret>,
    /// A hash of the cluster id, 0 while the node has no cluster; shared by all clones.
    pub cluster: Arc<AtomicU64>,
    /// Whether a member of a cluster connected while this node had no cluster; shared by all
    /// clones.
    pub is_expected_member: Arc<AtomicBool>,
}

impl Identity {
    /// The keys of this node's proofs; empty if it has no secret.
    pub(super) fn keys(&self) -> [&[u8]; 2] {
        match &self.secret {
            Some(ClusterSecret([first, second])) => [first.expose(), second.expose()],
            None => [&[], &[]],
        }
    }

    /// Sets the cluster id. From now on, nodes of other clusters or recoveries are rejected.
    pub(crate) fn set_cluster_id(&self, id: &str, recovery: RecoveryId) {
        self.cluster
            .store(cluster_field(id, recovery), Ordering::Relaxed);
    }
}

/// The cluster's secret: the old and the new value during a rotation, and otherwise the same value
/// twice.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSecret([Secret<Arc<[u8]>>; 2]);

impl ClusterSecret {
    /// Wraps one or two values; returns `None` if there is none. Anyone who receives a proof can
    /// test guesses against it, so each should be long and random.
    pub(crate) fn new(values: &[impl AsRef<[u8]>]) -> Option<Self> {
        assert!(values.len() <= 2, "{} cluster secrets", values.len());
        let pair = [values.first()?, values.last()?];
        Some(Self(pair.map(|value| Secret::new(value.as_ref().into()))))
    }
}
