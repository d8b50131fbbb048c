//! Imports the state of Kafka's coordinators: committed offsets, share groups, and the transactions to end.
//!
//! Their topics are not copied. They are replayed, and the result is written in our own format.

use std::collections::{BTreeMap, BTreeSet};

use highwater_coordinator::groups::{Committed, OffsetOrigin, ShareStart, imported_share_group};
use highwater_coordinator::transactions::{TransactionMetadata, TransactionState};
use highwater_kafka_log::offsets::{GroupOffset, GroupOffsets, OffsetKey};
use highwater_kafka_log::prepared::PreparedCommits;
use highwater_kafka_log::share_state::{SHARE_STATE_TOPIC, ShareStarts};
use highwater_kafka_log::{Batch, Malformed, Partition};
use highwater_metadata::state::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_record::TransactionOutcome;
use highwater_types::{
    LeaderEpoch, Offset, Principal, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicId,
    TopicIdPartition, TopicPartition,
};

use super::internal_topic::InternalTopic;
use super::replicas::{Outcome, Stop, Target};
use super::topics::{Importer, TopicReplicas};
use crate::ToolError;

/// A committed offset with a larger leader epoch was not written by an ordinary consumer.
const COMMITTED_EPOCH_MAX: LeaderEpoch = LeaderEpoch(1 << 30);

/// Imports both coordinators' state, after all other topics. Returns the number of offsets.
pub(super) fn import(importer: &mut Importer<'_>) -> Result<usize, ToolError> {
    let settings = importer.defaults.layers().broker_settings();
    let replicas = importer.replicas_of(TRANSACTIONS_TOPIC);
    let mut prepared = PreparedCommits::default();
    for index in 0..replicas.partitions.len() {
        prepared.merge(replay(importer, &replicas, index, Content::Transactions)?.prepared);
    }
    let mut transactions = InternalTopic::new(
        importer,
        TRANSACTIONS_TOPIC,
        &replicas,
        settings.transactions.topic,
    );
    end_transactions(importer, &prepared, &mut transactions);
    // A partition rejects a marker from a coordinator with a lower epoch than its last one.
    let epoch = LeaderEpoch::from_wire(importer.coordinator_epoch).unwrap_or_default();
    transactions.finish(importer, epoch)?;

    let replicas = importer.replicas_of(OFFSETS_TOPIC);
    let mut offsets =
        InternalTopic::new(importer, OFFSETS_TOPIC, &replicas, settings.offsets_topic);
    for index in 0..replicas.partitions.len() {
        let mut found = replay(importer, &replicas, index, Content::Offsets)?.offsets;
        let (topic, partition) = (OFFSETS_TOPIC.into(), index as u32);
        let name = TopicPartition { topic, partition };
        for producer in found.open_transactions() {
            found.end_transaction(producer, prepared.contains(producer, &name));
        }
        for (key, offset) in found.committed {
            add_offset(importer, &key, offset, &mut offsets);
            offsets.write_if_full(importer)?;
        }
    }
    for (key, offset) in super::exported::group_offsets(importer.reader.source)? {
        add_offset(importer, &key, GroupOffset::at(offset), &mut offsets);
        offsets.write_if_full(importer)?;
    }
    let count = offsets.record_count + add_share_groups(importer, &mut offsets)?;
    offsets.finish(importer, LeaderEpoch(0))?;
    Ok(count)
}

/// Adds the share groups to `out`. Returns the number of their start offsets.
fn add_share_groups(
    importer: &mut Importer<'_>,
    out: &mut InternalTopic,
) -> Result<usize, ToolError> {
    let (replicas, mut starts) = (importer.replicas_of(SHARE_STATE_TOPIC), Vec::new());
    for index in 0..replicas.partitions.len() {
        starts.extend(
            replay(importer, &replicas, index, Content::ShareGroups)?
                .shares
                .into_starts(),
        );
    }
    for ((group, name, index), offset) in super::exported::share_offsets(importer.reader.source)? {
        let id = importer
            .topics
            .get(&*name)
            .map_or(TopicId::NONE, |topic| topic.id);
        starts.extend(Offset::from_wire(offset).map(|offset| ((group, id, index), offset)));
    }
    let topics = BTreeMap::from_iter(importer.topics.values().map(|topic| (topic.id, topic)));
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for ((group, id, index), offset) in starts {
        let topic = topics.get(&id);
        let Some((topic, partition)) =
            topic.and_then(|it| Some((it, it.partitions.get(index as usize)?)))
        else {
            let text = "start offsets are dropped, because their partition is not imported";
            importer.reader.report.note(&group, text);
            continue;
        };
        let start = ShareStart {
            offset: Some(offset),
            leader_epoch: partition.leader_epoch,
            partition_count: topic.partitions.len() as u32,
        };
        groups
            .entry(group)
            .or_default()
            .push((TopicIdPartition::new(id, index), start));
    }
    let count = groups.values().map(Vec::len).sum();
    for (group, starts) in groups {
        for record in imported_share_group(&(*group).into(), starts, importer.loader.now_ms()) {
            out.push(&group, record);
        }
        out.write_if_full(importer)?;
    }
    Ok(count)
}

