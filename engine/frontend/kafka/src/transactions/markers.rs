//! Appends transaction markers on a partition's leader.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_coordinator::groups::{Event, Response};
use highwater_metadata::state::OFFSETS_TOPIC;
use highwater_partition::{Ack, EpochFence, marker_batch};
use highwater_protocol_kafka::batch;
use highwater_record::{CrcSeed, StoredBatch};
use highwater_runtime::task::timeout;
use highwater_types::{EndTransaction, LeaderEpoch, Offset, Position, TopicIdPartition};

use crate::KafkaFrontend;
use crate::error_code::{OUTCOME_UNKNOWN, ResponseError, WireCode};
use crate::handlers::groups::unexpected_response;

/// How long a marker may take to become durable before its sender must retry.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// Appends the marker for `end` if this broker leads the partition `key` in the epoch `fence`.
/// Returns once the marker is durable and, in `__consumer_offsets`, the transaction's offsets are
/// visible (KAFKA-17507).
///
/// # Errors
/// INVALID_PRODUCER_EPOCH or TRANSACTION_COORDINATOR_FENCED if the marker is outdated. After any
/// other error the marker may still be in the log; a second one is harmless.
pub(crate) async fn append_marker(
    frontend: &KafkaFrontend,
    key: TopicIdPartition,
    fence: EpochFence,
    end: EndTransaction,
) -> Result<(), ResponseError> {
    let broker = &frontend.broker;
    let partition = broker.partition_by_id(key.topic, key.partition.cast_signed());
    let partition = partition.map_err(|error| error.wire())?;
    if &*partition.name().topic == OFFSETS_TOPIC {
        // The group coordinator appends the marker, so that it applies everything in log order.
        let not_leader = |_| ResponseError::NotLeaderOrFollower;
        let shard = frontend
            .groups
            .shard_at(key.partition)
            .map_err(not_leader)?;
        if fence.is_some_and(|epoch| epoch != shard.epoch()) {
            return Err(ResponseError::NotLeaderOrFollower);
        }
        let response = shard
            .submit_write(None, |token| Event::EndTransaction(token, end))
            .await;
        return match response.map_err(not_leader)? {
            Response::EndTransaction(result) => result.map_err(|failure| failure.wire()),
            other => unexpected_response(&other),
        };
    }
    let now_ms = broker.runtime().wall_ms();
    let original = broker.has_tail_cache().then(|| encoded(key, &end, now_ms));
    let appended = partition.append_marker(&end, fence, original, now_ms);
    match appended.map_err(|error| error.wire())? {
        Ack::Done => Ok(()),
        Ack::Wait(ack) => match timeout(broker.runtime(), ACK_TIMEOUT, ack).await {
            Some(Ok(result)) => result.map_err(|error| error.wire()),
            Some(Err(_)) | None => Err(OUTCOME_UNKNOWN),
        },
    }
}

/// The marker as a v2 batch. Without it, every marker would empty the tail cache.
fn encoded(key: TopicIdPartition, end: &EndTransaction, now_ms: i64) -> Bytes {
    let (mut staged, seed) = (
        marker_batch(end, now_ms),
        CrcSeed::new(key.topic, key.partition),
    );
    staged.assign(seed, Offset::ZERO, LeaderEpoch(0));
    let stored = StoredBatch::parse(staged.bytes(), Position(0), seed);
    let stored = stored.ok().flatten().expect("the batch was just built");
    let mut wire = BytesMut::new();
    batch::encode(&stored, Offset::ZERO, usize::MAX, &mut wire).expect("the batch was just built");
    wire.freeze()
}
