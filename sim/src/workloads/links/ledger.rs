//! Every record that a cluster has committed, including those that it has deleted since.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use highwater_partition::Partition;
use highwater_record::{BatchKind, Flags, Headers, StoredBatch, TransactionOutcome};
use highwater_types::{
    LinkProgress, MemoryKind, ProducerId, PullProgress, TopicId, TopicIdPartition,
};

use super::pair::Pair;
use crate::cluster::{Cursor, Node, read_batches};
use crate::exec;
use crate::history::{Failure, ReadRecord};
use crate::run::{Phase, Run};

const INTERVAL: Duration = Duration::from_millis(20);

/// A clean shutdown that takes longer may have timed out waiting for acknowledgements or for the disk.
const SHUTDOWN_TIME_MAX: Duration = Duration::from_millis(3_900);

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
    /// The highest log start offset of any replica.
    pub start: i64,
    /// The highest high watermark.
    pub end: i64,
    /// The highest log end offset.
    pub appended_end: i64,
    /// The log end offset after the last crash or leader change.
    pub failover_end: i64,
    /// When a broker last began to follow after it had led.
    pub deposed_at: Option<Duration>,
    /// The brokers that led when they were last seen.
    leading: BTreeSet<u8>,
    /// The incarnation and the epoch of the last leader.
    leader: Option<(u64, u32)>,
    /// The offsets of each producer's open transaction.
    open: BTreeMap<ProducerId, Vec<i64>>,
    /// The read position in each replica, with the incarnation that it belongs to.
    cursors: BTreeMap<u8, (u64, Cursor)>,
}

/// What is stored at one offset.
pub(super) struct Entry {
    /// Without the headers that Kafka consumers get for the fields of an MQTT message.
    pub record: ReadRecord,
    pub kind: Kind,
    pub has_producer: bool,
    pub has_append_time: bool,
    pub committed_at: Duration,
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
        run.state::<RefCell<Ledger>>().borrow_mut().update(run);
    }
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
                        .update(node, replica);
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

    fn update(&mut self, node: &Node, replica: &Partition) {
        let (offsets, incarnation) = (replica.offsets(), node.incarnation());
        self.start = self.start.max(offsets.start.wire());
        self.appended_end = self.appended_end.max(offsets.end.wire());
        if replica.is_leader() {
            self.leading.insert(node.number());
            self.note_leader(node, replica.epoch().0);
        } else if self.leading.remove(&node.number()) && node.plan().brokers > 1 {
            self.deposed_at = Some(exec::now());
        }
        if offsets.high_watermark.wire() <= self.end {
            return;
        }
        let (segments, seed) =
            replica.with_log(|log| (Vec::from_iter(log.segments()), log.crc_seed()));
        let first = segments.first().map_or(0, |segment| segment.start.wire());
        if first > self.end && replica.is_leader() {
            // The markers of the open transactions may be among the deleted records.
            for offset in std::mem::take(&mut self.open).into_values().flatten() {
                self.entries.remove(&offset);
            }
            self.end = first;
        }
        let known = self.cursors.remove(&node.number());
        let mut cursor = known
            .filter(|known| known.0 == incarnation)
            .unwrap_or_default()
            .1;
        cursor.offset = self.end as u64;
        let (dir, to) = (replica.name().to_string(), offsets.high_watermark.0);
        read_batches(
            &node.disk(),
            &dir,
            &segments,
            seed,
            &mut cursor,
            to,
            |_, batch| self.add(batch),
        );
        self.cursors.insert(node.number(), (incarnation, cursor));
    }

    fn note_leader(&mut self, node: &Node, epoch: u32) {
        let incarnation = node.incarnation();
        let is_clean = |ended| {
            node.clean_shutdown_time(ended)
                .is_some_and(|time| time <= SHUTDOWN_TIME_MAX)
        };
        let was_restarted_cleanly = match self.leader {
            // A single node keeps its epochs if it restarts with a full disk.
            Some(known) if known == (incarnation, epoch) || known.1 > epoch => return,
            Some((before, _)) => {
                node.plan().brokers == 1
                    && before < incarnation
                    && (before..incarnation).all(is_clean)
            }
            None => false,
        };
        if !was_restarted_cleanly {
            self.failover_end = self.appended_end;
        }
        self.leader = Some((incarnation, epoch));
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
                    committed_at: exec::now(),
                },
            );
        }
    }
}
