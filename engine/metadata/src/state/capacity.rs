//! Decides whether new replicas fit within a broker's file descriptors, memory maps and disk.

use highwater_runtime::{ProcessLimit, ResourceLimits, Volume, WriteClass};
use highwater_types::{BrokerId, LimitExceeded, Principal};
use thiserror::Error;

use super::partition_usage::PartitionUsage;
use super::placement::Placement;
use super::{MetadataState, PlacementRules};

/// The inodes of a new replica: its directory and first segment.
const INODES_AT_CREATION: u64 = 2;
/// The inodes that any replica may still need: `partition.meta`, a producer snapshot, and the
/// reserve for its next roll.
const INODES_LATER: u64 = 2 + ResourceLimits::INODES_PER_ROLL;
/// The space that a small file or a directory takes.
const BLOCK_BYTES: u64 = 4 << 10;

/// Why new partitions do not fit on a broker. Nothing was created; the operator must act.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CapacityError {
    /// The active segments could not all stay open.
    #[error(
        "the broker would host {total} partitions, but its limit of {limit} allows {max}. Raise \
         the limit and restart the broker, delete topics, or use fewer partitions"
    )]
    OpenFiles {
        /// The resulting number of replicas on the broker.
        total: u64,
        /// The largest allowed number.
        max: u64,
        /// The limit to raise.
        limit: ProcessLimit,
    },
    /// The rest of the capacity is kept for other users.
    #[error("{0}. Delete topics, or use fewer partitions")]
    Limit(#[from] LimitExceeded),
    /// Too little disk space.
    #[error(
        "the new partitions need {needed_mib} MiB of free disk space, including the broker's \
         reserve, but {free_mib} MiB are free. Free disk space, or use fewer partitions"
    )]
    DiskSpace {
        /// The required free space, in MiB.
        needed_mib: u64,
        /// The free space, in MiB.
        free_mib: u64,
    },
    /// Too few inodes.
    #[error(
        "the new partitions need {needed} free inodes, including the broker's reserve, but {free} \
         are free (`df -i`). Delete topics or other files, or use fewer partitions"
    )]
    Inodes {
        /// The required free inodes.
        needed: u64,
        /// The free inodes.
        free: u64,
    },
}

/// What a broker's process and its data volume allow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostLimits {
    pub process: ResourceLimits,
    pub volume: Volume,
}

/// Admits the new replicas of one request on one broker.
#[derive(Debug)]
pub(crate) struct Capacity {
    broker: BrokerId,
    /// `None` admits everything.
    limits: Option<HostLimits>,
    /// The broker's replicas before the request.
    hosted: u64,
    /// The replicas admitted so far.
    added: u64,
    usage: PartitionUsage,
}

impl Capacity {
    pub(crate) fn new(state: &MetadataState, broker: BrokerId, limits: Option<HostLimits>) -> Self {
        Self {
            broker,
            limits,
            hosted: state.partition_counts.replicas_on(broker) as u64,
            added: 0,
            usage: PartitionUsage::new(state),
        }
    }

    /// Admits the replicas that `placement` has on the broker, within the share of `creator`.
    pub(super) fn admit(
        &mut self,
        placement: &Placement,
        is_internal: bool,
        creator: Option<&Principal>,
        rules: &PlacementRules<'_>,
    ) -> Result<(), CapacityError> {
        if let Some(creator) = creator {
            let replicas_max = self
                .limits
                .map(|limits| replicas_max(limits.process.open_files_max));
            self.usage.admit(creator, placement, rules, replicas_max)?;
        }
        self.admit_count(placement.replicas_on(self.broker), is_internal)?;
        self.usage.add(creator, placement, rules);
        Ok(())
    }

    fn admit_count(&mut self, count: u64, is_internal: bool) -> Result<(), CapacityError> {
        let Some(HostLimits { process, volume }) = self.limits.filter(|_| count > 0) else {
            return Ok(());
        };
        let (added, files) = (self.added + count, process.open_files_max);
        let total = self.hosted + added;
        let (max, class, growing) = if is_internal {
            // Consumer groups need their topic even on a nearly full disk.
            (
                files.max(self.hosted + files / 8),
                WriteClass::Cleanup,
                added,
            )
        } else {
            (replicas_max(files), WriteClass::Records, total)
        };
        if total > max {
            let limit = process.open_files_limit;
            return Err(CapacityError::OpenFiles { total, max, limit });
        }
        let inodes = added * INODES_AT_CREATION + growing * INODES_LATER;
        if inodes * BLOCK_BYTES > volume.room(class) {
            return Err(CapacityError::DiskSpace {
                needed_mib: (inodes * BLOCK_BYTES + volume.reserved_bytes(class)).div_ceil(1 << 20),
                free_mib: volume.free_bytes >> 20,
            });
        }
        let (needed, free) = (inodes + volume.reserved_inodes(class), volume.free_inodes);
        if needed > free {
            return Err(CapacityError::Inodes { needed, free });
        }
        self.added = added;
        Ok(())
    }
}

/// An eighth of the open files is left for sealed segments and internal topics.
fn replicas_max(open_files: u64) -> u64 {
    open_files - open_files / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: ProcessLimit = ProcessLimit::Descriptors(1_400);

    /// A broker that hosts 100 replicas and may keep 800 files open.
    fn capacity(free_mib: u64, free_inodes: u64) -> Capacity {
        let process = ResourceLimits {
            open_files_max: 800,
            open_files_limit: LIMIT,
            connections_max: 400,
        };
        let volume = Volume {
            free_bytes: free_mib << 20,
            free_inodes,
            ..Volume::UNLIMITED
        };
        Capacity {
            hosted: 100,
            ..Capacity::new(
                &MetadataState::default(),
                BrokerId(1),
                Some(HostLimits { process, volume }),
            )
        }
    }

    #[test]
    fn the_topics_of_one_request_add_up_and_a_rejected_one_does_not_count() {
        let mut capacity = capacity(1_000, u64::MAX);
        let results = [500, 101, 100].map(|count| capacity.admit_count(count, false));
        let (total, max, limit) = (701, 700, LIMIT);
        let rejected = CapacityError::OpenFiles { total, max, limit };
        assert_eq!(results, [Ok(()), Err(rejected), Ok(())]);
    }

    #[test]
    fn existing_replicas_keep_the_inodes_that_they_may_still_need() {
        assert_eq!(capacity(1_000, 634).admit_count(10, false), Ok(()));
        let (needed, free) = (634, 633);
        let rejected = capacity(1_000, free).admit_count(10, false);
        assert_eq!(rejected, Err(CapacityError::Inodes { needed, free }));
    }

    #[test]
    fn only_an_internal_topic_may_use_the_reserve() {
        for (free_mib, free_inodes, hosted) in [(40, 9_999, 1), (999, 50, 1), (999, 9_999, 900)] {
            let mut capacity = capacity(free_mib, free_inodes);
            capacity.hosted = hosted;
            assert!(capacity.admit_count(4, false).is_err());
            assert!(capacity.admit_count(10_000, true).is_err());
            assert_eq!(capacity.admit_count(4, true), Ok(()));
        }
    }
}
