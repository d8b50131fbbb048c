//! The brokers' clocks.

use std::time::Duration;

use highwater_sim_runtime::SimRng;
use highwater_types::CLOCK_TOLERANCE_MS;

use super::{Action, Fault, Plan, pick};

/// The offset and drift of a machine's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// Milliseconds that the wall clock is ahead.
    pub offset_ms: i64,
    /// How much faster than virtual time the machine's clocks run, in parts per million.
    pub drift_ppm: i64,
}

impl Clock {
    /// The time that the machine's clock measures during `duration` of virtual time.
    pub(crate) fn seen(self, duration: Duration) -> Duration {
        // A run lasts minutes: 64 bits are enough, and divide much faster.
        let nanos = duration.as_nanos() as i64;
        let drifted = nanos + nanos * self.drift_ppm / 1_000_000;
        Duration::from_nanos(drifted as u64)
    }

    /// The virtual time that passes while the machine's clock measures `duration`; never less.
    pub(crate) fn real(self, duration: Duration) -> Duration {
        let nanos =
            duration.as_nanos() as i128 * 1_000_000 / i128::from(1_000_000 + self.drift_ppm);
        Duration::from_nanos(nanos as u64 + 2)
    }
}

pub(crate) fn draw_clock(rng: &mut SimRng) -> Clock {
    Clock {
        offset_ms: pick(rng, 0, 2_000) as i64 - 1_000,
        drift_ppm: pick(rng, 0, 1_000) as i64 - 500,
    }
}

impl Plan {
    /// The clock of a machine.
    pub fn clock_of(&self, node: u8) -> Clock {
        let at = usize::from(node) - 1;
        self.clocks.get(at).copied().unwrap_or_default()
    }

    /// An upper bound of the difference between two wall clocks of the run.
    pub fn clock_difference_max(&self) -> Duration {
        if self.steps_clocks() {
            return Duration::from_secs(24 * 3_600);
        }
        // Drift adds less than 100 ms in a run.
        let offsets = || self.clocks.iter().map(|clock| clock.offset_ms);
        let spread = offsets().max().unwrap_or(0) - offsets().min().unwrap_or(0);
        Duration::from_millis(spread as u64 + 100)
    }

    /// Whether the plan suspends a machine.
    pub fn suspends(&self) -> bool {
        self.steps.iter().any(|step| {
            let Action::Machine { fault, .. } = &step.action else {
                return false;
            };
            matches!(fault, Fault::Suspend { .. })
        })
    }

    /// Bounds of how far any wall clock is behind and ahead of virtual time, in milliseconds.
    pub fn clock_errors_ms(&self) -> (i64, i64) {
        let faults = self.steps.iter().filter_map(|step| match &step.action {
            Action::Machine { fault, .. } => Some(fault),
            _ => None,
        });
        let jumps = faults.filter_map(|fault| match fault {
            Fault::ClockStep { by_ms } => Some(*by_ms),
            _ => None,
        });
        let bound = |sign: i64| {
            let offsets = self.clocks.iter().map(|clock| sign * clock.offset_ms);
            let jump = jumps.clone().map(|by_ms| sign * by_ms).fold(0, i64::max);
            // Drift adds less than 100 ms in a run.
            offsets.max().unwrap_or(0) + jump + 100
        };
        (bound(-1), bound(1))
    }

    /// The earliest time at which the plan sets a wall clock ahead by more than `ms`.
    pub fn first_step_ahead(&self, ms: u64) -> Option<Duration> {
        let steps = self.steps.iter().filter(|step| {
            matches!(
                step.action,
                Action::Machine { fault: Fault::ClockStep { by_ms }, .. } if by_ms > ms.cast_signed()
            )
        });
        steps.map(|step| step.at).min()
    }

    /// Whether a wall clock is wrong from the start, by more than brokers tolerate.
    pub fn starts_with_wrong_clock(&self) -> bool {
        let is_wrong = |clock: &Clock| clock.offset_ms.unsigned_abs() > CLOCK_TOLERANCE_MS;
        self.clocks.iter().any(is_wrong)
    }

    /// Whether the plan makes a wall clock jump, or a broker leave its own for that of the others.
    pub fn steps_clocks(&self) -> bool {
        let mut faults = self.steps.iter().filter_map(|step| match &step.action {
            Action::Machine { fault, .. } => Some(fault),
            _ => None,
        });
        self.starts_with_wrong_clock()
            || faults.any(|fault| matches!(fault, Fault::ClockStep { .. }))
    }
}
