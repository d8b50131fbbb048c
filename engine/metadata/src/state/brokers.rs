//! Brokers that register, are fenced, leave, or lose data: requests in, records out.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::{BrokerId, LeaderEpoch, TopicId};

use super::MetadataState;
use super::elect::{ElectionContext, Standing};
use super::record::{BrokerState, MetadataRecord, PartitionState, Topic};

/// What a broker reports when it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The broker; `fenced` and `leaving` are their first values.
    pub broker: BrokerState,
    /// Whether its last run stopped cleanly, so that nothing was lost.
    pub clean: bool,
    /// The incarnations that its data folder names: one of them was registered last. Empty if
    /// nothing is known of them.
    pub after: Vec<u64>,
}

impl Registration {
    /// Whether the data folder is an old copy: `known` is what metadata says of this broker, and
    /// has registered a later start than any that the folder names. What the broker acknowledged
    /// since then is not in the folder.
    #[must_use]
    pub fn is_old_copy(&self, known: &BrokerState) -> bool {
        lacks_start(&self.after, known.incarnation)
    }
}

/// Whether a data folder that names `starts` is from before the start `registered`.
pub(crate) fn lacks_start(starts: &[u64], registered: u64) -> bool {
    !starts.is_empty() && !starts.contains(&registered) && registered != NO_START
}

/// What a broker lost before it came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Some records: those in memory, because it stopped uncleanly, or a part of a log on disk.
    Memory,
    /// Its whole disk: it holds nothing, or an old copy.
    Disk,
    /// Perhaps nothing, but its disk cannot read the log now.
    Sight,
}

/// No start has this incarnation: they count from 1.
pub(crate) const NO_START: u64 = 0;

/// The brokers that the controller has heard from, and so counts as alive.
pub type Heard = BTreeSet<BrokerId>;

impl PartitionState {
    /// The record that gives `partition` of the topic `id` this state, in the next partition epoch.
    fn changed(mut self, id: TopicId, partition: u32) -> MetadataRecord {
        self.partition_epoch += 1;
        self.check();
        MetadataRecord::PartitionChanged {
            id,
            partition,
            state: self,
        }
    }

    /// The replicas that may lead after `lost`, the only complete one, lost its disk: the one
    /// that was in sync last, because the others cut their logs down to the leader's. If it is
    /// not there, all others. Replicas that a reassignment adds may be empty, too: they count
    /// only if there are no others.
    fn best_without(&self, lost: BrokerId, is_there: impl Fn(BrokerId) -> bool) -> Vec<BrokerId> {
        let others = || self.replicas.iter().copied().filter(|one| *one != lost);
        if let Some(last) = others().find(|one| self.last_known == Some(*one) && is_there(*one)) {
            return vec![last];
        }
        let old: Vec<BrokerId> = others().filter(|one| !self.adding.contains(one)).collect();
        match (old.is_empty(), others().next()) {
            (false, _) => old,
            (true, Some(_)) => others().collect(),
            (true, None) => vec![lost],
        }
    }
}

impl MetadataState {
    /// What `broker` can do now; `heard` are the brokers that this controller knows to be alive.
    #[must_use]
    pub fn standing(&self, broker: BrokerId, heard: &Heard) -> Standing {
        match self.broker(broker) {
            None => Standing::Gone,
            Some(state) if state.fenced => Standing::Gone,
            Some(_) if !heard.contains(&broker) => Standing::Silent,
            Some(state) if state.leaving => Standing::Leaving,
            Some(_) if self.is_drained(broker) => Standing::Drained,
            Some(_) => Standing::Live,
        }
    }

    /// Whether an operator wants `broker` to lead nothing.
    fn is_drained(&self, broker: BrokerId) -> bool {
        let drained = self.broker_configs(broker).get("broker.drained");
        drained.is_some_and(|value| value == "true")
    }

    /// The brokers that new partitions can be placed on: all that are registered.
    #[must_use]
    pub fn broker_ids(&self) -> Vec<BrokerId> {
        self.brokers().map(|broker| broker.id).collect()
    }

    /// The record that registers a broker that started.
    #[must_use]
    pub fn register(&self, registration: &Registration) -> MetadataRecord {
        MetadataRecord::BrokerRegistered {
            broker: Arc::new(registration.broker.clone()),
        }
    }

    /// The record that invalidates all earlier starts of `broker`, whose disk is lost. Without it,
    /// a leader that does not know of the loss could still get this broker into the in-sync set.
    /// The broker now listens at `address`. `None` if metadata says all that already.
    #[must_use]
    pub fn forget_starts(&self, broker: BrokerId, address: &str) -> Option<MetadataRecord> {
        let known = self
            .broker(broker)
            .filter(|known| known.incarnation != NO_START || &*known.address != address)?;
        Some(MetadataRecord::BrokerRegistered {
            broker: Arc::new(BrokerState {
                incarnation: NO_START,
                address: address.into(),
                fenced: true,
                leaving: false,
                ..BrokerState::clone(known)
            }),
        })
    }

