//! Produces the records for broker registration, fencing, controlled shutdown and data loss.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::{BrokerId, DiskProblem, TopicIdPartition, plant};

use super::missing_directory::DataDirectory;
use super::{
    BrokerState, BrokerStatus, ElectionContext, MetadataRecord, MetadataState, PartitionState,
    Topic, Unverified,
};

/// The registration that a broker sends at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The broker, with the initial values of `fenced` and `leaving`.
    pub broker: BrokerState,
    /// Whether the unsynced records of the previous incarnation have survived. Unlike Kafka's clean
    /// shutdown, this also holds after a process kill, which preserves the page cache.
    pub clean: bool,
    /// Whether it is unknown where the logs should end, as after any crash. The broker's replicas
    /// then become [`Unverified`].
    pub is_unverified: bool,
    /// The incarnations recorded in the data directory, which should include the last registered
    /// one. Empty if unknown.
    pub earlier_incarnations: Vec<u64>,
    /// Its settings file, volume and clock.
    pub deletion_inputs: Arc<highwater_types::DeletionInputs>,
}

impl Registration {
    /// Whether the data directory was restored from an old copy: it does not record the incarnation
    /// in `known`, the broker's current registration. Records acknowledged since the copy are
    /// missing.
    #[must_use]
    pub fn is_old_copy(&self, known: &BrokerState) -> bool {
        lacks_incarnation(&self.earlier_incarnations, known.incarnation)
    }
}

/// Whether a data directory that records the incarnations `recorded` predates the incarnation
/// `registered`.
pub(crate) fn lacks_incarnation(recorded: &[u64], registered: u64) -> bool {
    !recorded.is_empty() && !recorded.contains(&registered) && registered != NO_INCARNATION
}

/// The part of a broker's registration that changes during an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerFlags {
    /// See [`BrokerState::fenced`].
    pub fenced: bool,
    /// See [`BrokerState::leaving`].
    pub leaving: bool,
}

impl BrokerFlags {
    /// The flags of a broker whose session has expired.
    pub const FENCED: Self = Self {
        fenced: true,
        leaving: false,
    };
}

impl BrokerState {
    pub(crate) fn flags(&self) -> BrokerFlags {
        BrokerFlags {
            fenced: self.fenced,
            leaving: self.leaving,
        }
    }
}

/// The extent of a broker's data loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Some records: the unsynced ones after an unclean shutdown, or part of a log on disk.
    Partial,
    /// The whole disk: it is empty or was restored from an old copy.
    Total,
    /// The log failed to open with an I/O error; its data may be intact.
    Unreadable,
}

/// A placeholder that matches no incarnation. Real ones start at 1.
pub(crate) const NO_INCARNATION: u64 = 0;

/// The brokers from which the controller has a recent heartbeat.
pub type ResponsiveBrokers = BTreeSet<BrokerId>;

impl MetadataState {
    /// The status of `broker`. `responsive` is the set of brokers that this controller knows to be
    /// alive.
    #[must_use]
    pub fn broker_status(&self, broker: BrokerId, responsive: &ResponsiveBrokers) -> BrokerStatus {
        match self.broker(broker) {
            None => BrokerStatus::Fenced,
            Some(state) if state.fenced => BrokerStatus::Fenced,
            Some(_) if !responsive.contains(&broker) => BrokerStatus::Unresponsive,
            Some(state) if state.leaving => BrokerStatus::Leaving,
            Some(_) if self.is_drained(broker) => BrokerStatus::Drained,
            Some(_) if self.disk_problem(broker).is_some() => BrokerStatus::Degraded,
            Some(_) => BrokerStatus::Live,
        }
    }

    /// Whether an operator has set `broker.drained` on `broker`, or decommissions it.
    #[must_use]
    pub fn is_drained(&self, broker: BrokerId) -> bool {
        let drained = self.broker_configs(broker).get("broker.drained");
        drained.is_some_and(|value| value.shown() == "true")
            || self.decommissioning().contains(&broker)
            || self.is_decommissioned(broker)
    }

