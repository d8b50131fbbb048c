//! What the brokers' wall clocks have shown, for the checks of what expires by them.

use std::time::Duration;

use super::SimCluster;
use crate::exec;

impl SimCluster {
    /// The least and the most that the wall clock of `node` was ahead of virtual time from `since`
    /// on, in ms.
    pub fn wall_clock_errors_ms(&self, node: u8, since: Duration) -> (i64, i64) {
        let machine = self.node(node);
        let clock = machine.plan().clock_of(node);
        let drift_ms = exec::now().as_millis() as i64 * clock.drift_ppm.abs() / 1_000_000 + 1;
        let (least, most) = machine.machine_state().wall_steps_ms(since);
        (
            clock.offset_ms + least - drift_ms,
            clock.offset_ms + most + drift_ms,
        )
    }

    /// The greatest error of an interval from `since` on whose ends are read from the wall clocks of
    /// any brokers or clients.
    pub fn wall_clock_skew(&self, since: Duration) -> Duration {
        let errors = self
            .nodes
            .iter()
            .map(|node| self.wall_clock_errors_ms(node.number(), since));
        let (least, most) = errors.fold((0, 0), |all, one| (one.0.min(all.0), one.1.max(all.1)));
        Duration::from_millis(most.abs_diff(least))
    }
}