    /// The records that take the `loss` of `broker` into account, in the partitions
    /// that `forgotten` selects.
    ///
    /// The broker leaves the in-sync and eligible sets. If no other replica is in them, the best
    /// copy left counts as complete from now on: after [`Loss::Memory`] the broker's own, after
    /// [`Loss::Disk`] that of another replica. After [`Loss::Sight`] the partition waits for the
    /// broker. Source: kafka rule 58.
    #[must_use]
    pub fn forgot(
        &self,
        broker: BrokerId,
        loss: Loss,
        forgotten: &dyn Fn(&Topic, u32) -> bool,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics() {
            let partitions = topic.partitions.iter().zip(0..);
            for (state, partition) in partitions.filter(|(_, number)| forgotten(topic, *number)) {
                let mut next = state.clone();
                next.eligible.retain(|member| *member != broker);
                if loss != Loss::Memory {
                    next.last_known = next.last_known.filter(|last| *last != broker);
                }
                if next.in_sync.len() > 1 {
                    next.in_sync.retain(|member| *member != broker);
                } else if next.in_sync == [broker] && !next.eligible.is_empty() {
                    // The eligible replicas hold everything committed; the broker no longer does.
                    next.in_sync = std::mem::take(&mut next.eligible);
                } else if next.in_sync == [broker]
                    && match loss {
                        Loss::Memory => next.replicas.len() > 1,
                        Loss::Disk => true,
                        Loss::Sight => false,
                    }
                {
                    if loss == Loss::Disk {
                        let is_there = |id| self.broker(id).is_some_and(|broker| !broker.fenced);
                        next.in_sync = next.best_without(broker, is_there);
                    }
                    // The next leadership may begin without committed records.
                    next.unclean = LeaderEpoch(state.leader_epoch.0 + 1);
                }
                if loss == Loss::Memory {
                    // It lacks the newest records at most: others may lack far more.
                    next.note_last_known(state);
                }
                if next == *state {
                    continue;
                }
                if next.leader == Some(broker) && !next.in_sync.contains(&broker) {
                    next.leader = None;
                    next.leader_epoch.0 += 1;
                }
                records.push(next.changed(topic.id, partition));
            }
        }
        records
    }

    /// The records for the topic `name`, which no longer acknowledges from memory. Brokers that
    /// are gone may have lost acknowledged records, and this topic does not count that as a
    /// loss when they come back. So they leave the in-sync and eligible sets now, where an
    /// in-sync replica is not gone.
    #[must_use]
    pub fn not_on_disk(&self, name: &str, rulers: &ElectionContext<'_>) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        let Some(topic) = self.topic(name) else {
            return records;
        };
        let is_there = |one: &BrokerId| (rulers.standing)(*one) != Standing::Gone;
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let mut next = state.clone();
            if next.in_sync.iter().any(is_there) {
                next.in_sync.retain(is_there);
                next.eligible.retain(is_there);
            }
            if next != *state {
                records.push(next.changed(topic.id, partition));
            }
        }
        records
    }

    /// The records that remove `broker`, which did not stop cleanly, from eligible sets. Its disk
    /// should hold everything that it acknowledged, but it may be an older copy, or have lied about
    /// a sync. So where an in-sync replica is alive, nobody relies on this broker before it has
    /// caught up. Source: kafka rule 58.
    #[must_use]
    pub fn doubted(&self, broker: BrokerId, rulers: &ElectionContext<'_>) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in self.topics() {
            for (state, partition) in topic.partitions.iter().zip(0..) {
                let mut in_sync = state.in_sync.iter();
                let is_eligible = state.eligible.contains(&broker);
                if is_eligible && in_sync.any(|one| (rulers.standing)(*one).stays()) {
                    let mut next = state.clone();
                    next.eligible.retain(|member| *member != broker);
                    records.push(next.changed(topic.id, partition));
                }
            }
        }
        records
    }

    /// The record that sets whether a broker is fenced and whether it is leaving;
    /// `None` if nothing changes.
    #[must_use]
    pub fn change_broker(
        &self,
        broker: BrokerId,
        fenced: bool,
        leaving: bool,
    ) -> Option<MetadataRecord> {
        let state = self.broker(broker)?;
        let same = state.fenced == fenced && state.leaving == leaving;
        (!same).then_some(MetadataRecord::BrokerChanged {
            broker,
            fenced,
            leaving,
        })
    }

    /// Whether `broker` leads a partition that another replica can lead, now or soon.
    #[must_use]
    pub fn leads_in_vain(&self, broker: BrokerId, rulers: &ElectionContext<'_>) -> bool {
        // A silent one is heard soon, or is fenced within a session.
        let may_lead = |member| {
            let standing = (rulers.standing)(member);
            matches!(standing, Standing::Live | Standing::Silent)
        };
        let could_move = |state: &PartitionState| {
            state.leader == Some(broker)
                && state
                    .in_sync
                    .iter()
                    .any(|member| *member != broker && may_lead(*member))
        };
        let mut partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions.any(could_move)
    }

    /// Whether `broker` holds a replica of anything.
    #[must_use]
    pub fn holds_replicas(&self, broker: BrokerId) -> bool {
        let mut partitions = self.topics().flat_map(|topic| &topic.partitions);
        partitions.any(|state| state.replicas.contains(&broker))
    }
}
