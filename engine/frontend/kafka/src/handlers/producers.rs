//! InitProducerId: allocates producer ids for idempotent producers.

use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::access::{self, ProducerIdError};
use highwater_protocol_kafka::message::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProducerId,
};
use highwater_runtime::Runtime;

use crate::context::Context;
use crate::error_code::ResponseError;
use crate::handlers::groups::NO_TRANSACTIONS;

/// Kafka's "no producer id".
const NO_ID: i64 = -1;
/// Kafka's "no producer epoch".
const NO_EPOCH: i16 = -1;

/// Handles InitProducerId: returns a producer id that was never used before, with epoch 0 (kafka
/// rule 71).
///
/// A request with a transactional id gets a fatal error, because transactions are not supported.
pub(crate) async fn init<R: Runtime>(
    broker: &Arc<Broker<R>>,
    context: &Context<'_>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let rejected = |error: ResponseError| {
        InitProducerIdResponse::default()
            .with_error_code(error.code())
            .with_producer_id(ProducerId(NO_ID))
            .with_producer_epoch(NO_EPOCH)
    };
    // A request must set both the producer id and the epoch, or neither (kafka rule 82). Without a
    // transactional id, the producer gets a new id either way.
    if (request.producer_id.0 == NO_ID) != (request.producer_epoch == NO_EPOCH) {
        return rejected(ResponseError::InvalidRequest);
    }
    match &request.transactional_id {
        Some(id) if id.0.is_empty() => return rejected(ResponseError::InvalidRequest),
        Some(_) => {
            context.log_no_transactions(broker.runtime());
            return rejected(NO_TRANSACTIONS);
        }
        None => {}
    }
    match access::next_producer_id(broker).await {
        Ok(id) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(id.0))
            .with_producer_epoch(0),
        Err(ProducerIdError::Storage) => rejected(ResponseError::KafkaStorageError),
        // A retriable error. COORDINATOR_NOT_AVAILABLE would make Java producers look for a
        // transaction coordinator, which does not exist.
        Err(ProducerIdError::NoController) => rejected(ResponseError::CoordinatorLoadInProgress),
    }
}
