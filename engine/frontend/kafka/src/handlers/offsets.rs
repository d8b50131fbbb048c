//! ListOffsets and OffsetForLeaderEpoch.
//!
//! Source: KIP-79 and KIP-207 (ListOffsets), KIP-279 and KIP-320 (OffsetForLeaderEpoch).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_broker::{Broker, Tiers};
use highwater_metadata::acl::Operation;
use highwater_partition::{Isolation, OffsetError, Partition, Watermarks};
use highwater_protocol_kafka::message::messages::list_offsets_request::ListOffsetsPartition;
use highwater_protocol_kafka::message::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use highwater_protocol_kafka::message::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use highwater_protocol_kafka::message::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use highwater_protocol_kafka::message::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use highwater_runtime::task::timeout;
use highwater_types::{LeaderEpoch, Offset};

use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// The replica id of tools that inspect one replica. Followers serve them too, and the latest offset
/// is the replica's log end offset.
const DEBUGGING_CONSUMER: i32 = -2;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LAST_TIERED: i64 = -5;
const PENDING_UPLOAD: i64 = -6;

/// Returns the lowest request version that supports a special timestamp; `None` if the timestamp is
/// not a known special value.
fn special_since(timestamp: i64) -> Option<i16> {
    match timestamp {
        LATEST | EARLIEST => Some(1),
        MAX_TIMESTAMP => Some(7),
        EARLIEST_LOCAL => Some(8),
        LAST_TIERED => Some(9),
        PENDING_UPLOAD => Some(11),
        _ => None,
    }
}

/// How many lookups of one request wait for the object store at once.
const TIERED_LOOKUPS_MAX: usize = 16;
/// How long all of them may take. The client retries the others. Below its default request timeout.
const TIERED_LOOKUPS_TIMEOUT: Duration = Duration::from_secs(20);

/// Handles ListOffsets: looks up offsets by timestamp, and the earliest and latest offsets.
pub(crate) async fn list(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let broker = &frontend.broker;
    let mut tiered = Vec::new();

    let mut counts: BTreeMap<(&str, i32), usize> = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            *counts
                .entry((&topic.name, partition.partition_index))
                .or_default() += 1;
        }
    }
    let (mut topics, mut has_read) = (Vec::with_capacity(request.topics.len()), false);
    for topic in &request.topics {
        let allowed = context.access.topic(Operation::Describe, &topic.name);
        let mut responded = BTreeSet::new();
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let index = requested.partition_index;
            let twice = counts
                .get(&(&*topic.name, index))
                .is_some_and(|count| *count > 1);
            if twice {
                // A duplicate partition gets a single entry with an error.
                if responded.insert(index) {
                    partitions.push(error_response(index, ResponseError::InvalidRequest));
                }
                continue;
            }
            if std::mem::replace(&mut has_read, scans(requested)) {
                broker.runtime().yield_to_io().await;
            }
            let partition = || {
                broker
                    .partition_by_name(&topic.name, index)
                    .map_err(|error| error.wire())
            };
            let found = match allowed.and_then(|()| partition()) {
                Ok(partition)
                    if scans(requested) && broker.tiers().tier(partition.key()).is_some() =>
                {
                    tiered.push(((topics.len(), partitions.len()), partition, requested));
                    error_response(index, ResponseError::KafkaStorageError)
                }
                Ok(partition) => look_up(frontend, context, &request, &partition, requested).await,
                Err(error) => error_response(index, error),
            };
            partitions.push(found);
        }
        let response = ListOffsetsTopicResponse::default().with_name(topic.name.clone());
        topics.push(response.with_partitions(partitions));
    }
    if !tiered.is_empty() {
        let lookups = stream::iter(tiered).map(async |(slot, partition, requested)| {
            (
                slot,
                look_up(frontend, context, &request, &partition, requested).await,
            )
        });
        let mut lookups = lookups.buffer_unordered(TIERED_LOOKUPS_MAX);
        let all = async {
            while let Some(((topic, partition), found)) = lookups.next().await {
                topics[topic].partitions[partition] = found;
                broker.runtime().yield_to_io().await;
            }
        };
        timeout(broker.runtime(), TIERED_LOOKUPS_TIMEOUT, all).await;
    }
    ListOffsetsResponse::default().with_topics(topics)
}

/// Whether the lookup is by timestamp, which scans batches.
fn scans(requested: &ListOffsetsPartition) -> bool {
    requested.timestamp >= 0 || requested.timestamp == MAX_TIMESTAMP
}

async fn look_up(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    request: &ListOffsetsRequest,
    partition: &Arc<Partition>,
    requested: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let isolation = match request.isolation_level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    };
    let (tiers, any_replica) = (
        frontend.broker.tiers(),
        request.replica_id.0 == DEBUGGING_CONSUMER,
    );
    if scans(requested) {
        let timestamp = Some(requested.timestamp).filter(|it| *it >= 0);
        partition
            .replica_reader(None)
            .prefetch_time(timestamp)
            .await;
    }
    let found = find(tiers, context, partition, requested, isolation, any_replica).await;
    // Another broker may be the leader by now and have newer records, which the client would skip.
    // The largest timestamp also says that no later record exists.
    let denies_later = is_not_found(&found) || requested.timestamp == MAX_TIMESTAMP;
    if denies_later && found.error_code == 0 && frontend.broker.lease_expired() {
        return error_response(
            requested.partition_index,
            ResponseError::NotLeaderOrFollower,
        );
    }
    found
}

/// Whether the lookup succeeded but found no record.
fn is_not_found(found: &ListOffsetsPartitionResponse) -> bool {
    found.error_code == 0 && found.offset < 0
}

