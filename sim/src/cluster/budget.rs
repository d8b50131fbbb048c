//! The budget of bad disks: which storage faults the fault model allows at a given moment.
//!
//! A partition tolerates fewer bad replicas than its `min.insync.replicas`, and the quorum a
//! minority of bad voters. A copy is bad from the fault until it is repaired. Whether the other
//! nodes are up, reachable or in the ISR does not matter. Source: `docs/users/guarantees.md`.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::state::MetadataState;
use highwater_types::TopicIdPartition;

use super::{SimCluster, id_of};

/// Data of which several disks hold a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Data {
    Quorum,
    Partition(TopicIdPartition),
}

/// What a storage fault damages on one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage<'a> {
    /// Anything, including the quorum's Raft log.
    Disk,
    /// The replica in this directory.
    Replica(&'a str),
    /// Files that are rebuilt from the local segments. This may exceed the budget, as long as no
    /// replica has other damage.
    DerivedFiles,
}

/// The copies that are not repaired yet.
#[derive(Default)]
pub(super) struct DiskBudget {
    bad: BTreeMap<(Data, u8), BadCopy>,
    /// The voters as each node last knew them. They differ during a membership change.
    voters: BTreeMap<u8, BTreeSet<u8>>,
}

#[derive(Clone, Copy)]
struct BadCopy {
    /// The broker's last incarnation before the fault.
    incarnation: u64,
    /// False if only derived files are damaged.
    has_lost_data: bool,
}

impl DiskBudget {
    /// Whether the copy of `data` on `node` may be bad too. `min_in_sync` applies to a partition.
    fn allows(&self, data: Data, node: u8, loses_data: bool, min_in_sync: usize) -> bool {
        let copies = || self.bad.range((data, 0)..=(data, u8::MAX));
        if !loses_data && !copies().any(|(_, copy)| copy.has_lost_data) {
            return true;
        }
        let bad: BTreeSet<u8> = copies().map(|((_, node), _)| *node).chain([node]).collect();
        let is_minority = |voters: &BTreeSet<u8>| 2 * (voters & &bad).len() < voters.len();
        match data {
            Data::Quorum => self.voters.values().all(is_minority),
            Data::Partition(_) => bad.len() < min_in_sync,
        }
    }
}

impl SimCluster {
    /// Whether the fault model allows `damage` on the disk of `node` now.
    pub fn allows(&self, node: u8, damage: Damage<'_>) -> bool {
        self.observe_repairs();
        let (budget, loses_data) = (self.budget.borrow(), damage != Damage::DerivedFiles);
        let mut copies = self.copies(node, damage).into_iter();
        copies.all(|(data, min_in_sync)| budget.allows(data, node, loses_data, min_in_sync))
    }

    /// Counts `damage` against the budget, until a later incarnation of `node` has repaired it.
    pub(super) fn charge(&self, node: u8, damage: Damage<'_>) {
        let incarnation = self.node(node).disk().incarnation();
        let bad = &mut self.budget.borrow_mut().bad;
        for (data, _) in self.copies(node, damage) {
            let had_lost = bad.get(&(data, node)).is_some_and(|it| it.has_lost_data);
            let copy = BadCopy {
                incarnation,
                has_lost_data: had_lost || damage != Damage::DerivedFiles,
            };
            bad.insert((data, node), copy);
        }
    }

    /// Counts `damage` against the budget if the fault model allows it, and returns whether it does.
    pub fn try_charge(&self, node: u8, damage: Damage<'_>) -> bool {
        let is_allowed = self.allows(node, damage);
        self.count_draw(node, is_allowed);
        if is_allowed {
            self.charge(node, damage);
        }
        is_allowed
    }

    /// Counts a storage fault as allowed or rejected, for the coverage report.
    pub(super) fn count_draw(&self, node: u8, is_allowed: bool) {
        if is_allowed {
            self.marks.add("workload.bad-disk-allowed");
        } else {
            self.marks.add("workload.bad-disk-rejected");
            let line = "disk left intact: the fault would exceed the fault model";
            self.node(node).log(line.to_owned());
        }
    }

    /// Whether `node` has lost data that is not repaired yet.
    pub(crate) fn has_bad_disk(&self, node: u8) -> bool {
        let budget = self.budget.borrow();
        (budget.bad.iter()).any(|((_, other), copy)| *other == node && copy.has_lost_data)
    }

