//! Resets the offsets of groups, and deletes groups.

use std::collections::BTreeMap;

use highwater_client::admin::reset::{self, StartPosition};
use highwater_client::admin::{Expected, dead_letters};
use highwater_client::kafka::{Client, OffsetSpec};
use serde::{Deserialize, Serialize};

use super::{Named, Outcome, done, invalid, respond_with_field};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanReset {
    group: String,
    topic: String,
    partition: Option<i32>,
    to: String,
    value: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {
    group: String,
    topic: String,
    /// By partition. They are not planned again, so exactly the previewed offsets are committed.
    offsets: BTreeMap<i32, i64>,
    /// The committed offsets that the group must have, which must then exist.
    expected: Option<BTreeMap<i32, Expected<i64>>>,
}

#[derive(Serialize)]
struct PlannedOffset {
    partition: i32,
    committed: Option<i64>,
    offset: i64,
    high_watermark: Option<i64>,
}

/// The jobs of a share group that have failed, and are delivered again.
pub(super) fn retrying(client: &mut Client, input: Named) -> Outcome {
    respond_with_field(
        "retrying",
        client.share_offsets(&input.name)?.retrying_total(),
    )
}

/// Why the topic `name` does not take dead letters, if so.
pub(super) fn dead_letters(client: &mut Client, input: Named) -> Outcome {
    respond_with_field("problem", dead_letters::problem(client, &input.name))
}

pub(super) fn plan_reset(client: &mut Client, input: PlanReset) -> Outcome {
    let to = match (input.to.as_str(), input.value) {
        ("start", None) => StartPosition::Named(OffsetSpec::Start),
        ("end", None) => StartPosition::Named(OffsetSpec::End),
        ("time", Some(ms @ 0..)) => StartPosition::Named(OffsetSpec::AtTime(ms)),
        ("offset", Some(offset @ 0..)) => StartPosition::At(offset),
        ("before_end", Some(count @ 0..)) => StartPosition::BeforeEnd(count),
        _ => {
            return Err(invalid(
                "`to` must be start or end, or time, offset or before_end with a `value` from 0.",
            ));
        }
    };
    let plan = reset::plan(
        client,
        &input.group,
        &input.topic,
        input.partition.as_slice(),
        to,
    )?;
    let partitions = plan.targets.iter().map(|(&index, &offset)| PlannedOffset {
        partition: index,
        committed: plan
            .group
            .committed
            .get(&(input.topic.clone(), index))
            .copied(),
        offset,
        high_watermark: plan.ends.get(&index).copied(),
    });
    respond_with_field("partitions", Vec::from_iter(partitions))
}

pub(super) fn reset(client: &mut Client, input: Reset) -> Outcome {
    let group = client.group(&input.group)?;
    if let Some(expected) = &input.expected {
        let exists = !group.is_missing();
        Expected::Exactly(Some(())).check(
            format!("The group `{}`", input.group),
            exists.then_some(&()),
        )?;
        for (partition, expected) in expected {
            let committed = group.committed.get(&(input.topic.clone(), *partition));
            expected.check(format!("The offset in partition {partition}"), committed)?;
        }
    }
    // A commit succeeds or fails for each partition, so an unknown one is rejected before.
    let partitions = Vec::from_iter(input.offsets.keys().copied());
    let (cluster, topic) = &client.topic(&input.topic, false)?;
    client.offsets(cluster, topic, &partitions, OffsetSpec::End)?;
    client.set_offsets(&group, &input.topic, &input.offsets)?;
    done()
}

pub(super) fn delete(client: &mut Client, Named { name }: Named) -> Outcome {
    client.delete_group(&name)?;
    done()
}
