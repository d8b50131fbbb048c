//! Planted bugs (mutants), which test the checkers: the simulator must detect each of them.
//!
//! Some emulate an engine bug by changing the disk's guarantees, a client's behaviour or a topic's
//! configuration. The others are `plant!` statements in the engine.
//!
//! `docs/contributors/planted-bugs.md` lists the known bugs of other brokers that they model.

mod engine_bugs;

use std::ops::Range;

use engine_bugs::ENGINE_BUGS;

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// File fsyncs do nothing, as if the engine never called them.
    NoFsync,
    /// Directory fsyncs do nothing.
    NoDirSync,
    /// A failed fsync reports success, as if the engine ignored the error.
    IgnoreSyncError,
    /// Topics with `durability=fsync` acknowledge before the fsync.
    AckBeforeSync,
    /// Sequence numbers of idempotent producers are ignored, so retries are stored as duplicates.
    NoDedup,
    /// A batch with the same records as its producer's previous one is taken for a retry.
    DedupByContent,
    /// Some offset commits are acknowledged and never stored.
    CommitLost,
    /// Some acknowledgements report an offset that is too high by one.
    OffsetOff,
    /// A bit of a stored record flips.
    BitFlip,
    /// The last segment of a partition is missing after a restart.
    SegmentGone,
    /// The `plant!` statements of this name in the engine. They need debug assertions.
    Engine(&'static str),
}

/// A scenario file, embedded at compile time.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioFile {
    /// The file name without its extension.
    pub name: &'static str,
    /// The file's content.
    pub text: &'static str,
}

/// The runs that must detect a planted bug.
#[derive(Clone, Debug)]
pub enum Detector {
    /// A scenario, under at least one of its schedules. A fixed seed would be too fragile: any
    /// change to the random draws could make it miss the bug.
    Scenario(ScenarioFile),
    /// The swarm, under at least one of these seeds, which also tests the random plans. The bug
    /// should fail at least 2 % of them, so that a change to the draws does not hide it.
    Swarm(Range<u64>),
}

/// The detector that runs `scenarios/$name.toml`.
macro_rules! scenario {
    ($name:literal) => {
        Detector::Scenario($crate::mutant::ScenarioFile {
            name: $name,
            text: include_str!(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../scenarios/",
                $name,
                ".toml"
            )),
        })
    };
}
use scenario;

/// The bugs that the simulator emulates outside the engine.
#[rustfmt::skip]
const EMULATED_BUGS: &[(Mutant, Detector)] = &[
    (Mutant::NoFsync, scenario!("power-loss/all-brokers")),
    (Mutant::NoDirSync, scenario!("power-loss/all-brokers")),
    (Mutant::IgnoreSyncError, scenario!("disk-faults/fsync-errors-on-all-brokers")),
    (Mutant::AckBeforeSync, scenario!("power-loss/all-brokers")),
    (Mutant::NoDedup, scenario!("clients/five-in-flight-batches")),
    (Mutant::DedupByContent, scenario!("admin/changes-under-load")),
    (Mutant::CommitLost, scenario!("groups/isolated-coordinator")),
    (Mutant::OffsetOff, scenario!("replication/isolated-leader")),
    (Mutant::BitFlip, scenario!("power-loss/all-brokers")),
    (Mutant::SegmentGone, scenario!("power-loss/all-brokers")),
];

impl Mutant {
    /// All planted bugs.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::with_detectors().map(|(mutant, _)| mutant)
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoFsync => "no-fsync",
            Self::NoDirSync => "no-dir-sync",
            Self::IgnoreSyncError => "ignore-sync-error",
            Self::AckBeforeSync => "ack-before-sync",
            Self::NoDedup => "no-dedup",
            Self::DedupByContent => "dedup-by-content",
            Self::CommitLost => "commit-lost",
            Self::OffsetOff => "offset-off",
            Self::BitFlip => "bit-flip",
            Self::SegmentGone => "segment-gone",
            Self::Engine(name) => name,
        }
    }

    /// The bug in the engine, if this is one.
    pub fn site(self) -> Option<&'static str> {
        match self {
            Self::Engine(site) => Some(site),
            _ => None,
        }
    }

    /// The runs that must detect this bug.
    pub fn detector(self) -> Detector {
        let found = Self::with_detectors().find(|(mutant, _)| *mutant == self);
        found.expect("every mutant is listed").1
    }

    /// Looks up a mutant by its command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|mutant| mutant.name() == name)
    }

    fn with_detectors() -> impl Iterator<Item = (Self, Detector)> {
        let in_engine = ENGINE_BUGS.iter().cloned();
        let in_engine = in_engine.map(|(name, detector)| (Self::Engine(name), detector));
        EMULATED_BUGS.iter().cloned().chain(in_engine)
    }
}
