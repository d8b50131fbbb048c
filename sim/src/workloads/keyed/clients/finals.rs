//! The end of the keyed workload: waits for transactions and compaction to complete, and then reads
//! every replica with a new `read_committed` consumer.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_log::SegmentInfo;
use highwater_testbed::ClientError;
use highwater_timeline::Subject;
use highwater_types::TopicIdPartition;
use kafka_protocol::ResponseError;

use super::{fetch, plan_of};
use crate::client::deposed;
use crate::client::offsets::stable_offset;
use crate::client::retry::retry_requests;
use crate::client::route::Router;
use crate::cluster::KeyIndex;
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::run::Run;
use crate::workloads::keyed::check::subscribers;
use crate::workloads::keyed::plan::{TRANSACTIONAL_IDS, input_partition};

/// Timeout for each step. It exceeds every transaction timeout and `delete.retention.ms`.
const LIMIT: Duration = Duration::from_secs(30);

/// The time that the three passes which remove a tombstone may spend on each segment.
const CLEANING_TIME_PER_SEGMENT: Duration = Duration::from_millis(100);

/// A larger segment counts as several of this size.
const SMALL_SEGMENT_BYTES: u64 = 16 << 10;

/// The final state of the keyed workload.
#[derive(Clone, Debug, Default)]
pub struct KeyedFinals {
    /// The content of each replica, by partition and broker.
    pub replicas: BTreeMap<(TopicPartition, u8), ReplicaContent>,
    /// The committed offset of the group of each transactional id; -1 for none.
    pub offsets: BTreeMap<usize, i64>,
}

/// What a `read_committed` consumer gets from one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaContent {
    /// The log start offset.
    pub log_start: i64,
    /// Where the consumer began: the log start offset on the leader, the local one on a follower.
    pub from: i64,
    /// The offset and index of each record.
    pub records: Vec<(i64, usize)>,
}

/// Reads the final state, if the plan has the keyed workload.
///
/// # Errors
/// A liveness failure that names what did not complete.
pub(crate) async fn finish(run: &Rc<Run>) -> Result<KeyedFinals, Failure> {
    let mut finals = KeyedFinals::default();
    await_settled(run).await?;
    let behind = || subscribers::check_caught_up(run).err();
    exec::wait(LIMIT, behind).await.map_or(Ok(()), Err)?;
    let mut route = Router::new(run, "last-reader");
    let property = "availability: every replica serves read_committed after the faults end";
    let attempt = async || read(run, &mut route, &mut finals).await;
    retry_requests(run, LIMIT, property, "last-reader", attempt).await?;
    Ok(finals)
}

/// Waits until no transaction is open and the log cleaners have nothing left to remove.
///
/// # Errors
/// A liveness failure that names the replica.
pub(crate) async fn await_settled(run: &Run) -> Result<(), Failure> {
    if let Some((what, subject)) = exec::wait(LIMIT, || open_transaction(run)).await {
        let property = "no hanging transactions: the last stable offset reaches the high watermark";
        return Err(Failure::liveness(property, what).about(subject));
    }
    loop {
        let (compacted_before, first_before) = (compacted_count(run), uncompacted(run));
        let Some(what) = exec::wait(LIMIT + cleaning_time(run), || uncompacted(run)).await else {
            return Ok(());
        };
        // With a small offset map, a replica needs many passes to reach the end of its log. Further
        // passes then remove the tombstones.
        if compacted_count(run) <= compacted_before && first_before.as_ref() == Some(&what) {
            let property = "compaction progress: obsolete records are removed from sealed segments";
            return Err(Failure::liveness(property, what));
        }
    }
}

/// The sum of the offsets up to which the replicas of the keyed topics are compacted. No one writes
/// to them any more, so it has a limit.
fn compacted_count(run: &Run) -> u64 {
    let mut count = 0;
    for (_, broker) in run.cluster.brokers() {
        for partition in broker.catalog().partitions() {
            let name = partition.name();
            let keyed = run.plan.partition(&name.topic, name.partition);
            if keyed.is_some_and(|one| run.plan.keyed_partitions().any(|other| other == one)) {
                count += partition.with_log(|log| log.compaction().end().0);
            }
        }
    }
    count
}

/// How long a partition may wait for the passes over other partitions. A broker compacts one at a
/// time, and an internal topic can have hundreds of small segments.
pub(crate) fn cleaning_time(run: &Run) -> Duration {
    let counts = run.cluster.brokers().map(|(_, broker)| {
        let catalog = broker.catalog();
        let topics = catalog
            .topics()
            .filter(|it| it.settings.cleanup_policy.compact);
        let partitions = topics.flat_map(|it| it.online_partitions());
        let weight = |segment: SegmentInfo| (segment.bytes / SMALL_SEGMENT_BYTES).max(1);
        partitions
            .map(|partition| partition.with_log(|log| log.segments().map(weight).sum::<u64>()))
            .sum::<u64>()
    });
    CLEANING_TIME_PER_SEGMENT * counts.max().unwrap_or(0) as u32
}

