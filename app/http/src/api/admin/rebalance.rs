//! Plans, starts, describes and cancels a rebalance, which may decommission brokers.

use highwater_client::kafka::Client;
use highwater_client::units::ByteRate;
use highwater_types::BrokerId;
use serde::Deserialize;
use serde_json::json;

use super::{Empty, Outcome, invalid};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// Broker ids, separated by commas.
    #[serde(default)]
    decommission: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Start {
    #[serde(default)]
    decommission: Vec<u32>,
    throttle: Option<String>,
}

pub(super) fn plan(client: &mut Client, input: Plan) -> Outcome {
    let removed: Result<Vec<_>, _> = input
        .decommission
        .split_terminator(',')
        .map(|it| it.trim().parse().map(BrokerId))
        .collect();
    let removed = removed.map_err(|_| invalid("`decommission` must be a list of broker ids."))?;
    let plan = client.plan_rebalance(removed)?;
    let brokers = plan.brokers.iter().map(|it| {
        json!({
            "id": it.id.0,
            "rack": it.rack,
            "is_removed": it.is_removed,
            "replicas": it.replicas,
            "leaders": it.leaders,
            "bytes": it.bytes,
        })
    });
    Ok(json!({
        "brokers": Vec::from_iter(brokers),
        "move_count": plan.move_count,
        "copy_count": plan.copy_count,
        "copy_bytes": plan.copy_bytes,
        "election_count": plan.election_count,
        "warnings": plan.warnings,
    }))
}

pub(super) fn start(client: &mut Client, input: Start) -> Outcome {
    let throttle = input
        .throttle
        .map(|it| it.parse::<ByteRate>())
        .transpose()
        .map_err(invalid)?;
    let removed = input.decommission.into_iter().map(BrokerId).collect();
    let id = client.start_rebalance(removed, throttle.map(|it| it.0))?;
    Ok(json!({ "id": id }))
}

pub(super) fn status(client: &mut Client, _: Empty) -> Outcome {
    let status = client.rebalance_status()?.map(|status| {
        let moving = status.moving.iter().map(|it| {
            json!({
                "topic": it.topic,
                "partition": it.partition,
                "from": ids(&it.from),
                "to": ids(&it.to),
                "bytes": it.bytes,
            })
        });
        json!({
            "id": status.id,
            "phase": status.phase.label(),
            "is_automatic": status.is_automatic,
            "decommission": ids(&status.decommission),
            "throttle": status.throttle,
            "started_ms": status.started_ms,
            "moves_done": status.moves_done,
            "moves_total": status.moves_total,
            "bytes_done": status.bytes_done,
            "bytes_total": status.bytes_total,
            "moving": Vec::from_iter(moving),
            "blocked_by": status.blocked_by,
        })
    });
    Ok(json!({ "rebalance": status }))
}

pub(super) fn cancel(client: &mut Client, _: Empty) -> Outcome {
    let was_running = client.cancel_rebalance()?;
    Ok(json!({ "was_running": was_running }))
}

fn ids(brokers: &[BrokerId]) -> Vec<u32> {
    brokers.iter().map(|it| it.0).collect()
}
