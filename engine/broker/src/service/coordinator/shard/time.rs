//! The timer task that fires a machine's deadlines.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::machine::{Machine, Signal};
use highwater_runtime::task::{oneshot, select_biased, yield_now};

use super::{Phase, Service, Shard, State};

/// The longest that the timer task sleeps before checking whether this broker still serves the
/// partition.
const SLEEP_MAX: Duration = Duration::from_secs(60);

impl<S: Service> Shard<S> {
    /// Records whether the broker's lease has expired. Group members must not time out because their
    /// heartbeats were rejected during that time.
    pub(in crate::service::coordinator) fn set_lease_expired(self: &Arc<Self>, is_expired: bool) {
        let mut state = self.state.lock();
        let was_expired = std::mem::replace(&mut state.is_lease_expired, is_expired);
        if was_expired && !is_expired {
            self.run(&mut state, Signal::Reachable.into());
        }
    }

    /// Ticks the machine at each of its deadlines, until this broker no longer serves the
    /// partition.
    pub(super) async fn run_timers(self: Arc<Self>) {
        let mut has_ticked = false;
        loop {
            let now_ms = self.now().mono_ms;
            let (sleep_ms, woken) = {
                let mut state = self.state.lock();
                let next = match &state.phase {
                    Phase::Closed => return,
                    Phase::Ready(_) if state.is_lease_expired => None,
                    Phase::Ready(machine) => machine.next_deadline(),
                    Phase::Loading | Phase::Failed => None,
                };
                let longest = now_ms + SLEEP_MAX.as_millis() as u64;
                state.sleeps_until_ms = next.unwrap_or(longest).min(longest);
                let (sender, woken) = oneshot::channel();
                state.wake = Some(sender);
                (state.sleeps_until_ms.saturating_sub(now_ms), woken)
            };
            if std::mem::replace(&mut has_ticked, sleep_ms == 0) && sleep_ms == 0 {
                // Many timers that are due at once take many ticks, which must not block the core.
                has_ticked = false;
                yield_now().await;
            } else if sleep_ms == 0 {
                self.event(Signal::Tick.into());
            } else {
                let sleep = self.runtime.sleep(Duration::from_millis(sleep_ms));
                select_biased(woken, sleep).await;
            }
        }
    }
}

impl<S: Service> State<S> {
    /// Wakes the timer task if it would sleep past the next deadline.
    pub(super) fn wake_timers(&mut self) {
        let Phase::Ready(machine) = &self.phase else {
            return;
        };
        if machine
            .next_deadline()
            .is_some_and(|at_ms| at_ms < self.sleeps_until_ms)
        {
            // Dropping the sender wakes the task.
            self.wake = None;
        }
    }
}
