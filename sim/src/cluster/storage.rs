//! Storage faults on the disk of a stopped broker, within the budget of bad disks. A result says
//! whether the disk was changed.

use highwater_log::{LogCheckpoint, read_checkpoints};
use highwater_runtime::{Disk, DiskBackend};
use highwater_sim_runtime::SimDisk;
use highwater_types::{SegmentNo, TopicIdPartition};

use super::corruption::CorruptRange;
use super::{Damage, SimCluster, corruption};
use crate::history::TopicPartition;
use crate::plan::{Corruption, FileCorruption};

impl SimCluster {
    /// Corrupts an old segment of `node`, which `turn` selects.
    pub fn corrupt_segment(&self, node: u8, how: Corruption, turn: usize) -> bool {
        let disk = self.node(node).disk().reboot();
        let mut partitions = self.damageable_replicas(node);
        let first = turn % partitions.len().max(1);
        partitions.rotate_left(first);
        let struck = partitions.into_iter().find_map(|partition| {
            let (dir, synced) = (
                partition.to_string(),
                self.checkpoint(&disk, partition)?.segment,
            );
            corruption::corrupt_segment(&disk, &dir, synced, (how, turn))
        });
        struck.map(|range| self.track(node, range)).is_some()
    }

    /// Flips a bit after the checkpoint of every log of `node`, and in the last commits of its
    /// journal, whose replay would repair the logs.
    pub fn corrupt_tails(&self, node: u8) {
        let disk = self.node(node).disk().reboot();
        if self.allows(node, Damage::Disk) {
            for range in corruption::corrupt_journal_tail(&disk) {
                self.track(node, range);
                self.node(node).note_disk_loss();
            }
        }
        for partition in self.damageable_replicas(node) {
            if let Some(checkpoint) = self.checkpoint(&disk, partition)
                && let Some(range) =
                    corruption::corrupt_tail(&disk, &partition.to_string(), &checkpoint)
            {
                self.track(node, range);
                self.node(node).note_disk_loss();
            }
        }
    }

    /// Corrupts the first of the files of `node` that `what` selects and the budget allows.
    pub fn corrupt_file(&self, node: u8, what: &FileCorruption) -> bool {
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        let paths = what.candidates(&disk);
        let path = paths.iter().find(|path| self.allows(node, damage_of(path)));
        if !paths.is_empty() {
            self.count_draw(node, path.is_some());
        }
        let Some(range) = path.and_then(|path| what.apply(&disk, path)) else {
            return false;
        };
        if corruption::is_needed_to_start(&range.path) {
            machine.expect_failed_start(&range.path);
        }
        machine.note_disk_loss();
        self.track(node, range);
        true
    }

    /// Deletes the oldest segment of every multi-segment log of `node`.
    pub fn lose_log_heads(&self, node: u8) -> bool {
        let (machine, mut is_lost) = (self.node(node), false);
        let disk = machine.disk().reboot();
        for partition in self.damageable_replicas(node) {
            let dir = partition.to_string();
            if let [oldest, _, ..] = corruption::segments(&disk, &dir)[..] {
                let path = format!("{dir}/{oldest}.msg");
                is_lost |= disk.lose_file(&path);
                self.charge(node, Damage::Replica(&dir));
                machine.log(format!("deleted {path}"));
            }
        }
        is_lost
    }

    /// Swaps the directories of the first two partitions of `node`.
    pub fn swap_dirs(&self, node: u8) -> bool {
        let machine = self.node(node);
        let disk = machine.disk().reboot();
        let [one, other, ..] = self.damageable_replicas(node)[..] else {
            return false;
        };
        let (one, other) = (one.to_string(), other.to_string());
        self.charge(node, Damage::Replica(&one));
        self.charge(node, Damage::Replica(&other));
        machine.log(format!("swapped the directories {one} and {other}"));
        let moves = [(&*one, "aside"), (&other, &one), ("aside", &other)];
        moves.iter().all(|(from, to)| disk.rename(from, to).is_ok())
    }

    /// The first corrupt, unrepaired segment in `dir` on `node`.
    pub fn first_corrupt_segment(&self, node: u8, dir: &str) -> Option<SegmentNo> {
        let names = self.corrupt_files(node, dir).into_iter();
        let numbers = names.filter_map(|name| name.strip_suffix(".msg")?.parse().ok());
        numbers.min().map(SegmentNo)
    }

    /// The names of the files in `dir` on `node` that still have injected corruption.
    pub(super) fn corrupt_files(&self, node: u8, dir: &str) -> Vec<String> {
        let (all, disk) = (self.corruptions.borrow(), self.node(node).disk());
        let names = all.iter().filter_map(|(other, range)| {
            let name = range.path.strip_prefix(dir)?.strip_prefix('/')?;
            (*other == node && range.is_present(&disk)).then(|| name.to_owned())
        });
        names.collect()
    }

    /// The replicas of `node` with `durability=fsync` that the budget allows to damage.
    fn damageable_replicas(&self, node: u8) -> Vec<TopicPartition> {
        let mut partitions = self.synced.clone();
        partitions.retain(|partition| self.has_replica(node, *partition));
        if !partitions.is_empty() {
            partitions
                .retain(|partition| self.allows(node, Damage::Replica(&partition.to_string())));
            self.count_draw(node, !partitions.is_empty());
        }
        partitions
    }

    fn checkpoint(&self, disk: &SimDisk, partition: TopicPartition) -> Option<LogCheckpoint> {
        let topic = self.latest_metadata()?.topic(&partition.topic_name())?.id;
        let mut checkpoints = read_checkpoints(&Disk::new(disk.clone()))
            .ok()?
            .by_partition;
        checkpoints.remove(&TopicIdPartition::new(topic, partition.partition as u32))
    }

    fn track(&self, node: u8, range: CorruptRange) {
        self.charge(node, damage_of(&range.path));
        self.node(node).log(range.description.clone());
        let mut all = self.corruptions.borrow_mut();
        // A second flip of the same bit restores it.
        let is_undone = |(other, old): &(u8, CorruptRange)| *other == node && range.undoes(old);
        match all.iter().position(is_undone) {
            Some(at) => drop(all.remove(at)),
            None => all.push((node, range)),
        }
    }
}

/// What the corruption of the file `path` puts at risk.
fn damage_of(path: &str) -> Damage<'_> {
    match path.split_once('/') {
        Some((crate::cluster::process::KV_DIR | highwater_broker::KEY_INDEX_DIR, _)) => {
            Damage::DerivedFiles
        }
        Some((highwater_journal::DIR, _)) => Damage::Disk,
        Some((dir, _)) if !corruption::is_needed_to_start(path) => Damage::Replica(dir),
        _ => Damage::Disk,
    }
}
