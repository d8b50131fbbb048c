//! Simplified variants of a plan. These functions only propose; the search decides.

use std::time::Duration;

use crate::history::TopicPartition;
use crate::plan::{CompressionPlan, Plan, Target, TopicPlan};

/// How long the safety phase continues after the violation, which another schedule may delay.
const CUT_MARGIN: Duration = Duration::from_millis(500);

/// Pauses between faults, and the durations of faults, are halved while they exceed this.
const SHORT: Duration = Duration::from_millis(800);

/// The reductions of the topology, largest first. Each returns `None` if nothing is left to reduce.
pub(super) const TOPOLOGY: [fn(&Plan) -> Option<Plan>; 7] = [
    without_compression,
    |plan| without_topic(plan, plan.topics.len().checked_sub(1)?),
    |plan| without_topic(plan, 0),
    without_last_keyed_topic,
    |plan| with_partitions(plan, 1),
    |plan| with_partitions(plan, 2),
    with_three_brokers,
];

fn without_compression(plan: &Plan) -> Option<Plan> {
    let compression = CompressionPlan::default();
    (plan.compression != compression).then(|| Plan {
        compression,
        ..plan.clone()
    })
}

/// Whether the brokers can run `plan`. A plan that they cannot run may fail for that reason alone.
pub(super) fn is_valid(plan: &Plan) -> bool {
    let fits =
        |topic: &TopicPlan| topic.min_in_sync <= topic.replicas && topic.replicas <= plan.brokers;
    plan.all_topics().all(|(_, topic)| fits(topic))
        && plan.timeouts.heartbeat * 3 <= plan.timeouts.session
        && plan.others.iter().all(is_valid)
}

/// Ends the safety phase shortly after the violation was `detected`, and drops the later faults.
pub(super) fn cut(plan: &Plan, detected: Duration) -> Plan {
    let mut plan = plan.clone();
    if detected + 2 * CUT_MARGIN < plan.safety {
        plan.safety = rounded("safety", detected + CUT_MARGIN);
    }
    let safety = plan.safety;
    plan.steps.retain(|step| step.at < safety);
    plan
}

/// Removes the faults with the indices `removed`.
pub(super) fn without_faults(plan: &Plan, removed: &[usize]) -> Plan {
    let mut plan = plan.clone();
    let mut indices = 0..;
    (plan.steps).retain(|_| indices.next().is_some_and(|nth| !removed.contains(&nth)));
    plan
}

/// Halves the pause before the fault `nth`, or after the last fault, unless it is short.
pub(super) fn shorter_pause(plan: &Plan, nth: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let times: Vec<Duration> = plan.steps.iter().map(|step| step.at).collect();
    let previous = times[..nth].last().copied().unwrap_or_default();
    let pause = times
        .get(nth)
        .unwrap_or(&plan.safety)
        .checked_sub(previous)?;
    let saved = (pause > SHORT).then_some(pause / 2)?;
    plan.steps
        .iter_mut()
        .skip(nth)
        .for_each(|step| step.at -= saved);
    plan.safety = plan.safety.checked_sub(saved)?;
    Some(plan)
}

/// Halves the value of `key` if it is the duration of a fault and is not short.
pub(super) fn shorter_fault(key: &str, time: Duration) -> Duration {
    match key {
        "down" | "for" | "delay" if time > SHORT => time / 2,
        _ => time,
    }
}

/// Rounds the value of `key`: points in time to 100 ms, durations to two significant digits.
pub(super) fn rounded(key: &str, time: Duration) -> Duration {
    let ms = time.as_millis().max(1) as u64;
    let unit = match key {
        "safety" | "t" => 100,
        _ => 10_u64.pow(ms.ilog10().saturating_sub(1)),
    };
    Duration::from_millis((ms + unit / 2) / unit * unit)
}

pub(super) fn without_workload(plan: &Plan, name: &str) -> Option<Plan> {
    plan.without_workload(name).map(retargeted)
}

fn without_topic(plan: &Plan, index: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let needs_one =
        plan.mqtt_topic.is_none() || plan.remote.is_some_and(|it| it.uploads_stop_at.is_some());
    if plan.topics.len() <= usize::from(needs_one) {
        return None;
    }
    plan.topics.remove(index);
    Some(retargeted(plan))
}

fn without_last_keyed_topic(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.keyed_topics.get(1)?;
    plan.keyed_topics.pop();
    Some(retargeted(plan))
}

/// Limits every topic to `count` partitions.
fn with_partitions(plan: &Plan, count: i32) -> Option<Plan> {
    plan.partitions()
        .find(|partition| partition.partition >= count)?;
    let mut plan = plan.clone();
    plan.topics_mut()
        .for_each(|topic| topic.partitions = topic.partitions.min(count));
    Some(retargeted(plan))
}

fn with_three_brokers(plan: &Plan) -> Option<Plan> {
    let mut plan = (plan.brokers > 3).then(|| plan.clone())?;
    plan.brokers = 3;
    plan.clocks.truncate(3);
    for topic in plan.topics_mut() {
        topic.replicas = topic.replicas.min(3);
        topic.min_in_sync = topic.min_in_sync.min(2);
    }
    Some(retargeted(plan))
}

/// Points every target whose broker or partition no longer exists at one that does.
fn retargeted(mut plan: Plan) -> Plan {
    let (brokers, partitions): (u8, Vec<TopicPartition>) =
        (plan.brokers, plan.partitions().collect());
    let coordinators = plan.setup().coordinators;
    for target in plan.targets_mut() {
        match target {
            Target::Coordinator(role) if !coordinators.contains_key(role) => {
                *target = Target::Controller
            }
            Target::Node(node) if *node > brokers => *node = (*node - 1) % brokers + 1,
            Target::Leader(partition)
            | Target::OldLeader(partition)
            | Target::Follower(partition)
                if !partitions.contains(partition) =>
            {
                let in_topic = partitions
                    .iter()
                    .find(|other| other.topic == partition.topic);
                *partition = *in_topic.unwrap_or(&partitions[0]);
            }
            _ => {}
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::CLUSTER_SEEDS;
    use crate::scenario::Document;

    #[test]
    fn every_reduced_topology_is_expressible_as_a_scenario() {
        for seed in (1..30).chain(CLUSTER_SEEDS..CLUSTER_SEEDS + 60) {
            let plan = Plan::draw(seed);
            let without = plan
                .workloads
                .iter()
                .map(|it| without_workload(&plan, it.0));
            for reduced in TOPOLOGY
                .iter()
                .map(|reduce| reduce(&plan))
                .chain(without)
                .flatten()
            {
                let document = Document::of(&reduced);
                match document.plan(seed) {
                    Ok(parsed) => assert_eq!(Document::of(&parsed), document, "seed {seed}"),
                    // The search removes that client first.
                    Err(why) => assert!(why.contains("committed-subscriber"), "seed {seed}: {why}"),
                }
                assert!(is_valid(&reduced), "seed {seed}");
            }
        }
    }
}
