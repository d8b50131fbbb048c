//! Partitions whose only complete log is in a data directory that its broker no longer has (ADR 17).
//!
//! An empty directory may be a mount point whose volume is not mounted yet, so it is not an empty log.
//!
//! ```text
//!  only ISR member -- starts with another directory --> AwaitsDirectory(previous incarnation)
//!        ^                                                 |                      |
//!        |                                  starts with that directory    unclean election
//!        |                                                 v                      v
//!        +-- reports its log -- AwaitsDirectory(current incarnation)     best remaining replica
//! ```

use std::collections::BTreeSet;

use highwater_types::BrokerId;

use super::{
    BrokerStatus, MetadataRecord, MetadataState, PartitionState, Registration, StatusOf, Unverified,
};

/// A data directory, identified by an incarnation of a broker that ran on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct DataDirectory {
    pub broker: BrokerId,
    pub incarnation: u64,
}

impl PartitionState {
    /// The data directory for which the partition waits, if it does.
    pub(super) fn awaited_directory(&self) -> Option<DataDirectory> {
        self.unverified
            .iter()
            .find_map(|(broker, member)| match member {
                Unverified::AwaitsDirectory { incarnation } => Some(DataDirectory {
                    broker: *broker,
                    incarnation: *incarnation,
                }),
                Unverified::AwaitsReport | Unverified::Reported(_) => None,
            })
    }

    /// Prepares an unclean election: the best remaining replicas replace the missing log in the ISR.
    pub(super) fn give_up_missing_directory(&mut self, status: StatusOf<'_>) {
        if let Some(directory) = self.awaited_directory() {
            self.in_sync = self.best_replicas_without(directory.broker, status);
            self.unverified.clear();
            self.unclean_epoch = self.leader_epoch.next();
        }
    }

    /// Prefers `last_known`, because followers truncate to the leader's log. If that replica is down,
    /// returns all other replicas. Replicas being added by a reassignment may be empty too, so they
    /// are used only if there are no others.
    fn best_replicas_without(&self, lost: BrokerId, status: StatusOf<'_>) -> Vec<BrokerId> {
        let others = || self.replicas.iter().copied().filter(|id| *id != lost);
        let last_known = others().find(|id| self.last_known == Some(*id));
        if let Some(last_known) = last_known.filter(|id| status(*id) != BrokerStatus::Fenced) {
            return vec![last_known];
        }
        let original: Vec<BrokerId> = others().filter(|id| !self.adding.contains(id)).collect();
        if !original.is_empty() {
            original
        } else if others().next().is_some() {
            others().collect()
        } else {
            vec![lost]
        }
    }
}

impl MetadataState {
    /// The brokers that run on another data directory than one for which partitions wait.
    #[must_use]
    pub fn brokers_with_missing_directory(&self) -> BTreeSet<BrokerId> {
        let partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions
            .filter_map(PartitionState::awaited_directory)
            .filter(|directory| {
                self.broker(directory.broker)
                    .is_none_or(|broker| broker.incarnation != directory.incarnation)
            })
            .map(|directory| directory.broker)
            .collect()
    }

    /// Returns the records that let the incarnation of `registration` report the logs that waited for
    /// its data directory.
    #[must_use]
    pub fn return_directory(&self, registration: &Registration) -> Vec<MetadataRecord> {
        let (id, incarnation) = (registration.broker.id, registration.broker.incarnation);
        let is_back = |directory: DataDirectory| {
            directory.broker == id
                && registration
                    .earlier_incarnations
                    .contains(&directory.incarnation)
        };
        self.all_partitions()
            .filter(|(_, state)| state.awaited_directory().is_some_and(is_back))
            .map(|(key, state)| {
                let mut next = state.clone();
                next.unverified
                    .insert(id, Unverified::AwaitsDirectory { incarnation });
                state.change_to(next, key)
            })
            .collect()
    }
}
