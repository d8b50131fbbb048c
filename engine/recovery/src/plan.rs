//! All decisions of a recovery, as a pure function of the survivors' inventories.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::MetadataState;
use highwater_metadata::state::SKIPPED_EPOCHS;
use highwater_quorum::RaftLogEnd;
use highwater_types::{
    BrokerId, Offset, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicIdPartition, plant,
};

use crate::{Election, Inventory, RecoveryError, ReplicaLog};

/// How many Raft log indexes are skipped, so that no index has two meanings.
const SKIPPED_INDEXES: u64 = 1 << 32;

/// The state with which a cluster continues.
#[derive(Debug)]
pub struct Plan {
    /// One for each survivor, ascending by node id.
    pub inventories: Vec<Inventory>,
    /// The new metadata.
    pub metadata: MetadataState,
    /// The decision for each partition of `metadata`.
    pub elections: BTreeMap<TopicIdPartition, Election>,
    commits: BTreeSet<(TopicIdPartition, ProducerId, ProducerEpoch)>,
}

impl Plan {
    /// `inventories` must not be empty, and may have duplicates in any order.
    pub(crate) fn new(mut inventories: Vec<Inventory>) -> Result<Self, RecoveryError> {
        inventories.sort_by_key(|it| it.node);
        inventories.dedup();
        if let Some(pair) = inventories.windows(2).find(|it| it[0].node == it[1].node) {
            return Err(RecoveryError::Conflict(pair[0].node));
        }
        let old = newest_metadata(&inventories)?;
        let survivors = Vec::from_iter(inventories.iter().map(|it| it.node));
        let mut logs = BTreeMap::<_, Vec<_>>::new();
        for (node, log) in all_logs(&inventories).filter(|(_, log)| is_known(&old, log)) {
            logs.entry(log.key).or_default().push((node, log));
        }
        let mut elections = BTreeMap::new();
        for topic in old.topics() {
            for (state, index) in topic.partitions.iter().zip(0..) {
                let key = TopicIdPartition::new(topic.id, index);
                let logs = logs.remove(&key).unwrap_or_default();
                let fallback = survivors[elections.len() % survivors.len()];
                elections.insert(key, Election::new(state, &logs, &survivors, fallback));
            }
        }
        let elected = elections.values().flat_map(|it| &it.log);
        let commits = elected.flat_map(|log| &log.commits);
        Ok(Self {
            commits: commits.map(|(key, it)| (*key, it.id, it.epoch)).collect(),
            metadata: old.recovered(
                Inventory::checksum(&inventories),
                &survivors,
                &|key| elections[&key].state.clone(),
                &|key| elections.get(&key).map_or(Offset::ZERO, Election::end),
            ),
            inventories,
            elections,
        })
    }

    /// The ids of the surviving nodes, ascending.
    #[must_use]
    pub fn survivors(&self) -> Vec<BrokerId> {
        self.inventories.iter().map(|it| it.node).collect()
    }

    /// The brokers that can return only with an empty data directory.
    #[must_use]
    pub fn lost_brokers(&self) -> Vec<BrokerId> {
        let (survivors, mut lost) = (self.survivors(), self.metadata.broker_ids());
        lost.retain(|id| !survivors.contains(id));
        lost
    }

    /// The survivor whose metadata is used.
    #[must_use]
    pub fn metadata_source(&self) -> &Inventory {
        newest(&self.inventories)
    }

    /// Whether the survivors are a majority of the last known voters, and so need no recovery.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        let (survivors, voters) = (self.survivors(), &self.metadata_source().voters);
        2 * voters.iter().filter(|id| survivors.contains(id)).count() > voters.len()
    }

    /// The partition directories that the metadata does not have. They are renamed and kept.
    pub fn strays(&self) -> impl Iterator<Item = (BrokerId, &ReplicaLog)> {
        all_logs(&self.inventories).filter(|(_, log)| !is_known(&self.metadata, log))
    }

    /// Whether the open transaction of `producer` in `partition` is committed, and not aborted.
    #[must_use]
    pub fn commits(&self, partition: TopicIdPartition, producer: ProducerIdAndEpoch) -> bool {
        plant!("recover-ignores-commits" => return false);
        self.commits
            .contains(&(partition, producer.id, producer.epoch))
    }

    /// The start of the new Raft log, and the learners. As in a new cluster, the first node is the
    /// only voter, and promotes the others once there are three.
    pub(crate) fn quorum(&self) -> (RaftLogEnd, Vec<BrokerId>) {
        let (source, mut voters) = (self.metadata_source(), self.survivors());
        let learners = voters.split_off(1);
        let (term, index) = (
            source.term + u64::from(SKIPPED_EPOCHS),
            source.index + SKIPPED_INDEXES,
        );
        (
            RaftLogEnd {
                term,
                index,
                voters,
            },
            learners,
        )
    }
}

/// The most up-to-date Raft log, of a voter or a learner. Its last entries may be uncommitted, but
/// the lost nodes may also have committed and acknowledged them.
fn newest(inventories: &[Inventory]) -> &Inventory {
    let newest = inventories.iter().max_by_key(|it| (it.term, it.index));
    newest.expect("there is a survivor")
}

/// Decodes the newest metadata, and checks that all survivors were in the same quorum.
fn newest_metadata(inventories: &[Inventory]) -> Result<MetadataState, RecoveryError> {
    let decode = |it: &Inventory| {
        let state = MetadataState::from_snapshot(&it.metadata);
        state
            .filter(MetadataState::has_cluster_id)
            .ok_or(RecoveryError::BadInventory)
    };
    let source = newest(inventories);
    let state = decode(source)?;
    for inventory in inventories {
        let other = decode(inventory)?;
        if other.cluster_id() != state.cluster_id() {
            return Err(RecoveryError::OtherCluster(inventory.node, source.node));
        }
        if other.recovery_id() != state.recovery_id() {
            return Err(RecoveryError::OtherRecovery(inventory.node, source.node));
        }
    }
    Ok(state)
}

fn all_logs(inventories: &[Inventory]) -> impl Iterator<Item = (BrokerId, &ReplicaLog)> {
    inventories
        .iter()
        .flat_map(|it| it.logs.iter().map(|log| (it.node, log)))
}

fn is_known(metadata: &MetadataState, log: &ReplicaLog) -> bool {
    metadata
        .topic(&log.topic)
        .is_some_and(|it| it.id == log.key.topic)
        && metadata.partition_by_id(log.key).is_some()
}
