//! Moves the clients of a drained or stopping broker to the other brokers, at a limited rate.

use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::info;

use super::MqttFrontend;

/// The time between two steps of a drain.
pub(crate) const STEP: Duration = Duration::from_millis(1_000 / STEPS_PER_S);
const STEPS_PER_S: u64 = 4;

/// A stopping broker raises the rate to finish in this many seconds. Together with the controlled
/// shutdown, it must fit into the 60 seconds after which the packaged services are killed.
const STOP_S_MAX: u64 = 20;

/// The state of one drain.
#[derive(Default)]
pub(crate) struct Drain {
    /// The fraction of a client that earlier steps have left over, in 1/[`STEPS_PER_S`].
    remainder: u64,
    is_active: bool,
}

impl Drain {
    /// Disconnects the next clients if an operator has drained the broker. Call it every [`STEP`].
    pub(crate) fn step(&mut self, frontend: &MqttFrontend) {
        let (ctx, runtime) = (&frontend.ctx, frontend.ctx.broker.runtime());
        let is_active = ctx.moves_clients();
        if ctx.availability.is_leaving() {
            return;
        }
        let rate = ctx.broker.settings().mqtt_drain_rate;
        match (std::mem::replace(&mut self.is_active, is_active), is_active) {
            (false, true) => info!(
                runtime,
                "drained: rejecting new MQTT clients, and disconnecting {rate} per second"
            ),
            (true, false) => info!(runtime, "accepting MQTT clients again"),
            _ => {}
        }
        if is_active {
            frontend
                .registry
                .close_clients(self.next_count(rate), ReasonCode::USE_ANOTHER_SERVER);
        }
    }

    fn next_count(&mut self, rate: u64) -> usize {
        let total = self.remainder + rate;
        self.remainder = total % STEPS_PER_S;
        (total / STEPS_PER_S) as usize
    }
}

impl MqttFrontend {
    /// Rejects new clients until the process ends, and disconnects the others at a limited rate.
    /// Does nothing if no other broker can serve them.
    pub async fn move_clients(&self) {
        if !self.ctx.has_other_broker() || !self.ctx.availability.leave() {
            return;
        }
        let (broker, count) = (&self.ctx.broker, self.registry.len() as u64);
        let rate = broker
            .settings()
            .mqtt_drain_rate
            .max(count.div_ceil(STOP_S_MAX));
        if count > 0 {
            info!(
                broker.runtime(),
                "stopping: closing {count} MQTT connections at {rate} per second"
            );
        }
        let mut drain = Drain::default();
        for _ in 0..STOP_S_MAX * STEPS_PER_S {
            if !self
                .registry
                .close_clients(drain.next_count(rate), ReasonCode::SERVER_SHUTTING_DOWN)
            {
                return;
            }
            broker.runtime().sleep(STEP).await;
        }
    }
}
