//! Convergence checks after the faults end: all replicas must rejoin the ISR and then become
//! identical. Replicas of a compacted log need only have the same newest value of each key.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::state::{MetadataState, Topic};
use highwater_server::health::Status;
use highwater_types::{BrokerId, TopicIdPartition};

use super::is_compacted;
use crate::cluster::replica::describe_partition;
use crate::cluster::{Batch, Cursor, KeyIndex, LogFiles, id_of};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::Run;

/// Timeout for every partition to have a leader and a full ISR.
const FULL_ISR_TIMEOUT: Duration = Duration::from_secs(30);

/// How often that timeout starts again while replicas gain on their leaders. A log of hundreds of tiny
/// segments is copied at a few segments a second, because each is fsynced, compacted and packed.
const FULL_ISR_RESTARTS_MAX: u32 = 10;

/// Timeout for the replicas to become identical once writes have stopped.
const EQUAL_REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the health checks to agree with the state of the recovered cluster.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// How long health shows a limit after it last applied, or a failed call of the login hook.
const LIMIT_SHOWN_FOR: Duration = Duration::from_secs(60);

/// The reasons that need not end with the faults: some corruption cannot be repaired, and the
/// others follow from the workload.
const LASTING_REASONS: [&str; 6] = [
    "bridge_down",
    "corrupt_replicas",
    "mqtt_backlog_at_risk",
    "mqtt_sessions_ended",
    "mqtt_topic_missing",
    "mqtt_unread_deleted",
];

/// Waits until no broker is fenced and every partition has a leader and a full ISR.
///
/// # Errors
/// A liveness failure that names the broker or partition that has not recovered.
pub async fn await_full_isr(run: &Run) -> Result<(), Failure> {
    let (began, mut result) = (exec::now(), None);
    for _ in 0..=FULL_ISR_RESTARTS_MAX {
        let lag_before = total_lag(run);
        result = exec::wait(FULL_ISR_TIMEOUT, || missing(run)).await;
        if result.is_none() || total_lag(run) >= lag_before {
            break;
        }
    }
    let waited = exec::now() - began;
    result.map_or(Ok(()), |result| {
        let property =
            "ISR recovery: every partition has a leader and a full ISR after the faults end";
        let what = format!("{result}, {waited:.0?} after the last fault");
        Err(Failure::liveness(property, what))
    })
}

/// The sum over all partitions of the offsets by which the shortest replica is behind the longest.
fn total_lag(run: &Run) -> u64 {
    let mut ends = BTreeMap::new();
    for (_, broker) in run.cluster.brokers() {
        for partition in broker.catalog().partitions() {
            let end = partition.offsets().end.0;
            let (min, max) = ends.entry(partition.key()).or_insert((end, end));
            (*min, *max) = (end.min(*min), end.max(*max));
        }
    }
    ends.values().map(|(min, max)| max - min).sum()
}

/// Waits until the replicas of each partition hold identical batches on disk.
///
/// # Errors
/// A liveness failure with the first difference.
pub async fn await_equal_replicas(run: &Run) -> Result<(), Failure> {
    let differs = exec::wait(EQUAL_REPLICAS_TIMEOUT, || difference(run)).await;
    differs.map_or(Ok(()), |differs| {
        let property = "replica convergence: all replicas are identical once writes stop";
        let what = format!("{differs}, {EQUAL_REPLICAS_TIMEOUT:?} after the last fault");
        Err(Failure::liveness(property, what))
    })
}

