//! ShareFetch: applies the acknowledgements of a request, and then acquires records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::fetch::share::encode;
use highwater_protocol_kafka::message::messages::share_fetch_response::{
    AcquiredRecords, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use highwater_protocol_kafka::message::messages::{ShareFetchRequest, ShareFetchResponse};
use highwater_runtime::Observation;
use highwater_runtime::task::yield_now;
use highwater_types::TopicIdPartition;

use super::delayed_fetch::{DelayedShareFetch, Status, Target};
use super::{Outcome, ShareRequest, WireAcknowledgements, by_topic, key_of};
use crate::KafkaFrontend;
use crate::api::Response as _;
use crate::connection_memory::ELEMENT_BYTES;
use crate::context::Context;
use crate::dispatch::{Reply, log_bug};
use crate::error_code::ResponseError;
use crate::leader_hints::{endpoints, share_leader_hint};
use crate::share::{AcquireLimits, INITIAL_EPOCH, SessionChange};
use crate::throttles::throttle_time_ms;

/// The values of `share_acquire_mode`.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// Handles ShareFetch. A client that is over its quota can acknowledge, but acquires nothing.
pub(crate) async fn fetch(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    body: ShareFetchRequest,
) -> Reply {
    let (broker, header) = (&frontend.broker, context.header);
    let result = respond(frontend, context, &body).await;
    if let Err(ResponseError::ShareSessionLimitReached) = result {
        // Clients retry at once.
        broker.runtime().sleep(max_wait(&body)).await;
    }
    let failed = |error: ResponseError| ShareFetchResponse::default().with_error_code(error.code());
    let (mut response, records) = result.unwrap_or_else(|error| (failed(error), Vec::new()));
    context.throttles.time.record(frontend);
    response.throttle_time_ms = throttle_time_ms(context.throttles.mute_time(&frontend.quotas));
    broker
        .runtime()
        .observe(|| Observation::KafkaResponse(header, &response));
    match encode(header.correlation_id, header.version, &response, &records) {
        Ok(parts) => Reply::Now(parts, response.first_error()),
        Err(error) => {
            log_bug(broker, &error);
            Reply::Close
        }
    }
}

/// Returns the response, and the records of each of its partitions.
async fn respond(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    body: &ShareFetchRequest,
) -> Result<(ShareFetchResponse, Vec<Vec<Bytes>>), ResponseError> {
    let (epoch, began) = (body.share_session_epoch, frontend.broker.runtime().mono());
    let (mut added, mut acks) = (Vec::new(), WireAcknowledgements::new());
    for topic in &body.topics {
        for partition in &topic.partitions {
            let key = key_of(topic.topic_id, partition.partition_index);
            added.push(key);
            for it in &partition.acknowledgement_batches {
                let batch = (it.first_offset, it.last_offset, &*it.acknowledge_types);
                acks.entry(key).or_default().push(batch);
            }
        }
    }
    let limits = [
        body.max_wait_ms,
        body.min_bytes,
        body.max_bytes,
        body.max_records,
    ];
    if epoch == INITIAL_EPOCH && !acks.is_empty()
        || body.is_renew_ack && limits != [0; 4]
        || !matches!(body.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT)
    {
        return Err(ResponseError::InvalidRequest);
    }
    let forgotten = body.forgotten_topics_data.iter();
    let forgotten = Vec::from_iter(forgotten.flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| key_of(topic.topic_id, *it))
    }));
    let change = SessionChange {
        epoch,
        added: &added,
        forgotten: &forgotten,
    };
    let request = ShareRequest::begin(
        frontend,
        context,
        (&body.group_id, &body.member_id),
        &change,
    )?;
    let outcomes = request.acknowledge(acks, epoch, body.is_renew_ack).await;
    let targets = match body.max_records {
        1.. => acquire(&request, body, began + max_wait(body)).await,
        _ => Vec::new(),
    };
    Ok(build_response(&request, outcomes, targets))
}

fn max_wait(body: &ShareFetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(body.max_wait_ms).unwrap_or(0))
}

