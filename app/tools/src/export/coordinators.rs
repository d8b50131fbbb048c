//! Replays the coordinators' internal topics: decided transactions, group offsets and share groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_coordinator::groups::{Committed, Key, SharePartitionValue};
use highwater_coordinator::machine::{Record, RecordError};
use highwater_coordinator::transactions::{self, TransactionState};
use highwater_metadata::Topic;
use highwater_metadata::state::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_record::{BatchKind, StoredBatch, TransactionOutcome};
use highwater_types::{Offset, ProducerId, TopicIdPartition};

use super::log_files::{LogFiles, Visited};
use super::source::Source;
use crate::{ToolError, ToolErrorKind};

/// The transactions whose commit is decided, but whose markers may be missing. Their producers were
/// told that they are committed.
pub(super) struct Decisions {
    committing: BTreeMap<TopicIdPartition, Vec<ProducerId>>,
}

impl Decisions {
    pub(super) fn read(source: &Source) -> Result<Self, ToolError> {
        let mut prepared = BTreeMap::new();
        if let Some(topic) = source.state().topic(TRANSACTIONS_TOPIC) {
            for log in source.logs_of(topic)? {
                log.scan(&mut |Visited { stored: batch, .. }| {
                    for_each_record(&log, batch, &mut |_, record| {
                        let (id, metadata) = transactions::decode_record(record)?;
                        match metadata.filter(|it| it.state == TransactionState::PrepareCommit) {
                            Some(metadata) => prepared.insert(id, metadata),
                            None => prepared.remove(&id),
                        };
                        Ok(())
                    })
                })?;
            }
        }
        let mut committing = BTreeMap::<_, Vec<_>>::new();
        for metadata in prepared.values() {
            for partition in &metadata.partitions {
                let producers = committing.entry(*partition).or_default();
                producers.push(metadata.producer.id);
            }
        }
        Ok(Self { committing })
    }

    /// The producers whose open transaction in `partition` must be committed.
    pub(super) fn committing(&self, partition: TopicIdPartition) -> &[ProducerId] {
        self.committing.get(&partition).map_or(&[], Vec::as_slice)
    }
}

/// A group id, a topic and a partition.
pub(super) type OffsetKey = (Arc<str>, Arc<str>, u32);

/// The position of a record in `__consumer_offsets`, and the offset that it commits; `None` if it
/// deletes the offset.
type Commit = (Offset, Option<i64>);

/// The committed offsets of all groups for the exported topics.
#[derive(Default)]
pub(super) struct GroupOffsets {
    commits: BTreeMap<OffsetKey, Commit>,
    /// The commits of open transactions, in the partition that is being replayed.
    staged: Vec<(ProducerId, OffsetKey, Commit)>,
    /// The start offsets of the share groups.
    starts: BTreeMap<OffsetKey, Offset>,
}

impl GroupOffsets {
    /// Reads the offsets for `topics`, which are sorted by name.
    pub(super) fn read(
        source: &Source,
        topics: &[Arc<Topic>],
        decisions: &Decisions,
    ) -> Result<Self, ToolError> {
        let mut offsets = Self::default();
        let Some(topic) = source.state().topic(OFFSETS_TOPIC) else {
            return Ok(offsets);
        };
        let names = BTreeMap::from_iter(topics.iter().map(|it| (it.id, &it.name)));
        for (number, log) in (0..).zip(source.logs_of(topic)?) {
            log.scan(&mut |Visited { stored: batch, .. }| {
                let facts = &batch.head.facts;
                if let Some((marker, producer)) = facts.marker.zip(facts.producer) {
                    let commit = marker.outcome == TransactionOutcome::Commit;
                    offsets.end_transaction(producer.id, commit);
                }
                let transaction = facts.transactional_producer().map(|producer| producer.id);
                for_each_record(&log, batch, &mut |at, record| {
                    let key = Key::decode(&record.key)?;
                    if let Key::SharePartition { group, partition } = key {
                        let value = record.value.as_ref().map(SharePartitionValue::decode);
                        let start = value.transpose()?.and_then(|it| Some(it.state?.start));
                        if let Some(name) = names.get(&partition.topic) {
                            let key = (group, Arc::clone(name), partition.partition);
                            match start {
                                Some(start) => offsets.starts.insert(key, start),
                                None => offsets.starts.remove(&key),
                            };
                        }
                        return Ok(());
                    }
                    match (decode_commit(key, record, topics)?, transaction) {
                        (None, _) => {}
                        (Some((key, offset)), None) => offsets.apply(key, (at, offset)),
                        (Some((key, offset)), Some(producer)) => {
                            offsets.staged.push((producer, key, (at, offset)));
                        }
                    }
                    Ok(())
                })
            })?;
            for producer in decisions.committing(TopicIdPartition::new(topic.id, number)) {
                offsets.end_transaction(*producer, true);
            }
            offsets.staged.clear();
        }
        Ok(offsets)
    }

    /// The start offsets of the share groups, by group, topic and partition.
    pub(super) fn share_starts(&self) -> impl Iterator<Item = (&OffsetKey, i64)> {
        self.starts.iter().map(|(key, start)| (key, start.wire()))
    }

    /// The offsets, by group, topic and partition.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&OffsetKey, i64)> {
        let commits = self.commits.iter();
        commits.filter_map(|(key, (_, offset))| Some((key, (*offset)?)))
    }

    /// Of two commits for one key, the later record wins, wherever the markers are.
    fn apply(&mut self, key: OffsetKey, commit: Commit) {
        let newest = self.commits.entry(key).or_insert(commit);
        *newest = commit.max(*newest);
    }

    fn end_transaction(&mut self, producer: ProducerId, is_committed: bool) {
        for (owner, key, commit) in std::mem::take(&mut self.staged) {
            if owner != producer {
                self.staged.push((owner, key, commit));
            } else if is_committed {
                self.apply(key, commit);
            }
        }
    }
}

/// Decodes `record` if it commits or deletes an offset in one of `topics`.
fn decode_commit(
    key: Key,
    record: &Record,
    topics: &[Arc<Topic>],
) -> Result<Option<(OffsetKey, Option<i64>)>, RecordError> {
    let Key::Offset {
        group,
        topic,
        partition,
    } = key
    else {
        return Ok(None);
    };
    let Ok(found) = topics.binary_search_by(|it| it.name.cmp(&topic)) else {
        return Ok(None);
    };
    let exported = &topics[found];
    let committed = record.value.as_ref().map(Committed::decode).transpose()?;
    // With another topic id, the offset belongs to a deleted topic of the same name.
    let offset = committed.filter(|it| it.topic_id == exported.id && it.offset >= 0);
    let exists = (partition as usize) < exported.partitions.len();
    Ok(exists.then(|| ((group, topic, partition), offset.map(|it| it.offset))))
}

/// Calls `apply` with the offset and content of each record of `batch`, which is verified.
pub(super) fn for_each_record(
    log: &LogFiles,
    batch: &StoredBatch<'_>,
    apply: &mut dyn FnMut(Offset, &Record) -> Result<(), RecordError>,
) -> Result<(), ToolError> {
    if batch.head.facts.kind != BatchKind::Records {
        return Ok(());
    }
    for frame in batch.frames().flatten() {
        let record = Record {
            key: Bytes::copy_from_slice(frame.key.unwrap_or_default()),
            value: frame.value.map(Bytes::copy_from_slice),
        };
        apply(frame.offset, &record).map_err(|error| ToolError {
            kind: ToolErrorKind::Corrupt,
            message: format!("{} at offset {}: {error}.", log.name(), frame.offset),
        })?;
    }
    Ok(())
}