/// Waits until every broker reports `ok`, or, if a minority has failed permanently, `degraded`
/// because of fenced brokers. [`LASTING_REASONS`] are not judged.
///
/// # Errors
/// A liveness failure with the report of one broker.
pub async fn await_health(run: &Run) -> Result<(), Failure> {
    let world = &run.cluster;
    let is_whole = !(world.nodes().iter()).any(|node| world.is_permanently_down(node.number()));
    let wrong = |may_show_limits: bool| {
        world.brokers().find_map(|(node, _)| {
            let report = node.health()?;
            let codes = report.codes();
            let is_right = if is_whole {
                codes.iter().all(|code| match *code {
                    // A clock that has stepped ahead stays there.
                    "backup_overdue" | "clocks_differ" => run.plan.steps_clocks(),
                    "retention_exceeds_disk" => run.plan.default_budget,
                    "retention_settings_differ" => run.plan.wrong_settings > 0,
                    "limit_reached" | "login_hook_failing" => may_show_limits,
                    "low_replication_factor" => {
                        run.setup.changes_replication
                            || run
                                .plan
                                .all_topics()
                                .any(|(_, it)| i16::from(it.replicas) < run.replication())
                    }
                    "mqtt_unmappable_records" => run.setup.has_unmappable_records,
                    "state_above_limit" => run.setup.fills_state,
                    code => LASTING_REASONS.contains(&code),
                })
            } else {
                report.status == Status::Degraded && codes.contains(&"fenced_brokers")
            };
            (!is_right).then(|| format!("broker {} reports {codes:?}", node.number()))
        })
    };
    let wrong = match exec::wait(HEALTH_TIMEOUT, || wrong(true)).await {
        None => exec::wait(HEALTH_TIMEOUT + LIMIT_SHOWN_FOR, || wrong(false)).await,
        wrong => wrong,
    };
    wrong.map_or(Ok(()), |wrong| {
        let property = if is_whole {
            "health: every broker reports ok after the faults end"
        } else {
            "health: a broker that has failed permanently is reported as fenced"
        };
        let what = format!("{wrong}, {HEALTH_TIMEOUT:?} after the cluster has converged");
        Err(Failure::liveness(property, what))
    })
}

/// Describes a broker or a partition that has not recovered, if there is one.
pub(crate) fn missing(run: &Run) -> Option<String> {
    let world = &run.cluster;
    if world.is_single_node() {
        return None;
    }
    let Some(truth) = world.latest_metadata() else {
        return Some("no broker is up".to_owned());
    };
    if world.controller().is_none() {
        return Some("the metadata quorum has no leader".to_owned());
    }
    for node in world
        .nodes()
        .iter()
        .filter(|node| !world.is_permanently_down(node.number()))
    {
        let known = truth.broker(id_of(node.number()));
        if known.is_none_or(|known| known.fenced || known.leaving) {
            return Some(format!(
                "broker {} is unregistered, fenced or shutting down",
                node.number()
            ));
        }
    }
    partitions_missing(run, &truth)
}

fn partitions_missing(run: &Run, truth: &MetadataState) -> Option<String> {
    for topic in truth.topics() {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let stays = |id: &&BrokerId| !run.cluster.is_permanently_down(id.0 as u8);
            let missing = state
                .replicas
                .iter()
                .filter(stays)
                .any(|id| !state.in_sync.contains(id));
            if state.leader.is_none() || missing {
                let replicas = describe_replicas(run, TopicIdPartition::new(topic.id, partition));
                let name = &topic.name;
                return Some(format!(
                    "{name}-{partition} has {}; {replicas}",
                    describe_partition(state)
                ));
            }
        }
    }
    None
}

/// Describes the state of each replica, for the failure message.
fn describe_replicas(run: &Run, key: TopicIdPartition) -> String {
    let mut all = Vec::new();
    for (node, broker) in run.cluster.brokers() {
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
            "broker {node} {role} in epoch {epoch}, {status:?}, \
             high watermark {high_watermark}, synced {synced}, end {end}"
        ));
    }
    all.join("; ")
}

fn difference(run: &Run) -> Option<String> {
    let mut excused = Vec::new();
    let truth = run.cluster.latest_metadata()?;
    for topic in truth.topics() {
        for (state, partition) in topic.partitions.iter().zip(0..) {
            let name = format!("{}-{partition}", topic.name);
            let mut logs = Vec::new();
            for id in &state.replicas {
                let node = id.0 as u8;
                if run.cluster.is_permanently_down(node) {
                    continue;
                }
                let Some(log) = log_of(run, node, TopicIdPartition::new(topic.id, partition))
                else {
                    return Some(format!("{name} is not served on broker {node}"));
                };
                if log.start > 0 && !may_be_shortened(run, topic, partition) {
                    let start = log.start;
                    return Some(format!("{name} starts at {start} on broker {node}"));
                }
                logs.push((node, log));
            }
            excused.extend(logs.iter().filter_map(|(_, log)| log.exemption(&logs)));
            let mut whole = logs
                .iter()
                .filter(|(_, log)| log.exemption(&logs).is_none());
            let Some((one, expected)) = whole.next() else {
                return Some(format!("{name} has no intact replica"));
            };
            for (other, log) in whole {
                if let Some(what) = expected.difference(log) {
                    return Some(format!("{name} on brokers {one} and {other}: {what}"));
                }
            }
        }
    }
    for exemption in excused {
        run.exemptions.excuses(exemption, true);
    }
    None
}

