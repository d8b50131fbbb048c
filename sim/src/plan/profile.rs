//! The kinds of runs that seeds draw.

use highwater_sim_runtime::stream;

use super::{CLUSTER_SEEDS, LINK_SEEDS, pick};

/// Selects how the rest of a plan is drawn. A run must not depend on it, because scenarios have seeds too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Seconds of load, with many faults.
    Busy,
    /// Minutes with slow clients.
    Quiet,
    /// Planned operations on a cluster, without any fault.
    Maintenance,
    /// One fault that lasts, with which the cluster must keep serving.
    Availability,
}

impl Profile {
    /// Whether the plan draws faults, apart from those of a workload.
    pub fn has_faults(self) -> bool {
        matches!(self, Self::Busy | Self::Quiet)
    }

    pub fn of(seed: u64) -> Self {
        match pick(&mut stream(seed, "plan.profile"), 0, 99) {
            _ if seed >= LINK_SEEDS => Self::Busy,
            0..3 => Self::Quiet,
            3..13 if seed >= CLUSTER_SEEDS => Self::Maintenance,
            13..17 if seed >= CLUSTER_SEEDS => Self::Availability,
            _ => Self::Busy,
        }
    }
}
