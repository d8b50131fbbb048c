//! Divides the process's file descriptors and memory maps between files and client connections.

use std::sync::LazyLock;

use highwater_runtime::ProcessLimit;

use crate::resources::open_files_limit;

/// An environment variable that makes the broker assume a lower `vm.max_map_count`.
const MAPS_VARIABLE: &str = "HIGHWATER_MAX_MAP_COUNT";

/// Linux's default `vm.max_map_count`, assumed if the limit is unknown.
const MAPS_DEFAULT: u64 = 65_530;

/// Bounds of the descriptors that are reserved for the index store, inter-broker connections,
/// checkpoints and directory fsyncs. Between them, the reserve is an eighth of the limit.
const RESERVE_MIN: u64 = 64;
const RESERVE_MAX: u64 = 1_000;

/// The descriptors of one core's event loop.
const DESCRIPTORS_PER_CORE: u64 = 4;

/// The smallest share of files and of connections, however low the limits are.
const SHARE_MIN: u64 = 8;

/// Under a low limit, files get up to two thirds of the descriptors to reach this number.
const FILES_PREFERRED: u64 = 1_024;

/// The budget of this process. Computed at first use, which is after the soft limit was raised.
pub(crate) static BUDGET: LazyLock<Budget> = LazyLock::new(|| {
    let descriptors = open_files_limit().unwrap_or(u64::MAX);
    let number = |text: String| text.trim().parse::<u64>().ok();
    let maps = crate::os::maps_max().unwrap_or(MAPS_DEFAULT);
    let lowered = std::env::var(MAPS_VARIABLE).ok().and_then(number);
    let maps = maps.min(lowered.unwrap_or(maps));
    Budget::new(descriptors, maps, crate::runtime::core_count() as u64)
});

/// Fixed shares, so that no use of descriptors can starve another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Open files of data directories. Each takes one descriptor and one memory map.
    pub files: u64,
    /// The limit that determines `files`.
    pub files_limit: ProcessLimit,
    /// Client connections.
    pub connections: u64,
    /// Removed files that wait to be closed; part of the reserve.
    pub closing: u64,
    /// Accepted connections of one port that wait for their core; part of the reserve.
    pub handed: u64,
}

impl Budget {
    fn new(descriptors: u64, maps: u64, cores: u64) -> Self {
        let reserve = (descriptors / 8).clamp(RESERVE_MIN, RESERVE_MAX);
        let shared = descriptors.saturating_sub(reserve + cores * DESCRIPTORS_PER_CORE);
        // Files can be closed and reopened, and connections cannot, so connections get the larger
        // share unless that leaves too few files.
        let files = (shared / 5 * 2).max((shared / 3 * 2).min(FILES_PREFERRED));
        // Half of the maps are left to the allocator, thread stacks and responses being sent.
        let (files, files_limit) = match (files, maps / 2) {
            (files, mapped) if mapped < files => (mapped, ProcessLimit::MemoryMaps(maps)),
            (files, _) => (files, ProcessLimit::Descriptors(descriptors)),
        };
        Self {
            files: files.max(SHARE_MIN),
            files_limit,
            connections: (shared - files).max(SHARE_MIN),
            closing: reserve / 4,
            handed: reserve / 4,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lower_limit_bounds_the_files_and_connections_get_the_rest() {
        let shares = |descriptors| {
            let budget = Budget::new(descriptors, MAPS_DEFAULT, 8);
            (budget.files, budget.files_limit, budget.connections)
        };
        assert_eq!(shares(20), (8, ProcessLimit::Descriptors(20), 8));
        assert_eq!(shares(1_024), (576, ProcessLimit::Descriptors(1_024), 288));
        let descriptors = ProcessLimit::Descriptors(20_000);
        assert_eq!(shares(20_000), (7_586, descriptors, 11_382));
        let maps = ProcessLimit::MemoryMaps(MAPS_DEFAULT);
        assert_eq!(shares(524_288), (32_765, maps, 490_491));
    }
}
