//! The final metadata is what the clients have asked for, whatever restores and recoveries came between.

use std::time::Duration;

use highwater_metadata::state::Topic;

use crate::exec;
use crate::history::Failure;
use crate::run::Run;

/// Timeout for a topic to get back the replicas that it lacks.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The settings that no client changes, unless it changes the replication.
const KEPT_SETTINGS: [&str; 5] = [
    "cleanup.policy",
    "durability",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
];

/// Waits until each planned topic has its partitions, replicas and settings, and each internal topic its
/// replicas.
///
/// # Errors
/// A liveness failure with the first difference.
pub async fn await_state(run: &Run) -> Result<(), Failure> {
    let found = exec::wait(TIMEOUT, || difference(run)).await;
    found.map_or(Ok(()), |what| {
        let property =
            "final state: each topic has the partitions, replicas and settings that were asked for";
        Err(Failure::liveness(
            property,
            format!("{what}, {TIMEOUT:?} after the final checks"),
        ))
    })
}

fn difference(run: &Run) -> Option<String> {
    let state = run.cluster.latest_metadata()?;
    for (name, (partitions, replicas), settings) in run.planned_topics() {
        let Some(topic) = state.topic(&name) else {
            return Some(format!("{name} does not exist"));
        };
        if topic.partitions.len() < partitions as usize {
            return Some(format!(
                "{name} has {} of {partitions} partitions",
                topic.partitions.len()
            ));
        }
        let changed = settings.iter().find(|(key, value)| {
            // An operator's request that has timed out can still take effect.
            let may_change = ["durability", "min.insync.replicas"].contains(key)
                && run.setup.changes_replication;
            KEPT_SETTINGS.contains(key) && !may_change && topic.configs.get(*key) != Some(value)
        });
        if let Some((key, value)) = changed {
            return Some(format!("{name} has lost {key}={value}"));
        }
        if let Some(what) = lack_of_replicas(run, topic, replicas) {
            return Some(what);
        }
    }
    let mut internal = state.topics().filter(|it| it.internal);
    internal.find_map(|topic| lack_of_replicas(run, topic, run.replication()))
}

fn lack_of_replicas(run: &Run, topic: &Topic, asked: i16) -> Option<String> {
    let is_any_gone = (1..=run.plan.brokers).any(|it| run.cluster.is_permanently_down(it));
    let count = topic.partitions.iter().map(|it| it.replicas.len()).min()?;
    (count < asked as usize && !is_any_gone && !run.setup.changes_replication).then(|| {
        format!(
            "a partition of {} has {count} of {asked} replicas",
            topic.name
        )
    })
}
