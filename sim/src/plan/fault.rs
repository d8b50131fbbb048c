//! Faults of a single machine, and their random generation.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, SimRng, Tear, chance};
use serde::{Deserialize, Serialize};

use super::bad_disks::{Corruption, Files};
use super::fault_keys::{ClockKeys, CorruptionKeys, CrashKeys, CrashPointKeys, TearKeys};
use super::{FileCorruption, MarkFault, Qos2Step, Restart, pick, pick_ms};
use crate::keys::{Via, ms, number};

/// A fault of one machine. The `serde` attributes define its keys and defaults in scenario files.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The process is killed and restarted after `down`.
    Kill {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The machine loses power and restarts after `down`.
    #[serde(rename = "power-loss")]
    Power {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
        /// Which unsynced data survives.
        #[serde(with = "Via::<TearKeys>")]
        tear: Tear,
    },
    /// The machine loses power right after the next disk operation that matches `trap`.
    #[serde(rename = "power-loss-at")]
    PowerAt {
        /// The disk operation to wait for.
        #[serde(with = "Via::<CrashPointKeys>")]
        trap: CrashPoint,
        /// How long to wait for that operation.
        #[serde(rename = "for", default = "ms::<2_000>")]
        limit: Duration,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
        /// Which unsynced data survives.
        #[serde(with = "Via::<TearKeys>")]
        tear: Tear,
    },
    /// A crash when a stored MQTT session on this broker reaches a step of the QoS 2 exchange.
    CrashInQos2 {
        /// The step to wait for.
        step: Qos2Step,
        /// How long to wait for that step.
        #[serde(rename = "for", default = "ms::<2_000>")]
        limit: Duration,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
        /// Which unsynced data survives a power loss. With `None`, the process is killed instead.
        #[serde(with = "Via::<CrashKeys>")]
        tear: Option<Tear>,
    },
    /// A crash or an I/O error at a coverage mark of this broker.
    #[serde(skip)]
    AtMark(MarkFault),
    /// The next `count` fsyncs fail.
    FailSyncs {
        /// Number of failures.
        #[serde(default = "number::<1, _>")]
        count: u32,
    },
    /// The disk stalls: no fsync completes.
    Stall {
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// Fsyncs are slow.
    #[serde(rename = "slow-disk")]
    Slow {
        /// Mean fsync latency during the fault.
        #[serde(default = "ms::<200>")]
        mean: Duration,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// The disk is nearly full.
    #[serde(rename = "disk-full")]
    Full {
        /// Remaining space, in bytes.
        #[serde(default = "number::<1_000, _>")]
        free: u64,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// The disk is nearly full, and the machine loses power halfway through the fault.
    #[serde(rename = "disk-full-power-loss")]
    FullPower {
        /// Remaining space, in bytes.
        #[serde(default = "number::<100, _>")]
        free: u64,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
        /// Which unsynced data survives.
        #[serde(with = "Via::<TearKeys>")]
        tear: Tear,
    },
    /// The connections of the broker are reset, and its name server is slow.
    SlowLookups {
        /// The time of each lookup.
        #[serde(default = "ms::<1_500>")]
        takes: Duration,
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// All connections of the broker are reset.
    Reset,
    /// The next `count` fsyncs fail with ENOSPC, because an append does not reserve its space.
    #[serde(rename = "fail-syncs-disk-full")]
    NoSpaceOnSync {
        /// Number of failures.
        #[serde(default = "number::<1, _>")]
        count: u32,
    },
    /// The next `count` directory fsyncs fail.
    FailDirSyncs {
        /// Number of failures.
        #[serde(default = "number::<1, _>")]
        count: u32,
    },
    /// The next `count` appends fail after a partial write.
    FailAppends {
        /// Number of failures.
        #[serde(default = "number::<1, _>")]
        count: u32,
    },
    /// The next `count` reads fail.
    FailReads {
        /// Number of failures.
        #[serde(default = "number::<1, _>")]
        count: u32,
    },
    /// The process is killed, and the index store and the newest checkpoint file are corrupted.
    #[serde(rename = "corrupt-index")]
    CorruptKv,
    /// The process is killed, and an old sealed segment is corrupted before it restarts.
    #[serde(rename = "bit-rot", alias = "misdirect-write")]
    #[serde(alias = "unreadable-segment", alias = "stale-read")]
    CorruptSegment {
        /// The kind of corruption.
        #[serde(with = "Via::<CorruptionKeys>")]
        how: Corruption,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The broker crashes, and any one file is corrupted before it restarts.
    CorruptFile {
        /// The file and the position.
        what: FileCorruption,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
        /// Which unsynced data survives a power loss. With `None`, the process is killed instead.
        #[serde(with = "Via::<CrashKeys>")]
        tear: Option<Tear>,
    },
    /// The process is killed, and some files get an unreadable sector before it restarts.
    #[serde(rename = "unreadable-index", alias = "unreadable-quorum")]
    UnreadableFiles {
        /// The affected files.
        #[serde(rename = "do")]
        what: Files,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The process is shut down cleanly and restarted.
    Stop {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The broker is restarted with the new release, unless it runs that.
    Upgrade(Restart),
    /// The broker is restarted with the old release. If that is rejected, it gets the new one again.
    RollBack(Restart),
    /// An operator asks this broker to finalize the upgrade.
    Finalize {
        /// How long the operator retries.
        #[serde(rename = "for", default)]
        lasts: Duration,
    },
    /// The process is paused, as by SIGSTOP.
    Pause {
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// The machine is suspended. Its monotonic clock stops while its wall clock runs on, so leases
    /// do not expire.
    Suspend {
        /// The duration of the fault.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// The wall clock jumps.
    #[serde(rename = "clock")]
    ClockStep {
        /// The new offset from the original wall clock, in milliseconds.
        #[serde(with = "Via::<ClockKeys>")]
        by_ms: i64,
    },
    /// Until the faults end, the volume reports this size, from which the retention budget follows.
    SmallVolume {
        /// The size, in bytes.
        #[serde(default = "number::<100_000, _>")]
        bytes: u64,
    },
    /// The broker is killed, runs on an empty directory, and then restarts with its own again.
    Unmount {
        /// How long it runs on the empty directory.
        #[serde(rename = "for", default = "ms::<2_000>")]
        lasts: Duration,
    },
    /// The disk is replaced with an empty one.
    Wipe {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The process is shut down cleanly, and the oldest segment of each log is deleted before it
    /// restarts.
    LoseLogHead {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The process is shut down cleanly, and the directories of two partitions are swapped.
    #[serde(rename = "swap-directories")]
    SwapDirs {
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
    /// The disk is restored from an old copy. That is outside the fault model.
    #[serde(rename = "stale-disk")]
    OldDisk {
        /// The age of the copy.
        #[serde(default = "ms::<2_000>")]
        age: Duration,
        /// The downtime.
        #[serde(default = "ms::<300>")]
        down: Duration,
    },
}

impl Fault {
    /// Whether the fault loses the whole content of the disk.
    pub fn loses_disk(&self) -> bool {
        let takes_quorum =
            matches!(self, Self::UnreadableFiles { what, .. } if *what == Files::Quorum);
        let wipes = matches!(self, Self::Upgrade(it) | Self::RollBack(it) if it.wipe);
        takes_quorum || wipes || matches!(self, Self::Wipe { .. } | Self::OldDisk { .. })
    }

    /// Whether the fault may corrupt or lose fsynced data that cannot be rebuilt from the same disk.
    pub fn affects_durable_data(&self) -> bool {
        let harms = matches!(
            self,
            Self::CorruptSegment { .. }
                | Self::CorruptFile { .. }
                | Self::LoseLogHead { .. }
                | Self::SwapDirs { .. }
        );
        harms || self.loses_disk()
    }

    /// Whether the fault is instantaneous and leaves the process running.
    pub fn is_momentary(&self) -> bool {
        self.is_io_error()
            || matches!(
                self,
                Self::Reset | Self::ClockStep { .. } | Self::SmallVolume { .. }
            )
    }

    /// Whether the fault makes the next disk operations of some kind fail.
    pub fn is_io_error(&self) -> bool {
        matches!(
            self,
            Self::FailSyncs { .. }
                | Self::NoSpaceOnSync { .. }
                | Self::FailDirSyncs { .. }
                | Self::FailAppends { .. }
                | Self::FailReads { .. }
        )
    }

    /// The fault's name in reports.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Kill { .. } => "kill",
            Self::Power { .. } => "power-loss",
            Self::PowerAt { .. } => "power-loss-at-step",
            Self::CrashInQos2 { .. } => "crash-in-qos2",
            Self::FailSyncs { .. } => "failed-sync",
            Self::Stall { .. } => "stall",
            Self::Slow { .. } => "slow-sync",
            Self::Full { .. } => "full-disk",
            Self::FullPower { .. } => "full-disk-power-loss",
            Self::SlowLookups { .. } => "slow-lookups",
            Self::Reset => "reset",
            Self::NoSpaceOnSync { .. } => "disk-full-sync",
            Self::FailDirSyncs { .. } => "failed-dir-sync",
            Self::FailAppends { .. } => "failed-append",
            Self::FailReads { .. } => "failed-read",
            Self::UnreadableFiles {
                what: Files::Index, ..
            } => "unreadable-index",
            Self::UnreadableFiles { .. } => "unreadable-quorum",
            Self::AtMark(fault) => fault.kind(),
            Self::CorruptFile { .. } => "corrupt-file",
            Self::CorruptKv => "corrupt-index",
            Self::CorruptSegment {
                how: Corruption::Bit,
                ..
            } => "bit-rot",
            Self::CorruptSegment {
                how: Corruption::Misplaced | Corruption::OtherPartition,
                ..
            } => "misdirected-write",
            Self::CorruptSegment {
                how: Corruption::Unreadable,
                ..
            } => "unreadable-segment",
            Self::CorruptSegment { .. } => "stale-read",
            Self::Stop { .. } => "clean-stop",
            Self::Upgrade(_) => "upgrade",
            Self::RollBack(_) => "rollback",
            Self::Finalize { .. } => "finalize",
            Self::Pause { .. } => "pause",
            Self::Suspend { .. } => "suspend",
            Self::ClockStep { .. } => "clock-step",
            Self::SmallVolume { .. } => "small-volume",
            Self::Unmount { .. } => "unmounted-volume",
            Self::Wipe { .. } => "empty-disk",
            Self::LoseLogHead { .. } => "lost-log-head",
            Self::SwapDirs { .. } => "swapped-directories",
            Self::OldDisk { .. } => "stale-disk",
        }
    }
}

/// The possible sizes of a device's atomic write unit, in bytes.
pub(super) const UNITS: [u64; 5] = [1, 7, 64, 512, 4_096];

/// Draws which unsynced data survives a power loss.
pub(crate) fn draw_tear(rng: &mut SimRng) -> Tear {
    let unit = UNITS[pick(rng, 0, 4) as usize];
    let keep_percent = [0, 50, 90][pick(rng, 0, 2) as usize];
    Tear { unit, keep_percent }
}

/// Draws a machine fault from `family`.
pub(crate) fn draw_fault(family: &str, rng: &mut SimRng) -> Fault {
    let down = pick_ms(rng, 10, 2_000);
    let lasts = pick_ms(rng, 50, 3_000);
    match family {
        "kill" if chance(rng, 150) => Fault::CorruptKv,
        "kill" => Fault::Kill { down },
        "power" => Fault::Power {
            down,
            tear: draw_tear(rng),
        },
        "sync" => Fault::FailSyncs {
            count: pick(rng, 1, 3) as u32,
        },
        "stall" => Fault::Stall { lasts },
        "slow" => Fault::Slow {
            mean: pick_ms(rng, 20, 500),
            lasts,
        },
        "full" if chance(rng, 300) => Fault::FullPower {
            free: pick(rng, 0, 300),
            lasts,
            tear: Tear {
                unit: [7, 512][pick(rng, 0, 1) as usize],
                keep_percent: 50,
            },
        },
        "full" => Fault::Full {
            free: pick(rng, 0, 8_000),
            lasts,
        },
        "reset" => Fault::Reset,
        "read" => Fault::FailReads {
            count: pick(rng, 1, 5) as u32,
        },
        "stop" => Fault::Stop { down },
        "pause" => Fault::Pause { lasts: lasts * 2 },
        "clock" => Fault::ClockStep {
            by_ms: [-3_000_000, -700, 700, 3_000_000][pick(rng, 0, 3) as usize],
        },
        "wipe" => Fault::Wipe { down },
        "corruption" => Fault::CorruptSegment {
            how: [Corruption::Bit, Corruption::Misplaced][pick(rng, 0, 1) as usize],
            down,
        },
        other => unreachable!("unknown fault family {other}"),
    }
}
