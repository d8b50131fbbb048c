//! Corruption of arbitrary files, restarts of the whole cluster with a bad disk, and the
//! replication that a plan needs to tolerate its storage faults.

use std::fmt;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use serde::{Deserialize, Serialize};

use super::cluster::draw_target;
use super::fault::draw_tear;
use super::{Action, Fault, Plan, pick, pick_ms};

/// What happens to one disk while all brokers are down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// Nothing.
    Intact,
    /// A bit is flipped after the checkpoint of each log, where it looks like a torn write.
    Tails,
    /// One file is corrupted.
    File(FileCorruption),
    /// The disk is restored from a copy of this age. That is outside the fault model, so only
    /// scenarios use it.
    OldCopy(Duration),
}

/// `*` matches every file. The other patterns give more weight to the files with most state.
const FILES: [&str; 9] = [
    "*",
    "*",
    "*.msg",
    "*.msg",
    "*.msg",
    "*.raft",
    "*.producers",
    "*/partition.meta",
    "*.wal",
];

impl Plan {
    /// Adds these faults to a share of the cluster plans.
    pub(super) fn add_bad_disks(&mut self) {
        if self.brokers == 1 {
            return;
        }
        let rng = &mut stream(self.seed, "plan.bad-disks");
        let mut actions = Vec::new();
        if chance(rng, 200) {
            for _ in 0..pick(rng, 1, 4) {
                let fault = Fault::CorruptFile {
                    what: draw_corruption(rng),
                    down: pick_ms(rng, 10, 2_000),
                    tear: chance(rng, 500).then(|| draw_tear(rng)),
                };
                let target = draw_target(self, rng);
                actions.push(Action::Machine { target, fault });
            }
        }
        if chance(rng, 120) {
            let (target, ahead) = (draw_target(self, rng), self.draw_start_interval(rng));
            let disk = draw_file_or(DiskChange::Tails, rng);
            actions.push(Action::Blackout {
                target,
                disk,
                ahead,
            });
        }
        if chance(rng, 80) {
            let (target, ahead) = (draw_target(self, rng), self.draw_start_interval(rng));
            let disk = draw_file_or(DiskChange::Intact, rng);
            actions.push(Action::ColdStart {
                target,
                disk,
                ahead,
            });
        }
        for action in actions {
            let at = self.draw_time(Duration::ZERO, rng);
            self.add_step(at, action);
        }
    }

    /// Draws the interval between startups. Half of them exceed the session timeout.
    fn draw_start_interval(&self, rng: &mut SimRng) -> Duration {
        if chance(rng, 500) {
            self.timeouts.session + pick_ms(rng, 300, 3_000)
        } else {
            pick_ms(rng, 1, 500)
        }
    }

    /// `min.insync.replicas=1` tolerates no bad disk. Raises it for all topics if a fault may affect
    /// a whole disk, and for the first topic if faults affect single replicas.
    pub(super) fn raise_replication(&mut self) {
        // An unclean election is provoked with the first topic, and needs its value.
        let skipped = usize::from(self.topics.first().is_some_and(|topic| topic.unclean));
        if self.brokers < 3
            || self.topics[..skipped]
                .iter()
                .any(|topic| topic.min_in_sync == 1)
        {
            // The only voter, or that topic, can never lose a disk.
            self.steps.retain(
                |step| !matches!(&step.action, Action::Machine { fault, .. } if fault.loses_disk()),
            );
        }
        let due = self.steps.iter().filter(|step| step.at < self.safety);
        let topic_counts = due.map(|step| match &step.action {
            Action::Machine {
                fault: Fault::CorruptSegment { .. } | Fault::LoseLogHead { .. },
                ..
            }
            | Action::Blackout {
                disk: DiskChange::Tails,
                ..
            } => 1,
            action if action.affects_durable_data() => usize::MAX,
            _ => 0,
        });
        let count = topic_counts.max().unwrap_or(0);
        for topic in self.topics_mut().skip(skipped).take(count) {
            topic.replicas = topic.replicas.max(2);
            topic.min_in_sync = topic.min_in_sync.max(2);
        }
    }

    /// Whether no fault of the plan corrupts or loses fsynced data that only another disk has.
    pub fn preserves_durable_data(&self) -> bool {
        let mut due = self.steps.iter().filter(|step| step.at < self.safety);
        !due.any(|step| step.action.affects_durable_data())
    }
}

impl Action {
    pub(super) fn affects_durable_data(&self) -> bool {
        match self {
            Self::Machine { fault, .. } => fault.affects_durable_data(),
            Self::ColdStart { disk, .. } | Self::Blackout { disk, .. } => {
                *disk != DiskChange::Intact
            }
            _ => false,
        }
    }
}

fn draw_file_or(other: DiskChange, rng: &mut SimRng) -> DiskChange {
    if chance(rng, 500) {
        DiskChange::File(draw_corruption(rng))
    } else {
        other
    }
}

fn draw_corruption(rng: &mut SimRng) -> FileCorruption {
    // The last frame of a file is the hardest to tell from a torn write.
    let from_end_max = [40, 1_000, 1 << 24, 1 << 24][pick(rng, 0, 3) as usize];
    FileCorruption {
        file: FILES[pick(rng, 0, FILES.len() as u64 - 1) as usize].to_owned(),
        newest: chance(rng, 600),
        pick: pick(rng, 0, 9_999),
        from_end: pick(rng, 0, from_end_max),
        unreadable: chance(rng, 250),
    }
}

/// A kind of segment corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Corruption {
    /// One bit is flipped.
    Bit,
    /// A misdirected write: a complete batch from another segment, with a valid checksum,
    /// overwrites a batch of this one.
    Misplaced,
    /// A misdirected write: a complete batch of another partition overwrites the batch that has the
    /// same offsets and length in this one, so that only the frame CRCs show the difference.
    OtherPartition,
    /// A sector is unreadable until it is rewritten.
    Unreadable,
    /// The first read of a sector returns its content from before the segment was written.
    Stale,
}

/// A set of files that a broker reads at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Files {
    /// Files that can be rebuilt from the segments: checkpoints, producer snapshots,
    /// `partition.meta`, the index store and the key index. `partition.meta` is excluded if clients
    /// call DeleteRecords, because it holds the only copy of the log start offset.
    #[serde(rename = "unreadable-index")]
    Index,
    /// The newest Raft log file of the metadata quorum. It holds the only copy of this broker's
    /// votes; without it the broker needs an empty disk.
    #[serde(rename = "unreadable-quorum")]
    Quorum,
}

/// Selects a file and a position in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileCorruption {
    /// A pattern for the path, in which one `*` matches anything.
    pub file: String,
    /// Whether only the highest-numbered file of each kind in a directory matches, such as the
    /// active segment.
    #[serde(default)]
    pub newest: bool,
    /// Selects one of the kinds of files that match, and then one file of that kind.
    #[serde(default)]
    pub pick: u64,
    /// The number of bytes after the corrupt one, modulo the length of the file. In a journal file
    /// it counts commits.
    #[serde(default)]
    pub from_end: u64,
    /// Whether the sector becomes unreadable. Otherwise a bit is flipped.
    #[serde(default)]
    pub unreadable: bool,
}

impl fmt::Display for FileCorruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.unreadable {
            write!(f, "unreadable sector in a file {:?}", self.file)
        } else {
            write!(f, "bit flip in a file {:?}", self.file)
        }
    }
}
