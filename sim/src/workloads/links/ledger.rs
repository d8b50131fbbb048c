//! Every record that a cluster has committed, including those that it has deleted since.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use highwater_partition::Partition;
use highwater_record::{BatchKind, Flags, Headers, StoredBatch, TransactionOutcome};
use highwater_types::{
    LinkProgress, MemoryKind, ProducerId, PullProgress, TopicId, TopicIdPartition,
};

use super::pair::Pair;
use crate::cluster::{Cursor, LogFiles, Node};
use crate::exec;
use crate::history::{Failure, ReadRecord};
use crate::plan::{Action, Fault};
use crate::run::{Phase, Run};

pub(super) const INTERVAL: Duration = Duration::from_millis(20);

/// A leader change this soon after a fault may be a failover.
const FAULT_TIME: Duration = Duration::from_secs(3);

/// The events after which a stop or a planned leader change is a failover: it could not wait for the
/// progress of the links any longer.
const TIMEOUT_MARKS: [&str; 2] = ["link.push-stop-not-stored", "transfer.overdue"];

/// A link may always hold one batch or response, beyond its share of the memory.
const MEMORY_MARGIN: usize = 1 << 20;

/// The logs of one cluster, without the internal topics and those of its plan.
#[derive(Default)]
pub(super) struct Ledger {
    pub logs: BTreeMap<TopicIdPartition, CommittedLog>,
    /// The source's id of each topic that has been mirrored.
    pub mirrors: BTreeMap<TopicId, TopicId>,
    /// The last progress of each mirrored partition. A promotion removes it from the metadata.
    pub progress: BTreeMap<TopicIdPartition, PullProgress>,
}

/// One partition. It lacks a record that was deleted or compacted within one [`INTERVAL`] of its commit.
#[derive(Default)]
pub(super) struct CommittedLog {
    pub topic: String,
    pub entries: BTreeMap<i64, Entry>,
    /// The offsets that were deleted within that time, so that `entries` lacks their records.
    pub unobserved: Vec<Range<i64>>,
    /// The highest log start offset of any replica.
    pub start: i64,
    /// The highest high watermark.
    pub end: i64,
    /// The highest log end offset.
    pub appended_end: i64,
    /// The log end offset after the last crash or failover.
    pub failover_end: i64,
    /// The log end offset after the last clean restart or planned leader change.
    pub transfer_end: i64,
    /// The log end offset when a request of a push link last got no response, and their number.
    pub unanswered: (i64, u64),
    leader: Option<Leader>,
    /// The offsets of each producer's open transaction.
    open: BTreeMap<ProducerId, Vec<i64>>,
    /// The read position in each replica, with the incarnation that it belongs to.
    cursors: BTreeMap<u8, (u64, Cursor)>,
}

/// The last leader of a partition.
struct Leader {
    incarnation: u64,
    epoch: u32,
    seen_at: Duration,
    /// The count of [`TIMEOUT_MARKS`] when it was first seen.
    timeout_count: u64,
}

/// What is stored at one offset.
pub(super) struct Entry {
    /// Without the headers that Kafka consumers get for the fields of an MQTT message.
    pub record: ReadRecord,
    pub kind: Kind,
    pub has_producer: bool,
    pub has_append_time: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Committed,
    Open,
    Aborted,
    Marker,
}

/// Updates both ledgers and checks the memory of the links, until the run ends.
pub(super) async fn observe(pair: Pair) {
    while pair.here.phase.get() != Phase::Done {
        update(&pair);
        for run in pair.linking() {
            check_memory(run).unwrap_or_else(|failure| run.fail(failure));
        }
        exec::sleep(INTERVAL).await;
    }
}

/// Reads what has been committed since the last call. The destination of a push link deletes nothing,
/// and needs no ledger.
pub(super) fn update(pair: &Pair) {
    for run in pair
        .linking()
        .chain(pair.plan.is_pull().then_some(&pair.other))
    {
        update_one(run);
    }
}

pub(super) fn update_one(run: &Run) {
    run.state::<RefCell<Ledger>>().borrow_mut().update(run);
}

fn check_memory(run: &Run) -> Result<(), Failure> {
    for (node, broker) in run.cluster.brokers() {
        let memory = broker.limit_monitor().memory();
        let (used, limit) = (
            memory.used(MemoryKind::Links),
            memory.buffer_limit(MemoryKind::Links),
        );
        if used > limit + MEMORY_MARGIN {
            let what = format!("broker {} holds {used} bytes, limit {limit}", node.number());
            return Err(Failure::safety(
                "link memory: links stay within their budget",
                what,
            ));
        }
    }
    Ok(())
}

/// Whether `new` has followed `old` after a clean stop or by a planned leader change, for certain.
fn is_planned(run: &Run, old: &Leader, new: &Leader) -> bool {
    let has_only_stops = run.plan.steps.iter().all(|step| match &step.action {
        Action::Machine { fault, .. } => matches!(fault, Fault::Stop { .. }),
        action => matches!(action, Action::Roll { .. }),
    });
    let mut ended = old.incarnation..new.incarnation;
    let was_restarted_cleanly = run.cluster.is_single_node()
        && !ended.is_empty()
        && ended.all(|incarnation| run.cluster.node(1).has_stopped_cleanly(incarnation));
    let since = old.seen_at.saturating_sub(FAULT_TIME);
    let is_undisturbed = run.faults.disturbed_since(&run.cluster, since).is_empty();
    old.timeout_count == new.timeout_count
        && (has_only_stops || was_restarted_cleanly || is_undisturbed)
}

