//! Planted bugs: each must be found, or the checkers are blind.
//!
//! Some change what the device promises, what a client believes, or how a topic is configured, with
//! the effect of a bug in the engine. The others are sites in the engine that ask the runtime
//! whether to do the wrong thing (`Runtime::buggify`); in production the answer is always no.
//!
//! `docs/planted-bugs.md` names the known bugs of other brokers that they stand for.

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// File syncs do nothing: as if the engine never called them.
    NoFsync,
    /// Folder syncs do nothing.
    NoDirSync,
    /// A failed sync looks like one that worked: as if the engine ignored the error.
    IgnoreSyncError,
    /// Topics that should be synced before the acknowledgement are not.
    AckBeforeSync,
    /// Sequences of idempotent producers are ignored: what is sent again is stored again.
    NoDedup,
    /// Some offset commits are acknowledged and never stored.
    CommitLost,
    /// Some acknowledgements tell an offset that is one too high.
    OffsetOff,
    /// A bit of a stored record flips.
    BitFlip,
    /// The last segment of a partition is gone after a restart.
    SegmentGone,
    /// The site of that name in the engine does the wrong thing.
    Engine(&'static str),
}

/// A scenario of the repository.
#[derive(Clone, Copy, Debug)]
pub struct Story {
    /// The file's name without its end.
    pub name: &'static str,
    /// The file's content.
    pub text: &'static str,
}

macro_rules! planted {
    ($($mutant:expr => $name:literal,)*) => {
        &[$(($mutant, Story {
            name: $name,
            text: include_str!(concat!("../../scenarios/", $name, ".toml")),
        })),*]
    };
}

/// Every planted bug, and the scenario that must find it under at least one schedule. A single seed
/// would not do: after any change of the random draws it may miss the bug.
const PLANTED: &[(Mutant, Story)] = planted! {
    Mutant::NoFsync => "all-lose-power",
    Mutant::NoDirSync => "all-lose-power",
    Mutant::IgnoreSyncError => "failed-syncs-everywhere",
    Mutant::AckBeforeSync => "all-lose-power",
    Mutant::NoDedup => "five-in-flight",
    Mutant::CommitLost => "coordinator-cut-off",
    Mutant::OffsetOff => "isolated-leader",
    Mutant::BitFlip => "all-lose-power",
    Mutant::SegmentGone => "all-lose-power",
    Mutant::Engine("bug.ack-before-replicas") => "isolated-leader",
    Mutant::Engine("bug.change-missed") => "topics-over-elections",
    Mutant::Engine("bug.diverged-counts") => "longer-than-its-successor",
    Mutant::Engine("bug.divergence-unseen") => "fast-double-failover",
    Mutant::Engine("bug.elects-anybody") => "alone-in-sync",
    Mutant::Engine("bug.ends-not-compared") => "rot-in-a-blackout",
    Mutant::Engine("bug.epoch-unnoted") => "isolated-leader",
    Mutant::Engine("bug.follower-commits-all") => "isolated-leader",
    Mutant::Engine("bug.joins-too-early") => "one-stands-still",
    Mutant::Engine("bug.leader-commits-alone") => "isolated-leader",
    Mutant::Engine("bug.leads-on-after-restart") => "leader-back-in-its-session",
    Mutant::Engine("bug.lost-front-untold") => "lost-front",
    Mutant::Engine("bug.marker-stays") => "stopped-well-then-power",
    Mutant::Engine("bug.min-in-sync-ignored") => "last-replica-standing",
    Mutant::Engine("bug.old-copy-believed") => "old-disk-after-a-cold-start",
    Mutant::Engine("bug.old-leader-heard") => "old-leaders-answer",
    Mutant::Engine("bug.page-cache-trusted") => "failed-sync-of-the-only-replica",
    Mutant::Engine("bug.pending-not-counted") => "answer-never-heard",
    Mutant::Engine("bug.reads-uncommitted") => "isolated-leader",
    Mutant::Engine("bug.recovery-unchecked") => "torn-batches",
    Mutant::Engine("bug.restart-keeps-watermark") => "behind-the-log-start",
    Mutant::Engine("bug.session-forgets-epoch") => "replicas-move",
    Mutant::Engine("bug.silence-means-no") => "answer-never-heard",
    Mutant::Engine("bug.start-read-late") => "starts-anew-while-asked-for",
    Mutant::Engine("bug.trims-alone") => "deleted-records",
    Mutant::Engine("bug.truncates-to-high-watermark") => "all-lose-power",
    Mutant::Engine("bug.uncommitted-expires") => "retention-ahead-of-replicas",
    Mutant::Engine("bug.unknown-epoch-passes") => "leader-of-a-moment",
    Mutant::Engine("bug.unsynced-counts") => "all-lose-power",
    Mutant::Engine("bug.unsynced-told-as-synced") => "all-lose-power",
};

impl Mutant {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Self> {
        PLANTED.iter().map(|(mutant, _)| *mutant)
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoFsync => "no-fsync",
            Self::NoDirSync => "no-dir-sync",
            Self::IgnoreSyncError => "ignore-sync-error",
            Self::AckBeforeSync => "ack-before-sync",
            Self::NoDedup => "no-dedup",
            Self::CommitLost => "commit-lost",
            Self::OffsetOff => "offset-off",
            Self::BitFlip => "bit-flip",
            Self::SegmentGone => "segment-gone",
            Self::Engine(site) => site.strip_prefix("bug.").unwrap_or(site),
        }
    }

    /// Its site in the engine, if it has one.
    pub fn site(self) -> Option<&'static str> {
        match self {
            Self::Engine(site) => Some(site),
            _ => None,
        }
    }

    /// The scenario that must find it.
    pub fn story(self) -> Story {
        let mut planted = PLANTED.iter();
        let (_, story) = planted
            .find(|(mutant, _)| *mutant == self)
            .expect("each has one");
        *story
    }

    /// The mutant of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|mutant| mutant.name() == name)
    }
}
