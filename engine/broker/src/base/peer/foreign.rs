//! Nodes that run at the addresses of this cluster, but belong to another (ADR 42).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_runtime::Runtime;
use highwater_runtime::task::timeout;
use highwater_types::BrokerId;

use super::handshake::exchange_hellos;
use super::input::Input;
use super::recovered::cluster_field;
use super::{HandshakeError, Identity};

/// The time for connecting, and for the response.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// Why another node and this one are not in the same cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Conflict {
    /// Their cluster ids differ.
    OtherId,
    /// The other node was recovered without this one.
    Recovered,
    /// This node was recovered without the other.
    NotRecovered,
    /// Each was recovered without the other.
    RecoveredSeparately,
}

impl Conflict {
    pub(crate) fn of(error: HandshakeError) -> Option<Self> {
        match error {
            HandshakeError::OtherCluster(_) => Some(Self::OtherId),
            HandshakeError::Superseded(_) => Some(Self::Recovered),
            HandshakeError::NotRecovered(_) => Some(Self::NotRecovered),
            HandshakeError::RecoveredSeparately(_) => Some(Self::RecoveredSeparately),
            _ => None,
        }
    }
}

/// The nodes that have just rejected this one. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ForeignNodes {
    /// By the node id to which their address belongs.
    pub nodes: BTreeMap<BrokerId, Conflict>,
    /// Whether they are more than half of `cluster.nodes`.
    pub are_majority: bool,
}

impl ForeignNodes {
    /// Whether one of them has this cluster's id, and thus uses the same objects.
    pub(crate) fn has_same_cluster_id(&self) -> bool {
        self.nodes
            .values()
            .any(|conflict| *conflict != Conflict::OtherId)
    }
}

/// What listens at a peer address, from the view of a cluster that is being recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// Nothing, or a node that is empty, of another cluster, or part of this recovery.
    Harmless,
    /// A node of the same cluster that takes no part in the recovery.
    OldNode,
    /// Something that accepts connections but sends no hello: a paused node, a node with TLS, or a proxy.
    Unidentified,
}

/// Finds out within a few seconds what listens at `address`. `recovered` is the metadata after the
/// recovery. It needs no secret, and has no effect on the other node.
pub async fn occupant_of(runtime: &Runtime, address: &str, recovered: &MetadataState) -> Occupant {
    let Ok((reader, mut output)) = runtime.net().connect(address, HELLO_TIMEOUT).await else {
        return Occupant::Harmless;
    };
    let me = Identity {
        node: BrokerId(i32::MAX.cast_unsigned()),
        incarnation: runtime.incarnation(),
        secret: None,
        cluster: Arc::default(),
        is_expected_member: Arc::default(),
    };
    let own = cluster_field(recovered.cluster_id(), recovered.recovery_id());
    let mut input = Input::new(reader);
    let hello = exchange_hellos(runtime, &me, &mut input, &mut output);
    match timeout(runtime, HELLO_TIMEOUT, hello).await.flatten() {
        None => Occupant::Unidentified,
        Some(other) if other.cluster != own && other.cluster >> 32 == own >> 32 => {
            Occupant::OldNode
        }
        Some(_) => Occupant::Harmless,
    }
}
