//! After the faults a cluster must recover soon: all replicas in sync, then all of them equal.

use std::time::Duration;

use highwater_metadata::state::{MetadataState, OFFSETS_TOPIC, Topic};
use highwater_types::{BrokerId, TopicId};

use crate::exec;
use crate::history::{Failure, Place};
use crate::watch::{Batch, Cursor, read_batches};
use crate::workload::Workload;
use crate::world::id_of;

/// Longest time until every partition has a leader and all its replicas in sync.
const WHOLE_LIMIT: Duration = Duration::from_secs(30);

/// Longest time until replicas are equal once nobody writes.
const EQUAL_LIMIT: Duration = Duration::from_secs(10);

/// Waits until no broker is fenced, every partition has a leader, and every replica is in sync.
///
/// # Errors
/// A liveness failure that says what is missing.
pub async fn whole(workload: &Workload) -> Result<(), Failure> {
    let lacks = exec::wait(WHOLE_LIMIT, || missing(workload)).await;
    lacks.map_or(Ok(()), |lacks| {
        let property =
            "every partition has a leader and all replicas in sync once the faults are over";
        let what = format!("{lacks}, {WHOLE_LIMIT:?} after the last fault");
        Err(Failure::liveness(property, what))
    })
}

/// Waits until the replicas of each partition are equal on their disks, batch by batch.
///
/// # Errors
/// A liveness failure with the first difference.
pub async fn equal(workload: &Workload) -> Result<(), Failure> {
    let differs = exec::wait(EQUAL_LIMIT, || difference(workload)).await;
    differs.map_or(Ok(()), |differs| {
        let property = "replicas are equal, record by record, once nobody writes";
        let what = format!("{differs}, {EQUAL_LIMIT:?} after the last fault");
        Err(Failure::liveness(property, what))
    })
}

fn missing(workload: &Workload) -> Option<String> {
    let world = &workload.world;
    if world.is_lone() {
        return None;
    }
    let Some(truth) = world.truth() else {
        return Some("no broker serves".to_owned());
    };
    if world.controller().is_none() {
        return Some("nobody leads the metadata quorum".to_owned());
    }
    for node in world
        .nodes()
        .iter()
        .filter(|node| !world.is_gone(node.number()))
    {
        let known = truth.broker(id_of(node.number()));
        if known.is_none_or(|known| known.fenced || known.leaving) {
            return Some(format!("broker {} is not let in: {known:?}", node.number()));
        }
    }
    partitions_missing(workload, &truth)
}

fn partitions_missing(workload: &Workload, truth: &MetadataState) -> Option<String> {
    for topic in truth.topics() {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let stays = |id: &&BrokerId| !workload.world.is_gone(id.0 as u8);
            let missing = state
                .replicas
                .iter()
                .filter(stays)
                .any(|id| !state.in_sync.contains(id));
            if state.leader.is_none() || missing {
                let replicas = stand(workload, (topic.id, partition));
                let name = &topic.name;
                return Some(format!("{name}-{partition}: {state:?}; {replicas}"));
            }
        }
    }
    None
}

/// Describes the state of each replica, for the failure message.
fn stand(workload: &Workload, key: (TopicId, u32)) -> String {
    let mut all = Vec::new();
    for (node, broker) in workload.world.brokers() {
        let catalog = broker.catalog();
        let Some(partition) = catalog.with_key(key) else {
            continue;
        };
        let (offsets, epoch) = (partition.offsets(), partition.epoch());
        let synced = partition.with_log(|log| log.synced());
        let (high_watermark, end) = (offsets.high_watermark, offsets.end);
        let role = if partition.is_leader() {
            "leads"
        } else {
            "follows"
        };
        let (node, status) = (node.number(), partition.status());
        all.push(format!(
            "broker {node} {role} in epoch {epoch}, {status:?}, high watermark {high_watermark}, synced {synced}, end {end}"
        ));
    }
    all.join("; ")
}

