//! The retention budget in a run.
//!
//! If the plan has `mqtt.retention.bytes`, `mqtt.messages` is created without `retention.bytes`.
//! The topic's planned `retention_bytes` is then what each partition must keep, which
//! `run/retention.rs` checks. This file checks the upper bound.

use highwater_sim_runtime::SimRng;

use crate::history::{Failure, MQTT_TOPIC, topic_name};
use crate::plan::{Plan, pick};
use crate::run::Run;

const SETTING: &str = "mqtt.retention.bytes";
/// The most partitions that a client adds during a run.
const ADDED_PARTITIONS_MAX: u64 = 3;

/// Puts `mqtt.messages` into a budget, unless the plan maps another topic.
pub(super) fn add(plan: &mut Plan, rng: &mut SimRng) {
    if plan.setup().mapping_rules.is_empty()
        && !plan.settings.contains_key("mqtt.presence.enable")
        && let Some(topic) = &mut plan.mqtt_topic
    {
        let kept = pick(rng, 500, 3_000);
        topic.retention_bytes = Some(kept);
        // A partition keeps a quarter of an equal share.
        let budget = 4 * kept * (topic.partitions as u64 + ADDED_PARTITIONS_MAX);
        plan.settings.insert(SETTING, budget.to_string());
    }
}

/// Checks the segment files of `mqtt.messages` on each disk, including those of deleted segments.
/// Segments are deleted whole, so the largest of each partition does not count.
///
/// # Errors
/// The files exceed the budget.
pub(crate) fn check(run: &Run) -> Result<(), Failure> {
    let Some(budget) = run.plan.retention_budget() else {
        return Ok(());
    };
    for (node, broker) in run.cluster.brokers() {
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
