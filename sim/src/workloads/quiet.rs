//! Long runs with slow clients, in which the brokers' timers of a minute and more fire.

use std::time::Duration;

use highwater_sim_runtime::stream;

use super::log::LogPlan;
use super::mqtt::MqttPlan;
use crate::plan::{Plan, pick, pick_ms};

/// The workloads of such a run. The others poll too often to run for minutes.
pub(super) const WORKLOADS: [&str; 4] = ["log", "mqtt", "remote", "upgrade"];

/// Half of the time that clients have to finish after the faults.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Inserts a long interval between two faults of `plan`, and slows its clients down.
pub(super) fn lengthen(plan: &mut Plan) {
    let rng = &mut stream(plan.seed, "plan.quiet");
    let start = plan.safety * pick(rng, 0, 100) as u32 / 100;
    let length = pick_ms(rng, 65_000, 200_000);
    for step in plan.steps.iter_mut().filter(|it| it.at >= start) {
        step.at += length;
    }
    plan.safety += length;
    // The checkers assume that a clock drifts by less than 100 ms in a run.
    plan.clocks.iter_mut().for_each(|it| it.drift_ppm /= 5);
    plan.settings.remove("log.retention.check.interval.ms");
    for key in ["backup.interval.ms", "backup.verify.interval.ms"] {
        plan.settings
            .entry(key)
            .and_modify(|it| *it = "70000".to_owned());
    }
    let slow = |pause: Duration| PAUSE_MAX.min(20 * pause);
    if let Some(remote) = &mut plan.remote {
        remote.backup_pause_max = remote.backup_pause_max.map(|it| 15 * it);
    }
    if let Some(mut log) = plan.workloads.take::<LogPlan>() {
        log.optional.0.clear();
        log.consumers = 1;
        for producer in &mut log.producers {
            producer.pause_max = slow(producer.pause_max);
        }
        plan.workloads.insert(log);
    }
    if let Some(mut mqtt) = plan.workloads.take::<MqttPlan>() {
        mqtt.routing_pause_max = mqtt.routing_pause_max.map(slow);
        mqtt.drain_time_max = mqtt.drain_time_max.map(slow);
        for client in &mut mqtt.clients {
            client.lifetime_max = client.lifetime_max.map(|it| 20 * it);
            client.reconnect_max = slow(client.reconnect_max);
            if let Some(publish) = &mut client.publish {
                publish.pause_max = slow(publish.pause_max);
            }
        }
        plan.workloads.insert(mqtt);
    }
}