    /// The problem that `broker` has reported about its disk.
    #[must_use]
    pub fn disk_problem(&self, broker: BrokerId) -> Option<DiskProblem> {
        self.disk_problems.get(&broker).copied()
    }

    /// The replicas with a disk problem, which the leader keeps out of the ISR if it can. There are
    /// none while a reassignment waits only for such replicas to join the ISR.
    #[must_use]
    pub fn degraded_replicas(&self, key: TopicIdPartition) -> Vec<BrokerId> {
        if self.disk_problems.is_empty() {
            return Vec::new();
        }
        let is_degraded = |id: &BrokerId| self.disk_problems.contains_key(id);
        let awaits_degraded = |state: &PartitionState| {
            let mut target = state.target_replicas();
            state.is_reassigning()
                && target.all(|id| is_degraded(&id) || state.in_sync.contains(&id))
        };
        let state = self
            .partition_by_id(key)
            .filter(|state| !awaits_degraded(state));
        let replicas = state.iter().flat_map(|state| &state.replicas);
        replicas.copied().filter(is_degraded).collect()
    }

    /// The brokers that new partitions can be placed on: all that are registered.
    #[must_use]
    pub fn broker_ids(&self) -> Vec<BrokerId> {
        self.brokers().map(|broker| broker.id).collect()
    }

    /// Returns the record that registers a broker's new incarnation.
    #[must_use]
    pub fn register(&self, registration: &Registration) -> MetadataRecord {
        let broker = registration.broker.clone();
        plant!("registration-keeps-levels" => let broker = with_highest_release(self, broker));
        MetadataRecord::BrokerRegistered {
            broker: Arc::new(broker),
        }
    }

    /// Returns the record that invalidates all earlier incarnations of `broker`, which lost its
    /// disk and now listens at `address`. Without it, a leader unaware of the loss could still add
    /// the broker to the ISR. Returns `None` if the metadata is already up to date.
    #[must_use]
    pub fn invalidate_incarnations(
        &self,
        broker: BrokerId,
        address: &str,
    ) -> Option<MetadataRecord> {
        let known = self
            .broker(broker)
            .filter(|known| known.incarnation != NO_INCARNATION || &*known.address != address)?;
        Some(MetadataRecord::BrokerRegistered {
            broker: Arc::new(BrokerState {
                incarnation: NO_INCARNATION,
                address: address.into(),
                fenced: true,
                leaving: false,
                ..BrokerState::clone(known)
            }),
        })
    }

    /// Returns the records that remove `broker` from the ISR and ELR after a `loss`, in the
    /// partitions selected by `is_lost`.
    ///
    /// If it was their only member, it stays: after [`Loss::Partial`] its log is the best that remains.
    /// After [`Loss::Total`] the partition waits for the previous data directory, and after
    /// [`Loss::Unreadable`] for the broker. Source: KIP-966.
    #[must_use]
    pub fn remove_lost_replicas(
        &self,
        broker: BrokerId,
        loss: Loss,
        is_lost: &dyn Fn(&Topic, u32) -> bool,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let incarnation = self
            .broker(broker)
            .map_or(NO_INCARNATION, |known| known.incarnation);
        let directory = DataDirectory {
            broker,
            incarnation,
        };
        for topic in self.topics() {
            let partitions = topic.partitions.iter().zip(0..);
            for (state, partition) in partitions.filter(|(_, number)| is_lost(topic, *number)) {
                // The loss of another directory does not affect the log that the partition waits for.
                if state
                    .awaited_directory()
                    .is_some_and(|awaited| awaited != directory)
                {
                    continue;
                }
                if let Some(next) = state.after_loss(directory, loss) {
                    records.push(state.change_to(next, TopicIdPartition::new(topic.id, partition)));
                }
            }
        }
        records
    }