fn difference(workload: &Workload) -> Option<String> {
    let truth = workload.world.truth()?;
    for topic in truth.topics() {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let name = format!("{}-{partition}", topic.name);
            let mut logs = Vec::new();
            for id in &state.replicas {
                let node = id.0 as u8;
                if workload.world.is_gone(node) {
                    continue;
                }
                let Some(log) = log_of(workload, node, (topic.id, partition)) else {
                    return Some(format!("{name} is not served on broker {node}"));
                };
                if log.start > 0 && !may_be_shortened(workload, topic, partition) {
                    let start = log.start;
                    return Some(format!("{name} starts at {start} on broker {node}"));
                }
                logs.push((node, log));
            }
            let mut whole = logs.iter().filter(|(_, log)| log.can_be_whole(&logs));
            let Some((one, expected)) = whole.next() else {
                return Some(format!("{name} is whole nowhere"));
            };
            for (other, log) in whole {
                if let Some(what) = expected.difference(log) {
                    return Some(format!("{name} on brokers {one} and {other}: {what}"));
                }
            }
        }
    }
    None
}

/// Whether anything in this run deletes old records of the partition.
fn may_be_shortened(workload: &Workload, topic: &Topic, partition: u32) -> bool {
    if &*topic.name == OFFSETS_TOPIC {
        // A coordinator deletes what it has written anew. Other checks see a commit that is lost.
        return workload.marks.counts().contains_key("group.log-rewritten");
    }
    Place::named(&topic.name, partition).is_some_and(|place| workload.shortens(place))
}

/// A whole log.
struct Log {
    start: u64,
    end: u64,
    high_watermark: u64,
    batches: Vec<Batch>,
    /// Where its first segment starts.
    first: u64,
    /// Where the first segment starts that was damaged at rest and is not repaired.
    damaged: Option<u64>,
}

impl Log {
    /// False if this log has a damaged segment that starts before the first segment of every other
    /// replica: records were deleted since, so no replica can repair it.
    fn can_be_whole(&self, all: &[(u8, Self)]) -> bool {
        let has = |other: &Self, from| !std::ptr::eq(self, other) && other.first <= from;
        let damaged = self.damaged.as_ref();
        damaged.is_none_or(|from| all.iter().any(|(_, other)| has(other, *from)))
    }

    /// How the two logs differ, if they do. Their starts may differ: a deletion of records that was
    /// never acknowledged may have reached only one of them.
    fn difference(&self, other: &Self) -> Option<String> {
        let ends = |log: &Self| (log.high_watermark, log.end);
        if ends(self) != ends(other) {
            let (one, other) = (ends(self), ends(other));
            return Some(format!("high watermark and end {one:?} and {other:?}"));
        }
        let start = self.start.max(other.start);
        let common = |log: &Self| -> Vec<Batch> {
            let batches = log.batches.iter().copied();
            batches.filter(|batch| batch.end > start).collect()
        };
        let (one, other) = (common(self), common(other));
        if one == other {
            return None;
        }
        let mut pairs = one.iter().zip(&other);
        Some(match pairs.find(|(one, other)| one != other) {
            Some((one, other)) => format!("{one:?} and {other:?}"),
            None => format!("{} and {} batches", one.len(), other.len()),
        })
    }
}

fn log_of(workload: &Workload, node: u8, key: (TopicId, u32)) -> Option<Log> {
    let machine = workload.world.node(node);
    let catalog = machine.broker()?.catalog();
    let partition = catalog.with_key(key)?;
    let offsets = partition.offsets();
    let segments: Vec<_> = partition.with_log(|log| log.segments().collect());
    let mut cursor = Cursor::at(offsets.start.0);
    let mut batches = Vec::new();
    let (disk, folder) = (machine.disk(), partition.name().to_string());
    read_batches(
        &disk,
        &folder,
        &segments,
        &mut cursor,
        offsets.end.0,
        |one, _| {
            batches.push(one);
        },
    );
    let damaged = workload.world.damaged(node, &folder);
    let starts = |no| segments.iter().find(|segment| segment.no == no);
    Some(Log {
        first: segments.first().map_or(0, |segment| segment.start.0),
        damaged: damaged.and_then(starts).map(|segment| segment.start.0),
        start: offsets.start.0,
        end: cursor.offset,
        high_watermark: offsets.high_watermark.0,
        batches,
    })
}
