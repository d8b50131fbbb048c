//! InitProducerId: allocates producer ids for idempotent producers.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_protocol_kafka::message::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProducerId,
};
use highwater_protocol_peer::{Call, PeerRejection, Reply};
use highwater_runtime::Runtime;
use highwater_types::ProducerId as Given;

use crate::context::Context;
use crate::error_code::ResponseError;
use crate::handlers::groups::NO_TRANSACTIONS;

/// Timeout for allocating a block of producer ids from the controller.
const ALLOCATE_TIMEOUT: Duration = Duration::from_secs(5);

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
    let given = match broker.metadata().take_producer_id() {
        Some(id) => Ok(id),
        None => allocate_id_block(broker).await,
    };
    match given {
        Ok(id) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(id.0))
            .with_producer_epoch(0),
        Err(error) => rejected(error),
    }
}

/// Gets a new block of ids from the controller and returns its first id.
async fn allocate_id_block<R: Runtime>(broker: &Arc<Broker<R>>) -> Result<Given, ResponseError> {
    let block = match broker
        .call_controller(Call::ProducerIds, ALLOCATE_TIMEOUT)
        .await
    {
        Ok(Reply::ProducerIds { first, end }) => (first, end),
        // On a single-node broker this means a disk error. In a cluster it means that there is no
        // majority, which the next arm handles.
        Ok(Reply::Rejected(PeerRejection::Unavailable(_))) if broker.is_alone() => {
            return Err(ResponseError::KafkaStorageError);
        }
        // A retriable error. COORDINATOR_NOT_AVAILABLE would make Java producers look for a
        // transaction coordinator, which does not exist.
        Ok(_) | Err(_) => return Err(ResponseError::CoordinatorLoadInProgress),
    };
    broker
        .metadata()
        .set_producer_id_block(block.0 + 1, block.1);
    Ok(Given(block.0))
}
