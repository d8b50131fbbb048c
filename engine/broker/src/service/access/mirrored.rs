//! Mirrored topics, to which a pull link appends and clients cannot (ADR 57).

use std::sync::Arc;

use highwater_partition::{Partition, ProduceError};
use highwater_record::{BatchKind, StagedBatch};
use highwater_types::{LeaderEpoch, Offset, TopicId};

use super::append::{STORED_BYTES_MAX, awaits_space};
use super::{AppendRejection, message_topics};
use crate::Broker;

/// Why a client cannot write to a topic.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the topic {topic} is read-only, because the link {link} mirrors it from another cluster. Write \
     to that cluster, or make the topic writable with `highwater link promote {link}`"
)]
pub struct MirroredTopic {
    topic: Arc<str>,
    link: String,
}

impl MirroredTopic {
    /// Returns `None` if `topic` is writable by the metadata of `broker`. This is for an early
    /// rejection on any broker; the partition's leader decides.
    pub fn find(broker: &Broker, topic: TopicId) -> Option<Self> {
        let state = broker.metadata().state();
        let link = state.links().get(state.links().mirror(topic)?.link)?;
        Some(Self {
            topic: Arc::clone(&state.topic_by_id(topic)?.name),
            link: link.definition.name.clone(),
        })
    }
}

/// [`Partition::append_mirrored`], with the checks that all writers share. The topic's limits on
/// batch sizes and timestamps do not apply, because the source has accepted the records.
///
/// # Errors
/// [`AppendRejection`]; nothing was appended. Continue at the log end offset later.
pub fn append_mirrored(
    broker: &Broker,
    partition: &Partition,
    mut batch: Option<&mut StagedBatch>,
    epoch: LeaderEpoch,
    base: Offset,
) -> Result<Offset, AppendRejection> {
    let (catalog, key) = (broker.catalog(), partition.key());
    let deleted = AppendRejection::Partition(ProduceError::NotLeader);
    let topic = catalog.with_id(key.topic).ok_or(deleted)?;
    if broker.disk_is_full() || awaits_space(broker, partition, &topic.settings) {
        return Err(AppendRejection::DiskFull);
    }
    let len = batch.as_deref().map_or(0, StagedBatch::len);
    if len > STORED_BYTES_MAX {
        return Err(AppendRejection::TooLarge(len));
    }
    let appended = partition.append_mirrored(batch.as_deref_mut(), epoch, base);
    let end = appended.map_err(AppendRejection::Partition)?;
    if let Some(batch) = batch {
        broker.disk_space().record_append(len);
        if batch.facts().kind == BatchKind::Records
            && broker
                .metadata()
                .state()
                .mapping()
                .is_target(topic.id, &topic.name)
        {
            message_topics::on_produced(broker, key, base, batch);
        }
    }
    Ok(end)
}