    /// Returns the records for switching topic `name` to `durability=fsync`, which start new leader
    /// epochs. A replica that knows of the switch expects that nothing more is acknowledged before its
    /// fsync, so it must not follow a leader that does not know of it yet.
    #[must_use]
    pub fn switch_to_fsync(&self, name: &str) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let Some(topic) = self.topic(name) else {
            return records;
        };
        for (state, partition) in topic.partitions.iter().zip(0..) {
            if state.leader.is_some() && state.replicas.len() > 1 {
                let mut next = state.clone();
                next.leader_epoch = state.leader_epoch.next();
                records.push(state.change_to(next, TopicIdPartition::new(topic.id, partition)));
            }
        }
        records
    }

    /// The record that sets whether a broker is fenced and whether it is leaving;
    /// `None` if nothing changes.
    #[must_use]
    pub fn change_broker(&self, broker: BrokerId, flags: BrokerFlags) -> Option<MetadataRecord> {
        (self.broker(broker)?.flags() != flags).then_some(MetadataRecord::BrokerChanged {
            broker,
            fenced: flags.fenced,
            leaving: flags.leaving,
        })
    }

    /// Whether `broker` leads a partition that another replica can lead, now or soon.
    #[must_use]
    pub fn has_movable_leaders(&self, broker: BrokerId, context: &ElectionContext<'_>) -> bool {
        // An unresponsive broker either sends a heartbeat soon or is fenced within a session timeout.
        let may_lead = |member| {
            let status = (context.broker_status)(member);
            matches!(status, BrokerStatus::Live | BrokerStatus::Unresponsive)
        };
        let could_move = |state: &PartitionState| {
            state.leader == Some(broker)
                && state.in_sync.iter().any(|member| {
                    *member != broker && state.is_verified(*member) && may_lead(*member)
                })
        };
        let mut partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions.any(could_move)
    }

    /// Whether `broker` has a replica of any partition.
    #[must_use]
    pub fn holds_replicas(&self, broker: BrokerId) -> bool {
        let mut partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions.any(|state| state.replicas.contains(&broker))
    }
}

impl PartitionState {
    /// Returns the state after the `loss` of the replica in `directory`; `None` if nothing changes.
    fn after_loss(&self, directory: DataDirectory, loss: Loss) -> Option<Self> {
        let DataDirectory {
            broker,
            incarnation,
        } = directory;
        let mut next = self.clone();
        next.eligible.retain(|member| *member != broker);
        if next.in_sync != [broker] {
            next.in_sync.retain(|member| *member != broker);
        } else if !next.eligible.is_empty() {
            // The ELR members have all committed records; this broker no longer does.
            next.in_sync = std::mem::take(&mut next.eligible);
        } else if loss == Loss::Total {
            next.unverified = [(broker, Unverified::AwaitsDirectory { incarnation })].into();
        } else if loss == Loss::Partial && next.replicas.len() > 1 {
            // The next leader may lack committed records, as after an unclean election.
            next.unclean_epoch = self.leader_epoch.next();
        }
        if loss == Loss::Partial {
            // This broker lacks at most the newest records; other replicas may lack far more.
            next.update_last_known(self);
        } else if next.last_known == Some(broker) {
            next.last_known = None;
        }
        if next == *self {
            return None;
        }
        let may_lead = next.in_sync.contains(&broker) && next.is_verified(broker);
        if next.leader == Some(broker) && !may_lead {
            next.leader = None;
            next.leader_epoch = next.leader_epoch.next();
        }
        Some(next)
    }
}

#[cfg(debug_assertions)]
fn with_highest_release(state: &MetadataState, mut broker: BrokerState) -> BrokerState {
    if let Some(known) = state.broker(broker.id)
        && known.release.levels.max > broker.release.levels.max
    {
        broker.release = known.release.clone();
    }
    broker
}
