//! The answers to a Produce that are not final when its batches are appended.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_partition::{AckError, PartitionKey};
use highwater_protocol_kafka::message::RequestHeader;
use highwater_protocol_kafka::message::messages::ProduceResponse;
use highwater_protocol_kafka::message::messages::produce_response::TopicProduceResponse;
use highwater_runtime::Runtime;
use highwater_runtime::task::{oneshot, within};
use highwater_types::TopicId;

use super::refused;
use crate::dispatch::{Reply, encoded};
use crate::error_code::{Refused, ResponseError, WireCode};

/// A partition's answer that waits for an acknowledgement, and its place in the response.
pub(super) struct Open {
    pub(super) topic: usize,
    pub(super) partition: usize,
    pub(super) ack: oneshot::Receiver<Result<(), AckError>>,
}

/// A batch that was refused as out of order. If another broker leads by now, it may have the batch
/// before.
pub(super) struct Doubt {
    pub(super) topic: usize,
    pub(super) partition: usize,
    pub(super) key: PartitionKey,
}

/// Answers that are not final when everything is appended.
#[derive(Default)]
pub(super) struct Undecided {
    pub(super) open: Vec<Open>,
    pub(super) doubts: Vec<Doubt>,
}

/// Waits until every open answer is decided or the client's time is over, at `deadline` (kafka rule
/// 50).
pub(super) async fn settle<R: Runtime>(
    broker: &Arc<Broker<R>>,
    header: &RequestHeader,
    mut response: ProduceResponse,
    undecided: Undecided,
    deadline: Duration,
) -> Reply {
    let runtime = broker.runtime();
    for doubt in undecided.doubts {
        // Producers give up at this error: only a broker that certainly leads may send it.
        if !broker.certainly_leads(doubt.key).await {
            runtime.mark("produce.leads-no-more");
            let answer = &mut response.responses[doubt.topic].partition_responses[doubt.partition];
            *answer = refused(
                header.version,
                answer.index,
                ResponseError::NotLeaderOrFollower.into(),
            );
        }
    }
    for Open {
        topic,
        partition,
        ack,
    } in undecided.open
    {
        let left = deadline.saturating_sub(runtime.mono());
        let ack = within(runtime, left, ack).await;
        let answer = &response.responses[topic];
        let index = answer.partition_responses[partition].index;
        let (error, message) = match ack {
            Some(Ok(Ok(()))) => continue,
            Some(Ok(Err(error))) => (error.wire(), error.to_string()),
            // The broker stops: the producer retries elsewhere or later.
            Some(Err(oneshot::Canceled)) => (
                ResponseError::NotLeaderOrFollower,
                "the broker is stopping".to_owned(),
            ),
            None => match shortage(broker, answer, index) {
                Some(error) => (error.wire(), error.to_string()),
                None => (
                    ResponseError::RequestTimedOut,
                    "no acknowledgement in time".to_owned(),
                ),
            },
        };
        response.responses[topic].partition_responses[partition] =
            refused(header.version, index, Refused::new(error, message));
    }
    crate::leader_hints::hint_producer(broker, header.version, &mut response);
    encoded(broker, header, &response)
}

/// The error for a batch that waited in vain because too few replicas are in sync (kafka rule 50).
fn shortage<R: Runtime>(
    broker: &Broker<R>,
    topic: &TopicProduceResponse,
    index: i32,
) -> Option<AckError> {
    let catalog = broker.catalog();
    let named = catalog.named(&topic.name);
    let entry = named.or_else(|| catalog.with_id(TopicId::from_uuid(topic.topic_id)))?;
    let place = entry.partitions.get(usize::try_from(index).ok()?)?;
    place.here()?.shortage()
}
