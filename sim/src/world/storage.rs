//! Storage faults on the disk of a stopped broker, limited to those that the cluster can repair.

use highwater_log::read_checkpoints;
use highwater_runtime::Disk as _;
use highwater_types::SegmentNo;

use super::SimCluster;
use crate::corruption::{self, Corruption};
use crate::history::TopicPartition;

impl SimCluster {
    /// Corrupts an old segment on the disk of `node`, whose process must be down, if another
    /// replica has an intact copy. `turn` selects the segment. Returns whether a segment was
    /// corrupted.
    pub fn corrupt_segment(&self, node: u8, how: Corruption, turn: usize) -> bool {
        let mut atlas = self.corruptions.borrow_mut();
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        let (Some(truth), Ok((checkpoints, _))) = (self.latest_metadata(), read_checkpoints(&disk))
        else {
            return false;
        };
        let all = self.synced.iter().cycle();
        let mut all = all
            .skip(turn % self.synced.len().max(1))
            .take(self.synced.len());
        let struck = all.find_map(|place| {
            let dir = place.to_string();
            let topic = truth.topic(&place.topic_name())?.id;
            let synced = checkpoints.get(&(topic, place.partition as u32))?.segment;
            let is_whole =
                !atlas.is_corrupt_elsewhere(node, Some(&dir), |other| self.node(other).disk());
            // Cancelling a reassignment removes the replicas that it added.
            let state = truth.partition_by_id((topic, place.partition as u32))?;
            let has_another = state.original_replica_count() > 1;
            let may = is_whole && has_another && self.has_other_healthy_replica(node, *place);
            may.then(|| atlas.corrupt_segment(node, &disk, &dir, synced, (how, turn)))?
        });
        let is_struck = struck.is_some();
        struck.into_iter().for_each(|what| machine.log(what));
        is_struck
    }

    /// Flips a bit after the checkpoint of every log on the disk of `node`, which must be powered
    /// off.
    pub fn corrupt_tails(&self, node: u8) {
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        let (Some(truth), Ok((checkpoints, _))) = (self.latest_metadata(), read_checkpoints(&disk))
        else {
            return;
        };
        for place in &self.synced {
            let topic = truth.topic(&place.topic_name());
            let key = topic.map(|topic| (topic.id, place.partition as u32));
            let checkpoint = key.and_then(|key| checkpoints.get(&key));
            let rotted =
                checkpoint.and_then(|at| corruption::corrupt_tail(&disk, &place.to_string(), at));
            rotted.into_iter().for_each(|what| machine.log(what));
        }
    }

    /// Deletes the oldest segment of every multi-segment log on the disk of `node`, whose process
    /// has exited. Does nothing unless [`SimCluster::may_lose_disk`] holds. Returns whether a
    /// segment was deleted.
    pub fn lose_log_heads(&self, node: u8) -> bool {
        if !self.may_lose_disk(node) {
            return false;
        }
        let mut is_lost = false;
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        for dir in self.synced.iter().map(TopicPartition::to_string) {
            if let [oldest, _, ..] = corruption::segments(&disk, &dir)[..] {
                let path = format!("{dir}/{oldest}.msg");
                is_lost |= disk.lose_file(&path);
                machine.log(format!("deleted {path}"));
            }
        }
        is_lost
    }

    /// Swaps the directories of the first two partitions on the disk of `node`, under the same
    /// conditions as [`SimCluster::lose_log_heads`]. Returns whether they were swapped.
    pub fn swap_dirs(&self, node: u8) -> bool {
        if !self.may_lose_disk(node) {
            return false;
        }
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        let dirs = self.synced.iter().map(TopicPartition::to_string);
        let mut dirs = dirs.filter(|dir| disk.list(dir).is_ok());
        if let (Some(one), Some(other)) = (dirs.next(), dirs.next()) {
            let moves = [(&*one, "aside"), (&other, &one), ("aside", &other)];
            if moves.iter().all(|(from, to)| disk.rename(from, to).is_ok()) {
                machine.log(format!("swapped the directories {one} and {other}"));
                return true;
            }
        }
        false
    }

    /// The first corrupt, unrepaired segment in `dir` on `node`.
    pub fn first_corrupt_segment(&self, node: u8, dir: &str) -> Option<SegmentNo> {
        let mut atlas = self.corruptions.borrow_mut();
        atlas.first_corrupt_segment(node, dir, |other| self.node(other).disk())
    }

    /// Whether `node` has a corrupt, unrepaired segment.
    pub fn has_corruption(&self, node: u8) -> bool {
        let mut dirs = self.synced.iter().map(TopicPartition::to_string);
        dirs.any(|dir| self.first_corrupt_segment(node, &dir).is_some())
    }
}
