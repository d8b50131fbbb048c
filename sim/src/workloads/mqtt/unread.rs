//! The unread messages that outlive the default retention budget in a run (ADR 48).
//!
//! The checkers of delivery excuse no deletion of a message that [`keeps_unread`] protects. This file
//! checks the opposite: the copies fit into `mqtt.max.unread.bytes`, and no session ends without it.

use highwater_sim_runtime::{chance, stream};
use highwater_types::ClusterLevel;

use super::budget;
use crate::exec;
use crate::history::Failure;
use crate::plan::{Plan, pick};
use crate::run::Run;

const SETTING: &str = "mqtt.max.unread.bytes";

/// Gives a share of the seeds volumes whose default budget holds only a few messages.
pub(super) fn add(plan: &mut Plan) {
    let rng = &mut stream(plan.seed, "plan.mqtt-unread");
    if plan.retention_budget().is_none() && chance(rng, 250) {
        budget::add(plan, rng);
    } else if chance(rng, 500) {
        return;
    }
    let (Some(budget), Some(topic)) = (plan.retention_budget(), &mut plan.mqtt_topic) else {
        return;
    };
    // The checkers cannot tell which limit has deleted a message.
    if chance(rng, 800) {
        (topic.retention_ms, topic.deletes_records) = (None, false);
    }
    plan.default_budget = true;
    let limit = chance(rng, 250).then(|| pick(rng, budget / 8, budget));
    let limit = limit.map_or("-1".to_owned(), |bytes| bytes.to_string());
    plan.settings.insert(SETTING, limit);
}

/// Whether only the default budget deletes MQTT messages, and no copy can be lost.
pub(super) fn keeps_unread(plan: &Plan) -> bool {
    let topic = plan.mqtt_topic.as_ref();
    plan.volume_bytes().is_some()
        && topic.is_some_and(|it| it.retention_ms.is_none() && !it.deletes_records)
        && plan.initial_level() >= ClusterLevel::KNOWN_READERS
        && plan.first_rebuild_at().is_none()
}

/// How many bytes the sessions may hold, if that is limited.
fn limit(plan: &Plan) -> Option<u64> {
    let default = || plan.volume_bytes().map(|bytes| bytes / 8);
    let set = plan.settings.get(SETTING);
    set.map_or_else(default, |value| value.parse().ok())
}

/// Records which readers health names as ended. It does so before they end.
pub(super) fn observe(run: &Run) {
    let Some(state) = limit(&run.plan).and_then(|_| run.cluster.latest_metadata()) else {
        return;
    };
    let mut history = run.history.borrow_mut();
    for name in &state.reader_losses().mqtt.ended.readers {
        let client_id = name.split(" of ").next().unwrap_or(name);
        let ended = &mut history.mqtt_mut().ended_by_limit;
        ended.entry(client_id.to_owned()).or_insert_with(exec::now);
    }
}

/// Checks the losses that health reports, and the size of the copies.
///
/// # Errors
/// No limit explains a loss, or the copies exceed theirs.
pub(crate) fn check(run: &Run) -> Result<(), Failure> {
    if let Some(state) = run.cluster.latest_metadata() {
        let losses = &state.reader_losses().mqtt;
        if losses.deleted.count > 0 && keeps_unread(&run.plan)
            || losses.ended.count > 0 && limit(&run.plan).is_none()
        {
            let property = "unread messages: default limits delete none, and end no session";
            let (deleted, ended) = (losses.deleted.count, losses.ended.count);
            let what =
                format!("health reports {deleted} deleted messages and {ended} ended sessions");
            return Err(Failure::safety(property, what));
        }
    }
    let Some(limit) = limit(&run.plan) else {
        return Ok(());
    };
    for (node, broker) in run.cluster.brokers() {
        let kept = node.unread_kept_bytes();
        // The copies for a bridge come on top of the limit.
        let has_bridge = !broker.settings().mqtt_bridges.is_empty();
        if kept > limit && !has_bridge {
            return Err(Failure::liveness(
                "unread messages: their copies fit into mqtt.max.unread.bytes",
                format!("broker {} keeps {kept} bytes of {limit}", node.number()),
            ));
        }
    }
    Ok(())
}