fn error_response(index: i32, error: ResponseError) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error.code())
        .with_timestamp(-1)
        .with_offset(-1)
}

async fn find(
    tiers: &Tiers,
    context: &Context<'_>,
    partition: &Partition,
    asked: &ListOffsetsPartition,
    isolation: Isolation,
    any_replica: bool,
) -> ListOffsetsPartitionResponse {
    let (key, version) = (partition.key(), context.version());
    let index = asked.partition_index;
    let fence = LeaderEpoch::from_wire(asked.current_leader_epoch);
    let answer = |timestamp: i64, offset: i64, epoch: Option<LeaderEpoch>| {
        let response = ListOffsetsPartitionResponse::default()
            .with_partition_index(index)
            .with_timestamp(timestamp)
            .with_offset(offset);
        match epoch {
            Some(epoch) if version >= 4 => response.with_leader_epoch(epoch.wire()),
            Some(_) | None => response,
        }
    };
    if asked.timestamp < 0 && special_since(asked.timestamp).is_none_or(|since| version < since) {
        return error_response(index, ResponseError::UnsupportedVersion);
    }
    let reader = if any_replica {
        partition.replica_reader(fence)
    } else {
        partition.leader_reader(fence)
    };
    let Watermarks { offsets, epoch } = match reader.watermarks() {
        Ok(found) => found,
        // The log start offset is known; only the high watermark is not established yet (KIP-207).
        Err(OffsetError::HighWatermarkUnknown(offsets))
            if matches!(asked.timestamp, EARLIEST | EARLIEST_LOCAL) =>
        {
            let epoch = partition.epoch();
            Watermarks { offsets, epoch }
        }
        // Older clients do not know OFFSET_NOT_AVAILABLE.
        Err(OffsetError::HighWatermarkUnknown(_)) if version < 5 => {
            return error_response(index, ResponseError::LeaderNotAvailable);
        }
        Err(error) => return error_response(index, error.wire()),
    };
    let answer_at = |offset: Offset| answer(-1, offset.wire(), tiers.epoch_at(partition, offset));
    let found = match asked.timestamp {
        LATEST if any_replica => return answer(-1, offsets.end.wire(), Some(epoch)),
        LATEST => return answer(-1, isolation.limit(&offsets).wire(), Some(epoch)),
        EARLIEST => return answer_at(tiers.log_start(key, offsets.start)),
        EARLIEST_LOCAL => return answer_at(offsets.start),
        LAST_TIERED | PENDING_UPLOAD => {
            return match tiers.tier(key) {
                Some(tier) => answer_at(Offset(
                    tier.log.end.0 - u64::from(asked.timestamp == LAST_TIERED),
                )),
                None => answer(-1, -1, None),
            };
        }
        MAX_TIMESTAMP => reader.find_max_time(isolation),
        timestamp => reader.find_time(timestamp, isolation),
    };
    let timestamp = Some(asked.timestamp).filter(|it| *it >= 0);
    match async {
        tiers
            .find_time(partition, timestamp, found?, Some(context.principal()))
            .await
    }
    .await
    {
        Ok(Some(found)) => answer(found.timestamp, found.offset.wire(), Some(found.epoch)),
        Ok(None) => answer(-1, -1, None),
        Err(error) => error_response(index, error.wire()),
    }
}

/// Handles OffsetForLeaderEpoch: returns the end offset of each requested epoch, so that clients
/// can detect log truncation.
pub(crate) async fn for_leader_epoch(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let broker = &frontend.broker;
    let requested = request.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|requested| (&*topic.topic.0, requested.partition, requested.leader_epoch))
    });
    let knows_more = |(topic, index, epoch): (&str, i32, i32)| {
        let epoch = LeaderEpoch::from_wire(epoch);
        let here = broker
            .partition_by_name(topic, index)
            .map_err(|error| error.wire());
        epoch.is_some_and(|epoch| here.is_ok_and(|here| here.epoch() < epoch))
    };
    broker.catch_up(|| requested.clone().any(knows_more)).await;
    let topics = request.topics.iter().map(|topic| {
        let allowed = if context.access.allows_on_cluster(Operation::ClusterAction) {
            Ok(())
        } else {
            context.access.topic(Operation::Describe, &topic.topic)
        };
        let partitions = topic.partitions.iter().map(|requested| {
            let partition = broker.partition_by_name(&topic.topic, requested.partition);
            match allowed.and(partition.map_err(|error| error.wire())) {
                Ok(partition) => epoch_end(broker, &partition, requested),
                Err(error) => EpochEndOffset::default()
                    .with_partition(requested.partition)
                    .with_error_code(error.code()),
            }
        });
        OffsetForLeaderTopicResult::default()
            .with_topic(topic.topic.clone())
            .with_partitions(partitions.collect())
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn epoch_end(
    broker: &Broker,
    partition: &Partition,
    asked: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let response = EpochEndOffset::default().with_partition(asked.partition);
    let fence = LeaderEpoch::from_wire(asked.current_leader_epoch);
    if let Err(error) = partition.leader_reader(fence).check_epoch() {
        return response.with_error_code(error.code());
    }
    let Some(epoch) = LeaderEpoch::from_wire(asked.leader_epoch) else {
        return response;
    };
    match broker.tiers().epoch_end(partition, epoch, fence) {
        Ok(Some(end)) => response
            .with_leader_epoch(end.epoch.wire())
            .with_end_offset(end.end_offset.wire()),
        // The epoch may belong to a new leader. Reporting it as undefined would make the client
        // reset its position.
        Ok(None) if broker.lease_expired() => {
            response.with_error_code(OffsetError::NotLeader.code())
        }
        Ok(None) => response,
        Err(error) => response.with_error_code(error.code()),
    }
}
