//! A mirrored partition stops if, and only if, its source has lost records that it has copied.

use highwater_types::{PullStop, TopicId, TopicIdPartition};

use super::pull::Mirrored;
use super::{CATCH_UP_LIMIT, await_health, catch_up};
use crate::client::retry::retry;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::plan::LOSSY_PARTITION;
use crate::workloads::links::pair::{Pair, ledger_of, metadata_of};
use crate::workloads::links::steps::delete_topic;
use crate::workloads::links::topics::{TABLE, consume};
use crate::workloads::links::{ledger, operator};

const STOPS: &str =
    "mirror divergence: a partition stops when its source is truncated or created again";
const NO_FALSE_STOP: &str = "mirror divergence: a partition stops only if its source has diverged";

/// Checks each mirrored partition. Then follows the advice for those that have stopped: deletes the
/// topic, and waits for its new copy.
pub(super) async fn check_and_repair(pair: &Pair) -> Result<(), Failure> {
    let state = metadata_of(&pair.here);
    let mirrors = ledger_of(&pair.here).mirrors.clone();
    let mut stale = Vec::new();
    for (id, source_id) in mirrors {
        // `await_new_copies` waits for it, and `pull::check` compares the new copy.
        if is_outdated(pair, id) {
            continue;
        }
        let topic = state.topic_by_id(id).ok_or_else(|| {
            let property = "mirrored topics: deleting a topic at the source deletes nothing here";
            Failure::safety(property, "a mirrored topic is gone".to_owned())
        })?;
        for index in 0..topic.partitions.len() as u32 {
            let (key, name) = (
                TopicIdPartition::new(id, index),
                format!("{}-{index}", topic.name),
            );
            let is_lossy = *topic.name == LOSSY_PARTITION.topic_name();
            let has_diverged = if is_lossy {
                has_lost_copied_records(pair).await?
            } else {
                pair.other
                    .cluster
                    .topic_id(&topic.name)
                    .0
                    .is_some_and(|current| current != source_id)
            };
            if has_diverged {
                await_stop(pair, key, &name).await?;
            }
            let Some(stop) = stop_of(pair, key) else {
                continue;
            };
            let is_cut = is_lossy && !pair.other.cuts(LOSSY_PARTITION).is_empty();
            if !has_diverged
                && !pair
                    .here
                    .exemptions
                    .excuses(Exemption::LinkSourceCut, is_cut)
            {
                let why = match stop {
                    PullStop::Truncated { offset } => format!("a truncation at offset {offset}"),
                    other => format!("{other:?}"),
                };
                return Err(Failure::safety(
                    NO_FALSE_STOP,
                    format!("{name} has stopped because of {why}"),
                ));
            }
            if !is_cut {
                let mirrored = Mirrored::new(pair, key, name);
                mirrored
                    .with_logs(|source, mirror| mirrored.check_copies(source, mirror, i64::MAX))?;
            }
            pair.mark("workload.link-mirror-stopped");
            await_health(&pair.here, true).await?;
            stale.push(&topic.name);
        }
    }
    for name in stale {
        delete_topic(&pair.here, name).await?;
    }
    retry(&pair.here, CATCH_UP_LIMIT, async || {
        await_new_copies(pair).await
    })
    .await
}

/// Whether the mirrored topic `id` is the compacted one, and has stopped because it may lack tombstones.
fn is_outdated(pair: &Pair, id: TopicId) -> bool {
    let key = TopicIdPartition::new(id, 0);
    let stop = stop_of(pair, key);
    let is_table = (ledger_of(&pair.here).logs.get(&key)).is_some_and(|log| log.topic == TABLE);
    // The ledger may have missed the stop.
    let is_replaced = metadata_of(&pair.here).topic_by_id(id).is_none()
        && pair.here.marks.count("link.topic-copied-again") > 0;
    is_table && (stop == Some(PullStop::MissedTombstones) || is_replaced)
}

/// Whether the mirror of [`LOSSY_PARTITION`] has a record that the source no longer has.
///
/// # Errors
/// The mirror continues after that record with the source's new ones.
async fn has_lost_copied_records(pair: &Pair) -> Result<bool, Failure> {
    let topic = LOSSY_PARTITION.topic_name();
    let source = consume(&pair.other, (&topic, 0)).await?.records;
    let mirror = consume(&pair.here, (&topic, 0)).await?.records;
    let is_equal = |at: &usize| source.get(*at) == mirror.get(*at);
    let Some(diverged) = (0..mirror.len()).find(|at| !is_equal(at)) else {
        return Ok(false);
    };
    match (diverged..mirror.len()).find(is_equal) {
        Some(mixed) => {
            let (lost, new) = (&mirror[diverged], &mirror[mixed]);
            let what =
                format!("{LOSSY_PARTITION} has {lost}, which the source has lost, and then {new}");
            Err(Failure::safety(
                "mirror divergence: a partition never mixes two histories",
                what,
            ))
        }
        None => Ok(true),
    }
}

fn stop_of(pair: &Pair, key: TopicIdPartition) -> Option<PullStop> {
    ledger::update(pair);
    ledger_of(&pair.here).progress.get(&key)?.stop
}

async fn await_stop(pair: &Pair, key: TopicIdPartition, name: &str) -> Result<PullStop, Failure> {
    retry(&pair.here, super::FOLLOW_LIMIT, async || {
        stop_of(pair, key)
            .ok_or_else(|| Failure::liveness(STOPS, format!("{name} has not stopped")))
    })
    .await
}

/// The status may still show the deleted topic.
async fn await_new_copies(pair: &Pair) -> Result<(), Failure> {
    let statuses = catch_up(pair).await?;
    operator::delete_outdated_table(pair).await?;
    let mut partitions = statuses.iter().flat_map(|status| status.partitions());
    match partitions.find(|partition| {
        partition
            .problem
            .as_ref()
            .is_some_and(|problem| problem.needs_operator)
    }) {
        Some(partition) => Err(Failure::liveness(NO_FALSE_STOP, super::describe(partition))),
        None => Ok(()),
    }
}
