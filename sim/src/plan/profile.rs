//! The kinds of runs that seeds draw.

use highwater_sim_runtime::stream;

use super::pick;

/// Selects how the rest of a plan is drawn. A run must not depend on it, because scenarios have seeds too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Seconds of load, with many faults.
    Busy,
    /// Minutes with slow clients.
    Quiet,
}

impl Profile {
    pub fn of(seed: u64) -> Self {
        match pick(&mut stream(seed, "plan.profile"), 0, 99) {
            0..3 => Self::Quiet,
            _ => Self::Busy,
        }
    }
}
