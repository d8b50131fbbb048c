//! The logs and the committed offsets at the end of a run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use highwater_protocol_kafka::batch::{WireBatch, attribute};
use highwater_types::TopicId;

use crate::matching::Matching;
use crate::traffic::Fingerprint;
use crate::world::{Isolation, World};
use crate::{CommittedOffset, Result};

/// The key of a transaction's commit marker: version 0, type 1.
const COMMIT_MARKER: &[u8] = &[0, 0, 0, 1];

#[derive(Default)]
pub(super) struct Stored {
    /// A topic that was deleted is absent, even if another one has its name.
    pub topics: BTreeMap<TopicId, StoredTopic>,
    /// By group.
    pub offsets: BTreeMap<String, Vec<CommittedOffset>>,
}

pub(super) struct StoredTopic {
    pub name: String,
    /// Empty for a deleted topic.
    pub logs: Vec<Log>,
}

#[derive(Default)]
pub(super) struct Log {
    /// From the log start offset to the high watermark.
    pub offsets: Range<i64>,
    /// By offset; without markers, and the records of aborted and open transactions.
    pub records: Vec<(i64, Fingerprint)>,
    /// The records of aborted transactions, by offset.
    pub aborted: Vec<(i64, Fingerprint)>,
    /// Includes what `records` omits.
    pub record_count: i64,
    /// The records of open transactions, by producer id.
    open: BTreeMap<i64, Vec<(i64, Fingerprint)>>,
}

/// A partition and an offset.
pub(super) type Position = (i32, i64);

impl Stored {
    pub async fn read(
        world: &World,
        groups: &BTreeSet<String>,
        matching: &Matching,
    ) -> Result<Self> {
        let mut stored = Self::default();
        for group in groups {
            stored
                .offsets
                .insert(group.clone(), world.committed_offsets(group).await?);
        }
        for topic in world.metadata().topics().filter(|it| !it.internal) {
            let mut logs = Vec::new();
            for index in 0..topic.partitions.len() as i32 {
                // With `read_committed`, an open transaction would hide all later records.
                let add = |log: &mut Log, batches: Vec<_>, _| {
                    batches.iter().for_each(|it| log.add(it, matching))
                };
                let (mut log, offsets) = world
                    .scan(&topic.name, index, Isolation::Uncommitted, add)
                    .await?;
                log.records.sort_unstable();
                log.aborted.sort_unstable();
                logs.push(Log { offsets, ..log });
            }
            let name = topic.name.to_string();
            stored.topics.insert(topic.id, StoredTopic { name, logs });
        }
        Ok(stored)
    }

    pub fn topic(&self, name: &str) -> Option<(TopicId, &StoredTopic)> {
        let (id, topic) = self.topics.iter().find(|(_, topic)| topic.name == name)?;
        Some((*id, topic))
    }
}

impl StoredTopic {
    pub fn records(&self) -> impl Iterator<Item = (Position, Fingerprint)> {
        let logs = self.logs.iter().zip(0..);
        logs.flat_map(|(log, index)| log.records.iter().map(move |it| ((index, it.0), it.1)))
    }

    pub fn get(&self, (partition, offset): Position) -> Option<Fingerprint> {
        self.logs.get(usize::try_from(partition).ok()?)?.get(offset)
    }

    /// The [`Fingerprint::content`] of all records.
    pub fn contents(&self) -> BTreeSet<u64> {
        self.records().map(|(_, record)| record.content).collect()
    }

    /// Whether retention, DeleteRecords and compaction have removed nothing.
    pub fn is_complete(&self) -> bool {
        !self.logs.is_empty()
            && self
                .logs
                .iter()
                .all(|it| it.offsets == (0..it.record_count))
    }
}

impl Log {
    pub fn add(&mut self, batch: &WireBatch, matching: &Matching) {
        self.record_count += batch.records.len() as i64;
        let producer = batch.header.producer_id;
        let records = batch
            .records
            .iter()
            .map(|it| (it.offset, matching.fingerprint_of(it)));
        if batch.is_control() {
            let ended = self.open.remove(&producer).unwrap_or_default();
            if batch
                .records
                .iter()
                .any(|it| it.key.as_deref() == Some(COMMIT_MARKER))
            {
                self.records.extend(ended);
            } else {
                self.aborted.extend(ended);
            }
        } else if batch.header.attributes & attribute::TRANSACTIONAL != 0 {
            self.open.entry(producer).or_default().extend(records);
        } else {
            self.records.extend(records);
        }
    }

    pub fn get(&self, offset: i64) -> Option<Fingerprint> {
        let index = self.records.binary_search_by_key(&offset, |it| it.0).ok()?;
        Some(self.records[index].1)
    }

    /// Whether `record` is not at `offset`, and neither deletion nor compaction can explain that.
    pub fn has_lost(&self, offset: i64, record: Fingerprint) -> bool {
        let Range { start, end } = self.offsets;
        match self.get(offset) {
            Some(stored) => stored.content != record.content,
            None => offset >= end || offset >= start && self.record_count == end - start,
        }
    }
}
