//! The kinds of runs that seeds draw.

use highwater_sim_runtime::stream;

use super::{CLUSTER_SEEDS, pick};

/// Selects how the rest of a plan is drawn. A run must not depend on it, because scenarios have seeds too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Seconds of load, with many faults.
    Busy,
    /// Minutes with slow clients.
    Quiet,
    /// Planned operations on a cluster, without any fault.
    Maintenance,
}

impl Profile {
    pub fn of(seed: u64) -> Self {
        match pick(&mut stream(seed, "plan.profile"), 0, 99) {
            0..3 => Self::Quiet,
            3..13 if seed >= CLUSTER_SEEDS => Self::Maintenance,
            _ => Self::Busy,
        }
    }
}
