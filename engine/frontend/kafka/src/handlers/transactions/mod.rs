//! Transaction requests: EndTxn, and what the other requests to the coordinator share.
//!
//! Source: KIP-98, KIP-588, KIP-890.

pub(crate) mod add;
pub(crate) mod admin;
pub(crate) mod offsets;
pub(crate) mod partitions;

use std::sync::Arc;

use highwater_broker::access;
use highwater_coordinator::transactions::{Event, Granted, Request, TransactionError};
use highwater_metadata::state::MetadataState;
use highwater_protocol_kafka::message::messages::{self, EndTxnRequest, EndTxnResponse};
use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicIdPartition, plant};

use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};
use crate::transactions::stored_len;

/// The first EndTxn version whose clients continue with the epoch in the response (TV2).
const NEW_EPOCH_SINCE: i16 = 5;

/// Handles EndTxn. Responds once the decision is durable; the markers follow (KIP-98).
pub(crate) async fn end(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let bumps_epoch = context.version() >= NEW_EPOCH_SINCE;
    let end = Request::End {
        producer: producer(request.producer_id, request.producer_epoch),
        commit: request.committed,
        bumps_epoch,
        new_id: None,
    };
    plant!("end-keeps-epoch" => let end = without_epoch_bump(end));
    let response = EndTxnResponse::default();
    match submit(frontend, context, &request.transactional_id, end).await {
        Ok(granted) if bumps_epoch => response
            .with_producer_id(messages::ProducerId(granted.producer.id.0))
            .with_producer_epoch(granted.producer.epoch.0),
        Ok(_) => response,
        Err(error) => response.with_error_code(fenced_since(2, context, error).code()),
    }
}

/// Submits `request` to the coordinator of the transactional id `id`, and supplies a new producer
/// id if it needs one.
///
/// # Errors
/// The error code for the client.
pub(super) async fn submit(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    id: &str,
    mut request: Request,
) -> Result<Granted, ResponseError> {
    if id.is_empty() {
        return Err(ResponseError::InvalidRequest);
    }
    context.check_state_quota(frontend)?;
    let (shard, id) = (
        frontend.transactions.shard_for_write(id).await?,
        Arc::from(id),
    );
    if !frontend.quotas.is_empty() {
        let len = shard.read(|it| stored_len(it, &id, &request))?;
        context.state_quota(frontend).record(len);
    }
    loop {
        if let Request::Init {
            new_id: Some(_), ..
        } = request
        {
            crate::transactions::make_room(frontend, &id);
        }
        let event = |token| Event::Request(token, Arc::clone(&id), request.clone());
        let result = shard.submit_write(None, event).await?;
        let new_id = match (&result, &mut request) {
            (
                Err(TransactionError::NeedsProducerId),
                Request::Init { new_id, .. } | Request::End { new_id, .. },
            ) => new_id,
            _ => return result.map_err(|error| error.wire()),
        };
        let allocated =
            access::next_producer_id_of(&frontend.broker, context.access.identity.owner()).await;
        *new_id = Some(allocated.map_err(|_| ResponseError::CoordinatorLoadInProgress)?);
    }
}

/// The producer that a request names.
pub(super) fn producer(id: messages::ProducerId, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch {
        id: ProducerId(id.0),
        epoch: ProducerEpoch(epoch),
    }
}

/// Replaces PRODUCER_FENCED for a request older than `version`, whose client does not know it
/// (KIP-588).
pub(super) fn fenced_since(
    version: i16,
    context: &Context<'_>,
    error: ResponseError,
) -> ResponseError {
    match error {
        ResponseError::ProducerFenced if context.version() < version => {
            ResponseError::InvalidProducerEpoch
        }
        error => error,
    }
}

/// The key of partition `index` of the topic `name`, if it exists.
fn partition_key(state: &MetadataState, name: &str, index: i32) -> Option<TopicIdPartition> {
    let (topic, index) = (state.topic(name)?, u32::try_from(index).ok()?);
    ((index as usize) < topic.partitions.len()).then_some(TopicIdPartition::new(topic.id, index))
}

/// Planted bug: ends the transaction in the producer's current epoch.
#[cfg(debug_assertions)]
fn without_epoch_bump(mut request: Request) -> Request {
    if let Request::End { bumps_epoch, .. } = &mut request {
        *bumps_epoch = false;
    }
    request
}
