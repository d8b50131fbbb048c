//! The fence epochs, by which a broker and its peers tell whether it was fenced after an event.

use std::collections::BTreeMap;

use highwater_types::{BrokerId, ClusterLevel, FenceEpoch};

use super::{MetadataRecord, MetadataState};

/// The last fencing of each broker. An entry outlives its broker, so the latest epoch never falls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FenceEpochs(BTreeMap<BrokerId, FenceEpoch>);

impl FenceEpochs {
    pub(super) fn set(&mut self, broker: BrokerId, epoch: FenceEpoch) {
        self.0.insert(broker, epoch);
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let epochs = self.0.iter();
        epochs.map(|(&broker, &epoch)| MetadataRecord::FenceEpochChanged { broker, epoch })
    }
}

impl MetadataState {
    /// The last fencing of `broker`. It is 0 below [`ClusterLevel::FENCED_CONNECTIONS`].
    #[must_use]
    pub fn fence_epoch(&self, broker: BrokerId) -> FenceEpoch {
        let epoch = self.fence_epochs.0.get(&broker);
        epoch.copied().unwrap_or_default()
    }

    /// The last fencing of any broker.
    #[must_use]
    pub fn latest_fence_epoch(&self) -> FenceEpoch {
        let epochs = self.fence_epochs.0.values();
        epochs.max().copied().unwrap_or_default()
    }

    /// The record that must follow `record` in its commit, if `record` fences a broker or registers a
    /// fenced incarnation.
    pub(crate) fn fence_epoch_after(&self, record: &MetadataRecord) -> Option<MetadataRecord> {
        let broker = match record {
            MetadataRecord::BrokerRegistered { broker } if broker.fenced => broker.id,
            MetadataRecord::BrokerChanged { broker, fenced, .. }
                if *fenced && !self.broker(*broker)?.fenced =>
            {
                *broker
            }
            _ => return None,
        };
        let epoch = FenceEpoch(self.latest_fence_epoch().0.saturating_add(1));
        (self.level >= ClusterLevel::FENCED_CONNECTIONS)
            .then_some(MetadataRecord::FenceEpochChanged { broker, epoch })
    }
}
