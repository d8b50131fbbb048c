//! Appends for callers that store their sequence numbers, so that another broker can finish an
//! append that a crash has interrupted without storing a record twice.

use std::sync::Arc;

use bytes::Bytes;
use highwater_partition::Partition;
use highwater_protocol_peer::{Append, NextSequence, PeerRejection, Response};
use highwater_record::{CrcSeed, StagedBatch};
use highwater_types::{FenceEpoch, LeaderEpoch, Offset, ProducerIdAndEpoch, TopicIdPartition};

use super::read::{NO_REPLICA, RESPONSE_TIMEOUT, await_final_end};
use super::{Origin, Router};
use crate::Broker;

/// The bytes of `batch` for [`Router::append`] to `partition`.
#[must_use]
pub fn encode_batch(partition: TopicIdPartition, batch: &mut StagedBatch) -> Bytes {
    let seed = CrcSeed::new(partition.topic, partition.partition);
    batch.assign(seed, Offset::ZERO, LeaderEpoch(0));
    Bytes::copy_from_slice(batch.bytes())
}

impl Router {
    /// Makes one attempt to append `batch`, from [`encode_batch`], with acks=all. Returns the
    /// response to [`Append`].
    pub async fn append(&self, partition: TopicIdPartition, batch: Bytes) -> Response<Append> {
        let call = Append {
            partition,
            batch,
            uses_reserve: false,
        };
        self.call_leader(partition, call, RESPONSE_TIMEOUT).await
    }

    /// Like [`Router::append`], for the records of a client connection. `admitted` is as in
    /// [`super::Fencing`].
    pub async fn append_for_client(
        &self,
        partition: TopicIdPartition,
        batch: Bytes,
        admitted: FenceEpoch,
    ) -> Response<Append> {
        let Some(origin) = Origin::local(&self.broker, admitted) else {
            return self.append(partition, batch).await;
        };
        let call = origin.request(partition, batch);
        self.call_leader(partition, call, RESPONSE_TIMEOUT).await
    }

    /// Like [`Router::append`], with [`Append::uses_reserve`].
    pub async fn append_using_reserve(
        &self,
        partition: TopicIdPartition,
        batch: Bytes,
    ) -> Response<Append> {
        let call = Append {
            partition,
            batch,
            uses_reserve: true,
        };
        self.call_leader(partition, call, RESPONSE_TIMEOUT).await
    }

    /// Returns the sequence number that follows the committed batches of `producer`, or 0 if the
    /// leader has none: it never had any, or the producer has expired. After `None`, retry with a
    /// backoff.
    pub async fn next_sequence(
        &self,
        partition: TopicIdPartition,
        producer: ProducerIdAndEpoch,
    ) -> Option<i32> {
        let call = NextSequence {
            partition,
            producer,
        };
        self.call_leader(partition, call, RESPONSE_TIMEOUT)
            .await
            .ok()
    }
}

/// Handles [`NextSequence`].
pub(crate) async fn handle_next_sequence(
    broker: &Arc<Broker>,
    key: TopicIdPartition,
    producer: ProducerIdAndEpoch,
) -> Response<NextSequence> {
    let Some(replica) = broker.catalog().with_key(key).cloned() else {
        return Err(PeerRejection::unavailable(NO_REPLICA));
    };
    let epoch = match replica.leader_reader(None).watermarks() {
        Ok(watermarks) => watermarks.epoch,
        Err(error) => return Err(PeerRejection::unavailable(error)),
    };
    let next = committed_sequence(broker, (&replica, epoch), producer).await?;
    // A deposed leader lacks the batches that its successor has appended.
    if broker.confirm_leadership(key).await
        && replica.leader_reader(Some(epoch)).watermarks().is_ok()
    {
        Ok(next)
    } else {
        Err(PeerRejection::unavailable(
            "another broker may lead the partition",
        ))
    }
}

/// Waits until the batches of `producer` in `replica`, the leader in `epoch`, are committed, and
/// returns the sequence number that follows them.
pub(super) async fn committed_sequence(
    broker: &Broker,
    (replica, epoch): (&Arc<Partition>, LeaderEpoch),
    producer: ProducerIdAndEpoch,
) -> Result<i32, PeerRejection> {
    let next = next_sequence_in(replica, producer);
    await_final_end(broker, replica, epoch).await?;
    // After a failed fsync, the only replica truncates its log without a new leader epoch, so other
    // records may have been committed in place of these.
    if next_sequence_in(replica, producer) != next {
        return Err(PeerRejection::unavailable(
            "the producer's batches have changed",
        ));
    }
    Ok(next)
}

/// The sequence number that follows the batches of `producer` in `replica`, committed or not.
fn next_sequence_in(replica: &Partition, producer: ProducerIdAndEpoch) -> i32 {
    let last = replica.with_log(|log| {
        let entry = log
            .producers()
            .get(producer.id)
            .filter(|entry| entry.epoch == producer.epoch)?;
        Some(entry.batches().last()?.last_sequence)
    });
    last.map_or(0, |last| last.wrapping_add(1) & i32::MAX)
}
