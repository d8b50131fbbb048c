//! Sets the clock from which this broker's timestamps come, and records its steps (ADR 52).
//!
//! ```text
//!  the majority's time, or else the system's --+-- within the tolerance ----------------> set the clock
//!                                              '-- a step --> commit it to the metadata --> set the clock
//! ```
//! Every replica thus learns of a step no later than its broker makes a timestamp after it.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::ClockReading;
use highwater_protocol_peer::ReportClockStep;
use highwater_runtime::task::timeout;
use highwater_runtime::warn;
use highwater_types::{CLOCK_TOLERANCE_MS, ClockStep, plant};

use crate::base::context::BrokerContext;
use crate::control::controller_client::{CALL_LIMIT, ControllerClient};

const TICK: Duration = Duration::from_millis(250);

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
}

impl ClockMonitor {
    /// From now on the broker's clock follows no step by itself.
    pub(crate) fn new(ctx: &Arc<BrokerContext>, client: &Arc<ControllerClient>) -> Self {
        ctx.runtime.set_wall_ms(ctx.runtime.system_wall_ms());
        Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            store_at: Duration::ZERO,
            stored_offsets: None,
        }
    }

    /// Runs until the broker stops.
    pub(crate) async fn run(mut self) {
        let ctx = Arc::clone(&self.ctx);
        let runtime = &ctx.runtime;
        if let Some(step) = self.step_at_startup() {
            while !ctx.is_stopping() && !self.record(step).await {
                runtime.sleep(TICK).await;
            }
        }
        while !ctx.is_stopping() {
            let agreed_ms = ctx.peer_clocks.agreed_time_ms();
            plant!("clock-ignores-majority" => let agreed_ms = None);
            let step = ClockStep {
                from_ms: runtime.wall_ms(),
                to_ms: agreed_ms.unwrap_or_else(|| runtime.system_wall_ms()),
            };
            let began = runtime.mono();
            if step.from_ms.abs_diff(step.to_ms) <= CLOCK_TOLERANCE_MS || self.record(step).await {
                let elapsed_ms = (runtime.mono() - began).as_millis() as u64;
                runtime.set_wall_ms(step.to_ms.saturating_add_unsigned(elapsed_ms));
            }
            self.store_reading().await;
            runtime.sleep(TICK).await;
        }
    }

    /// The step back since the previous run, if there is one. A step forward counts as time during
    /// which the broker was stopped.
    fn step_at_startup(&self) -> Option<ClockStep> {
        let stored = self.ctx.data_dir.clock_reading();
        // A crash after a step can leave a reading from before it.
        let stored = stored.filter(|it| it.last_step_ms == self.last_step_ms());
        let step = ClockStep {
            from_ms: stored.map(|it| it.wall_ms).or(self.last_step_ms())?,
            to_ms: self.ctx.runtime.wall_ms(),
        };
        (step.from_ms > step.to_ms.saturating_add_unsigned(CLOCK_TOLERANCE_MS)).then_some(step)
    }

    fn last_step_ms(&self) -> Option<i64> {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        state.clock_history().last(me).map(|step| step.to_ms)
    }

    /// Commits `step`, and returns whether this broker has applied it. If not, the step may still be
    /// committed, which only makes some records look younger.
    async fn record(&mut self, step: ClockStep) -> bool {
        let (ctx, runtime) = (&self.ctx, &self.ctx.runtime);
        plant!("clock-step-not-recorded" => return true);
        let is_recorded = || self.last_step_ms() == Some(step.to_ms);
        if let Ok(Ok(())) = self.client.call(ReportClockStep(step), CALL_LIMIT).await {
            let applied = async {
                while !is_recorded() {
                    timeout(runtime, TICK, ctx.metadata.next_event()).await;
                }
            };
            timeout(runtime, CALL_LIMIT, applied).await;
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
             a majority of the brokers. Records with a broker's timestamp keep their age",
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
        let ends = catalog.partitions().map(|it| it.offsets().end.0);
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
