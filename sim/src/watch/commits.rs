//! Log matching: below the highest high watermark ever observed, each offset has the same leader
//! epoch and content on all brokers. Whole batches are compared, except where compaction may have
//! changed them. There, the remaining records are.

use std::collections::BTreeMap;

use highwater_timeline::Subject;
use highwater_types::TopicIdPartition;

use crate::cluster::replica::Replica;
use crate::cluster::{Batch, Cursor, LogFiles, RecordSummary};
use crate::history::Failure;
use crate::run::Run;

/// Every committed batch, as it was first observed.
#[derive(Default)]
pub struct Commits {
    /// Batches by end offset (exclusive), each with the broker on which it was first seen.
    known: BTreeMap<TopicIdPartition, BTreeMap<u64, (Batch, u8)>>,
    /// The records and markers of compacted logs by offset, each with that broker too.
    records: BTreeMap<TopicIdPartition, BTreeMap<u64, (RecordSummary, u8)>>,
    /// The highest committed end offset of each partition.
    ends: BTreeMap<TopicIdPartition, u64>,
    /// The offset below which each replica may have compacted. The replica itself forgets it when it
    /// loses its `partition.meta`.
    rewritten_ends: BTreeMap<(u8, TopicIdPartition), u64>,
    /// The read position in each replica, with the broker incarnation that it belongs to.
    cursors: BTreeMap<(u8, TopicIdPartition), (u64, Cursor)>,
}

impl Commits {
    /// Compares the batches that `replica` has committed since the last check with the known ones,
    /// and returns them in order. Stops where an open cut begins.
    ///
    /// # Errors
    /// A committed batch differs from the one observed earlier at that offset.
    pub fn check(&mut self, run: &Run, replica: &Replica<'_>) -> Result<Vec<Batch>, Failure> {
        let (node, key) = (replica.node.number(), replica.key);
        let start = replica.incarnation;
        let reported = (replica.partition).with_log(|log| log.pending_compaction().end().0);
        let rewritten_end = self.rewritten_ends.entry((node, key)).or_default();
        *rewritten_end = reported.max(*rewritten_end);
        let rewritten_end = *rewritten_end;
        let cursor = self.cursors.entry((node, key)).or_default();
        if cursor.0 != start {
            // The broker may have rewritten its files after a restart.
            *cursor = (start, Cursor::default());
        }
        let cursor = &mut cursor.1;
        cursor.offset = cursor.offset.max(replica.offsets.start);
        let durable_end =
            super::open_cut(run, replica).map_or(u64::MAX, |it| it.from_offset as u64);
        let to = replica.offsets.high_watermark.min(durable_end);
        if cursor.offset >= to {
            return Ok(Vec::new());
        }
        let known = self.known.entry(key).or_default();
        let records = self.records.entry(key).or_default();
        let mut conflict = None;
        let files = LogFiles::of(replica.node, replica.partition);
        let is_compacted = super::is_compacted(run, &replica.partition.name().topic);
        let mut batches = Vec::new();
        files.read_batches(cursor, to, |batch, stored| {
            batches.push(batch);
            if is_compacted {
                for (record, _) in RecordSummary::all(stored) {
                    let (other, whose) = *records.entry(record.offset).or_insert((record, node));
                    if other != record {
                        conflict.get_or_insert((
                            record.offset,
                            format!("{record}, but broker {whose} had {other}"),
                        ));
                    }
                }
                if batch.base < rewritten_end {
                    return;
                }
            }
            // The first known batch that ends after this one starts must be the same batch.
            let other = known.range(batch.base + 1..).next();
            match other.map(|(_, other)| *other) {
                Some((other, _)) if other == batch => {}
                Some((other, whose)) if other.base < batch.end => {
                    conflict.get_or_insert((
                        batch.base.max(other.base),
                        format!("{batch}, but broker {whose} had {other}"),
                    ));
                }
                _ => drop(known.insert(batch.end, (batch, node))),
            }
        });
        let end = self.ends.entry(key).or_default();
        *end = batches.last().map_or(0, |batch| batch.end).max(*end);
        let Some((offset, conflict)) = conflict else {
            return Ok(batches);
        };
        Err(Failure::safety(
            "log matching: a committed offset has the same epoch and content on every replica",
            format!("{}: broker {node} has {conflict}", files.dir),
        )
        .about(Subject::from(replica).offset(offset)))
    }

    /// The highest committed end offset observed for the partition.
    pub fn end(&self, key: TopicIdPartition) -> u64 {
        self.ends.get(&key).copied().unwrap_or(0)
    }

    /// Discards the batches from `offset` on, because a fault may legitimately have lost them.
    pub fn truncate_to(&mut self, key: TopicIdPartition, offset: u64) {
        let known = self.known.entry(key).or_default();
        known.retain(|end, _| *end <= offset);
        let records = self.records.entry(key).or_default();
        records.retain(|at, _| *at < offset);
        self.ends.insert(key, self.end(key).min(offset));
        self.cursors.retain(|(_, other), _| *other != key);
    }
}
