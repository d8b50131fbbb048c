//! The retention budget in a run.
//!
//! If the plan sets `mqtt.retention.bytes`, `mqtt.messages` is created without `retention.bytes`.
//! The topic's planned `retention_bytes` is then what each partition must keep, which
//! `watch/retention.rs` checks. This file checks the upper bound.

use highwater_sim_runtime::{chance, stream};

use crate::history::{Failure, MQTT_TOPIC, topic_name};
use crate::plan::{Plan, pick};
use crate::workload::Workload;

const SETTING: &str = "mqtt.retention.bytes";
/// The most partitions that a client adds during a run.
const ADDED_PARTITIONS_MAX: u64 = 3;

impl Plan {
    /// Puts `mqtt.messages` into a budget in a share of the plans that map no other topic.
    pub(crate) fn add_retention_budget(&mut self) {
        let rng = &mut stream(self.seed, "plan.budget");
        if !self.has_repeater()
            && !self.has_mqtt_tenants()
            && !self.enables("mqtt.presence.enable")
            && let Some(mqtt) = &mut self.mqtt
            && mqtt.routing_pause_max.is_none()
            && chance(rng, 150)
        {
            let kept = pick(rng, 500, 3_000);
            mqtt.topic.retention_bytes = Some(kept);
            // A partition keeps a quarter of an equal share.
            let budget = 4 * kept * (mqtt.topic.partitions as u64 + ADDED_PARTITIONS_MAX);
            self.settings.insert(SETTING, budget.to_string());
        }
    }

    /// The value of `mqtt.retention.bytes`, if it is set.
    pub(crate) fn retention_budget(&self) -> Option<u64> {
        self.settings.get(SETTING)?.parse().ok()
    }
}

/// Checks the segment files of `mqtt.messages` on each disk, including those of deleted segments.
/// Segments are deleted whole, so the largest of each partition does not count.
///
/// # Errors
/// The files exceed the budget.
pub(crate) fn check(workload: &Workload) -> Result<(), Failure> {
    let Some(budget) = workload.plan.retention_budget() else {
        return Ok(());
    };
    for (node, broker) in workload.cluster.brokers() {
        let (catalog, mut used) = (broker.catalog(), 0);
        let topic = catalog.named(&topic_name(MQTT_TOPIC)).into_iter();
        for partition in topic.flat_map(|it| it.online_partitions()) {
            let files = broker
                .runtime()
                .disk()
                .list(&partition.name().to_string())
                .unwrap_or_default();
            let sizes = files
                .iter()
                .filter(|it| it.name.ends_with(".msg"))
                .map(|it| it.len);
            used += sizes.clone().sum::<u64>() - sizes.max().unwrap_or(0);
        }
        if used > budget {
            return Err(Failure::liveness(
                "retention budget: the files of MQTT's topics fit into it on every broker",
                format!(
                    "broker {} has {used} bytes with {SETTING}={budget}",
                    node.number()
                ),
            ));
        }
    }
    Ok(())
}
