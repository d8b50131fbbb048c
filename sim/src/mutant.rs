//! Planted bugs (mutants), which test the checkers: the simulator must detect each of them.
//!
//! Some emulate an engine bug by changing the disk's guarantees, a client's behaviour or a topic's
//! configuration. The others are `plant!` statements in the engine.
//!
//! `docs/contributors/planted-bugs.md` explains how to run and add them.

mod engine_bugs;

use std::ops::Range;

use engine_bugs::ENGINE_BUGS;

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`EMULATED_BUGS` describes the variants")]
pub enum Mutant {
    NoFsync,
    NoDirSync,
    IgnoreSyncError,
    AckBeforeSync,
    NoDedup,
    DedupByContent,
    CommitLost,
    OffsetOff,
    BitFlip,
    SegmentGone,
    MemoryRejectsEarly,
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
const EMULATED_BUGS: &[(Mutant, Detector, &str)] = &[
    (Mutant::NoFsync, scenario!("power-loss/all-brokers"),
        "File fsyncs do nothing, as if the engine never called them."),
    (Mutant::NoDirSync, scenario!("power-loss/all-brokers"),
        "Directory fsyncs do nothing."),
    (Mutant::IgnoreSyncError, scenario!("disk-faults/fsync-errors-on-all-brokers"),
        "A failed fsync reports success, as if the engine ignored the error."),
    (Mutant::AckBeforeSync, scenario!("power-loss/all-brokers"),
        "Topics with `durability=fsync` acknowledge before the fsync."),
    (Mutant::NoDedup, scenario!("clients/five-in-flight-batches"),
        "Sequence numbers of idempotent producers are ignored, so retries are stored as \
         duplicates."),
    (Mutant::DedupByContent, scenario!("admin/changes-under-load"),
        "A batch with the same records as its producer's previous one is taken for a retry."),
    (Mutant::CommitLost, scenario!("groups/isolated-coordinator"),
        "Some offset commits are acknowledged and never stored."),
    (Mutant::OffsetOff, scenario!("replication/isolated-leader"),
        "Some acknowledgements report an offset that is too high by one."),
    (Mutant::BitFlip, scenario!("power-loss/all-brokers"),
        "A bit of a stored record flips."),
    (Mutant::SegmentGone, scenario!("power-loss/all-brokers"),
        "The last segment of a partition is missing after a restart."),
    (Mutant::MemoryRejectsEarly, scenario!("limits/memory-nearly-full"),
        "State is rejected at a quarter of `memory.limit`."),
];

impl Mutant {
    /// All planted bugs.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::entries().map(|(mutant, ..)| mutant)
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
            Self::MemoryRejectsEarly => "memory-rejects-early",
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
        self.entry().1
    }

    /// What the bug does, after the id of the published bug that it models, if any.
    pub fn description(self) -> &'static str {
        self.entry().2
    }

    /// Looks up a mutant by its command-line name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|mutant| mutant.name() == name)
    }

    fn entry(self) -> (Self, Detector, &'static str) {
        let found = Self::entries().find(|(mutant, ..)| *mutant == self);
        found.expect("every mutant is listed")
    }

    fn entries() -> impl Iterator<Item = (Self, Detector, &'static str)> {
        let in_engine = ENGINE_BUGS.iter().cloned();
        let in_engine =
            in_engine.map(|(name, detector, text)| (Self::Engine(name), detector, text));
        EMULATED_BUGS.iter().cloned().chain(in_engine)
    }
}
