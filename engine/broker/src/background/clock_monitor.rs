//! Sets the clock from which this broker's timestamps come, and records its steps and the uptime (ADR 52).
//!
//! ```text
//!  the time that the brokers agree on ---------+-- within the tolerance ----------------> set the clock
//!                                              '-- a step --> commit it to the metadata --> set the clock
//! ```
//! Every replica thus learns of a step no later than its broker makes a timestamp after it.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::ClockReading;
use highwater_metadata::settings::TESTING_STEPS_ARE_UPTIME;
use highwater_protocol_peer::ReportClockStep;
use highwater_runtime::task::timeout;
use highwater_runtime::{interval, warn};
use highwater_types::{CLOCK_TOLERANCE_MS, ClockStep, UPTIME_INTERVAL_MS_MAX, plant};

use crate::base::context::BrokerContext;
use crate::control::controller_client::{CALL_LIMIT, ControllerClient};

/// While records are appended, the stored reading is at most this much older than their timestamps.
const STORE_INTERVAL: Duration = Duration::from_millis(CLOCK_TOLERANCE_MS / 2);

/// The task that owns the clock of one broker.
pub(crate) struct ClockMonitor {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    /// When the reading is next stored, if records were appended.
    store_at: Duration,
    /// The sum of the log end offsets when it was stored; `None` if it must be stored in any case.
    stored_offsets: Option<u64>,
    /// The last tick at which this broker was not the controller.
    followed_at: Duration,
}