/// Whether anything in this run deletes old records of the partition.
fn may_be_shortened(run: &Run, topic: &Topic, partition: u32) -> bool {
    topic.is_tiered()
        || run.setup.copies_garbage
        || run.setup.shortened_topics.contains(&&*topic.name)
        || run
            .setup
            .topic_setting(&topic.name, "retention.ms")
            .is_some_and(|it| it != "-1")
        || (run.plan.partition(&topic.name, partition))
            .is_some_and(|topic_partition| run.may_advance_log_start(topic_partition))
}

/// The content of one replica's log.
struct Log {
    start: u64,
    end: u64,
    high_watermark: u64,
    batches: Vec<Batch>,
    /// The keys, if the log is compacted.
    keys: Option<KeyIndex>,
    /// Base offset of the first segment.
    first: u64,
    /// Base offset of the first segment with injected corruption that is not yet repaired.
    corrupt_from: Option<u64>,
    /// Whether that is the active segment.
    is_active_corrupt: bool,
}

impl Log {
    /// Why this log may stay corrupt, if it may. Scrubs skip the active segment. A sealed segment
    /// cannot be repaired if it starts before the first segment of every other replica.
    fn exemption(&self, all: &[(u8, Self)]) -> Option<Exemption> {
        let from = self.corrupt_from?;
        if self.is_active_corrupt {
            return Some(Exemption::ActiveSegmentUnread);
        }
        let has_it = |(_, other): &(u8, Self)| !std::ptr::eq(self, other) && other.first <= from;
        (!all.iter().any(has_it)).then_some(Exemption::UnrepairableSegment)
    }

    /// Describes how the two logs differ, if they do. Log start offsets may differ, because an
    /// unacknowledged DeleteRecords may have reached only one replica.
    fn difference(&self, other: &Self) -> Option<String> {
        let ends = |log: &Self| (log.high_watermark, log.end);
        if ends(self) != ends(other) {
            let (one, other) = (ends(self), ends(other));
            return Some(format!(
                "(high watermark, log end) {one:?} versus {other:?}"
            ));
        }
        let start = self.start.max(other.start);
        if let (Some(one), Some(other)) = (&self.keys, &other.keys) {
            return one.difference(other, start);
        }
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
            Some((one, other)) => format!("{one} and {other}"),
            None => format!("{} and {} batches", one.len(), other.len()),
        })
    }
}

fn log_of(run: &Run, node: u8, key: TopicIdPartition) -> Option<Log> {
    let machine = run.cluster.node(node);
    let catalog = machine.broker()?.catalog();
    let partition = catalog.with_key(key)?;
    let offsets = partition.offsets();
    let files = LogFiles::of(machine, partition);
    let mut cursor = Cursor::at(offsets.start.0);
    let mut batches = Vec::new();
    let mut keys = is_compacted(run, &partition.name().topic).then(KeyIndex::default);
    files.read_batches(&mut cursor, offsets.end.0, |one, stored| {
        batches.push(one);
        if let Some(keys) = &mut keys {
            keys.add(stored, offsets.start.0);
        }
    });
    let corrupt = run.cluster.first_corrupt_segment(node, &files.dir);
    let starts = |no| files.segments.iter().find(|segment| segment.no == no);
    Some(Log {
        first: files.segments.first().map_or(0, |segment| segment.start.0),
        corrupt_from: corrupt.and_then(starts).map(|segment| segment.start.0),
        is_active_corrupt: corrupt == files.segments.last().map(|segment| segment.no),
        start: offsets.start.0,
        end: cursor.offset,
        high_watermark: offsets.high_watermark.0,
        batches,
        keys,
    })
}
