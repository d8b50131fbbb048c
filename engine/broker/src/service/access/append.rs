//! Appends a client's batch on the partition's leader, with the checks that all protocols share.

use std::sync::Arc;

use bytes::Bytes;
use highwater_log::{AppendError, Log};
use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_metadata::settings::{TimestampType, TopicSettings};
use highwater_partition::{Ack, Acks, Appended, Partition, Pressure, ProduceError};
use highwater_protocol_peer::{
    Append, AppendOutcome, PEER_FRAME_BYTES_MAX, PeerRejection, Response,
};
use highwater_record::{CrcSeed, StagedBatch};
use highwater_runtime::WriteClass;
use highwater_types::{
    LimitExceeded, Offset, Principal, ProducerId, RoutingEpoch, TopicIdPartition, plant,
};

use super::placed_batch::PlacedBatch;
use super::{MirroredTopic, Origin, routing_epoch};
use crate::Broker;

/// Maximum size of a stored batch. Followers fetch a batch whole, in one message with other
/// records.
pub(super) const STORED_BYTES_MAX: usize = PEER_FRAME_BYTES_MAX - (8 << 20);

/// Where the records of a batch come from.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source<'a> {
    /// A broker's own records, or those of its clients if batches are not fenced.
    Broker,
    /// Records that no client can send again, and that may therefore use the disk's reserve.
    Wills,
    /// A client that has chosen the batch's producer id.
    Producer(BatchSender<'a>),
    /// The client connections of a broker.
    Connections(Origin),
    /// A broker's own records, which must get this offset.
    At(Offset),
}

/// The client that has sent a batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchSender<'a> {
    /// Its user.
    pub principal: &'a Principal,
    /// The epoch of the mapping rules by which it has chosen the partition, if it is a link.
    pub routing_epoch: Option<RoutingEpoch>,
}

/// Why a batch was not appended.
#[derive(Debug, thiserror::Error)]
pub enum AppendRejection {
    /// Retry once the operator or retention has freed space.
    #[error("the disk is nearly full: free space or delete records")]
    DiskFull,
    /// Retry once a push link or a bridge has sent more, or the operator has made room.
    #[error(
        "the disk is nearly full of records that wait for a push link or a bridge: see `highwater cluster status`"
    )]
    AwaitsLink,
    /// The batch cannot be replicated; a retry fails too.
    #[error(
        "the batch takes {0} bytes when stored, over the limit of {STORED_BYTES_MAX}: send smaller \
         batches"
    )]
    TooLarge(usize),
    /// The producer's sequence does not fit, but another broker may be the leader by now and have
    /// the producer's earlier batches. Look up the leader and retry.
    #[error("the leadership lease of this broker has expired")]
    LeaseExpired,
    /// The producer is new in the partition, and its user has too many.
    #[error("{0}. Reuse producers, raise that limit, or wait for producer.eviction.min.idle.ms")]
    TooManyProducers(Box<LimitExceeded>),
    /// No MQTT subscriber could get the record with this index; a retry fails too.
    #[error("{1}")]
    Unmappable(u32, String),
    /// The batch is new, and [`BatchSender::routing_epoch`] has ended or is that of a change. Place its
    /// records again.
    #[error("the routing epoch is not the current one")]
    Misplaced,
    /// The log does not end where the writer has expected. Read the new records, and decide again.
    #[error("another writer has appended first")]
    Overtaken,
    /// A link mirrors the topic; a retry fails too.
    #[error(transparent)]
    Mirrored(MirroredTopic),
    /// The partition rejected the batch.
    #[error(transparent)]
    Partition(ProduceError),
}

/// Appends `batch` to `partition`, a local replica of a topic with `settings`. `original` and
/// `acks` are as in [`Partition::append`]. If the client `sender` chose the batch's producer id, a
/// new producer must fit within that user's limit on producer state.
///
/// # Errors
/// [`AppendRejection`]; nothing was appended. After a failed write, however, recovery may find the
/// batch.
pub fn append_to_leader(
    broker: &Broker,
    partition: &Partition,
    settings: &TopicSettings,
    batch: &mut StagedBatch,
    original: Option<Bytes>,
    acks: Acks,
    sender: Option<BatchSender<'_>>,
) -> Result<Appended, AppendRejection> {
    check_space(broker, partition)?;
    let source = sender.map_or(Source::Broker, Source::Producer);
    append_with_space(broker, partition, settings, batch, original, acks, source)
}

/// Like [`append_to_leader`] with acks=all, for a broker's own batch, which must get the `offset` if there
/// is one.
pub(super) fn append_own(
    broker: &Broker,
    partition: &Partition,
    settings: &TopicSettings,
    batch: &mut StagedBatch,
    offset: Option<Offset>,
) -> Result<Appended, AppendRejection> {
    check_space(broker, partition)?;
    let source = offset.map_or(Source::Broker, Source::At);
    match append_with_space(broker, partition, settings, batch, None, Acks::All, source) {
        Err(AppendRejection::Partition(ProduceError::NotLeader))
            if offset.is_some_and(|offset| partition.offsets().end != offset) =>
        {
            Err(AppendRejection::Overtaken)
        }
        appended => appended,
    }
}

