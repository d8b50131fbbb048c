//! The records that make the recovered partitions consistent with each other, although each may
//! have survived up to a different time. A log that has these records needs no others, so an
//! interrupted recovery can compute them again.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_coordinator::groups::{Committed, Key, SharePartitionValue};
use highwater_coordinator::machine::{Record, RecordError};
use highwater_coordinator::transactions::decode_record;
use highwater_frontend_mqtt::recovery::{
    RetainedCheckpoints, batch_of, restore_session, truncate_session,
};
use highwater_log::Log;
use highwater_metadata::MetadataState;
use highwater_metadata::state::{
    OFFSETS_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC,
};
use highwater_record::{
    BatchKind, CrcSeed, FrameView, StagedBatch, StoredBatch, TransactionMarker, TransactionOutcome,
};
use highwater_types::{Offset, Position, ProducerIdAndEpoch, TopicIdPartition};

use crate::ReplicaLog;
use crate::error::ReadLogError;

const READ_BYTES: usize = 1 << 20;

/// The topics whose records refer to other partitions.
const DEPENDENT_TOPICS: [&str; 4] = [
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    SESSIONS_TOPIC,
    RETAINED_TOPIC,
];

/// How many records of the internal topics one run has replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Corrections {
    /// Committed offsets and share partitions that were beyond the log end offset.
    pub group_offsets: usize,
    /// MQTT sessions and subscriptions that were beyond a log end offset.
    pub mqtt_positions: usize,
    /// Transactional ids whose producers were fenced.
    pub transactional_ids: usize,
}

/// The logs to which the corrections adapt the internal topics.
pub(crate) struct LogEnds<'a> {
    pub(crate) metadata: &'a MetadataState,
    /// The log end offset before any marker; `None` without a log.
    pub(crate) of: &'a dyn Fn(TopicIdPartition) -> Option<Offset>,
    pub(crate) is_from_backup: bool,
}

impl LogEnds<'_> {
    /// The highest valid position of a consumer in `partition`.
    fn position_max(&self, partition: TopicIdPartition) -> Offset {
        match (self.of)(partition) {
            Some(end) => end,
            // The partition may be added again, whereas a topic id is never reused.
            None if self.metadata.topic_by_id(partition.topic).is_some() => Offset::ZERO,
            None => Offset::MAX,
        }
    }
}

impl Corrections {
    /// Whether an elected log may need markers or corrections.
    pub(crate) fn may_apply_to(replica: &ReplicaLog) -> bool {
        !replica.open_transactions.is_empty() || DEPENDENT_TOPICS.contains(&&*replica.topic)
    }

    /// Builds and counts the corrections for `log`, which has no open transaction.
    pub(crate) fn build(
        &mut self,
        log: &Log,
        ends: &LogEnds<'_>,
        now_ms: i64,
    ) -> Result<Vec<StagedBatch>, ReadLogError> {
        let key = TopicIdPartition::new(log.topic_id(), log.name().partition);
        let end_of = |key| ends.position_max(key);
        let correct_session = if ends.is_from_backup {
            restore_session
        } else {
            truncate_session
        };
        let (count, records) = match &*log.name().topic {
            OFFSETS_TOPIC => (
                &mut self.group_offsets,
                map_latest(log, key, |it| truncate_offset(it, ends))?,
            ),
            SESSIONS_TOPIC => (
                &mut self.mqtt_positions,
                map_latest(log, key, |it| correct_session(it, &end_of))?,
            ),
            TRANSACTIONS_TOPIC => (&mut self.transactional_ids, map_latest(log, key, fence)?),
            RETAINED_TOPIC => {
                let mut checkpoints = RetainedCheckpoints::default();
                read_committed(log, key, |frame| {
                    checkpoints.apply(frame);
                    Ok(())
                })?;
                return Ok(checkpoints.truncations(&end_of, now_ms));
            }
            _ => return Ok(Vec::new()),
        };
        *count += records.len();
        Ok(records.iter().map(|it| batch_of(it, now_ms)).collect())
    }
}

/// The producers with an open transaction in `log`, with the coordinator epoch for their marker.
pub(crate) fn open_transactions(log: &Log) -> impl Iterator<Item = (ProducerIdAndEpoch, i32)> {
    let open = log
        .producers()
        .iter()
        .filter(|(id, _)| log.producers().open_transaction(*id).is_some());
    open.map(|(id, entry)| {
        let epoch = entry.epoch;
        (
            ProducerIdAndEpoch { id, epoch },
            entry.coordinator_epoch.max(0),
        )
    })
}

