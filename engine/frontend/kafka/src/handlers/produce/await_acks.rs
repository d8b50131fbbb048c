//! Completes Produce responses that are not yet final after the append. Kafka: DelayedProduce.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_partition::AckError;
use highwater_protocol_kafka::message::RequestHeader;
use highwater_protocol_kafka::message::messages::ProduceResponse;
use highwater_protocol_kafka::message::messages::produce_response::TopicProduceResponse;
use highwater_runtime::task::{oneshot, timeout};
use highwater_types::{TopicId, TopicIdPartition};

use super::rejected;
use crate::deadline::TIMEOUT_MIN;
use crate::dispatch::{Reply, encoded};
use crate::error_code::{BatchRejection, OUTCOME_UNKNOWN, ResponseError, WireCode};

/// A partition response that awaits an acknowledgement, with its position in the Produce response.
pub(super) struct PendingAck {
    pub(super) topic: usize,
    pub(super) partition: usize,
    pub(super) ack: oneshot::Receiver<Result<(), AckError>>,
}

/// An OUT_OF_ORDER_SEQUENCE_NUMBER error that is not confirmed yet: if another broker is the leader
/// by now, that broker may have the preceding batch.
pub(super) struct UnconfirmedError {
    pub(super) topic: usize,
    pub(super) partition: usize,
    pub(super) key: TopicIdPartition,
}

/// The partition responses that are not yet final after all batches have been appended.
#[derive(Default)]
pub(super) struct PendingResponses {
    pub(super) acks: Vec<PendingAck>,
    pub(super) unconfirmed_errors: Vec<UnconfirmedError>,
}

/// Waits until every pending partition response is final or the request times out at `deadline`.
pub(super) async fn await_acks(
    broker: &Arc<Broker>,
    listener: &str,
    header: &RequestHeader,
    mut response: ProduceResponse,
    pending: PendingResponses,
    deadline: Duration,
) -> Reply {
    let runtime = broker.runtime();
    let confirm_deadline = deadline.max(runtime.mono() + TIMEOUT_MIN);
    for unconfirmed in pending.unconfirmed_errors {
        // Producers treat this error as fatal, so return it only after confirming leadership.
        let left = confirm_deadline.saturating_sub(runtime.mono());
        if timeout(runtime, left, broker.confirm_leadership(unconfirmed.key)).await != Some(true) {
            runtime.mark("produce.leadership-unconfirmed");
            let answer = &mut response.responses[unconfirmed.topic].partition_responses
                [unconfirmed.partition];
            *answer = rejected(
                header.version,
                answer.index,
                ResponseError::NotLeaderOrFollower.into(),
            );
        }
    }
    // Batches are mostly committed in order. Waiting for the last one first takes one timer and one
    // wake-up for the whole request.
    for PendingAck {
        topic,
        partition,
        mut ack,
    } in pending.acks.into_iter().rev()
    {
        let ack = match ack.try_recv().transpose() {
            None => timeout(runtime, deadline.saturating_sub(runtime.mono()), ack).await,
            completed => completed,
        };
        let answer = &response.responses[topic];
        let index = answer.partition_responses[partition].index;
        let (error, message) = match ack {
            Some(Ok(Ok(()))) => continue,
            Some(Ok(Err(error))) => (error.wire(), error.to_string()),
            Some(Err(oneshot::Canceled)) => (
                OUTCOME_UNKNOWN,
                "the broker stopped before the batch was acknowledged".to_owned(),
            ),
            None => match under_min_isr_error(broker, answer, index) {
                Some(error) => (error.wire(), error.to_string()),
                None => (
                    ResponseError::RequestTimedOut,
                    "timed out waiting for the acknowledgement".to_owned(),
                ),
            },
        };
        response.responses[topic].partition_responses[partition] =
            rejected(header.version, index, BatchRejection::new(error, message));
    }
    crate::leader_hints::add_produce_leader_hints(broker, listener, header.version, &mut response);
    encoded(broker, header, &response)
}

/// Returns the error for a batch that timed out, if the ISR is smaller than `min.insync.replicas`.
fn under_min_isr_error(
    broker: &Broker,
    topic: &TopicProduceResponse,
    index: i32,
) -> Option<AckError> {
    let catalog = broker.catalog();
    let named = catalog.named(&topic.name);
    let entry = named.or_else(|| catalog.with_id(TopicId::from_uuid(topic.topic_id)))?;
    let hosted = entry.partitions.get(usize::try_from(index).ok()?)?;
    hosted.online()?.min_isr_error()
}