#[inline]
fn check_space(broker: &Broker, partition: &Partition) -> Result<(), AppendRejection> {
    if broker.disk_is_full() {
        return Err(AppendRejection::DiskFull);
    }
    if broker.ctx.link_backlog.holds_back(partition.key()) {
        return Err(AppendRejection::AwaitsLink);
    }
    Ok(())
}

/// Whether a writer to `partition`, of a topic with `settings`, should wait until the packer has
/// freed space by compressing a sealed segment.
#[inline]
pub fn awaits_packer(broker: &Broker, partition: &Partition, settings: &TopicSettings) -> bool {
    let is_disk_short = broker.disk_space().packer.disk_pressure() == Pressure::Critical;
    (is_disk_short || settings.is_in_budget) && partition.awaits_packer()
}

/// Whether a writer that can wait should, until retention or the packer has freed space.
pub(super) fn awaits_space(
    broker: &Broker,
    partition: &Partition,
    settings: &TopicSettings,
) -> bool {
    settings.is_in_budget && broker.ctx.budget.is_throttled(partition.key())
        || awaits_packer(broker, partition, settings)
}

/// Charges for the state that the producer `id` of `sender` is about to get in one partition.
/// Evicts idle state if necessary, so the caller must hold no partition lock.
///
/// # Errors
/// [`LimitExceeded`], which has been reported. Reject the request.
pub fn admit_producer(
    broker: &Broker,
    sender: &Principal,
    id: ProducerId,
) -> Result<(), LimitExceeded> {
    let admitted = charge_producer(broker, sender, id).or_else(|_| {
        broker.ctx.evict_producers();
        charge_producer(broker, sender, id)
    });
    admitted.inspect_err(|exceeded| broker.limit_monitor().report(exceeded))
}

fn charge_producer(
    broker: &Broker,
    sender: &Principal,
    id: ProducerId,
) -> Result<(), LimitExceeded> {
    let usage = &broker.ctx.producer_usage;
    usage.admit(sender, id.owner_tag())
}

/// Like [`append_to_leader`], after the free space was checked.
fn append_with_space(
    broker: &Broker,
    partition: &Partition,
    settings: &TopicSettings,
    batch: &mut StagedBatch,
    original: Option<Bytes>,
    acks: Acks,
    source: Source<'_>,
) -> Result<Appended, AppendRejection> {
    if batch.len() > STORED_BYTES_MAX {
        return Err(AppendRejection::TooLarge(batch.len()));
    }
    broker.disk_space().record_append(batch.len());
    let now_ms = broker.runtime().wall_ms();
    if settings.timestamp_type == TimestampType::LogAppendTime {
        batch.stamp_append_time(now_ms);
    }
    let (sender, placed_in, origin) = match source {
        Source::Producer(sender) => (Some(sender.principal), sender.routing_epoch, None),
        Source::Connections(origin) => (None, None, Some(origin)),
        Source::Broker | Source::Wills | Source::At(_) => (None, None, None),
    };
    plant!("link-placement-unfenced" => let placed_in = None);
    let placed = placed_in.map(|epoch| PlacedBatch::new(epoch, partition, batch));
    // An MQTT batch must not be appended once its topic name may map to another partition, or once
    // its connections may have been replaced (ADR 21).
    let mut batch_routing_epoch = routing_epoch::of_batch(batch.bytes());
    if batch_routing_epoch.is_none()
        && &*partition.name().topic == MESSAGES_TOPIC
        && placed
            .as_ref()
            .is_none_or(|placed| placed.is_current(broker))
    {
        batch_routing_epoch = Some(routing_epoch::current(broker));
        let mut frontends = broker.ctx.frontends.iter();
        if let Some((index, why)) = frontends.find_map(|frontend| frontend.find_rejected(batch)) {
            return Err(AppendRejection::Unmappable(index, why));
        }
    }
    let is_current = |log: &Log| {
        placed
            .as_ref()
            .is_none_or(|placed| placed.admit(broker, log))
            && batch_routing_epoch.is_none_or(|epoch| epoch == routing_epoch::current(broker))
            && origin.is_none_or(|origin| origin.is_current(&broker.metadata().state()))
            && !matches!(source, Source::At(offset) if offset != log.end())
    };
    let producer = sender.zip(batch.facts().producer);
    // Making space for a new producer locks other partitions. So if its user is at the limit, the
    // append is rejected under this partition's lock, and repeated after the eviction.
    let mut over_limit = None;
    let mut is_admitted = |log: &Log| {
        over_limit = producer.filter(|(sender, producer)| {
            log.producers().get(producer.id).is_none()
                && charge_producer(broker, sender, producer.id).is_err()
        });
        over_limit.is_none() && is_current(log)
    };
    let mut appended = partition.append_if(batch, original, acks, now_ms, &mut is_admitted);
    if let Some((sender, producer)) = over_limit {
        admit_producer(broker, sender, producer.id)
            .map_err(|exceeded| AppendRejection::TooManyProducers(Box::new(exceeded)))?;
        appended = partition.append_if(batch, None, acks, now_ms, &mut |log| is_current(log));
    }
    match appended {
        Err(ProduceError::Log(AppendError::Producer(_))) if broker.lease_expired() => {
            broker.runtime().mark("produce.lease-expired");
            Err(AppendRejection::LeaseExpired)
        }
        Err(ProduceError::NotLeader)
            if placed
                .as_ref()
                .is_some_and(|placed| placed.is_misplaced(partition)) =>
        {
            Err(AppendRejection::Misplaced)
        }
        Err(ProduceError::Mirrored) => {
            broker.runtime().mark("link.write-rejected");
            // Without a link in the metadata, the replica is about to become writable.
            let mirrored = MirroredTopic::find(broker, partition.key().topic);
            let retry = AppendRejection::Partition(ProduceError::NotLeader);
            Err(mirrored.map_or(retry, AppendRejection::Mirrored))
        }
        appended => appended.map_err(AppendRejection::Partition),
    }
}