/// The markers that end all open transactions in `log`. No coordinator may know about them.
pub(crate) fn markers(
    log: &Log,
    commits: impl Fn(ProducerIdAndEpoch) -> bool,
    now_ms: i64,
) -> Vec<StagedBatch> {
    let markers = open_transactions(log).map(|(producer, coordinator_epoch)| {
        let outcome = if commits(producer) {
            TransactionOutcome::Commit
        } else {
            TransactionOutcome::Abort
        };
        let marker = TransactionMarker {
            outcome,
            coordinator_epoch,
        };
        StagedBatch::transaction_marker(producer.id, producer.epoch, marker, now_ms)
    });
    markers.collect()
}

/// Returns [`ReplicaLog::commits`]. Also reads the other logs that may need corrections, so that
/// corruption is reported before the recovery begins.
pub(crate) fn pending_commits(
    log: &Log,
    topic: &str,
    key: TopicIdPartition,
) -> Result<Vec<(TopicIdPartition, ProducerIdAndEpoch)>, ReadLogError> {
    let mut commits = Vec::new();
    if topic == TRANSACTIONS_TOPIC {
        for state in map_latest(log, key, |record| Ok(decode_record(record)?.1))? {
            if let Some(producer) = state.committing_producer() {
                commits.extend(state.partitions.iter().map(|key| (*key, producer)));
            }
        }
    } else if DEPENDENT_TOPICS.contains(&topic) {
        read_committed(log, key, |_| Ok(()))?;
    }
    Ok(commits)
}

/// New records reuse the offsets of lost ones, so a group beyond the log end would skip them.
fn truncate_offset(record: &Record, ends: &LogEnds<'_>) -> Result<Option<Record>, RecordError> {
    let (key, Some(value)) = (Key::decode(&record.key)?, &record.value) else {
        return Ok(None);
    };
    if let Key::SharePartition { partition, .. } = key
        && ends.metadata.topic_by_id(partition.topic).is_some()
    {
        // A partition that the metadata has lost may be added again, with the first leader epoch.
        let epoch = ends
            .metadata
            .partition_by_id(partition)
            .map(|it| it.leader_epoch);
        let stored = SharePartitionValue::decode(value)?;
        let truncated = stored.truncated(ends.position_max(partition), epoch.unwrap_or_default());
        return Ok((truncated != stored).then(|| truncated.record(&key)));
    }
    let Key::Offset {
        group,
        topic,
        partition,
    } = key
    else {
        return Ok(None);
    };
    let mut committed = Committed::decode(value)?;
    let end = ends
        .position_max(TopicIdPartition::new(committed.topic_id, partition))
        .wire();
    Ok((committed.offset > end).then(|| {
        (committed.offset, committed.leader_epoch) = (end, -1);
        committed.record(&group, &topic, partition)
    }))
}

fn fence(record: &Record) -> Result<Option<Record>, RecordError> {
    let (id, state) = decode_record(record)?;
    Ok(state
        .map(|it| it.recovered().record(&id))
        .filter(|new| new != record))
}

/// Returns the results of `map` for the latest record of each key.
fn map_latest<T>(
    log: &Log,
    key: TopicIdPartition,
    map: impl Fn(&Record) -> Result<Option<T>, RecordError>,
) -> Result<Vec<T>, ReadLogError> {
    let mut latest = BTreeMap::new();
    read_committed(log, key, |frame| {
        let record = Record {
            key: Bytes::copy_from_slice(frame.key.unwrap_or_default()),
            value: frame.value.map(Bytes::copy_from_slice),
        };
        match map(&record)? {
            Some(mapped) => latest.insert(record.key, mapped),
            None => latest.remove(&record.key),
        };
        Ok(())
    })?;
    Ok(latest.into_values().collect())
}

/// Passes the records of `log` to `visit`, except those of aborted transactions.
fn read_committed(
    log: &Log,
    key: TopicIdPartition,
    mut visit: impl FnMut(&FrameView<'_>) -> Result<(), RecordError>,
) -> Result<(), ReadLogError> {
    let (seed, mut from) = (CrcSeed::new(key.topic, key.partition), log.start());
    while from < log.end() {
        let slice = log.read(from, log.end(), READ_BYTES, true)?;
        assert!(from < slice.end, "the read at {from} returned no batch");
        let (aborted, mut at) = (log.aborted_transactions(from, slice.end)?, 0);
        while let Some(batch) = StoredBatch::parse(&slice.bytes[at..], Position(at as u64), seed)? {
            at += batch.bytes.len();
            let (facts, base) = (&batch.head.facts, batch.head.base_offset());
            let is_aborted = facts.transactional_producer().is_some_and(|producer| {
                let mut own = aborted.iter().filter(|it| it.producer == producer.id);
                own.any(|it| (it.first_offset..it.marker_offset).contains(&base))
            });
            if facts.kind == BatchKind::Records && !is_aborted {
                for frame in batch.verified_frames() {
                    visit(&frame?)?;
                }
            }
        }
        from = slice.end;
    }
    Ok(())
}
