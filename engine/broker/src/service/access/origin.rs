//! Fences the records of client connections by the fence epoch of their broker (ADR 21).
//!
//! A client may replace its connection while that connection's broker is fenced. The new connection's
//! records are appended only by a leader that knows of the fencing, and such a leader appends no more
//! records that the fenced broker has taken before. So the old records never follow the new ones.

use bytes::Bytes;
use highwater_metadata::MetadataState;
use highwater_protocol_peer::AppendForClients;
use highwater_types::{BrokerId, ClusterLevel, FenceEpoch, TopicIdPartition, plant};

use crate::Broker;

/// The broker that has the connections of a batch. The epochs are as in [`AppendForClients`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    pub(super) broker: BrokerId,
    pub(super) admitted: FenceEpoch,
    pub(super) known: FenceEpoch,
}

impl Origin {
    /// The origin of a batch that `broker` is about to send; `None` if batches are not fenced.
    pub(super) fn local(broker: &Broker, admitted: FenceEpoch) -> Option<Self> {
        let is_fenceable = !broker.is_alone() && broker.level() >= ClusterLevel::FENCED_CONNECTIONS;
        is_fenceable.then(|| Self {
            broker: broker.metadata().broker(),
            admitted,
            known: broker.metadata().state().latest_fence_epoch(),
        })
    }

    pub(super) fn request(self, partition: TopicIdPartition, batch: Bytes) -> AppendForClients {
        AppendForClients {
            partition,
            batch,
            admitted: self.admitted,
            known: self.known,
        }
    }

    /// Whether no leader with `state` or a later one appends the batch.
    pub(super) fn is_fenced(self, state: &MetadataState) -> bool {
        plant!("fenced-broker-publishes" => return false);
        self.admitted < state.fence_epoch(self.broker)
    }

    /// Whether a leader with `state` may append the batch.
    pub(super) fn is_current(self, state: &MetadataState) -> bool {
        !self.is_fenced(state) && self.known <= state.latest_fence_epoch()
    }
}
