//! The timer task that fires the coordinator's deadlines.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::Event;
use highwater_runtime::Runtime;
use highwater_runtime::task::{oneshot, select_biased};

use super::{GroupShard, Phase, State};

/// The longest that the timer task sleeps before checking whether this broker still serves the
/// partition.
const SLEEP_MAX: Duration = Duration::from_secs(60);

impl<R: Runtime> GroupShard<R> {
    /// Records whether the broker's lease has expired. Members must not time out because their
    /// heartbeats were rejected during that time.
    pub(in crate::groups) fn set_lease_expired(self: &Arc<Self>, is_cut_off: bool) {
        let mut state = self.lock();
        let was_cut_off = std::mem::replace(&mut state.is_lease_expired, is_cut_off);
        if was_cut_off && !is_cut_off && matches!(state.phase, Phase::Ready(_)) {
            self.run(&mut state, Event::Reachable);
        }
    }

    /// Ticks the coordinator at each of its deadlines, until this broker no longer serves the
    /// partition.
    pub(super) async fn run_timers(self: Arc<Self>) {
        loop {
            let now_ms = self.now().mono_ms;
            let (sleep_ms, woken) = {
                let mut state = self.lock();
                let next = match &state.phase {
                    Phase::Closed => return,
                    Phase::Ready(_) if state.is_lease_expired => None,
                    Phase::Ready(coordinator) => coordinator.next_deadline(),
                    Phase::Loading | Phase::Failed => None,
                };
                let longest = now_ms + SLEEP_MAX.as_millis() as u64;
                state.sleeps_until_ms = next.unwrap_or(longest).min(longest);
                let (sender, woken) = oneshot::channel();
                state.wake = Some(sender);
                (state.sleeps_until_ms.saturating_sub(now_ms), woken)
            };
            if sleep_ms == 0 {
                self.event(Event::Tick);
            } else {
                let sleep = self.runtime.sleep(Duration::from_millis(sleep_ms));
                select_biased(woken, sleep).await;
            }
        }
    }
}

impl State {
    /// Wakes the timer task if it would sleep past the next deadline.
    pub(super) fn wake_timers(&mut self) {
        let Phase::Ready(coordinator) = &self.phase else {
            return;
        };
        if coordinator
            .next_deadline()
            .is_some_and(|at_ms| at_ms < self.sleeps_until_ms)
        {
            // Dropping the sender wakes the task.
            self.wake = None;
        }
    }
}