impl ClockMonitor {
    /// Spawns the task. From now on the broker's clock follows no step by itself.
    pub(crate) async fn start(ctx: &Arc<BrokerContext>, client: &Arc<ControllerClient>) {
        let mut this = Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            store_at: Duration::ZERO,
            stored_offsets: None,
            followed_at: ctx.runtime.mono(),
        };
        let system_ms = ctx.runtime.system_wall_ms();
        let wall_ms = this.time_before_step(system_ms).unwrap_or(system_ms);
        ctx.peer_clocks.restart_uptime(wall_ms);
        ctx.runtime.set_wall_ms(wall_ms);
        this.store_reading().await;
        ctx.runtime.spawn("clock", this.run());
    }

    async fn run(mut self) {
        let ctx = Arc::clone(&self.ctx);
        let runtime = &ctx.runtime;
        while !ctx.is_stopping() {
            let step = ClockStep {
                from_ms: runtime.wall_ms(),
                to_ms: ctx.peer_clocks.agreed_time_ms(),
            };
            let began = runtime.mono();
            let is_step = step.from_ms.abs_diff(step.to_ms) > CLOCK_TOLERANCE_MS;
            if !is_step || self.record(step).await {
                if is_step && !self.counts_as_uptime(step) {
                    ctx.peer_clocks.restart_uptime(step.to_ms);
                }
                let elapsed_ms = (runtime.mono() - began).as_millis() as u64;
                runtime.set_wall_ms(step.to_ms.saturating_add_unsigned(elapsed_ms));
                ctx.peer_clocks.changed.notify_all();
            }
            self.store_reading().await;
            self.record_uptime().await;
            runtime.sleep(interval::TICK).await;
        }
    }

    fn counts_as_uptime(&self, step: ClockStep) -> bool {
        let statics = self.ctx.metadata.statics();
        step.from_ms < step.to_ms && statics.value(TESTING_STEPS_ARE_UPTIME) == Some("true")
    }

    /// Commits this broker's uptime if it is the controller. What a crash leaves uncommitted counts as
    /// downtime, which only keeps records longer.
    async fn record_uptime(&mut self) {
        let (ctx, now) = (&self.ctx, self.ctx.runtime.mono());
        if !ctx.metadata.is_controller() {
            self.followed_at = now;
        }
        // A new controller has more urgent commits, and its disk may be slow.
        if now - self.followed_at < Duration::from_millis(CLOCK_TOLERANCE_MS) {
            return;
        }
        let state = ctx.metadata.state();
        let current = ctx.peer_clocks.current_uptime();
        let recorded_ms = state.uptime().recorded_part(current).len_ms();
        // The interval doubles, so that a broker that never runs for long still records half its time.
        let interval_ms = recorded_ms.clamp(CLOCK_TOLERANCE_MS, UPTIME_INTERVAL_MS_MAX);
        if current.len_ms() - recorded_ms >= interval_ms
            && state.uptime_record(current).is_some()
            && ctx.metadata.has_space()
        {
            drop(state);
            // After a failure, the next tick tries again.
            timeout(
                &ctx.runtime,
                CALL_LIMIT,
                ctx.metadata.record_uptime(current),
            )
            .await;
        }
    }

    /// The last time of the previous run, if there is evidence that the clock was set to `to_ms` since.
    /// Otherwise a later time means that the broker was stopped for that long.
    fn time_before_step(&self, to_ms: i64) -> Option<i64> {
        let stored = self.ctx.data_dir.clock_reading();
        // A crash after a step can leave a reading from before it.
        let stored = stored.filter(|reading| reading.last_step_ms == self.last_step_ms());
        let from_ms = stored
            .map(|reading| reading.wall_ms)
            .or(self.last_step_ms())?;
        // The clock was behind a time that it had shown, and no longer is: it was probably corrected.
        let has_caught_up = self
            .last_step()
            .is_some_and(|step| from_ms < step.from_ms && step.from_ms <= to_ms);
        (to_ms < from_ms || has_caught_up).then_some(from_ms)
    }

    fn last_step(&self) -> Option<ClockStep> {
        self.ctx
            .metadata
            .state()
            .clock_history()
            .last(self.ctx.metadata.broker())
    }

    fn last_step_ms(&self) -> Option<i64> {
        self.last_step().map(|step| step.to_ms)
    }

    /// Commits `step`, and returns whether this broker has applied it. If not, the step may still be
    /// committed, which only makes some records look younger.
    async fn record(&mut self, step: ClockStep) -> bool {
        let (ctx, runtime) = (&self.ctx, &self.ctx.runtime);
        plant!("clock-step-not-recorded" => return true);
        let is_recorded = || self.last_step_ms() == Some(step.to_ms);
        if let Ok(Ok(())) = self.client.call(ReportClockStep(step), CALL_LIMIT).await {
            timeout(runtime, CALL_LIMIT, ctx.metadata.wait_until(is_recorded)).await;
        }
        if !is_recorded() {
            return false;
        }
        runtime.mark("clock.stepped");
        let direction = if step.from_ms < step.to_ms {
            "forward"
        } else {
            "back"
        };
        warn!(
            runtime,
            "this broker's clock moves {direction} by {} s, to follow the system's clock or those of \
             the other brokers. Records with a broker's timestamp keep their age",
            step.from_ms.abs_diff(step.to_ms) / 1_000
        );
        (self.store_at, self.stored_offsets) = (Duration::ZERO, None);
        true
    }

    /// An idle broker writes nothing, because it makes no timestamps.
    async fn store_reading(&mut self) {
        let (ctx, now) = (&self.ctx, self.ctx.runtime.mono());
        if now < self.store_at || ctx.is_stopping() {
            return;
        }
        self.store_at = now + STORE_INTERVAL;
        let catalog = ctx.catalog();
        let ends = catalog
            .partitions()
            .map(|partition| partition.offsets().end.0);
        let offsets = Some(ends.fold(0, u64::wrapping_add));
        drop(catalog);
        let reading = ClockReading {
            wall_ms: ctx.runtime.wall_ms(),
            last_step_ms: self.last_step_ms(),
        };
        if offsets != self.stored_offsets && ctx.data_dir.store_clock_reading(reading).await.is_ok()
        {
            self.stored_offsets = offsets;
        }
    }
}