/// Describes a replica of any topic whose last stable offset is below its high watermark.
fn open_transaction(run: &Run) -> Option<(String, Subject)> {
    run.cluster.brokers().find_map(|(node, broker)| {
        let catalog = broker.catalog();
        let mut partitions = catalog.partitions();
        partitions.find_map(|partition| {
            let (name, offsets) = (partition.name(), partition.offsets());
            let describe = || {
                let what = format!(
                    "{name} on broker {} has the last stable offset {} and the high watermark {}",
                    node.number(),
                    offsets.last_stable,
                    offsets.high_watermark
                );
                (
                    what,
                    Subject::default()
                        .partition(name)
                        .offset(offsets.last_stable.0),
                )
            };
            (offsets.last_stable < offsets.high_watermark).then(describe)
        })
    })
}

/// Describes a replica whose sealed segments hold records that compaction must remove.
fn uncompacted(run: &Run) -> Option<String> {
    let cluster = &run.cluster;
    for topic_partition in run.plan.keyed_partitions() {
        let compaction = run.plan.topic(topic_partition).compaction;
        // After its clock has stepped back, a broker waits for hours for `min.compaction.lag.ms`.
        let may_wait = |lag: Duration| !lag.is_zero() && run.plan.steps_clocks();
        if compaction.is_none_or(|it| it.dirty_percent > 0 || may_wait(it.lag_min)) {
            continue;
        }
        let mut replicas = Vec::new();
        for (node, broker) in cluster.brokers() {
            let catalog = broker.catalog();
            let topic = catalog.named(&topic_partition.topic_name());
            let key = topic
                .map(|topic| TopicIdPartition::new(topic.id, topic_partition.partition as u32));
            let Some(partition) = key.and_then(|key| catalog.with_key(key)) else {
                continue;
            };
            let active = partition.with_log(|log| log.segments().last().map(|last| last.start.0));
            let sealed_end = active.unwrap_or(0);
            replicas.push((
                node.number(),
                sealed_end,
                KeyIndex::read(node, partition, sealed_end),
            ));
        }
        // A tombstone stays until its horizon, and until every replica has compacted up to it.
        let mut assigned = cluster.replicas(topic_partition).into_iter();
        let purge_end =
            if !assigned.any(|one| cluster.is_permanently_down(one)) && !run.plan.steps_clocks() {
                replicas.iter().map(|one| one.1).min()
            } else {
                None
            };
        for (node, _, keys) in &replicas {
            let tombstone = keys.first_tombstone().filter(|one| Some(*one) < purge_end);
            if let Some(offset) = keys.first_obsolete.or(tombstone) {
                return Some(format!(
                    "{topic_partition} on broker {node} still has offset {offset}"
                ));
            }
        }
    }
    None
}

/// Reads whatever `finals` lacks.
async fn read(run: &Run, route: &mut Router, finals: &mut KeyedFinals) -> Result<(), ClientError> {
    let plan = plan_of(run);
    for partition in run.plan.keyed_partitions() {
        for node in run.cluster.replicas(partition) {
            let is_read = finals.replicas.contains_key(&(partition, node));
            if is_read || run.cluster.is_permanently_down(node) {
                continue;
            }
            // A consumer that is slower than `delete.retention.ms` may get a value and miss its
            // tombstone. Two equal passes show that the log did not change meanwhile.
            let content = read_replica(run, route, partition, node).await?;
            let is_compacted = run.plan.topic(partition).compaction.is_some();
            if is_compacted && content != read_replica(run, route, partition, node).await? {
                return Err(ClientError::TimedOut);
            }
            finals.replicas.insert((partition, node), content);
        }
    }
    for writer in plan.writers.iter().filter_map(|one| one.transactions) {
        let group = TRANSACTIONAL_IDS[writer.id].1;
        let offset = stable_offset(route, group, input_partition(&run.plan)).await?;
        let offset = offset.filter(|_| deposed::is_offset_current(run, route, group));
        let offset = offset.ok_or(ClientError::TimedOut)?;
        finals.offsets.insert(writer.id, offset);
    }
    Ok(())
}

/// Reads the replica of `partition` on `node` from its log start offset to its high watermark.
async fn read_replica(
    run: &Run,
    route: &mut Router,
    partition: TopicPartition,
    node: u8,
) -> Result<ReplicaContent, ClientError> {
    let cluster = &run.cluster;
    let starts = cluster
        .log_start(node, partition)
        .zip(cluster.local_start(node, partition));
    let (log_start, local_start) = starts.ok_or(ClientError::NoLeader)?;
    let mut content = ReplicaContent {
        log_start,
        from: if cluster.acts_as_leader(node, partition) {
            log_start
        } else {
            local_start
        },
        records: Vec::new(),
    };
    let acked = run.durable_end(partition);
    let mut next = content.from;
    loop {
        let delivered = match fetch::once(run, route, Some(node), partition, next).await? {
            Ok(delivered) => delivered,
            Err(ResponseError::OffsetOutOfRange) => return Err(ClientError::TimedOut),
            Err(_) => return Err(ClientError::NoLeader),
        };
        content.records.extend(delivered.records);
        if delivered.next >= delivered.high_watermark.max(acked) {
            return Ok(content);
        }
        if delivered.next == next {
            route.log(format!(
                "{partition} on broker {node}: nothing at offset {next}"
            ));
            return Err(ClientError::TimedOut);
        }
        next = delivered.next;
    }
}