impl Ledger {
    fn update(&mut self, run: &Run) {
        for (node, broker) in run.cluster.brokers() {
            for replica in broker.catalog().partitions() {
                let topic = &replica.name().topic;
                if !topic.starts_with("__") && run.plan.partition(topic, 0).is_none() {
                    let new = || CommittedLog {
                        topic: topic.to_string(),
                        ..CommittedLog::default()
                    };
                    self.logs
                        .entry(replica.key())
                        .or_insert_with(new)
                        .update(run, node, replica);
                }
            }
        }
        let Some(state) = run.cluster.latest_metadata() else {
            return;
        };
        for key in self.logs.keys() {
            let Some(mirror) = state.links().mirror(key.topic) else {
                continue;
            };
            self.mirrors.insert(key.topic, mirror.source_id);
            let stored = state.links().progress(mirror.link, *key);
            if let Some(LinkProgress::Pull(progress)) = stored.map(|stored| &stored.progress) {
                self.progress.entry(*key).or_default().clone_from(progress);
            }
        }
    }
}

impl CommittedLog {
    /// The records that a `read_committed` consumer gets.
    pub fn committed(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries
            .values()
            .filter(|entry| entry.kind == Kind::Committed)
    }

    fn update(&mut self, run: &Run, node: &Node, replica: &Partition) {
        let (offsets, incarnation) = (replica.offsets(), node.incarnation());
        self.start = self.start.max(offsets.start.wire());
        self.appended_end = self.appended_end.max(offsets.end.wire());
        let unanswered = run.marks.count("link.push-outcome-unknown");
        if replica.is_leader() && unanswered > self.unanswered.1 {
            self.unanswered = (self.appended_end, unanswered);
        }
        if replica.is_leader() {
            self.note_leader(run, node, replica.epoch().0);
        }
        if offsets.high_watermark.wire() <= self.end {
            return;
        }
        let files = LogFiles::of(node, replica);
        let first = (files.segments.first()).map_or(0, |segment| segment.start.wire());
        if first > self.end && replica.is_leader() {
            // The markers of the open transactions may be among the deleted records.
            for offset in std::mem::take(&mut self.open).into_values().flatten() {
                self.entries.remove(&offset);
            }
            self.unobserved.push(self.end..first);
            self.end = first;
        }
        let known = self.cursors.remove(&node.number());
        let mut cursor = known
            .filter(|known| known.0 == incarnation)
            .unwrap_or_default()
            .1;
        cursor.offset = self.end as u64;
        let to = offsets.high_watermark.0;
        files.read_batches(&mut cursor, to, |_, batch| self.add(batch));
        self.cursors.insert(node.number(), (incarnation, cursor));
    }

    fn note_leader(&mut self, run: &Run, node: &Node, epoch: u32) {
        let new = Leader {
            incarnation: node.incarnation(),
            epoch,
            seen_at: exec::now(),
            timeout_count: TIMEOUT_MARKS.iter().map(|mark| run.marks.count(mark)).sum(),
        };
        match &mut self.leader {
            Some(old) if old.epoch > epoch => return,
            // A single node keeps its epochs if it restarts with a full disk.
            Some(old) if (old.incarnation, old.epoch) == (new.incarnation, epoch) => {
                old.seen_at = new.seen_at;
                return;
            }
            Some(old) if is_planned(run, old, &new) => self.transfer_end = self.appended_end,
            _ => self.failover_end = self.appended_end,
        }
        self.leader = Some(new);
    }

    fn add(&mut self, batch: &StoredBatch<'_>) {
        let facts = &batch.head.facts;
        let producer = facts.producer.map(|producer| producer.id);
        let from = std::mem::replace(&mut self.end, batch.head.end_offset().wire());
        if facts.kind == BatchKind::Placeholder {
            return;
        }
        if let (Some(marker), Some(producer)) = (facts.marker, producer) {
            for offset in self.open.remove(&producer).unwrap_or_default() {
                self.entries.entry(offset).and_modify(|entry| {
                    entry.kind = match marker.outcome {
                        TransactionOutcome::Commit => Kind::Committed,
                        TransactionOutcome::Abort => Kind::Aborted,
                    }
                });
            }
        }
        for frame in batch
            .frames()
            .map_while(Result::ok)
            .filter(|frame| frame.offset.wire() >= from)
        {
            let offset = frame.offset.wire();
            let kind = match producer {
                _ if facts.kind == BatchKind::Control => Kind::Marker,
                Some(producer) if frame.flags.has(Flags::TRANSACTIONAL) => {
                    self.open.entry(producer).or_default().push(offset);
                    Kind::Open
                }
                _ => Kind::Committed,
            };
            let headers = Headers::new(frame.headers).map(|(name, value)| {
                (
                    String::from_utf8_lossy(name).into_owned(),
                    value.map(Bytes::copy_from_slice),
                )
            });
            let record = ReadRecord {
                offset,
                key: frame.key.map(Bytes::copy_from_slice),
                value: frame.value.map(Bytes::copy_from_slice),
                timestamp: frame.timestamp,
                headers: headers.collect(),
            };
            self.entries.insert(
                offset,
                Entry {
                    record,
                    kind,
                    has_producer: producer.is_some(),
                    has_append_time: frame.flags.has(Flags::APPEND_TIME),
                },
            );
        }
    }
}