    /// Takes note of the voters and of repairs, which can be seen only while a broker is up.
    pub fn observe_repairs(&self) {
        let mut budget = self.budget.borrow_mut();
        for (node, broker) in self.brokers() {
            let members = broker.metadata().quorum().status().members;
            let voters = members.iter().filter(|member| member.is_voter);
            let voters = voters.map(|member| member.id.0 as u8).collect();
            budget.voters.insert(node.number(), voters);
        }
        if let Some(truth) = self.latest_metadata() {
            (budget.bad)
                .retain(|(data, node), copy| !self.is_repaired(&truth, *data, *node, *copy));
        }
    }

    fn is_repaired(&self, truth: &MetadataState, data: Data, node: u8, copy: BadCopy) -> bool {
        let machine = self.node(node);
        // A broker catches up with the quorum and reports its losses before it is unfenced.
        let is_back =
            machine.disk().incarnation() > copy.incarnation && self.is_healthy(node, truth);
        let Data::Partition(key) = data else {
            return is_back;
        };
        let Some(state) = truth.partition_by_id(key) else {
            return true;
        };
        if !state.replicas.contains(&id_of(node)) {
            // A broker that was down during the reassignment keeps the directory, and may use it again.
            return self
                .corrupt_files(node, &truth.partition_name(key))
                .is_empty();
        }
        let replica = (machine.broker()).and_then(|broker| broker.catalog().with_key(key).cloned());
        is_back
            && state.leader.is_some()
            && state.is_verified(id_of(node))
            && state.in_sync.contains(&id_of(node))
            && replica.is_some_and(|replica| {
                let dir = replica.name().to_string();
                replica.intact_end(state.leader_epoch) == Some(replica.offsets().end)
                    && !replica.data_loss().lacks_producers
                    && self.corrupt_files(node, &dir).is_empty()
            })
    }

    /// The data that `damage` affects, each with its effective `min.insync.replicas`. Clients do not
    /// lower that or the replication factor below the planned value in a run with storage faults.
    fn copies(&self, node: u8, damage: Damage<'_>) -> Vec<(Data, usize)> {
        let mut all = Vec::from_iter((damage == Damage::Disk).then_some((Data::Quorum, 0)));
        let truth = self.latest_metadata();
        for topic in truth.iter().flat_map(|truth| truth.topics()) {
            for (state, index) in topic.partitions.iter().zip(0..) {
                let is_affected = match damage {
                    Damage::Replica(dir) => dir == format!("{}-{index}", topic.name),
                    Damage::Disk | Damage::DerivedFiles => true,
                };
                if is_affected && state.replicas.contains(&id_of(node)) {
                    let planned = usize::from(self.min_in_sync(&topic.name));
                    let min_in_sync = planned.min(state.original_replica_count());
                    all.push((
                        Data::Partition(TopicIdPartition::new(topic.id, index)),
                        min_in_sync,
                    ));
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const PARTITION: Data = Data::Partition(TopicIdPartition::new(TopicId([1; 16]), 0));

    fn bad_on_node_1(data: Data, has_lost_data: bool) -> DiskBudget {
        let copy = BadCopy {
            incarnation: 1,
            has_lost_data,
        };
        DiskBudget {
            bad: BTreeMap::from([((data, 1), copy)]),
            voters: BTreeMap::from([(2, (1..=5).collect())]),
        }
    }

    #[test]
    fn fewer_replicas_than_min_isr_may_be_bad() {
        let budget = bad_on_node_1(PARTITION, true);
        assert!(budget.allows(PARTITION, 1, true, 2));
        assert!(!budget.allows(PARTITION, 2, true, 2));
        assert!(budget.allows(PARTITION, 2, true, 3));
    }

    #[test]
    fn bad_voters_are_a_minority_before_and_after_a_membership_change() {
        let mut budget = bad_on_node_1(Data::Quorum, true);
        assert!(budget.allows(Data::Quorum, 2, true, 0));
        budget.voters.insert(3, (1..=4).collect());
        assert!(!budget.allows(Data::Quorum, 2, true, 0));
    }

    #[test]
    fn derived_files_exceed_the_budget_only_while_no_data_is_lost() {
        assert!(bad_on_node_1(PARTITION, false).allows(PARTITION, 2, false, 2));
        assert!(!bad_on_node_1(PARTITION, false).allows(PARTITION, 2, true, 2));
        assert!(!bad_on_node_1(PARTITION, true).allows(PARTITION, 2, false, 2));
    }
}
