//! What may happen to one machine, and how it is drawn.

use std::time::Duration;

use highwater_sim_disk::{Tear, Trap, chance};
use rand_chacha::ChaCha8Rng;

use super::{pick, pick_ms};
use crate::corruption::{Damage, Files};

/// One fault.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The process dies and is started again after `down`.
    Kill {
        /// How long it is down.
        down: Duration,
    },
    /// The machine loses power and comes back after `down`.
    Power {
        /// How long it is down.
        down: Duration,
        /// What survives.
        tear: Tear,
    },
    /// Power is lost right after the next step of the disk that `trap` names.
    PowerAt {
        /// The step.
        trap: Trap,
        /// How long the fault waits for that step.
        limit: Duration,
        /// How long the machine is down.
        down: Duration,
        /// What survives.
        tear: Tear,
    },
    /// The next `count` syncs fail.
    FailSyncs {
        /// How many.
        count: u32,
    },
    /// No sync completes for a while.
    Stall {
        /// How long.
        lasts: Duration,
    },
    /// Syncs become slow for a while.
    Slow {
        /// Their mean time.
        mean: Duration,
        /// How long.
        lasts: Duration,
    },
    /// The disk has only `free` bytes more for a while.
    Full {
        /// How many.
        free: u64,
        /// How long.
        lasts: Duration,
    },
    /// The disk is nearly full for a while, and power is lost in the middle of it.
    FullPower {
        /// Bytes that are free.
        free: u64,
        /// How long.
        lasts: Duration,
        /// What survives.
        tear: Tear,
    },
    /// Every connection of the broker breaks.
    Reset,
    /// The next `count` syncs find the disk full: an append does not secure its space.
    FillSyncs {
        /// How many.
        count: u32,
    },
    /// The next `count` syncs of folders fail.
    FailDirSyncs {
        /// How many.
        count: u32,
    },
    /// The next `count` appends fail after writing a part of their bytes.
    FailAppends {
        /// How many.
        count: u32,
    },
    /// The next `count` reads fail.
    FailReads {
        /// How many.
        count: u32,
    },
    /// The key store and the newest checkpoint file are found damaged at the next start.
    CorruptKv,
    /// The process dies, and an old sealed segment is damaged when it starts again.
    Damage {
        /// In which way.
        how: Damage,
        /// How long it is down.
        down: Duration,
    },
    /// The process dies, and some files have a sector that cannot be read when it starts again.
    Spoil {
        /// Which files.
        what: Files,
        /// How long it is down.
        down: Duration,
    },
    /// The process is asked to stop cleanly and is started again.
    Stop {
        /// How long it is down.
        down: Duration,
    },
    /// The process is stopped for a while, as by SIGSTOP.
    Pause {
        /// How long.
        lasts: Duration,
    },
    /// The machine is suspended for a while. Its monotonic clock stands still meanwhile, its wall
    /// clock does not: to a lease no time has passed.
    Suspend {
        /// How long.
        lasts: Duration,
    },
    /// The wall clock is set.
    ClockStep {
        /// How many milliseconds ahead of its original time.
        by_ms: i64,
    },
    /// The machine gets an empty disk; the other replicas have everything.
    Wipe {
        /// How long it is down.
        down: Duration,
    },
    /// The process stops cleanly, and the oldest segment of each log is gone when it starts again;
    /// the other replicas have everything.
    LoseFront {
        /// How long it is down.
        down: Duration,
    },
    /// The process stops cleanly, and the folders of two partitions change places; the other
    /// replicas have everything.
    SwapFolders {
        /// How long it is down.
        down: Duration,
    },
    /// An old copy of the disk is put back; the other replicas have everything.
    OldDisk {
        /// How old the copy is.
        age: Duration,
        /// How long the machine is down.
        down: Duration,
    },
}

impl Fault {
    /// Whether the fault takes content of a disk that other replicas must have.
    pub fn takes_disk(&self) -> bool {
        let takes_quorum = matches!(self, Self::Spoil { what, .. } if *what == Files::Quorum);
        takes_quorum || matches!(self, Self::Wipe { .. } | Self::OldDisk { .. })
    }

    /// Whether it may damage or take what a disk has synced.
    pub fn harms_disk(&self) -> bool {
        let harms = matches!(
            self,
            Self::Damage { .. }
                | Self::Spoil { .. }
                | Self::LoseFront { .. }
                | Self::SwapFolders { .. }
        );
        harms || self.takes_disk()
    }

    /// Whether the fault is over at once and leaves the process running.
    pub fn is_momentary(&self) -> bool {
        matches!(
            self,
            Self::FailSyncs { .. }
                | Self::FillSyncs { .. }
                | Self::FailDirSyncs { .. }
                | Self::FailAppends { .. }
                | Self::FailReads { .. }
                | Self::Reset
                | Self::ClockStep { .. }
        )
    }

    /// The name under which reports count it.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Kill { .. } => "kill",
            Self::Power { .. } => "power-loss",
            Self::PowerAt { .. } => "power-loss-at-step",
            Self::FailSyncs { .. } => "failed-sync",
            Self::Stall { .. } => "stall",
            Self::Slow { .. } => "slow-sync",
            Self::Full { .. } => "full-disk",
            Self::FullPower { .. } => "full-disk-power-loss",
            Self::Reset => "reset",
            Self::FillSyncs { .. } => "full-sync",
            Self::FailDirSyncs { .. } => "failed-folder-sync",
            Self::FailAppends { .. } => "failed-append",
            Self::FailReads { .. } => "failed-read",
            Self::Spoil {
                what: Files::Index, ..
            } => "unreadable-index",
            Self::Spoil { .. } => "unreadable-quorum",
            Self::CorruptKv => "corrupt-index",
            Self::Damage {
                how: Damage::Bit, ..
            } => "bit-rot",
            Self::Damage {
                how: Damage::Misplaced,
                ..
            } => "misplaced-write",
            Self::Damage {
                how: Damage::Unreadable,
                ..
            } => "unreadable-segment",
            Self::Damage { .. } => "stale-read",
            Self::Stop { .. } => "clean-stop",
            Self::Pause { .. } => "pause",
            Self::Suspend { .. } => "suspend",
            Self::ClockStep { .. } => "clock-step",
            Self::Wipe { .. } => "empty-disk",
            Self::LoseFront { .. } => "lost-front",
            Self::SwapFolders { .. } => "swapped-folders",
            Self::OldDisk { .. } => "old-disk",
        }
    }
}

/// A fault and when it comes.
#[derive(Clone, Debug)]
pub struct Strike {
    /// The time since the previous fault ended.
    pub after: Duration,
    /// What happens.
    pub fault: Fault,
}

/// Bytes that a device may write as one.
pub(super) const UNITS: [u64; 5] = [1, 7, 64, 512, 4_096];

/// A fault of one machine.
pub(super) fn draw_fault(family: &str, rng: &mut ChaCha8Rng) -> Fault {
    let down = pick_ms(rng, 10, 2_000);
    let lasts = pick_ms(rng, 50, 3_000);
    match family {
        "kill" if chance(rng, 150) => Fault::CorruptKv,
        "kill" => Fault::Kill { down },
        "power" => {
            let unit = UNITS[pick(rng, 0, 4) as usize];
            let keep_percent = [0, 50, 90][pick(rng, 0, 2) as usize];
            Fault::Power {
                down,
                tear: Tear { unit, keep_percent },
            }
        }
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
        "damage" => Fault::Damage {
            how: [Damage::Bit, Damage::Misplaced][pick(rng, 0, 1) as usize],
            down,
        },
        other => unreachable!("no family is called {other}"),
    }
}