/// Replays a partition of an internal topic. The result is empty if the partition is left out.
fn replay(
    importer: &mut Importer<'_>,
    topic: &TopicReplicas<'_>,
    index: usize,
    content: Content,
) -> Result<Replay, ToolError> {
    let (report, replicas) = (importer.reader.report, &topic.partitions[index]);
    let mut replay = Replay {
        content,
        salvage: report.salvage,
        ..Replay::default()
    };
    let Some(name) = replicas
        .first()
        .map(|it| format!("{}-{index}", it.dir.topic))
    else {
        return Ok(replay);
    };
    match importer
        .reader
        .read(replicas, report.salvage, &mut replay)?
    {
        Outcome::Read(replica, summary) => {
            importer.check_in_sync(topic, replica);
            importer.producer_ids.extend(summary.producer_id_max);
            if replay.has_skipped {
                report.note(&name, "salvaged; records of an unknown format are skipped");
            }
            Ok(replay)
        }
        Outcome::LeftOut(why, _) => {
            let effect = match content {
                Content::Transactions => "its unfinished commits are aborted",
                Content::Offsets => "its groups have no committed offsets",
                Content::ShareGroups => "its share groups have no start offsets",
            };
            report.leave_out(&name, &format!("{why}; {effect}"));
            Ok(Replay::default())
        }
    }
}

/// Gives each open transaction a decision, whose markers the coordinator writes at its startup.
fn end_transactions(importer: &Importer<'_>, prepared: &PreparedCommits, out: &mut InternalTopic) {
    let mut decisions: BTreeMap<(ProducerId, bool), BTreeSet<_>> = BTreeMap::new();
    for (producer, name) in &importer.open {
        let commit = prepared.contains(*producer, name);
        let partitions = decisions.entry((*producer, commit)).or_default();
        partitions.insert(TopicIdPartition::new(
            importer.topics[&*name.topic].id,
            name.partition,
        ));
        let text = if commit {
            "a committed transaction has no marker; the broker writes it when it starts"
        } else {
            "a transaction is open; the broker aborts it when it starts"
        };
        importer.reader.report.note(&name.to_string(), text);
    }
    let now_ms = importer.loader.now_ms();
    for ((id, commit), partitions) in decisions {
        let (state, outcome) = if commit {
            (TransactionState::PrepareCommit, "commit")
        } else {
            (TransactionState::PrepareAbort, "abort")
        };
        // The last epoch fences the producer, whichever epoch it has.
        let epoch = ProducerEpoch(i16::MAX);
        let metadata = TransactionMetadata {
            owner: Principal::anonymous(),
            producer: ProducerIdAndEpoch { id, epoch },
            previous: None,
            timeout_ms: 1,
            state,
            number: 1,
            started_ms: now_ms,
            updated_ms: now_ms,
            partitions,
        };
        let transactional_id = format!("highwater-import-{outcome}-{}", id.0);
        out.push(&transactional_id, metadata.record(&transactional_id));
    }
}

fn add_offset(
    importer: &mut Importer<'_>,
    (group, name, index): &OffsetKey,
    offset: GroupOffset,
    out: &mut InternalTopic,
) {
    let topic = importer.topics.get_mut(&**name);
    let topic = topic.filter(|it| [TopicId::NONE, it.id].contains(&offset.topic_id));
    let Some(topic) = topic.filter(|it| (*index as usize) < it.partitions.len()) else {
        let text = "committed offsets are dropped, because their partition is not imported";
        return importer.reader.report.note(name, text);
    };
    // The Java consumer ignores metadata with a lower leader epoch than its committed offset has.
    let epoch = LeaderEpoch::from_wire(offset.leader_epoch).filter(|it| *it <= COMMITTED_EPOCH_MAX);
    let state = &mut topic.partitions[*index as usize];
    state.leader_epoch = state.leader_epoch.max(epoch.unwrap_or_default());
    let committed = Committed {
        owner: Principal::anonymous(),
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        topic_id: topic.id,
        // The group has no members now, so an older time could make the offset expire at once.
        committed_ms: importer.loader.now_ms(),
        since_ms: importer.loader.now_ms(),
        expires_ms: None,
        metadata: offset.metadata.into(),
        origin: OffsetOrigin::Client,
    };
    out.push(
        group,
        committed.record(&(**group).into(), &topic.name, *index),
    );
}

/// What an internal topic has.
#[derive(Clone, Copy, Default)]
enum Content {
    #[default]
    Transactions,
    Offsets,
    ShareGroups,
}

/// The state of one partition of an internal topic.
#[derive(Default)]
struct Replay {
    content: Content,
    salvage: bool,
    /// Whether a record could not be decoded.
    has_skipped: bool,
    log_start: Offset,
    offsets: GroupOffsets,
    prepared: PreparedCommits,
    shares: ShareStarts,
}

impl Target for Replay {
    fn begin(&mut self, partition: &Partition) -> Result<(), Stop> {
        (self.offsets, self.prepared, self.shares) = Default::default();
        (self.log_start, self.has_skipped) = (partition.log_start, false);
        Ok(())
    }

    fn push(&mut self, batch: &Batch<'_>) -> Result<(), Stop> {
        let producer = ProducerId(batch.header.producer_id);
        if let Some(marker) = batch.marker() {
            let commit = marker.outcome == TransactionOutcome::Commit;
            self.offsets.end_transaction(producer, commit);
        }
        let transaction = batch.is_transactional().then_some(producer);
        for record in batch.all_records() {
            let (at, key, value) = (record.offset, record.key.unwrap_or_default(), record.value);
            let applied = match self.content {
                _ if batch.is_control() || at < self.log_start => Ok(()),
                Content::Offsets => self.offsets.apply(at, key, value, transaction),
                Content::Transactions => self.prepared.apply(key, value),
                Content::ShareGroups => self.shares.apply(key, value),
            };
            match applied {
                Ok(()) => {}
                Err(Malformed) if self.salvage => self.has_skipped = true,
                Err(error) => return Err(Stop::Unusable(format!("at offset {at}: {error}"))),
            }
        }
        Ok(())
    }
}
