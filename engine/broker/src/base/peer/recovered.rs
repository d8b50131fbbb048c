//! Separates a recovered cluster from the nodes that took no part in its recovery (ADR 42).
//!
//! ```text
//! `cluster` in the hello:  hash of the cluster id, 32 bits | recovery count, 8 | recovery checksum, 24
//! ```

use std::cmp::Ordering;

use highwater_metadata::state::RecoveryId;
use highwater_protocol_peer::Hello;
use highwater_types::plant;
use sha2::{Digest, Sha256};

use super::HandshakeError;

/// The `cluster` field of a node's hello; never 0.
pub(super) fn cluster_field(cluster_id: &str, recovery: RecoveryId) -> u64 {
    plant!("recover-accepts-old-voters" => let recovery = RecoveryId::default());
    let hash = Sha256::digest(cluster_id);
    let hash = u32::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"));
    u64::from(hash.max(1)) << 32
        | u64::from(recovery.count.min(0xff) << 24 | recovery.checksum >> 8)
}

/// Whether both nodes have a cluster id, and the ids differ.
pub(super) fn has_other_cluster_id(mine: &Hello, theirs: &Hello) -> bool {
    theirs.is_of_other_cluster(mine.cluster) && mine.cluster >> 32 != theirs.cluster >> 32
}

/// Compares the last recoveries of two nodes with the same cluster id. `theirs` must be
/// authenticated, because the result can stop this node.
pub(super) fn check_recovery(mine: &Hello, theirs: &Hello) -> Result<(), HandshakeError> {
    if !theirs.is_of_other_cluster(mine.cluster) {
        return Ok(());
    }
    Err(match (mine.cluster >> 24).cmp(&(theirs.cluster >> 24)) {
        Ordering::Less => HandshakeError::Superseded(theirs.node),
        Ordering::Equal => HandshakeError::RecoveredSeparately(theirs.node),
        Ordering::Greater => HandshakeError::NotRecovered(theirs.node),
    })
}
