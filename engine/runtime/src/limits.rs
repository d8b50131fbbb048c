//! What the operating system's limits leave for partitions and client connections.

use std::fmt;

/// The resources available to a broker, as [`crate::RuntimeBackend::limits`] reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceLimits {
    /// How many files of the data directory stay open at once. More can be used, but each access
    /// may then have to reopen its file.
    pub open_files_max: u64,
    /// The limit that determines `open_files_max`.
    pub open_files_limit: ProcessLimit,
    /// How many client connections fit beside the open files.
    pub connections_max: u64,
}

impl ResourceLimits {
    /// The most inodes that one segment roll takes: the segment, a producer snapshot and
    /// `partition.meta`. All partitions can roll at once, so this many are reserved for each.
    pub const INODES_PER_ROLL: u64 = 3;
}

/// A per-process limit of the operating system, with its current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessLimit {
    /// `RLIMIT_NOFILE`.
    Descriptors(u64),
    /// `vm.max_map_count`.
    MemoryMaps(u64),
}

impl fmt::Display for ProcessLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Descriptors(count) => {
                write!(f, "{count} file descriptors (`ulimit -n`, LimitNOFILE)")
            }
            Self::MemoryMaps(count) => write!(f, "{count} memory maps (sysctl vm.max_map_count)"),
        }
    }
}