/// Handles [`Append`]. The batch is appended before the first await, so the batches of one peer
/// connection keep their order.
pub(super) async fn handle_append(
    broker: &Arc<Broker>,
    key: TopicIdPartition,
    bytes: Bytes,
    source: Source<'static>,
) -> Response<Append> {
    let committed = match StagedBatch::from_bytes(&bytes, CrcSeed::new(key.topic, key.partition)) {
        Ok(mut batch) => append_and_commit(broker, key, &mut batch, source),
        Err(corrupt) => return Err(PeerRejection::Impossible(corrupt.to_string())),
    };
    drop(bytes);
    committed.await
}

/// Appends `batch` now if this broker leads the partition. The future returns the response to
/// [`Append`].
pub(super) fn append_and_commit(
    broker: &Arc<Broker>,
    key: TopicIdPartition,
    batch: &mut StagedBatch,
    source: Source<'static>,
) -> impl Future<Output = Response<Append>> + use<> {
    let catalog = broker.catalog();
    let replica = catalog.with_key(key).zip(catalog.with_id(key.topic));
    let appended = replica.map(|(partition, topic)| {
        let settings = &topic.settings;
        let uses_reserve = matches!(source, Source::Wills);
        let space = if uses_reserve && broker.disk_space().admits(WriteClass::Wills, 0) {
            Ok(())
        } else if broker.ctx.link_backlog.holds_back(key) {
            Err(AppendRejection::AwaitsLink)
        } else if awaits_space(broker, partition, settings) {
            // The sender retries, and stops reading from its clients meanwhile.
            broker.runtime().mark("budget.throttled");
            Err(AppendRejection::DiskFull)
        } else {
            check_space(broker, partition)
        };
        let appended = space.and_then(|()| {
            append_with_space(broker, partition, settings, batch, None, Acks::All, source)
        });
        if let (Err(_), Some(producer)) = (&appended, &batch.facts().producer) {
            partition.record_rejection(producer);
        }
        appended.map(|appended| appended.ack)
    });
    let is_rejected = matches!(appended, Some(Err(_)));
    let fenced =
        (batch.facts().producer).filter(|_| is_rejected && is_fenced(broker, batch, source));
    let broker = Arc::clone(broker);
    async move {
        if let Some(producer) = fenced {
            return Box::pin(routing_epoch::reject(&broker, key, producer)).await;
        }
        match appended {
            None => Err(PeerRejection::unavailable(
                "this broker has no open replica of the partition",
            )),
            Some(Ok(Ack::Done)) => Ok(AppendOutcome::Committed),
            Some(Ok(Ack::Wait(ack))) => match ack.await {
                Ok(Ok(())) => Ok(AppendOutcome::Committed),
                Ok(Err(error)) => Err(PeerRejection::unavailable(error)),
                Err(_) => Err(PeerRejection::unavailable("the broker is stopping")),
            },
            // Only the current leader knows that the previous batch is missing.
            Some(Err(AppendRejection::Partition(ProduceError::Log(AppendError::Producer(_)))))
                if broker.confirm_leadership(key).await =>
            {
                Ok(AppendOutcome::SequenceGap)
            }
            Some(Err(error @ (AppendRejection::TooLarge(_) | AppendRejection::Mirrored(_)))) => {
                Err(PeerRejection::Impossible(error.to_string()))
            }
            Some(Err(error)) => Err(PeerRejection::unavailable(error)),
        }
    }
}

/// Whether no leader that has the metadata of `broker` appends `batch`.
fn is_fenced(broker: &Broker, batch: &StagedBatch, source: Source<'_>) -> bool {
    let state = broker.metadata().state();
    routing_epoch::of_batch(batch.bytes()).is_some_and(|epoch| epoch < state.routing().epoch())
        || matches!(source, Source::Connections(origin) if origin.is_fenced(&state))
}