async fn acquire(
    request: &ShareRequest<'_>,
    body: &ShareFetchRequest,
    deadline: Duration,
) -> Vec<Target> {
    let ShareRequest {
        frontend,
        context,
        member,
        ..
    } = request;
    // Lets the connection notice that the client has disconnected.
    yield_now().await;
    let partitions = frontend.share.session_partitions(member);
    let mut targets = Vec::from_iter(partitions.into_iter().map(Target::new));
    context.memory.add(targets.len() * ELEMENT_BYTES);
    // Each request starts with another partition, so that a backlog in one does not starve the others.
    let last_served = *member.last_served.lock();
    let first = targets.partition_point(|it| Some(it.key) <= last_served);
    targets.rotate_left(first);
    let size = |value: i32| u64::try_from(value).unwrap_or(0);
    let delayed = DelayedShareFetch {
        request,
        limits: AcquireLimits {
            records_max: size(body.max_records),
            batch_size: size(body.batch_size),
            is_strict: body.share_acquire_mode == RECORD_LIMIT,
        },
        bytes_min: size(body.min_bytes) as usize,
        bytes_max: size(body.max_bytes).min(frontend.broker.settings().fetch_bytes_max) as usize,
        deadline,
    };
    delayed.run(&mut targets).await;
    if let Some(served) = targets.iter().find(|it| !it.acquired.is_empty()) {
        *member.last_served.lock() = Some(served.key);
    }
    let len = targets.iter().map(|it| it.records.len()).sum();
    context.throttles.record_fetch(&frontend.quotas, len);
    targets
}

fn build_response(
    request: &ShareRequest<'_>,
    outcomes: BTreeMap<TopicIdPartition, Outcome>,
    targets: Vec<Target>,
) -> (ShareFetchResponse, Vec<Vec<Bytes>>) {
    let ShareRequest {
        frontend,
        context,
        member,
        config,
    } = request;
    let mut partitions = BTreeMap::<_, PartitionData>::new();
    for (key, Outcome(code, message)) in outcomes {
        let data = partitions.entry(key).or_default();
        (data.acknowledge_error_code, data.acknowledge_error_message) = (code, message);
    }
    let has_records = targets.iter().any(|it| !it.acquired.is_empty());
    let mut records = BTreeMap::new();
    for target in targets {
        let error_code = match target.status {
            Status::Skipped => continue,
            Status::Ready if target.session.is_reported && target.acquired.is_empty() => continue,
            Status::Ready => 0,
            Status::Unavailable if has_records => continue,
            // The Java client throws an exception for the error codes of a coordinator.
            Status::Unavailable => ResponseError::NotLeaderOrFollower.code(),
            Status::Retrying(error) | Status::Failed(error) => error.code(),
        };
        if target.session.is_reported != (error_code == 0) {
            frontend
                .share
                .set_reported(member, target.key, error_code == 0);
        }
        context.counters.count_fetched(&target.records.encoded);
        let data = partitions.entry(target.key).or_default();
        data.error_code = error_code;
        records.insert(target.key, target.records.encoded);
        data.acquired_records
            .extend(target.acquired.iter().map(|it| {
                AcquiredRecords::default()
                    .with_first_offset(it.offsets.start.wire())
                    .with_last_offset(it.offsets.end.wire() - 1)
                    .with_delivery_count(it.delivery_count.cast_signed())
            }));
    }
    let mut leaders = BTreeSet::new();
    for (key, data) in &mut partitions {
        data.partition_index = key.partition.cast_signed();
        let leader = &mut data.current_leader;
        (leader.leader_id, leader.leader_epoch) =
            share_leader_hint(&frontend.broker, *key, data.error_code, &mut leaders);
    }
    let records = partitions
        .keys()
        .map(|key| records.remove(key).unwrap_or_default())
        .collect();
    let topics = by_topic(partitions).map(|(topic_id, partitions)| {
        ShareFetchableTopicResponse::default()
            .with_topic_id(topic_id)
            .with_partitions(partitions)
    });
    let nodes = endpoints(&frontend.broker, context.listener, leaders).into_iter();
    let nodes = nodes.map(|(id, host, port)| {
        NodeEndpoint::default()
            .with_node_id(id)
            .with_host(host)
            .with_port(port)
    });
    let response = ShareFetchResponse::default()
        .with_acquisition_lock_timeout_ms(config.lock_duration_ms.cast_signed())
        .with_responses(topics.collect())
        .with_node_endpoints(nodes.collect());
    (response, records)
}
