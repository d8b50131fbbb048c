//! Simplified variants of a plan. These functions only propose; the search decides.

use std::time::Duration;

use crate::history::{MQTT_TOPIC, TopicPartition};
use crate::plan::{CompressionPlan, Plan, Target, TopicPlan};

/// How long the safety phase continues after the violation, which another schedule may delay.
const CUT_MARGIN: Duration = Duration::from_millis(500);

/// Pauses between faults, and the durations of faults, are halved while they exceed this.
const SHORT: Duration = Duration::from_millis(800);

/// The reductions of the topology, largest first. Each returns `None` if nothing is left to reduce.
pub(super) const TOPOLOGY: [fn(&Plan) -> Option<Plan>; 13] = [
    without_share_group,
    Plan::without_upgrade,
    without_remote,
    without_compression,
    without_secure,
    without_keyed_workload,
    without_mqtt,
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
}

/// Ends the safety phase shortly after the violation was `detected`, and drops the later faults.
pub(super) fn cut(plan: &Plan, detected: Duration) -> Plan {
    let mut plan = plan.clone();
    if detected + 2 * CUT_MARGIN < plan.safety {
        plan.safety = rounded("safety", detected + CUT_MARGIN);
    }
    let safety = plan.safety;
    plan.steps.retain(|step| step.at < safety);
    let mut earliest = Duration::ZERO;
    plan.sequential_faults.retain(|fault| {
        earliest += fault.after;
        earliest < safety
    });
    plan
}

/// Removes the faults with the indices `removed`.
pub(super) fn without_faults(plan: &Plan, removed: &[usize]) -> Plan {
    let mut plan = plan.clone();
    let mut indices = 0..;
    (plan.steps).retain(|_| indices.next().is_some_and(|nth| !removed.contains(&nth)));
    // The next fault inherits the pause, so that the clients have done as much before it.
    let mut pause = Duration::ZERO;
    plan.sequential_faults.retain_mut(|fault| {
        pause += fault.after;
        let stays = indices.next().is_some_and(|nth| !removed.contains(&nth));
        if stays {
            fault.after = std::mem::take(&mut pause);
        }
        stays
    });
    plan
}

/// Halves the pause before the fault `nth`, or after the last fault, unless it is short.
pub(super) fn shorter_pause(plan: &Plan, nth: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let mut times: Vec<Duration> = plan.steps.iter().map(|step| step.at).collect();
    for fault in &plan.sequential_faults {
        times.push(times.last().copied().unwrap_or_default() + fault.after);
    }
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
    if let Some(fault) = plan.sequential_faults.get_mut(nth) {
        fault.after -= saved;
    }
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

fn without_share_group(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.share_group.take().map(|_| plan)
}

fn without_remote(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.remote.take().map(|_| plan)
}

fn without_secure(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.secure.take().map(|_| plan)
}

fn without_keyed_workload(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    plan.keyed.take()?;
    Some(retargeted(plan))
}

fn without_mqtt(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    let mqtt = plan.mqtt.take()?;
    if plan.topics.is_empty() {
        plan.topics.push(mqtt.topic);
    }
    Some(retargeted(plan))
}

fn without_topic(plan: &Plan, index: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    if plan.topics.is_empty() || plan.topics.len() == 1 && plan.mqtt.is_none() {
        return None;
    }
    plan.topics.remove(index);
    Some(retargeted(plan))
}

fn without_last_keyed_topic(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    let keyed = plan.keyed.as_mut().filter(|keyed| keyed.topics.len() > 1)?;
    if keyed.topics.pop()?.0 == MQTT_TOPIC {
        keyed.subscribers = 0;
    }
    Some(retargeted(plan))
}

/// Limits every topic to `count` partitions.
fn with_partitions(plan: &Plan, count: i32) -> Option<Plan> {
    plan.partitions().find(|place| place.partition >= count)?;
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
    let (brokers, places): (u8, Vec<TopicPartition>) = (plan.brokers, plan.partitions().collect());
    for target in plan.targets_mut() {
        match target {
            Target::Node(node) if *node > brokers => *node = (*node - 1) % brokers + 1,
            Target::Leader(place) | Target::OldLeader(place) | Target::Follower(place)
                if !places.contains(place) =>
            {
                let in_topic = places.iter().find(|other| other.topic == place.topic);
                *place = *in_topic.unwrap_or(&places[0]);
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
            for reduced in TOPOLOGY.iter().filter_map(|reduce| reduce(&plan)) {
                let parsed = Document::of(&reduced).plan(seed).expect("it is valid");
                assert_eq!(format!("{parsed:?}"), format!("{reduced:?}"), "seed {seed}");
                assert!(is_valid(&reduced), "seed {seed}");
            }
        }
    }
}
