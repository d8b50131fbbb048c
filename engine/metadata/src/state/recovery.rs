//! The metadata with which a cluster continues after the loss of its quorum (ADR 42).

use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{BrokerId, Offset, TopicIdPartition};

use super::remote::TokenState;
use super::{BrokerState, MetadataState, NO_INCARNATION, PartitionState};
use crate::codec;

/// How many epochs and terms a recovery skips. The lost nodes may have used some that no survivor
/// knows, and that clients remember.
pub const SKIPPED_EPOCHS: u32 = 1_000_000;

/// How many producer ids a recovery skips, for the same reason.
const SKIPPED_PRODUCER_IDS: i64 = 1 << 32;

/// Identifies the last `highwater cluster recover`. Nodes with different ids reject each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryId {
    /// How often the cluster was recovered.
    pub count: u32,
    /// A checksum of the input, which distinguishes separate recoveries of one cluster.
    pub checksum: u32,
}

impl MetadataState {
    /// The last recovery; the default if there was none.
    #[must_use]
    pub fn recovery_id(&self) -> RecoveryId {
        self.recovery_id
    }

    /// Encodes the state as a snapshot.
    #[must_use]
    pub fn to_snapshot(&self) -> Bytes {
        codec::encode_all(self.level, &self.records()).into()
    }

    /// Decodes a snapshot; `None` if it is invalid. Call [`codec::check_level`] first.
    #[must_use]
    pub fn from_snapshot(snapshot: &[u8]) -> Option<Self> {
        let mut state = Self::default();
        for record in codec::decode_all(snapshot)? {
            state.apply(&record).ok()?;
        }
        Some(state)
    }

    /// The state after a recovery from `survivors`, in which all brokers are fenced. `state_of`
    /// and `end_of` return the new state and the log end offset of a partition.
    #[must_use]
    pub fn recovered(
        mut self,
        checksum: u32,
        survivors: &[BrokerId],
        state_of: &dyn Fn(TopicIdPartition) -> PartitionState,
        end_of: &dyn Fn(TopicIdPartition) -> Offset,
    ) -> Self {
        // The lost nodes may have had a token even if the survivors know none.
        self.remote.token = Some(TokenState {
            token: self.store_token(),
            is_taking_over: true,
        });
        let count = self.recovery_id.count.saturating_add(1);
        self.recovery_id = RecoveryId { count, checksum };
        self.next_producer_id = self.next_producer_id.saturating_add(SKIPPED_PRODUCER_IDS);
        // A rebalance was planned for other brokers, and may be removing a survivor.
        self.rebalance = None;
        // The lost brokers may have completed that backup, with more records than are left here.
        Arc::make_mut(&mut self.remote.backups).running = None;
        // The survivors report again, and the lost brokers must not outvote them.
        self.deletion_reports = Default::default();
        for id in survivors {
            self.decommissioned.remove(id);
            let unregistered = || Arc::new(BrokerState::started(*id, NO_INCARNATION));
            self.brokers.entry(*id).or_insert_with(unregistered);
        }
        // With an outdated incarnation, a survivor would be mistaken for an old copy.
        for broker in self.brokers.values_mut().map(Arc::make_mut) {
            (broker.incarnation, broker.fenced, broker.leaving) = (NO_INCARNATION, true, false);
        }
        for topic in self.topics.values_mut().map(Arc::make_mut) {
            for (state, index) in topic.partitions.iter_mut().zip(0..) {
                *state = state_of(TopicIdPartition::new(topic.id, index));
                state.check();
            }
        }
        self.partition_counts = super::PartitionCounts::of(self.topics().map(|topic| &**topic));
        // The new leaders report the segments that they have.
        self.sealed = super::Sealed::default();
        let mapping = Arc::make_mut(&mut self.mapping);
        mapping.routing.epoch.0 = mapping.routing.epoch.0.saturating_add(SKIPPED_EPOCHS);
        mapping.truncate_to(end_of);
        self.links.truncate_to(end_of);
        self
    }
}
