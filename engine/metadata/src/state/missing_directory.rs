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

use super::elect::BrokerStatus;
use super::record::{MetadataRecord, PartitionState};
use super::{MetadataState, Registration, Unverified};

impl PartitionState {
    /// The broker and the incarnation for whose data directory the partition waits, if it does.
    pub(super) fn awaited_directory(&self) -> Option<(BrokerId, u64)> {
        self.unverified
            .iter()
            .find_map(|(broker, member)| match member {
                Unverified::AwaitsDirectory { incarnation } => Some((*broker, *incarnation)),
                Unverified::AwaitsReport | Unverified::Reported(_) => None,
            })
    }

    /// Prepares an unclean election: the best remaining replicas replace the missing log in the ISR.
    pub(super) fn give_up_missing_directory(&mut self, status: &dyn Fn(BrokerId) -> BrokerStatus) {
        if let Some((lost, _)) = self.awaited_directory() {
            self.in_sync = self.best_without(lost, |id| status(id) != BrokerStatus::Gone);
            self.unverified.clear();
            self.unclean = self.leader_epoch.next();
        }
    }

    /// Prefers `last_known`, because followers truncate to the leader's log. If that replica is down,
    /// returns all other replicas. Replicas being added by a reassignment may be empty too, so they
    /// are used only if there are no others.
    fn best_without(&self, lost: BrokerId, is_there: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let others = || {
            self.replicas
                .iter()
                .copied()
                .filter(|replica| *replica != lost)
        };
        if let Some(last) =
            others().find(|replica| self.last_known == Some(*replica) && is_there(*replica))
        {
            return vec![last];
        }
        let old: Vec<BrokerId> = others()
            .filter(|replica| !self.adding.contains(replica))
            .collect();
        match (old.is_empty(), others().next()) {
            (false, _) => old,
            (true, Some(_)) => others().collect(),
            (true, None) => vec![lost],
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
            .filter(|(id, incarnation)| {
                self.broker(*id)
                    .is_none_or(|broker| broker.incarnation != *incarnation)
            })
            .map(|(id, _)| id)
            .collect()
    }

    /// Returns the records that let the incarnation of `registration` report the logs that waited for
    /// its data directory.
    #[must_use]
    pub fn return_directory(&self, registration: &Registration) -> Vec<MetadataRecord> {
        let (id, incarnation) = (registration.broker.id, registration.broker.incarnation);
        let is_back = |(broker, awaited)| {
            broker == id && registration.earlier_incarnations.contains(&awaited)
        };
        self.all_partitions()
            .filter(|(_, state)| state.awaited_directory().is_some_and(is_back))
            .map(|(key, state)| {
                let mut next = state.clone();
                next.unverified
                    .insert(id, Unverified::AwaitsDirectory { incarnation });
                next.changed(key.topic, key.partition)
            })
            .collect()
    }
}
